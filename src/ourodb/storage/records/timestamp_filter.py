"""Filters a mutation by its timestamps.

``fresh`` keeps the data that is too young for any tombstone of it to have been purged. A tombstone is kept for at least
``TableUse.carried_s``, and is younger than what it deletes. So younger data may be sent to replicas that missed it;
older data might be resurrected.

``written_between`` keeps what was written after a truncation, as far as timestamps tell.
"""

from __future__ import annotations

from typing import Final

from ourodb.storage.records.merge import shadow
from ourodb.storage.records.mutation import KeyedRecord, Mutation
from ourodb.storage.records.record import (
    ELEMENT_FORMAT,
    HEADER_FORMAT,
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
)

_HAD_RANGES: Final = encode_header(Header(has_ranges=True))


def fresh(mutation: Mutation, oldest_us: int) -> Mutation | None:
    """The mutation without values written before ``oldest_us``; deletions stay. None: there is nothing left."""
    writes: list[KeyedRecord] = []
    for suffix, record in mutation.writes:
        kept = _fresh(record, oldest_us)
        if kept is not None:
            writes.append((suffix, kept))
    return Mutation(mutation.incarnation, mutation.position, writes, mutation.stamped_at) if writes else None


def _fresh(record: bytes, oldest_us: int) -> bytes | None:
    kind = record[0]
    if kind == ROW_FORMAT:
        if greatest_timestamp(record) < oldest_us:
            return None
        row = decode_row(record)
        if _strip(row, oldest_us):
            return None if row.is_empty() else encode_row(row)
    elif kind == ELEMENT_FORMAT:
        if decode_element(record)[0][0] < oldest_us:
            return None
    elif kind == HEADER_FORMAT:
        header = decode_header(record)
        if header.static is not None and _strip(header.static, oldest_us):
            return encode_header(header)
    return record


def _strip(row: Row, oldest_us: int) -> bool:
    """Remove the row's older cells and marker; return whether there were any."""
    cells = {column_id: cell for column_id, cell in row.cells.items() if cell[0] >= oldest_us}
    found = len(cells) < len(row.cells)
    row.cells = cells
    if row.marker is not None and row.marker[0] < oldest_us:
        row.marker = None
        found = True
    return found


def written_between(mutation: Mutation, after_us: int, until_us: int) -> Mutation | None:
    """Return the mutation's cells and deletions with timestamps in (after_us, until_us]; None if there are none."""
    writes: list[KeyedRecord] = []
    for suffix, record in mutation.writes:
        kept = _between(record, after_us, until_us)
        if kept is not None:
            writes.append((suffix, kept))
    if not writes or (len(writes) == 1 and writes[0][1] == _HAD_RANGES):
        return None
    return Mutation(mutation.incarnation, mutation.position, writes, mutation.stamped_at)


def _between(record: bytes, after_us: int, until_us: int) -> bytes | None:
    kind = record[0]
    if kind == ROW_FORMAT:
        greatest_us = greatest_timestamp(record)
        if greatest_us <= after_us:
            return None
        if greatest_us <= until_us and is_plain(record):
            return record
        row = _row_between(decode_row(record), after_us, until_us)
        return None if row is None else encode_row(row)
    if kind == HEADER_FORMAT:
        header = decode_header(record)
        deletion = header.deletion
        if deletion is not None and not after_us < deletion[0] <= until_us:
            deletion = None
        static = None if header.static is None else _row_between(header.static, after_us, until_us)
        if deletion is None and static is None and not header.has_ranges:
            return None
        return encode_header(Header(deletion, header.has_ranges, static))
    timestamp = decode_element(record)[0][0] if kind == ELEMENT_FORMAT else decode_range(record)[1][0]
    return record if after_us < timestamp <= until_us else None


def _row_between(row: Row, after_us: int, until_us: int) -> Row | None:
    shadow(row, after_us)
    row.cells = {column_id: cell for column_id, cell in row.cells.items() if cell[0] <= until_us}
    if row.marker is not None and row.marker[0] > until_us:
        row.marker = None
    if row.deletion is not None and not after_us < row.deletion[0] <= until_us:
        row.deletion = None
    return None if row.is_empty() else row
