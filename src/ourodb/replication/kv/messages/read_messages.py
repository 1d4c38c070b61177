"""SEAT_READ as it travels: one question of a seat's gateway to a replica of one range, and its answer."""

from __future__ import annotations

import struct
from collections.abc import Callable
from typing import Final, NewType

import msgspec


class Get(msgspec.Struct, array_like=True, gc=False, tag=0, omit_defaults=True):
    """Asks for the values at some positions.

    Attributes:
        at_us: the moment (snapshot timestamp). The read waits for the intents from before it.
        is_newest: the read shows later changes, too.
        bytes_max: the answer ends with the value that reaches this size.
        is_strict: a replica that has copied its rows from another since the moment must not answer, since it can't
            know which tombstones its source had purged.
    """

    positions: list[bytes]
    at_us: int
    is_newest: bool
    bytes_max: int
    is_strict: bool = False


class Scan(msgspec.Struct, array_like=True, gc=False, tag=1, omit_defaults=True):
    """Asks for the rows at the positions [start, end), which are in the range; otherwise as ``Get``.

    Attributes:
        has_times: each value is followed by the time of its commit (u64).
        spans: the only parts that are needed, in the order of the read.
        is_optional: the answer is ``HIDDEN`` in place of a wait for an intent.
        checker: a serializable transaction that has read these keys as of the moment, and now validates them. The
            answer has no rows, and is ``HIDDEN`` if a key has changed since, or has another transaction's intent.
        check_id: the node remembers under this id which keys it has checked, and skips these.
        is_early: the checker has no intents yet, and will check again.
    """

    start: bytes
    end: bytes
    at_us: int
    is_newest: bool
    bytes_max: int
    rows_max: int
    is_backward: bool
    has_times: bool
    spans: list[tuple[bytes, bytes]] | None = None
    is_optional: bool = False
    checker: bytes = b""
    is_strict: bool = False
    check_id: bytes = b""
    is_early: bool = False


class Sample(msgspec.Struct, array_like=True, gc=False, tag=5):
    """Asks the leader for a fraction of its blocks at the positions [start, end).

    The answer has a ``BlockSample`` of positions: its end in ``last_key``, its count in ``rows``, and its bounds in
    ``values``.
    """

    start: bytes
    end: bytes
    fraction: float
    seed: int


NEW_TIME: Final = 1
"""Asks for a commit timestamp. If the disks are too full to issue one, the answer has a ``reason``."""
NEW_ERA: Final = 2
"""Asks the oracle to begin a new era, in which each leader must confirm its leadership anew."""
ASKS_VOTER: Final = 4
"""The gateway itself checks that the oracle still leads: it asks the replica ``voter`` for its Raft term, and compares
that with the term in the answer.
"""
FORWARD: Final = 8
"""The request goes to a *timestamp proxy*, another gateway that joins several requests into one to the oracle.
"""


class TimestampRequest(msgspec.Struct, array_like=True, gc=False, tag=4):
    """Asks the timestamp oracle for its time and its era.

    Attributes:
        heard_us: the gateway's clock.
        flags: any of ``NEW_TIME``, ``NEW_ERA``, ``ASKS_VOTER`` and ``FORWARD``.
        voter, term: the sender, and the term of its own replica of the range, which counts towards the majority.
        since_us: the gateway's last moment, if it wants the other seats' later invalidations.
        invalidation: what the commits that ask for this time write, and earlier commits' values (``invalidations``).
        forwarded: the seat and the invalidation of each other server for which a proxy asks. ``since_us`` is then the
            least of all.
    """

    heard_us: int
    flags: int
    voter: int
    term: int
    since_us: int = 0
    invalidation: bytes = b""
    forwarded: tuple[tuple[int, bytes], ...] = ()


class Confirm(msgspec.Struct, array_like=True, gc=False, tag=2):
    """Asks the leader to have a majority confirm that it leads."""


class TermRequest(msgspec.Struct, array_like=True, gc=False, tag=6):
    """Asks a replica for its Raft term, by which a gateway confirms the leader.

    The answer is 0 if the replica may have lost its record of a vote in a later term.

    Attributes:
        forced: ``Range.forced``, as the gateway knows it.
    """

    forced: int


class Advance(msgspec.Struct, array_like=True, gc=False, tag=3):
    """Asks the leader for an entry after a time, which names the sender's epoch or a later one.

    Attributes:
        cleared: the entry deletes these spans of the range: start, end, and since when no read needs the rows.
    """

    after_us: int
    cleared: list[tuple[bytes, bytes, int]]


class Changes(msgspec.Struct, array_like=True, gc=False, tag=7):
    """Asks for a page of the changes in (after_us, at_us] at the positions [start, end).

    The answer has the page (``change_pages``) in ``cells``. A scan of the rows goes on after its ``last_key``, and a
    scan of the log with the cursor in ``values``. A page from the log may have any of the range's keys.

    Attributes:
        forced: ``Range.forced``, as the gateway knows it. A recovery that it hasn't heard of may have lost changes.
        cursor: a ``LOG_CURSOR``, which holds at all replicas while the range keeps its bounds; empty at first.
        is_by_rows: the earlier pages came from the rows.
    """

    after_us: int
    at_us: int
    start: bytes
    end: bytes
    forced: int
    cursor: bytes = b""
    is_by_rows: bool = False


LOG_CURSOR: Final = struct.Struct(">QQ")
"""The indexes of the next entry to read, and of the last."""


class IdleRanges(msgspec.Struct, array_like=True, gc=False, tag=8):
    """Asks a node which of the ranges that it leads have no change in (after_us, at_us].

    The answer has an ``IDLE_RANGE`` for each in ``cells``. The node's logs keep their entries after ``after_us``.
    """

    after_us: int
    at_us: int


IDLE_RANGE: Final = struct.Struct(">QQQ")
"""A range's ``id``, ``since`` and ``forced``."""


class Question(msgspec.Struct, array_like=True, gc=False):
    """The body of SEAT_READ.

    Attributes:
        range, since: the range's id and ``Range.since``.
        index, term: any replica that has applied this entry may answer; 0: only the leader.
        era: a leader that was confirmed in this era answers a read at once; 0: none does.
        applied: the applied index of the sender's replica. A leader that is no further answers ``LEFT``; 0: never.
        is_overdue: the read's last try got no answer in time. In place of a wait for an intent, the answer may be
            ``ELSEWHERE`` with the reason ``COMMIT_ADVANCES``.
    """

    seat: int
    range: int
    since: int
    index: int
    term: int
    item: Get | Scan | Confirm | Advance | TimestampRequest | Sample | TermRequest | Changes | IdleRanges
    era: int = 0
    applied: int = 0
    is_overdue: bool = False


ReadOutcome = NewType("ReadOutcome", int)
"""How a question has ended at one replica."""

DONE: Final = ReadOutcome(0)
ELSEWHERE: Final = ReadOutcome(1)
"""Another replica may answer, or this one later."""
COMMIT_UNDER_WAY: Final = "a commit of these keys is under way"
COMMIT_ADVANCES: Final = "a long commit of these keys makes progress"
"""The reasons of ``ELSEWHERE`` from a leader that is well, and only waits for a commit's outcome."""
NOT_KEPT: Final = ReadOutcome(2)
"""The replica lacks the history of the moment."""
BROKEN: Final = ReadOutcome(3)
"""The replica's store has failed."""
DEPOSED: Final = ReadOutcome(4)
"""The replica knows that the asking seat has ended."""
HIDDEN: Final = ReadOutcome(5)
"""An optional scan would have to wait for an intent, or a serializable check has found a conflict."""
LEFT: Final = ReadOutcome(6)
"""No intent is in the way of a scan, which the leader leaves to the sender's own replica."""


class ReadReply(msgspec.Struct, array_like=True, gc=False):
    """A replica's answer to a question.

    Attributes:
        index, term, last_us: the replica's last applied entry, and the last time in its log or of the oracle.
        values: the values of the first positions of a ``Get``.
        cells, rows: the keys and values of a ``Scan`` as ``protocol`` encodes them, and the number of these pairs.
        last_key: where the scan has stopped; None: at the end of its span.
        leader: the range's leader, as far as the replica knows.
        reason: why the replica is broken, or can't answer yet.
        head, invalidations: for a timestamp request, the last entry of the catalog's log, and invalidations with their
            times.
        writers: for a proxy, which gets the invalidations of all seats: the seat of each.
        ended_seats: the forwarded seats that must not get this answer.
        is_range_clear: the leader's answer to a long ``Get`` only. No key of the range has an intent from before the
            moment, so a replica that has applied ``index`` may answer further reads as of it.
    """

    outcome: ReadOutcome
    index: int = 0
    term: int = 0
    last_us: int = 0
    values: list[bytes | None] = []
    cells: bytes = b""
    rows: int = 0
    last_key: bytes | None = None
    leader: int = 0
    reason: str = ""
    era: int = 0
    head: int = 0
    invalidations: list[tuple[int, bytes]] = []
    writers: list[int] | None = None
    ended_seats: tuple[int, ...] = ()
    is_range_clear: bool = False


Item = Get | Scan | Confirm | Advance | TimestampRequest | Sample | TermRequest | Changes | IdleRanges
OnReadReply = Callable[[ReadReply], None]

encode = msgspec.msgpack.Encoder().encode
decode_question = msgspec.msgpack.Decoder(Question).decode
decode_read_reply = msgspec.msgpack.Decoder(ReadReply).decode
