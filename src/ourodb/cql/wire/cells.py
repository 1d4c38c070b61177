"""Cuts the rows of a CQL result into columns, and sums cells. ``cells.c`` does the same without a call for each."""

from __future__ import annotations

import struct
from array import array
from collections.abc import Sequence
from itertools import groupby
from operator import itemgetter
from typing import Final

_length_at: Final = struct.Struct(">i").unpack_from
_from_bytes: Final = int.from_bytes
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


def listed(lengths: bytes, data: bytes, /) -> list[bytes | None]:
    """Return the cells of a column as ``cut`` gives it. Raises ValueError if the lengths don't fit the data."""
    cells: list[bytes | None] = []
    at = 0
    for length in array("i", lengths):
        if length < 0:
            cells.append(None)
        else:
            cells.append(data[at : at + length])
            at += length
    if at != len(data):
        raise ValueError(_MISFIT)
    return cells


def sums(cells: Sequence[bytes], skipped: int, /) -> dict[bytes, int]:
    """Add the signed numbers that follow the first ``skipped`` bytes of the cells, apart for each such prefix.

    A decimal's prefix is its scale; a whole number has none.

    Raises:
        ValueError: a cell is shorter than the prefix.
    """
    found: dict[bytes, int] = {}
    # Neighbours mostly have the same prefix.
    for prefix, run in groupby(cells, itemgetter(slice(skipped))):
        if len(prefix) != skipped:
            raise ValueError("a cell is shorter than its prefix")
        found[prefix] = found.get(prefix, 0) + sum([_from_bytes(cell[skipped:], signed=True) for cell in run])
    return found
