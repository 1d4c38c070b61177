"""Cuts the rows of a CQL result into columns. ``columns.c`` does the same without an object for each cell."""

from __future__ import annotations

import struct
from array import array
from typing import Final

_length_at: Final = struct.Struct(">i").unpack_from
_MISFIT: Final = "the bytes aren't that many rows"


def cut(body: bytes, rows: int, width: int, /) -> list[tuple[bytes, bytes]]:
    """Return for each column the lengths of its cells, and their bytes without gaps.

    The lengths are 32-bit numbers in this machine's byte order; that of a null is negative.

    Args:
        body: the rows as a RESULT has them: each cell is a length and that many bytes.
        width: the number of columns.
    Raises:
        ValueError: the body is longer or shorter than these rows.
    """
    if rows < 0 or width < 1 or rows * width > len(body) // 4:
        raise ValueError(_MISFIT)
    lengths: list[int] = []
    cells: list[bytes] = []
    length_at, at = _length_at, 0
    try:
        for _ in range(rows * width):
            (length,) = length_at(body, at)
            lengths.append(length)
            start = at + 4
            at = start + length if length > 0 else start
            cells.append(body[start:at])
    except struct.error:
        raise ValueError(_MISFIT) from None
    if at != len(body):
        raise ValueError(_MISFIT)
    return [
        (array("i", lengths[place::width]).tobytes(), b"".join(cells[place::width])) for place in range(width)
    ]
