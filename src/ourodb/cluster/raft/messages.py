"""Raft's entries, snapshots and messages, and their encoding.

An *entry* is one step of the log. A *snapshot* stands for all entries up to its index: the state that they led to, and
the voters as of it. A *message* may be lost, late, duplicated or out of order; a reply names what it answers, so that
the sender needn't remember its request.

======================  ==================================  ===========================================================
message                 from                                says
======================  ==================================  ===========================================================
PreVote                 a machine that hears no leader      would you vote for me in this term?
PreVoteReply            any machine                         I would, or not; my term, in case yours is behind
Vote                    a candidate                         vote for me in this term
VoteReply               any machine                         my vote is yours, or not
Append                  the leader                          entries after one that you should have; also its heartbeat,
                                                            and the question whether it still leads
AppendReply             any machine                         I have them; or I don't have the one before them
InstallSnapshot         the leader                          the entries that you lack are compacted: take this state
InstallSnapshotReply    a follower                          I have the state as of this index
TimeoutNow              the leader                          campaign at once: I want you to lead
======================  ==================================  ===========================================================

On the wire a message is a msgpack map with its number under ``m``. Unknown fields are skipped and missing ones get
defaults, so that versions can mix; a round travels only while one is open. ``decode_message`` checks what comes from
the network, as far as it can without the log; ``Raft`` takes a decoded message to be well-formed.

Source: Ongaro & Ousterhout 2014, figure 2 and section 7; Ongaro's thesis, sections 3.10 (TimeoutNow) and 9.6 (PreVote).
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import IntEnum
from typing import Annotated, Final, TypeAlias

import msgspec

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.errors import ProtocolError

Number: TypeAlias = Annotated[int, msgspec.Meta(ge=0, le=1 << 62)]
"""Terms and indexes. The bound is out of reach and leaves room to count on."""


class EntryKind(IntEnum):
    """What an entry is for. The numbers are stored, and never change."""

    COMMAND = 0
    """For the state machine."""
    NOOP = 1
    """A leader's first entry, which commits those of earlier terms."""
    VOTERS = 2
    """The voters from here on: ``decode_voters`` of the payload."""


@dataclass(frozen=True, slots=True)
class Entry:
    """One step of the log. The pair of index and term names it: no two entries of a group share it."""

    index: Number
    term: Number
    kind: EntryKind
    payload: bytes


@dataclass(frozen=True, slots=True)
class Snapshot:
    """The state after an entry, in place of all entries up to it.

    Attributes:
        index, term: of that entry.
        voters: as of it.
        data: the state, as the driver encoded it.
    """

    index: Number
    term: Number
    voters: tuple[NodeId, ...]
    data: bytes


class PreVote(msgspec.Struct, frozen=True, tag_field="m", tag=1):
    """Asks whether the receiver would vote for the sender.

    Attributes:
        term: the one that the sender would campaign in; it hasn't entered it yet.
        last_index, last_term: of the end of its log.
    """

    term: Number
    last_index: Number
    last_term: Number


class PreVoteReply(msgspec.Struct, frozen=True, tag_field="m", tag=2):
    """Answers a ``PreVote``.

    Attributes:
        term: the sender's current one.
        campaign_term: ``PreVote.term``.
    """

    term: Number
    campaign_term: Number
    is_granted: bool


class Vote(msgspec.Struct, frozen=True, tag_field="m", tag=3):
    """Asks for a vote.

    Attributes:
        is_transfer: the leader asked for this election, so hearing a leader is no reason to refuse.
    """

    term: Number
    last_index: Number
    last_term: Number
    is_transfer: bool = False


class VoteReply(msgspec.Struct, frozen=True, tag_field="m", tag=4):
    term: Number
    is_granted: bool


class Append(msgspec.Struct, frozen=True, tag_field="m", tag=5):
    """Replicates entries; without any it is a heartbeat.

    Attributes:
        prev_index, prev_term: the entry before ``entries``.
        entries: gapless.
        commit: the leader's commit index.
        round: to be echoed in the reply (``rounds``).
        rests: no heartbeats follow; the sender's node vouches for the group (``Raft.rests_at``).
        attempt: to be echoed in a refusal, so that the leader resends once for each loss. A heartbeat has none.
    """

    term: Number
    prev_index: Number
    prev_term: Number
    entries: tuple[Entry, ...]
    commit: Number
    round: Number | msgspec.UnsetType = msgspec.UNSET
    rests: bool | msgspec.UnsetType = msgspec.UNSET
    attempt: Number | msgspec.UnsetType = msgspec.UNSET


class AppendReply(msgspec.Struct, frozen=True, tag_field="m", tag=6):
    """Accepts or refuses an ``Append``.

    Attributes:
        index: accepted: the sender's log matches the leader's up to here. Refused: ``Append.prev_index``.
        conflict_index, conflict_term: refused: the sender's last entry at or before ``prev_index`` whose term is at
            most ``prev_term``. Nothing after it can be in the leader's log.
        round: ``Append.round``.
        attempt: refused: ``Append.attempt``.
    """

    term: Number
    is_accepted: bool
    index: Number
    conflict_index: Number = 0
    conflict_term: Number = 0
    round: Number | msgspec.UnsetType = msgspec.UNSET
    attempt: Number | msgspec.UnsetType = msgspec.UNSET


class InstallSnapshot(msgspec.Struct, frozen=True, tag_field="m", tag=7):
    term: Number
    snapshot: Snapshot


class InstallSnapshotReply(msgspec.Struct, frozen=True, tag_field="m", tag=8):
    """Says that the sender's log matches the leader's up to ``index``."""

    term: Number
    index: Number


class TimeoutNow(msgspec.Struct, frozen=True, tag_field="m", tag=9):
    term: Number


Message: TypeAlias = (
    PreVote
    | PreVoteReply
    | Vote
    | VoteReply
    | Append
    | AppendReply
    | InstallSnapshot
    | InstallSnapshotReply
    | TimeoutNow
)

_encoder: Final = msgspec.msgpack.Encoder()
_decoder: Final = msgspec.msgpack.Decoder(Message)
_voters_decoder: Final = msgspec.msgpack.Decoder(tuple[Annotated[int, msgspec.Meta(ge=1, le=1 << 62)], ...])


def is_ordered(message: Message) -> bool:
    """Whether a message should overtake no earlier one of this kind. If it does, the leader resends entries in vain."""
    if isinstance(message, Append):
        return message.attempt is not msgspec.UNSET
    return isinstance(message, InstallSnapshot)


def encode_message(message: Message) -> bytes:
    """Encode a message, in at most ``RAFT_MESSAGE_BYTES_MAX``."""
    encoded = _encoder.encode(message)
    assert len(encoded) <= limits.RAFT_MESSAGE_BYTES_MAX
    return encoded


def decode_message(data: bytes) -> Message:
    """Decode and check untrusted bytes; the inverse of ``encode_message``.

    Raises:
        ProtocolError: the bytes are no message, or one that no machine sends.
    """
    if len(data) > limits.RAFT_MESSAGE_BYTES_MAX:
        raise _malformed(f"it has {len(data)} bytes")
    try:
        message: Message = _decoder.decode(data)
    except (msgspec.MsgspecError, RecursionError) as error:
        raise _malformed(str(error)) from error
    if isinstance(message, Append):
        _check_append(message)
    elif isinstance(message, InstallSnapshot):
        _check_snapshot(message)
    return message


def encode_voters(voters: tuple[NodeId, ...]) -> bytes:
    """Payload of a VOTERS entry."""
    assert _are_voters(voters), voters
    return _encoder.encode(voters)


def decode_voters(payload: bytes) -> tuple[NodeId, ...]:
    """Inverse of ``encode_voters``.

    Raises:
        ProtocolError: the bytes aren't the voters of any group.
    """
    try:
        voters = tuple(map(NodeId, _voters_decoder.decode(payload)))
    except msgspec.MsgspecError as error:
        raise _malformed(f"its voters can't be read: {error}") from error
    if not _are_voters(voters):
        raise _malformed(f"{voters} can't be the voters of a group")
    return voters


def _are_voters(voters: tuple[NodeId, ...]) -> bool:
    return 0 < len(voters) <= limits.RAFT_VOTERS_MAX and len(set(voters)) == len(voters) and min(voters) > 0


def _check_append(message: Append) -> None:
    index, term = message.prev_index, message.prev_term
    for entry in message.entries:
        if entry.index != index + 1:
            raise _malformed("its entries leave gaps")
        if entry.term < term:
            raise _malformed("its entries' terms go back")
        index, term = entry.index, entry.term
        if len(entry.payload) > limits.RAFT_ENTRY_BYTES_MAX:
            raise _malformed(f"entry {entry.index} has {len(entry.payload)} bytes")
        if entry.kind is EntryKind.VOTERS:
            decode_voters(entry.payload)
    if message.term < term:
        raise _malformed("its entries' terms go back")


def _check_snapshot(message: InstallSnapshot) -> None:
    snapshot = message.snapshot
    if not _are_voters(snapshot.voters):
        raise _malformed(f"{snapshot.voters} can't be the voters of a group")
    if snapshot.index == 0 or snapshot.term > message.term:
        raise _malformed("its snapshot is of no entry")
    if len(snapshot.data) > limits.RAFT_SNAPSHOT_BYTES_MAX:
        raise _malformed(f"its snapshot has {len(snapshot.data)} bytes")


def _malformed(why: str) -> ProtocolError:
    return ProtocolError(f"Not a message of consensus: {why}")
