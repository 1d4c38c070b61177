"""*Steps*, which are a gateway's requests to leaders (``write_messages.RowRequest``), and the leaders' replies.

A transaction's id is ``u64 seat | u64 number``, so every request names its seat. The gateway may repeat any step.
``step_requests`` builds the request of each kind.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from enum import IntEnum
from typing import Final, NewType

from ourodb.replication.kv.messages.protocol import OWN_SPACE
from ourodb.replication.ranges.write_messages import Outcome
from ourodb.replication.ranges.write_messages import StepKind as StepKind

StepStatus = NewType("StepStatus", int)
"""How a step has ended. The client gets a status of ``protocol`` instead (``gateway.failures``)."""

# Steps under the transaction's grant. The number 6 is reserved.

LOCK: Final = StepKind(1)
"""Lock the keys in ``mode``. The reply has the grant's name, and the records of the first keys or of all."""
HOLD: Final = StepKind(2)
"""Lock keys for a write. The reply has the grant's name."""
UNLOCK: Final = StepKind(3)
"""End a wait, and undo what the requests from ``undo_from`` on have taken of the keys."""
CONFIRM: Final = StepKind(4)
"""Check that the locks have lasted, and that the leader still leads."""
PREPARE: Final = StepKind(5)
"""Lock the keys that name no grant, and replace all these locks with intents."""
INTEND: Final = StepKind(14)
"""As ``HOLD``, and give the keys unlogged intents, with the stamp ``at_us``."""
COMMIT: Final = StepKind(15)
"""Write the values of keys with unlogged intents, and the record, at exactly ``at_us``.
If the first key is the catalog's head, the leader is the timestamp oracle, and gives a later time itself.
"""
ASK: Final = StepKind(7)
"""Ask whether the transaction has committed. The only key is its anchor, and the reply has the commit timestamp.

0: no ``COMMIT`` that was sent before this step has taken place, or will.
"""
LOAD: Final = StepKind(8)
"""Write values of a new space without intents. The transaction's lock on the first key ends with the log entry."""
RELEASE: Final = StepKind(9)
"""End a wait, and remove the locks and intents of a transaction that writes nothing after all."""
FLUSH: Final = StepKind(17)
"""Replace the locks on the keys with flushed intents. With ``PACKED``, store values as such intents instead."""
ROLL_BACK: Final = StepKind(18)
"""Undo the flushed locks of the requests from ``undo_from`` on, at the first positions of a span. The
reply has the position at which to go on.
"""

# Steps without a grant

STATUS: Final = StepKind(19)
"""Any replica asks with a status key, even after its seat has ended. The reply has a ``TransactionStatus``."""
COUNT: Final = StepKind(16)
"""Take numbers of the sequence at the only key. The value and the reply are those of ``protocol.COUNT``. A reply
with numbers has the time of their stored ceiling (u64) as its record.
"""
RESOLVE: Final = StepKind(10)
"""Apply the intents as of ``at_us``: with the range's next entry, or at once if the request is urgent."""
FORGET: Final = StepKind(11)
"""Delete the records of some transactions, which lie between the two keys."""
SURVEY: Final = StepKind(12)
"""``AGAIN`` while the range at a position has intents of earlier seats, except for the seats that the request names as
standing. The reply has the range's end.
"""
SWEEP: Final = StepKind(13)
"""Delete the records of earlier seats, chosen as for ``SURVEY``. The reply has the range's end."""

AT_ONCE: Final = 8
"""The mode of an urgent ``RESOLVE``."""

CAN_FLUSH: Final = 1 << 16
"""A flag of a ``LOCK``, beside the client's: after ``CROWDED``, the gateway could move the transaction's locks to disk.
"""

LOCKED: Final = 0
"""In place of a value: the key is only locked."""

PACKED: Final = 1
"""The mode of a ``LOAD`` that has its first and last key, and a packed piece as its value.
Also that of a ``FLUSH`` with these two keys, and blocks of values.
"""

# Statuses

DONE: Final = StepStatus(0)
WAITING: Final = StepStatus(1)
"""The reply has the holder's transaction and xid. After a final one the waiter keeps its place, and asks again."""
AGAIN: Final = StepStatus(2)
"""The step may have taken place or not."""
LOST: Final = StepStatus(3)
DEPOSED: Final = StepStatus(4)
CROWDED: Final = StepStatus(5)
"""The leader's node is short of room for locks, and has taken none (``replica.lock_room``)."""
FULL: Final = StepStatus(6)
BROKEN: Final = StepStatus(7)
"""The store has failed. As with ``FULL``, the reply has the text of its error."""
STUCK: Final = StepStatus(8)
"""From the gateway itself: a commit has waited too long for an open transaction."""
DEADLOCKED: Final = StepStatus(9)
"""From the gateway itself: a lock's wait closes a cycle through several servers."""
OUTDATED: Final = StepStatus(10)
"""From the gateway itself: what a serializable transaction has read has changed."""

MAY_BE_REPEATED: Final = (WAITING, AGAIN)
"""After these statuses the transaction still has its locks, and the same step may succeed later."""

NEEDS_ERA: Final = b"era"
"""The detail of an ``AGAIN`` to a ``COUNT`` whose gateway has yet to begin an era for this leader."""

STATUS_KEYS: Final = OWN_SPACE[:-1] + b"\x01flushed/"
"""The prefix of status keys. A transaction's id follows, and the time of its first flush (u64)."""

_ID: Final = struct.Struct(">QQ")
NO_HOLDER: Final = bytes(16)
_HEAD: Final = struct.Struct(">BIQQQ")


class TransactionStatus(IntEnum):
    """What the status key says of a transaction with flushed intents."""

    UNKNOWN = 0
    OPEN = 1
    """It has yet to ask for its commit timestamp, which will be later than the reply's time."""
    COMMITTING = 2
    COMMITTED = 3
    """The reply has the commit's time."""
    ABORTED = 4


def id_of(seat: int, number: int) -> bytes:
    return _ID.pack(seat, number)


def seat_of(transaction: bytes) -> int:
    seat: int = _ID.unpack_from(transaction)[0]
    return seat


class Reply:
    """A leader's answer to a step.

    Attributes:
        detail: extra data, whose meaning depends on the step or the status.
        at_us: the time of the range's last change, unless the step says otherwise.
        range, index, term: the last entry that the leader has applied.
        holder_xid: with ``WAITING``, the client's id of the holder.
        tenure: with any other status, a number that changes if the leader loses locks within its term.
        unchanged_us: for a lock, a time at which the catalog's version and the era were still those that the request
            names, so that rows up to then need no timestamp request; 0: none is known.
        records: the keys' records as stored; empty for a key without one.
        holders: for ``FIRST_FREE``, the transaction that holds each of these keys, or ``NO_HOLDER``.
    """

    def __init__(self, status: StepStatus, detail: bytes = b"", at_us: int = 0) -> None:
        self.status = status
        self.detail = detail
        self.at_us = at_us
        self.range = self.index = self.term = self.holder_xid = self.tenure = self.unchanged_us = 0
        self.records: Sequence[bytes] = ()
        self.holders: Sequence[bytes] = ()
        self.is_final = True

    @property
    def since(self) -> int:
        """The version of the answering range's bounds (``Range.since``), which ``tenure`` has in its upper half.

        A ``WAITING`` reply carries the holder's xid in place of ``tenure``, so this means nothing there.
        """
        return self.tenure >> 32

    def explanation(self) -> tuple[str, str]:
        """Return why the step has failed: a short name of the cause, and a sentence for the user.

        Both are empty unless ``failure`` has built the reply.
        """
        if self.status not in (AGAIN, LOST, STUCK, OUTDATED):
            return "", ""
        cause, colon, sentence = self.detail.decode().partition(":")
        return (cause, sentence) if colon else ("", "")

    def encode(self) -> Outcome:
        assert self.is_final or self.status == WAITING, "only a wait has a further reply"
        last = self.holder_xid if self.status == WAITING else self.tenure
        head = _HEAD.pack(self.status, self.range, self.index, self.term, last)
        if self.unchanged_us or self.holders:
            head += self.unchanged_us.to_bytes(8, "big") + b"".join(self.holders)
        return Outcome([head, self.detail, *self.records], is_final=self.is_final, at_us=self.at_us)


def failure(status: StepStatus, cause: str, sentence: str) -> Reply:
    """Return a reply that says why a step has failed: a short name of the cause, and a sentence for the user.

    Both travel in ``detail``.
    """
    return Reply(status, f"{cause}:{sentence}".encode())


def decode_reply(outcome: Outcome) -> Reply:
    reply = Reply(DONE, outcome.rows[1], outcome.at_us)
    reply.status, reply.range, reply.index, reply.term, last = _HEAD.unpack_from(outcome.rows[0])
    if len(outcome.rows[0]) > _HEAD.size:
        rest = outcome.rows[0][_HEAD.size :]
        reply.unchanged_us = int.from_bytes(rest[:8], "big")
        reply.holders = [rest[at : at + _ID.size] for at in range(8, len(rest), _ID.size)]
    if reply.status == WAITING:
        reply.holder_xid = last
    else:
        reply.tenure = last
    reply.records, reply.is_final = outcome.rows[2:], outcome.is_final
    return reply
