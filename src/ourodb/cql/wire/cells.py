"""Turns the rows of a CQL result into columns, and sums cells. ``cells.c`` does the same without a call for each.

A page *in columns* has the bytes of its rows in another order: for each column the lengths of all its cells, and then
their values without gaps. So one row is a page in columns as it stands.
"""

from __future__ import annotations

import struct
from array import array
from collections.abc import Sequence
from itertools import accumulate, groupby
from operator import itemgetter
from typing import Final

_from_bytes: Final = int.from_bytes
_MISFIT: Final = "the bytes aren't that many rows"


def transposed(body: bytes, rows: int, width: int, /) -> bytes:
    """Return the rows of a RESULT in ``width`` columns. Raises ValueError if the body is longer or shorter."""
    if rows < 0 or width < 1 or rows * width > len(body) // 4:
        raise ValueError(_MISFIT)
    lengths: list[bytes] = []
    cells: list[bytes] = []
    at = 0
    for _ in range(rows * width):
        start = at + 4
        lengths.append(body[at:start])
        at = start + max(_from_bytes(lengths[-1], signed=True), 0)
        cells.append(body[start:at])
    if at != len(body):
        raise ValueError(_MISFIT)
    return b"".join([b"".join(lengths[place::width] + cells[place::width]) for place in range(width)])


def gathered(pages: Sequence[tuple[int, bytes]], width: int, /) -> list[tuple[bytes, bytes]]:
    """Join pages in columns, each after its number of rows. Raises ValueError if one is longer or shorter.

    Returns:
        Each column's lengths, as 32-bit numbers in this machine's byte order and negative for null, and its values.
    """
    columns = [(array("i"), bytearray()) for _ in range(width)]
    for rows, body in pages:
        at = 0
        for lengths, values in columns:
            start = at + 4 * rows
            if not at <= start <= len(body):
                raise ValueError(_MISFIT)
            own = struct.unpack_from(f">{rows}i", body, at)
            at = start + sum([length for length in own if length > 0])
            lengths.extend(own)
            values.extend(body[start:at])
        if at != len(body):
            raise ValueError(_MISFIT)
    return [(lengths.tobytes(), bytes(values)) for lengths, values in columns]


def listed(lengths: bytes, data: bytes, /) -> list[bytes | None]:
    """Return the cells of a column as ``gathered`` has it. Raises ValueError if the lengths don't fit the data."""
    sizes = array("i", lengths)
    ends = list(accumulate([max(0, size) for size in sizes], initial=0))
    if ends[-1] != len(data):
        raise ValueError(_MISFIT)
    return [None if size < 0 else data[end - size : end] for size, end in zip(sizes, ends[1:], strict=True)]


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
