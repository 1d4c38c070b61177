"""Turns the stored rows of snapshots into mutations, to load them into a running cluster.

A table's records are read in key order from one or several stores at once (snapshots of the nodes of one ring) and
merged by key (``merged``), so a row with three replicas is sent once. A partition's records become one mutation, or
several if there are many (``pieces``). Timestamps, TTLs, tombstones and column ids stay as they are. Applying them
again changes nothing, so the sender may repeat any of them.

Shadowed data is left out, but its tombstone is kept (``unshadowed``). With a short gc grace the new replicas may purge
a tombstone before the last mutation of its partition arrives, which would resurrect that data.

Two kinds of records change. A row too large for a message is split into several records of that row. Counter shards
that older releases wrote get their lasting names (``renamed_shards``; see ``storage.records.counter``).
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import reduce
from heapq import merge as in_order
from itertools import groupby
from operator import itemgetter

from ourodb.base.limits import RESTORE_MUTATION_BYTES, RESTORE_MUTATION_RECORDS, RESTORE_RECORD_BYTES
from ourodb.storage.records.counter import with_lasting_names
from ourodb.storage.records.keys import (
    ELEMENT_MARK,
    HEADER,
    HEADER_BYTE,
    RANGE_TOMBSTONE_BYTE,
    ROW,
    STATIC_ELEMENT,
    TableKeys,
)
from ourodb.storage.records.merge import complex_deletions_of, merge, shadow
from ourodb.storage.records.mutation import KeyedRecord, Mutation
from ourodb.storage.records.range_tombstones import Fragment, RangeCursor, add
from ourodb.storage.records.record import (
    COUNTER,
    HEADER_FORMAT,
    NEVER,
    RANGE_FORMAT,
    ROW_FORMAT,
    Header,
    Row,
    decode_element,
    decode_header,
    decode_range,
    decode_row,
    encode_header,
    encode_row,
    greatest_timestamp,
    is_plain,
    rewrite,
)

Record = tuple[bytes, bytes | None, int, int]
"""(key without the incarnation, record or None if nothing of it is sent, stored records it stands for, their bytes)."""

_COLUMN = struct.Struct(">H")


@dataclass(frozen=True, slots=True)
class Piece:
    """A mutation, and what it took to make it.

    Attributes:
        records: stored records that were read for it.
        bytes: their keys and values.
    """

    mutation: Mutation
    records: int
    bytes: int


def merged(sources: Sequence[Iterable[tuple[bytes, bytes]]]) -> Iterator[Record]:
    """The records of one table from several stores, each key once; of range tombstones, each one that differs in
    more than its age.

    Args:
        sources: each in order of key, keys without the incarnation.
    """
    if len(sources) == 1:
        for key, record in sources[0]:
            yield key, record, 1, len(key) + len(record)
        return
    for key, group in groupby(in_order(*sources), itemgetter(0)):
        records = [record for _, record in group]
        copies, size = len(records), sum(len(key) + len(record) for record in records)
        if records[0][0] == RANGE_FORMAT:
            for record in _distinct_ranges(records):
                yield key, record, copies, size
                copies = size = 0
        else:
            yield key, reduce(merge, records), copies, size


def _distinct_ranges(records: Iterable[bytes]) -> Iterable[bytes]:
    """Deduplicate range tombstones of one start that differ only in their arrival time, keeping the latest."""
    found: dict[tuple[bytes, int], bytes] = {}
    for record in records:
        end, deletion = decode_range(record)
        known = found.get((end, deletion[0]))
        if known is None or decode_range(known)[1] < deletion:
            found[end, deletion[0]] = record
    return found.values()


def unshadowed(records: Iterable[Record], keys: TableKeys) -> Iterator[Record]:
    """The records without what deletions in them shadow; a deletion always comes before what it shadows.

    Args:
        records: of one table, as ``merged`` gives them.
        keys: of the table.
    """
    position = b""
    over = _Deletions(keys, b"")
    for key, record, copies, size in records:
        assert record is not None
        if not (position and key.startswith(position)):
            position = _position_in(key, keys)
            over = _Deletions(keys, position)
        yield key, over.filtered(key, record), copies, size


def _position_in(key: bytes, keys: TableKeys) -> bytes:
    """Return the position at the start of a key without its incarnation."""
    return key[: keys.position_end(keys.incarnation + key) - len(keys.incarnation)]


class _Deletions:
    """What is deleted of one partition, as known from the records so far."""

    __slots__ = ("_complex", "_cursor", "_deleted", "_keys", "_ranges", "_row", "_row_deleted", "_suffix_at")

    def __init__(self, keys: TableKeys, position: bytes) -> None:
        self._keys = keys
        self._suffix_at = len(position)
        self._deleted = NEVER
        self._ranges: list[Fragment] = []
        self._cursor: RangeCursor | None = None
        self._row: bytes | None = None
        """What the keys of the present row begin with."""
        self._row_deleted = NEVER
        self._complex: dict[int, int] = {}

    def filtered(self, key: bytes, record: bytes) -> bytes | None:
        """Return the part of a record that isn't shadowed, or None."""
        kind = key[self._suffix_at]
        if kind == ROW:
            return self._of_row(key, record)
        if kind == HEADER:
            header = decode_header(record)
            if header.deletion is not None:
                self._deleted = header.deletion[0]
            if header.static is not None:
                self._complex = complex_deletions_of(header.static)
            return record
        if kind == STATIC_ELEMENT:
            (column_id,) = _COLUMN.unpack_from(key, self._suffix_at + 1)
            return self._of_element(column_id, record, self._deleted)
        end, deletion = decode_range(record)
        if deletion[0] <= self._deleted:
            return None
        start = key[self._suffix_at + 1 :]
        if not self._ranges or self._ranges[-1][1] <= start:
            self._ranges.append((start, end, deletion))
        else:
            # It comes from another store; the fragments of one store don't overlap.
            add(self._ranges, start, end, deletion)
        return record

    def _of_row(self, key: bytes, record: bytes) -> bytes | None:
        row_key = self._row
        if record[0] == ROW_FORMAT:
            self._begin_row(key)
            if is_plain(record) and self._row_deleted < greatest_timestamp(record):
                return record
            return self._of_record(record)
        if row_key is None or not key.startswith(row_key) or key[len(row_key)] != ELEMENT_MARK:
            try:
                row_key = key[: self._keys.clustering_end(key, self._suffix_at + 1)]
            except (ValueError, IndexError):
                # A key from before a type gained fields: the receiver converts it
                # (``node.compat.release_1.key_migration``).
                return record
            self._begin_row(row_key)
        (column_id,) = _COLUMN.unpack_from(key, len(row_key) + 1)
        return self._of_element(column_id, record, self._row_deleted)

    def _begin_row(self, row_key: bytes) -> None:
        self._row = row_key
        self._complex = {}
        self._row_deleted = self._deleted
        if self._ranges:
            if self._cursor is None:
                self._cursor = RangeCursor(self._ranges)
            covering = self._cursor.covering(row_key[self._suffix_at + 1 :])
            self._row_deleted = max(self._deleted, covering)

    def _of_record(self, record: bytes) -> bytes | None:
        row = decode_row(record)
        self._complex = complex_deletions_of(row)
        above = self._row_deleted
        if row.deletion is not None:
            self._row_deleted = max(above, row.deletion[0])
            if row.deletion[0] <= above:
                row.deletion = None
        shadow(row, self._row_deleted)
        if row.is_empty() and row.raw_clustering is None:
            return None
        return encode_row(row)

    def _of_element(self, column_id: int, record: bytes, deleted: int) -> bytes | None:
        cell, _ = decode_element(record)
        return record if cell[0] > max(deleted, self._complex.get(column_id, NEVER)) else None


def pieces(
    records: Iterable[Record],
    incarnation: int,
    *,
    counted_in: int | None,
    keys: TableKeys,
    records_max: int = RESTORE_MUTATION_RECORDS,
    bytes_max: int = RESTORE_MUTATION_BYTES,
    record_bytes_max: int = RESTORE_RECORD_BYTES,
) -> Iterator[Piece]:
    """Yield mutations of bounded size, in order. One with more than ``bytes_max`` holds a single record; a header added
    for range tombstones isn't counted.

    Records that aren't sent are counted with those that are, so the last piece may have only a count.

    Args:
        records: of one table, as ``merged`` and ``unshadowed`` give them.
        incarnation: of the target table.
        counted_in: the source table's incarnation, if its counters go to another table. None: shards stay as they are.
        keys: of the source table.
        record_bytes_max: longer records are split.
    """
    position = b""
    writes: list[KeyedRecord] = []
    read = read_bytes = written = 0
    for key, record, copies, size in records:
        if not (position and key.startswith(position)):
            if writes:
                yield Piece(_mutation(incarnation, position, writes), read, read_bytes)
                writes, read, read_bytes, written = [], 0, 0, 0
            position = _position_in(key, keys)
        read += copies
        read_bytes += size
        if record is None:
            continue
        if counted_in is not None:
            record = renamed_shards(record, counted_in)
        suffix = key[len(position) :]
        for part in (record,) if len(record) <= record_bytes_max else parts(record, record_bytes_max):
            is_full = written + len(part) > bytes_max or len(writes) == records_max
            if writes and (is_full or writes[-1][0] == suffix):
                yield Piece(_mutation(incarnation, position, writes), read, read_bytes)
                writes, read, read_bytes, written = [], 0, 0, 0
            writes.append((suffix, part))
            written += len(suffix) + len(part)
    if writes or read:
        yield Piece(_mutation(incarnation, position, writes), read, read_bytes)


def _mutation(incarnation: int, position: bytes, writes: list[KeyedRecord]) -> Mutation:
    """Build a mutation, with a header if it has range tombstones: reads need one, and an earlier one may be purged."""
    if writes and writes[0][0] != HEADER_BYTE:
        if any(suffix.startswith(RANGE_TOMBSTONE_BYTE) for suffix, _ in writes):
            writes = [(HEADER_BYTE, encode_header(Header(has_ranges=True))), *writes]
    return Mutation(incarnation, position, writes)


def parts(record: bytes, bytes_max: int) -> list[bytes]:
    """Split a record into several that merge to it, each with at most ``bytes_max`` of values, or with a single value.

    Only rows and headers, which hold many cells, are split.
    """
    if record[0] == ROW_FORMAT:
        return [encode_row(row) for row in _parted(decode_row(record), bytes_max)]
    if record[0] == HEADER_FORMAT:
        header = decode_header(record)
        if header.static is not None:
            rows = _parted(header.static, bytes_max)
            first = encode_header(Header(header.deletion, header.has_ranges, rows[0]))
            return [first, *(encode_header(Header(None, False, row)) for row in rows[1:])]
    return [record]


def _parted(row: Row, bytes_max: int) -> list[Row]:
    """Split a row's cells into parts; the first also has its deletion and marker."""
    found = [Row(row.marker, row.deletion, {}, row.raw_clustering)]
    size = 0
    for column_id, cell in sorted(row.cells.items()):
        if size and size + len(cell[3]) > bytes_max:
            found.append(Row(raw_clustering=row.raw_clustering))
            size = 0
        found[-1].cells[column_id] = cell
        size += len(cell[3])
    return found


def renamed_shards(record: bytes, counted_in: int) -> bytes:
    """Return a record of the table with this incarnation, with the names that its shards have in other tables."""
    return with_counters(record, lambda column_id, value: with_lasting_names(value, counted_in))


def with_counters(record: bytes, change: Callable[[int, bytes], bytes]) -> bytes:
    """Return the record with ``change(column id, value)`` in the place of each counter's value."""

    def edit(row: Row) -> None:
        for column_id, (timestamp, kind, local_time, value, ttl) in row.cells.items():
            if kind == COUNTER:
                row.cells[column_id] = (timestamp, kind, local_time, change(column_id, value), ttl)

    return rewrite(record, edit) or record
