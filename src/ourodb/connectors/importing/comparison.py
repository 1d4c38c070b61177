"""Compares a table of the source with its copy, and mends the copy.

1. Both sides are read in parallel. Each row's hash is added to one of IMPORT_BUCKETS sums, by the hash of its key. Sums
   don't depend on the order, so equal tables have equal sums, and this step alone proves them equal.
2. If sums differ, the cluster's keys in those buckets go into a file, with their hashes. The source is read again, in
   its order, and each of its rows in those buckets is looked up there. So memory doesn't grow with the table.
3. If something was written or deleted, the table is compared anew. The result is never a guess.

The hashes are of the cells as the cluster stores them. Of rows with the same key the first counts, and the others are
rejected. A comparison reads all rows, so what it finds unfit replaces the table's rejected rows.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from enum import IntEnum
from typing import Final

from ourodb.base import limits
from ourodb.client.readers import token_ranges, within
from ourodb.connectors.cluster import listed
from ourodb.connectors.importing import checksums
from ourodb.connectors.importing.bulk_copy import converted, origin_of, parts_of
from ourodb.connectors.importing.checksums import Sums, bucket_of, page_entries, source_entries
from ourodb.connectors.importing.connections import Connections
from ourodb.connectors.importing.job import Compared, Job, Meter
from ourodb.connectors.importing.layouts import is_sharded_by_key
from ourodb.connectors.importing.plan import Table
from ourodb.connectors.importing.source import Part, Row
from ourodb.connectors.importing.state import BY_CLUSTER
from ourodb.connectors.importing.values import Cells, Converter, split_cells
from ourodb.connectors.importing.workers import Step
from ourodb.connectors.importing.writer import Writer, rejection
from ourodb.connectors.problems import SourceAway
from ourodb.cql.schema.names import qualified

KEYS_NAMED_MAX: Final = 5
_DUPLICATES: Final = "duplicates"


class Mend(IntEnum):
    """How far a comparison goes: checksums, the keys that differ, writing those rows, deleting too."""

    COUNT = 0
    NAME = 1
    WRITE = 2
    ALL = 3


def compare(job: Job, tables: Sequence[Table], mend: Mend) -> list[Compared]:
    """Compare and mend these tables. Nothing is deleted from one that had rows before the import."""
    stored = sum(one.part.rows for table in tables for one in job.state.parts(table.name))
    meter = Meter(job.display, "comparing both sides of", 0, 2 * stored)
    results = []
    for table in tables:
        known = job.state.known(table.name)
        allowed = mend if known is not None and not known.is_shared else min(mend, Mend.WRITE)
        result = _Comparison(job, table, meter).run(allowed)
        if result.mended:
            meter.total += result.source_rows + result.cluster_rows
            again = _Comparison(job, table, meter).run(Mend.NAME)
            result = replace(again, mended=result.mended)
        results.append(result)
    job.state.write_rejected()
    return results


def written_since(job: Job) -> list[Table]:
    """The tables that the import has finished with, and that others have changed since."""
    meter = Meter(job.display, "looking for newer rows in", 0, 0)

    def is_written(table: Table) -> bool:
        sums = Sums()
        rows = sum(one.part.rows for one in job.state.parts(table.name))
        tasks = [_ReadCluster(table, one) for one in _ranges(job, rows)]
        job.run(tasks, rows, meter, lambda _, step: sums.update(step.found or ()))
        return checksums.total(sums)[1] != job.state.seal_of(table.name)

    return [table for table in job.plan.tables if job.state.seal_of(table.name) and is_written(table)]


def _ranges(job: Job, rows: int) -> Sequence[tuple[int, int] | None]:
    count = rows // limits.IMPORT_PART_ROWS + 1
    return [None] if count == 1 or is_sharded_by_key(job.cluster, job.plan.keyspace) else token_ranges(count)


@dataclass(eq=False)
class _SumSource:
    table: Table
    number: int
    part: Part

    def run(self, connections: Connections, report: Callable[[Step], None]) -> None:
        converter, sums = Converter(self.table), Sums()
        for rows, rejected in converted(connections.source, converter, self.number, self.part):
            checksums.add(sums, source_entries(rows))
            report(Step(len(rows) + len(rejected), rejected))
        report(Step(found=sums))


@dataclass(eq=False)
class _ReadCluster:
    """Reports the sums of a range of tokens; or, if buckets are wanted, their keys and hashes."""

    table: Table
    tokens: tuple[int, int] | None
    wanted: frozenset[int] | None = None

    def run(self, connections: Connections, report: Callable[[Step], None]) -> None:
        converter, sums = Converter(self.table), Sums()
        names = listed([column.name for column in converter.columns])
        statement = f"SELECT {names} FROM {qualified(connections.setup.plan.keyspace, self.table.name)}"
        if self.tokens is not None:
            statement += f" WHERE {within(self.table.partition_key, *self.tokens)}"
        for page in connections.cluster.pages(statement):
            found = None
            if self.wanted is None:
                checksums.add(sums, page_entries(converter, page))
            else:
                found = [
                    entry for entry in page_entries(converter, page) if bucket_of(entry[0]) in self.wanted
                ]
            report(Step(page.rows, found=found))
        if self.wanted is None:
            report(Step(found=sums))


class _Comparison:
    """Steps 1 and 2 for one table."""

    def __init__(self, job: Job, table: Table, meter: Meter) -> None:
        self._job = job
        self._table = table
        self._meter = meter
        self._converter = Converter(table)
        self._is_summed = table.name in job.copied_sums
        stored = job.state.parts(table.name)
        self._parts = [one.part for one in stored] if self._is_summed else parts_of(job, table)
        self._rows = sum(part.rows for part in self._parts)
        self._ranges = _ranges(job, self._rows)
        self._source, self._cluster = job.copied_sums.pop(table.name, Sums()), Sums()
        self._result = Compared(table.name)

    def run(self, mend: Mend) -> Compared:
        state, result = self._job.state, self._result
        if not self._is_summed:
            state.forget_unfit(self._table.name)
        if mend >= Mend.WRITE:
            state.forget_rejected(self._table.name, BY_CLUSTER)
        self._sum()
        buckets = self._source.keys() | self._cluster.keys()
        differing = frozenset(bucket for bucket in buckets if self._source[bucket] != self._cluster[bucket])
        if differing and mend >= Mend.NAME:
            self._job.connections.patiently(lambda: self._compare_keys(differing, mend))
        result.source_rows, result.source_checksum = checksums.total(self._source)
        result.cluster_rows, result.cluster_checksum = checksums.total(self._cluster)
        result.rejected = state.count_rejected(self._table.name)
        return result

    def _sum(self) -> None:
        tasks: list[_SumSource | _ReadCluster] = []
        if self._is_summed:
            self._meter.total -= self._rows
        else:
            tasks += [_SumSource(self._table, number, part) for number, part in enumerate(self._parts)]
        tasks += [_ReadCluster(self._table, tokens) for tokens in self._ranges]

        def take(task: _SumSource | _ReadCluster, step: Step) -> None:
            if step.is_first and isinstance(task, _SumSource):
                self._job.state.forget_rejected(self._table.name, origin_of(task.number))
            if step.found is not None:
                (self._source if isinstance(task, _SumSource) else self._cluster).update(step.found)

        self._job.run(tasks, self._rows, self._meter, take)

    def _compare_keys(self, buckets: frozenset[int], mend: Mend) -> None:
        """Step 2. The sums of these buckets are made anew, since the source may have changed."""
        job, result = self._job, self._result
        self._meter.total += 2 * self._rows
        result.missing = result.different = result.extra = result.duplicates = 0
        result.keys.clear()
        job.state.forget_rejected(self._table.name, _DUPLICATES)
        for bucket in buckets:
            self._source[bucket] = self._cluster[bucket] = 0
        path = job.state.folder / "keys.sqlite"
        path.unlink(missing_ok=True)
        try:
            writer = job.connections.writer(job.state.reject)
            with closing(writer), closing(sqlite3.connect(path)) as keys:
                keys.executescript(
                    "PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF; PRAGMA cache_size = -16384;"
                    " CREATE TABLE keys (key BLOB PRIMARY KEY, hash INT, is_seen INT) WITHOUT ROWID"
                )
                self._list_cluster(keys, buckets)
                try:
                    self._look_up_source(keys, buckets, writer, mend)
                except SourceAway:
                    writer.flush()
                    raise
                for (key,) in keys.execute("SELECT key FROM keys WHERE NOT is_seen"):
                    result.extra += 1
                    self._name(split_cells(key), "only in the cluster")
                    if mend == Mend.ALL:
                        writer.delete_cells(self._table, split_cells(key))
                        result.mended += 1
                writer.flush()
        finally:
            path.unlink(missing_ok=True)

    def _list_cluster(self, keys: sqlite3.Connection, buckets: frozenset[int]) -> None:
        def take(_: _ReadCluster, step: Step) -> None:
            checksums.add(self._cluster, step.found or ())
            keys.executemany("REPLACE INTO keys VALUES (?, ?, 0)", step.found or ())

        self._job.run(
            [_ReadCluster(self._table, one, buckets) for one in self._ranges], self._rows, self._meter, take
        )

    def _look_up_source(
        self, keys: sqlite3.Connection, buckets: frozenset[int], writer: Writer, mend: Mend
    ) -> None:
        result = self._result
        for row, cells, key, digest in self._source_rows(buckets):
            found = keys.execute("SELECT hash, is_seen FROM keys WHERE key = ?", (key,)).fetchone()
            if found is not None and found[1]:
                result.duplicates += 1
                reason = (
                    "an earlier row has the same primary key; add a column to the key that tells them apart"
                )
                self._job.state.reject(rejection(self._table, row, reason, _DUPLICATES, result.duplicates))
                continue
            keys.execute("REPLACE INTO keys VALUES (?, 0, 1)", (key,))
            checksums.add(self._source, [(key, digest)])
            if found is not None and found[0] == digest:
                continue
            result.missing += found is None
            result.different += found is not None
            self._name(cells, "only in the source" if found is None else "differs")
            if mend >= Mend.WRITE:
                result.mended += 1
                writer.put_cells(self._table, row, cells)
            if mend == Mend.ALL and found is not None:
                writer.delete_nulls(self._table, row, cells)

    def _source_rows(self, buckets: frozenset[int]) -> Iterator[tuple[Row, Cells, bytes, int]]:
        for number, part in enumerate(self._parts):
            for rows, rejected in converted(self._job.source, self._converter, number, part):
                for (row, cells), (key, digest) in zip(rows, source_entries(rows), strict=True):
                    if bucket_of(key) in buckets:
                        yield row, cells, key, digest
                self._meter.add(self._table.name, len(rows) + len(rejected))

    def _name(self, cells: Cells, how: str) -> None:
        if len(self._result.keys) < KEYS_NAMED_MAX:
            self._result.keys.append(f"{self._converter.key_text(cells)}: {how}")
