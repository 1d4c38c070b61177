"""Converts the rows of one table to rows of another that has the same columns by name.

Each table has its own column ids, and orders its partitions by hash or by key, so keys and records are rebuilt. Cells
of dropped columns are left out.

In a keyspace with leaders every new write has a later timestamp than the stored rows. Clients of the ring may have set
their own timestamps, even years ahead, which would hide all later writes. So timestamps of rows that go to leaders are
capped. Deletions are capped one microsecond lower, since the cells that survived them were written later
(``mutations``).
"""

from __future__ import annotations

import struct
from operator import itemgetter

from ourodb.cql.schema.model import Table
from ourodb.cql.schema.types import fields_in_keys
from ourodb.storage.read.resolve import EVER
from ourodb.storage.records.counter import SHARD_BYTES, counted_at
from ourodb.storage.records.keys import ELEMENT_MARK, ROW, ROW_BYTE, STATIC_ELEMENT, TableKeys
from ourodb.storage.records.mutation import KeyedRecord, Mutation
from ourodb.storage.records.record import (
    COMPLEX_DELETION,
    COUNTER,
    ELEMENT_FORMAT,
    NEVER,
    RANGE_FORMAT,
    ROW_FORMAT,
    TOMBSTONE,
    Cell,
    Row,
    decode_range,
    encode_range,
    greatest_timestamp,
    is_plain,
    rewrite,
)

_COLUMN = struct.Struct(">H")
_CLOCK = struct.Struct(">q")
_CLOCK_AT = 20


class Adapter:
    """Converts mutations from one table to another."""

    def __init__(self, table: Table, target: Table, latest_us: int = EVER) -> None:
        """
        Args:
            target: has the columns of ``table``, of the same types (``backup.merge.schema_match``).
            latest_us: the cap on timestamps.
        """
        self._from, self._to = TableKeys(table), TableKeys(target)
        self._latest_us = latest_us
        self._ids = {
            column.id: target.columns[column.name].id
            for column in table.by_id.values()
            if column.name in target.columns
        }
        self._dead_up_to = table.dead_up_to
        self._keeps_ids = (
            len(self._ids) == table.next_column_id - 1
            and all(old == new for old, new in self._ids.items())
            and not self._dead_up_to
        )
        self._keeps_positions = table.is_ordered == target.is_ordered
        self._keeps_keys = fields_in_keys(table) == fields_in_keys(target)

    def adapted(self, mutation: Mutation) -> Mutation:
        """Return the mutation for the target table; it may have no records left."""
        position = mutation.position
        if not self._keeps_positions:
            position = self._to.position(self._from.partition_values(position))
        writes = []
        for suffix, record in mutation.writes:
            write = self._write(suffix, record)
            if write is not None:
                writes.append(write)
        if not (self._keeps_ids and self._keeps_keys):
            writes.sort(key=itemgetter(0))
        return Mutation(mutation.incarnation, position, writes)

    def _write(self, suffix: bytes, record: bytes) -> KeyedRecord | None:
        record_format, column_id = record[0], 0
        if record_format == ROW_FORMAT:
            if not self._keeps_keys:
                suffix = ROW_BYTE + self._clustering(suffix)[0]
            if self._keeps_ids and is_plain(record) and greatest_timestamp(record) <= self._latest_us:
                return suffix, record
        elif record_format == ELEMENT_FORMAT:
            found = self._element_suffix(suffix)
            if found is None:
                return None
            suffix, column_id = found
        elif record_format == RANGE_FORMAT and not self._keeps_keys:
            end, deletion = decode_range(record)
            suffix, record = suffix[:1] + self._bound(suffix[1:]), encode_range(self._bound(end), deletion)
        adapted = rewrite(record, self._edit, column_id)
        return None if adapted is None else (suffix, adapted)

    # Keys

    def _clustering(self, suffix: bytes) -> tuple[bytes, int]:
        """Return a row's clustering key as the target table encodes it, and where it ends in ``suffix``."""
        values, end = self._from.clustering_values(suffix, 1)
        return self._to.clustering(values), end

    def _bound(self, bound: bytes) -> bytes:
        return self._to.bound(*self._from.bound_values(bound))

    def _element_suffix(self, suffix: bytes) -> tuple[bytes, int] | None:
        """Return an element's suffix in the target table and its old column id; None if the column is gone."""
        if suffix[0] == STATIC_ELEMENT:
            clustering, at = None, 1
        else:
            assert suffix[0] == ROW
            end = self._from.clustering_end(suffix, 1)
            assert suffix[end] == ELEMENT_MARK
            clustering, at = suffix[1:end], end + 1
        (old,) = _COLUMN.unpack_from(suffix, at)
        new = self._ids.get(old)
        if new is None:
            return None
        if self._keeps_keys:
            return b"%b%b%b" % (suffix[:at], _COLUMN.pack(new), suffix[at + _COLUMN.size :]), old
        path = self._from.element_path(old, suffix[at + _COLUMN.size :])
        if clustering is not None:
            clustering = self._clustering(suffix)[0]
        return self._to.element_suffix(clustering, new, path), old

    # Records

    def _edit(self, row: Row) -> None:
        if row.marker is not None:
            row.marker = (min(row.marker[0], self._latest_us), *row.marker[1:])
        if row.deletion is not None:
            row.deletion = (min(row.deletion[0], self._latest_us - 1), row.deletion[1])
        row.cells = {
            self._ids[old]: self._cell(cell)
            for old, cell in row.cells.items()
            if old in self._ids and cell[0] > self._dead_up_to.get(old, NEVER)
        }

    def _cell(self, cell: Cell) -> Cell:
        timestamp, kind, local_time, value, ttl = cell
        latest_us = self._latest_us
        if kind in (TOMBSTONE, COMPLEX_DELETION):
            latest_us -= 1
        elif kind == COUNTER:
            value = b"".join(
                _counted_by(value[at : at + SHARD_BYTES], latest_us)
                for at in range(0, len(value), SHARD_BYTES)
            )
        return min(timestamp, latest_us), kind, local_time, value, ttl


def _counted_by(shard: bytes, latest_us: int) -> bytes:
    """Return a counter's shard with its clock capped."""
    (clock,) = _CLOCK.unpack_from(shard, _CLOCK_AT)
    return counted_at(shard, min(clock, latest_us))
