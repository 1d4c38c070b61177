"""Reads the sheets of a workbook with calamine. The formats have no index of rows, so a sheet is in memory whole."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from datetime import date, time, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Any

from python_calamine import CalamineError, CalamineWorkbook, PasswordError, SheetTypeEnum

from ourodb.connectors.importing.files import numbers
from ourodb.connectors.importing.files.cells import Exact, Record
from ourodb.connectors.importing.files.contents import Contents
from ourodb.connectors.importing.files.options import Options
from ourodb.connectors.importing.files.readings import outcomes, stripped
from ourodb.connectors.importing.files.text import Place
from ourodb.connectors.problems import ImportProblem


@contextmanager
def _workbook(contents: Contents) -> Iterator[CalamineWorkbook]:
    with contents.plain() as path, Path(path).open("rb") as file:
        try:
            with CalamineWorkbook.from_filelike(file) as workbook:
                yield workbook
        except PasswordError:
            raise ImportProblem(f"{contents.label} has a password; save a copy without one") from None
        except CalamineError as error:
            raise ImportProblem(f"{contents.label} is damaged, or no spreadsheet ({error})") from None


def sheet_names(contents: Contents) -> list[str]:
    with _workbook(contents) as workbook:
        return [sheet.name for sheet in workbook.sheets_metadata if sheet.typ == SheetTypeEnum.WorkSheet]


class Sheet:
    """A grid. A label that is merged downward holds for each of its rows, and an amount counts once.

    A number in the first column, such as a year, is a label.
    """

    line = "row"

    def __init__(self, contents: Contents, name: str, options: Options) -> None:
        with _workbook(contents) as workbook:
            self._sheet = workbook.get_sheet_by_name(name)
        tops = [top + 1 for (top, _), (bottom, _) in self._sheet.merged_cell_ranges or () if bottom > top]
        if tops and not options.is_planned and options.get("merged") is None:
            options.found("merged", "labels")
            options.note(
                f"cells that are merged over rows: {len(tops):,}, first in row {min(tops)}. Each row gets such a text,"
                f" date or first column, and only the top row another number; {options.flag('merged', 'all')} repeats"
                f" numbers too, {options.flag('merged', 'none')} nothing"
            )
        self._merged = options.get("merged") or "all"
        self._row = 0

    def _is_repeated(self, column: int, cell: str) -> bool:
        if self._merged == "labels":
            return not column or not outcomes(numbers.read_number, stripped(cell), numbers.MARKS)
        return self._merged == "all"

    def count_lines(self) -> int:
        return self._sheet.end[0] + 1 if self._sheet.end else 0

    def last_line(self) -> int:
        return self._row

    def records(self, place: Place) -> Iterator[Record]:
        sheet = self._sheet
        if sheet.start is None:
            return
        left = sheet.start[1]
        merged: dict[int, list[tuple[int, int]]] = {}
        for (top, column), (bottom, _) in sheet.merged_cell_ranges or ():
            if bottom > top:
                merged.setdefault(top, []).append((column - left, bottom))
        carried: dict[int, tuple[str, int]] = {}
        for index, values in enumerate(sheet.iter_rows()):
            cells = [_cell(value) for value in values]
            if any(cells):
                for column, (cell, bottom) in carried.items():
                    cells[column] = cell if index <= bottom else cells[column]
            for column, bottom in merged.get(index, ()):
                if 0 <= column < len(cells) and self._is_repeated(column, cells[column]):
                    carried[column] = (cells[column], bottom)
            self._row = index + 1
            yield self._row, cells

    def place(self) -> Place | None:
        return None


def _cell(value: Any) -> str:
    if isinstance(value, str):
        return value
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, date | time):
        return value.isoformat()
    if isinstance(value, timedelta):
        minutes, rest = divmod(abs(value), timedelta(minutes=1))
        fraction = f".{rest.microseconds:06}" if rest.microseconds else ""
        return f"{'-' if value.days < 0 else ''}{minutes // 60}:{minutes % 60:02}:{rest.seconds:02}{fraction}"
    number = Decimal(repr(value))
    return Exact(int(number) if number.is_finite() and number == int(number) else number)
