"""The cluster at one epoch, as one immutable object.

A ``ClusterView`` is the result of applying the metadata log: nodes that have applied the same entries have equal views.
It holds what the data plane reads (schema, members, ring) and what the log itself needs (voters, the next node id,
recent proposals), so a snapshot of it can replace the entries that led to it.

Two epochs differ: ``ClusterView.epoch`` is the index of the last entry applied, of any kind; ``Schema.epoch`` counts
only schema changes, and gives ``schema_version``.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from types import MappingProxyType
from typing import Final
from uuid import UUID

from ourodb.base.ports import NodeId
from ourodb.base.timeline import NO_STEPS, Timeline
from ourodb.cluster.gossip import features
from ourodb.cluster.metadata import rule_levels
from ourodb.cluster.metadata.backups import Backups
from ourodb.cluster.metadata.operations import Operation
from ourodb.cluster.metadata.restore_state import Restores
from ourodb.cluster.metadata.seat_state import Seat
from ourodb.cluster.metadata.standby_state import Outcome, Standby
from ourodb.cluster.topology.model import Member
from ourodb.cluster.topology.moves import Move, MovedRange, Wish, moved_ranges
from ourodb.cluster.topology.placement import Placement, Ring
from ourodb.cluster.topology.ranges import Range, placement_of
from ourodb.cluster.topology.sites import ALIKE, Sites
from ourodb.cql.auth.model import Access
from ourodb.cql.schema.keyspaces import LOCAL
from ourodb.cql.schema.model import HASH, Keyspace, Rule, Schema
from ourodb.cql.schema.names import is_system_keyspace
from ourodb.cql.schema.system import NodeInfo, initial_schema
from ourodb.cql.schema.versions import History

NO_CLUSTER: Final = UUID(int=0)


@dataclass(frozen=True, slots=True)
class ClusterView:
    """Schema, members and voters at one epoch.

    Attributes:
        epoch: index of the last entry of the metadata log that was applied.
        cluster_id: drawn when the cluster was founded; all zero before.
        members: by id, ascending.
        voters: of the metadata log, ascending.
        next_node: the id that the next member gets; only grows.
        removed: host ids of removed members, oldest first; they can't rejoin with their data.
        recent: the last proposals, oldest first: id to the encoded refusal, or to nothing. With it, a proposal that is
            sent again after a leader change is applied once.
        move: the topology change in progress.
        wishes: the queued topology changes, oldest first. A node that waits to join is a member without tokens.
        put_off: postponed replication changes, whose move was aborted; they wait for a node that is down.
        moved: index of the entry that ended the last move; 0: there was none.
        recoveries: how often a lost majority was abandoned (``ouro metadata recover``). Entries and votes from before a
            recovery are void.
        ring: placement over ``members``; the same object while they stay the same.
        next_ring: the ring after ``move``; None without a move.
        suspects: member to the voters that suspect it is dead, ascending.
        is_healing_paused: suspects aren't evicted.
        operations: past moves and the current one, oldest first.
        ranges: of the keyspaces with leaders, by id, ascending.
        next_range: the id that the next range gets; only grows.
        restores: the restore from a backup that is under way, and the last one.
        histories: of the keyspaces with leaders, by name (``history``).
        access: roles and rights.
        backups: their schedule and their runs.
        seat: the node that runs open transactions. While all serve it is free, and has the last number given.
        all_serve: each node may have a seat of its own.
        seats: those that stand then, by their numbers, ascending.
        mode_epoch: the entry that last changed ``all_serve``. It is noted only with ``rule_levels.CHANGE_LOG``.
        timeline: the steps of the clocks.
        standby: set while the cluster is a standby, or a fenced primary.
        last_promotion: how the last one has ended, unless a restore has replaced the data since.
        feature_level: a level that all members have (``cluster.gossip.features``).
    """

    epoch: int
    cluster_id: UUID
    cluster_name: str
    schema: Schema
    members: Mapping[NodeId, Member]
    voters: tuple[NodeId, ...]
    next_node: NodeId
    removed: tuple[UUID, ...]
    recent: Mapping[bytes, bytes]
    recoveries: int
    ring: Ring = field(compare=False, repr=False)
    move: Move | None = None
    wishes: tuple[Wish, ...] = ()
    moved: int = 0
    next_ring: Ring | None = field(default=None, compare=False, repr=False)
    suspects: Mapping[NodeId, tuple[NodeId, ...]] = field(default_factory=lambda: MappingProxyType({}))
    is_healing_paused: bool = False
    operations: tuple[Operation, ...] = ()
    ranges: Mapping[int, Range] = field(default_factory=lambda: MappingProxyType({}))
    next_range: int = 1
    feature_level: int = 0
    put_off: tuple[Wish, ...] = ()
    restores: Restores = field(default_factory=Restores)
    histories: Mapping[str, History] = field(default_factory=lambda: MappingProxyType({}))
    access: Access = field(default_factory=Access)
    backups: Backups = field(default_factory=Backups)
    seat: Seat = field(default_factory=Seat)
    all_serve: bool = False
    seats: Mapping[int, Seat] = field(default_factory=lambda: MappingProxyType({}))
    timeline: Timeline = NO_STEPS
    standby: Standby | None = None
    mode_epoch: int = 0
    last_promotion: Outcome | None = None

    def supports(self, level: int) -> bool:
        """Whether a rule of ``rule_levels`` is in force. Only the code that applies entries asks."""
        return self.feature_level >= level

    @property
    def is_migrated(self) -> bool:
        """Whether the log has reached a level at which this release appends commands and serves clients."""
        return self.feature_level >= features.OLDEST

    def seat_stands(self, number: int) -> bool:
        """If not, the seat has ended, or this view lags."""
        return number in self.seats if self.all_serve else number == self.seat.number

    def standing_seats(self) -> frozenset[int]:
        return frozenset(filter(self.seat_stands, (*self.seats, self.seat.number)))

    def seat_has_ended(self, number: int) -> bool:
        return number <= self.seat.number and not self.seat_stands(number)

    def server_of(self, number: int) -> int:
        """The seat of the server that a seat works for: another one only if it is an extra seat that stands."""
        seat = self.seats.get(number)
        return number if seat is None else seat.server or number

    def seat_for(self, node: NodeId) -> Seat:
        """The seat that a node would succeed: the only one, or while all serve its own."""
        if not self.all_serve:
            return self.seat
        return next((seat for seat in self.seats.values() if seat.node == node), Seat())

    def member_of_host(self, host_id: UUID) -> Member | None:
        """The member with this host id."""
        return next((member for member in self.members.values() if member.host_id == host_id), None)

    def placements(self, keyspace: Keyspace) -> tuple[Placement, Placement | None]:
        """A keyspace's placement now, and after the current move. The second is None without a move, and for a keyspace
        with leaders, whose ranges don't move with the ring.
        """
        if keyspace.has_leaders:
            ranges = [one for one in self.ranges.values() if one.keyspace == keyspace.name]
            ranges.sort(key=lambda one: one.start)
            by_hash = keyspace.sharding is None or keyspace.sharding.by == HASH
            return placement_of(ranges, self.members, by_hash=by_hash), None
        before = self.ring.placement(keyspace.replication)
        if self.move is None or self.next_ring is None:
            return before, None
        return before, self.next_ring.placement(self.move.replication_after(keyspace))

    def rule_of(self, range_: Range) -> Rule:
        """Where a range is to have its replicas and its leader."""
        return self.schema.keyspaces[range_.keyspace].rule_at(range_.start)

    def sites(self) -> Sites:
        """The members' data centres and sizes, as far as the feature level lets ranges follow them."""
        if not self.supports(rule_levels.PLACEMENT_RULES):
            return ALIKE
        coming = {} if self.move is None else self.move.tokens
        return Sites(
            {node: member.data_center for node, member in self.members.items()},
            {node: len(coming.get(node) or member.tokens) for node, member in self.members.items()},
        )

    def moved_ranges(self, keyspace: Keyspace) -> tuple[MovedRange, ...]:
        """The ranges of a keyspace that get other replicas in the current move; none if it has leaders."""
        if keyspace.replication.strategy == LOCAL or keyspace.has_leaders:
            return ()
        before, after = self.placements(keyspace)
        if after is None or self.move is None:
            return ()
        # Any live replica of a system keyspace is good enough, so its other replicas needn't merge.
        return moved_ranges(before, after, () if is_system_keyspace(keyspace.name) else self.move.absent)

    def moved_user_ranges(self) -> list[MovedRange]:
        """The ranges of all users' tables on the ring that get other replicas in the current move."""
        return [
            one
            for keyspace in self.schema.keyspaces.values()
            if keyspace.tables and not is_system_keyspace(keyspace.name)
            for one in self.moved_ranges(keyspace)
        ]

    @property
    def copying(self) -> tuple[NodeId, ...]:
        """The nodes that gain or merge ranges in the current move, ascending; without the absent ones."""
        copying = {
            node
            for keyspace in self.schema.keyspaces.values()
            for one in self.moved_ranges(keyspace)
            for node in (*one.gaining, *one.merging)
        }
        return tuple(sorted(copying.difference(() if self.move is None else self.move.absent)))

    def is_to_come(self, incarnation: int) -> bool:
        """Whether a later view may have a table with this incarnation, so that it must not be taken for dropped."""
        return incarnation >= self.schema.next_incarnation or incarnation in self.restores.reserved

    def is_taken_for_dead(self, node: NodeId) -> bool:
        """Whether a majority of the voters suspects that a member is dead."""
        suspecting = sum(voter in self.suspects.get(node, ()) for voter in self.voters)
        return 2 * suspecting > len(self.voters)

    @property
    def ranges_can_move(self) -> bool:
        """Whether the log may move and split ranges: it has recorded that no member is of release 1."""
        return self.supports(rule_levels.RANGE_MOVES)

    @property
    def has_user_tables(self) -> bool:
        """Whether there are rows that a change of the ring would have to move."""
        return any(
            keyspace.tables and not keyspace.has_leaders and not is_system_keyspace(keyspace.name)
            for keyspace in self.schema.keyspaces.values()
        )


def by_id(members: Mapping[NodeId, Member]) -> Mapping[NodeId, Member]:
    """An immutable copy, ascending."""
    return MappingProxyType({node: members[node] for node in sorted(members)})


def blank_view() -> ClusterView:
    """Before the first entry: no cluster, no members, the system's keyspaces."""
    members = by_id({})
    return ClusterView(
        epoch=0,
        cluster_id=NO_CLUSTER,
        cluster_name="",
        schema=initial_schema(),
        members=members,
        voters=(),
        next_node=NodeId(1),
        removed=(),
        recent=MappingProxyType({}),
        recoveries=0,
        ring=Ring(tuple(members.values())),
    )


def node_info(view: ClusterView, member: Member, *, generation: int, views_built: int = 0) -> NodeInfo:
    """What ``system.local`` and ``system.peers`` show of a member.

    Args:
        generation: its start in seconds since 1970, from gossip.
    """
    return NodeInfo(
        cluster_name=view.cluster_name,
        data_center=member.data_center,
        rack=member.rack,
        host_id=member.host_id,
        tokens=tuple(map(str, member.tokens)),
        native_address=member.native[0],
        native_port=member.native[1],
        broadcast_address=member.peer[0],
        broadcast_port=member.peer[1],
        generation=generation,
        views_built=views_built,
    )
