"""Decodes the blocks of RocksDB's data files. Each function raises ``ValueError`` if a block is malformed.

A block is its entries, the offsets (u32) of those that share nothing with their predecessor, and the number of these.
An entry is three varints (shared bytes of the key, further bytes, bytes of the value), the further bytes and the value.
An index's entry lacks the third, and its value is a block's *handle*: offset and size, as varints.
A row's key ends with its kind (u8) and its sequence number (u56). All numbers are little-endian.

Source: RocksDB, table/block_based/block_builder.cc, table/format.cc and db/dbformat.h.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from typing import Final

import lz4.block
from xxhash import xxh3_64_intdigest

TRAILER_BYTES: Final = 8
"""Of a row's key."""
SEAL_BYTES: Final = 5
"""What follows a block in its file: its compression (u8) and its checksum (u32)."""

_PLAIN: Final = 0
_LZ4: Final = 4
_COMPRESSION_FACTOR: Final = 0x6B9083D9
"""Mixes the compression into the checksum."""

Handle = tuple[int, int]


def u32_at(data: bytes, at: int) -> int:
    if at < 0 or at + 4 > len(data):
        raise ValueError("a block is malformed")
    return data[at] | data[at + 1] << 8 | data[at + 2] << 16 | data[at + 3] << 24


def varint_at(data: bytes, at: int) -> tuple[int, int]:
    """Return the number, and where it ends."""
    number = shift = 0
    while at < len(data):
        byte = data[at]
        number, shift, at = number | (byte & 0x7F) << shift, shift + 7, at + 1
        if byte < 0x80:
            return number, at
    raise ValueError("a block is malformed")


def handle_at(data: bytes, at: int) -> tuple[Handle, int]:
    offset, at = varint_at(data, at)
    size, at = varint_at(data, at)
    return (offset, size), at


def block_at(data: bytes, start: int, size: int) -> bytes:
    """Check and decompress a block among some bytes of a file."""
    end = start + size
    checksum, compression, stored = u32_at(data, end + 1), data[end], data[start:end]
    if (xxh3_64_intdigest(stored) ^ compression * _COMPRESSION_FACTOR) & 0xFFFFFFFF != checksum:
        raise ValueError("a block's checksum is wrong")
    if compression == _PLAIN:
        return stored
    if compression != _LZ4:
        raise ValueError("a block has an unknown compression")
    size, at = varint_at(stored, 0)
    try:
        block: bytes = lz4.block.decompress(stored[at:], size)
    except lz4.block.LZ4BlockError as error:
        raise ValueError("a block is malformed") from error
    return block


def _entries_end(block: bytes) -> int:
    end = len(block) - 4 - 4 * u32_at(block, len(block) - 4)
    if end < 0:
        raise ValueError("a block is malformed")
    return end


def entries_of(block: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yield the keys and values of any block but an index's."""
    key, at, end = b"", 0, _entries_end(block)
    while at < end:
        shared, at = varint_at(block, at)
        further, at = varint_at(block, at)
        size, at = varint_at(block, at)
        if shared > len(key) or at + further + size > end:
            raise ValueError("a block is malformed")
        key = key[:shared] + block[at : at + further]
        at += further + size
        yield key, block[at - size : at]


class Index:
    """A block of an index whose keys share nothing. Each is a *bound*: a block's last key, or one before the next."""

    __slots__ = ("_block", "_offsets_at", "count")

    def __init__(self, block: bytes) -> None:
        self._block = block
        self._offsets_at = _entries_end(block)
        self.count = u32_at(block, len(block) - 4) if self._offsets_at else 0

    def find(self, key: bytes) -> int:
        """Return the place of the first block whose bound isn't before a key."""
        low, high = 0, self.count
        while low < high:
            middle = (low + high) // 2
            if self.entry(middle)[0] < key:
                low = middle + 1
            else:
                high = middle
        return low

    def bounds_between(self, start: bytes, end: bytes) -> list[bytes]:
        block, first = self._block, self.find(start + b"\x00")
        found: list[bytes] = []
        for offset in struct.unpack_from(
            f"<{max(self.find(end) - first, 0)}I", block, self._offsets_at + 4 * first
        ):
            size, at = varint_at(block, offset + 1)
            found.append(block[at : at + size])
        return found

    def entry(self, place: int) -> tuple[bytes, Handle]:
        """Return a block's bound and handle."""
        block, offset_at = self._block, self._offsets_at + 4 * place
        size, at = varint_at(block, u32_at(block, offset_at) + 1)
        handle, end = handle_at(block, at + size)
        if end != (u32_at(block, offset_at + 4) if place + 1 < self.count else self._offsets_at):
            raise ValueError("an index's keys share bytes")
        return block[at : at + size], handle
