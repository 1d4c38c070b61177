"""Looks into the XML of a sheet of XLSX for what calamine doesn't tell.

Calamine gives errors and formulas without a result as empty cells, and allocates the whole rectangle around a sheet's
values: one stray cell in the far corner would take all memory.
"""

from __future__ import annotations

import re
import xml.etree.ElementTree as ET
import zipfile
from pathlib import PurePosixPath
from typing import Final
from xml.parsers import expat

from ourodb.base import limits
from ourodb.connectors.importing.files.contents import Contents
from ourodb.connectors.importing.files.options import Options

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
        options.note(
            f"cells with an error or a formula that was never computed are read as null: {cells.lost:,}, first"
            f" {', '.join(cells.first_lost)}; mend them, or open the workbook and save it again"
        )


def _member(archive: zipfile.ZipFile, sheet: str) -> str:
    """Raises KeyError."""
    links = ET.fromstring(archive.read("xl/_rels/workbook.xml.rels"))
    targets = {link.get("Id"): link.attrib["Target"] for link in links}
    for element in ET.fromstring(archive.read("xl/workbook.xml")).iterfind(".//{*}sheet"):
        for name, value in element.attrib.items():
            if element.get("name") == sheet and name.endswith("}id"):
                return str(PurePosixPath("/xl", targets[value])).lstrip("/")
    raise KeyError(sheet)
