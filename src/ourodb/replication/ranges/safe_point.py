"""Keeps the history of PostgreSQL's keyspace for as long as a snapshot is in use.

A dump of a large database outlasts the retention. So, as in TiDB, each server gossips a *safe point*: a time before
which none of its sessions reads (``postgres.snapshot_holder``). No node deletes old values, tombstones or dropped
spaces that the earliest safe point needs.

A server without old snapshots gossips about the present time. So a node with outdated gossip keeps more than it must,
and a restarted node keeps everything until it has heard of all servers. That is why nothing has to be stored.

No answer depends on a safe point for being right: a replica refuses a moment whose history it lacks.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping

from ourodb.base import limits
from ourodb.base.ports import MICROS, NodeId, Ports
from ourodb.cluster.gossip.state import SAFE_POINT, NodeState
from ourodb.cluster.metadata.view import ClusterView
from ourodb.storage.write.past import NOT_HELD_US, Past


def safe_point_of(state: NodeState) -> int:
    """Return a node's safe point. A node that has announced none holds nothing back."""
    second = state.text(SAFE_POINT).partition(" ")[0]
    return int(second) * MICROS if second.isdecimal() else NOT_HELD_US


class SafePoint:
    """The earliest safe point of all servers, as one node knows it.

    Attributes:
        states: the members' gossip.
        held_us: the earliest moment that a snapshot may need, as of the last ``hold_back``.
    """

    def __init__(self, ports: Ports) -> None:
        self.states: Mapping[NodeId, NodeState] = {}
        self.held_us = 0
        self._ports = ports
        self._recent_us: deque[int] = deque(maxlen=limits.SAFE_POINT_TICKS_KEPT)

    def hold_back(self, past: Past, view: ClusterView) -> None:
        """Tell the keyspace's history what to keep; called about once a second, before any of it expires."""
        seats = view.seat, *view.seats.values()
        states = [
            self.states.get(seat.node) or NodeState() for seat in seats if seat.node and not seat.server
        ]
        self._recent_us.append(min(map(safe_point_of, states), default=NOT_HELD_US))
        now_us = self._ports.clock.wall_us()
        bound_us = view.timeline.timestamp_ago(now_us, (past.kept_s + limits.SNAPSHOT_HOLD_S_MAX) * MICROS)
        heard_us = max(min(self._recent_us), bound_us)
        self.held_us = heard_us if all(state.generation for state in states) else bound_us
        if self._ports.store.read_only is None:
            past.hold(self.held_us, view.timeline.age_us(now_us, heard_us) // MICROS)
        else:
            past.hold(NOT_HELD_US, 0)
