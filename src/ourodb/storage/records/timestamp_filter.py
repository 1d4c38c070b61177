"""Filters a mutation by its timestamps.

``fresh`` keeps the data that is too young for any tombstone of it to have been purged. A tombstone is kept for at least
``TableUse.carried_s``, and is younger than what it deletes. So younger data may be sent to replicas that missed it;
older data might be resurrected.

``written_between`` keeps what was written after a truncation, as far as timestamps tell.
"""

from __future__ import annotations

from typing import Final

from ourodb.storage.records.merge import shadow
from ourodb.storage.records.mutation import Mutation
from ourodb.storage.records.record import (
    ROW_FORMAT,
    Header,
    Row,
    encode_header,
    greatest_timestamp,
    is_plain,
    rewrite,
)

_EMPTY_HEADER: Final = encode_header(Header())
_HAD_RANGES: Final = encode_header(Header(has_ranges=True))


def fresh(mutation: Mutation, oldest_us: int) -> Mutation | None:
    """The mutation without values written before ``oldest_us``; deletions stay. None: there is nothing left."""

    def strip(row: Row) -> None:
        row.cells = {column_id: cell for column_id, cell in row.cells.items() if cell[0] >= oldest_us}
        if row.marker is not None and row.marker[0] < oldest_us:
            row.marker = None

    writes = [
        (suffix, kept)
        for suffix, record in mutation.writes
        if record[0] != ROW_FORMAT or greatest_timestamp(record) >= oldest_us
        if (kept := record if is_plain(record) else rewrite(record, strip))
    ]
    return Mutation(mutation.incarnation, mutation.position, writes, mutation.stamped_at) if writes else None


def written_between(mutation: Mutation, after_us: int, until_us: int) -> Mutation | None:
    """Return the mutation's cells and deletions with timestamps in (after_us, until_us]; None if there are none."""

    def strip(row: Row) -> None:
        shadow(row, after_us)
        row.cells = {column_id: cell for column_id, cell in row.cells.items() if cell[0] <= until_us}
        if row.marker is not None and row.marker[0] > until_us:
            row.marker = None
        if row.deletion is not None and not after_us < row.deletion[0] <= until_us:
            row.deletion = None
        if row.is_empty():
            row.raw_clustering = None

    writes = [
        (suffix, kept)
        for suffix, record in mutation.writes
        if record[0] != ROW_FORMAT or greatest_timestamp(record) > after_us
        if (kept := rewrite(record, strip)) and kept != _EMPTY_HEADER
    ]
    if not writes or (len(writes) == 1 and writes[0][1] == _HAD_RANGES):
        return None
    return Mutation(mutation.incarnation, mutation.position, writes, mutation.stamped_at)
