"""Copies the parts of a plan's tables that aren't in the cluster yet.

A part is recorded as begun before its first write, and as done once the cluster has acknowledged its last. A part that
was begun before is copied again as a whole. Its rows may have changed since, so then nulls are written too.

A file can't change during its import. So a run that copies all its parts also makes its checksums for the comparison.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from ourodb.base import limits
from ourodb.connectors import addresses
from ourodb.connectors.importing import checksums
from ourodb.connectors.importing.checksums import Sums
from ourodb.connectors.importing.connections import Connections
from ourodb.connectors.importing.encoded_rows import EncodedRows, encode_rows
from ourodb.connectors.importing.job import Job, Meter
from ourodb.connectors.importing.plan import Table
from ourodb.connectors.importing.source import Part, Row, Source, Unreadable
from ourodb.connectors.importing.state import Rejected, shown
from ourodb.connectors.importing.values import Converter
from ourodb.connectors.importing.workers import Step
from ourodb.connectors.importing.writer import rejection

_STEP_ROWS: Final = 2_000
"""Rows that are converted at a time, and after which the bar moves."""


@dataclass(eq=False)
class _Copy:
    table: Table
    number: int
    part: Part
    is_new: bool
    is_summed: bool

    def run(self, connections: Connections, report: Callable[[Step], None]) -> None:
        writer, table = connections.shared_writer, self.table
        is_new, self.is_new = self.is_new, False
        if not is_new:
            # Counters are read before they are mended, so the increments of a try that failed have to land first.
            writer.flush()
        sums = Sums()
        for rows, rejected in converted(connections.source, writer.converter(table), self.number, self.part):
            writer.put_rows(table, rows, is_new=is_new)
            writer.send()
            if self.is_summed:
                checksums.add(sums, checksums.source_entries(rows))
            report(Step(len(rows) + len(rejected), [*rejected, *connections.take_rejected()]))
        writer.flush()
        report(Step(0, connections.take_rejected(), sums))


def copy(job: Job, tables: Sequence[Table]) -> None:
    """Copy what is left of these tables."""
    state = job.state
    tasks: list[_Copy] = []
    done = 0
    is_file = addresses.parse(job.plan.source).kind == "files"
    for table in tables:
        if not state.parts(table.name):
            job.display.show(f"dividing {table.name} into parts")
            state.save_parts(table.name, parts_of(job, table))
        known = state.known(table.name)
        is_shared = known is not None and known.is_shared
        is_summed = is_file and not any(stored.is_done for stored in state.parts(table.name))
        if is_summed:
            job.copied_sums[table.name] = Sums()
        for stored in state.parts(table.name):
            if stored.is_done:
                done += stored.part.rows
            else:
                is_new = not (stored.is_begun or is_shared)
                tasks.append(_Copy(table, stored.number, stored.part, is_new, is_summed))
    left = sum(task.part.rows for task in tasks)
    if tasks and done:
        job.display.say(f"{done:,} rows were copied before; the copy goes on.")
    meter = Meter(job.display, "copying", done, done + left)
    copied: dict[_Copy, int] = {}

    def take(task: _Copy, step: Step) -> None:
        if step.is_first:
            meter.done -= copied.get(task, 0)
            copied[task] = 0
            state.forget_rejected(task.table.name, origin_of(task.number))
            state.begin_part(task.table.name, task.number)
        copied[task] += step.rows
        if step.found:
            job.copied_sums[task.table.name].update(step.found)
        if step.is_last:
            meter.total += copied[task] - task.part.rows
            state.end_part(task.table.name, task.number, copied.pop(task))

    # A table that can't be divided takes longest, so it begins first.
    tasks.sort(key=lambda task: task.part.rows <= 2 * limits.IMPORT_PART_ROWS)
    job.run(tasks, left, meter, take)


def parts_of(job: Job, table: Table) -> list[Part]:
    return job.connections.patiently(lambda: job.source.parts(table, limits.IMPORT_PART_ROWS))


def origin_of(part: int) -> str:
    return f"part {part}"


def converted(
    source: Source, converter: Converter, number: int, part: Part
) -> Iterator[tuple[EncodedRows, Sequence[Rejected]]]:
    """Give a part's rows with their cells, some at a time, and beside them those that are rejected."""
    table, origin, count = converter.table, origin_of(number), 0
    for batch in source.read(table, part):
        for start in range(0, len(batch), _STEP_ROWS):
            some = batch[start : start + _STEP_ROWS]
            readable = [row for row in some if not isinstance(row, Unreadable)]
            rows, reasons = encode_rows(converter, readable)
            yield rows, list(_rejected(table, some, reasons, origin, count)) if len(rows) < len(some) else []
            count += len(some)


def _rejected(
    table: Table, rows: Sequence[Row | Unreadable], reasons: Mapping[int, str], origin: str, before: int
) -> Iterator[Rejected]:
    """``reasons`` are by the index among the readable rows."""
    indexes = itertools.count()
    for number, row in enumerate(rows, before + 1):
        if isinstance(row, Unreadable):
            text = {"text": shown(row.text)} if row.text else {}
            yield Rejected(table.name, row.where, row.reason, text, origin, number)
        elif (reason := reasons.get(next(indexes))) is not None:
            yield rejection(table, row, reason, origin, number)
