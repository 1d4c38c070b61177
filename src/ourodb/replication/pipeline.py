"""Keeps several requests of a stream in flight, although each question follows from the answer before it.

The reader of a stream asks for a chunk, writes it, and asks for the next one. Beneath it a ``Pipeline`` sends further
requests while its window has room (``window``). Each means "answer the next question of this stream", and the source
works that question out as the reader will (``Cursors``). Each reply names the question that it answers. The reader gets
a reply only if that is its own question; otherwise the pipeline drops what it has, and starts over. So a lost or
repeated message, or a source that has forgotten the stream, costs time and nothing else.

A request reserves the bytes that its reply is likely to have, until the reader has written them. The first one reserves
few, so that many empty streams end in one round trip. The source holds back a reply of more than twice the reserved
bytes, and names its size. That bounds the bytes on the link and in memory, whatever the sizes of the rows.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from itertools import count
from typing import Final, Generic, TypeVar

import msgspec
from msgspec import structs

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.replication import single_request
from ourodb.replication.peers import Peers, RequestClass
from ourodb.replication.single_request import PeerReply, Silence
from ourodb.replication.window import Reservation, Window, Windows

GROWTH: Final = 16
"""The factor by which a chunk may be larger than a full one before it."""

Q = TypeVar("Q", bound=msgspec.Struct)
"""A question, with a field ``turn``."""


class Turn(msgspec.Struct, array_like=True, frozen=True):
    """Makes a request part of a pipeline. The question around it is the one that the reader has reached.

    Attributes:
        stream: the sender's number for the stream.
        is_first: the stream begins with that question.
        chunk_bytes: the records after which the chunk ends.
        bytes_max: the source holds back a larger answer.
    """

    stream: int
    is_first: bool
    chunk_bytes: int
    bytes_max: int


class _Reply(msgspec.Struct, array_like=True, frozen=True):
    """The reply to a request.

    Attributes:
        question: encoded; empty if the stream has ended, or the source doesn't know it.
        answer: None if it is held back.
        size: of the answer.
        has_more: another question follows.
        waited_ms: from the request's arrival to the reply.
    """

    question: bytes = b""
    answer: bytes | None = None
    size: int = 0
    has_more: bool = False
    waited_ms: int = 0


_encode = msgspec.msgpack.Encoder().encode
_decode_reply = msgspec.msgpack.Decoder(_Reply).decode


class Cursors(Generic[Q]):
    """The source's side: the next question of each stream, and the size of its answer if that was held back."""

    def __init__(self) -> None:
        self._cursors: dict[tuple[NodeId, int], tuple[Q, int]] = {}

    def reply(
        self,
        node: NodeId,
        question: Q,
        turn: Turn | None,
        answer: Callable[[Q, int], tuple[bytes, Q | None]],
        waited_ms: int,
    ) -> bytes:
        """Return the reply to a request.

        Args:
            turn: None for a single question outside a pipeline, which gets the bare answer.
            answer: given a question and the bytes of a chunk, returns the answer and the next question. If it raises,
                the stream ends.
        """
        if turn is None:
            return answer(question, limits.STREAM_CHUNK_BYTES_MAX)[0]
        key = node, turn.stream
        cursor = self._cursors.pop(key, None)
        if turn.is_first:
            cursor = structs.replace(question, turn=None), 0
        if cursor is None:
            return _encode(_Reply())
        question, size = cursor
        given = None
        if size <= turn.bytes_max:
            body, following = answer(question, min(turn.chunk_bytes, limits.STREAM_CHUNK_BYTES_MAX))
            size = len(body)
            if size <= turn.bytes_max:
                given, cursor = body, None if following is None else (following, 0)
            else:
                cursor = question, size
        if cursor is not None:
            self._cursors[key] = cursor
            if len(self._cursors) > limits.STREAM_CURSORS_MAX:
                del self._cursors[next(iter(self._cursors))]
        return _encode(_Reply(_encode(question), given, size, cursor is not None, waited_ms))


class Pipelines:
    """What the streams of one verb share on the reader's node."""

    def __init__(self, peers: Peers, verb: int) -> None:
        self.peers = peers
        self.verb = verb
        self.windows = Windows(peers.now_ms)
        self.numbers = count()


@dataclass(slots=True)
class _Request:
    """A request that has a reservation.

    Attributes:
        reply, arrived_ms: set on arrival.
        is_dropped: the reader won't take the reply.
    """

    window: Window
    reservation: Reservation
    turn: Turn
    reply: _Reply | str | Silence | None = None
    arrived_ms: int = 0
    is_dropped: bool = False

    def end(self, now_ms: int) -> None:
        reply = self.reply
        if isinstance(reply, Silence):
            self.window.lost(self.reservation)
        elif isinstance(reply, _Reply) and reply.answer is not None:
            self.window.delivered(self.reservation, reply.size, reply.waited_ms + now_ms - self.arrived_ms)
        else:
            self.window.release(self.reservation)


class Pipeline:
    """The reader's side of one stream. The reader has to ask again after each answer, or to close it."""

    def __init__(self, shared: Pipelines) -> None:
        self._shared = shared
        self._node = NodeId(0)
        self._question: msgspec.Struct | None = None
        self._done: Callable[[PeerReply], None] | None = None
        self._requests: deque[_Request] = deque()
        self._taken: _Request | None = None
        """The request whose answer the reader is writing."""
        self._number = -1
        """Of the stream at the source; -1: none is open."""
        self._depth = 0
        """How many requests may be ahead of the reader. It grows with the stream, whose end wastes those in flight."""
        self._is_first = self._is_queued = False
        self._chunk_bytes = limits.STREAM_FIRST_BYTES // 2
        self._reply_bytes = 0

    def ask(self, node: NodeId, question: msgspec.Struct, done: Callable[[PeerReply], None]) -> None:
        """Get the answer to a question; ``done`` is called once, perhaps before this returns, unless it is closed."""
        if node != self._node:
            self.close()
        self._node, self._question, self._done = node, question, done
        self._end_taken()
        self._resume()

    def close(self) -> None:
        """Drop the replies that the reader hasn't got. It may ask again later."""
        self._done = None
        self._drop()
        self._end_taken()

    def _end_taken(self) -> None:
        taken, self._taken = self._taken, None
        if taken is not None:
            taken.end(self._shared.peers.now_ms())

    def _drop(self) -> None:
        requests, self._requests = self._requests, deque()
        self._number, self._depth, self._is_queued = -1, 0, False
        for request in requests:
            # A reply that is on its way still takes room on the link.
            request.is_dropped = True
            if request.reply is not None:
                request.end(self._shared.peers.now_ms())

    def _resume(self) -> None:
        """Give the reader its answer if that is here, and send further requests."""
        while self._done is not None and self._requests and (reply := self._requests[0].reply) is not None:
            done = self._done
            if not isinstance(reply, _Reply):
                self.close()
                done(reply)
            elif reply.question != _encode(self._question):
                self._drop()
            elif reply.answer is None:
                self._requests.popleft().end(self._shared.peers.now_ms())
            else:
                self._taken, self._done = self._requests.popleft(), None
                if not reply.has_more:
                    self._drop()
                done(reply.answer)
        if self._done is not None and not self._depth and not self._requests:
            self._number, self._depth = next(self._shared.numbers), 1
            self._is_first, self._is_queued = True, False
        self._queue()

    def _queue(self) -> None:
        if not self._is_queued and len(self._requests) < self._depth:
            self._is_queued = True
            self._shared.windows.of(self._node).when_room(partial(self._send, self._number))

    def _send(self, number: int) -> None:
        if number != self._number or not self._depth:
            return
        assert self._question is not None
        peers, window = self._shared.peers, self._shared.windows.of(self._node)
        chunk_bytes = min(self._chunk_bytes, window.chunk_bytes)
        size = max(chunk_bytes, self._reply_bytes, limits.STREAM_FIRST_BYTES)
        turn = Turn(number, self._is_first, chunk_bytes, 2 * size)
        self._is_first = self._is_queued = False
        request = _Request(window, window.reserve(size), turn)
        self._requests.append(request)
        body = _encode(structs.replace(self._question, turn=turn))
        heard = partial(self._heard, request)
        if not single_request.ask(peers, RequestClass.STREAM, self._node, self._shared.verb, body, heard):
            self._depth = 0
            peers.later(partial(heard, "it can't be reached"))
        self._queue()

    def _heard(self, request: _Request, heard: PeerReply) -> None:
        request.reply = _decode_reply(heard) if isinstance(heard, bytes) else heard
        request.arrived_ms = self._shared.peers.now_ms()
        if request.is_dropped:
            request.end(request.arrived_ms)
            return
        if isinstance(request.reply, _Reply):
            self._expect_after(request.reply, request.turn)
        else:
            self._depth = 0
        self._resume()

    def _expect_after(self, reply: _Reply, turn: Turn) -> None:
        """Size the next requests by a reply."""
        self._reply_bytes = reply.size
        if not reply.has_more:
            self._depth = 0
        elif reply.answer is not None and self._depth:
            self._depth = min(self._depth + 1, limits.STREAM_REQUESTS_MAX)
            size = reply.size * GROWTH if reply.size >= turn.chunk_bytes else reply.size * 5 // 4
            self._chunk_bytes = max(size, limits.STREAM_FIRST_BYTES // 2)
