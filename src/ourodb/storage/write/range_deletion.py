"""Deletes ranges of keys, and tells the reads that were under way."""

from __future__ import annotations

from ourodb.base.ports import Store
from ourodb.errors import OuroError


class Cleared:
    """The ranges of a table that were deleted since some moment: a list that grows at its empty end.

    A read that spans loop passes takes that end (``TableUse.cleared``) when it is admitted, and asks it once it has
    read. The table holds only the end, so what no read needs is freed.
    """

    def __init__(self) -> None:
        self._next: tuple[bytes, bytes | None, Cleared] | None = None

    def add(self, start: bytes, end: bytes | None) -> Cleared:
        """Append the positions [start, end), and return the new end of the list."""
        self._next = start, end, Cleared()
        return self._next[2]

    def meets(self, start: bytes, end: bytes | None) -> bool:
        """Whether any of the positions [start, end) was deleted. An end of None is the end of the table."""
        later = self
        while later._next is not None:
            low, high, later = later._next
            if (high is None or start < high) and (end is None or low < end):
                return True
        return False


def is_empty(store: Store, family: int, start: bytes, end: bytes) -> bool:
    """Whether there is no key in [start, end). What is damaged isn't empty."""
    try:
        return next(store.scan(family, start, end), None) is None
    except OuroError:
        return False


class RangeDeletion:
    """Ranges to delete together. All are checked first, because each range deletion slows the engine's next scan."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._found: list[tuple[int, bytes, bytes]] = []

    def add(self, family: int, start: bytes, end: bytes) -> None:
        """Add [start, end) unless it is empty: a range tombstone slows every read near it."""
        if not is_empty(self._store, family, start, end):
            self._found.append((family, start, end))

    def carry_out(self) -> None:
        """Delete the added ranges. Nothing may be written to them between ``add`` and this call."""
        found, self._found = self._found, []
        for family, start, end in found:
            self._store.delete_range(family, start, end)
