"""Has the leaders write the piece of one LOAD, through elections, splits and merges.

The piece stays bytes. It is cut into a part for each range and entry, and a part that fails is cut anew. Each part is
written under a grant that it has just got, so that a late copy finds none.
"""

from __future__ import annotations

from functools import partial

from ourodb.base import limits
from ourodb.replication.kv.gateway.failures import answer_failure
from ourodb.replication.kv.gateway.leaders import Leaders
from ourodb.replication.kv.gateway.requests import first_key, writes_of
from ourodb.replication.kv.gateway.step_sender import ReplyToClient, is_stuck
from ourodb.replication.kv.messages import protocol, step_requests, steps
from ourodb.replication.kv.messages.steps import Reply
from ourodb.replication.ranges.client.requests import RETRY_MS
from ourodb.replication.ranges.replica.packing import packed
from ourodb.storage.records.pieces import cut_piece, decode_cells, position_of


class LoadSender:
    """The write of a checked piece whose keys no transaction locks."""

    def __init__(self, leaders: Leaders, piece: bytes, answer: ReplyToClient) -> None:
        self._leaders = leaders
        self._handle = leaders.open()
        self._answer: ReplyToClient | None = answer
        self._pieces = [piece]
        """What is still to be sent, the next one last."""
        self._in_flight = 0
        self._bytes_max = limits.LOADED_BYTES_MAX
        self._progress_ms = leaders.peers.now_ms()

    def send_more(self) -> None:
        """Split the remaining rows by range, and begin to write each part, up to the limit of requests in flight.

        A part first locks its first key. Its write is valid only under that lock, so a delayed duplicate has no effect.
        """
        while self._answer is not None and self._pieces and self._in_flight < limits.OPEN_PIECES_AT_ONCE_MAX:
            piece = self._pieces.pop()
            end = self._range_end(piece)
            if end < len(piece):
                self._pieces.append(piece[end:])
            self._in_flight += 1
            hold = step_requests.hold(self._handle.id, self._handle.next_number(), [first_key(piece)])
            self._leaders.send(hold, partial(self._on_hold_reply, piece[:end]))

    def _range_end(self, piece: bytes) -> int:
        bound, size = self._leaders.range_of(first_key(piece)).end, len(piece)
        if bound is None or position_of(cut_piece(piece, size, size, None)[1]) < bound:
            return size
        return cut_piece(piece, size, size, bound)[0]

    def _on_hold_reply(self, piece: bytes, reply: Reply) -> None:
        if reply.status != steps.DONE or self._answer is None:
            self._on_reply(piece, 0, reply)
            return
        keys_max = limits.LOADED_PIECES_MAX * limits.OPEN_PIECE_KEYS_MAX
        end, last, has_value = cut_piece(piece, keys_max, self._bytes_max, None)
        id, number, grant = self._handle.id, self._handle.next_number(), reply.detail
        least_us = self._leaders.clock.now_us() + 1
        if has_value:
            first, part = first_key(piece), packed(piece[:end])
            request = step_requests.packed_load(id, number, first, last, grant, part, least_us)
        else:
            end = self._listed_end(piece)
            keys, values = writes_of(decode_cells(piece[:end]))
            request = step_requests.load(id, number, keys, grant, values, least_us)
        # An era has begun for this reply's leader, so ``least_us`` is after the change scans of earlier leaders.
        request.term, request.since = reply.term, reply.since
        self._leaders.send(request, partial(self._on_reply, piece, end))

    def _listed_end(self, piece: bytes) -> int:
        """Return the byte offset at which to cut a batch that is sent as a list of keys, and not in packed form.

        That form is for a batch of only deletions, which a full disk still accepts if it can see them as such.
        """
        end = cut_piece(piece, limits.OPEN_PIECE_KEYS_MAX, limits.OPEN_PIECE_BYTES_MAX, None)[0]
        keys, values = writes_of(decode_cells(piece[:end]))
        self._handle.writes = dict(zip(keys, values, strict=True))
        return cut_piece(piece, self._handle.piece_end(keys, 0, len(keys)), end, None)[0]

    def _on_reply(self, piece: bytes, end: int, reply: Reply) -> None:
        if self._answer is None or not reply.is_final:
            return
        leaders, now_ms = self._leaders, self._leaders.peers.now_ms()
        if reply.status == steps.DONE or leaders.is_ending(reply):
            self._progress_ms = now_ms
        if reply.status == steps.DONE:
            self._resume(piece[end:])
            if not self._in_flight:
                self._end(reply)
        elif is_stuck(leaders, self._handle, reply, now_ms - self._progress_ms):
            self._end(leaders.explain_holder(reply.detail))
        elif (
            (reply.status in steps.MAY_BE_REPEATED or reply.status == steps.LOST)
            and now_ms - self._progress_ms < limits.OPEN_TIMEOUT_MS
            and not leaders.is_away([first_key(piece)], limits.OPEN_TIMEOUT_MS)
        ):
            if end and reply.status == steps.AGAIN:
                # The write may have timed out for its size on a slow link, and would again. Retry with smaller parts.
                self._bytes_max = max(end // 4, limits.OPEN_PIECE_BYTES_MAX // 2)
            leaders.after(RETRY_MS, partial(self._resume, piece))
        elif reply.status == steps.AGAIN:
            self._end(leaders.explain_timeout([first_key(piece)], reply))
        else:
            self._end(reply)

    def _resume(self, rest: bytes) -> None:
        self._in_flight -= 1
        if rest:
            self._pieces.append(rest)
        self.send_more()

    def _end(self, reply: Reply) -> None:
        answer, self._answer = self._answer, None
        assert answer is not None, "a load ends once"
        self._leaders.end(self._handle)
        if reply.status == steps.DONE:
            answer(protocol.OK, reply.at_us, [])
        else:
            answer_failure(answer, reply)
