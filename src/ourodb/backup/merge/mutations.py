"""Turns a table's saved records into the mutations of a merge.

A partition's records become one mutation, or several if there are many. Timestamps, TTLs, tombstones and column ids
stay as they are. Applying a mutation again changes nothing, so the sender may repeat any of them.

Shadowed data is left out, but its tombstone is kept. With a short gc grace the new replicas may purge
a tombstone before the last mutation of its partition arrives, which would resurrect that data.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator

from ourodb.base.limits import RESTORE_MUTATION_BYTES, RESTORE_MUTATION_RECORDS
from ourodb.storage.read.unload import parts
from ourodb.storage.records.keys import (
    ELEMENT_MARK,
    HEADER,
    HEADER_BYTE,
    RANGE_TOMBSTONE_BYTE,
    ROW,
    STATIC_ELEMENT,
    TableKeys,
)
from ourodb.storage.records.merge import complex_deletions_of, shadow
from ourodb.storage.records.mutation import KeyedRecord, Mutation
from ourodb.storage.records.range_tombstones import Fragment, RangeCursor
from ourodb.storage.records.record import (
    NEVER,
    ROW_FORMAT,
    Header,
    decode_element,
    decode_header,
    decode_range,
    decode_row,
    encode_header,
    encode_row,
    greatest_timestamp,
    is_plain,
)

_COLUMN = struct.Struct(">H")


def mutations(
    records: Iterable[KeyedRecord],
    incarnation: int,
    *,
    keys: TableKeys,
    record_bytes_max: int,
) -> Iterator[Mutation]:
    """Yield mutations of bounded size, in order. One that exceeds the bound holds a single record.

    Args:
        records: of one table, as ``backup.contents.merging`` gives them.
        incarnation: of the target table.
        keys: of the source table.
        record_bytes_max: longer records are split.
    """
    position, size = b"", 0
    writes: list[KeyedRecord] = []
    for key, saved in records:
        if not (position and key.startswith(position)):
            if writes:
                yield _mutation(incarnation, position, writes)
                writes, size = [], 0
            position = key[: keys.position_end(keys.incarnation + key) - len(keys.incarnation)]
            deletions = _Deletions(keys, position)
        if (record := deletions.filtered(key, saved)) is None:
            continue
        suffix = key[len(position) :]
        for part in (record,) if len(record) <= record_bytes_max else parts(record, record_bytes_max):
            is_full = size + len(part) > RESTORE_MUTATION_BYTES or len(writes) == RESTORE_MUTATION_RECORDS
            if writes and (is_full or writes[-1][0] == suffix):
                yield _mutation(incarnation, position, writes)
                writes, size = [], 0
            writes.append((suffix, part))
            size += len(suffix) + len(part)
    if writes:
        yield _mutation(incarnation, position, writes)


def _mutation(incarnation: int, position: bytes, writes: list[KeyedRecord]) -> Mutation:
    """Build a mutation, with a header if it has range tombstones: reads need one, and an earlier one may be purged."""
    if writes and writes[0][0] != HEADER_BYTE:
        if any(suffix.startswith(RANGE_TOMBSTONE_BYTE) for suffix, _ in writes):
            writes = [(HEADER_BYTE, encode_header(Header(has_ranges=True))), *writes]
    return Mutation(incarnation, position, writes)


class _Deletions:
    """What is deleted of one partition, by the records so far: a deletion comes before what it shadows."""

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
        self._ranges.append((key[self._suffix_at + 1 :], end, deletion))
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
            except ValueError, IndexError:
                # A key from before a type gained fields: the receiver converts it
                # (``node.migrations.key_migration``).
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
