"""Cassandra's warnings about costly batches: large ones, and unlogged ones over many partitions.

Such batches are cheap here, and the node refuses none. But applications see the warnings, and their tests may rely on
them.

Source: Apache Cassandra 5, ``BatchStatement.verifyBatchSize`` and ``verifyBatchType``, with the defaults of
``cassandra.yaml``; the sizes of rows and cells are those that 5.0.9 reports.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from ourodb.base import limits
from ourodb.base.time_slices import SlicedWork
from ourodb.cql.wire import codes
from ourodb.storage.records.keys import ELEMENT_MARK, HEADER, ROW, STATIC_ELEMENT, TableKeys
from ourodb.storage.records.mutation import KeyedRecord, Mutation
from ourodb.storage.records.record import EXPIRING, Row, decode_element, decode_header, decode_row

WARNED_BYTES: Final = 5_120
WARNED_PARTITIONS: Final = 10
"""An unlogged batch over more partitions than this gets a warning."""

PARTITION_BYTES: Final = 29
ROW_BYTES: Final = 21
CELL_BYTES: Final = 20
COLLECTION_BYTES: Final = 12
TTL_BYTES: Final = 12

_COLUMN_BYTES: Final = 2


def warnings_of(
    kind: int, written: Sequence[tuple[str, Mutation]], keys: Mapping[int, TableKeys]
) -> SlicedWork[list[str]]:
    """The warnings for a batch, in Cassandra's order.

    Args:
        kind: the batch's type, as on the wire.
        written: the mutations with their keyspaces.
        keys: the tables' keys, by incarnation.
    """
    if len({(keyspace, mutation.position) for keyspace, mutation in written}) < 2:
        return []
    tables = [keys[incarnation].table for incarnation in {mutation.incarnation for _, mutation in written}]
    named = f"[{', '.join(sorted(f'{table.keyspace}.{table.name}' for table in tables))}]"
    found = []
    cells = max(len(table.columns) for table in tables)
    at_most = 0
    for _, mutation in written:
        of_each = PARTITION_BYTES + ROW_BYTES + COLLECTION_BYTES + TTL_BYTES + cells * CELL_BYTES
        at_most += sum([of_each + len(suffix) + len(record) for suffix, record in mutation.writes])
    if at_most > WARNED_BYTES:
        size = 0
        for _, mutation in written:
            size += PARTITION_BYTES
            for start in range(0, len(mutation.writes), limits.STEP_UNITS):
                writes = mutation.writes[start : start + limits.STEP_UNITS]
                size += _size(writes, keys[mutation.incarnation])
                yield len(writes)
        if size > WARNED_BYTES:
            found.append(
                f"Batch for {named} is of size {size}, exceeding specified threshold of {WARNED_BYTES} by"
                f" {size - WARNED_BYTES}."
            )
    partitions = len({mutation.position for _, mutation in written})
    if kind == codes.BATCH_UNLOGGED and partitions > WARNED_PARTITIONS:
        found.append(
            f"Unlogged batch covering {partitions} partitions detected against table{'s' * (len(tables) > 1)} {named}."
            " You should use a logged batch for atomicity, or asynchronous writes for performance."
        )
    return found


def _size(writes: Sequence[KeyedRecord], keys: TableKeys) -> int:
    """The size in bytes that Cassandra would report for these records."""
    size = 0
    rows: set[bytes] = set()
    collections: set[bytes] = set()
    for suffix, record in writes:
        if suffix[0] == ROW:
            values, end = keys.clustering_values(suffix, 1)
            if suffix[:end] not in rows:
                rows.add(suffix[:end])
                size += ROW_BYTES + sum(map(len, values))
            if end == len(suffix):
                size += _cells(decode_row(record), keys)
                continue
            at = end + (suffix[end] == ELEMENT_MARK)
        elif suffix[0] == HEADER:
            static = decode_header(record).static
            size += 0 if static is None else _cells(static, keys)
            continue
        elif suffix[0] == STATIC_ELEMENT:
            at = 1
        else:
            size += CELL_BYTES + len(suffix)
            continue
        column, path = suffix[: at + _COLUMN_BYTES], suffix[at + _COLUMN_BYTES :]
        if column not in collections:
            collections.add(column)
            size += COLLECTION_BYTES
        (_, _, _, value, _), _ = decode_element(record)
        size += CELL_BYTES + len(keys.element_path(int.from_bytes(column[at:], "big"), path)) + len(value)
    return size


def _cells(row: Row, keys: TableKeys) -> int:
    ttl = TTL_BYTES if row.marker is not None and row.marker[1] == EXPIRING else 0
    columns = keys.table.by_id
    # Those of collections say that what they had before is deleted, which Cassandra counts with their elements.
    return ttl + sum(
        [
            CELL_BYTES + len(cell[3])
            for id, cell in row.cells.items()
            if id in columns and not columns[id].type.is_multicell
        ]
    )
