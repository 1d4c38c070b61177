"""Writes the entries of one index for the next stretch of a table's records.

The records come from one scan, so the engine reads ahead. Their entries are written in order, which halves what they
cost the engine's memtable. Both take many time slices, and writes change the records meanwhile. Such a write adds its
own entries, but those that it deletes must not come back. So ``TableIndexes.withdrawn`` collects them, and the backfill
compares them with the current records: the store may have refused that write.
"""

from __future__ import annotations

from contextlib import suppress
from heapq import merge
from itertools import islice

from ourodb.base import limits
from ourodb.base.ports import Pairs
from ourodb.base.time_slices import SlicedWork
from ourodb.errors import Overloaded
from ourodb.storage.engine.families import DATA
from ourodb.storage.indexes.entries import NOTHING, TableIndexes
from ourodb.storage.indexes.verifier import is_stale
from ourodb.storage.rows import TableRows


class Backfill:
    """One stretch of a build.

    Attributes:
        cursor: the records before this key are read; None once all are.
        withdrawn: the caller enters this set in ``TableIndexes.withdrawn`` while it takes the steps.
    """

    def __init__(self, rows: TableRows, indexes: TableIndexes, index: int, start: bytes) -> None:
        self.cursor: bytes | None = start
        self.withdrawn: set[bytes] = set()
        self._rows = rows
        self._index = index
        self._alone = indexes.only(index)
        self._start = start
        self._runs: list[list[bytes]] = [[]]
        """The entries; all runs but the last are sorted."""
        self._room = limits.BACKFILL_BYTES_MAX

    def steps(self) -> SlicedWork[None]:
        """Read the stretch, and write its entries."""
        rows = self._rows
        pairs = rows.store.scan(DATA, self._start, rows.keys.end)
        # A graph learns each vector as it is read, so only the first step of a scan is recent enough.
        for _ in range(limits.BACKFILL_STEPS_MAX if self._alone.graph(self._index) is None else 1):
            yield self._read(pairs)
            if self.cursor is None or self._room <= 0:
                break
        self._runs[-1].sort()
        ordered = merge(*self._runs)
        while entries := list(islice(ordered, limits.BACKFILL_BATCH_ENTRIES)):
            self._write(entries)
            yield len(entries)

    def _read(self, pairs: Pairs) -> int:
        """Gather the entries of some records, and return the number of these records."""
        alone, run, position_end = self._alone, self._runs[-1], self._rows.keys.position_end
        count, size = 0, len(self._rows.use.incarnation)
        self.cursor = None
        for key, record in pairs:
            at = position_end(key)
            position, suffix = key[size:at], key[at:]
            alone.learn(position, suffix, record)
            for entry in alone.all_of(position, suffix, record):
                run.append(entry)
                self._room -= len(entry)
            count += 1
            if count == limits.STEP_UNITS or self._room <= 0:
                self.cursor = key + b"\x00"
                break
        if len(run) >= limits.BACKFILL_RUN_ENTRIES:
            run.sort()
            self._runs.append([])
        return count

    def _write(self, entries: list[bytes]) -> None:
        rows = self._rows
        rows.store.apply(
            [
                (DATA, entry, NOTHING)
                for entry in entries
                if entry not in self.withdrawn or not is_stale(rows.store, rows, self._index, entry)
            ]
        )
        # Only requests end a pass with ``settle``. The caller learns of a refusal from ``Rows.batches_lost``.
        with suppress(Overloaded):
            rows.store.settle()
