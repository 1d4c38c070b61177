"""Holds a batch's cells of one column in two buffers, which numpy converts and filters without an object for each."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from ourodb.cql.wire.cells import listed
from ourodb.errors import InvalidRequest

Flags = NDArray[np.bool_]
Numbers = NDArray[np.int64]

WHOLE: Final = {
    "tinyint": "i1",
    "smallint": ">i2",
    "int": ">i4",
    "bigint": ">i8",
    "counter": ">i8",
    "timestamp": ">i8",
    "time": ">i8",
    "date": ">u4",
}
"""The CQL types whose values are whole numbers of one size, and numpy's names for their encodings."""
STRINGS: Final = ("text", "ascii", "blob")
"""The types whose empty value isn't null in SQL."""
ORDERED: Final = (*(name for name in WHOLE if name != "counter"), *STRINGS)
"""The types whose values CQL and SQL sort alike, and call equal only where their bytes are."""
OFFSET_MAX: Final = (1 << 31) - 1
"""Arrow's offsets have 32 bits."""


def offsets_of(sizes: Sequence[int] | NDArray[np.int32]) -> NDArray[np.int32]:
    """Where each of these starts, and where the last one ends. Raises InvalidRequest if that is too far for Arrow."""
    found = np.zeros(len(sizes) + 1, np.int64)
    np.cumsum(sizes, dtype=np.int64, out=found[1:])
    if found[-1] > OFFSET_MAX:
        raise InvalidRequest(
            "A column has 2 GiB or more in one piece, which joins don't take: read fewer rows"
        )
    return found.astype(np.int32)


class Cells:
    """Cells in CQL's encoding.

    Attributes:
        lengths: of each cell; negative for a null.
        data: the bytes of all cells.
    """

    __slots__ = ("data", "lengths")

    def __init__(self, lengths: bytes, data: bytes) -> None:
        """Take a column as ``gathered`` returns it."""
        self.lengths = np.frombuffer(lengths, np.int32)
        self.data = data

    @staticmethod
    def of(cells: Sequence[bytes | None]) -> Cells:
        """Gather single cells."""
        lengths = np.array([-1 if cell is None else len(cell) for cell in cells], np.int32)
        return Cells(lengths.tobytes(), b"".join(filter(None, cells)))

    def __len__(self) -> int:
        return len(self.lengths)

    @property
    def wire_bytes(self) -> int:
        """What the cells take in a result."""
        return self.lengths.nbytes + len(self.data)

    def offsets(self) -> NDArray[np.int32]:
        """``offsets_of`` the cells in ``data``."""
        return offsets_of(np.maximum(self.lengths, 0))

    def listed(self) -> list[bytes | None]:
        """The cells one by one."""
        return listed(self.lengths.tobytes(), self.data)

    def distinct(self) -> set[bytes]:
        """The values that the cells have; null is none."""
        words = self._as_words()
        if words is None:
            return {cell for cell in set(self.listed()) if cell is not None}
        words = np.sort(words)
        firsts = np.append(words[:1], words[1:][words[1:] != words[:-1]])
        return set(firsts.view(f"V{words.itemsize}").tolist())

    def where(self, kept: Flags) -> Cells:
        """The cells whose flags are set."""
        if kept.all():
            return self
        data = self._as_words()
        if data is None:
            data = np.frombuffer(self.data, np.uint8)[np.repeat(kept, np.maximum(self.lengths, 0))]
        else:
            data = data.compress(kept)
        return Cells(self.lengths.compress(kept).tobytes(), data.tobytes())

    def _as_words(self) -> NDArray[Any] | None:
        """One number for each cell, if all have the same size and a machine has numbers of that size."""
        size = self.lengths.max(initial=0)
        return (
            np.frombuffer(self.data, f"u{size}")
            if size in (1, 2, 4, 8) and self.lengths.min() == size
            else None
        )

    def fixed(self, encoding: str) -> NDArray[Any]:
        """Values of one size, in this machine's byte order; zero for nulls and empty cells."""
        values = np.frombuffer(self.data, encoding)
        found = np.zeros(len(self), values.dtype.newbyteorder("="))
        found[slice(None) if len(values) == len(self) else self.lengths > 0] = values
        return found

    def scales(self) -> Numbers:
        """The scales of decimals; zero for nulls and empty cells."""
        return np.where(self.lengths > 0, self._after(0) >> 32, 0)

    def varints(self, skipped: int) -> Numbers | None:
        """The numbers that follow the first ``skipped`` bytes of each cell; None if one has more than eight bytes."""
        sizes = self.lengths - skipped
        if sizes.max(initial=0) > 8:
            return None
        return np.where(sizes > 0, self._after(skipped) >> (64 - 8 * np.maximum(sizes, 1)), 0)

    def _after(self, skipped: int) -> Numbers:
        """The eight bytes after the first ``skipped`` of each cell, as a number; they may reach past the cell."""
        padded = self.data + bytes(skipped + 8)
        at_each_byte: NDArray[Any] = np.ndarray((len(self.data) + 1,), ">i8", padded, skipped, (1,))
        numbers: Numbers = at_each_byte[self.offsets()[:-1]].astype(np.int64)
        return numbers
