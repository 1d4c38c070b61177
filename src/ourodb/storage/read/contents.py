"""Counts a table's live rows, expiring rows and tombstones; a large table is sampled.

``count_first`` scans the first keys of a table. ``sample`` scans short runs spread over it, to estimate the
proportions.

Tombstones are counted as reads count them (``storage.read.tombstones``): each deleted or expired cell or element, each
deleted row without such a cell, and each range. Partition deletions count too, though they cost reads nothing. Data
that these shadow isn't counted.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import groupby
from typing import Final

from ourodb.base import limits
from ourodb.base.ports import Store
from ourodb.base.time_slices import SlicedWork
from ourodb.storage.engine.families import DATA
from ourodb.storage.records.keys import ELEMENT_MARK, RANGE_TOMBSTONE, ROW, STATIC_ELEMENT, TableKeys
from ourodb.storage.records.range_tombstones import Fragment, RangeCursor
from ourodb.storage.records.record import (
    COMPLEX_DELETION,
    EXPIRING,
    NEVER,
    TOMBSTONE,
    Cell,
    decode_element,
    decode_header,
    decode_range,
    decode_row,
    greatest_timestamp,
    is_plain,
)
from ourodb.storage.rows import TableRows

RUNS_MAX: Final = 64
"""The most runs in a sample."""
RUN_KEYS_MIN: Final = 16


class Contents:
    """The counts for some keys of a table.

    Attributes:
        keys, bytes: stored.
        rows: live rows.
        expiring: live rows that have a TTL or a cell with one.
        tombstones: see the module's docstring.
        due: tombstones that the purge may remove once all replicas have them.
    """

    __slots__ = ("bytes", "due", "expiring", "keys", "rows", "tombstones")

    def __init__(self) -> None:
        self.keys = self.bytes = self.rows = self.expiring = self.tombstones = self.due = 0

    def of(self, size: int) -> Contents:
        """Scale the counts to ``size`` bytes."""
        found = Contents()
        for name in self.__slots__:
            setattr(found, name, round(getattr(self, name) * size / max(self.bytes, 1)))
        return found


def count_first(rows: TableRows, now_s: int, keys_max: int) -> SlicedWork[tuple[Contents, bool]]:
    """Count the first keys of a table; also return whether these were all."""
    found = Contents()
    is_all = yield from _run(rows, rows.keys.incarnation, now_s, keys_max, found)
    return found, is_all


def sample(rows: TableRows, starts: Iterable[bytes], now_s: int, keys_max: int) -> SlicedWork[Contents]:
    """Count runs of keys spread over a table.

    Args:
        starts: further keys at which runs may start: the first keys of data files, which are of similar size.
    """
    store, keys = rows.store, rows.keys
    count = min(RUNS_MAX, max(keys_max // RUN_KEYS_MIN, 1))
    first, last = _ends(store, keys.incarnation, keys.end)
    among = sorted([*_between(first, last, count), *(start for start in starts if first < start <= last)])
    chosen = [among[number * len(among) // count] for number in range(count)]
    yield count
    found = Contents()
    for partition, run in groupby(chosen, lambda start: _partition_from(store, keys, start)):
        # Where partitions are few and large, several begin in the same one.
        runs = [*run]
        if len(runs) > 1 and partition:
            runs = _between(*_ends(store, partition, partition + b"\xff"), len(runs))
        for start in runs:
            yield from _run(rows, start, now_s, keys_max // count, found)
    return found


def _partition_from(store: Store, keys: TableKeys, start: bytes) -> bytes:
    """Return the key prefix of the first partition at or after ``start``."""
    first, _ = next(store.scan(DATA, start, keys.end), (b"", b""))
    return first[: keys.position_end(first)] if first else b""


def _ends(store: Store, start: bytes, end: bytes) -> tuple[bytes, bytes]:
    """The first and the last key in [start, end)."""
    first, _ = next(store.scan(DATA, start, end), (start, b""))
    last, _ = next(store.scan(DATA, start, end, reverse=True), (start, b""))
    return first, last


def _between(first: bytes, last: bytes, count: int) -> list[bytes]:
    """Return ``count`` keys from ``first`` towards ``last``, evenly spaced by their bytes."""
    pairs = enumerate(zip(first, last, strict=False))
    same = next((at for at, (low, high) in pairs if low != high), len(first))
    begin, end = (int.from_bytes(key[same : same + 8].ljust(8, b"\0"), "big") for key in (first, last))
    return [
        first[:same] + (begin + number * (end - begin) // count).to_bytes(8, "big") for number in range(count)
    ]


def _run(of: TableRows, start: bytes, now_s: int, keys_max: int, found: Contents) -> SlicedWork[bool]:
    """Count the keys from ``start`` on; return whether the table ended within ``keys_max``."""
    keys, has_elements = of.keys, of.is_multicell
    partition, size, row = b"", 0, b""
    rows = _Rows(found, now_s, of.use.purged_after_s)
    for count, (key, record) in enumerate(of.store.scan(DATA, start, keys.end), 1):
        if count > keys_max:
            rows.end()
            return False
        if not partition or not key.startswith(partition):
            rows.end()
            rows.enter_partition()
            size = keys.position_end(key)
            partition, row = key[:size], b""
            found.bytes += size
        found.keys += 1
        found.bytes += len(key) - size + len(record)
        if key[size] != ROW:
            rows.above(key[size], key[size + 1 :], record)
        elif row and has_elements and key.startswith(row) and key[len(row)] == ELEMENT_MARK:
            rows.cell(decode_element(record)[0])
        else:
            rows.end()
            row = key[: keys.clustering_end(key, size + 1)] if has_elements else key
            rows.begin(row[size + 1 :])
            if row == key:
                rows.record(record)
            else:
                rows.cell(decode_element(record)[0])
        if count % limits.STEP_UNITS == 0:
            yield limits.STEP_UNITS
    rows.end()
    yield 1
    return True


class _Rows:
    """Counts rows, given what is stored of them in order.

    Attributes:
        found: gets the counts.
    """

    def __init__(self, found: Contents, now_s: int, purged_after_s: int) -> None:
        self.found = found
        self._now_s = now_s
        self._purged_after_s = purged_after_s
        self.enter_partition()

    def enter_partition(self) -> None:
        self._deleted = self._shadowed = NEVER
        self._ranges: list[Fragment] | RangeCursor = []
        self._is_row = self._is_live = self._expires = False
        self._tombstones = 0
        self._gone_s: int | None = None

    def above(self, kind: int, key: bytes, record: bytes) -> None:
        """Count a header, a static element or a range tombstone.

        Args:
            key: what follows the kind.
        """
        if kind == RANGE_TOMBSTONE:
            end, deletion = decode_range(record)
            if isinstance(self._ranges, list):
                self._ranges.append((key, end, deletion))
            self._add_tombstone(deletion[1])
        elif kind == STATIC_ELEMENT:
            self.cell(decode_element(record)[0])
        else:
            header = decode_header(record)
            if header.deletion is not None:
                self._deleted = self._shadowed = header.deletion[0]
                self._add_tombstone(header.deletion[1])
            if header.static is not None:
                for cell in header.static.cells.values():
                    self.cell(cell)

    def begin(self, clustering_key: bytes) -> None:
        """Start a row; its record and its elements follow."""
        self._shadowed = self._deleted
        if self._ranges:
            if isinstance(self._ranges, list):
                self._ranges = RangeCursor(self._ranges)
            self._shadowed = max(self._shadowed, self._ranges.covering(clustering_key))
        self._is_row = True
        self._is_live = self._expires = False
        self._tombstones = 0
        self._gone_s = None

    def record(self, record: bytes) -> None:
        if is_plain(record):
            self._is_live = greatest_timestamp(record) > self._shadowed
            return
        row = decode_row(record)
        if row.deletion is not None and row.deletion[0] > self._shadowed:
            self._shadowed, self._gone_s = row.deletion
        if row.marker is not None and row.marker[0] > self._shadowed:
            _, kind, expires_at, _ = row.marker
            if kind != EXPIRING or expires_at > self._now_s:
                self._is_live = True
                self._expires = kind == EXPIRING
            else:
                self._gone_s = expires_at
        for cell in row.cells.values():
            self.cell(cell)

    def cell(self, cell: Cell) -> None:
        """Count a cell of the current row, or of the static row."""
        timestamp, kind, local_time, _, _ = cell
        if timestamp <= self._shadowed or kind == COMPLEX_DELETION:
            return
        if kind == TOMBSTONE or (kind == EXPIRING and local_time <= self._now_s):
            self._tombstones += 1
            self._add_tombstone(local_time)
        else:
            self._is_live = True
            self._expires |= kind == EXPIRING

    def end(self) -> None:
        """Count the current row, which is complete."""
        if not self._is_row:
            return
        if self._is_live:
            self.found.rows += 1
            self.found.expiring += self._expires
        elif self._gone_s is not None and not self._tombstones:
            self._add_tombstone(self._gone_s)
        self._is_row = False

    def _add_tombstone(self, local_time: int) -> None:
        self.found.tombstones += 1
        self.found.due += local_time + self._purged_after_s <= self._now_s
