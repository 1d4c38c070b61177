"""Resolves stored records into the rows that are live at a given time.

The result depends only on the records, the deletions above them and ``now``: an expired cell is dead whether or not it
has been purged.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from typing import Final

from ourodb.base import limits
from ourodb.base.time_slices import SlicedWork
from ourodb.cql.schema.model import ColumnKind, Table
from ourodb.cql.types.composite import TupleType
from ourodb.storage.read.row import NO_ELEMENTS, LiveCell, LiveElement, LivePartition, LiveRow
from ourodb.storage.records.counter import surviving, total
from ourodb.storage.records.record import (
    COMPLEX_DELETION,
    COUNTER,
    EXPIRING,
    EXPIRING_ALL,
    LIVE,
    MARKER,
    NEVER,
    TOMBSTONE,
    UNIFORM,
    Row,
    decode_element,
    decode_header,
    decode_row,
    uniform_cells,
)

RESOLVED_AT_ONCE: Final = 2 * limits.SLICE_UNITS_MAX
"""Elements of a row that are resolved in one slice of work."""

StoredElement = tuple[int, bytes, bytes]
"""(column id, ordered form of the path, record)."""

EVER: Final = (1 << 63) - 1
"""Timestamp that no cell is later than."""

_timestamp_at: Final = struct.Struct(">q").unpack_from
_expires_at: Final = struct.Struct(">q").unpack_from


class KnownColumns:
    """The current columns of a table that has dropped some; cells of other columns are ignored.

    Attributes:
        dead_up_to: by column id the timestamp up to which cells are dead (``Table.dead_up_to``), NEVER for most.
        latest: the greatest of them.
    """

    __slots__ = ("dead_up_to", "latest")

    def __init__(self, table: Table) -> None:
        self.dead_up_to = {column_id: table.dead_up_to.get(column_id, NEVER) for column_id in table.by_id}
        self.latest = max(self.dead_up_to.values(), default=NEVER)


def known_columns(table: Table) -> KnownColumns | None:
    """Return a table's ``KnownColumns``, or None if it never dropped a column."""
    return KnownColumns(table) if table.dropped else None


def may_have_elements(table: Table) -> bool:
    """Whether rows may have elements, which are keys of their own after the row's."""
    # A dropped column may have left elements behind; of a user type only the tuple is on record.
    return table.has_multicell or any(
        column.type.is_multicell or isinstance(column.type, TupleType)
        for column in table.dropped.values()
        if column.kind is ColumnKind.REGULAR
    )


def resolve_record(
    partition: LivePartition,
    clustering_key: bytes,
    record: bytes,
    shadowed: int,
    now_s: int,
    known: KnownColumns | None,
) -> LiveRow | None:
    """A row without elements; None when nothing in it is live.

    Args:
        shadowed: timestamp of the newest deletion above the row (partition, range); NEVER when there is none.
        known: ``known_columns`` of the table: others don't make a row live.
    """
    flags = record[1]
    if flags & UNIFORM:
        if shadowed >= _timestamp_at(record, 10)[0]:
            return None
        if flags & EXPIRING_ALL and _expires_at(record, 22)[0] <= now_s:
            partition.met(len(uniform_cells(record)) or 1)
            return None
        if known is None:
            return LiveRow(partition, clustering_key, record)
        if known.latest < _timestamp_at(record, 10)[0]:
            if not flags & MARKER and known.dead_up_to.keys().isdisjoint(uniform_cells(record)):
                return None
            return LiveRow(partition, clustering_key, record)
    return resolve_row(partition, clustering_key, decode_row(record), (), shadowed, now_s, known)


def resolve_row(
    partition: LivePartition,
    clustering_key: bytes | None,
    row: Row | None,
    elements: Sequence[StoredElement],
    shadowed: int,
    now_s: int,
    known: KnownColumns | None,
) -> LiveRow | None:
    """A row with its elements; None when nothing in it is live. Arguments as for ``resolve_record``.

    Args:
        row: None where only elements are stored.
        elements: in order of key.
    """
    cells: dict[int, LiveCell] = {}
    marker = None
    raw_clustering = None
    complex_deletions: dict[int, int] = {}
    dead = 0
    has_deletion = False
    if row is not None:
        raw_clustering = row.raw_clustering
        if row.deletion is not None and row.deletion[0] > shadowed:
            has_deletion = True
            shadowed = row.deletion[0]
        if row.marker is not None:
            timestamp, kind, expires_at, ttl = row.marker
            if timestamp > shadowed:
                if kind == LIVE or expires_at > now_s:
                    marker = (timestamp, ttl, expires_at)
                else:
                    has_deletion = True
        for column_id, (timestamp, kind, local_time, value, ttl) in row.cells.items():
            if timestamp <= shadowed or (
                known is not None and timestamp <= known.dead_up_to.get(column_id, EVER)
            ):
                continue
            if kind == LIVE:
                cells[column_id] = (value, timestamp, 0, 0)
            elif kind == EXPIRING:
                if local_time > now_s:
                    cells[column_id] = (value, timestamp, ttl, local_time)
                else:
                    dead += 1
            elif kind == COUNTER:
                left = surviving(value, shadowed)
                if left:
                    cells[column_id] = (total(left), timestamp, 0, 0)
            elif kind == COMPLEX_DELETION:
                has_deletion = True
                complex_deletions[column_id] = timestamp
            else:
                dead += 1

    live: dict[int, list[LiveElement]] = {}
    for column_id, encoded_path, record in elements:
        (timestamp, kind, local_time, value, ttl), path = decode_element(record)
        if timestamp <= complex_deletions.get(column_id, shadowed) or (
            known is not None and timestamp <= known.dead_up_to.get(column_id, EVER)
        ):
            continue
        if kind == TOMBSTONE or (kind == EXPIRING and local_time <= now_s):
            dead += 1
            continue
        if path is None:
            path = partition.keys.element_path(column_id, encoded_path)
        found = live.get(column_id)
        if found is None:
            found = live[column_id] = []
        found.append((path, value, timestamp, ttl, local_time))
    gone = marker is None and not cells and not live
    if dead or (gone and has_deletion):
        partition.met(dead or 1)
    if gone:
        return None
    return LiveRow(partition, clustering_key, None, cells, marker, live or NO_ELEMENTS, raw_clustering)


def resolve_group(
    partition: LivePartition,
    clustering_key: bytes,
    record: bytes | None,
    elements: Sequence[StoredElement],
    shadowed: int,
    now_s: int,
    known: KnownColumns | None,
) -> LiveRow | None:
    """A row of a table that has multicell columns: its record, if there is one, and its elements."""
    if record is None:
        return resolve_row(partition, clustering_key, None, elements, shadowed, now_s, known)
    if not elements:
        return resolve_record(partition, clustering_key, record, shadowed, now_s, known)
    return resolve_row(partition, clustering_key, decode_row(record), elements, shadowed, now_s, known)


def resolving_group(
    partition: LivePartition,
    clustering_key: bytes,
    record: bytes | None,
    elements: Sequence[StoredElement],
    shadowed: int,
    now_s: int,
    known: KnownColumns | None,
) -> SlicedWork[LiveRow | None]:
    """``resolve_group`` of a row that has many elements, in slices."""
    found: LiveRow | None = None
    stored = None if record is None else decode_row(record)
    for start in range(0, len(elements), RESOLVED_AT_ONCE):
        if start:
            yield limits.SLICE_UNITS_MAX
        if start == RESOLVED_AT_ONCE and stored is not None:
            # Its own cells are resolved; what it deletes holds for the other elements as well.
            stored = Row(
                deletion=stored.deletion,
                raw_clustering=stored.raw_clustering,
                cells={id: cell for id, cell in stored.cells.items() if cell[1] == COMPLEX_DELETION},
            )
        step = elements[start : start + RESOLVED_AT_ONCE]
        row = resolve_row(partition, clustering_key, stored, step, shadowed, now_s, known)
        if found is None or row is None:
            found = found or row
            continue
        live = dict(found.elements)
        for column_id, of_column in row.elements.items():
            if column_id in live:
                live[column_id].extend(of_column)
            else:
                live[column_id] = of_column
        found.elements = live
    return found


def open_partition(
    partition: LivePartition,
    record: bytes | None,
    elements: Sequence[StoredElement],
    now_s: int,
    known: KnownColumns | None,
) -> None:
    """Fill in a partition from its header and its static elements."""
    static = None
    if record is not None:
        header = decode_header(record)
        if header.deletion is not None:
            partition.deleted = header.deletion[0]
        partition.has_ranges = header.has_ranges
        static = header.static
    if static is not None or elements:
        partition.static = resolve_row(partition, None, static, elements, partition.deleted, now_s, known)


def live_shards(row: Row | None, shadowed: int) -> dict[int, bytes]:
    """The shards of the live counters of a row by column id."""
    if row is None:
        return {}
    if row.deletion is not None:
        shadowed = max(shadowed, row.deletion[0])
    if shadowed == NEVER:
        return {column_id: cell[3] for column_id, cell in row.cells.items() if cell[1] == COUNTER}
    return {
        column_id: left
        for column_id, cell in row.cells.items()
        if cell[1] == COUNTER and cell[0] > shadowed and (left := surviving(cell[3], shadowed))
    }
