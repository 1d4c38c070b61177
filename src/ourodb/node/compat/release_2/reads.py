"""Translates RANGE_READ to and from the three messages in which release b5f00b0 reads ranges.

    LEAD_READ   u32 range | u8 verb, with 0x80 if as of a moment | its body
                answer: chunk | u64 index | u64 term; the last two only with the flag ``POSITIONED``
    LEAD_READS  [range, [(verb, body)]]
                answers: [index, term, [(number, chunk)], [numbers of reads that are to be asked for alone]]
    READ_NEAR   u32 range | u8 verb | u8 of any age | u64 index shown | its body
                answer: u64 index | u64 term | chunk

That release asks a leader for the time of its last change with TRANSACT. This node answers the three messages above.
Until every member knows RANGE_READ it sends LEAD_READ, READ_NEAR and that TRANSACT.
"""

from __future__ import annotations

import struct
from functools import partial
from typing import Final

import msgspec

from ourodb.base.ports import DATA, Link, NodeId
from ourodb.cluster.peer.messages import POSITIONED, Verb
from ourodb.replication.messages import encode_failure
from ourodb.replication.ranges.client.requests import RangeClient
from ourodb.replication.ranges.read_messages import (
    LEADER,
    NEAREST,
    NEAREST_OF_ANY_AGE,
    PAST,
    ReadAnswer,
    ReadQuestion,
    encode,
)
from ourodb.replication.ranges.read_server import ReadServer
from ourodb.replication.replica.replica import Handler

_READ: Final = struct.Struct(">IB")
_NEAR: Final = struct.Struct(">IBBQ")
_POSITION: Final = struct.Struct(">QQ")
_AS_OF: Final = 0x80
_LAST: Final = 5
"""The intent of a TRANSACT that asks for the time of the last change."""

_decode_reads = msgspec.msgpack.Decoder(tuple[int, list[tuple[int, bytes]]]).decode


class OlderReads:
    """Asks and answers nodes of that release. Implements ``ReadDialect``."""

    def __init__(self, server: ReadServer, client: RangeClient) -> None:
        self._server = server
        self._peers = client.peers
        client.older_reads = self

    def encode(self, question: ReadQuestion, start: bytes) -> tuple[int, bytes]:
        number, source = question.range, question.source
        if not question.reads:
            return Verb.TRANSACT, encode((number, _LAST, b"", 0, [start]))
        ((_, verb, body),) = question.reads
        if source >= NEAREST:
            return Verb.READ_NEAR, _NEAR.pack(number, verb, source != NEAREST, question.shown) + body
        return Verb.LEAD_READ, _READ.pack(number, verb | _AS_OF if source == PAST else verb) + body

    def decode(self, verb: int, flags: int, body: bytes) -> ReadAnswer:
        if verb == Verb.TRANSACT:
            _, last_us, index, term = msgspec.msgpack.decode(body)[:4]
            return ReadAnswer(index, term, last_us, (), ())
        position, size = bytes(_POSITION.size), _POSITION.size
        if verb == Verb.READ_NEAR:
            position, body = body[:size], body[size:]
        elif flags & POSITIONED:
            position, body = body[-size:], body[:-size]
        index, term = _POSITION.unpack(position)
        return ReadAnswer(index, term, 0, [(0, body)], ())

    def handlers(self) -> dict[int, Handler]:
        """By verb."""
        verbs = Verb.LEAD_READ, Verb.LEAD_READS, Verb.READ_NEAR
        return {verb: partial(self._on_read, verb) for verb in verbs}

    def _on_read(self, verb: int, link: Link, node: NodeId, request: int, epoch: int, body: bytes) -> None:
        if verb == Verb.LEAD_READS:
            number, reads = _decode_reads(body)
            question = ReadQuestion(number, LEADER, 0, [(at, *read) for at, read in enumerate(reads)])
        elif verb == Verb.READ_NEAR:
            number, kind, is_of_any_age, shown = _NEAR.unpack_from(body)
            source = NEAREST_OF_ANY_AGE if is_of_any_age else NEAREST
            question = ReadQuestion(number, source, shown, [(0, kind, body[_NEAR.size :])])
        else:
            number, kind = _READ.unpack_from(body)
            read = 0, kind & ~_AS_OF, body[_READ.size :]
            question = ReadQuestion(number, PAST if kind & _AS_OF else LEADER, 0, [read])
        self._server.serve(question, epoch, partial(self._reply, verb, link, request))

    def _reply(self, verb: int, link: Link, request: int, answer: ReadAnswer | Exception) -> None:
        peers = self._peers
        if isinstance(answer, Exception):
            peers.fail(link, verb, request, encode_failure(answer))
        elif verb == Verb.LEAD_READS:
            refused = [number for number, _ in answer.failed]
            peers.reply(link, verb, request, encode((answer.index, answer.term, answer.given, refused)))
        elif answer.failed:
            peers.fail(link, verb, request, answer.failed[0][1])
        elif verb == Verb.READ_NEAR:
            peers.reply(link, verb, request, _POSITION.pack(answer.index, answer.term) + answer.given[0][1])
        else:
            body = answer.given[0][1] + _POSITION.pack(answer.index, answer.term)
            link.send(DATA, peers.message(verb, body, request, peers.congestion.reply_flags | POSITIONED))
