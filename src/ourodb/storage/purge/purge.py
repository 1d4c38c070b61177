"""Removes expired data, shadowed data and tombstones past gc grace, without changing the result of any read.

The EXPIRY index (``storage.purge.expiry``) names the partitions that have something due, and only those are visited. A
visit scans the partition's keys once, in slices. Each slice rereads the deletions above the rows, then reads and
rewrites without a pause, so no write is lost. If a partition can't be read, or the store lost an earlier slice's
writes, its entry stays for the next run.

- An expired cell, marker or element loses its value, and stays for gc grace after its expiry to shadow older data
  elsewhere. Cassandra turns it into a tombstone; here it keeps its kind, so that a tie with a late write is decided as
  before.
- A tombstone is purged gc grace after it arrived at this node.
- Where replicas are compared (``cql.schema.tombstone_gc``), nothing that shadows is purged before all of them have it.
  A tombstone stays until a comparison (``storage.purge.compared``) that began after its arrival has ended, and until no
  older write, such as a hint, can be in flight. For expired data the expiry counts, and the comparison has to begin
  when no such write is left. What is held back is revisited once a day.
- A deletion of a row, collection, range or partition goes likewise, but only after the local data that it shadows: for
  ranges and partitions at the end of a visit during which nothing else wrote to the partition.

Where old values are kept (``storage.write.past``), all this is judged as of the earliest time that a read can ask for:
data that expired since then stays, and so does data that only later deletions shadow. A deletion also stays while a
read may ask for old values that it shadows.

A feed learns which rows a deletion of a range or partition hit from those that are still stored under it. So the purge
names each such row that it changes in the index of changes (``storage.changes.entries``).

What remains gets an index entry for its next due hour, in the batch that removes the old entry.

Source: Cassandra's purging (``DeletionPurger``, CASSANDRA-14592), without its compaction: there is one store, so no
older data can hide in another file.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Callable, Generator, Iterator, Mapping
from itertools import islice
from typing import Final

import structlog

from ourodb.base import limits
from ourodb.base.ports import MICROS, Later, Store, Write, value_of
from ourodb.cql.schema.tombstone_gc import DISABLED, REPAIR
from ourodb.errors import StoreError
from ourodb.storage.engine.families import DATA, EXPIRY
from ourodb.storage.engine.reserve import apply_with_reserve
from ourodb.storage.purge.expiry import FAR, HOUR_S, due_since_s, entry, hour_key
from ourodb.storage.read.resolve import EVER
from ourodb.storage.read.row import PAUSE, Pause
from ourodb.storage.records.key_values import AFTER_PREFIX
from ourodb.storage.records.keys import (
    ELEMENT_MARK_BYTE,
    FIRST,
    HEADER_BYTE,
    LAST,
    RANGE_TOMBSTONE_BYTE,
    ROW,
    ROW_BYTE,
    ROW_END_BYTE,
    STATIC_ELEMENT_BYTE,
)
from ourodb.storage.records.merge import complex_deletions_of, counted_after
from ourodb.storage.records.pieces import positions_in
from ourodb.storage.records.range_tombstones import RangeCursor, overlapping
from ourodb.storage.records.record import (
    COMPLEX_DELETION,
    COUNTER,
    EXPIRING,
    LIVE,
    NEVER,
    TOMBSTONE,
    Cell,
    Header,
    Row,
    decode_element,
    decode_header,
    decode_row,
    encode_element,
    encode_header,
    encode_row,
    greatest_timestamp,
    is_plain,
)
from ourodb.storage.rows import Rows
from ourodb.storage.write.apply import UnknownIncarnation
from ourodb.storage.write.pieces import dense_records

log = structlog.get_logger()

DAY_HOURS: Final = 24

VISITED_MAX: Final = 65_536
"""Partitions that a run remembers, to visit each once however many entries are due."""

_COLUMN = struct.Struct(">H")
_INCARNATION = struct.Struct(">I")

StoredKeys = list[tuple[int, bytes, bytes]]
"""(column id, key, record) of elements."""


def purge(
    rows: Rows,
    now_s: int,
    *,
    keys_per_slice: int = limits.PURGE_SLICE_KEYS,
    due_by_s: int = 0,
    may_go_ahead: Callable[[], bool] = lambda: True,
    note_due: Callable[[int], None] = lambda due_s: None,
) -> Iterator[Pause]:
    """Visit all partitions that are due; yield PAUSE after each slice of work.

    Each slice looks up its table anew, since tables change between slices. Index entries of dropped tables are removed.

    Args:
        now_s: this node's time, seconds.
        keys_per_slice: stored keys to read between pauses, of one partition or of many. A row with its elements is
            rewritten atomically, but may be read with pauses.
        due_by_s: also visit the partitions that will be due by then.
        may_go_ahead: asked before each of those; False ends the run.
        note_due: gets the second since which an entry is due, before the work on it. It then gets FAR if the
            history still holds that piece, since haste would free nothing.
    Raises:
        Overloaded: while iterating; the store takes no writes now.
        StoreError: the index can't be read.
    """
    store = rows.store
    visited: dict[bytes, None] = {}
    end = hour_key(max(now_s, due_by_s))
    left = keys_per_slice
    for due, listed in _entries(store, end):
        is_early = due >= hour_key(now_s)
        if is_early and not may_go_ahead():
            break
        note_due(due_since_s(due))
        try:
            if listed:
                purged = _purge_piece(rows, due, listed, now_s)
                left -= purged
                if not purged:
                    note_due(FAR)
            elif due[4:] in visited:
                # An early entry may be the one that the visit has left.
                if not is_early:
                    store.apply(((EXPIRY, due, None),))
            else:
                visit = _Visit(rows, due, now_s)
                while not (yield from visit.running(left)):
                    yield PAUSE
                    left = keys_per_slice
                left -= visit.keys
                if len(visited) >= VISITED_MAX:
                    visited.clear()
                visited[due[4:]] = None
        except UnknownIncarnation:
            if _INCARNATION.unpack_from(due, 4)[0] not in rows.reserved:
                store.apply(((EXPIRY, due, None),))
        except StoreError as error:
            log.warning("partition not purged", reason=str(error))
        left -= limits.PURGE_PARTITION_KEYS
        if left <= 0:
            yield PAUSE
            left = keys_per_slice


def _purge_piece(rows: Rows, due: bytes, listed: bytes, now_s: int) -> int:
    """Remove the tombstones of a piece (``storage.write.pieces``); return how many it had, or 0 if they stay."""
    store, use = rows.store, rows.known(_INCARNATION.unpack_from(due, 4)[0]).use
    at_us = int.from_bytes(due[8:16], "big")
    if use.past is None or use.past.purged_up_to(now_s) < at_us // MICROS:
        again = entry(now_s, now_s, use.incarnation, due[8:])
        if again > due:
            apply_with_reserve(store, [(EXPIRY, due, None), (EXPIRY, again, listed)])
        return 0
    keys = positions_in(listed, use.incarnation, ROW_BYTE)
    records: list[bytes | None | Later] = [*dense_records(store, keys)]
    records += store.get_all(DATA, keys[len(records) :], limits.ANY_BYTES)
    writes: list[Write] = [(EXPIRY, due, None)]
    purged_bytes = 0
    for key, found in zip(keys, records, strict=True):
        record = value_of(store, DATA, key) if isinstance(found, Later) else found
        if record is not None and greatest_timestamp(record) == at_us:
            writes.append((DATA, key, None))
            purged_bytes += len(key) + len(record)
    use.dead_bytes += purged_bytes
    use.note_garbage_at(keys, purged_bytes)
    store.apply(writes)
    return len(keys)


def report_garbage(rows: Rows) -> None:
    """Tell the store what has died in each table. Its indexes and views are assumed to have lost as much."""
    for table, use in rows.registered():
        if use.dead_bytes:
            for number in (table.incarnation, *table.indexed_by):
                start, end = _INCARNATION.pack(number), _INCARNATION.pack(number + 1)
                rows.store.note_garbage(DATA, start, end, use.dead_bytes)
            use.dead_bytes = 0
        # PostgreSQL's whole table may be too large for the eraser, or for a queue's garbage to earn a compaction. But
        # the engine steps over each purged key until then, and no probe can see those. So each space is weighed too.
        for prefix, purged_bytes in use.garbage_spaces.items():
            rows.store.note_garbage(DATA, prefix, prefix + AFTER_PREFIX, purged_bytes)
        use.garbage_spaces.clear()


def _entries(store: Store, end: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yield each index entry before ``end`` once, even if it is removed meanwhile.

    Each scan resumes where the previous one ended, so it doesn't step over the removed entries again.
    """
    start = b""
    while entries := list(islice(store.scan(EXPIRY, start, end), limits.PURGE_ENTRIES_AT_ONCE)):
        yield from entries
        start = entries[-1][0] + b"\x00"


class _Visit:
    """The purge of one partition.

    Attributes:
        rows: of its table, as it was when the last slice began.
        as_of_s: the time by which data is judged: now, or earlier if old values are kept.
        next_due: when some of the remaining data will be due.
        keys: stored keys that the last slice read.
    """

    def __init__(self, rows: Rows, due: bytes, now_s: int) -> None:
        """
        Raises:
            UnknownIncarnation: the table is gone.
        """
        (self.incarnation,) = _INCARNATION.unpack_from(due, 4)
        self.all_rows = rows
        self.rows = rows.known(self.incarnation)
        self.store: Store = rows.store
        self.use = self.rows.use
        self.due = due
        self.position = due[8:]
        self.prefix = due[4:]
        self.now_s = now_s
        past = self.use.past
        self.as_of_s = now_s if past is None else past.purged_up_to(now_s)
        self.then: Store = self.store if past is None else past.at(past.forgotten_us)  # type: ignore[assignment]
        """The store as of ``as_of_s``, from which shadowing deletions are read."""
        self.next_due = FAR
        self.keys = 0
        self.writes: list[Write] = []
        self._shadowed: list[bytes] = []
        """The clustering keys of the rows in ``writes`` that lie under a deletion of a range or the partition."""
        self._compared_s: int | None = None
        self._cursor: bytes = FIRST
        self._batches_lost = rows.batches_lost
        # Any write to the partition meanwhile resets this.
        self.use.watched = self.position

    def running(self, keys_max: int) -> Generator[Pause, None, bool]:
        """Do one slice of work, or several if a row has many elements; return True when the visit is over.

        Such a row is left to another visit if it is written to meanwhile.

        Raises:
            UnknownIncarnation: the table is gone.
            StoreError: it can't be read, or what an earlier slice wrote is lost.
        """
        touched: dict[bytes, None] = {}
        self.use.gathered.setdefault(self.position, []).append(touched)
        try:
            return (yield from self._running(keys_max, touched))
        finally:
            self.use.forget_gathered(self.position, touched)

    def _running(self, keys_max: int, touched: dict[bytes, None]) -> Generator[Pause, None, bool]:
        self.rows = self.all_rows.known(self.incarnation)
        self._compared_s = None
        if self.all_rows.batches_lost != self._batches_lost:
            raise StoreError("the store lost what may have been a part of it")
        if self.use.past is not None and any(has(self.position) for has in self.use.past.incomplete.values()):
            # Every deletion would seem older than the history. The entry stays for the next run.
            return True
        base = self.prefix + ROW_BYTE
        header = self._header(self.store)
        deletion = self._header(self.then).deletion if header.deletion is not None else None
        deleted = NEVER if deletion is None else deletion[0]
        ranges = None
        if header.has_ranges:
            fragments = overlapping(self.then, self.prefix + RANGE_TOMBSTONE_BYTE, self._cursor, LAST)
            ranges = RangeCursor(fragments)

        size = len(base)
        clustering_end = self.rows.keys.clustering_end
        clustering_key: bytes | None = None
        row_prefix = b""
        at = 0
        record: bytes | None = None
        elements: StoredKeys = []
        self.keys = 0
        for key, value in self.store.scan(DATA, base + self._cursor, self.prefix + ROW_END_BYTE):
            if (
                clustering_key is None
                or not key.startswith(row_prefix)
                or key[at : at + 1] > ELEMENT_MARK_BYTE
            ):
                if clustering_key is not None:
                    shadowed = deleted if ranges is None else max(deleted, ranges.covering(clustering_key))
                    if len(elements) > limits.PURGE_ELEMENTS_AT_ONCE:
                        break
                    yield from self._purging_group(row_prefix, record, elements, shadowed)
                    if self.keys >= keys_max:
                        self._cursor = clustering_key + LAST
                        self._write()
                        return False
                    record = None
                    elements = []
                end = clustering_end(key, size)
                row_prefix = key[:end]
                clustering_key = key[size:end]
            self.keys += 1 + len(value) // limits.PURGE_KEY_BYTES
            at = len(row_prefix)
            if at == len(key):
                record = value
            else:
                if elements and not len(elements) % limits.PURGE_ELEMENTS_AT_ONCE:
                    if len(elements) == limits.PURGE_ELEMENTS_AT_ONCE:
                        # The writes for the earlier rows are valid only until the first pause.
                        self._write()
                        touched.clear()
                    yield PAUSE
                elements.append((_COLUMN.unpack_from(key, at + 1)[0], key, value))
        if clustering_key is not None:
            shadowed = deleted if ranges is None else max(deleted, ranges.covering(clustering_key))
            yield from self._purging_group(row_prefix, record, elements, shadowed)
            if len(elements) > limits.PURGE_ELEMENTS_AT_ONCE:
                row_suffix = row_prefix[len(self.prefix) :]
                if any(suffix[0] != ROW or suffix.startswith(row_suffix) for suffix in touched):
                    self.writes.clear()
                    self._shadowed.clear()
                    self.next_due = self.now_s
                # What was read of the partition before the pauses may be out of date.
                self._cursor = clustering_key + LAST
                self._write()
                return False
        self._finish(header, deleted)
        return True

    def _header(self, store: Store) -> Header:
        record = value_of(store, DATA, self.prefix + HEADER_BYTE)
        return Header() if record is None else decode_header(record)

    def _row_then(self, key: bytes, row: Row) -> Row:
        """Return the row as of ``as_of_s``, whose deletions decide what is shadowed."""
        if self.then is self.store or not _has_deletions(row):
            return row
        record = value_of(self.then, DATA, key)
        return Row() if record is None else decode_row(record)

    def _purging_group(
        self, key: bytes, record: bytes | None, elements: StoredKeys, shadowed: int
    ) -> Iterator[Pause]:
        """Purge one row: its record and its elements. Pause only if it has many."""
        if not elements and record is not None and is_plain(record) and shadowed < greatest_timestamp(record):
            return
        written = len(self.writes)
        row = decode_row(record) if record is not None else Row()
        above = self._purge_row(key, row, self._row_then(key, row), shadowed)
        left, at_once = 0, limits.PURGE_ELEMENTS_AT_ONCE
        for start in range(0, len(elements), at_once):
            if len(elements) > at_once:
                yield PAUSE
            left += self._purge_elements(elements[start : start + at_once], *above)
        if record is not None:
            is_gone = row.is_empty() and not (left and row.raw_clustering is not None)
            kept = None if is_gone else encode_row(row)
            if kept != record:
                self._replace(key, record, kept)
        if shadowed != NEVER and len(self.writes) > written:
            self._shadowed.append(key[len(self.prefix) + len(ROW_BYTE) :])

    def _purge_row(self, key: bytes, row: Row, then: Row, shadowed: int) -> tuple[int, dict[int, int]]:
        """Remove the obsolete parts of a row.

        Args:
            key: the row's key, which is the prefix of its elements' keys.
            then: see ``_row_then``.
        Returns:
            What shadows its elements: a timestamp for all, and one for each column of which all were deleted.
        """
        above = shadowed
        if then.deletion is not None:
            shadowed = max(shadowed, then.deletion[0])
        if row.deletion is not None:
            timestamp, local_time = row.deletion
            self._is_due(local_time)
            if timestamp <= above or not (self._stays(local_time) or self._is_needed(key, key + LAST)):
                row.deletion = None
        marker = row.marker
        if marker is not None:
            expired = marker[1] == EXPIRING and not self._stays_expiring(marker[2])
            if expired or marker[0] <= shadowed:
                row.marker = None

        complex_deletions = complex_deletions_of(then)
        cells: dict[int, Cell] = {}
        for column_id, cell in row.cells.items():
            if cell[1] == COMPLEX_DELETION:
                self._is_due(cell[2])
            above = max(shadowed, self._dropped_up_to(column_id))
            kept = self._purge_cell(cell, above)
            if kept is None and cell[1] == COMPLEX_DELETION and cell[0] > above:
                kept = cell if self._is_needed(key, key + LAST) else None
            if kept is not None:
                cells[column_id] = kept
        row.cells = cells
        return shadowed, complex_deletions

    def _purge_elements(
        self, elements: StoredKeys, shadowed: int, complex_deletions: Mapping[int, int]
    ) -> int:
        """Remove elements that aren't needed; returns how many are left."""
        left = 0
        for column_id, key, record in elements:
            cell, raw_path = decode_element(record)
            above = max(shadowed, complex_deletions.get(column_id, NEVER), self._dropped_up_to(column_id))
            kept = self._purge_cell(cell, above)
            if kept is None:
                self._replace(key, record, None)
                continue
            left += 1
            if kept is not cell:
                self._replace(key, record, encode_element(kept, raw_path))
        return left

    def _purge_cell(self, cell: Cell, shadowed: int) -> Cell | None:
        timestamp, kind, local_time, value, ttl = cell
        if timestamp <= shadowed:
            return None
        if kind == LIVE:
            return cell
        if kind == COUNTER:
            return counted_after(cell, shadowed)
        if kind == EXPIRING:
            if not self._stays_expiring(local_time):
                return None
            if local_time <= self.as_of_s and value:
                return (timestamp, EXPIRING, local_time, b"", ttl)
            return cell
        assert kind in (TOMBSTONE, COMPLEX_DELETION)
        return cell if self._stays(local_time) else None

    def _is_due(self, second: int) -> bool:
        """Whether this second has passed by ``as_of_s``; if not, schedule another visit."""
        if second <= self.as_of_s:
            return True
        self.next_due = min(self.next_due, second + self.now_s - self.as_of_s)
        return False

    def _stays(self, local_time: int) -> bool:
        """Whether a tombstone may still be needed somewhere."""
        return not self._is_due(local_time + self.use.purged_after_s) or self._is_held_back(local_time)

    def _stays_expiring(self, expires_at: int) -> bool:
        return (
            not self._is_due(expires_at)
            or not self._is_due(expires_at + self.use.purged_after_s)
            or self._is_held_back(expires_at + self.use.purged_after_s)
        )

    def _is_held_back(self, second: int) -> bool:
        """Whether some replica may lack what arrived up to this second; if so, schedule a daily visit."""
        if self._compared_s is None:
            mode = self.use.purge_mode
            if mode == REPAIR:
                compared_s = self.all_rows.compared.since(self.incarnation, self.position)
                # A clock may have been ahead.
                self._compared_s = compared_s if compared_s <= self.now_s else 0
            else:
                self._compared_s = 0 if mode == DISABLED else FAR
        if second + limits.PURGE_MARGIN_S < self._compared_s:
            return False
        # Each partition has an hour of the day, so that its entries become one, and all don't come at once.
        hour = zlib.crc32(self.position) % DAY_HOURS
        hours = (hour - self.now_s // HOUR_S - 1) % DAY_HOURS
        self.next_due = min(self.next_due, self.now_s + hours * HOUR_S)
        return True

    def _is_needed(self, start: bytes, end: bytes) -> bool:
        """Whether a deletion may shadow old values of keys in [start, end); if so, schedule another visit."""
        past = self.use.past
        if past is None or not past.has_values(start, end):
            return False
        self.next_due = min(self.next_due, self.now_s + past.kept_s)
        return True

    def _dropped_up_to(self, column_id: int) -> int:
        """Return the timestamp up to which a dropped column's cells may be purged; NEVER if none may."""
        table = self.rows.table
        up_to = table.dead_up_to.get(column_id)
        if up_to is None:
            if column_id in table.by_id or column_id >= table.next_column_id:
                return NEVER
            up_to = EVER
        if self.use.past is None or not table.dropped:
            return up_to
        is_due = self._is_due(max(column.dropped_at for column in table.dropped.values()) // MICROS)
        return up_to if is_due else NEVER

    def _finish(self, header: Header, deleted: int) -> None:
        """Purge the header, the range tombstones and the static row, and update the index, in one batch."""
        undisturbed = self.use.watched == self.position
        self.use.watched = None
        writes = self.writes
        self._purge_ranges(header, deleted, undisturbed)
        self._purge_static(header, deleted)
        if header.deletion is not None:
            self._is_due(header.deletion[1])
            below = self.prefix + STATIC_ELEMENT_BYTE, self.prefix + ROW_END_BYTE
            if not (self._stays(header.deletion[1]) or self._is_needed(*below)):
                if undisturbed:
                    header.deletion = None
                else:
                    self.next_due = self.now_s

        key = self.prefix + HEADER_BYTE
        stored = value_of(self.store, DATA, key)
        if stored is not None:
            if header.deletion is None and not header.has_ranges and header.static is None:
                self._replace(key, stored, None)
            else:
                kept = encode_header(header)
                if kept != stored:
                    self._replace(key, stored, kept)

        if not undisturbed and self.due >= hour_key(self.now_s):
            # A write during the visit may rely on this very entry.
            self.next_due = self.now_s
        writes.append((EXPIRY, self.due, None))
        again = None
        if self.next_due != FAR:
            again = entry(self.next_due, self.now_s, self.prefix[:4], self.position)
            if again == self.due:
                writes.pop()
            else:
                writes.append((EXPIRY, again, b""))
        self._write()
        self.use.indexed.pop(self.due, None)
        if again is not None:
            self.use.remember(again)

    def _purge_ranges(self, header: Header, deleted: int, undisturbed: bool) -> None:
        if not header.has_ranges:
            return
        base = self.prefix + RANGE_TOMBSTONE_BYTE
        left = False
        for start, end, (timestamp, local_time) in overlapping(self.store, base, FIRST, LAST):
            if timestamp > deleted:
                self._is_due(local_time)
                below = self.prefix + ROW_BYTE + start, self.prefix + ROW_BYTE + end
                if self._stays(local_time) or self._is_needed(*below):
                    left = True
                    continue
                if not undisturbed:
                    self.next_due = self.now_s
                    left = True
                    continue
            self.writes.append((DATA, base + start, None))
        header.has_ranges = left

    def _purge_static(self, header: Header, deleted: int) -> None:
        base = self.prefix + STATIC_ELEMENT_BYTE
        size = len(base)
        elements = [
            (_COLUMN.unpack_from(key, size)[0], key, record)
            for key, record in self.store.scan(DATA, base, base + LAST)
        ]
        if header.static is None and not elements:
            return
        static = then = header.static or Row()
        if self.then is not self.store and _has_deletions(static):
            then = self._header(self.then).static or Row()
        self._purge_elements(elements, *self._purge_row(base, static, then, deleted))
        header.static = None if static.is_empty() else static

    def _replace(self, key: bytes, record: bytes, kept: bytes | None) -> None:
        self.writes.append((DATA, key, kept))
        self.use.note_garbage_at([key])
        self.use.dead_bytes += len(key) + len(record) if kept is None else max(len(record) - len(kept), 0)

    def _write(self) -> None:
        if self.writes:
            if self.use.gathered:
                size = len(self.prefix)
                self.use.touch(
                    self.position, [key[size:] for family, key, _ in self.writes if family == DATA]
                )
            apply_with_reserve(self.store, [*self.writes, *self._indexed(), *self._named()])
            self.writes, self._shadowed = [], []

    def _named(self) -> list[Write]:
        """Return the entries of the index of changes for the pending writes."""
        if self.use.changes is None:
            return []
        return self.use.changes.of_purged(self.position, self._shadowed)

    def _indexed(self) -> list[Write]:
        """Return the changes of the table's index entries for the pending writes."""
        indexes, size = self.use.indexes, len(self.prefix)
        if indexes is None:
            return []
        writes: list[Write] = []
        for family, key, record in self.writes:
            if family == DATA:
                before = value_of(self.store, DATA, key)
                writes += indexes.changes(self.position, key[size:], before, record)
        return writes


def _has_deletions(row: Row) -> bool:
    return row.deletion is not None or any(cell[1] == COMPLEX_DELETION for cell in row.cells.values())
