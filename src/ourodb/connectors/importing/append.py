"""Adds the rows of files to a table that may have rows and other writers. The work grows with the files only.

1. The import looks up each row's key, and writes the rows that the table lacks. An application may write such a key in
   between, and its write wins: leaders get IF NOT EXISTS, and the ring gets a timestamp from before the look.
2. The import looks up each key again. A row has arrived if the table has its values. If the table has others, the row
   is rejected. The checksums cover the files' keys.

Step 1 can be repeated, so a killed run goes on. Only a mend replaces values, and no step deletes a row.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from ourodb.connectors.cluster import listed
from ourodb.connectors.importing import checksums
from ourodb.connectors.importing.bulk_copy import converted, origin_of, parts_of
from ourodb.connectors.importing.checksums import Sums
from ourodb.connectors.importing.comparison import KEYS_NAMED_MAX, Mend, compare
from ourodb.connectors.importing.connections import Connections
from ourodb.connectors.importing.encoded_rows import EncodedRows
from ourodb.connectors.importing.job import Compared, Job, Meter, Outcome
from ourodb.connectors.importing.plan import Table
from ourodb.connectors.importing.source import ROW_NUMBER, Row
from ourodb.connectors.importing.state import BY_CLUSTER, StoredPart
from ourodb.connectors.importing.values import Cells, Converter, split_cells
from ourodb.connectors.importing.workers import Step
from ourodb.connectors.importing.writer import rejection
from ourodb.cql.schema.names import qualified


class _Lookup(NamedTuple):
    """A row of a file, held against the table.

    Attributes:
        conflict: the first column in which the table has another value, or "".
    """

    row: Row
    cells: Cells
    is_present: bool
    conflict: str


def _look_up(connections: Connections, converter: Converter, rows: EncodedRows) -> Iterator[_Lookup]:
    """A partition's rows share its static values, so a null on either side is no conflict there."""
    table, length = converter.table, converter.key_length
    names = [column.name for column in converter.columns]
    select = f"SELECT {listed(names)} FROM {qualified(connections.setup.plan.keyspace, table.name)}"
    static = [at for at, name in enumerate(names) if name in table.static]
    regular = [at for at in range(length, len(names)) if at not in static]

    def stored(key: Sequence[str], some: Sequence[Cells]) -> Iterator[Cells | None]:
        statement = f"{select} WHERE {listed(key, '{} = ?', ' AND ')} LIMIT 1"
        return connections.cluster.first_rows(statement, [cells[: len(key)] for cells in some])

    pairs = list(rows)
    found = stored(table.primary_key, [cells for _, cells in pairs if None not in cells[:length]])
    partitions = stored(table.partition_key, [cells for _, cells in pairs if static])
    for row, cells in pairs:
        own = cells if None in cells[:length] else next(found)
        differing = [at for at in regular if own[at] != cells[at]] if own else []
        is_present = own is not None
        if static:
            shared = next(partitions) or [None] * len(names)
            unequal = [at for at in static if cells[at] not in (None, shared[at])]
            differing += [at for at in unequal if shared[at] is not None or (own and own is not cells)]
            is_present = is_present and not unequal
        yield _Lookup(row, cells, is_present, names[differing[0]] if differing else "")


@dataclass(eq=False)
class _Append:
    """Step 1 for one part. It reports how many rows it has added and replaced."""

    table: Table
    stored: StoredPart
    replaces: bool

    def run(self, connections: Connections, report: Callable[[Step], None]) -> None:
        writer, table = connections.shared_writer, self.table
        converter = writer.converter(table)
        for rows, unfit in converted(connections.source, converter, self.stored.number, self.stored.part):
            before_us = connections.timestamps.next()
            firsts: dict[bytes, _Lookup] = {}
            for key, one in zip(rows.keys, _look_up(connections, converter, rows), strict=True):
                firsts.setdefault(key, one)
            absent = [one.cells for one in firsts.values() if not one.conflict and not one.is_present]
            replaced = [one.cells for one in firsts.values() if one.conflict and self.replaces]
            writer.append(table, absent, before_us, replaces=False)
            writer.append(table, replaced, connections.timestamps.next(), replaces=True)
            # The next rows may repeat these keys.
            writer.flush()
            counts = {"added": len(absent), "replaced": len(replaced)}
            report(Step(len(rows) + len(unfit), connections.take_rejected(), counts))


@dataclass(eq=False)
class _Check:
    """Step 2 for one part. It reports the entries of the rows that have arrived, and of the missing ones."""

    table: Table
    stored: StoredPart

    def run(self, connections: Connections, report: Callable[[Step], None]) -> None:
        converter, number, conflicts = Converter(self.table), self.stored.number, 0
        for rows, unfit in converted(connections.source, converter, number, self.stored.part):
            rejected, arrived, missing = list(unfit), [], []
            lookups = _look_up(connections, converter, rows)
            for entry, one in zip(checksums.source_entries(rows), lookups, strict=True):
                if one.conflict:
                    conflicts += 1
                    reason = (
                        f"the table has this key with another value of {one.conflict}, and keeps it;"
                        " --overwrite replaces such rows, and only a table with another key keeps both"
                    )
                    origin = f"conflicts of {origin_of(number)}"
                    rejected.append(rejection(self.table, one.row, reason, origin, conflicts))
                elif one.is_present:
                    arrived.append(entry)
                else:
                    missing.append(entry)
            report(Step(len(rows) + len(unfit), rejected, (arrived, missing)))


def finish(job: Job, existing: Sequence[Table], outcome: Outcome, *, replaces: bool) -> None:
    """Append to the existing tables, and add all tables with ``append`` to the outcome.

    A table that this run has created was copied as any other, and its checksums suffice if they are equal.
    """
    for table in (one for one in job.plan.tables if one.append):
        if table in existing:
            result, notes = _append(job, table, replaces=replaces)
            outcome.notes += notes
        else:
            [result] = compare(job, [table], Mend.NAME)
            if result.duplicates and not result.extra:
                [result] = compare(job, [table], Mend.WRITE)
            if not result.is_equal:
                result = _check(job, table)
        outcome.tables.append(result)
        if result.rejected and ROW_NUMBER in table.source_key:
            outcome.notes.append(
                f"{table.name} has no key but {ROW_NUMBER}, so all rows of a changed file count as new. Import the"
                " corrected rows from a file of their own."
            )


def _append(job: Job, table: Table, *, replaces: bool) -> tuple[Compared, list[str]]:
    """Return the comparison, and notes for the operator."""
    if not job.state.parts(table.name):
        job.display.show(f"dividing {table.name} into parts")
        job.state.save_parts(table.name, parts_of(job, table))
    parts = job.state.parts(table.name)
    left = [one for one in parts if replaces or not one.is_done]
    if left and (done := sum(one.part.rows for one in parts) - sum(one.part.rows for one in left)):
        job.display.say(f"{done:,} rows were copied before; the copy goes on.")
    counts = _write(job, table, left, replaces=replaces)
    result = _check(job, table)
    # One key that another writer has taken fails a whole batch.
    while left and result.missing:
        missing = result.missing
        _write(job, table, left, replaces=False)
        result = _check(job, table)
        if result.missing >= missing:
            break
    counts["added"] = min(counts["added"], result.cluster_rows)
    result.mended = counts["replaced"]
    notes = [f"Rows that this run has added to {table.name}: {counts['added']:,}."]
    if (present := result.cluster_rows - counts.total()) > 0:
        notes[0] += f" Rows that it had already, or that the files repeat: {present:,}."
    if result.missing:
        notes.append(f"{table.name} lacks rows that the import has sent; --overwrite writes them again.")
    return result, notes


def _write(job: Job, table: Table, parts: Sequence[StoredPart], *, replaces: bool) -> Counter[str]:
    state, counts = job.state, Counter[str]()
    tasks = [_Append(table, one, replaces) for one in parts]
    left = sum(one.part.rows for one in parts)
    if replaces:
        state.forget_rejected(table.name, BY_CLUSTER)
    meter = Meter(job.display, "appending to", 0, left)

    def take(task: _Append, step: Step) -> None:
        counts.update(step.found or ())
        counts["added"] = max(counts["added"] - len(step.rejected), 0)
        if step.is_last:
            state.end_part(table.name, task.stored.number, task.stored.part.rows)

    job.run(tasks, left, meter, take)
    return counts


def _check(job: Job, table: Table) -> Compared:
    state, result, converter = job.state, Compared(table.name), Converter(table)
    parts = state.parts(table.name)
    meter = Meter(job.display, "comparing", 0, sum(one.part.rows for one in parts))
    in_both, only_in_files = Sums(), Sums()

    def take(_: _Check, step: Step) -> None:
        arrived, missing = step.found or ([], [])
        checksums.add(in_both, arrived)
        checksums.add(only_in_files, missing)
        result.missing += len(missing)
        for key, _digest in missing[: KEYS_NAMED_MAX - len(result.keys)]:
            result.keys.append(f"{converter.key_text(split_cells(key))}: only in the source")

    state.forget_unfit(table.name)
    job.run([_Check(table, one) for one in parts], meter.total, meter, take)
    state.write_rejected()
    result.source_rows, result.source_checksum = checksums.total(in_both + only_in_files)
    result.cluster_rows, result.cluster_checksum = checksums.total(in_both)
    result.rejected = state.count_rejected(table.name)
    return result
