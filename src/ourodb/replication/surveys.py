"""Surveys: one replica says where the next chunks of a long read would end, so that they can be fetched together.

The replica reads the chunks from its present rows, a little smaller than a fetch may be, and returns only their ends,
the *cuts*. Cuts are hints. A read is right with any, or with none, so a survey passes no fence and is never repeated.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

import msgspec

from ourodb.base import limits
from ourodb.base.ports import Link, NodeId
from ourodb.base.time_slices import SlicedWork
from ourodb.cluster.peer.messages import Verb
from ourodb.replication.peers import Peers, RequestClass
from ourodb.replication.replica.replica import Acknowledgement, Handler
from ourodb.replication.replica.writes import Writes
from ourodb.replication.single_request import PeerReply, ask
from ourodb.storage.read.chunk import Room, beyond, reading_range, reading_slices
from ourodb.storage.records.keys import Slice, next_position


class SurveyRequest(msgspec.Struct, array_like=True):
    """Asks for up to ``count`` cuts, in the order of the read.

    Attributes:
        is_of_one: cut the slices of the partition at ``start`` by bounds; else cut [start, end) between partitions.
    """

    incarnation: int
    start: bytes
    end: bytes | None
    slices: Sequence[Slice]
    is_of_one: bool
    reverse: bool
    count: int


_encode = msgspec.msgpack.Encoder().encode
_decode_request = msgspec.msgpack.Decoder(SurveyRequest).decode
_decode_cuts = msgspec.msgpack.Decoder(list[bytes]).decode


class Survey:
    """A survey that a read has started.

    Attributes:
        cuts: set when it is done; empty if it has failed.
        wake: called when it is done; set by the read that waits.
    """

    def __init__(self) -> None:
        self.cuts: list[bytes] = []
        self.is_done = False
        self.wake: Callable[[], None] | None = None

    def finish(self, reply: PeerReply | Exception | None = None) -> None:
        if self.is_done:
            return
        self.is_done = True
        if isinstance(reply, bytes):
            self.cuts = _decode_cuts(reply)
        wake, self.wake = self.wake, None
        if wake is not None:
            wake()


class Surveys:
    """Starts and answers the surveys of one node."""

    def __init__(self, peers: Peers, writes: Writes) -> None:
        self._peers = peers
        self._writes = writes

    def handlers(self) -> dict[int, Handler]:
        """Return the message handlers by verb."""
        return {Verb.SURVEY: self._on_request}

    def start(self, node: NodeId, request: SurveyRequest) -> Survey:
        """Have a replica survey its rows; it may be this node."""
        survey = Survey()
        # The class of writes has the shortest timeout, and the read can do without the cuts.
        if node == self._peers.me:
            self._writes.slicer.add(self._surveying(request, survey.finish), survey.finish)
        elif not ask(self._peers, RequestClass.WRITE, node, Verb.SURVEY, _encode(request), survey.finish):
            survey.finish()
        return survey

    def _on_request(self, link: Link, node: NodeId, request: int, epoch: int, body: bytes) -> None:
        answer = Acknowledgement(self._peers, link, Verb.SURVEY, request)
        self._writes.slicer.add(self._surveying(_decode_request(body), answer), answer)

    def _surveying(self, request: SurveyRequest, done: Callable[[bytes], None]) -> SlicedWork[None]:
        start, end, slices, reverse = request.start, request.end, request.slices, request.reverse
        cuts: list[bytes] = []
        while len(cuts) < min(request.count, limits.SURVEY_CUTS_MAX):
            rows = self._writes.rows.known(request.incarnation)
            room = Room(
                limits.CHUNK_ROWS_MAX * 7 // 8,
                limits.PIECE_BYTES * 7 // 8,
                limits.CHUNK_KEYS_PER_PASS * 7 // 8,
            )
            if request.is_of_one:
                chunk = yield from reading_slices(rows, start, slices, room, reverse=reverse)
                if chunk.end is None or chunk.end[1] is None:
                    break
                slices = beyond(slices, chunk.end[1], reverse=reverse)
                cuts.append(chunk.end[1])
            else:
                chunk = yield from reading_range(rows, start, end, slices, room)
                if chunk.end is None:
                    break
                position, bound = chunk.end
                is_left_over = bound is not None and len(chunk.partitions) > 1
                start = position if is_left_over else next_position(position)
                if end is not None and start >= end:
                    break
                cuts.append(start)
            yield chunk.visited
        done(_encode(cuts))
