"""Compresses pieces. A *packed* piece begins with a byte: 0 if its cells follow as they are, and 1 if their size (u32,
little-endian) and a block of LZ4 follow.
"""

from __future__ import annotations

import lz4.block

from ourodb.base import limits


def packed(piece: bytes) -> bytes:
    """Compress a piece once, for all links and logs that will carry it."""
    if len(piece) < limits.COMPRESSED_PIECE_BYTES_MIN:
        return b"\0" + piece
    block: bytes = lz4.block.compress(piece, mode="fast", acceleration=limits.PIECE_ACCELERATION)
    return b"\1" + block


def unpacked(data: bytes, at: int) -> bytes:
    """Return the cells of the packed piece that fills ``data`` from an offset on."""
    piece: bytes = lz4.block.decompress(memoryview(data)[at + 1 :]) if data[at] else data[at + 1 :]
    return piece
