"""Writes and deletes a source's rows in the cluster. The writes of one key take effect in the order of the calls.

The timestamps of an import's writes grow over all its runs, even if the clock is set back. A run stores a bound before
it passes the last one, and the next run begins above it. Timestamps are two apart, because a write that replaces a
collection deletes the old elements one microsecond earlier.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import cached_property, lru_cache
from typing import Any, Final

from ourodb.base import limits
from ourodb.connectors.cluster import Cluster, listed
from ourodb.connectors.importing.encoded_rows import EncodedRows
from ourodb.connectors.importing.pipeline import Pipeline, Statement, Write
from ourodb.connectors.importing.plan import Table
from ourodb.connectors.importing.source import Row
from ourodb.connectors.importing.stamped import Piece, StampedRow, StampedWrites
from ourodb.connectors.importing.state import BY_CLUSTER, Rejected, shown
from ourodb.connectors.importing.values import Cells, Converter, column_type, split_cells
from ourodb.connectors.problems import Unfit
from ourodb.cql.schema.names import qualified
from ourodb.cql.types import COUNTER
from ourodb.cql.wire.columns import encode_row
from ourodb.cql.wire.primitives import NOT_SET, NULL, pack_int, pack_long, pack_short

RESERVED_US: Final = 1_000_000


class Timestamps:
    """Attributes:
    last_us: no timestamp so far was greater.
    """

    def __init__(self, last_us: int = 0, store: Callable[[int], None] = lambda _: None) -> None:
        self.last_us = self._bound_us = last_us
        self._store = store

    def next(self) -> int:
        now_us = time.time_ns() // 1000
        self.last_us = stamp_us = max(self.last_us + 2, now_us)
        if stamp_us > self._bound_us:
            self._bound_us = max(now_us + RESERVED_US, stamp_us + RESERVED_US // 10)
            self._store(self._bound_us)
        return stamp_us

    def several(self, count: int) -> range:
        first_us = self.next()
        self.last_us += 2 * count
        # This stores a bound above all of them.
        self.next()
        return range(first_us, first_us + 2 * count, 2)

    def pass_beyond(self, stamp_us: int) -> None:
        """Another process of this import has used this timestamp."""
        self.last_us = max(self.last_us, stamp_us)

    def ahead_s(self) -> float:
        """For so long, a write of an application would lose against those of the import."""
        return max(self.last_us / 1e6 - time.time(), 0.0)


class _Target:
    """One table of the cluster, and its statements."""

    def __init__(
        self, cluster: Cluster, keyspace: str, table: Table, reject: Callable[[Rejected], None]
    ) -> None:
        self.table = table
        self.name = qualified(keyspace, table.name)
        self.converter = Converter(table)
        self.names = [column.name for column in self.converter.columns]
        self.where = listed(table.primary_key, "{} = ?", " AND ")
        self.counts = any(column_type(column.type) == COUNTER for column in table.columns)
        self.stamped: StampedWrites | None = None
        self.prefix = self.name.encode()
        self._cluster = cluster
        self._reject = reject

    @cached_property
    def insert(self) -> Statement:
        return Statement(self._cluster, _insert(self.name, tuple(self.names)), len(self.names))

    def partition(self, cells: Cells) -> bytes:
        if len(self.table.partition_key) == 1:
            return cells[0] or b""
        parts = [cell or b"" for cell in cells[: len(self.table.partition_key)]]
        return b"".join([pack_short(len(part)) + part + b"\0" for part in parts])

    def row_key(self, cells: Cells) -> bytes:
        return self.prefix + self.converter.identity(encode_row(cells[: self.converter.key_length]))

    def refused(self, write: Write, reason: str) -> None:
        if "keyspace with leaders, at most" in reason:
            reason += '; with consistency = "eventual" in the plan, a row may have 16 MiB'
        elif self.table.indexes and "Cannot index" in reason:
            reason += "; delete that column from indexes in the plan"
        key = split_cells((write.key or b"")[len(self.prefix) :])
        where = self.converter.key_text(key) if key else f"partition 0x{write.partition.hex()}"
        self._reject(Rejected(self.table.name, where, f"the cluster refuses it: {reason}", origin=BY_CLUSTER))


class Writer:
    """It doesn't flush by itself. Its methods raise as ``Cluster.attempt``."""

    def __init__(
        self,
        cluster: Cluster,
        keyspace: str,
        timestamps: Timestamps,
        reject: Callable[[Rejected], None],
        *,
        has_leaders: bool,
    ) -> None:
        self._cluster = cluster
        self._keyspace = keyspace
        self._timestamps = timestamps
        self._reject = reject
        self._has_leaders = has_leaders
        self._pipeline = Pipeline(cluster, has_leaders=has_leaders)
        self._targets: dict[str, _Target] = {}
        self._statements: dict[str, Statement] = {}

    def close(self) -> None:
        self._pipeline.close()

    def converter(self, table: Table) -> Converter:
        return self._target(table).converter

    def put(self, table: Table, row: Row) -> bool:
        """Write a whole row; reject it and return False if it is unfit."""
        try:
            cells = self.converter(table).cells(row)
        except Unfit as unfit:
            self._reject(rejection(table, row, str(unfit)))
            return False
        self.put_cells(table, row, cells)
        return True

    def put_cells(self, table: Table, row: Row, cells: Cells, *, is_new: bool = False) -> None:
        """Write a row that is converted already.

        Args:
            is_new: the cluster doesn't have it, so its nulls need no tombstones.
        """
        target = self._targets.get(table.name) or self._target(table)
        if target.counts:
            self._count(target, cells, is_new=is_new)
        elif type(row) is StampedRow:
            stamped = self._stamped(target, row)
            if not is_new:
                stamped.reconcile_lists(self._cluster, row, cells)
            self._add_pieces(target, cells, stamped.of(row, cells))
        elif table.static and None in cells[: target.converter.key_length]:
            # A partition that has only static values.
            self.append(table, [cells], self._timestamps.next(), replaces=True)
        else:
            nothing = NOT_SET if is_new else NULL
            values = [nothing if cell is None else pack_int(len(cell)) + cell for cell in cells]
            key = target.prefix + target.converter.identity(b"".join(values[: target.converter.key_length]))
            values.append(pack_long(self._timestamps.next()))
            self._pipeline.add(
                Write(target.insert, b"".join(values), target.partition(cells), key, target.refused)
            )

    def put_rows(self, table: Table, rows: EncodedRows, *, is_new: bool) -> None:
        """As ``put_cells`` for each row."""
        target = self._target(table)
        if target.counts or table.static or StampedRow in map(type, rows.rows):
            for row, cells in rows:
                self.put_cells(table, row, cells, is_new=is_new)
            return
        bodies = rows.bodies(self._timestamps.several(len(rows)), is_new=is_new)
        partitions = rows.columns[0]
        if len(table.partition_key) > 1:
            partitions = [target.partition(cells) for _, cells in rows]
        insert, prefix, refused = target.insert, target.prefix, target.refused
        writes = [
            Write(insert, body, partition or b"", prefix + key, refused)
            for body, partition, key in zip(bodies, partitions, rows.keys, strict=True)
        ]
        self._pipeline.load(writes)

    def append(self, table: Table, rows: Sequence[Cells], timestamp_us: int, *, replaces: bool) -> None:
        """Write rows among those of others. Their nulls spare the static values, which those rows share.

        A leader decides the conditions of one partition in turn, so a partition's rows go in batches. If another
        client has inserted one of them, the leader writes no row of that batch.
        """
        target = self._target(table)
        groups: dict[tuple[bytes, tuple[str, ...], bool], list[tuple[Cells, bytes]]] = {}
        for cells in rows:
            if target.counts:
                self._count(target, cells, is_new=not replaces)
                continue
            is_row = None not in cells[: target.converter.key_length]
            values = {
                name: cell
                for name, cell in zip(target.names, cells, strict=True)
                if cell is not None or (is_row and name not in table.static)
            }
            kind = (target.partition(cells), tuple(values), self._has_leaders and is_row and not replaces)
            groups.setdefault(kind, []).append((cells, encode_row(list(values.values()))))
        for (partition, names, is_conditional), group in groups.items():
            insert = _insert(target.name, names) + " IF NOT EXISTS" * is_conditional
            for batch in _batches(group, limits.IMPORT_CONDITIONAL_ROWS_MAX if is_conditional else 1):
                text = insert if len(batch) == 1 else f"BEGIN BATCH {f'{insert}; ' * len(batch)}APPLY BATCH"
                statement = self._statement(text, len(names) * len(batch))
                body = b"".join(encoded for _, encoded in batch) + pack_long(timestamp_us)
                self._pipeline.add(
                    Write(statement, body, partition, target.row_key(batch[0][0]), target.refused)
                )

    def delete_nulls(self, table: Table, row: Row, cells: Cells) -> None:
        """Delete the cells that a ``StampedRow`` lacks, which ``put_cells`` leaves alone: they may be newer."""
        target = self._target(table)
        if type(row) is StampedRow and not target.counts:
            self._add_pieces(target, cells, self._stamped(target, row).nulls(cells))

    def delete(self, table: Table, row: Mapping[str, Any]) -> None:
        """Delete the row with the key that these values of the source have. An unfit key was never written."""
        try:
            key = self.converter(table).key(row)
        except Unfit:
            return
        self.delete_cells(table, key)

    def delete_cells(self, table: Table, key: Cells) -> None:
        target = self._target(table)
        text, cells = f"DELETE FROM {target.name} WHERE {target.where}", key
        if None in key:
            where = listed(table.partition_key, "{} = ?", " AND ")
            text = f"DELETE {listed(table.static)} FROM {target.name} WHERE {where}"
            cells = key[: len(table.partition_key)]
        body = encode_row(cells) + pack_long(self._timestamps.next())
        statement = self._statement(text, len(cells))
        self._pipeline.add(Write(statement, body, target.partition(key), target.row_key(key), target.refused))

    def truncate(self, table: Table) -> None:
        self.flush()
        self._cluster.execute(f"TRUNCATE {self._target(table).name}")

    def send(self) -> None:
        """Send what is queued, without waiting for it."""
        self._pipeline.send()

    def flush(self) -> None:
        """Wait until the cluster has all writes so far at QUORUM, or has refused them."""
        self._pipeline.flush()

    def _stamped(self, target: _Target, row: StampedRow) -> StampedWrites:
        target.stamped = target.stamped or StampedWrites(target.name, target.converter, row.slots)
        return target.stamped

    def _add_pieces(self, target: _Target, cells: Cells, pieces: Iterable[Piece]) -> None:
        for piece in pieces:
            body = piece.values + pack_long(
                self._timestamps.next() if piece.timestamp_us is None else piece.timestamp_us
            )
            statement = self._statement(piece.statement, piece.markers)
            self._pipeline.add(Write(statement, body, target.partition(cells), None, target.refused))

    def _count(self, target: _Target, cells: Cells, *, is_new: bool) -> None:
        """Add to each counter what it lacks. A static one is shared by rows, so it is read each time."""
        table, length = target.table, target.converter.key_length
        by_name = dict(zip(target.names, cells, strict=True))
        regular = [name for name in target.names[length:] if name not in table.static]
        for names, key in ((regular, table.primary_key), (table.static, table.partition_key)):
            key_cells = cells[: len(key)]
            if not names or None in key_cells:
                continue
            where = listed(key, "{} = ?", " AND ")
            found: Cells = [None] * len(names)
            if names is not regular:
                self.flush()
            if names is not regular or not is_new:
                text = f"SELECT {listed(names)} FROM {target.name} WHERE {where} LIMIT 1"
                found = next(self._cluster.rows(text, key_cells), found)
            steps = [_step(by_name[name], has) for name, has in zip(names, found, strict=True)]
            if any(step != NOT_SET for step in steps):
                text = f"UPDATE {target.name} SET {listed(names, '{0} = {0} + ?')} WHERE {where}"
                body = b"".join(steps) + encode_row(key_cells) + pack_long(self._timestamps.next())
                statement = self._statement(text, len(names) + len(key), can_repeat=False)
                self._pipeline.add(Write(statement, body, target.partition(cells), None, target.refused))

    def _target(self, table: Table) -> _Target:
        if table.name not in self._targets:
            self._targets[table.name] = _Target(self._cluster, self._keyspace, table, self._reject)
        return self._targets[table.name]

    def _statement(self, text: str, markers: int, *, can_repeat: bool = True) -> Statement:
        if text not in self._statements:
            self._statements[text] = Statement(self._cluster, text, markers, can_repeat=can_repeat)
        return self._statements[text]


def rejection(
    table: Table, row: Sequence[Any], reason: str, origin: str = "log", number: int = 0
) -> Rejected:
    """Describe a source's row that can't be written."""
    values = {name: shown(value) for name, value in zip(table.source_columns, row, strict=True)}
    where = ", ".join(f"{name} = {values[name]!s:.100}" for name in table.source_key if name in values)
    return Rejected(table.name, where, reason, values, origin, number)


def _batches(rows: list[tuple[Cells, bytes]], rows_max: int) -> Iterator[list[tuple[Cells, bytes]]]:
    """Their lengths are powers of two, since each length is a statement to prepare."""
    fitting = limits.IMPORT_CONDITIONAL_BYTES_MAX // max(len(encoded) for _, encoded in rows) or 1
    start = 0
    while start < len(rows):
        length = 1 << (min(rows_max, fitting, len(rows) - start).bit_length() - 1)
        yield rows[start : start + length]
        start += length


@lru_cache
def _insert(table: str, names: tuple[str, ...]) -> str:
    return f"INSERT INTO {table} ({listed(names)}) VALUES ({', '.join('?' * len(names))})"


def _step(wanted: bytes | None, found: bytes | None) -> bytes:
    if wanted is None or wanted == found:
        return NOT_SET
    difference = (int.from_bytes(wanted, "big") - int.from_bytes(found or b"", "big")) % (1 << 64)
    return pack_int(8) + difference.to_bytes(8, "big")
