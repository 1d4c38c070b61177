"""RANGE_READ as it travels: the reads that one node wants of one range, and the answers to them.

A question gets one answer or several, since rows on disk and rows with intents come later than the others. A replica
that refuses the whole question has read nothing.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import msgspec

from ourodb.errors import InvalidRequest
from ourodb.replication.ranges.replica.commit_marks import SentMark

Span = tuple[bytes, bytes | None]
"""The positions from the first up to the second, which is left out; None: all that follow."""

LEADER: Final = 0
"""The leader answers, once a majority has confirmed that it leads."""
PAST: Final = 1
"""The reads are as of a moment. Any replica answers that has reached the moment and still keeps its history."""
NEAREST: Final = 2
"""The replica answers as it does its own clients at ONE."""
NEAREST_OF_ANY_AGE: Final = 3
"""As ``NEAREST``, even if the replica reaches no majority, since the sender doesn't either."""


class HistoryGone(InvalidRequest):
    """No replica keeps the moment of a read."""


class ReadQuestion(msgspec.Struct, array_like=True):
    """The body of RANGE_READ.

    Attributes:
        range: the range's id.
        source: which replica may answer; one of the constants above.
        shown: the sender's clients may have seen the log up to this index. The nearest replica shows nothing older.
        reads: each read's number, and the verb and body that it has on the ring. Without any, the leader tells only
            where its log is.
        spans: for a question without reads: the leader first waits for the transactions with intents there.
        bundles: for each read that is a bundle, by its number, the position of each request. The leader fails it if one
            of these partitions has an intent; intents between them don't matter.
        mark: the nearest replica answers only if it covers this commit mark.
    """

    range: int
    source: int
    shown: int
    reads: Sequence[tuple[int, int, bytes]]
    spans: Sequence[Span] = ()
    bundles: dict[int, Sequence[bytes]] = {}
    mark: SentMark | None = None


class ReadAnswer(msgspec.Struct, array_like=True):
    """The reads that have ended since the previous answer.

    Attributes:
        index, term: the chunks show no later entry of the log than this one. Index 0: the replica doesn't know.
        last_us: the time of the last change in the replica's log.
        given: numbers of reads with their encoded chunks.
        failed: numbers of reads with their encoded failures.
        at_us: ``RangeFetch.at_us`` of all these chunks.
        mark: the commit mark of the transactions that they may show.
    """

    index: int
    term: int
    last_us: int
    given: Sequence[tuple[int, bytes]]
    failed: Sequence[tuple[int, bytes]]
    at_us: int = 0
    mark: SentMark | None = None


encode = msgspec.msgpack.Encoder().encode
decode_question = msgspec.msgpack.Decoder(ReadQuestion).decode
decode_answer = msgspec.msgpack.Decoder(ReadAnswer).decode
