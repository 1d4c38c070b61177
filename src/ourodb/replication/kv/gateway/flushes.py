"""Flushes a large transaction's locks and writes to the replicas' disks, and rolls flushed locks back.

Row locks and intents are normally in memory, where those of millions of rows don't fit. So a large transaction moves
them to disk as it goes, as in TiDB's pipelined DML. The gateway then forgets their keys. It keeps one key span for each
flush and table or index, and two numbers for each savepoint.

Before its first flush the transaction locks a *status key*, and writing that key commits all that it has flushed. If
the gateway dies first, that lock expires. The replicas then find the key neither locked nor written, and delete the
flushed intents. See docs/internals/large-transactions.md.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left
from collections.abc import Callable, Iterator
from functools import partial

from ourodb.base import limits
from ourodb.base.time_slices import SlicedWork, drive, waiting
from ourodb.replication.kv.gateway.leaders import Leaders, OnReply, TransactionHandle
from ourodb.replication.kv.gateway.step_sender import StepSender
from ourodb.replication.kv.gateway.written_spans import WrittenSpans
from ourodb.replication.kv.messages import step_requests, steps
from ourodb.replication.kv.messages.invalidations import end_of
from ourodb.replication.kv.messages.protocol import SPACE_BYTES
from ourodb.replication.kv.messages.steps import Reply, StepKind
from ourodb.replication.ranges.client.requests import RETRY_MS
from ourodb.storage.records.pieces import position_of


class Flushes:
    """The flushes of one transaction. It takes one flush or rollback at a time.

    Attributes:
        status_key: the key that the transaction locks before its first flush, and writes with its commit.
        written: the spans in which it has flushed values.
        is_flushing: a flush is under way.
    """

    def __init__(self, leaders: Leaders, handle: TransactionHandle) -> None:
        # A backup of another cluster may bring the status key of a transaction with the same id. Appending the wall
        # clock keeps this key distinct from such a restored one.
        self.status_key: bytes = steps.STATUS_KEYS + handle.id + leaders.clock.wall_us().to_bytes(8, "big")
        self.written = WrittenSpans()
        self.is_flushing = False
        self._deferred: list[Callable[[], None]] = []
        self._leaders = leaders
        self._handle = handle
        self._count = 0
        self._sender: StepSender | None = None
        self._spans: list[tuple[int, bytes, bytes]] = []
        """For each flush of locks and each space: the last request before it, and its first and last key."""
        self._savepoints, self._first_requests = array("Q"), array("Q")
        """The savepoints with flushed locks, and the first request of each; both ascending."""
        self._undo_from = 0
        """The first request whose flushed locks have yet to be rolled back; 0: none."""

    def note_lock(self, savepoint: int, request_number: int) -> None:
        """Remember the first request that took a lock under each savepoint. Call it for the oldest lock first.

        Flushed locks carry only their request's number, so a rollback to a savepoint needs this mapping.
        """
        if not self._savepoints or self._savepoints[-1] < savepoint:
            self._savepoints.append(savepoint)
            self._first_requests.append(request_number)

    def send(self, keys: list[bytes], values: list[bytes | None], done: OnReply) -> None:
        """Move the locks of ascending keys from the leaders' memory to the replicas' disks, or store their values.

        Values go in blocks, which name no grants. So the transaction must have flushed its locks on those keys already.
        """
        if values:
            self.written.add(keys)
        else:
            self._spans += [(self._handle.request_number, first, last) for first, last in _spans_of(keys)]
        self._count += 1
        self.is_flushing = True
        drive(self._flush(keys, values), partial(self._on_flushed, done))

    def _flush(self, keys: list[bytes], values: list[bytes | None]) -> SlicedWork[Reply]:
        # A replica takes a transaction whose status key is neither locked nor written for aborted, and deletes its
        # flushed intents. So that lock must come before the first of them.
        if self.status_key not in self._handle.grants:
            held: Reply = yield from waiting(partial(self._send_step, steps.HOLD, [self.status_key], []))
            if held.status != steps.DONE:
                return held
            self._handle.grants[self.status_key], self._handle.anchor = held.detail, self.status_key
        reply: Reply = yield from waiting(partial(self._send_step, steps.FLUSH, keys, values))
        return reply

    def _on_flushed(self, done: OnReply, reply: Reply) -> None:
        deferred, self._deferred, self.is_flushing = self._deferred, [], False
        for send in deferred:
            send()
        done(reply)

    def after_flush(self, send: Callable[[], None]) -> None:
        """Call ``send`` now, or after the flush under way: a transaction may have one request at a time in a range."""
        if self.is_flushing:
            self._deferred.append(send)
        else:
            send()

    def stop(self) -> None:
        """Give up the flush under way, since the transaction has ended."""
        if self._sender is not None:
            self._sender.stop()

    def _send_step(
        self, step: StepKind, keys: list[bytes], values: list[bytes | None], done: OnReply
    ) -> None:
        sender = self._sender = StepSender(self._leaders, self._handle, step, keys, done)
        sender.flush_number, sender.values = self._count, values
        sender.send_more()

    # Savepoints

    @property
    def owes_rollback(self) -> bool:
        return self._undo_from > 0

    def note_rollback(self, savepoint: int) -> None:
        """Note that the next ``roll_back`` must remove the flushed locks of this savepoint and of all later ones."""
        while self._savepoints and self._savepoints[-1] >= savepoint:
            self._savepoints.pop()
            self._undo_from = self._first_requests.pop()

    def roll_back(self, done: OnReply) -> None:
        """Have the leaders remove the on-disk locks of the savepoints that ``note_rollback`` was given.

        The gateway has forgotten the flushed keys. So the leaders search the key spans of the flushes concerned, for
        locks that were taken by request ``undo_from`` or a later one.
        """
        undo_from, self._undo_from = self._undo_from, 0
        drive(self._roll_back(undo_from), done)

    def _roll_back(self, undo_from: int) -> SlicedWork[Reply]:
        leaders, handle = self._leaders, self._handle
        spans = self._spans_since(undo_from)
        progress_ms = leaders.peers.now_ms()
        while spans and not handle.is_decided:
            start, end = spans[-1]
            request = step_requests.roll_back(handle.id, handle.next_number(), start, end, undo_from)
            reply: Reply = yield from waiting(partial(leaders.send, request))
            if reply.status == steps.DONE:
                # The leader has removed one batch of locks. ``reply.detail`` is where the rest of the span begins.
                progress_ms = leaders.peers.now_ms()
                spans.pop()
                if reply.detail < end:
                    spans.append((reply.detail, end))
            elif reply.status != steps.AGAIN:
                return reply
            elif leaders.peers.now_ms() - progress_ms < limits.OPEN_TIMEOUT_MS:
                yield partial(leaders.after, RETRY_MS)
            else:
                return leaders.explain_timeout_at(start, reply)
        return Reply(steps.DONE)

    def _spans_since(self, request_number: int) -> list[tuple[bytes, bytes]]:
        """Return the key spans of all flushes that may contain locks of the given request or of later ones.

        The spans are positions [start, end), ascending, and merged where they overlap.
        """
        spans: list[tuple[bytes, bytes]] = []
        for first, last in sorted([span[1:] for span in self._spans if span[0] >= request_number]):
            start, end = position_of(first), position_of(last) + b"\0"
            if spans and start < spans[-1][1]:
                spans[-1] = spans[-1][0], max(spans[-1][1], end)
            else:
                spans.append((start, end))
        return spans


def _spans_of(keys: list[bytes]) -> Iterator[tuple[bytes, bytes]]:
    """Yield, for each table or index (space) among ascending keys, the first and the last of its keys."""
    at = 0
    while at < len(keys):
        end = bisect_left(keys, end_of(keys[at][:SPACE_BYTES]), at + 1)
        yield keys[at], keys[end - 1]
        at = end
