"""Reads and writes the usual envelopes, which have no flags. ``usual.c`` does the same without ``struct``."""

from __future__ import annotations

import struct
from typing import Final

from ourodb.cql.wire.codes import RESULT, RESULT_VOID
from ourodb.cql.wire.frames import HEADER_BYTES, Envelope, pack_header, unpack_header

_pack_void: Final = struct.Struct(">BBhBII").pack


def take_expected(
    data: bytes,
    offset: int,
    version_byte: int,
    opcodes: frozenset[int],
    body_bytes_max: int,
    envelopes: list[Envelope],
    /,
) -> int:
    """Append the envelopes from ``offset`` on. Returns where the first begins that is unexpected or incomplete."""
    size = len(data)
    while (start := offset + HEADER_BYTES) <= size:
        version, flags, stream, opcode, length = unpack_header(data, offset)
        if version != version_byte or flags or stream < 0 or opcode not in opcodes:
            break
        if length > body_bytes_max or start + length > size:
            break
        offset = start + length
        envelopes.append((stream, opcode, 0, data[start:offset], None))
    return offset


def result(version_byte: int, stream: int, head: bytes, rest: bytes, /) -> bytes:
    """Return the envelope of a RESULT whose body has these two parts."""
    return pack_header(version_byte, 0, stream, RESULT, len(head) + len(rest)) + head + rest


def voids(version_byte: int, requests: list[Envelope], /) -> bytes:
    """Return a RESULT Void for each request, one after the other."""
    return b"".join([_pack_void(version_byte, 0, request[0], RESULT, 4, RESULT_VOID) for request in requests])
