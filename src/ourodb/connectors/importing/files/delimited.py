"""The records of CSV and its relatives, each with the number of its line."""

from __future__ import annotations

import csv
import re
from collections.abc import Iterator, Sequence
from itertools import chain, dropwhile, islice
from typing import Final

from ourodb.base import limits
from ourodb.connectors.importing.files.cells import Record, batches
from ourodb.connectors.importing.files.contents import Contents
from ourodb.connectors.importing.files.options import Options
from ourodb.connectors.importing.files.sniffer import sniff
from ourodb.connectors.importing.files.text import (
    COMMENT_MARKS,
    Lines,
    Place,
    count_lines,
    open_lines,
    printable,
    undecoded,
)
from ourodb.connectors.importing.source import Unreadable

_DECLARATION: Final = re.compile(r'"?sep=([^\r\n"])"?[,;\t]*\s*', re.IGNORECASE)
_FORMULA: Final = re.compile(r'="([^"]*)"')
"""Keeps Excel from dropping zeros."""


class Delimited:
    """The records of a text file, with its titles and notes."""

    line = "line"

    def __init__(self, contents: Contents, options: Options) -> None:
        self._contents = contents
        self._options = options
        self._lines: Lines | None = None
        above = max(0, (int(options.get("header_line") or 0) or int(options.get("first_line") or 0)) - 1)
        with open_lines(contents, options) as lines:
            first = next(iter(lines), "")
            below = islice(chain([first], lines), above, above + limits.FILE_BATCH_ROWS_MAX)
            head = next(batches(below, len), [""])
            if not above and all(
                line.startswith(COMMENT_MARKS) for line in head[: limits.FILE_COMMENT_LINES_MIN]
            ):
                table = dropwhile(lambda line: line.startswith(COMMENT_MARKS), chain(head, lines))
                head = next(batches(table, len), head)
        declared = _DECLARATION.fullmatch(first)
        if declared:
            options.found("separator", {"\t": "tab", " ": "space"}.get(declared[1], declared[1]))
        self._declares = bool(declared)
        self._dialect = sniff(contents, head[self._declares and not above :], options)
        self._has_noted_quote = self._has_noted_formula = False

    def records(self, place: Place) -> Iterator[Record | tuple[int, Unreadable]]:
        with open_lines(self._contents, self._options, place) as self._lines:
            lines = self._lines
            for taken, cells in self._dialect.split(lines):
                number = lines.number - len(taken) + 1
                text = taken[0] if len(taken) == 1 else "".join(taken)
                if number == 1 and self._declares:
                    continue
                if len(taken) > 1 and isinstance(cells, list):
                    self._note_swallowed(number, taken, len(cells))
                if isinstance(cells, csv.Error):
                    yield number, self._misquoted(number, taken, cells)
                elif not text.isascii() and (reason := undecoded(text, self._options)):
                    yield number, Unreadable(f"line {number}", reason, printable(text))
                elif '="' in text and not self._options.marks_nulls:
                    yield number, self._without_formulas(number, cells)
                else:
                    yield number, cells

    def _without_formulas(self, number: int, cells: list[str]) -> list[str]:
        options = self._options
        if options.get("formulas") == "keep":
            return cells
        values = [found[1] if (found := _FORMULA.fullmatch(cell)) else cell for cell in cells]
        if values != cells and not self._has_noted_formula:
            self._has_noted_formula = True
            options.note(
                f'Excel\'s ="..." is read as the text in its quotes, first in line {number};'
                f" {options.flag('formulas', 'keep')} keeps it whole"
            )
        return values

    def _note_swallowed(self, number: int, taken: Sequence[str], width: int) -> None:
        """Two stray quotes, such as ditto marks, make one valid record of all rows between them."""
        separator = self._dialect.delimiter
        if self._has_noted_quote or width < 2 or any(line.count(separator) < width - 1 for line in taken):
            return
        self._has_noted_quote = True
        self._options.note(
            f"quotes make one row of the lines {number} to {number + len(taken) - 1}, though each looks like a row;"
            f" if they are rows, use {self._options.flag('quote', 'none')}"
        )

    def _misquoted(self, number: int, taken: Sequence[str], error: csv.Error) -> Unreadable:
        """A quote that runs over lines may have swallowed good rows, so the import stops."""
        options = self._options
        advice = f"mend it, or use {options.flag('quote', 'none')} or {options.flag('escape', 'backslash')}"
        if len(taken) > 1:
            raise options.problem(
                f"a quote in line {number} isn't closed before a separator, up to line {number + len(taken) - 1}"
                f" ({error}); {advice}"
            )
        return Unreadable(
            f"line {number}", f"a quote is out of place ({error}); {advice}", printable(taken[0])
        )

    def place(self) -> Place | None:
        return self._lines.place() if self._lines else None

    def count_lines(self) -> int:
        return count_lines(self._contents, self._options)

    def last_line(self) -> int:
        return self._lines.number if self._lines else 0
