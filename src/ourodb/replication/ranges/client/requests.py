"""Finds the leader of a range, for the reads and the writes of one node.

The node asks the leader that its own replica follows, or the one that it heard of last. A node that doesn't lead says
so, and names the leader if it knows one. While there is none, the replicas are asked in turn.
"""

from __future__ import annotations

from collections.abc import Callable

from ourodb.base.ports import NodeId, Scheduler
from ourodb.cluster.topology.ranges import Range
from ourodb.errors import Unavailable
from ourodb.replication.fetch_context import FetchContext
from ourodb.replication.peers import Peers
from ourodb.replication.ranges.client.staleness import Staleness
from ourodb.replication.ranges.routes import RangeRoute
from ourodb.replication.ranges.store import RangeStore

RETRY_MS = 50
"""The pause before a request looks for the leader again."""


class RangeClient:
    """What a node's requests to ranges share: its peers, its replicas, and the leaders that it knows of."""

    def __init__(
        self, peers: Peers, range_store: RangeStore, fetches: FetchContext, scheduler: Scheduler
    ) -> None:
        self.peers = peers
        self.range_store = range_store
        self.fetches = fetches
        self.scheduler = scheduler
        self.refused = 0
        """How many requests have found no leader."""
        self.staleness = Staleness(range_store.replicas, range_store.quiescence.rested_ms, peers.now_ms)
        self._heard: dict[int, NodeId] = {}

    def when_gathered(self, send: Callable[[], None]) -> None:
        """Call ``send`` when the batches are complete: at the end of this loop pass, or after ``gathers_ms``."""
        if self.peers.gathers_ms:
            self.scheduler.after(self.peers.gathers_ms, send)
        else:
            self.range_store.at_end(send)

    def check(self, route: RangeRoute, level: int, *, write: bool) -> None:
        """Run ``RangeRoute.check``, and count a refusal."""
        try:
            route.check(level, write=write)
        except Unavailable:
            self.refused += 1
            raise

    def choose_node(self, range_: Range, but: NodeId) -> NodeId:
        """Choose the node to ask: the leader, or a live replica that may know it, preferably not the last one."""
        for node in (self.range_store.leader_of(range_.id), self._led_last(range_)):
            if node != but and self.reaches(node):
                return node
        live = [node for node in range_.nodes if self.reaches(node)]
        others = [node for node in live if node != but]
        return (others or live or [NodeId(0)])[0]

    def moment_of(self, range_: Range) -> int:
        """``RangeReplica.moment_us`` of this node's replica; 0 if there is none."""
        replica = self.range_store.replicas.get(range_.id)
        return 0 if replica is None else replica.moment_us

    def leader_of(self, range_: Range) -> NodeId:
        """The leader of a range, as far as this node knows; 0: unknown."""
        return self.range_store.leader_of(range_.id) or self._led_last(range_)

    def _led_last(self, range_: Range) -> NodeId:
        """The leader last heard of, unless a forced range left it out: it may still lead the former replicas."""
        node = self._heard.get(range_.id, NodeId(0))
        return NodeId(0) if range_.forced and node not in range_.holders else node

    def reaches(self, node: NodeId) -> bool:
        """Whether a node can be asked; no node has the number 0."""
        peers = self.peers
        return bool(node) and (node == peers.me or (bool(peers.up.get(node)) and node in peers.links))

    def is_away(self, range_: Range, for_ms: int = 0) -> bool:
        """Whether too few of a range's replicas have been up for this long, and also of those that it is moving to."""
        return not (self._has_most(range_.nodes, for_ms) or self._has_most(range_.target_replicas, for_ms))

    def _has_most(self, nodes: tuple[NodeId, ...], within_ms: int) -> bool:
        peers, count = self.peers, 0
        for node in nodes:
            since_ms = peers.down_since_ms.get(node)
            if self.reaches(node) or (since_ms is not None and peers.now_ms() - since_ms < within_ms):
                count += 1
        return 2 * count > len(nodes)

    def heard(self, range_: Range, leader: int) -> None:
        """Record the leader that a response has named."""
        self._heard[range_.id] = NodeId(leader)
