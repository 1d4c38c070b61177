"""The responding side of a comparison: reads this replica's rows, and records the result.

Both sides read in *parts*: pieces of a range that are small enough to be compared at once.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from ourodb.base import limits
from ourodb.base.ports import BULK, Link, NodeId
from ourodb.base.time_slices import SlicedWork, waiting
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cluster.peer.messages import Verb
from ourodb.errors import OuroError
from ourodb.replication.bulk_context import BulkContext
from ourodb.replication.range_scan import reading_chunk
from ourodb.replication.replica.replica import Acknowledgement, Handler, encode_mutations
from ourodb.replication.ring.repair.messages import (
    Begin,
    ComparePart,
    Differing,
    Finish,
    Give,
    Question,
    Ready,
    decode_question,
    encode,
)
from ourodb.storage.read.canonical_form import digesting, dropped_from
from ourodb.storage.read.chunk import Chunk, cut, shortest
from ourodb.storage.read.differences import records_of, summary_of
from ourodb.storage.records.keys import next_position
from ourodb.storage.rows import TableRows

ROOM: Final = 4
"""A replica may read this many times as many rows as the asking one: it may hold tombstones that no longer matter."""


class NotComparable(OuroError):
    """The range can't be compared at the moment."""


class Unfit(NotComparable):
    """The range can't be compared until an operator fixes a replica."""


class Answers:
    """Answers the requests of comparisons from this node's rows."""

    def __init__(self, bulk: BulkContext, view: Callable[[], ClusterView]) -> None:
        self._life = bulk.ports.random.below(1 << 62)
        """Identifies this process among the node's runs."""
        self._view = view
        self._bulk = bulk
        self._rows = bulk.rows

    def handlers(self) -> dict[int, Handler]:
        """Return the message handlers by verb."""
        return {Verb.COMPARE: self._on_question}

    def _on_question(self, link: Link, node: NodeId, request: int, epoch: int, body: bytes) -> None:
        question = decode_question(body)
        answer = Acknowledgement(self._bulk.peers, link, Verb.COMPARE, request, BULK)

        def work() -> SlicedWork[None]:
            answer((yield from self.answering(question)))

        self._bulk.pace.add(lambda: self._bulk.writes.slicer.add(work(), answer))

    def answering(self, question: Question) -> SlicedWork[bytes]:
        """Return the reply to a request from a peer, or from this node.

        Raises:
            OuroError: this node can't answer.
        """
        if isinstance(question, Begin):
            return encode(self._ready(question))
        if isinstance(question, Finish):
            return (yield from self._finishing(question))
        if isinstance(question, Give):
            return (yield from self._giving(question))
        return (yield from self._differing(question))

    def check(self, moved: int) -> None:
        """Check that no move is running, and that the asking node knows of the last one.

        Args:
            moved: the last move as that node knows it.
        Raises:
            NotComparable: one of the two doesn't hold.
        """
        view = self._view()
        if view.move is not None or view.moved != moved:
            raise NotComparable("rows change hands")

    def _ready(self, question: Begin) -> Ready:
        self.check(question.moved)
        rows, place = self._rows, (question.incarnation, question.start, question.end)
        self._stamp_from_now(question.incarnation)
        return Ready(
            self._life,
            self._bulk.now_s(),
            rows.given.least_since(*place),
            rows.compared.least_since(*place),
            self._written_s(question.incarnation),
        )

    def _stamp_from_now(self, incarnation: int) -> None:
        """Stamp new tombstones no earlier than this comparison, even if the clock goes back."""
        use = self._rows.known(incarnation).use
        use.stamped_from_s = max(use.stamped_from_s, self._bulk.now_s() - limits.COMPARED_SKEW_S)

    def _forget_time_to_come(self, question: Finish) -> None:
        """Lower ``stamped_from_s`` if a fast clock left it in the future, where it would delay purges."""
        use, now_s = self._rows.known(question.incarnation).use, self._bulk.now_s()
        if question.since_s <= now_s < use.stamped_from_s:
            latest_s = max(now_s, self._rows.given.latest(question.incarnation))
            use.stamped_from_s = latest_s - limits.COMPARED_SKEW_S

    def _written_s(self, incarnation: int) -> int:
        """Return the time since which a table is unchanged, as far as this process knows."""
        use, now_s = self._rows.known(incarnation).use, self._bulk.now_s()
        if use.is_written:
            use.is_written = False
            use.unchanged_since_s = now_s
        return use.unchanged_since_s

    def _differing(self, part: ComparePart) -> SlicedWork[bytes]:
        rows = self._rows.known(part.incarnation)
        chunk = yield from reading_part(rows, part, ROOM)
        dropped = dropped_from(rows.keys)
        now_s, gc_grace_s = part.now_s, part.gc_grace_s
        meaning = yield from digesting(chunk.partitions, None, now_s, gc_grace_s, dropped)
        if chunk.end == part.up_to and meaning == part.digest:
            return b""
        return encode(
            Differing(chunk.end, summary_of(chunk.partitions, rows.keys, now_s, gc_grace_s, dropped))
        )

    def _giving(self, question: Give) -> SlicedWork[bytes]:
        rows = self._rows.known(question.part.incarnation)
        chunk = yield from reading_part(rows, question.part, 2 * ROOM)
        partitions, end = chunk.partitions, chunk.end
        if end is not None and end[1] is not None and end != question.part.up_to:
            # The part has grown since its summary. The leader notices a missing partition, but not missing ranges.
            partitions = [partition for partition in partitions if partition.position != end[0]]
        return encode_mutations(records_of(partitions, question.names, rows.keys))

    def _finishing(self, question: Finish) -> SlicedWork[bytes]:
        """Make the repaired rows durable, then record the comparison and make that durable, before the reply."""
        self._check(question)
        yield from self._syncing(question)
        self._check(question)
        marks = self._rows.compared if question.is_everywhere else self._rows.given
        marks.note(question.incarnation, question.start, question.end, question.since_s)
        self._forget_time_to_come(question)
        yield from self._syncing(question)
        return b""

    def _check(self, question: Finish) -> None:
        self.check(question.moved)
        self._rows.known(question.incarnation)
        if question.life != self._life:
            raise NotComparable("it has restarted, and may have lost the repaired rows")

    def _syncing(self, question: Finish) -> SlicedWork[bytes]:
        def begin(done: Callable[[bytes | Exception], None]) -> None:
            self._bulk.writes.run(
                lambda: None, lambda error: done(error or b""), sync=not question.is_everywhere
            )

        return (yield from waiting(begin))


def reading_part(rows: TableRows, part: ComparePart, room: int = 1) -> SlicedWork[Chunk]:
    """Read the records of a part, or of its beginning, in time slices; the chunk says where it ends.

    Args:
        room: multiplies the limits of a part.
    """
    bounds = limits.COMPARED_ROWS_MAX, limits.COMPARED_BYTES_MAX, limits.CHUNK_KEYS_PER_PASS
    end = part.end if part.up_to is None else next_position(part.up_to[0])
    chunk = yield from reading_chunk(
        rows, part.start, end, part.slices, part.now_s, [most * room for most in bounds]
    )
    if part.slices is not None and chunk.end is None:
        # The rest of a partition is a part by itself.
        chunk.end = part.start, None
    if part.up_to is None:
        return chunk
    up_to = part.up_to if chunk.end is None else shortest([chunk, Chunk([], part.up_to)])
    return Chunk(cut(chunk, up_to), up_to)
