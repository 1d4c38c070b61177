"""The state machine of the metadata log: ``apply`` turns a view and an entry into the next view.

It is a pure function: no clock, no randomness, no set order. Nodes that apply the same entries have equal views, down
to node ids and tokens. Those are chosen here, in log order, so nodes that join at the same time can't get the same
ones. Entries are also applied again at a restart, and by nodes of other releases: a change of behaviour here has to
depend on the view's feature level.

Every node refuses a command that doesn't fit alike. Such an entry changes only the epoch, and leaves the refusal in
``ClusterView.recent``.

``member_rules`` and ``move_rules`` have the rules for members and moves. One move runs at a time. A replication
change of a keyspace with tables is a wish too; the schema shows it when its move is over. If that move is aborted
because a node is down, the wish is postponed (``put_off``), and blocks no other move. A later replication change of the
keyspace replaces it.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from itertools import islice
from types import MappingProxyType
from typing import Any

from ourodb.base import limits
from ourodb.cluster.metadata import (
    backups,
    change_log,
    member_rules,
    merges,
    move_rules,
    promotion_rules,
    restore_rules,
    rule_levels,
    seat_rules,
    shards,
)
from ourodb.cluster.metadata.commands import (
    AbortMove,
    AddMember,
    AdvanceMove,
    AllKnow,
    BeginBackup,
    BeginMerge,
    BeginMove,
    BeginPromotion,
    BeginRestore,
    BeginTimeline,
    CancelMerge,
    CancelMove,
    CancelRestore,
    ChangeAccess,
    ChangeSchema,
    ChooseServers,
    Command,
    EndBackup,
    EndPromotion,
    EndTimeline,
    Fence,
    FinishMerge,
    FinishRestore,
    ForceRanges,
    FoundCluster,
    HandedOver,
    Heal,
    LeadRange,
    Leave,
    LeaveSeat,
    LogArchived,
    NodeCopied,
    NodeLoaded,
    PauseHealing,
    PlaceRanges,
    PlaceShards,
    RangePlaced,
    Rebalance,
    RemoveMember,
    ReplaceMachine,
    RestoreSeen,
    ScheduleBackups,
    SplitRange,
    StepClock,
    Suspect,
    TakeSeat,
    UpdateMember,
    decode_proposal,
)
from ourodb.cluster.metadata.history import recorded
from ourodb.cluster.metadata.operations import followed
from ourodb.cluster.metadata.ranges import (
    forced,
    holds_ranges,
    lingering,
    placed,
    settled,
    with_leader,
    with_ranges,
    with_split,
)
from ourodb.cluster.metadata.refusals import encode_refusal
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cluster.raft.codec import decode_voters
from ourodb.cluster.raft.messages import Entry, EntryKind
from ourodb.cluster.topology.moves import (
    ALTER,
    Wish,
    moved_ranges,
)
from ourodb.cluster.topology.placement import NOBODY
from ourodb.cql.auth.changes import RestoreRoles, follow_schema
from ourodb.cql.auth.changes import apply as apply_access
from ourodb.cql.schema.changes import AlterKeyspace, Change, SchemaChangeEvent, decode_change
from ourodb.cql.schema.difference import changed
from ourodb.cql.schema.evolution import apply as apply_change
from ourodb.cql.schema.evolution import with_redefinitions
from ourodb.cql.schema.model import Keyspace, Schema
from ourodb.cql.schema.names import is_system_keyspace
from ourodb.errors import InvalidRequest, Overloaded, ProtocolError, RequestError, StoreDamaged

_Events = tuple[SchemaChangeEvent, ...]
_Step = tuple[ClusterView, _Events]


@dataclass(frozen=True, slots=True)
class Outcome:
    """The result of applying one entry.

    Attributes:
        proposal: its id; empty for an entry that is no command, and for a duplicate.
        events: schema events for clients, the statement's own event last.
        error: why every node refuses the command.
    """

    proposal: bytes = b""
    events: _Events = ()
    error: RequestError | None = None


def apply(view: ClusterView, entry: Entry) -> tuple[ClusterView, Outcome]:
    """The view after the entry, and the entry's outcome.

    Raises:
        StoreDamaged: the entry can't be read; the node must not go on without it.
    """
    after, outcome = _apply(view, entry)
    noted = backups.in_term(after.backups, entry.term)
    return after if noted is after.backups else replace(after, backups=noted), outcome


def _apply(view: ClusterView, entry: Entry) -> tuple[ClusterView, Outcome]:
    assert entry.index == view.epoch + 1, f"entry {entry.index} doesn't follow epoch {view.epoch}"
    if entry.kind is EntryKind.NOOP:
        return replace(view, epoch=entry.index), Outcome()
    try:
        if entry.kind is EntryKind.VOTERS:
            voters = tuple(sorted(decode_voters(entry.payload)))
            return replace(view, epoch=entry.index, voters=voters), Outcome()
        proposal = decode_proposal(entry.payload)
        if proposal.id in view.recent:
            return replace(view, epoch=entry.index), Outcome()
        try:
            if entry.index - proposal.since > limits.METADATA_RECENT_MAX:
                raise Overloaded(
                    "the change was delayed, and may have been applied already; check that, and then try again"
                )
            after, events = carry_out(view, proposal.command)
            refusal = None
        except RequestError as error:
            after, events, refusal = view, (), error
    except (StoreDamaged, ProtocolError) as error:
        raise StoreDamaged(f"Entry {entry.index} of the metadata log can't be applied: {error}") from error
    settled = b"" if refusal is None else encode_refusal(refusal)
    recent = _with_recent(after, proposal.id, settled)
    return replace(after, epoch=entry.index, recent=recent), Outcome(proposal.id, events, refusal)


def carry_out(view: ClusterView, command: Command) -> tuple[ClusterView, tuple[SchemaChangeEvent, ...]]:
    """The view after the command, with its epoch unchanged, and the schema events for clients.

    A command without effect returns ``view`` itself.

    Raises:
        RequestError: the command doesn't fit the view.
        StoreDamaged: a nested encoding can't be read.
    """
    after, events = _CARRIERS[type(command)](view, command)
    if after is not view:
        after = recorded(view, after, getattr(command, "at_us", 0))
    if view.restores.run is not None and after.restores.run is None:
        after = restore_rules.with_real_grants(after)
    if after.ranges is not view.ranges and after.supports(rule_levels.LINGERING_MEMBERS):
        for node in lingering(after):
            if not holds_ranges(after, node):
                after = member_rules.without_member(after, after.members[node])
    if after.move is not view.move:
        after = replace(after, operations=followed(after.operations, view.move, after.move, command))
    return seat_rules.followed(after), events


def check_change(view: ClusterView, change: Change) -> tuple[ClusterView, tuple[SchemaChangeEvent, ...]]:
    """``carry_out`` for a schema change that isn't encoded yet."""
    schema, events = apply_change(view.schema, change)
    if (
        isinstance(change, AlterKeyspace)
        and change.replication is not None
        and view.supports(rule_levels.POSTPONED_REPLICATION)
    ):
        view = _asked_anew(view, schema.keyspaces.get(change.keyspace))
    if schema is view.schema:
        return view, ()
    schema = with_redefinitions(view.schema, schema, view.epoch + 1)
    view = with_ranges(replace(view, restores=restore_rules.after_change(view, schema)), schema, change)
    schema, new_wishes = _put_off(view, schema)
    move = view.move
    if move is not None and move.keyspace and move.keyspace not in schema.keyspaces:
        move = replace(move, keyspace="", replication=None)
    wishes = tuple(
        wish for wish in (*view.wishes, *new_wishes) if not wish.keyspace or wish.keyspace in schema.keyspaces
    )
    put_off = tuple(wish for wish in view.put_off if wish.keyspace in schema.keyspaces)
    return replace(view, schema=schema, wishes=wishes, put_off=put_off, move=move), events


def _asked_anew(view: ClusterView, keyspace: Keyspace | None) -> ClusterView:
    """The view without earlier wishes for a keyspace's replication.

    Args:
        keyspace: as requested now. If a move to another replication is running, this one is queued behind it.
    """
    if keyspace is None:
        return view
    wishes, put_off = (
        tuple(wish for wish in some if wish.keyspace != keyspace.name) for some in (view.wishes, view.put_off)
    )
    move = view.move
    if move is not None and move.keyspace == keyspace.name and move.replication != keyspace.replication:
        wishes = (*wishes, Wish(NOBODY, ALTER, keyspace=keyspace.name, replication=keyspace.replication))
    if (wishes, put_off) == (view.wishes, view.put_off):
        return view
    return replace(view, wishes=wishes, put_off=put_off)


def schema_events(before: Schema, after: Schema) -> tuple[SchemaChangeEvent, ...]:
    """The events for clients when a node adopts a schema from a snapshot, without seeing the changes."""
    events = []
    for name in sorted(before.keyspaces.keys() | after.keyspaces.keys()):
        old, new = before.keyspaces.get(name), after.keyspaces.get(name)
        if old is new:
            continue
        if new is None:
            events.append(SchemaChangeEvent("DROPPED", "KEYSPACE", name))
            continue
        if old is None:
            events.append(SchemaChangeEvent("CREATED", "KEYSPACE", name))
        elif (old.replication, old.durable_writes) != (new.replication, new.durable_writes):
            events.append(SchemaChangeEvent("UPDATED", "KEYSPACE", name))
        events += _part_events("TYPE", name, old.types if old else {}, new.types)
        events += _part_events("TABLE", name, old.tables if old else {}, new.tables)
    return tuple(events)


def _part_events(target: str, keyspace: str, before: Any, after: Any) -> list[SchemaChangeEvent]:
    events = []
    for name in sorted(before.keys() | after.keys()):
        old, new = before.get(name), after.get(name)
        if old != new:
            what = "CREATED" if old is None else "DROPPED" if new is None else "UPDATED"
            events.append(SchemaChangeEvent(what, target, keyspace, name))
    return events


def _with_recent(view: ClusterView, proposal: bytes, settled: bytes) -> MappingProxyType[bytes, bytes]:
    recent = view.recent
    surplus = len(recent) + 1 - limits.METADATA_RECENT_MAX
    kept = dict(islice(recent.items(), surplus, None) if surplus > 0 else recent.items())
    kept[proposal] = settled
    return MappingProxyType(kept)


def _change_schema(view: ClusterView, command: ChangeSchema) -> _Step:
    after, events = check_change(view, decode_change(command.change))
    if after is view or not view.access:
        return after, events
    access = follow_schema(view.access, view.schema, after.schema, command.creator)
    return (after if access is view.access else replace(after, access=access)), events


def _begin_restore(view: ClusterView, command: BeginRestore) -> _Step:
    events: _Events = ()
    for creation in command.creations:
        view, created = _change_schema(view, ChangeSchema(creation))
        events += created
    if command.seat:
        view = seat_rules.ended(view, above=command.seat)
    return restore_rules.begun(view, command), events


def _take_seat(view: ClusterView, command: TakeSeat) -> _Step:
    view = seat_rules.taken(view, command)
    for creation in seat_rules.CREATIONS:
        view, _ = check_change(view, creation)
    return view, ()


def _place_shards(view: ClusterView, command: PlaceShards) -> _Step:
    after, _ = check_change(view, shards.change_of(view, command))
    return shards.with_freed_borders(view, after), ()


def _change_access(view: ClusterView, command: ChangeAccess) -> _Step:
    access = apply_access(view.access, command.change)
    if access is view.access:
        return view, ()
    view = replace(view, access=access, feature_level=max(view.feature_level, rule_levels.FIRST_ROLE))
    return (restore_rules.with_real_grants(view) if isinstance(command.change, RestoreRoles) else view), ()


def _without_events(rule: Callable[[ClusterView, Any], ClusterView]) -> Callable[[ClusterView, Any], _Step]:
    return lambda view, command: (rule(view, command), ())


def _step_clock(view: ClusterView, command: StepClock) -> _Step:
    if command.after != view.timeline.count:
        return view, ()
    return replace(view, timeline=view.timeline.with_step(command.step)), ()


_CARRIERS: dict[type[Command], Callable[[ClusterView, Any], _Step]] = {
    FoundCluster: _without_events(member_rules.founded),
    AddMember: _without_events(member_rules.added),
    ReplaceMachine: _without_events(member_rules.machine_replaced),
    UpdateMember: _without_events(member_rules.updated),
    RemoveMember: _without_events(member_rules.departed),
    Leave: _without_events(member_rules.departed),
    Suspect: _without_events(member_rules.suspected),
    PauseHealing: _without_events(member_rules.healing_paused),
    LeadRange: lambda view, command: (with_leader(view, command), ()),
    PlaceRanges: lambda view, command: (placed(view, command), ()),
    RangePlaced: lambda view, command: (settled(view, command), ()),
    ForceRanges: lambda view, command: (forced(view, command), ()),
    SplitRange: lambda view, command: (with_split(view, command), ()),
    PlaceShards: _place_shards,
    BeginMerge: lambda view, command: (merges.begun(view, command), ()),
    FinishMerge: lambda view, command: (merges.finished(view, command), ()),
    CancelMerge: lambda view, command: (merges.cancelled(view, command), ()),
    AllKnow: lambda view, command: (member_rules.at_level(view, command.step), ()),
    Heal: _without_events(member_rules.healed),
    Rebalance: _without_events(member_rules.rebalanced),
    BeginMove: _without_events(move_rules.begun),
    NodeCopied: _without_events(move_rules.copied),
    AdvanceMove: move_rules.advanced,
    AbortMove: _without_events(move_rules.aborted),
    CancelMove: _without_events(move_rules.cancelled),
    HandedOver: _without_events(move_rules.rows_handed_over),
    BeginRestore: _begin_restore,
    NodeLoaded: lambda view, command: (restore_rules.loaded(view, command), ()),
    FinishRestore: restore_rules.finished,
    RestoreSeen: lambda view, command: (replace(view, restores=view.restores.seen(command.restore)), ()),
    CancelRestore: lambda view, command: (restore_rules.cancelled(view, command), ()),
    BeginBackup: lambda view, command: (
        replace(view, backups=backups.begun(view.backups, command, view.epoch + 1)),
        (),
    ),
    EndBackup: lambda view, command: (replace(view, backups=backups.ended(view.backups, command)), ()),
    ScheduleBackups: lambda view, command: (
        replace(view, backups=backups.scheduled(view.backups, command, view.epoch + 1)),
        (),
    ),
    BeginTimeline: _without_events(change_log.begun),
    LogArchived: _without_events(change_log.archived),
    EndTimeline: _without_events(change_log.ended),
    BeginPromotion: _without_events(promotion_rules.begun),
    EndPromotion: _without_events(promotion_rules.ended),
    Fence: _without_events(promotion_rules.fenced),
    StepClock: _step_clock,
    TakeSeat: _take_seat,
    LeaveSeat: lambda view, command: (seat_rules.left(view, command), ()),
    ChooseServers: lambda view, command: (seat_rules.chosen(view, command), ()),
    ChangeSchema: _change_schema,
    ChangeAccess: _change_access,
}


def _put_off(view: ClusterView, schema: Schema) -> tuple[Schema, list[Wish]]:
    """The schema without the replication changes that move rows, and the wishes for these.

    Raises:
        InvalidRequest: a keyspace's replication is being changed already.
    """
    wishes = []
    for keyspace in changed(view.schema, schema).old_keyspaces:
        name = keyspace.name
        altered = schema.keyspaces.get(name)
        if altered is None or altered.replication == keyspace.replication or not _must_move(view, altered):
            continue
        if all(one is None or one.keyspace != name for one in (view.move, *view.wishes)):
            wishes.append(Wish(NOBODY, ALTER, keyspace=name, replication=altered.replication))
        elif not view.supports(rule_levels.POSTPONED_REPLICATION):
            raise InvalidRequest(
                f"keyspace {name} is getting another replication already; ouro status shows when that is over"
            )
        kept = replace(altered, replication=keyspace.replication)
        if kept == keyspace:
            return view.schema, wishes
        schema = schema.with_keyspace(kept)
    return schema, wishes


def _must_move(view: ClusterView, altered: Keyspace) -> bool:
    """Whether the new replication places rows of the keyspace on other nodes."""
    keyspace = view.schema.keyspaces[altered.name]
    if not keyspace.tables or is_system_keyspace(keyspace.name) or len(view.members) == 1:
        return False
    if view.move is not None or view.wishes:
        return True
    before, after = (view.ring.placement(one.replication) for one in (keyspace, altered))
    return bool(moved_ranges(before, after))
