"""Reads a request's values in one step if an earlier request had the same sizes; for ``recipe.py``, where no C runs.

Most columns have fixed sizes, so a statement's requests of one length mostly have one *layout*.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Sequence
from typing import Any, Final, TypeAlias

from ourodb.cql.wire.primitives import Value
from ourodb.cql.wire.requests import read_values

COUNTS: Final = range(3, 65)
"""Fewer values gain nothing, and the layouts of more take much memory."""
LAYOUTS_MAX: Final = 256
MISSES_PER_LAYOUT: Final = 32
"""Only one of so many misses makes a layout, since sizes may never repeat."""

Layout: TypeAlias = tuple[Callable[[bytes, int], tuple[Any, ...]], tuple[int, ...], int]
"""(what unpacks each size and its value, the sizes, the bytes of all)"""


class Layouts:
    """Those of all statements."""

    __slots__ = ("_known", "_misses")

    def __init__(self) -> None:
        self._known: dict[tuple[int, int], Layout] = {}
        """By the number of values, and the bytes from the first to the end of the body."""
        self._misses = 0

    def read_values(self, version: int, body: bytes, offset: int, count: int) -> tuple[Sequence[Value], int]:
        """As ``requests.read_values``, for ``COUNTS``."""
        key = count, len(body) - offset
        if layout := self._known.get(key):
            found = layout[0](body, offset)
            if found[::2] == layout[1]:
                return found[1::2], offset + layout[2]
        values, end = read_values(version, body, offset, count)
        self._misses += 1
        if self._misses % MISSES_PER_LAYOUT == 0 and end <= len(body):
            self._learn(key, tuple([len(value) for value in values if isinstance(value, bytes)]))
        return values, end

    def _learn(self, key: tuple[int, int], sizes: tuple[int, ...]) -> None:
        if len(sizes) < key[0]:
            return
        if len(self._known) == LAYOUTS_MAX:
            self._known.clear()
        layout = struct.Struct(">" + "i%ds" * len(sizes) % sizes)
        self._known[key] = layout.unpack_from, sizes, layout.size
