"""Has the leaders carry out one step for any number of keys, through elections, splits and merges.

Each range gets one *piece*, or batch of keys, at a time. A piece that a leader refuses, or doesn't answer, is cut anew
by the ranges as they are then, and sent again.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable
from functools import partial
from typing import Final

from ourodb.base import limits
from ourodb.replication.kv.gateway.leaders import Leaders, OnReply, TransactionHandle
from ourodb.replication.kv.messages import protocol, step_requests, steps
from ourodb.replication.kv.messages.protocol import ClientStatus
from ourodb.replication.kv.messages.steps import Reply, StepKind
from ourodb.replication.kv.replica.timestamp_oracle import CEILING_KEY
from ourodb.replication.ranges.client.requests import RETRY_MS
from ourodb.replication.ranges.replica.intent_blocks import block_of
from ourodb.replication.ranges.write_messages import RowRequest
from ourodb.storage.records.key_values import value_of
from ourodb.storage.records.pieces import cut_piece, encode_piece

ReplyToClient = Callable[[ClientStatus, int, list[bytes | None]], None]
"""Takes the status, the moment and the cells of an answer to the client."""

POLL_AGAIN_MS: Final = 2
_OF_INTENTS: Final = (steps.PREPARE, steps.RESOLVE, steps.RELEASE)
_REPORTED_BY_PIECE: Final = (steps.DONE, steps.WAITING, steps.CROWDED)


def ignore(reply: Reply) -> None:
    """Ignore the reply to an unlock: the next heartbeat frees whatever the leader has kept."""


def is_stuck(leaders: Leaders, handle: TransactionHandle, reply: Reply, waited_ms: int) -> bool:
    """Whether a commit or a load should give up waiting for a key that an undecided transaction holds.

    The deadlock detector doesn't see such waits, so a timeout breaks cycles. The waiter with the higher (younger) id
    has half the timeout of the other, so that only one of two transactions in a deadlock gives up.
    """
    most_ms = limits.COMMIT_WAIT_MS_MAX * (1 if reply.detail < handle.id else 2)
    return reply.status == steps.WAITING and waited_ms >= most_ms and leaders.is_undecided(reply.detail)


class StepSender:
    """Sends one step for ascending keys, and retries it.

    Attributes:
        mode, flags, holder_xid, undo_from, flush_number, at_us: the arguments of its kind of step (``step_requests``).
        values: for a ``FLUSH`` of values, that of each key; else empty.
        free_count: how many more keys a LOCK with ``FIRST_FREE`` is to lock.
        on_piece: called with the keys and the reply of each piece that is done, waits, or finds no room.
        has_repeated: a piece has been sent again.
        is_paused: it sends nothing until ``unpause``.
    """

    def __init__(
        self, leaders: Leaders, handle: TransactionHandle, step: StepKind, keys: list[bytes], done: OnReply
    ) -> None:
        """
        Args:
            done: called with the last reply, or the first that is a failure.
        """
        self.keys = keys
        self.mode = protocol.KEY_SHARE
        self.flags = self.holder_xid = self.undo_from = self.flush_number = self.at_us = 0
        self.values: list[bytes | None] = []
        self.free_count = 1
        self.on_piece: Callable[[list[bytes], Reply], None] | None = None
        self.has_repeated = self.is_paused = False
        self._on_paused: Callable[[], None] | None = None
        self._leaders = leaders
        self._peers = leaders.peers
        self._holders = leaders.holders
        self._handle = handle
        self._step = step
        self._done: OnReply | None = done
        self._spans = [(0, len(keys))]
        """The keys that are still to be sent, the next ones last."""
        self._keys_left = len(keys)
        """For ``FIRST_FREE``, how many keys no leader has answered yet."""
        self._in_flight = 0
        self._progress_ms = leaders.peers.now_ms()

    def send_more(self) -> None:
        """Send further batches of keys, each to one range, up to the limit of requests in flight.

        A LOCK that may wait, or that wants only the first free keys, sends one batch at a time, so that the keys are
        locked in ascending order.
        """
        if self.is_paused:
            self._report_pause()
            return
        is_ordered = self._step == steps.LOCK and (
            not self.flags & protocol.NO_WAIT
            or (self._locks_first_free and self.free_count < self._keys_left)
        )
        most = (
            len(self.keys) if len(self.keys) <= limits.OPEN_PIECE_KEYS_MAX else limits.OPEN_PIECES_AT_ONCE_MAX
        )
        while self._done is not None and self._spans and self._in_flight < (1 if is_ordered else most):
            start, last = self._spans.pop()
            end = self._leaders.range_end(self.keys, start, last)
            if end < last:
                self._spans.append((end, last))
            self._in_flight += 1
            if self.values:
                self._send_blocks(start, end)
            else:
                piece_end = self._handle.piece_end(self.keys, start, end, self._step == steps.INTEND)
                self._send(self.keys[start:piece_end], start, end)

    @property
    def _locks_first_free(self) -> bool:
        return self._step == steps.LOCK and bool(self.flags & protocol.FIRST_FREE)

    def stop(self) -> None:
        """Send and report nothing more."""
        self._done = self.on_piece = self._on_paused = None

    def pause(self, then: Callable[[], None]) -> None:
        """Send no further request, and call ``then`` once those in flight have ended. There must be one in flight."""
        self.is_paused, self._on_paused = True, then

    def _report_pause(self) -> None:
        then = self._on_paused
        if then is not None and not self._in_flight:
            self._on_paused = None
            then()

    def unpause(self) -> None:
        self.is_paused, self._progress_ms = False, self._peers.now_ms()
        self.send_more()

    def _send(self, piece: list[bytes], start: int, end: int) -> None:
        assert len(piece) == 1 or piece == sorted(piece), "the keys of a step ascend"
        request = self._request_for(piece, start + len(piece) < end)
        self._leaders.send(request, partial(self._on_reply, piece, start, end))

    def _send_blocks(self, start: int, end: int) -> None:
        """Send as many of the values from index ``start`` to ``end`` as fit into the blocks of one log entry."""
        handle, at, size = self._handle, start, 0
        blocks: list[bytes] = []
        while at < end and len(blocks) < limits.ENTRY_BLOCKS_MAX:
            until = min(end, at + limits.OPEN_PIECE_KEYS_MAX)
            piece = encode_piece(self.keys[at:until], self.values[at:until])
            piece_end, last, _ = cut_piece(piece, until - at, limits.OPEN_PIECE_BYTES_MAX, None)
            size += piece_end
            if blocks and size > limits.OPEN_PIECE_BYTES_MAX:
                break
            count = bisect_right(self.keys, last, at, until) - at
            blocks.append(block_of(piece[:piece_end], count).data)
            at += count
        keys = self.keys[start:at]
        request = step_requests.block_flush(
            handle.id, handle.next_number(), keys[0], keys[-1], blocks, handle.anchor
        )
        self._leaders.send(request, partial(self._on_reply, keys, start, end))

    def _request_for(self, keys: list[bytes], has_next_piece: bool) -> RowRequest:
        step, handle = self._step, self._handle
        id, number = handle.id, handle.next_number()
        if step == steps.LOCK:
            grants = handle.grants_of(keys)
            return step_requests.lock(
                id, number, keys, grants, self.mode, self.flags, self.holder_xid, self.free_count
            )
        if step == steps.INTEND:
            return step_requests.intend(id, number, keys, handle.grants_of(keys), self.at_us)
        if step == steps.PREPARE:
            grants, values = handle.grants_of(keys), handle.values_of(keys)
            return step_requests.prepare(id, number, keys, grants, values, handle.anchor)
        if step == steps.RESOLVE:
            # To save a log entry, a leader normally delays resolving intents until its range writes something else. The
            # next batch for this range would wait for that, so a request with a successor is marked urgent.
            return handle.with_head(step_requests.resolve(id, number, keys, self.at_us, has_next_piece))
        if step == steps.UNLOCK:
            return step_requests.unlock(id, number, keys, self.undo_from)
        if step == steps.COUNT:
            return step_requests.count(id, number, keys[0], handle.writes[keys[0]] or b"")
        if step == steps.CONFIRM:
            return step_requests.confirm(id, number, keys, handle.grants_of(keys))
        if step == steps.RELEASE:
            return step_requests.release(id, number, keys)
        if step == steps.HOLD:
            return step_requests.hold(id, number, keys, self.at_us, self.flush_number)
        if step == steps.FLUSH:
            return step_requests.flush(
                id, number, keys, handle.grants_of(keys), handle.anchor, self.flush_number
            )
        assert step == steps.ASK, "the other steps aren't cut into pieces"
        return step_requests.ask(id, number, keys[0])

    def _on_reply(self, piece: list[bytes], start: int, end: int, reply: Reply) -> None:
        status, now_ms = reply.status, self._peers.now_ms()
        if self.on_piece is not None and status in _REPORTED_BY_PIECE:
            self.on_piece(piece, reply)
        if self._done is None or not reply.is_final:
            return
        if status == steps.WAITING and self._step != steps.LOCK and self._holders.is_foreign(reply.detail):
            self._holders.ask(reply.detail)
        may_wait = status == steps.WAITING and (self._step == steps.LOCK or self._leaders.is_ending(reply))
        if status == steps.DONE or may_wait:
            self._progress_ms = now_ms
        if status == steps.DONE and self._locks_first_free:
            self.free_count -= sum([bool(value_of(record)) for record in reply.records])
            self._keys_left -= len(reply.records)
        if status == steps.DONE and self.free_count == 0:
            self._end(reply)
        elif status == steps.DONE:
            if start + len(piece) < end and self._step in _OF_INTENTS:
                self._leaders.note_piece()
            self._resume(start + (len(reply.records) or len(piece)), end)
            if not self._in_flight and not self._spans:
                self._end(reply)
        elif is_stuck(self._leaders, self._handle, reply, now_ms - self._progress_ms):
            self._end(self._leaders.explain_holder(reply.detail))
        elif (
            (status in steps.MAY_BE_REPEATED or status == steps.CROWDED)
            and now_ms - self._progress_ms < limits.OPEN_TIMEOUT_MS
            and not self._is_in_vain(piece)
        ):
            delay_ms = POLL_AGAIN_MS if status == steps.WAITING or self.is_paused else RETRY_MS
            self.has_repeated = True
            self._leaders.after(delay_ms, partial(self._resume, start, end))
        elif status == steps.AGAIN:
            self._end(self._leaders.explain_timeout(piece[:1], reply))
        else:
            self._end(reply)

    def _is_in_vain(self, piece: list[bytes]) -> bool:
        """Whether to stop retrying, since the keys' range or the oracle has lacked a majority for a whole timeout.

        If each new request waited that long again, blocked clients would use up all connections. The cleanup after a
        commit or an abort is exempt.
        """
        is_cleanup = self._step in (steps.RELEASE, steps.RESOLVE)
        return not is_cleanup and self._leaders.is_away([CEILING_KEY, piece[0]], limits.OPEN_TIMEOUT_MS)

    def _resume(self, start: int, end: int) -> None:
        assert self._in_flight > 0, "a piece ends once"
        self._in_flight -= 1
        if start < end:
            self._spans.append((start, end))
        self.send_more()

    def _end(self, reply: Reply) -> None:
        done = self._done
        self.stop()
        if done is not None:
            done(reply)
