"""Records which positions of a table repair has compared among their replicas, and as of when.

A *mark* on the positions [start, end) states that everything that reached any replica before ``since_s`` is on all of
them. The purge keeps tombstones that arrived later (``storage.purge.purge``).

A table's marks never overlap: a new one replaces the parts of older ones that it covers. So the mark for a position is
the last that begins at or before it.

Marks live only in the store whose rows they describe. The rows are fsynced before a mark is written, and marks are
deleted before a range is emptied. So no crash or lost batch leaves a mark that claims more than the rows hold.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator

from ourodb.base.ports import Store, Write
from ourodb.errors import OuroError
from ourodb.storage.engine.families import COMPARED, METADATA
from ourodb.storage.write.range_deletion import RangeDeletion

Mark = tuple[bytes, bytes | None, int]
"""(start, end, since_s): the positions [start, end) as of a second; an end of None is the end of the table."""

_INCARNATION = struct.Struct(">I")
_VALUE = struct.Struct(">Q?")
"""since_s; whether an end follows."""


class Compared:
    """The marks of all tables of a store."""

    def __init__(self, store: Store, prefix: bytes = COMPARED) -> None:
        """
        Args:
            prefix: of their keys in METADATA.
        """
        self._store = store
        self._prefix = prefix

    def note(self, incarnation: int, start: bytes, end: bytes | None, since_s: int) -> None:
        """Record that [start, end) was compared as of ``since_s``. The caller has fsynced the store since.

        This replaces earlier marks even if their time is later, since a clock may have been ahead.

        Raises:
            OuroError: the store takes no writes now.
        """
        prefix, _ = self._keys(incarnation)
        gone = [
            (METADATA, prefix + mark_start, None)
            for mark_start, _, _ in self._overlapping(incarnation, start, end)
            if mark_start >= start
        ]
        self._store.apply(
            [*gone, *self._outside(incarnation, start, end), _write(prefix, (start, end, since_s))]
        )

    def forget(self, clearing: RangeDeletion, incarnation: int, start: bytes, end: bytes | None) -> None:
        """Add the marks of [start, end) to ``clearing``, so that they are deleted before the rows."""
        prefix, table_end = self._keys(incarnation)
        first = next(self._overlapping(incarnation, start, end), None)
        if first is None:
            return
        begin = start
        try:
            self._store.apply(self._outside(incarnation, start, end))
        except OuroError:
            # A failed store takes only deletions, so the overlapping marks are deleted entirely.
            begin = min(start, first[0])
        clearing.add(METADATA, prefix + begin, table_end if end is None else prefix + end)

    def _outside(self, incarnation: int, start: bytes, end: bytes | None) -> list[Write]:
        """Return the writes that keep the parts of overlapping marks that lie outside [start, end)."""
        prefix, _ = self._keys(incarnation)
        writes = []
        for mark_start, mark_end, since_s in self._overlapping(incarnation, start, end):
            if mark_start < start:
                writes.append(_write(prefix, (mark_start, start, since_s)))
            if end is not None and (mark_end is None or mark_end > end):
                writes.append(_write(prefix, (end, mark_end, since_s)))
        return writes

    def forget_table(self, incarnation: int) -> None:
        """Delete all marks of a table that is gone, or whose marks are void."""
        self._store.delete_range(METADATA, *self._keys(incarnation))

    def since(self, incarnation: int, position: bytes) -> int:
        """The second as of which a position was compared last; 0: it never was. Costs a seek.

        Raises:
            StoreError: the marks can't be read.
        """
        mark = self._last(incarnation, position + b"\x00")
        return 0 if mark is None or (mark[1] is not None and mark[1] <= position) else mark[2]

    def of(self, incarnation: int) -> Iterator[Mark]:
        """The marks of a table, in order.

        Raises:
            StoreError: while iterating; they can't be read.
        """
        return map(self._mark, self._store.scan(METADATA, *self._keys(incarnation)))

    def latest(self, incarnation: int) -> int:
        """The greatest ``since`` of a table; 0: none of it was ever compared. Reads all its marks.

        Raises:
            StoreError: the marks can't be read.
        """
        return max([since_s for _, _, since_s in self.of(incarnation)], default=0)

    def _last(self, incarnation: int, before: bytes) -> Mark | None:
        """The last mark that begins before a position."""
        prefix, _ = self._keys(incarnation)
        found = next(self._store.scan(METADATA, prefix, prefix + before, reverse=True), None)
        return None if found is None else self._mark(found)

    def _overlapping(self, incarnation: int, start: bytes, end: bytes | None) -> Iterator[Mark]:
        """Yield the marks that overlap [start, end), in order."""
        before = self._last(incarnation, start)
        if before is not None and (before[1] is None or before[1] > start):
            yield before
        prefix, table_end = self._keys(incarnation)
        yield from map(
            self._mark, self._store.scan(METADATA, prefix + start, table_end if end is None else prefix + end)
        )

    def first_before(
        self, incarnation: int, start: bytes, end: bytes | None, since_s: int, now_s: int
    ) -> tuple[bytes, bytes | None] | None:
        """Return the first run in [start, end) that wasn't compared as of ``since_s`` or later; None if there is none.
        Marks with a future time are ignored.

        Raises:
            StoreError: the marks can't be read.
        """
        at: bytes | None = start
        for mark_start, mark_end, mark_since_s in self._overlapping(incarnation, start, end):
            if not since_s <= mark_since_s <= now_s:
                continue
            if at is not None and at < mark_start:
                return at, mark_start
            at = mark_end
        return None if at is None or (end is not None and at >= end) else (at, end)

    def least_since(self, incarnation: int, start: bytes, end: bytes | None) -> int:
        """The least ``since`` of all positions in [start, end).

        Raises:
            StoreError: the marks can't be read.
        """
        at: bytes | None = start
        least = 0
        for mark_start, mark_end, since_s in self._overlapping(incarnation, start, end):
            if at is None or mark_start > at:
                return 0
            at, least = mark_end, min(least or since_s, since_s)
        return least if at is None or (end is not None and at >= end) else 0

    def _keys(self, incarnation: int) -> tuple[bytes, bytes]:
        """Return the bounds of the keys of a table's marks."""
        prefix = self._prefix
        return prefix + _INCARNATION.pack(incarnation), prefix + _INCARNATION.pack(incarnation + 1)

    def _mark(self, stored: tuple[bytes, bytes]) -> Mark:
        key, value = stored
        since_s, has_end = _VALUE.unpack_from(value)
        position = key[len(self._prefix) + _INCARNATION.size :]
        return position, value[_VALUE.size :] if has_end else None, since_s


def _write(prefix: bytes, mark: Mark) -> Write:
    start, end, since_s = mark
    return METADATA, prefix + start, _VALUE.pack(since_s, end is not None) + (end or b"")
