"""A *move* is a topology change: it leads from the current placement of replicas to the next one.

Replicas change when nodes join, leave, replace others or are removed, and when a keyspace gets another replication.
Each affected range has old replicas (``before``) and new ones (``after``). A node that is only among the new ones
*gains* the range, one that is only among the old ones *loses* it. A move has two stages, and all its ranges change
stage at once:

=========  ==========================  ========  ===================================================
stage      writes go to                reads go  ends when
=========  ==========================  ========  ===================================================
COPYING    before and after            before    all gaining nodes have streamed their ranges
SWITCHED   before and after            after     all coordinators read from the new replicas
=========  ==========================  ========  ===================================================

In both stages a write, and each phase of a conditional statement, meets its consistency level separately among the old
and among the new replicas. So the next stage finds every acknowledged write.

**Sources.** The n-th gaining node of a data centre succeeds the n-th losing node there, and streams from it. It then
has all that node's writes, so every new quorum, global or local, has as many copies of each write as an old one had. If
no node there loses the range, or that node is down, the gaining node merges enough old replicas to intersect every
quorum, of its data centre and of all. When the replication factor is lowered, each remaining replica does the same (it
*merges*): a quorum of three may have missed the very replica that is kept. If too few old replicas are left because the
others are being removed, those left have to do: the operator has accepted the loss.

**Absent members.** A member that has been down for long can't stream what it would gain, and the move doesn't wait for
it. It becomes a replica without the rows, so a later quorum that includes it must find them on the others. Therefore
all other new replicas of such a range merge enough old ones to have every acknowledged write. The move does without a
member only if these others are a quorum. Repair fills the member when it returns.

Source: DESIGN of transactional metadata in Cassandra (CEP-21), ``MovementMap``, ``UniformRangePlacement``.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, replace
from enum import IntEnum
from functools import cached_property, lru_cache
from typing import Final

from ourodb.base.ports import NodeId
from ourodb.cluster.topology.model import Member
from ourodb.cluster.topology.placement import NOBODY, Placement, ReplicaSet, Ring
from ourodb.cql.schema.model import Keyspace, Replication
from ourodb.storage.tokens import FIRST_BOUND

JOIN: Final = "join"
LEAVE: Final = "leave"
REMOVE: Final = "remove"
REPLACE: Final = "replace"
ALTER: Final = "alter"
HEAL: Final = "heal"
REBALANCE: Final = "rebalance"


class Stage(IntEnum):
    """How far a move is."""

    COPYING = 1
    SWITCHED = 2


@dataclass(frozen=True, slots=True)
class Wish:
    """A queued topology change: a node joins or leaves, or a keyspace gets another replication.

    Snapshots of the metadata store it and its ``Replication`` as they are: names and order of the fields never change.

    Attributes:
        node: NOBODY for ALTER and REBALANCE.
        kind: JOIN, LEAVE, REMOVE, REPLACE, HEAL, REBALANCE or ALTER.
        token_count: for JOIN, and for a REPLACE whose node finds no tokens to take over.
        replaces: for REPLACE: the member that goes. If a machine's successor has more or fewer processes, several
            wishes name one member, or have one node. The first of them passes the tokens on.
        keyspace, replication: for ALTER: the keyspace and its new replication.
    """

    node: NodeId
    kind: str
    token_count: int = 0
    replaces: NodeId = NOBODY
    keyspace: str = ""
    replication: Replication | None = None


@dataclass(frozen=True, slots=True)
class Move:
    """A topology change in progress.

    Attributes:
        id: index of the log entry that began it.
        kind: JOIN, LEAVE, REMOVE, REPLACE, HEAL, REBALANCE or ALTER.
        tokens: the new tokens of each node whose tokens change; empty for a departing node.
        stage, since: the stage, and the index of the entry that began it.
        copied: nodes that have streamed all that they gain or merge, ascending.
        keyspace, replication: for ALTER: the keyspace and its new replication.
        skipped: losing nodes that were down, so their range was streamed from others; ascending.
        absent: members that were down when it began, and that it doesn't wait for; ascending.
    """

    id: int
    kind: str
    tokens: Mapping[NodeId, tuple[int, ...]]
    stage: Stage
    since: int
    copied: tuple[NodeId, ...] = ()
    keyspace: str = ""
    replication: Replication | None = None
    skipped: tuple[NodeId, ...] = ()
    absent: tuple[NodeId, ...] = ()

    @property
    def departing(self) -> tuple[NodeId, ...]:
        """The members that it leaves without tokens."""
        return tuple(node for node, tokens in self.tokens.items() if not tokens)

    def replication_after(self, keyspace: Keyspace) -> Replication:
        """How a keyspace is replicated when the move is over."""
        return (
            self.replication if self.replication and self.keyspace == keyspace.name else keyspace.replication
        )


def gone_for_good(move: Move) -> tuple[NodeId, ...]:
    """The dead members that a move removes; data that only they had is lost."""
    return move.departing if move.kind in (REMOVE, REPLACE, HEAL) else ()


def sources_in(
    move: Move, one: MovedRange, node: NodeId, live: Collection[NodeId]
) -> tuple[NodeId, ...] | None:
    """The nodes that ``node`` streams a range from in this move; see ``MovedRange.sources``."""
    return one.sources(node, live, gone_for_good(move), makes_do=move.kind == REMOVE)


def ring_after(members: Mapping[NodeId, Member], move: Move) -> Ring:
    """The ring as the move will leave it."""
    return Ring(
        tuple(
            replace(member, tokens=move.tokens.get(node, member.tokens)) for node, member in members.items()
        )
    )


@dataclass(frozen=True)
class MovedRange:
    """The positions [start, end), whose replicas change; an end of None is the end of all positions.

    Attributes:
        absent: see ``Move``.
    """

    start: bytes
    end: bytes | None
    before: ReplicaSet
    after: ReplicaSet
    absent: tuple[NodeId, ...] = ()

    @cached_property
    def gaining(self) -> tuple[NodeId, ...]:
        return tuple(node for node in self.after.nodes if node not in self.before.nodes)

    @cached_property
    def losing(self) -> tuple[NodeId, ...]:
        return tuple(node for node in self.before.nodes if node not in self.after.nodes)

    @cached_property
    def has_absent_gainer(self) -> bool:
        return any(node in self.absent for node in self.gaining)

    @cached_property
    def merging(self) -> tuple[NodeId, ...]:
        """The remaining replicas that have to merge the others' data, because an old quorum may not intersect a new
        one, globally or in their data centre.
        """
        staying = [node for node in self.after.nodes if node in self.before.nodes and node not in self.absent]
        if self.has_absent_gainer or _may_miss(self.before.nodes, self.after.nodes):
            return tuple(staying)
        before = self.before.by_dc
        return tuple(
            node
            for name, there in self.after.by_dc.items()
            if _may_miss(before.get(name, ()), there)
            for node in staying
            if node in there
        )

    def is_lost(self, gone: Collection[NodeId]) -> bool:
        """Whether all old replicas are gone for good, so the range can't be streamed."""
        return bool(self.before.nodes) and all(node in gone for node in self.before.nodes)

    def sources(
        self,
        node: NodeId,
        live: Collection[NodeId],
        gone: Collection[NodeId] = (),
        *,
        makes_do: bool = False,
    ) -> tuple[NodeId, ...] | None:
        """The nodes that a gaining or merging node streams the range from, all of them; None if too few are live.

        Empty if the range has no old replicas, or all are gone.

        Args:
            gone: the members being evicted. If they are all replicas of a data centre, writes only they had are lost.
            makes_do: accept the replicas that aren't gone, even if they may lack acknowledged writes.
        """
        before, near = self.before.nodes, self._near(node, self.before)
        if node not in before:
            displaced = self.displaced_by(node)
            if displaced in live:
                return (displaced,)
        there = [other for other in near if other in live and other != node]
        found = [
            *there,
            *(other for other in before if other in live and other != node and other not in near),
        ]
        dead = [other for other in gone if other not in live]
        # A merging node counts as one of its own sources.
        own = node in before
        near_wanted = _wanted(near, dead, makes_do=makes_do) - own
        wanted = _wanted(before, dead, makes_do=makes_do) - own
        if len(found) < wanted or len(there) < near_wanted:
            return None
        return tuple(found[: max(wanted, near_wanted)])

    def displaced_by(self, node: NodeId) -> NodeId:
        """The losing node in its data centre that a gaining node succeeds; 0 if it has to merge instead."""
        before, after = self._near(node, self.before), self._near(node, self.after)
        losing = [other for other in before if other in self.losing]
        number = [other for other in after if other in self.gaining].index(node)
        shrinks = len(after) < len(before) or self.after.total < self.before.total
        return NOBODY if shrinks or self.has_absent_gainer or number >= len(losing) else losing[number]

    def _near(self, node: NodeId, replicas: ReplicaSet) -> tuple[NodeId, ...]:
        """Those of ``replicas`` in the data centre of the new replica ``node``."""
        name = next(name for name, there in self.after.by_dc.items() if node in there)
        return replicas.by_dc.get(name, ())


def _complement(replicas: Collection[NodeId]) -> int:
    """How many of these replicas intersect every quorum, and so together have each acknowledged write."""
    return len(replicas) - (len(replicas) // 2 + 1) + 1 if replicas else 0


def _wanted(replicas: Collection[NodeId], dead: Collection[NodeId], *, makes_do: bool) -> int:
    """How many of them have to be merged."""
    left = sum(node not in dead for node in replicas)
    return min(_complement(replicas), left) if makes_do or not left else _complement(replicas)


def _may_miss(before: Collection[NodeId], after: Collection[NodeId]) -> bool:
    """Whether a quorum of the new replicas may not intersect a quorum of the old ones, when there are fewer."""
    return len(after) < len(before) and bool(after) and _complement(before) - 1 >= len(after) // 2 + 1


def overlaid(
    before: Placement, after: Placement
) -> Iterator[tuple[bytes, bytes | None, ReplicaSet, ReplicaSet]]:
    """(start, end, replicas before, replicas after) in position order, without gaps."""
    starts = sorted({FIRST_BOUND, *before.bounds, *after.bounds})
    for start, end in zip(starts, [*starts[1:], None], strict=True):
        yield start, end, before.replicas_of(start), after.replicas_of(start)


@lru_cache(maxsize=64)
def moved_ranges(
    before: Placement, after: Placement, absent: tuple[NodeId, ...] = ()
) -> tuple[MovedRange, ...]:
    """The ranges that get other replicas, in position order; neighbours that move alike are joined.

    Cached, because callers ask about the same move again and again.
    """
    found: list[MovedRange] = []
    for start, end, old, new in overlaid(before, after):
        if sorted(old.nodes) == sorted(new.nodes):
            continue
        last = found[-1] if found else None
        if last is not None and last.end == start and (last.before, last.after) == (old, new):
            found[-1] = replace(last, end=end)
        else:
            found.append(MovedRange(start, end, old, new, absent))
    return tuple(found)
