"""The ranges of keyspaces with leaders, and their first placement.

A *range* is an interval of positions of one keyspace, across all its tables. Its replicas form a Raft group with a log
of its own. The first ranges are created with the keyspace: equal parts of all tokens, as many as members have tokens,
or the intervals between the requested split points. Their first replicas are those of the ring, so racks and hosts
count as they do there. From then on ``range_planner`` places them, not the ring.

Source: Harvey, Ladner, Lovász, Tamir 2003, "Semi-Matchings for Bipartite Graphs and Load Balancing".
"""

from __future__ import annotations

import struct
from collections import deque
from collections.abc import Callable, Collection, Mapping, Sequence

import msgspec
from msgspec.structs import replace

from ourodb.base.ports import NodeId
from ourodb.cluster.topology.model import Member
from ourodb.cluster.topology.placement import Placement, ReplicaSet, Ring
from ourodb.cluster.topology.sites import ALIKE, Sites
from ourodb.cql.schema.model import Replication, Rule
from ourodb.cql.types.murmur3 import TOKEN_MAX, TOKEN_MIN
from ourodb.storage.tokens import FIRST_BOUND, TOKENS, token_of

_BOUND = struct.Struct(">Q")


class Merge(msgspec.Struct, array_like=True, frozen=True):
    """The last merge of a range with its right neighbour.

    Attributes:
        range: the neighbour's id.
        sealed, epoch: the epochs in which the merge began and ended.
        forced: ``Range.last_forced`` of the two, whichever was later.
    """

    range: int
    sealed: int
    epoch: int
    forced: int


class Range(msgspec.Struct, array_like=True, frozen=True):
    """The positions ``[start, end)`` of a keyspace. Snapshots store it as it is: the order of the fields never changes.

    Attributes:
        id: from 1 up, never reused; also the number of the range's log.
        start: ``b""`` for the first range.
        end: None for the last.
        nodes: the replicas; the first is the preferred leader.
        generation: grows whenever bounds or replicas change.
        target_replicas: the replicas after the change in progress, the preferred leader first; () if there is none.
        incoming: other nodes than ``nodes`` that may hold its data during that change, ascending.
        since: the epoch of its last split, or in which its last merge began or ended; 0: it has had neither.
        parent: the range that it was split off from, which may have been merged away since; 0: none.
        born: the epoch of that split.
        forced: the epoch in which it was last forced to go on without its majority; 0: never.
        is_automatic: a split by size or load made its start, so it may merge into its left neighbour by itself.
        sealed: the epoch since which it takes no requests, because it merges into that neighbour; 0: it takes them.
        merged: None if it has never absorbed a range.
    """

    id: int
    keyspace: str
    start: bytes
    end: bytes | None
    nodes: tuple[NodeId, ...]
    generation: int = 1
    target_replicas: tuple[NodeId, ...] = ()
    incoming: tuple[NodeId, ...] = ()
    since: int = 0
    parent: int = 0
    born: int = 0
    forced: int = 0
    is_automatic: bool = False
    sealed: int = 0
    merged: Merge | None = None

    def has(self, position: bytes) -> bool:
        """Whether a partition lies in it."""
        return self.start <= position and (self.end is None or position < self.end)

    @property
    def holders(self) -> tuple[NodeId, ...]:
        """All nodes that may hold its data, whole or not."""
        return (*self.nodes, *self.incoming)

    @property
    def final_replicas(self) -> tuple[NodeId, ...]:
        """The replicas once any change in progress is over; the first is the preferred leader."""
        return self.target_replicas or self.nodes

    @property
    def last_forced(self) -> int:
        """The epoch in which it, or a range that it has absorbed, was last forced; 0: never."""
        return self.forced if self.merged is None else max(self.forced, self.merged.forced)

    @property
    def grown(self) -> int:
        """The epoch in which it last took positions over from another range; 0: never."""
        return self.born if self.merged is None else self.merged.epoch

    def with_leader(self, node: NodeId | None) -> Range:
        """The range with this replica as its preferred leader."""
        return replace(self, nodes=led_by(node, self.nodes))

    def is_left_to(self, node: NodeId) -> bool:
        """Whether it was forced, and this node is its only replica."""
        return bool(self.forced) and self.nodes == (node,)

    def left_to(self, node: NodeId, epoch: int) -> Range:
        """The range, forced in ``epoch`` to go on with one replica."""
        return replace(
            self, nodes=(node,), target_replicas=(), incoming=(), generation=self.generation + 1, forced=epoch
        )

    def placed_on(self, nodes: tuple[NodeId, ...]) -> Range:
        """The range with these target replicas."""
        if not self.target_replicas and set(nodes) == set(self.nodes):
            return replace(self, nodes=nodes)
        incoming = {*self.incoming, *nodes} - {*self.nodes}
        return replace(self, target_replicas=nodes, incoming=tuple(sorted(incoming)))

    def split(self, at: bytes, number: int, leader: NodeId, epoch: int) -> tuple[Range, Range]:
        """The part before ``at``, and the part from ``at`` on as a new range with the id ``number``.

        Args:
            leader: the replica that is to lead the new range.
            epoch: of the split.
        """
        before = replace(self, end=at, since=epoch)
        after = Range(number, self.keyspace, at, self.end, led_by(leader, self.nodes), forced=self.forced)
        return before, replace(after, since=epoch, parent=self.id, born=epoch)

    def merged_with(self, right: Range, epoch: int) -> Range:
        """The range once it has absorbed its sealed neighbour, in ``epoch``."""
        merge = Merge(right.id, right.sealed, epoch, max(self.last_forced, right.last_forced))
        return replace(self, end=right.end, generation=self.generation + 1, since=epoch, merged=merge)

    def settled(self) -> Range:
        """The range once its target replicas are its replicas."""
        return replace(
            self, nodes=self.target_replicas, target_replicas=(), incoming=(), generation=self.generation + 1
        )


def first_ranges(
    keyspace: str,
    replication: Replication,
    ring: Ring,
    first_id: int,
    bounds: Sequence[bytes] | None = None,
    *,
    rule_at: Callable[[bytes], Rule] | None = None,
    sites: Sites = ALIKE,
    others: Mapping[NodeId, int] | None = None,
) -> tuple[Range, ...]:
    """The ranges that a new keyspace begins with, in position order.

    Args:
        ring: only of members that stay.
        first_id: of the first range; the others follow.
        bounds: the positions to cut at, ascending; None: the tokens are cut into equal parts.
        rule_at: ``Keyspace.rule_at``; None: all ranges follow ``replication``.
        others: as in ``spread``.
    """
    if bounds is None:
        count = max(1, sum(bool(member.tokens) for member in ring.members.values()))
        bounds = [_BOUND.pack(part * TOKENS // count) for part in range(1, count)]
    count = len(bounds) + 1
    starts = [FIRST_BOUND, *bounds]
    copies, candidates = [], []
    for part, start in enumerate(starts, 1):
        rule = Rule(replication) if rule_at is None else rule_at(start)
        last_token = part * TOKENS // count - 1 + TOKEN_MIN
        found = ring.placement(rule.replication).token_range_of(last_token)
        copies.append(() if found is None else found.replicas.nodes)
        candidates.append(sites.preferred(copies[-1], rule.leaders))
    ends = [*bounds, None]
    return tuple(
        Range(first_id + index, keyspace, starts[index], ends[index], led_by(leader, copies[index]))
        for index, leader in enumerate(spread(candidates, sites, others))
    )


def placement_of(ranges: Sequence[Range], members: Mapping[NodeId, Member], *, by_hash: bool) -> Placement:
    """The placement of a keyspace with leaders; each range's first replica is its preferred leader.

    Args:
        ranges: all of the keyspace, in position order.
        by_hash: they are token ranges, too.
    """
    bounds = [one.end for one in ranges if one.end is not None]
    sets = [ReplicaSet(one.nodes, members) for one in ranges]
    tokens = [*(token_of(bound) - 1 for bound in bounds), TOKEN_MAX] if by_hash else []
    return Placement(bounds, sets, tokens)


def spread(
    copies: Sequence[tuple[NodeId, ...]], sites: Sites = ALIKE, others: Mapping[NodeId, int] | None = None
) -> list[NodeId | None]:
    """Choose a leader for each range among its replicas, so that no node leads more ranges than it must for its size.

    Each range goes to the least loaded node that an augmenting path reaches, which keeps the load as even as possible
    at every step.

    Args:
        others: how many other ranges each node leads.
    Returns:
        For each range a node; None for a range without replicas.
    """
    leaders: list[NodeId | None] = [None] * len(copies)
    led: dict[NodeId, dict[int, None]] = {node: {} for nodes in copies for node in nodes}
    before = others or {}
    costs = {node: sites.cost(node, before.get(node, 0)) for node in led}
    for index, nodes in enumerate(copies):
        if not nodes:
            continue
        takes = _reachable(index, copies, led, costs)
        node = min(takes, key=costs.__getitem__)
        costs[node] = sites.cost(node, before.get(node, 0) + len(led[node]) + 1)
        while True:
            taken = takes[node]
            former, leaders[taken] = leaders[taken], node
            led[node][taken] = None
            if former is None:
                break
            del led[former][taken]
            node = former
    return leaders


def _reachable(
    index: int,
    copies: Sequence[tuple[NodeId, ...]],
    led: Mapping[NodeId, Collection[int]],
    costs: Mapping[NodeId, float],
) -> dict[NodeId, int]:
    """Search for an augmenting path: the range that each reached node would take over, up to a least loaded one."""
    nodes = copies[index]
    takes = dict.fromkeys(nodes, index)
    least = min(costs.values())
    waiting = deque(nodes if all(costs[node] > least for node in nodes) else ())
    while waiting:
        for other in led[waiting.popleft()]:
            for node in copies[other]:
                if node not in takes:
                    takes[node] = other
                    waiting.append(node)
                    if costs[node] == least:
                        return takes
    return takes


def led_by(leader: NodeId | None, nodes: tuple[NodeId, ...]) -> tuple[NodeId, ...]:
    """The nodes with the leader first."""
    return nodes if leader is None else (leader, *(node for node in nodes if node != leader))
