r"""Splits lines into cells, as the program that wrote them meant it.

Python's ``csv`` splits CSV: it knows the line of each record, and goes on after a broken one. The text formats of
PostgreSQL (COPY) and MySQL (``-B``, INTO OUTFILE) share one reader, since no escape that one writes means something
else to the other. cqlsh escapes twice: it spells a line break as ``\n``, and its CSV writer doubles that backslash.

Source: PostgreSQL's manual, "COPY, File Formats"; MySQL's, "LOAD DATA, Field and Line Handling"; cqlshlib/copyutil.py.
"""

from __future__ import annotations

import csv
import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from ourodb.base import limits
from ourodb.connectors.importing.files.cells import MISSING

CHARACTERS: Final = {"tab": "\t", "space": " ", "none": "\ud800", "double": '"', "single": "'"}
_NULLS: Final = {"unquoted": "", "backslash": "\\N", "word": "NULL"}
_ESCAPED: Final = re.compile(r"\\(.)", re.DOTALL)
_ESCAPES: Final = {"n": "\n", "r": "\r", "t": "\t", "\\": "\\", "'": "'", '"': '"'}
_SQL_ESCAPES: Final = _ESCAPES | {"b": "\b", "f": "\f", "v": "\v", "0": "\0", "Z": "\x1a"}
_CQLSH_ESCAPED: Final = re.compile(r"\\(?:([nrt\\])|x([0-9a-f]{2}))")

Split = tuple[list[str], list[str] | csv.Error]
"""A record's lines, and its cells."""


@dataclass(frozen=True)
class Dialect:
    """Each field is an option. With a ``null_mark``, a null is ``MISSING``, and an empty cell is the empty text."""

    separator: str
    quote: str
    escape: str
    trim: bool
    written_by: str = "other"
    null_mark: str = "none"
    line_end: str = "any"

    @property
    def delimiter(self) -> str:
        return CHARACTERS.get(self.separator, self.separator)

    @property
    def quote_character(self) -> str:
        return "" if self.quote == "none" else CHARACTERS[self.quote]

    def split(self, lines: Iterable[str]) -> Iterator[Split]:
        if self.written_by == "sql":
            return self._split_sql(lines)
        records = self._split_csv(lines)
        return records if self.null_mark == "none" else self._with_nulls(records)

    def quoted(self, text: str, cells: Sequence[str]) -> Iterator[bool]:
        """For each cell of a record without escapes and padding, whether it stood in quotes."""
        quote, position = self.quote_character, 0
        for cell in cells:
            is_quoted = bool(quote) and text.startswith(quote, position)
            position += len(cell) + (cell.count(quote) + 3 if is_quoted else 1)
            yield is_quoted

    def _split_csv(self, lines: Iterable[str]) -> Iterator[Split]:
        quote = self.quote_character or None
        is_cqlsh = self.written_by == "cqlsh"
        has_escapes = self.escape == "backslash" and not is_cqlsh
        rest, delimiter = iter(lines), self.delimiter
        is_plain = not (is_cqlsh or has_escapes or self.trim or self.separator == "space")
        begun: list[str] = []
        taken: list[str] = []

        def feed() -> Iterator[str]:
            while (line := begun.pop() if begun else next(rest, None)) is not None:
                taken.append(line)
                if has_escapes and quote:
                    line = _ESCAPED.sub(lambda found: found[1] * 2 if found[1] == quote else found[0], line)
                yield line

        csv.field_size_limit(limits.FILE_RECORD_CHARACTERS_MAX)
        reader = csv.reader(
            feed(),
            delimiter=self.delimiter,
            quotechar=quote,
            escapechar="\\" if is_cqlsh else None,
            quoting=csv.QUOTE_MINIMAL if quote else csv.QUOTE_NONE,
            skipinitialspace=self.trim or self.separator == "space",
            strict=True,
        )
        for first in rest:
            if is_plain and not (quote and quote in first) and (text := first.rstrip("\r\n")):
                yield [first], text.split(delimiter)
                continue
            begun.append(first)
            taken = []
            try:
                cells = next(reader)
            except StopIteration:
                return
            except csv.Error as error:
                yield taken, error
                continue
            if has_escapes:
                cells = [_ESCAPED.sub(lambda found: _ESCAPES.get(found[1], found[0]), cell) for cell in cells]
            elif is_cqlsh and "\\" in taken[0]:
                cells = [_CQLSH_ESCAPED.sub(_cqlsh_character, cell) for cell in cells]
            yield taken, [cell.strip() for cell in cells] if self.trim else cells

    def _with_nulls(self, records: Iterable[Split]) -> Iterator[Split]:
        null = _NULLS[self.null_mark]
        in_quotes = f"{self.quote_character}{null}{self.quote_character}"
        for taken, cells in records:
            if isinstance(cells, list) and null in cells:
                text = "".join(taken)
                if in_quotes in text and self.escape == "doubled" and not self.trim:
                    pairs = zip(cells, self.quoted(text, cells), strict=True)
                    cells = [cell if is_quoted or cell != null else MISSING for cell, is_quoted in pairs]
                else:
                    cells = [MISSING if cell == null else cell for cell in cells]
            yield taken, cells

    def _split_sql(self, lines: Iterable[str]) -> Iterator[Split]:
        delimiter, quote, null = self.delimiter, self.quote_character, _NULLS.get(self.null_mark)
        end = re.escape(delimiter)
        enclosed = rf"{quote}(?:[^\\{quote}]++|\\.)*+{quote}|(?!{quote})" if quote else ""
        field = re.compile(rf"({enclosed}(?:[^\\{end}]++|\\.)*+){end}|.+", re.DOTALL)
        escapes = _SQL_ESCAPES | {character: character for character in (delimiter, "\n", "\r")}

        def value(raw: str) -> str:
            if raw == null:
                return MISSING
            raw = raw[1:-1] if quote and raw.startswith(quote) else raw
            raw = _ESCAPED.sub(lambda found: escapes.get(found[1], found[0]), raw) if "\\" in raw else raw
            return raw.strip() if self.trim else raw

        for taken, text in self._sql_records(lines):
            if text in ("", "\\."):
                yield taken, []
            elif "\\" not in text and not (quote and quote in text):
                yield taken, list(map(value, text.split(delimiter)))
            elif None in (fields := [found[1] for found in field.finditer(text + delimiter)]):
                yield taken, csv.Error("a quote or an escape doesn't end with its cell")
            else:
                yield taken, list(map(value, fields))

    def _sql_records(self, lines: Iterable[str]) -> Iterator[tuple[list[str], str]]:
        """Each record's lines, and its text. MySQL escapes only the first character of its own line end."""
        quote, endings = self.quote_character, "\n" if self.line_end == "lf" else "\r\n"
        ending = {"lf": "\n", "crlf": "\r\n"}.get(self.line_end, "")
        taken: list[str] = []
        quotes = characters = 0
        for line in lines:
            taken.append(line)
            characters += len(line)
            text = line.rstrip(endings)
            bare = _ESCAPED.sub("x", text) if "\\" in text else text
            quotes += bare.count(quote) if quote else 0
            if line.endswith(ending) and not bare.endswith("\\") and not quotes % 2:
                yield taken, "".join(taken[:-1]) + text
            elif characters > limits.FILE_RECORD_CHARACTERS_MAX:
                yield taken, "\\"  # An escape without an end, so the caller refuses the record.
            else:
                continue
            taken, quotes, characters = [], 0, 0
        if taken:
            yield taken, "".join(taken)


def _cqlsh_character(found: re.Match[str]) -> str:
    return _ESCAPES[found[1]] if found[1] else chr(int(found[2], 16))
