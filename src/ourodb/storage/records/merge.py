"""Merges two records of one key, by Cassandra's rules of reconciliation.

Every change of stored data passes through ``merge``: (stored record, incoming record) -> new stored record. It is
commutative, associative and idempotent, so replicas that got the same mutations in any order, any number of times, hold
the same rows.

The one exception is Cassandra's too: a counter cell's timestamp is the greatest of its increments, so whether a row
deletion removes older increments depends on which came first. Deleted counters aren't to be used again.

Range tombstones span keys, and are merged in ``storage.records.range_tombstones``.
"""

from __future__ import annotations

from typing import TypeVar

from ourodb.storage.records.counter import merge_shards, surviving
from ourodb.storage.records.plain import overwritten
from ourodb.storage.records.record import (
    COMPLEX_DELETION,
    COUNTER,
    ELEMENT_FORMAT,
    HEADER_FORMAT,
    ROW_FORMAT,
    TOMBSTONE,
    Cell,
    CorruptRecord,
    Row,
    counted_row,
    decode_element,
    decode_header,
    decode_row,
    encode_header,
    encode_row,
    greatest_timestamp,
)

_T = TypeVar("_T", bound=tuple[int, ...])


def merge(stored: bytes, incoming: bytes) -> bytes:
    """Return the merged record; this is one of the two objects if it supersedes the other."""
    record_format = incoming[0]
    if record_format != stored[0]:
        raise CorruptRecord(f"records of formats {stored[0]} and {record_format} under one key")
    if record_format == ROW_FORMAT:
        return merge_rows(stored, incoming)
    if record_format == ELEMENT_FORMAT:
        return merge_elements(stored, incoming)
    if record_format == HEADER_FORMAT:
        return merge_headers(stored, incoming)
    raise CorruptRecord(f"record format {record_format} can't be merged")


def merge_rows(stored: bytes, incoming: bytes) -> bytes:
    merged = overwritten(stored, incoming)
    if merged is not None:
        return merged
    if not incoming[1] | stored[1]:
        counted = counted_row(stored, incoming)
        if counted is not None:
            return counted
    if incoming == stored:
        return stored
    left = decode_row(stored)
    right = decode_row(incoming)
    if left.raw_clustering != right.raw_clustering:
        # Equal values, different bytes: the newer record's are shown.
        left_raw = (greatest_timestamp(stored), left.raw_clustering or ())
        right_raw = (greatest_timestamp(incoming), right.raw_clustering or ())
        left.raw_clustering = max(left_raw, right_raw)[1] or None
    merge_row_into(left, right)
    return encode_row(left)


def merge_row_into(left: Row, right: Row) -> None:
    """Merge ``right`` into ``left``, except for the raw clustering."""
    left.marker = _later(left.marker, right.marker)
    deletion = left.deletion = _later(left.deletion, right.deletion)
    cells = left.cells
    for column_id, cell in right.cells.items():
        known = cells.get(column_id)
        cells[column_id] = cell if known is None else reconcile(known, cell)
    if deletion is not None:
        shadow(left, deletion[0])


def shadow(row: Row, timestamp: int) -> None:
    """Remove the marker and the cells of a row that a deletion with this timestamp shadows."""
    if row.marker is not None and row.marker[0] <= timestamp:
        row.marker = None
    cells = row.cells
    touched = [
        (column_id, cell) for column_id, cell in cells.items() if cell[0] <= timestamp or cell[1] == COUNTER
    ]
    for column_id, cell in touched:
        left = counted_after(cell, timestamp)
        if left is None:
            del cells[column_id]
        else:
            cells[column_id] = left


def counted_after(cell: Cell, deleted: int) -> Cell | None:
    """Return what survives of a cell after a deletion (of a counter, the newer shards); None if nothing does."""
    timestamp, kind, local_time, value, ttl = cell
    if timestamp <= deleted:
        return None
    if kind != COUNTER:
        return cell
    left = surviving(value, deleted)
    if left is value:
        return cell
    return (timestamp, COUNTER, local_time, left, ttl) if left else None


def reconcile(left: Cell, right: Cell) -> Cell:
    """Return the winner of two cells of one column; counters are merged shard by shard.

    Source: ``Cells.reconcile`` of Cassandra 5; a counter's tombstone wins whatever its timestamp (CASSANDRA-7346).
    """
    if left[1] == COUNTER or right[1] == COUNTER:
        if left[1] == right[1]:
            return (max(left[0], right[0]), COUNTER, 0, merge_shards(left[3], right[3]), 0)
        if left[1] == TOMBSTONE:
            return left
        if right[1] == TOMBSTONE:
            return right
    return max(left, right)


def merge_elements(stored: bytes, incoming: bytes) -> bytes:
    left, left_raw = decode_element(stored)
    right, right_raw = decode_element(incoming)
    if (left, left_raw or b"") >= (right, right_raw or b""):
        return stored
    return incoming


def merge_headers(stored: bytes, incoming: bytes) -> bytes:
    if incoming == stored:
        return stored
    left, right = decode_header(stored), decode_header(incoming)
    left.deletion = _later(left.deletion, right.deletion)
    left.has_ranges |= right.has_ranges
    if left.static is None:
        left.static = right.static
    elif right.static is not None:
        merge_row_into(left.static, right.static)
    if left.static is not None and left.deletion is not None:
        shadow(left.static, left.deletion[0])
    return encode_header(left)


def _later(left: _T | None, right: _T | None) -> _T | None:
    """Which of two markers or deletions supersedes the other."""
    if left is None:
        return right
    if right is None:
        return left
    return max(left, right)


def complex_deletions_of(row: Row) -> dict[int, int]:
    """Return the timestamps of the deletions of a row's multicell columns, by column id."""
    return {column_id: cell[0] for column_id, cell in row.cells.items() if cell[1] == COMPLEX_DELETION}
