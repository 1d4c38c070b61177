"""Segments: the outer framing of protocol v5.

After the handshake of v5, envelopes (``frames``) travel in segments, each protected by two checksums::

    uncompressed   length (17 bits) | self-contained (1) | padding (6) | CRC24 (3 bytes)   payload   CRC32 (4 bytes)
    LZ4            length (17) | uncompressed length (17) | self-contained (1) | padding (5) | CRC24   payload   CRC32

All little-endian. A self-contained segment holds one or more whole envelopes. An envelope that is larger than a payload
spans segments that aren't self-contained and hold nothing else. With LZ4, an uncompressed length of 0 says that the
payload is stored as it is, because compressing didn't pay; otherwise it is an LZ4 block.

A CRC is linear over XOR, so the CRC24 of a header of fixed length is the XOR of one table entry for each byte of it:
three lookups, where the bitwise loop of the spec takes 24 steps.

A segment whose checksum is wrong leaves no way to tell which requests are lost, so the connection ends, as in
Cassandra. Both lengths have 17 bits, so a payload expands to at most 128 KiB, whatever its header claims.

Source: native_protocol_v5.spec, section 2; CASSANDRA-15299; org.apache.cassandra.net.Crc.
"""

from __future__ import annotations

import struct
from typing import Final

import lz4.block

from ourodb.base.checksum import crc32
from ourodb.base.limits import SEGMENT_PAYLOAD_BYTES_MAX
from ourodb.errors import ProtocolError

CRC24_INITIAL: Final = 0x875060
CRC24_POLYNOMIAL: Final = 0x1974F0B
assert SEGMENT_PAYLOAD_BYTES_MAX == (1 << 17) - 1

CRC32_INITIAL: Final = crc32(b"\xfa\x2d\x55\xca")

_LENGTH_BITS: Final = 17
_LENGTH_MASK: Final = SEGMENT_PAYLOAD_BYTES_MAX
_SELF_CONTAINED_PLAIN: Final = 1 << _LENGTH_BITS
_SELF_CONTAINED_LZ4: Final = 1 << 2 * _LENGTH_BITS
_HEADER_PLAIN_BYTES: Final = 6
_HEADER_LZ4_BYTES: Final = 8
_TRAILER_BYTES: Final = 4
_COMPRESS_BYTES_MIN: Final = 64

_crc32_of: Final = struct.Struct("<I").unpack_from
_pack_crc32: Final = struct.Struct("<I").pack

Payload = tuple[bytes, bool]
"""(payload, uncompressed; whether it is self-contained)"""


def crc24(header: bytes) -> int:
    """CRC24 of a header, bit by bit as the spec has it; the tables are made of it.

    Koopman's polynomial 0x1974F0B, which detects up to five flipped bits in headers this short.
    """
    crc = CRC24_INITIAL
    for byte in header:
        crc ^= byte << 16
        for _ in range(8):
            crc <<= 1
            if crc & 0x1000000:
                crc ^= CRC24_POLYNOMIAL
    return crc


def _crc24_tables(header_bytes: int) -> tuple[tuple[int, ...], ...]:
    """For each byte of the header, what each of its values adds; the first also adds that of an all-zero header."""
    zero = crc24(bytes(header_bytes))
    tables = []
    for position in range(header_bytes):
        table = [zero if position == 0 else 0]
        for bit in range(8):
            single = bytearray(header_bytes)
            single[position] = 1 << bit
            change = crc24(bytes(single)) ^ zero
            table += [entry ^ change for entry in table]
        tables.append(tuple(table))
    return tuple(tables)


_TABLES_PLAIN: Final = _crc24_tables(3)
_TABLES_LZ4: Final = _crc24_tables(5)


def _header_crc(bits: int, compressed: bool) -> int:
    """The CRC24 of the header that the low bytes of ``bits`` are."""
    crc = 0
    for table in _TABLES_LZ4 if compressed else _TABLES_PLAIN:
        crc ^= table[bits & 0xFF]
        bits >>= 8
    return crc


class SegmentDecoder:
    """Bytes in, payloads out.

    Attributes:
        error: what was wrong with the segment after the last payload given out; nothing is decoded after it.
    """

    __slots__ = ("_compressed", "_needed", "_partial", "error")

    def __init__(self, compressed: bool) -> None:
        self.error: ProtocolError | None = None
        self._compressed = compressed
        self._partial = bytearray()
        self._needed = 0

    @property
    def buffered_bytes(self) -> int:
        return len(self._partial)

    def decode(self, data: bytes) -> list[Payload]:
        """The payloads that ``data`` completes; sets ``error`` when what follows them is broken."""
        partial = self._partial
        if partial:
            partial += data
            if len(partial) < self._needed:
                return []
            data = bytes(partial)
            partial.clear()
        if self.error is not None:
            return []
        payloads: list[Payload] = []
        compressed = self._compressed
        header_bytes = _HEADER_LZ4_BYTES if compressed else _HEADER_PLAIN_BYTES
        offset = 0
        size = len(data)
        needed = header_bytes
        checked_bits = 8 * header_bytes - 24
        while offset + header_bytes <= size:
            start = offset + header_bytes
            bits = int.from_bytes(data[offset:start], "little")
            crc, expected = _header_crc(bits, compressed), bits >> checked_bits
            if crc != expected:
                self.error = _crc_mismatch("header", expected, crc)
                return payloads
            end = start + (bits & _LENGTH_MASK)
            if end + _TRAILER_BYTES > size:
                needed = end + _TRAILER_BYTES - offset
                break
            payload = data[start:end]
            crc = crc32(payload, CRC32_INITIAL)
            (expected,) = _crc32_of(data, end)
            if crc != expected:
                self.error = _crc_mismatch("body", expected, crc)
                return payloads
            uncompressed = bits >> _LENGTH_BITS & _LENGTH_MASK if compressed else 0
            if uncompressed:
                try:
                    payload = lz4.block.decompress(payload, uncompressed_size=uncompressed)
                except lz4.block.LZ4BlockError, ValueError:
                    payload = b""
                if len(payload) != uncompressed:
                    self.error = ProtocolError("The payload of a segment can't be decompressed", fatal=True)
                    return payloads
            payloads.append(
                (payload, bits & (_SELF_CONTAINED_LZ4 if compressed else _SELF_CONTAINED_PLAIN) != 0)
            )
            offset = end + _TRAILER_BYTES
        if offset < size:
            self._partial += data[offset:] if offset else data
            self._needed = needed
        return payloads


def _crc_mismatch(where: str, read: int, computed: int) -> ProtocolError:
    return ProtocolError(
        f"Invalid, unrecoverable CRC mismatch detected in segment {where}. Read {read}, Computed {computed}",
        fatal=True,
    )


def encode_segment(payload: bytes, self_contained: bool, compressed: bool) -> tuple[bytes, bytes, bytes]:
    """Header, payload and trailer of one segment; ``payload`` is at most ``SEGMENT_PAYLOAD_BYTES_MAX``."""
    bits = len(payload)
    if compressed and len(payload) >= _COMPRESS_BYTES_MIN:
        block = lz4.block.compress(payload, store_size=False)
        if len(block) < len(payload):
            payload, bits = block, len(block) | len(payload) << _LENGTH_BITS
    if self_contained:
        bits |= _SELF_CONTAINED_LZ4 if compressed else _SELF_CONTAINED_PLAIN
    size = _HEADER_LZ4_BYTES if compressed else _HEADER_PLAIN_BYTES
    header = (bits | _header_crc(bits, compressed) << 8 * size - 24).to_bytes(size, "little")
    return header, payload, _pack_crc32(crc32(payload, CRC32_INITIAL))


def encode_segments(envelopes: list[bytes], compressed: bool) -> bytes:
    """All ``envelopes``, in order, in as few segments as their order allows."""
    parts: list[bytes] = []
    total = 0
    for envelope in envelopes:
        total += len(envelope)
    if total <= SEGMENT_PAYLOAD_BYTES_MAX:
        return b"".join(encode_segment(b"".join(envelopes), True, compressed))
    batch: list[bytes] = []
    batch_bytes = 0
    for envelope in envelopes:
        size = len(envelope)
        if batch_bytes + size > SEGMENT_PAYLOAD_BYTES_MAX and batch:
            parts += encode_segment(b"".join(batch), True, compressed)
            batch, batch_bytes = [], 0
        if size <= SEGMENT_PAYLOAD_BYTES_MAX:
            batch.append(envelope)
            batch_bytes += size
        else:
            for start in range(0, size, SEGMENT_PAYLOAD_BYTES_MAX):
                piece = envelope[start : start + SEGMENT_PAYLOAD_BYTES_MAX]
                parts += encode_segment(piece, False, compressed)
    if batch:
        parts += encode_segment(b"".join(batch), True, compressed)
    return b"".join(parts)
