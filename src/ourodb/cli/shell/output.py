"""Prints rows: as a table for people, as JSON or CSV for programs.

Rows come page by page, and each is printed before the next one is asked for, so a result may be larger than memory. In
a table a row is one line: control characters in texts are shown by their codes, and can't steer the terminal.
"""

from __future__ import annotations

import json
import re
import shutil
from abc import ABC, abstractmethod
from collections.abc import Sequence
from typing import IO, Final

from rich.cells import cell_len, chop_cells

from ourodb.connectors.exporting import csv_fields
from ourodb.cql.types import native
from ourodb.cql.types.base import CqlType
from ourodb.cql.types.json_text import to_json
from ourodb.cql.wire.column_types import type_of
from ourodb.cql.wire.columns import ColumnSpec

Row = Sequence[bytes | None]

_TEXTS: Final = (native.TEXT, native.ASCII)
_NUMBERS: Final = frozenset("tinyint smallint int bigint varint counter float double decimal".split())
_CONTROL: Final = r"\x00-\x08\x0b-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\ud800-\udfff"
_steering = re.compile(f"[{_CONTROL}]")
_not_in_a_line = re.compile(rf"[\\\t\n{_CONTROL}]")
_SHORT_CODES: Final = {"\\": "\\\\", "\n": "\\n", "\r": "\\r", "\t": "\\t"}
_CQL_WORD: Final = re.compile(r"""( *)(\n|(?:'[^']*'|"[^"]*"|\$\$.*?\$\$|/\*.*?\*/|[^ \n])+)""", re.DOTALL)
"""Blanks, and then a line's end or a word with all that is quoted in it."""


def text_of(type_: CqlType, value: bytes) -> str:
    """A value as people read it: a literal, but texts and times without the quotes."""
    if type_ in _TEXTS:
        return value.decode()
    if not value and type_ is not native.BLOB:
        return ""
    literal = type_.literal(value)
    return literal[1:-1] if literal[0] == "'" else literal


def visible(text: str) -> str:
    """A text that takes one line and reads back as the same, whatever is in it."""
    return _not_in_a_line.sub(_code, text)


def harmless(text: str) -> str:
    """Lines of text that can't steer the terminal."""
    return _steering.sub(_code, text)


def folded_cql(text: str, columns: int) -> str:
    """The same statements in lines of at most so many columns. Nothing that is quoted is broken."""
    lines = [""]
    for blanks, word in _CQL_WORD.findall(text):
        line = lines[-1].rpartition("\n")[2]
        if word == "\n":
            lines.append("")
        elif line and cell_len(line + blanks + word.partition("\n")[0]) > columns:
            lines.append(f"        {word}")
        else:
            lines[-1] += blanks + word
    return "\n".join(lines)


def _code(found: re.Match[str]) -> str:
    sign = found[0]
    return _SHORT_CODES.get(sign) or (f"\\x{ord(sign):02x}" if sign < "\u0100" else f"\\u{ord(sign):04x}")


class Output(ABC):
    """Prints the rows of one statement.

    Attributes:
        row_count: the rows printed so far.
        has_begun: a page was printed, maybe without rows.
    """

    def __init__(self, file: IO[str], columns: Sequence[ColumnSpec]) -> None:
        self.row_count = 0
        self.has_begun = False
        self._file = file
        self._names = [column.name for column in columns]
        self._types = [type_of(column.type_option) for column in columns]

    def page(self, rows: Sequence[Row]) -> None:
        """Print rows."""
        self._file.write("".join([line + "\n" for line in self._lines(rows)]))
        self.row_count += len(rows)
        self.has_begun = True

    @abstractmethod
    def _lines(self, rows: Sequence[Row]) -> list[str]:
        """The lines of a page."""


class JsonLines(Output):
    """Prints each row as one line with a JSON object."""

    def _lines(self, rows: Sequence[Row]) -> list[str]:
        names = [json.dumps(name, ensure_ascii=False) + ": " for name in self._names]
        columns = list(zip(names, self._types, strict=True))
        return [
            "{"
            + ", ".join(
                [name + to_json(type_, cell) for (name, type_), cell in zip(columns, row, strict=True)]
            )
            + "}"
            for row in rows
        ]


class Csv(Output):
    """Prints the column names, then the rows. A null is an empty field, an empty text is two quotes."""

    def _lines(self, rows: Sequence[Row]) -> list[str]:
        lines = [] if self.has_begun else [",".join(map(self._name, self._names))]
        for row in rows:
            cells = zip(self._types, row, strict=True)
            lines.append(
                ",".join(["" if cell is None else self._cell(text_of(type_, cell)) for type_, cell in cells])
            )
        return lines

    def _name(self, name: str) -> str:
        return self._cell(name)

    def _cell(self, text: str) -> str:
        return csv_fields.field(text)


class CsvOfTexts(Csv):
    """CSV for spreadsheets, which would otherwise evaluate formulas and reformat numbers and dates."""

    def _name(self, name: str) -> str:
        return csv_fields.spreadsheet_name(name)

    def _cell(self, text: str) -> str:
        return csv_fields.spreadsheet_field(text)


class Table(Output):
    """Prints aligned columns under their names or, if they don't fit, one line per value."""

    def __init__(self, file: IO[str], columns: Sequence[ColumnSpec], expanded: bool | None) -> None:
        """``expanded`` prints one line per value; None does so if the terminal is too narrow for the rows."""
        super().__init__(file, columns)
        self._names = list(map(visible, self._names))
        self._widths = list(map(cell_len, self._names))
        self._expanded = expanded

    def end(self) -> None:
        """Print the number of rows, after the last page."""
        self._file.write(f"\n({self.row_count:,} row{'' if self.row_count == 1 else 's'})\n")

    def _lines(self, rows: Sequence[Row]) -> list[str]:
        shown = [list(map(_shown, self._types, row)) for row in rows]
        for index, width in enumerate(self._widths):
            self._widths[index] = max([width, *[cell_len(cells[index]) for cells in shown]])
        if self._expanded is None:
            table_width = sum(self._widths) + 3 * len(self._widths) - 1
            self._expanded = self._file.isatty() and table_width > shutil.get_terminal_size().columns
        return self._expand(shown) if self._expanded else self._tabulate(shown)

    def _tabulate(self, rows: Sequence[Sequence[str]]) -> list[str]:
        lines = []
        if not self.has_begun:
            lines.append(" " + " | ".join(map(_left, self._names, self._widths)).rstrip())
            lines.append("+".join(["-" * (width + 2) for width in self._widths]))
        places = [_right if type_.cql_name in _NUMBERS else _left for type_ in self._types]
        for row in rows:
            cells = zip(places, row, self._widths, strict=True)
            lines.append(" " + " | ".join([place(cell, width) for place, cell, width in cells]).rstrip())
        return lines

    def _expand(self, rows: Sequence[Sequence[str]]) -> list[str]:
        name_width = max(map(cell_len, self._names))
        room = shutil.get_terminal_size().columns - name_width - 4 if self._file.isatty() else 0
        lines = []
        for number, row in enumerate(rows, self.row_count + 1):
            lines.append(f"-- row {number:,}")
            for name, cell in zip(self._names, row, strict=True):
                first, *rest = chop_cells(cell, room) if cell_len(cell) > room > 1 else [cell]
                lines.append(f" {_left(name, name_width)} | {first}")
                lines += [f" {' ' * name_width} . {part}" for part in rest]
        return lines


def _shown(type_: CqlType, cell: bytes | None) -> str:
    return "null" if cell is None else visible(text_of(type_, cell))


def _left(text: str, width: int) -> str:
    return text + " " * (width - cell_len(text))


def _right(text: str, width: int) -> str:
    return " " * (width - cell_len(text)) + text
