"""Deletes ranges of keys, and skips those that are empty."""

from __future__ import annotations

from ourodb.errors import OuroError
from ourodb.ports import Store


def is_empty(store: Store, family: int, start: bytes, end: bytes) -> bool:
    """Whether there is no key in [start, end). What is damaged isn't empty."""
    try:
        return next(store.scan(family, start, end), None) is None
    except OuroError:
        return False


class Clearing:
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
