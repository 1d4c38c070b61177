"""Shifts a mutation's timestamps to its commit time.

The coordinator builds a statement's records, and the leader assigns the commit time later. The mutation's latest
timestamp becomes that time, and the differences between its timestamps stay: an overwritten collection is deleted just
before its new elements. New list elements get their ids from that time, since a list is ordered by them. Counter shards
get it as their clock, so that earlier deletions shadow only earlier increments.
"""

from __future__ import annotations

from functools import partial
from typing import Final

from ourodb.cql.types.timeuuid import timeuuid
from ourodb.cql.types.uuids import TIMEUUID
from ourodb.storage.records.counter import counted_at
from ourodb.storage.records.mutation import KeyedRecord, Mutation, latest_of
from ourodb.storage.records.plain import stamped
from ourodb.storage.records.record import (
    COUNTER,
    ELEMENT_FORMAT,
    NEVER,
    ROW_FORMAT,
    Row,
    decode_element,
    decode_row,
    encode_element,
    encode_row,
    greatest_timestamp,
    rewrite,
)

PREPEND_EPOCH_TICKS: Final = 1_262_304_000_000 * 10_000
"""2010-01-01 in 100 ns: prepended elements count down from here. Source: Cassandra's
``Lists.PrecisionTime``."""
UNNAMED_US: Final = -12_000_000_000_000_007
"""Stands for a ballot's time that isn't known yet; no list has elements of 1589."""


def with_commit_time(mutation: Mutation, at_us: int) -> Mutation:
    """Return the mutation with its timestamps shifted to this commit time.

    Raises:
        CorruptRecord: a record is malformed.
    """
    suffix, record = mutation.writes[0]
    shifted = stamped(record, at_us) if len(mutation.writes) == 1 else None
    if shifted is not None:
        return Mutation(mutation.incarnation, mutation.position, [(suffix, shifted)], mutation.stamped_at)
    by_us = at_us - latest_of(mutation)
    writes = [(suffix, shift_record(record, by_us)) for suffix, record in mutation.writes]
    if len(writes) > 1 or writes[0][1][0] == ELEMENT_FORMAT:
        writes = _named(writes, at_us)
    return Mutation(mutation.incarnation, mutation.position, writes, mutation.stamped_at)


def _marks(at_us: int) -> tuple[bytes, bytes]:
    """Return the prefixes of the paths of list elements that are appended, and prepended, at this time."""
    ticks = at_us * 10
    paths = [timeuuid(ticks, 0, 0), timeuuid(2 * PREPEND_EPOCH_TICKS - ticks, 0, 0)]
    appended, prepended = (TIMEUUID.encode_ordered(path)[:_MARK_BYTES] for path in paths)
    return appended, prepended


_PATH_BYTES: Final = 17
_MARK_BYTES: Final = 9
_UNNAMED = _marks(UNNAMED_US)


def _named(writes: list[KeyedRecord], at_us: int) -> list[KeyedRecord]:
    """Return the records with ids for new list elements."""
    marks: tuple[bytes, bytes] | None = None
    for index, (suffix, record) in enumerate(writes):
        mark = suffix[-_PATH_BYTES : _MARK_BYTES - _PATH_BYTES]
        if record[0] == ELEMENT_FORMAT and mark in _UNNAMED:
            marks = marks or _marks(at_us)
            name = marks[_UNNAMED.index(mark)]
            writes[index] = (suffix[:-_PATH_BYTES] + name + suffix[_MARK_BYTES - _PATH_BYTES :], record)
    return writes if marks is None else sorted(writes)


def shift_record(record: bytes, by_us: int) -> bytes:
    """Return a record with all its timestamps shifted by ``by_us``.

    Raises:
        CorruptRecord: it is malformed.
    """
    record_format = record[0]
    if record_format == ROW_FORMAT:
        shifted = stamped(record, greatest_timestamp(record) + by_us)
        return shifted or encode_row(_shift_row(decode_row(record), by_us))
    if record_format == ELEMENT_FORMAT:
        cell, raw_path = decode_element(record)
        return encode_element((cell[0] + by_us, *cell[1:]), raw_path)
    return rewrite(record, partial(_shift_row, by_us=by_us)) or record


def _shift_row(row: Row, by_us: int) -> Row:
    if row.marker is not None and row.marker[0] != NEVER:
        row.marker = (row.marker[0] + by_us, *row.marker[1:])
    if row.deletion is not None:
        row.deletion = (row.deletion[0] + by_us, row.deletion[1])
    for column_id, (timestamp, kind, local_time, value, ttl) in row.cells.items():
        timestamp += by_us
        if kind == COUNTER:
            value = counted_at(value, timestamp)
        row.cells[column_id] = (timestamp, kind, local_time, value, ttl)
    return row
