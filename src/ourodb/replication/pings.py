"""Pings other nodes to measure the offsets of their clocks, the round trips, and the backlogs of the links.

A ping carries the node's own clock, not the cluster's common time that the node uses otherwise. The reply of a settled
node adds that time, the count of steps that it knows, and since when it holds one back (``gossip.common_time``).
"""

from __future__ import annotations

import struct
from collections.abc import Mapping
from typing import Final

import structlog

from ourodb.base.ports import URGENT, Clock, Link, NodeId, Ports
from ourodb.cluster.gossip.common_time import NEAR_US, CommonTime
from ourodb.cluster.gossip.skew import Skews
from ourodb.cluster.peer.messages import REPLY, Verb
from ourodb.cluster.raft.window import Window
from ourodb.replication.backlog import BEACON, Backlog
from ourodb.replication.peers import Peers

log = structlog.get_logger()

_KEPT: Final = struct.Struct(">qQq")
_KEPT_AT: Final = 24


class Pings:
    """Sends and answers one node's pings."""

    def __init__(
        self,
        own_clock: Clock,
        time: CommonTime,
        skews: Skews,
        peers: Peers,
        ports: Ports,
        windows: Mapping[NodeId, Window],
    ) -> None:
        self._own_clock = own_clock
        self._time = time
        self._skews = skews
        self._peers = peers
        self._ports = ports
        self._windows = windows
        self._backlogs: dict[NodeId, Backlog] = {}
        self._sent_us: dict[NodeId, tuple[int, int]] = {}
        """When each peer got its last ping, by the wall clock and by the monotonic clock."""

    def send(self) -> None:
        """Ping a few peers; called every round."""
        peers = self._peers
        others = [node for node, up in peers.up.items() if up and node in peers.links]
        # Gossip refuses the members of another year, so a node that starts under such a clock sees none of them up.
        self._ping(self._skews.due(peers.now_ms(), list(peers.links) if self._time.is_unsettled else others))
        self._follow_links(others)

    def greet(self, node: NodeId) -> None:
        """Ask a member that has come up for the cluster's time, before this node gives a timestamp by its own clock."""
        if self._time.is_unsettled and node in self._peers.links:
            self._ping([node])

    def _ping(self, nodes: list[NodeId]) -> None:
        peers, now_us = self._peers, self._own_clock.wall_us()
        for node in nodes:
            self._sent_us[node] = now_us, self._own_clock.monotonic_ns() // 1000
            peers.links[node].send(URGENT, peers.message(Verb.PING, now_us.to_bytes(8, "big")))

    def _follow_links(self, live: list[NodeId]) -> None:
        peers, ports, backlogs = self._peers, self._ports, self._backlogs
        for node, backlog in list(backlogs.items()):
            if backlog.link is peers.links.get(node):
                backlog.tick()
            else:
                backlogs.pop(node).reset()
        for node in live:
            if node not in backlogs:
                link = ports.transport.link(peers.links[node].address)
                backlogs[node] = Backlog(node, link, peers, ports.scheduler, self._windows)

    def heard(self, link: Link, node: NodeId, flags: int, request: int, body: bytes) -> None:
        """Handle a ping, or the reply to one."""
        now_us = self._own_clock.wall_us()
        if not flags & REPLY:
            reply = body[:8] + now_us.to_bytes(8, "big") * 2
            if self._time.may_hold and self._time.is_checked and request != BEACON:
                reply += _KEPT.pack(self._time.wall_us(), self._time.steps_known, self._time.held_since_us())
            link.send(URGENT, self._peers.message(Verb.PING, reply, request, REPLY))
        elif request == BEACON:
            if node in self._backlogs:
                self._backlogs[node].echoed(int.from_bytes(body[:8], "big"))
        elif node and len(body) >= 24:
            sent_us, received_us, answered_us = (
                int.from_bytes(body[start : start + 8], "big") for start in (0, 8, 16)
            )
            now_ms = self._peers.now_ms()
            if self._time.may_hold:
                last_us, uptime_us = self._sent_us.get(node, (0, 0))
                took_us = self._own_clock.monotonic_ns() // 1000 - uptime_us
                if last_us == sent_us and abs(now_us - sent_us - took_us) > NEAR_US:
                    return  # This node's clock has stepped meanwhile, so the reply measures nothing.
                if len(body) >= _KEPT_AT + _KEPT.size:
                    kept_us, steps_known, held_since_us = _KEPT.unpack_from(body, _KEPT_AT)
                    self._time.heard_held(held_since_us, steps_known)
                    self._time.heard_kept(
                        node, kept_us, steps_known, uptime_us if last_us == sent_us else None
                    )
            self._peers.round_trips.measured(node, now_ms - (now_us - sent_us) // 1000, now_ms)
            ahead_us = self._skews.measured(node, now_ms, sent_us, received_us, answered_us, now_us)
            offset = self._skews.offset(node)
            if offset is not None:
                # A slow reply must not look like a step, so a node that holds counts only the offset that is certain.
                error_us = offset.error_us if self._time.may_hold else 0
                self._time.heard(node, min(max(0, offset.ahead_us - error_us), offset.ahead_us + error_us))
            if ahead_us is not None:
                log.warning(
                    "clocks differ: the newest write may not win", peer=node, peer_ahead_ms=ahead_us // 1000
                )
