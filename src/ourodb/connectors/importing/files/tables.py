"""Describes, divides and reads a table whose cells are text."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from itertools import islice
from typing import Any

from ourodb.base import limits
from ourodb.connectors.importing.accounts import Account
from ourodb.connectors.importing.files import keys
from ourodb.connectors.importing.files.cells import MISSING, Record, Rows, batches, size_of
from ourodb.connectors.importing.files.layout import Layout
from ourodb.connectors.importing.files.options import Options
from ourodb.connectors.importing.files.readings import ColumnReading
from ourodb.connectors.importing.files.survey import ColumnSurvey, conclude
from ourodb.connectors.importing.files.text import START, Place
from ourodb.connectors.importing.source import ROW_NUMBER, Row, SourceTable, Unreadable
from ourodb.connectors.problems import Unfit

Span = tuple[int, int, int, int]
"""Of a part: the rows before it, its rows, and the ``Place`` where it begins."""


class TextTable:
    def __init__(self, rows: Rows, options: Options) -> None:
        self.surveyed_spans: list[Span] = []
        self._rows = rows
        self._options = options

    def describe(self) -> SourceTable | None:
        """Read all rows, and record the options. Return None if there is no column."""
        surveys, count = self._survey()
        unnamed = self._rows.unnamed()
        surveys = [one for one in surveys if not (one.is_empty and one.name in unnamed)]
        if not surveys:
            return None
        columns = conclude(surveys, self._options, self._rows.line)
        possible = [one.name for one in surveys if one.may_be_key and one.cells == count]
        ascending = [one.name for one in surveys if one.is_ascending]
        values = partial(self.read, span=(0, -1, *START))
        return keys.with_key(columns, possible, count, values, self._options, ascending=ascending)

    def _survey(self) -> tuple[list[ColumnSurvey], int]:
        rows, options = self._rows, self._options
        surveys: list[ColumnSurvey] = []
        count = rejected = 0
        first: Unreadable | None = None

        def widen() -> None:
            names = rows.columns()[len(surveys) :]
            surveys.extend(ColumnSurvey(name, options, is_typed=rows.is_typed) for name in names)

        widen()
        for batch in batches(
            rows.survey(), size_of, min(limits.FILE_SURVEY_ROWS_MAX, limits.FILE_BATCH_ROWS_MAX)
        ):
            widen()
            records = [record for record in batch if not isinstance(record, Unreadable)]
            if not first and len(records) < len(batch):
                first = next(record for record in batch if isinstance(record, Unreadable))
            count += len(records)
            rejected += len(batch) - len(records)
            lines, width = [line for line, _ in records], len(surveys)
            table = [
                cells if len(cells) == width else cells + [MISSING] * (width - len(cells))
                for _, cells in records
            ]
            for survey, column in zip(surveys, zip(*table, strict=True), strict=False):
                survey.add(lines, column)
        if first and rejected > count:
            raise options.problem(f"most rows can't be read; the first is {first.where}: {first.reason}")
        if first:
            options.note(
                f"rows that will be rejected: {rejected:,}; the first is {first.where}: {first.reason}"
            )
        if isinstance(rows, Layout) and rows.starts:
            self.surveyed_spans = _spans(rows.starts, count + rejected)
        return surveys, count

    def account(self, *, is_plain: bool) -> Account | None:
        return self._rows.account(is_plain=is_plain)

    def spans(self, rows_each: int) -> list[Span]:
        starts = []
        count = 0
        for count, _ in enumerate(self._rows.rows(START), 1):
            if count % rows_each == 0 and (place := self._rows.place()):
                starts.append((count, place))
        return _spans(starts, count)

    def read(self, types: Mapping[str, str], span: Span) -> Iterator[list[Row | Unreadable]]:
        """Args:
        types: the columns to read, and their types in the plan.
        """
        rows, options = self._rows, self._options
        names = rows.columns()
        for name in types:
            if name not in names and name != ROW_NUMBER:
                raise options.problem(f"it has no column {name!r}, but {', '.join(names)}; make a new plan")
        readers = [
            (names.index(name), ColumnReading(cql_type, name, options, is_typed=rows.is_typed))
            for name, cql_type in types.items()
            if name != ROW_NUMBER
        ]
        counter = list(types).index(ROW_NUMBER) if ROW_NUMBER in types else None
        number, count, offset, lines = span
        for batch in batches(islice(rows.rows((offset, lines)), None if count < 0 else count), size_of):
            if (columns := _read_columns(batch, readers)) is not None:
                if counter is not None:
                    columns.insert(counter, range(number + 1, number + 1 + len(batch)))
                number += len(batch)
                yield list(zip(*columns, strict=True))
                continue
            read: list[Row | Unreadable] = []
            for record in batch:
                number += 1
                if isinstance(record, Unreadable):
                    read.append(Unreadable(f"{options.label}, {record.where}", record.reason, record.text))
                    continue
                line, cells = record
                values: list[Any] = []
                try:
                    for index, reader in readers:
                        values.append(reader.one(cells[index]))
                except Unfit as error:
                    where = f"{options.label}, {rows.line} {line}, column {names[readers[len(values)][0]]}"
                    read.append(Unreadable(where, str(error), " | ".join(cells)))
                    continue
                if counter is not None:
                    values.insert(counter, number)
                read.append(values)
            yield read


def _spans(starts: Sequence[tuple[int, Place]], count: int) -> list[Span]:
    starts = [(0, START), *(start for start in starts if start[0] < count)]
    ends = [*(before for before, _ in starts[1:]), count]
    return [(before, end - before, *place) for (before, place), end in zip(starts, ends, strict=True)]


def _read_columns(
    batch: Sequence[Record | Unreadable], readers: Sequence[tuple[int, ColumnReading]]
) -> list[Sequence[Any]] | None:
    """Return the values of each reader's column, or None if a row has to be rejected."""
    table = [record[1] for record in batch if not isinstance(record, Unreadable)]
    if len(table) < len(batch):
        return None
    columns = list(zip(*table, strict=False))
    try:
        return [reader.all(columns[index]) for index, reader in readers]
    except Unfit:
        return None
