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
from typing import Annotated, TypeAlias

import msgspec

from ourodb.base.ports import NodeId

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


class Entry(msgspec.Struct, frozen=True, gc=False):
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
