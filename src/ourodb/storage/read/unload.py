"""Prepares stored records for another table or cluster.

A row too large for a message is split into several records of that row. Counter shards
that older releases wrote get their lasting names (``renamed_shards``; see ``storage.records.counter``).
"""

from __future__ import annotations

from collections.abc import Callable

from ourodb.storage.records.counter import with_lasting_names
from ourodb.storage.records.record import (
    COUNTER,
    HEADER_FORMAT,
    ROW_FORMAT,
    Header,
    Row,
    decode_header,
    decode_row,
    encode_header,
    encode_row,
    rewrite,
)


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
