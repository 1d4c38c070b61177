"""Remembers the spans in which a follower has no rows, so that a feed reads the rows under a deletion once.

A queue deletes ``c < ?`` again and again, and each deletion covers all rows that the purge hasn't removed yet. Once a
feed has sent the stored rows of a span, its follower has there only the rows that the feed has sent as live, then or
since. The rest is *empty*, and a later deletion changes nothing in it. A row that is written there has its own entry.

This needs no timestamps, and forgetting is always safe: it costs a read, and deletions that come twice.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from ourodb.base import limits
from ourodb.storage.records.keys import FIRST, LAST, Slice, intersect, is_in, union

SLICE_BYTES: Final = 200
"""What Python takes for a slice besides its bounds, roughly."""


class EmptySpans:
    """The empty spans of one feed, in the partitions that had deletions last."""

    def __init__(self) -> None:
        self._slices: dict[bytes, list[Slice]] = {}
        self._size = 0

    def __bool__(self) -> bool:
        return bool(self._slices)

    def outside(self, position: bytes, slices: Sequence[Slice]) -> list[Slice]:
        """Return the parts of some slices in which the follower may have rows."""
        return _without(union(slices), self._slices.get(position, ()))

    def add(self, position: bytes, low: bytes, high: bytes) -> None:
        """Note that all stored rows of a span were sent. ``fill`` has to follow for the live ones."""
        self._set(position, union([*self._slices.get(position, ()), (low, high)]))

    def fill(self, position: bytes, key: bytes) -> None:
        """Note that a live row was sent."""
        slices = self._slices.get(position)
        if slices and is_in(slices, key):
            self._set(position, _without(slices, ((key, key + LAST),)))

    def _set(self, position: bytes, slices: list[Slice]) -> None:
        self._forget(position)
        # The dead rows of a queue are at one end.
        half = limits.FEED_VACANT_SPANS_MAX // 2
        del slices[half:-half]
        if slices:
            self._slices[position] = slices
            self._size += _size(position, slices)
        while self._size > limits.FEED_VACANT_BYTES_MAX:
            self._forget(next(iter(self._slices)))

    def _forget(self, position: bytes) -> None:
        self._size -= _size(position, self._slices.pop(position, ()))


def _without(slices: Sequence[Slice], others: Sequence[Slice]) -> list[Slice]:
    bounds = [FIRST, *(bound for each in others for bound in each), LAST]
    return intersect(slices, list(zip(bounds[::2], bounds[1::2], strict=True)))


def _size(position: bytes, slices: Sequence[Slice]) -> int:
    return sum([SLICE_BYTES + len(position) + len(low) + len(high) for low, high in slices])
