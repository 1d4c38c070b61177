"""Gossips the safe point of this node's server (``replication.ranges.safe_point``), and the session that holds it back.

A snapshot stops counting once it is older than the bound, or has been older than the retention while a disk was full.
Younger snapshots on the same server then still count.
"""

from __future__ import annotations

from functools import partial
from typing import Any

from ourodb.base import limits
from ourodb.base.ports import MICROS
from ourodb.cluster.gossip.state import SAFE_POINT
from ourodb.cluster.metadata.history import retention_s
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.node.member import Member
from ourodb.postgres.session_monitor import OldestSnapshot, SessionMonitor


class SafePointAnnouncer:
    """Sets the gossip field ``SAFE_POINT`` of one node with ``--postgres``."""

    def __init__(self, node: Member, monitor: SessionMonitor) -> None:
        self._node = node
        self._monitor = monitor
        self._given_up_us = 0
        """Snapshots up to this moment have met a full disk."""

    def tick(self, *, has_server: bool) -> None:
        """Ask the server for its oldest snapshot. While it doesn't answer, the safe point stays where it is."""
        node, now_us = self._node, self._node.ports.clock.wall_us()
        timeline, keyspace = node.view.timeline, node.view.schema.keyspaces.get(POSTGRES_KEYSPACE)
        present_us = timeline.timestamp_at(now_us)
        if keyspace is None or not has_server:
            self._announce(present_us, 0, None)
            return
        retained_us = timeline.timestamp_ago(now_us, retention_s(node.view, keyspace) * MICROS)
        if node.range_store.has_full_disk(POSTGRES_KEYSPACE):
            self._given_up_us = retained_us
        after_us = max(self._given_up_us, retained_us - limits.SNAPSHOT_HOLD_S_MAX * MICROS)
        self._monitor.ask_for_oldest(after_us, partial(self._announce, present_us, retained_us))

    def _announce(self, asked_us: int, retained_us: int, oldest: OldestSnapshot | None) -> None:
        at_us = min(asked_us, oldest.moment_us) if oldest else asked_us
        text = str((at_us // MICROS // limits.SAFE_POINT_STEP_S - 1) * limits.SAFE_POINT_STEP_S)
        if oldest and oldest.pid and at_us < retained_us:
            fields = str(at_us // MICROS), str(oldest.pid), oldest.user, oldest.database, oldest.application
            text += " " + "\t".join(map(_printable, fields))
        self._node.gossip.update(**{SAFE_POINT: text})


def _printable(name: str) -> str:
    return "".join(each if each.isprintable() else "?" for each in name)


def history_holders(node: Member) -> list[dict[str, Any]]:
    """Describe each server's oldest session whose snapshot is older than the retention, the oldest first."""
    holders = []
    for id, state in node.gossip.states.items():
        fields = state.text(SAFE_POINT).partition(" ")[2]
        if fields and node.view.seat_for(id).node == id:
            second, pid, user, database, application, *_ = fields.split("\t")
            holder: dict[str, Any] = {"node": id, "pid": int(pid), "user": user, "database": database}
            age_s = node.view.timeline.age_us(node.ports.clock.wall_us(), int(second) * MICROS) // MICROS
            holders.append(holder | {"application": application, "snapshot_age_s": age_s})
    return sorted(holders, key=lambda one: -one["snapshot_age_s"])
