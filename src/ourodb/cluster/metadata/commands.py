"""The commands of the metadata log. They are plain data: the submitter draws random values and reads clocks.

The payload of a COMMAND entry is a proposal: a random id of 16 bytes, the submitter's epoch, and one command. A
proposal stays the same when it is sent again to another leader, so it is applied once.

Encoding: msgpack maps, keys by name, defaults left out, so that fields can be added. Tags and field names never change.
A schema change is nested in its own encoding (``cql.schema.changes``).
"""

from __future__ import annotations

from typing import Final, TypeAlias
from uuid import UUID

import msgspec

from ourodb.base.ports import Address
from ourodb.base.timeline import ClockStep
from ourodb.cluster.metadata.restore_state import Source
from ourodb.cluster.metadata.standby_state import Outcome, Promotion
from ourodb.cql.auth.changes import AccessChange, CreateRole
from ourodb.cql.schema.changes import decode_change
from ourodb.errors import StoreDamaged

PROPOSAL_ID_BYTES: Final = 16


class NewMember(msgspec.Struct, frozen=True, omit_defaults=True):
    """A node that asks to join; the other attributes are those of ``cluster.topology.model.Member``.

    Attributes:
        token_count: how many tokens the cluster chooses for it.
        tokens: signed 64-bit; given instead of ``token_count``, only for the first member.
        replaces: the id of a dead member whose tokens it takes over; 0: none.
        knows: its feature level (``cluster.gossip.features``).
    """

    host_id: UUID
    peer: Address
    native: Address
    data_center: str
    rack: str
    host: str
    token_count: int = 16
    tokens: tuple[int, ...] = ()
    replaces: int = 0
    knows: int = 0


class _Command(msgspec.Struct, frozen=True, omit_defaults=True, tag_field="command"):
    """What the encodings of all commands have in common."""


class FoundCluster(_Command, frozen=True, tag="found_cluster"):
    """The first entry of a log."""

    cluster_id: UUID
    name: str
    member: NewMember


class AddMember(_Command, frozen=True, tag="add_member"):
    member: NewMember


class ReplaceMachine(_Command, frozen=True, tag="replace_machine"):
    """Adds the processes of a new machine, which replace those of a dead one in one move.

    Attributes:
        gone: the dead members; there may be more or fewer of them.
    """

    members: tuple[NewMember, ...]
    gone: tuple[int, ...]


class UpdateMember(_Command, frozen=True, tag="update_member"):
    """A member restarted with other addresses."""

    host_id: UUID
    peer: Address
    native: Address


class RemoveMember(_Command, frozen=True, tag="remove_member"):
    host_id: UUID


class Leave(_Command, frozen=True, tag="leave"):
    """A live member streams its ranges to others, and then leaves the cluster."""

    host_id: UUID


class Suspect(_Command, frozen=True, tag="suspect"):
    """A voter suspects that a member is dead, or withdraws the suspicion.

    Attributes:
        node: the suspected member.
        by: the voter.
    """

    node: int
    by: int
    is_down: bool = True


class PauseHealing(_Command, frozen=True, tag="pause_healing"):
    """Pauses or resumes the automatic eviction of dead members."""

    is_paused: bool


class Heal(_Command, frozen=True, tag="heal"):
    """Evicts dead members; their ranges get other replicas.

    Attributes:
        is_asked: an operator asked for it, so the voters' suspicions don't matter.
    """

    nodes: tuple[int, ...]
    is_asked: bool = False


class Rebalance(_Command, frozen=True, tag="rebalance"):
    """Some members get other tokens, so that all own equal shares."""


class BeginMove(_Command, frozen=True, tag="begin_move"):
    """Starts the move for the oldest wish.

    Attributes:
        at_ms: the proposer's wall clock, since 1970, for the history. The same in the other commands.
        keyspace: start the postponed wish of this keyspace instead.
        down: members that have been down for long, and that the move should do without.
    """

    at_ms: int = 0
    keyspace: str = ""
    down: tuple[int, ...] = ()


class NodeCopied(_Command, frozen=True, tag="node_copied"):
    """A node has streamed all ranges that it gains in a move.

    Attributes:
        move: the move's id.
        rows, bytes: how much it streamed.
        skipped: former replicas that it succeeds but didn't stream from.
    """

    move: int
    node: int
    rows: int = 0
    bytes: int = 0
    skipped: tuple[int, ...] = ()


class AdvanceMove(_Command, frozen=True, tag="advance_move"):
    """Takes a move to its next stage, or ends it.

    Attributes:
        stage: the stage that ends.
    """

    move: int
    stage: int
    at_ms: int = 0


class AbortMove(_Command, frozen=True, tag="abort_move"):
    """Undoes a move. Possible only before reads go to the new replicas.

    Attributes:
        blamed: the member that is down; the other joining or replacing nodes try again. 0: none tries again.
        again: the members that were to leave or be removed try again, too.
    """

    move: int
    reason: str
    at_ms: int = 0
    blamed: int = 0
    again: bool = False


class CancelMove(_Command, frozen=True, tag="cancel_move"):
    """An operator takes back what these members were to do, whether it is queued or running."""

    nodes: tuple[int, ...]
    at_ms: int = 0


class HandedOver(_Command, frozen=True, tag="handed_over"):
    """An evicted node came back, and delivered the writes that it had accepted to the members."""

    node: int


class LeadRange(_Command, frozen=True, tag="lead_range"):
    """Makes one of a range's replicas its preferred leader.

    Attributes:
        range: the range's id.
        node: the replica.
    """

    range: int
    node: int


class PlaceRanges(_Command, frozen=True, tag="place_ranges"):
    """Gives ranges other target replicas, or other preferred leaders.

    Attributes:
        ranges: (range id, nodes); the first node is the preferred leader.
        generation: skips a range that is moving, or has another generation; 0: none.
    """

    ranges: tuple[tuple[int, tuple[int, ...]], ...]
    generation: int = 0


class RangePlaced(_Command, frozen=True, tag="range_placed"):
    """A range's own log reports that exactly these nodes are its replicas now.

    Attributes:
        generation: the range's generation before this command.
    """

    range: int
    nodes: tuple[int, ...]
    generation: int


class ForceRanges(_Command, frozen=True, tag="force_ranges"):
    """Ranges that lost their majority go on with one replica each.

    Attributes:
        ranges: (range id, generation before this command, node).
    """

    ranges: tuple[tuple[int, int, int], ...]


class SplitRange(_Command, frozen=True, tag="split_range"):
    """Splits a range; the part from ``at`` on becomes a new range.

    Attributes:
        is_automatic: no user has asked for the border. It counts only from RELEASE_4 on.
    """

    range: int
    at: bytes
    is_automatic: bool = False


class Shard(msgspec.Struct, array_like=True, frozen=True):
    """PostgreSQL's keys from ``first`` on and before ``end``, with replicas and leaders as a ``Span`` has them."""

    first: bytes
    end: bytes
    replicas: tuple[tuple[str, int], ...] = ()
    leaders: tuple[str, ...] = ()


class PlaceShards(_Command, frozen=True, tag="place_shards"):
    """Removes the spans between some keys of PostgreSQL, and then adds others."""

    cleared: tuple[tuple[bytes, bytes], ...]
    shards: tuple[Shard, ...] = ()


class BeginMerge(_Command, frozen=True, tag="begin_merge"):
    """Seals a range, which is to merge into its left neighbour.

    Attributes:
        checked: the epoch as of which the submitter has checked the two ranges.
    """

    range: int
    checked: int


class FinishMerge(_Command, frozen=True, tag="finish_merge"):
    """Merges a sealed range into its left neighbour, since all their replicas are prepared.

    Attributes:
        sealed: the epoch of the seal.
        generations: of the neighbour and of the range, which say who those replicas are.
    """

    range: int
    sealed: int
    generations: tuple[int, int]


class CancelMerge(_Command, frozen=True, tag="cancel_merge"):
    """Lifts the seal that a range got in the epoch ``sealed``."""

    range: int
    sealed: int


class AllKnow(_Command, frozen=True, tag="all_know"):
    """Raises the view's feature level to ``step``, which all members have (``cluster.gossip.features``).

    Attributes:
        at_us: the submitter's time, at which the schema's history begins.
    """

    step: int
    at_us: int = 0


class BeginBackup(_Command, frozen=True, tag="begin_backup"):
    """Begins a run of a backup; see ``backups.Run``."""

    target: str
    at_us: int
    node: int = 0
    is_scheduled: bool = False


class EndBackup(_Command, frozen=True, tag="end_backup"):
    """Ends a run, with its backup or with an error."""

    run: int
    at_us: int
    name: str = ""
    moment_us: int = 0
    bytes: int = 0
    error: str = ""


class ScheduleBackups(_Command, frozen=True, tag="schedule_backups"):
    """Sets the schedule (``backups.Schedule``); without an interval it removes it.

    Attributes:
        recipients: the public keys to encrypt to.
        is_continuous: the schedule keeps a change log.
    """

    target: str = ""
    every_s: int = 0
    keep_s: int = 0
    without: tuple[str, ...] = ()
    rate: int = 0
    at_us: int = 0
    recipients: tuple[str, ...] = ()
    is_continuous: bool = False


class BeginTimeline(_Command, frozen=True, tag="begin_timeline"):
    """Begins a timeline of the change log after the timestamp ``since_us``."""

    timeline: str
    since_us: int
    at_us: int


class LogArchived(_Command, frozen=True, tag="log_archived"):
    """Notes that the target has a timeline's segments up to a timestamp.

    Attributes:
        gap_us, at_us: the end of a stretch of these segments that has vanished, and when that was found.
    """

    timeline: str
    archived_us: int
    gap_us: int = 0
    at_us: int = 0


class EndTimeline(_Command, frozen=True, tag="end_timeline"):
    """Ends a timeline that the archiver can't continue."""

    timeline: str
    reason: str
    at_us: int


class BeginPromotion(_Command, frozen=True, tag="begin_promotion"):
    """Begins to promote a standby cluster (``promotion_rules``)."""

    promotion: Promotion


class EndPromotion(_Command, frozen=True, tag="end_promotion"):
    """Makes the cluster a primary, unless the outcome has an error. After a take-over it also sets the schedule."""

    outcome: Outcome
    schedule: ScheduleBackups | None = None


class Fence(_Command, frozen=True, tag="fence"):
    """Makes the primary of a timeline refuse writes. ``after_us`` is ``at_us`` as a timestamp."""

    timeline: str
    after_us: int
    at_us: int


class StepClock(_Command, frozen=True, tag="step_clock"):
    """Records a step of the clocks, which the nodes then follow.

    Attributes:
        after: the count of steps that the sender knew. With another count, the command has no effect.
    """

    after: int
    step: ClockStep


class BeginRestore(_Command, frozen=True, tag="begin_restore"):
    """Begins a restore; see ``restores.Restore``.

    Attributes:
        creations: the encoded schema changes that create its missing keyspaces, empty, or bring PostgreSQL's spans.
        seat: if it restores PostgreSQL's keyspace, a number that no seat in its rows exceeds.
    """

    target: str
    at_us: int
    keyspaces: tuple[Source, ...]
    definitions: tuple[bytes, ...]
    creations: tuple[bytes, ...] = ()
    is_relayed: bool = False
    replaces: bool = False
    seat: int = 0


class NodeLoaded(_Command, frozen=True, tag="node_loaded"):
    """A node has loaded the positions that have this digest (``restore_rules.digest_of``); empty: it takes that
    back."""

    restore: int
    node: int
    digest: bytes = b""


class FinishRestore(_Command, frozen=True, tag="finish_restore"):
    """Puts the restored tables into the schema."""

    restore: int
    at_us: int


class CancelRestore(_Command, frozen=True, tag="cancel_restore"):
    restore: int
    at_us: int
    reason: str


class RestoreSeen(_Command, frozen=True, tag="restore_seen"):
    """The operator's command has told of a restore's end."""

    restore: int


class TakeSeat(_Command, frozen=True, tag="take_seat"):
    """Gives a node the seat (``seat_state.Seat``).

    Attributes:
        after: the number of the seat that it succeeds.
        server: as ``Seat`` has it. Only while all serve.
        all_serve: if this is the cluster's first seat, all nodes serve from the start.
    """

    node: int
    after: int
    claim: int
    at_us: int
    server: int = 0
    all_serve: bool = False


class LeaveSeat(_Command, frozen=True, tag="leave_seat"):
    number: int


class ChooseServers(_Command, frozen=True, tag="choose_servers"):
    """Lets all nodes have seats, or only one. A change ends all seats."""

    all_serve: bool


class ChangeSchema(_Command, frozen=True, tag="change_schema"):
    """Changes the schema.

    Attributes:
        change: encoded (``cql.schema.changes.encode_change``).
        creator: the role that gets all rights to the new object; empty: none.
        at_us: the submitter's time, for the schema's history; 0: an entry of a release without one.
    """

    change: bytes
    creator: str = ""
    at_us: int = 0


class ChangeAccess(_Command, frozen=True, tag="change_access"):
    """Changes roles or rights."""

    change: AccessChange


Command: TypeAlias = (
    FoundCluster
    | AddMember
    | ReplaceMachine
    | UpdateMember
    | RemoveMember
    | Leave
    | Suspect
    | PauseHealing
    | Heal
    | Rebalance
    | BeginMove
    | NodeCopied
    | AdvanceMove
    | AbortMove
    | CancelMove
    | HandedOver
    | LeadRange
    | PlaceRanges
    | RangePlaced
    | ForceRanges
    | SplitRange
    | PlaceShards
    | BeginMerge
    | FinishMerge
    | CancelMerge
    | AllKnow
    | BeginBackup
    | EndBackup
    | ScheduleBackups
    | BeginTimeline
    | LogArchived
    | EndTimeline
    | BeginPromotion
    | EndPromotion
    | Fence
    | StepClock
    | BeginRestore
    | NodeLoaded
    | FinishRestore
    | CancelRestore
    | RestoreSeen
    | TakeSeat
    | LeaveSeat
    | ChooseServers
    | ChangeSchema
    | ChangeAccess
)


class Proposal(msgspec.Struct, frozen=True):
    """A command with the id that deduplicates it.

    Attributes:
        id: PROPOSAL_ID_BYTES random bytes from the submitter.
        since: the submitter's epoch then. The entry is refused if it comes so much later that the view may have
            forgotten an earlier entry with the same id.
    """

    id: bytes
    since: int
    command: Command


def summary(command: Command) -> str:
    """The command in a few words, for operators: ``create_table app.t``, ``add_member 10.0.0.3:7000``."""
    if isinstance(command, ChangeSchema):
        change = decode_change(command.change)
        parts = [getattr(change, name, "") for name in ("keyspace", "table", "type")]
        return f"{change.__struct_config__.tag} {'.'.join(part for part in parts if part)}"
    if isinstance(command, ChangeAccess):
        access = command.change
        name = (
            access.role.name
            if isinstance(access, CreateRole)
            else getattr(access, "name", "") or getattr(access, "role", "")
        )
        return f"{access.__struct_config__.tag} {name}"
    tag = str(command.__struct_config__.tag)
    if isinstance(command, FoundCluster):
        return f"{tag} {command.name}"
    if isinstance(command, RemoveMember | Leave):
        return f"{tag} {command.host_id}"
    if isinstance(command, BeginMove | Rebalance | PlaceShards):
        return tag
    if isinstance(command, Suspect):
        return f"{tag} {command.node} by {command.by}: {'down' if command.is_down else 'up again'}"
    if isinstance(command, PauseHealing):
        return tag if command.is_paused else "resume_healing"
    if isinstance(command, ReplaceMachine):
        return f"{tag} {', '.join(map(str, command.gone))} by {command.members[0].host}"
    if isinstance(command, Heal | CancelMove):
        return f"{tag} {', '.join(map(str, command.nodes))}"
    if isinstance(command, NodeCopied):
        return f"{tag} {command.node} in move {command.move}"
    if isinstance(command, AdvanceMove):
        return f"{tag} {command.move} after stage {command.stage}"
    if isinstance(command, AbortMove):
        return f"{tag} {command.move}: {command.reason}"
    if isinstance(command, HandedOver):
        return f"{tag} by node {command.node}"
    if isinstance(command, LeadRange):
        return f"{tag} {command.range}: node {command.node}"
    if isinstance(command, PlaceRanges):
        placed = [f"{number}: nodes {', '.join(map(str, nodes))}" for number, nodes in command.ranges]
        return f"{tag} {'; '.join(placed)}"
    if isinstance(command, RangePlaced):
        return f"{tag} {command.range}: nodes {', '.join(map(str, command.nodes))}"
    if isinstance(command, ForceRanges):
        return f"{tag} {'; '.join(f'{number}: node {node}' for number, _, node in command.ranges)}"
    if isinstance(command, SplitRange | BeginMerge | FinishMerge | CancelMerge):
        return f"{tag} {command.range}"
    if isinstance(command, AllKnow):
        return f"{tag} step {command.step}"
    if isinstance(command, BeginBackup | ScheduleBackups):
        return f"{tag} {command.target or 'off'}"
    if isinstance(command, BeginTimeline | LogArchived | EndTimeline | Fence):
        return f"{tag} {command.timeline}"
    if isinstance(command, BeginPromotion):
        return f"{tag} with a take-over" if command.promotion.takes_over else tag
    if isinstance(command, EndPromotion):
        return f"{tag} {command.outcome.error or command.outcome.timeline}".rstrip()
    if isinstance(command, StepClock):
        return f"{tag} by {command.step.by_us / 1e6:+.1f} s"
    if isinstance(command, EndBackup):
        return f"{tag} {command.name or command.error}"
    if isinstance(command, BeginRestore):
        return f"{tag} {command.target}"
    if isinstance(command, NodeLoaded):
        return f"{tag} {command.node} in restore {command.restore}"
    if isinstance(command, FinishRestore | CancelRestore | RestoreSeen):
        return f"{tag} {command.restore}"
    if isinstance(command, TakeSeat):
        return f"{tag} {command.after + 1}: node {command.node}"
    if isinstance(command, ChooseServers):
        return f"{tag} {'all' if command.all_serve else 'one'}"
    if isinstance(command, LeaveSeat):
        return f"{tag} {command.number}"
    peer = command.member.peer if isinstance(command, AddMember) else command.peer
    return f"{tag} {peer[0]}:{peer[1]}"


_encoder = msgspec.msgpack.Encoder(order="deterministic")
_decoder = msgspec.msgpack.Decoder(Proposal)


def encode_proposal(proposal: Proposal) -> bytes:
    """The payload of an entry; equal proposals give equal bytes."""
    return _encoder.encode(proposal)


def decode_proposal(payload: bytes) -> Proposal:
    """Inverse of ``encode_proposal``.

    Raises:
        StoreDamaged: the bytes are no proposal, or one that a newer version of OuroDB made.
    """
    try:
        proposal: Proposal = _decoder.decode(payload)
    except (msgspec.DecodeError, msgspec.ValidationError) as error:
        raise StoreDamaged(
            f"it can't be read ({error}); a newer version of OuroDB may have made it"
        ) from error
    if len(proposal.id) != PROPOSAL_ID_BYTES:
        raise StoreDamaged(f"its id has {len(proposal.id)} bytes instead of {PROPOSAL_ID_BYTES}")
    return proposal
