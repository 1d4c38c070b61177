"""The state machine of the metadata log: ``apply`` turns a view and an entry into the next view.

It is a pure function: no clock, no randomness, no set order. Nodes that apply the same entries have equal views, down
to node ids and tokens. Those are chosen here, in log order, so nodes that join at the same time can't get the same
ones. Entries are also applied again at a restart, and by nodes of other releases: a change of behaviour here has to
depend on the view's feature level.

Every node refuses a command that doesn't fit alike. Such an entry changes only the epoch, and leaves the refusal in
``ClusterView.recent``.

Without user tables, nodes join and leave at once. With them, rows have to move: a joining node is a member without
tokens at first, and has a ``Wish`` in the queue. ``BeginMove`` starts the move, ``NodeCopied`` and ``AdvanceMove`` take
it through its stages (``cluster.topology.moves``), ``AbortMove`` undoes it. One move runs at a time. A replication
change of a keyspace with tables is a wish too; the schema shows it when its move is over. If that move is aborted
because a node is down, the wish is postponed (``put_off``), and blocks no other move. A later replication change of the
keyspace replaces it.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import islice
from types import MappingProxyType
from typing import Any
from uuid import UUID

from ourodb.base import limits
from ourodb.base.ports import Address, NodeId
from ourodb.cluster.gossip.features import FIRST_ROLE, RELEASE_1, RELEASE_2, RELEASE_3
from ourodb.cluster.metadata import backups, merges, restore_rules, seat_rules, shards
from ourodb.cluster.metadata.commands import (
    AbortMove,
    AddMember,
    AdvanceMove,
    AllKnow,
    BeginBackup,
    BeginMerge,
    BeginMove,
    BeginRestore,
    CancelMerge,
    CancelRestore,
    ChangeAccess,
    ChangeSchema,
    ChooseServers,
    Command,
    EndBackup,
    FinishMerge,
    FinishRestore,
    ForceRanges,
    FoundCluster,
    HandedOver,
    Heal,
    LeadRange,
    Leave,
    LeaveSeat,
    NewMember,
    NodeCopied,
    NodeLoaded,
    PauseHealing,
    PlaceRanges,
    PlaceShards,
    RangePlaced,
    Rebalance,
    RemoveMember,
    RestoreSeen,
    ScheduleBackups,
    SplitRange,
    Suspect,
    TakeSeat,
    UpdateMember,
    decode_proposal,
)
from ourodb.cluster.metadata.history import recorded
from ourodb.cluster.metadata.operations import followed, handed_over
from ourodb.cluster.metadata.ranges import (
    check_holds_nothing,
    evenly_led,
    forced,
    holds_ranges,
    lingering,
    placed,
    refuse_former,
    settled,
    with_leader,
    with_ranges,
    with_split,
)
from ourodb.cluster.metadata.refusals import encode_refusal
from ourodb.cluster.metadata.restore_state import Restores
from ourodb.cluster.metadata.view import ClusterView, by_id
from ourodb.cluster.raft.codec import decode_voters
from ourodb.cluster.raft.messages import Entry, EntryKind
from ourodb.cluster.topology.allocation import choose_tokens
from ourodb.cluster.topology.model import Member
from ourodb.cluster.topology.moves import (
    ALTER,
    HEAL,
    JOIN,
    LEAVE,
    REBALANCE,
    REMOVE,
    REPLACE,
    Move,
    Stage,
    Wish,
    gone_for_good,
    moved_ranges,
    ring_after,
)
from ourodb.cluster.topology.placement import NOBODY, Ring
from ourodb.cluster.topology.rebalancing import evened
from ourodb.cql.auth.changes import RestoreRoles, follow_schema
from ourodb.cql.auth.changes import apply as apply_access
from ourodb.cql.schema.changes import AlterKeyspace, Change, SchemaChangeEvent, decode_change
from ourodb.cql.schema.difference import changed
from ourodb.cql.schema.evolution import apply as apply_change
from ourodb.cql.schema.evolution import with_redefinitions
from ourodb.cql.schema.keyspaces import NETWORK_TOPOLOGY, SIMPLE, copies
from ourodb.cql.schema.model import Keyspace, Replication, Schema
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
    if after.ranges is not view.ranges and after.feature_level >= RELEASE_3:
        for node in lingering(after):
            if not holds_ranges(after, node):
                after = _without_member(after, after.members[node])
    if after.move is not view.move:
        after = replace(after, operations=followed(after.operations, view.move, after.move, command))
    return seat_rules.followed(after), events


def check_change(view: ClusterView, change: Change) -> tuple[ClusterView, tuple[SchemaChangeEvent, ...]]:
    """``carry_out`` for a schema change that isn't encoded yet."""
    schema, events = apply_change(view.schema, change)
    if (
        isinstance(change, AlterKeyspace)
        and change.replication is not None
        and view.feature_level >= RELEASE_3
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


def _found(view: ClusterView, command: FoundCluster) -> _Step:
    if view.members:
        raise InvalidRequest(f"the cluster {view.cluster_name} was founded already")
    founded = replace(
        view,
        cluster_id=command.cluster_id,
        cluster_name=command.name,
        feature_level=command.member.knows,
    )
    after = _with_member(founded, command.member)
    return replace(after, voters=tuple(after.members)), ()


def _add(view: ClusterView, command: AddMember) -> _Step:
    new = command.member
    if view.member_of_host(new.host_id) is not None:
        return view, ()
    if new.host_id in view.removed:
        raise InvalidRequest(
            f"the node with host id {new.host_id} was removed from the cluster {view.cluster_name}, and its rows have"
            " been given to others since; wipe its data folder and join afresh"
        )
    if len(view.members) >= limits.MEMBERS_MAX:
        raise InvalidRequest(f"a cluster can't have more than {limits.MEMBERS_MAX} members")
    if not 1 <= new.token_count <= limits.TOKENS_PER_NODE_MAX:
        raise InvalidRequest(
            f"a member has between 1 and {limits.TOKENS_PER_NODE_MAX} tokens, not {new.token_count}"
        )
    _check_addresses(view, new.host_id, new.peer, new.native)
    if new.knows < max(view.feature_level, RELEASE_2):
        refuse_former(view)
        # Before RELEASE_3 no wish is postponed.
        view = replace(view, feature_level=RELEASE_1, wishes=(*view.wishes, *view.put_off), put_off=())
        # The joining node has no such parts in its view.
        view = replace(view, backups=backups.Backups(), restores=Restores())
    if new.replaces:
        return _replace(view, new, NodeId(new.replaces)), ()
    if _moves_at_once(view):
        return _with_member(view, new), ()
    waiting = _with_member(view, new, tokens=())
    wish = Wish(view.next_node, JOIN, new.token_count)
    return replace(waiting, wishes=(*view.wishes, wish)), ()


def _update(view: ClusterView, command: UpdateMember) -> _Step:
    member = view.member_of_host(command.host_id)
    if member is None:
        raise InvalidRequest(f"no member has the host id {command.host_id}")
    if (member.peer, member.native) == (command.peer, command.native):
        return view, ()
    _check_addresses(view, command.host_id, command.peer, command.native)
    moved = replace(member, peer=command.peer, native=command.native)
    return _with_members(view, {**view.members, member.id: moved}), ()


def _go(view: ClusterView, command: RemoveMember | Leave) -> _Step:
    kind, go = (LEAVE, "leave") if isinstance(command, Leave) else (REMOVE, "be removed")
    member = view.member_of_host(command.host_id)
    if member is None:
        raise InvalidRequest(f"no member has the host id {command.host_id}")
    if len(view.members) == 1:
        raise InvalidRequest(f"the last member of a cluster can't {go}")
    if view.voters == (member.id,):
        raise InvalidRequest(
            f"node {member.id} is the only voter of the metadata log; it can't {go} before there are three members"
        )
    check_holds_nothing(view, member)
    if _goes_at_once(view, member):
        return _without_member(view, member), ()
    return _wish_to_go(view, member, kind), ()


def _suspect(view: ClusterView, command: Suspect) -> _Step:
    node, voter = NodeId(command.node), NodeId(command.by)
    suspecting = view.suspects.get(node, ())
    if node not in view.members or voter not in view.members or (voter in suspecting) is command.is_down:
        return view, ()
    after = {*suspecting, voter} if command.is_down else {*suspecting} - {voter}
    return replace(view, suspects=_suspects({**view.suspects, node: tuple(sorted(after))})), ()


def _suspects(suspects: Mapping[NodeId, tuple[NodeId, ...]]) -> Mapping[NodeId, tuple[NodeId, ...]]:
    return MappingProxyType({node: suspects[node] for node in sorted(suspects) if suspects[node]})


def _pause_healing(view: ClusterView, command: PauseHealing) -> _Step:
    if view.is_healing_paused is command.is_paused:
        return view, ()
    return replace(view, is_healing_paused=command.is_paused), ()


def _heal(view: ClusterView, command: Heal) -> _Step:
    """Evict nodes that a majority of the voters suspects, or that an operator names."""
    if not command.is_asked and (view.is_healing_paused or view.move is not None or view.wishes):
        raise InvalidRequest("no node is given up while healing is paused, or the ring is changing")
    for node in map(NodeId, command.nodes):
        if node in view.members:
            check_holds_nothing(view, view.members[node])
    if not view.has_user_tables and not any(holds_ranges(view, NodeId(node)) for node in command.nodes):
        raise InvalidRequest("there are no rows that would need other replicas")
    after = view
    for node in map(NodeId, command.nodes):
        member = view.members.get(node)
        if member is None or not member.tokens:
            raise InvalidRequest(f"there is no node {node} that has rows")
        if not command.is_asked and not view.is_taken_for_dead(node):
            raise InvalidRequest(f"no majority of the voters has reported node {node} as down")
        if view.voters == (node,):
            raise InvalidRequest(
                f"node {node} is the only voter of the metadata log; ouro metadata recover makes another node the voter"
            )
        after = _wish_to_go(after, member, HEAL)
    return after, ()


def _rebalance(view: ClusterView, command: Rebalance) -> _Step:
    if any(wish.kind == REBALANCE for wish in view.wishes) or not view.members:
        return view, ()
    if view.move is not None and view.move.kind == REBALANCE:
        return view, ()
    if view.ranges_can_move:
        view = evenly_led(view)
    if _moves_at_once(view):
        tokens = evened(tuple(view.members.values()))
        members = {
            node: replace(one, tokens=tokens.get(node, one.tokens)) for node, one in view.members.items()
        }
        return (_with_members(view, members) if tokens else view), ()
    return replace(view, wishes=(*view.wishes, Wish(NOBODY, REBALANCE))), ()


def _replace(view: ClusterView, new: NewMember, gone: NodeId) -> ClusterView:
    """Add a member that takes over the tokens of a dead one.

    Raises:
        InvalidRequest: there is no such member, or it was in another rack or data centre.
    """
    member = view.members.get(gone)
    if member is None or not member.tokens:
        raise InvalidRequest(f"there is no node {gone} to replace; ouro status shows all")
    if (member.data_center, member.rack) != (new.data_center, new.rack):
        raise InvalidRequest(
            f"node {gone} was in rack {member.rack} of {member.data_center}; what replaces it must be there, too, not"
            f" in {new.rack} of {new.data_center}"
        )
    if view.move is not None and gone in view.move.tokens:
        raise InvalidRequest(f"node {gone} is joining or leaving already; wait until that is over")
    if any(gone in (wish.node, wish.replaces) for wish in view.wishes):
        raise InvalidRequest(f"node {gone} is being removed or replaced already")
    check_holds_nothing(view, member)
    if view.voters == (gone,):
        raise InvalidRequest(
            f"node {gone} is the only voter of the metadata log; ouro metadata recover makes another node the voter"
        )
    if _moves_at_once(view) and not holds_ranges(view, gone):
        return _with_member(_without_member(view, member), new, tokens=member.tokens)
    wish = Wish(view.next_node, REPLACE, replaces=gone)
    return replace(_with_member(view, new, tokens=()), wishes=(*view.wishes, wish))


def _moves_at_once(view: ClusterView) -> bool:
    """Whether there are no rows to move."""
    return not view.has_user_tables and view.move is None and not view.wishes


def _goes_at_once(view: ClusterView, member: Member) -> bool:
    """Whether a member has no rows that others would have to stream first."""
    if holds_ranges(view, member.id):
        return False
    return _moves_at_once(view) or not (member.tokens or _is_moving(view, member))


def _is_moving(view: ClusterView, member: Member) -> bool:
    """Whether the current move changes this member's tokens."""
    return view.move is not None and member.id in view.move.tokens


def _wish_to_go(view: ClusterView, member: Member, kind: str) -> ClusterView:
    """Queue the departure of a member.

    Raises:
        InvalidRequest: too few nodes would remain.
    """
    if any(wish.node == member.id for wish in view.wishes) or member.id in lingering(view):
        return view
    if _is_moving(view, member):
        raise InvalidRequest(f"node {member.id} is joining or leaving already; wait until that is over")
    if any(wish.replaces == member.id for wish in view.wishes):
        raise InvalidRequest(f"node {member.id} is about to be replaced; wait until that is over")
    going = {wish.node for wish in view.wishes if wish.kind != JOIN} | {member.id}
    if view.move is not None:
        going.update(view.move.departing)
    remaining = [other for node, other in view.members.items() if other.tokens and node not in going]
    for keyspace in view.schema.keyspaces.values():
        is_fixed = keyspace.has_leaders and not view.ranges_can_move
        if not keyspace.tables or is_fixed or is_system_keyspace(keyspace.name):
            continue
        short = _too_few(keyspace.replication, remaining)
        for span in keyspace.spans:
            if not short and span.replication and (lack := _too_few(span.replication, remaining)):
                short = f"its span {span} has {lack}"
        if short:
            raise InvalidRequest(
                f"without node {member.id} there would be too few nodes for keyspace {keyspace.name}: {short}; let"
                " another node join first, or lower the replication factor"
            )
    return replace(view, wishes=(*view.wishes, Wish(member.id, kind)))


def _too_few(replication: Replication, members: list[Member]) -> str:
    """How these members fall short of a keyspace's replication factor; empty if they don't."""
    if replication.strategy == SIMPLE:
        wanted = copies(replication.options.get("replication_factor", "1"))
        return "" if len(members) >= wanted else f"{wanted} copies, and {len(members)} nodes"
    if replication.strategy == NETWORK_TOPOLOGY:
        for name, text in replication.options.items():
            there = sum(member.data_center == name for member in members)
            if there < copies(text):
                return f"{copies(text)} copies in {name}, and {there} nodes there"
    return ""


def _begin(view: ClusterView, command: BeginMove) -> _Step:
    """Start the move for the oldest wish. All queued joins share one move. So do all removals, because a dead node
    can't stream the rows of another.
    """
    if view.move is not None:
        return view, ()
    put_off = [wish for wish in view.put_off if wish.keyspace == command.keyspace]
    if put_off:
        return _begun(view, ALTER, {}, put_off), ()
    if not view.wishes:
        return view, ()
    kind = view.wishes[0].kind
    together = kind in (JOIN, HEAL) or (kind == REMOVE and view.feature_level >= RELEASE_2)
    granted = [wish for wish in view.wishes if wish.kind == kind] if together else [view.wishes[0]]
    tokens: dict[NodeId, tuple[int, ...]] = {}
    if kind == REBALANCE:
        tokens = dict(evened(tuple(view.members.values())))
        if not tokens:
            return replace(view, wishes=view.wishes[1:]), ()
        return _begun(view, kind, tokens, view.wishes[:1]), ()
    members = dict(view.members)
    for wish in granted:
        if kind == ALTER:
            break
        member = members[wish.node]
        if kind == JOIN:
            others = tuple(members.values())
            chosen = choose_tokens(others, member.data_center, member.rack, member.host, wish.token_count)
            members[wish.node] = replace(member, tokens=tuple(sorted(chosen)))
            tokens[wish.node] = members[wish.node].tokens
        elif kind == REPLACE:
            tokens[wish.node] = members[wish.replaces].tokens
            tokens[wish.replaces] = ()
        else:
            tokens[wish.node] = ()
    return _begun(view, kind, tokens, granted), ()


def _begun(
    view: ClusterView, kind: str, tokens: dict[NodeId, tuple[int, ...]], granted: Sequence[Wish]
) -> ClusterView:
    index = view.epoch + 1
    move = Move(
        index,
        kind,
        MappingProxyType(tokens),
        Stage.COPYING,
        index,
        keyspace=granted[0].keyspace,
        replication=granted[0].replication,
    )
    wishes, put_off = (
        tuple(wish for wish in some if wish not in granted) for some in (view.wishes, view.put_off)
    )
    next_ring = ring_after(view.members, move)
    return replace(view, wishes=wishes, put_off=put_off, move=move, next_ring=next_ring)


def _copied(view: ClusterView, command: NodeCopied) -> _Step:
    move, node = view.move, NodeId(command.node)
    if move is None or move.id != command.move or node in move.copied:
        return view, ()
    skipped = tuple(sorted({*move.skipped, *map(NodeId, command.skipped)}))
    return replace(view, move=replace(move, copied=tuple(sorted((*move.copied, node))), skipped=skipped)), ()


def _advance(view: ClusterView, command: AdvanceMove) -> _Step:
    move, index = view.move, view.epoch + 1
    if move is None or move.id != command.move or move.stage != command.stage:
        return view, ()
    if move.stage is Stage.COPYING:
        lacking = [node for node in view.copying if node not in move.copied]
        if lacking:
            raise InvalidRequest(f"nodes {lacking} haven't copied what they are to hold")
        return replace(view, move=replace(move, stage=Stage.SWITCHED, since=index)), ()
    holding = [node for node in move.departing if holds_ranges(view, node)]
    if holding and not (view.feature_level >= RELEASE_3 and gone_for_good(move)):
        raise InvalidRequest(f"nodes {holding} still have copies of ranges")
    moved = {
        node: replace(member, tokens=move.tokens.get(node, member.tokens))
        for node, member in view.members.items()
    }
    after = replace(_with_members(view, moved), move=None, next_ring=None, moved=index)
    for node in move.departing:
        if node not in holding:
            after = _without_member(after, after.members[node])
    if move.replication is None:
        return after, ()
    altered = AlterKeyspace(move.keyspace, move.replication.strategy, dict(move.replication.options))
    schema, events = apply_change(view.schema, altered)
    return replace(after, schema=schema), events


def _abort(view: ClusterView, command: AbortMove) -> _Step:
    move = view.move
    if move is None or move.id != command.move:
        return view, ()
    if move.stage is not Stage.COPYING:
        raise InvalidRequest("a move can't be undone once reads go to the new replicas")
    after = replace(view, move=None, next_ring=None, moved=view.epoch + 1)
    if (
        move.keyspace
        and view.feature_level >= RELEASE_3
        and all(wish.keyspace != move.keyspace for wish in view.wishes)
    ):
        wish = Wish(NOBODY, ALTER, keyspace=move.keyspace, replication=move.replication)
        return replace(after, put_off=(*view.put_off, wish)), ()
    replaced = next(iter(move.departing), NOBODY)
    for node, tokens in move.tokens.items():
        member = after.members.get(node)
        if member is None or member.tokens:
            continue
        if not command.blamed or node == command.blamed:
            # A node that has been given ranges meanwhile lingers until they have left it.
            if view.feature_level < RELEASE_3 or not holds_ranges(view, node):
                after = _without_member(after, member)
        elif move.kind == REPLACE:
            after = replace(after, wishes=(*after.wishes, Wish(node, REPLACE, replaces=replaced)))
        else:
            after = replace(after, wishes=(*after.wishes, Wish(node, JOIN, len(tokens))))
    return after, ()


def _handed_over(view: ClusterView, command: HandedOver) -> _Step:
    node = NodeId(command.node)
    if not any(node in operation.missing for operation in view.operations):
        return view, ()
    return replace(view, operations=handed_over(view.operations, node)), ()


def _without_member(view: ClusterView, member: Member) -> ClusterView:
    left = {node: other for node, other in view.members.items() if node != member.id}
    removed = (*view.removed, member.host_id)[-limits.REMOVED_HOSTS_MAX :]
    wishes = tuple(wish for wish in view.wishes if wish.node != member.id)
    suspects = _suspects(
        {
            node: tuple(voter for voter in suspecting if voter != member.id)
            for node, suspecting in view.suspects.items()
            if node != member.id
        }
    )
    return replace(_with_members(view, left), removed=removed, wishes=wishes, suspects=suspects)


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
    view = replace(view, access=access, feature_level=max(view.feature_level, FIRST_ROLE))
    return (restore_rules.with_real_grants(view) if isinstance(command.change, RestoreRoles) else view), ()


_CARRIERS: dict[type[Command], Callable[[ClusterView, Any], _Step]] = {
    FoundCluster: _found,
    AddMember: _add,
    UpdateMember: _update,
    RemoveMember: _go,
    Leave: _go,
    Suspect: _suspect,
    PauseHealing: _pause_healing,
    LeadRange: lambda view, command: (with_leader(view, command), ()),
    PlaceRanges: lambda view, command: (placed(view, command), ()),
    RangePlaced: lambda view, command: (settled(view, command), ()),
    ForceRanges: lambda view, command: (forced(view, command), ()),
    SplitRange: lambda view, command: (with_split(view, command), ()),
    PlaceShards: _place_shards,
    BeginMerge: lambda view, command: (merges.begun(view, command), ()),
    FinishMerge: lambda view, command: (merges.finished(view, command), ()),
    CancelMerge: lambda view, command: (merges.cancelled(view, command), ()),
    AllKnow: lambda view, command: (replace(view, feature_level=max(view.feature_level, command.step)), ()),
    Heal: _heal,
    Rebalance: _rebalance,
    BeginMove: _begin,
    NodeCopied: _copied,
    AdvanceMove: _advance,
    AbortMove: _abort,
    HandedOver: _handed_over,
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
        replace(view, backups=backups.scheduled(view.backups, command)),
        (),
    ),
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
        elif view.feature_level < RELEASE_3:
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


def _check_addresses(view: ClusterView, host_id: UUID, peer: Address, native: Address) -> None:
    """Refuse an address that another member has. Port 0 stands for no address."""
    for other in view.members.values():
        if other.host_id == host_id:
            continue
        for what, address, taken in (("peers", peer, other.peer), ("clients", native, other.native)):
            if address == taken and address[1] != 0:
                raise InvalidRequest(
                    f"the address {address[0]}:{address[1]} for {what} belongs to node {other.id} (host id"
                    f" {other.host_id}); give this node another one, or remove that node first if it is gone for good"
                )


def _with_member(view: ClusterView, new: NewMember, tokens: tuple[int, ...] | None = None) -> ClusterView:
    """Add a member.

    Args:
        tokens: empty for a member that gets them later; None: choose them now.
    """
    if tokens is None:
        tokens = new.tokens or choose_tokens(
            tuple(view.members.values()), new.data_center, new.rack, new.host, new.token_count
        )
    member = Member(
        id=view.next_node,
        host_id=new.host_id,
        peer=new.peer,
        native=new.native,
        data_center=new.data_center,
        rack=new.rack,
        host=new.host,
        tokens=tuple(sorted(tokens)),
    )
    grown = replace(view, next_node=NodeId(view.next_node + 1))
    return _with_members(grown, {**view.members, member.id: member})


def _with_members(view: ClusterView, members: dict[NodeId, Member]) -> ClusterView:
    ordered = by_id(members)
    next_ring = None if view.move is None else ring_after(ordered, view.move)
    return replace(view, members=ordered, ring=Ring(tuple(ordered.values())), next_ring=next_ring)
