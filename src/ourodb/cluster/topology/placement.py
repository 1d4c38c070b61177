"""The token ring, and for each replication the replicas of each position.

A ``Ring`` is immutable and is rebuilt whenever the members change, so its holder sees one state of the cluster. Its
``placement`` for a replication is computed on first use and cached; keyspaces that replicate alike share one. A
``Placement`` finds a position's replicas in one bisection, and lists the ranges of positions in order for scans, repair
and streaming. Ranges with the same nodes in the same order share one ``ReplicaSet``, so callers can compare and cache
sets by identity.

A ring has one range of positions more than it has tokens: the token range that wraps around is cut in two, at the first
and at the last position. (Only a token that is the greatest number of all leaves nothing to cut.)
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from types import MappingProxyType

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.cluster.topology.model import Member
from ourodb.cluster.topology.strategies import place, zones_of
from ourodb.cql.schema.model import Replication
from ourodb.storage.tokens import (
    FIRST_BOUND,
    TOKENS,
    bound_of,
    tokens_between,
)

NOBODY = NodeId(0)


class ReplicaSet:
    """The replicas of a range; equal only to itself.

    Attributes:
        nodes: in ring order; the first is the primary.
        total: how many.
        by_dc: the same nodes by data centre, in ring order within each; data centres without a replica aren't in it.
    """

    __slots__ = ("_by_dc", "_members", "nodes", "total")

    def __init__(self, nodes: tuple[NodeId, ...], members: Mapping[NodeId, Member]) -> None:
        self.nodes = nodes
        self.total = len(nodes)
        self._members = members
        self._by_dc: Mapping[str, tuple[NodeId, ...]] | None = None

    @property
    def by_dc(self) -> Mapping[str, tuple[NodeId, ...]]:
        if self._by_dc is None:
            found: dict[str, tuple[NodeId, ...]] = {}
            for node in self.nodes:
                data_center = self._members[node].data_center
                found[data_center] = (*found.get(data_center, ()), node)
            self._by_dc = MappingProxyType(found)
        return self._by_dc

    @property
    def primary(self) -> NodeId:
        """The first replica; 0 when there is none."""
        return self.nodes[0] if self.nodes else NOBODY

    @property
    def secondaries(self) -> tuple[NodeId, ...]:
        """The replicas that take over, in this order, when the primary is down."""
        return self.nodes[1:]

    def __repr__(self) -> str:
        return f"ReplicaSet{self.nodes!r}"


@dataclass(frozen=True, slots=True)
class TokenRange:
    """The tokens ``(start, end]`` and their replicas; wraps around when ``start >= end``."""

    start: int
    end: int
    replicas: ReplicaSet

    @property
    def share(self) -> float:
        """The part of all tokens that is in it, 0 to 1."""
        return tokens_between(self.start, self.end) / TOKENS


class Placement:
    """The replicas of every position, for one replication.

    Attributes:
        bounds: ascending; where one range of positions ends and the next begins.
        sets: the replicas of the positions before ``bounds[0]``, from there to ``bounds[1]``, and so on; one more than
            bounds.
        tokens: ascending; where the token ranges end. ``sets[i]`` holds the range that ends at ``tokens[i]``.
    """

    __slots__ = ("bounds", "sets", "tokens")

    def __init__(self, bounds: list[bytes], sets: list[ReplicaSet], tokens: Sequence[int]) -> None:
        assert len(sets) == len(bounds) + 1 >= len(tokens)
        self.bounds = bounds
        self.sets = sets
        self.tokens = tokens

    def replicas_of(self, position: bytes) -> ReplicaSet:
        """The nodes that hold a partition."""
        return self.sets[bisect_right(self.bounds, position)]

    def ranges(self) -> Iterator[tuple[bytes, bytes | None, ReplicaSet]]:
        """(start, end, replicas of [start, end)) in position order, without gaps; the last end is None."""
        return zip((FIRST_BOUND, *self.bounds), (*self.bounds, None), self.sets, strict=True)

    def token_ranges(self) -> list[TokenRange]:
        """All token ranges in ring order; the first wraps around."""
        return [
            TokenRange(self.tokens[index - 1], token, self.sets[index])
            for index, token in enumerate(self.tokens)
        ]

    def ownership(self) -> dict[NodeId, float]:
        """The share of all tokens that each node holds a copy of, 0 to 1; nodes without any aren't in it."""
        owned: dict[NodeId, int] = {}
        for token_range in self.token_ranges():
            tokens = tokens_between(token_range.start, token_range.end)
            for node in token_range.replicas.nodes:
                owned[node] = owned.get(node, 0) + tokens
        return {node: tokens / TOKENS for node, tokens in owned.items()}

    def token_range_of(self, token: int) -> TokenRange | None:
        """The range that holds a token; None on a ring without tokens."""
        if not self.tokens:
            return None
        index = bisect_left(self.tokens, token) % len(self.tokens)
        return TokenRange(self.tokens[index - 1], self.tokens[index], self.sets[index])


class Ring:
    """All members and their tokens. Never changes.

    Args:
        members: in an order that is the same on all nodes; no two with an id or a token in common.

    Attributes:
        members: by id, in that order.
        tokens: of all members, ascending.
        owners: whose token each is.
    """

    __slots__ = ("_bounds", "_placements", "_sets", "_with_tokens", "members", "owners", "tokens")

    def __init__(self, members: Sequence[Member] = ()) -> None:
        self.members: Mapping[NodeId, Member] = MappingProxyType({member.id: member for member in members})
        owned = sorted((token, member.id) for member in members for token in member.tokens)
        self.tokens = tuple(token for token, _ in owned)
        self.owners = tuple(owner for _, owner in owned)
        assert len(self.members) == len(members), "two members with one id"
        assert len(set(self.tokens)) == len(self.tokens), "two members with one token"
        self._with_tokens = [member for member in members if member.tokens]
        self._bounds = [bound for bound in map(bound_of, self.tokens) if bound is not None]
        self._sets: dict[tuple[NodeId, ...], ReplicaSet] = {}
        self._placements: dict[tuple[str, tuple[tuple[str, str], ...]], Placement] = {}

    def placement(self, replication: Replication) -> Placement:
        """The placement of a replication; computed once for all keyspaces that replicate alike.

        Keep it while the ring and the keyspace stay the same: finding it again costs more than a lookup in it.
        LocalStrategy has no replicas here, since each node's data is its own: see ``local``.

        Raises:
            ValueError: no such strategy, or a replication factor that isn't a number.
        """
        key = (replication.strategy, tuple(sorted(replication.options.items())))
        found = self._placements.get(key)
        if found is None:
            if len(self._placements) >= limits.PLACEMENTS_PER_RING_MAX:
                del self._placements[next(iter(self._placements))]
            found = self._placements[key] = self._place(replication)
        return found

    def local(self, node: NodeId) -> Placement:
        """LocalStrategy as one node sees it: everything is its own."""
        return Placement([], [self._set((node,))], ())

    def ownership(self, replication: Replication) -> dict[NodeId, float]:
        """The share of all tokens that each member holds a copy of, 0 to 1; the sum is the number of copies."""
        return dict.fromkeys(self.members, 0.0) | self.placement(replication).ownership()

    def _place(self, replication: Replication) -> Placement:
        zones = zones_of(replication, self._with_tokens)
        sets = [self._set(nodes) for nodes in place(self.owners, zones)]
        if len(self._bounds) == len(sets):
            # What comes after the last token belongs to the first one's range.
            sets.append(sets[0] if sets else self._set(()))
        return Placement(self._bounds, sets, self.tokens)

    def _set(self, nodes: tuple[NodeId, ...]) -> ReplicaSet:
        found = self._sets.get(nodes)
        if found is None:
            found = self._sets[nodes] = ReplicaSet(nodes, self.members)
        return found
