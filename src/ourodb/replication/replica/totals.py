"""Counts and sums the rows of a chunk on the replica that has read them, so that they needn't travel.

The coordinator asks for that if its SELECT is one row of aggregates, and this replica alone answers. The replica then
replaces the rows that are plainly live, as ``storage.read.row_copier`` finds them, with one subtotal for each
aggregate. All other records stay in the chunk: rows with a tombstone, and whole partitions with a deletion above their
rows. So the coordinator meets every tombstone, and alone decides what is dead.

The subtotals travel as the chunk's first partition, which has no position. A replica whose table has other columns than
the coordinator's leaves the chunk as it is.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from ourodb.cql.schema.model import Column, Table
from ourodb.replication.messages import Totals, decode_subtotals, encode
from ourodb.storage.read.chunk import Chunk
from ourodb.storage.read.resolve import known_columns
from ourodb.storage.read.runs import copier_of
from ourodb.storage.read.subtotals import Subtotal, can_reduce, split_columns, subtotal_of
from ourodb.storage.records.keys import ROW
from ourodb.storage.records.mutation import Mutation
from ourodb.storage.rows import TableRows

_NOWHERE: Final = b""


def totals_of(table: Table, aggregates: Sequence[tuple[str, Column]]) -> Totals:
    """Return the request for these reductions of these columns."""
    known = known_columns(table)
    named = [(reduction, column.name, column.id) for reduction, column in aggregates]
    return Totals(named, None if known is None else known.latest)


def reduced(chunk: Chunk, totals: Totals | None, rows: TableRows, now_s: int) -> Chunk:
    """Return the chunk with subtotals in place of its plain rows."""
    if totals is None:
        return chunk
    table = rows.table
    aggregates = [
        (reduction, table.columns[name])
        for reduction, name, _ in totals.aggregates
        if name in table.columns and can_reduce(reduction, table.columns[name].type)
    ]
    columns = list({column.name: column for _, column in aggregates}.values())
    copier = copier_of(columns, rows.keys)
    if copier is None or totals_of(table, aggregates) != totals:
        return chunk
    keys: list[bytes] = []
    records: list[bytes] = []
    for partition in chunk.partitions:
        if partition.writes[0][0][0] == ROW:
            prefix = rows.use.incarnation + partition.position
            for suffix, record in partition.writes:
                keys.append(prefix + suffix)
                records.append(record)
    copied = copier.copy(keys, records, now_s)
    plain = [row for row in copied if row is not None]
    values = split_columns(b"".join(plain), len(plain), len(columns))
    subtotals = [
        subtotal_of(reduction, column.type, values[columns.index(column)]) for reduction, column in aggregates
    ]
    first = Mutation(table.incarnation, _NOWHERE, [(b"", encode((len(plain), subtotals)))])
    return Chunk([first, *_not_copied(chunk.partitions, copied)], chunk.end, chunk.visited)


def _not_copied(partitions: list[Mutation], copied: list[bytes | None]) -> list[Mutation]:
    """Return the records that are left, given what the copier made of the partitions that have only rows."""
    left: list[Mutation] = []
    at = 0
    is_any_left = None in copied
    for partition in partitions:
        writes = partition.writes
        if writes[0][0][0] != ROW:
            left.append(partition)
        elif is_any_left:
            kept = [write for number, write in enumerate(writes, at) if copied[number] is None]
            at += len(writes)
            if kept:
                left.append(Mutation(partition.incarnation, partition.position, kept))
    return left


def take_subtotals(chunk: Chunk) -> tuple[int, list[Subtotal]] | None:
    """Remove the subtotals from a chunk, and return them after the number of their rows; None if it has none."""
    if not chunk.partitions or chunk.partitions[0].position != _NOWHERE:
        return None
    return decode_subtotals(chunk.partitions.pop(0).writes[0][1])
