"""Reads the sheets of a workbook with calamine. The formats have no index of rows, so a sheet is in memory whole.

``inspect`` looks into the XML of a sheet of XLSX for what calamine doesn't tell. Calamine gives errors and formulas
without a result as empty cells, and allocates the whole rectangle around a sheet's values: one stray cell in the far
corner would take all memory.
"""

from __future__ import annotations

import re
import xml.etree.ElementTree as ET
import zipfile
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import date, time, timedelta
from decimal import Decimal
from pathlib import Path, PurePosixPath
from typing import Any, Final
from xml.parsers import expat

from python_calamine import CalamineError, CalamineWorkbook, PasswordError, SheetTypeEnum

from ourodb.base import limits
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


_REFERENCE: Final = re.compile(r"([A-Z]+)([0-9]+)")


class _Cells:
    def __init__(self) -> None:
        self.rows = 0
        self.last_column = "A"
        self.lost = 0
        self.first_lost: list[str] = []
        self._cell: dict[str, str] = {}
        self._has_formula = self._has_value = self._is_in_value = False

    def start(self, tag: str, attributes: dict[str, str]) -> None:
        name = tag.rpartition(":")[2]
        self._is_in_value = name in ("v", "t")
        if name == "c":
            self.end_cell()
            self._cell = attributes
        elif name == "f":
            self._has_formula = True

    def text(self, text: str) -> None:
        self._has_value |= self._is_in_value and not text.isspace()

    def end_cell(self) -> None:
        kind, reference = self._cell.get("t"), self._cell.get("r", "")
        if kind == "e" or (self._has_formula and not self._has_value and kind != "str"):
            self.lost += 1
            self.first_lost += [reference][: 3 - len(self.first_lost)]
        if self._has_value and (found := _REFERENCE.fullmatch(reference)):
            self.rows = max(self.rows, int(found[2]))
            if (len(found[1]), found[1]) > (len(self.last_column), self.last_column):
                self.last_column = found[1]
        self._has_formula = self._has_value = False


def inspect(contents: Contents, sheet: str, options: Options) -> None:
    """Raises ImportProblem if the sheet is too large."""
    cells = _Cells()
    with contents.plain() as path:
        if not zipfile.is_zipfile(path):
            return
        parser = expat.ParserCreate()
        parser.StartElementHandler, parser.CharacterDataHandler = cells.start, cells.text
        try:
            with zipfile.ZipFile(path) as archive, archive.open(_member(archive, sheet)) as stream:
                parser.ParseFile(stream)
        except KeyError:
            return  # It is ODS or XLSB.
        except (expat.ExpatError, ET.ParseError) as error:
            raise options.problem(f"it is damaged ({error})") from None
    cells.end_cell()
    columns = sum((ord(letter) - 64) * 26**place for place, letter in enumerate(reversed(cells.last_column)))
    if cells.rows * columns > limits.FILE_SHEET_CELLS_MAX:
        raise options.problem(
            f"its values reach row {cells.rows} and column {cells.last_column}, and the limit is"
            f" {limits.FILE_SHEET_CELLS_MAX:,} cells; delete stray cells, or save it as CSV"
        )
    if cells.lost:
        found = f"{cells.lost:,}, first {', '.join(cells.first_lost)}"
        remedy = "mend them, or open the workbook and save it again"
        options.accept_loss(
            "errors", "null", f"cells have an error or an uncomputed formula: {found}; {remedy}"
        )
        options.note(f"cells with an error or a formula that was never computed are read as null: {found}")


def _member(archive: zipfile.ZipFile, sheet: str) -> str:
    """Raises KeyError."""
    links = ET.fromstring(archive.read("xl/_rels/workbook.xml.rels"))
    targets = {link.get("Id"): link.attrib["Target"] for link in links}
    for element in ET.fromstring(archive.read("xl/workbook.xml")).iterfind(".//{*}sheet"):
        for name, value in element.attrib.items():
            if element.get("name") == sheet and name.endswith("}id"):
                return str(PurePosixPath("/xl", targets[value])).lstrip("/")
    raise KeyError(sheet)
