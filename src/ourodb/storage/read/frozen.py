"""In-memory snapshots of the store, so that all requests of one read see the same rows and index entries.

A read by index or of a view asks replicas first for names and then for rows. Its requests carry one number, the
*reading*. A replica that sees a new number freezes its store, and serves all requests with that number from that
snapshot (``Readings``). The number is sent in the field for the time of AS OF, and is greater than any time.

Most reads of slices take one chunk. So their first request only offers a number, and a replica keeps a snapshot under
it if it ends the chunk early (``query.coordinator.isolation``).

A RocksDB iterator sees the state at its creation, wherever it seeks later. One iterator serves all scans of a family; a
scan that finds it moved by another seeks back. (The Python binding has snapshots too, but their iterators see the
present.)
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final

from ourodb.base.ports import FrozenStore, Pairs, Store, value_of
from ourodb.errors import StoreError
from ourodb.storage.engine.memory import overlaid

FIRST_READING: Final = 1 << 62
"""Readings have numbers from here on; moments, in microseconds, are smaller."""
CONTINUED: Final = 1 << 63
"""Added to the number of a reading whose snapshot the replica has to have already."""
READINGS_MAX: Final = 1_024
"""The most snapshots that a node keeps."""

Written = Mapping[int, Mapping[bytes, bytes | None]]
"""Pending writes by family and key; None: deleted."""
Iterate = Callable[[Any, bytes, bytes, bool], Pairs]
"""Given an iterator, the bounds and whether in reverse: seeks, and yields pairs until the engine has no more."""


class FrozenEngine:
    """Implements ``ports.FrozenStore`` on iterators of the engine."""

    def __init__(self, iterators: Mapping[int, Any], waiting: Written, pairs: Iterate) -> None:
        """
        Args:
            iterators: one for each family, without bounds.
            waiting: the writes that weren't in the engine yet.
        """
        self._iterators = dict(iterators)
        self._waiting = waiting
        self._pairs = pairs
        self._turns = dict.fromkeys(iterators, 0)
        """Grows whenever a scan moves the iterator of a family to another place."""

    def get(self, family: int, key: bytes) -> bytes | None:
        return value_of(self, family, key)

    def scan(self, family: int, start: bytes, end: bytes, *, reverse: bool = False) -> Pairs:
        stored = self._stored(family, start, end, reverse)
        return overlaid(stored, self._waiting.get(family, {}), start, end, reverse)

    def let_go(self) -> None:
        """Release the iterators when the engine closes: it holds its folder as long as any exists."""
        self._iterators.clear()

    def _stored(self, family: int, start: bytes, end: bytes, reverse: bool) -> Pairs:
        while family in self._iterators:
            turn = self._turns[family] = self._turns[family] + 1
            for key, value in self._pairs(self._iterators[family], start, end, reverse):
                if key >= end:
                    return
                yield key, value
                if self._turns[family] != turn:
                    start, end = (start, key) if reverse else (key + b"\x00", end)
                    break
            else:
                return
        raise StoreError("the store is closed")


class Readings:
    """One node's snapshots, by the number of their reading."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._fresh: dict[int, FrozenStore] = {}
        """The snapshots used since the last ``age``, most recent last."""
        self._aged: dict[int, FrozenStore] = {}

    def of(self, number: int) -> FrozenStore:
        """Return a reading's snapshot; take one if the reading is new."""
        found = self._fresh.pop(number, None) or self._aged.pop(number, None) or self._store.frozen()
        self._fresh[number] = found
        if len(self._fresh) > READINGS_MAX:
            del self._fresh[next(iter(self._fresh))]
        return found

    def kept(self, number: int) -> FrozenStore | None:
        """Return a reading's snapshot, if there is one."""
        return self.of(number) if number in self._fresh or number in self._aged else None

    def age(self) -> None:
        """Drop the snapshots that weren't used since the previous call. Called every two seconds."""
        self._aged, self._fresh = self._fresh, {}
