"""What a whole file shows of the program that wrote it: its escapes, its marks for null, and its use of quotes.

``Marks`` searches chunks of text, and runs for every file. ``Quoting`` looks at each cell, so it runs only where the
marks leave a question.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final

from ourodb.connectors.importing.files.dialects import Dialect
from ourodb.connectors.importing.files.survey import NULL_WORDS

QUOTED_NULLS: Final = ('""', '"NULL"', '"\\N"', '"#N/A"')
_CQLSH_ESCAPE: Final = re.compile(r'\\\\(?:\\\\|[nrt]|x[0-9a-f]{2})|\\"')
_ESCAPE: Final = re.compile(r"\\(.?)", re.DOTALL)
_NUMBER_OR_DATE: Final = re.compile(
    r"-?(?:0|[1-9]\d*)(?:\.\d+)?(?:[eE][+-]?\d+)?|\d{4}-\d\d-\d\d[\d:.TZ +-]*"
)
_DRIVE: Final = re.compile(r":\\(?<=\b[A-Za-z]:\\)[a-z]")


@dataclass
class Marks:
    r"""Attributes:
    cells: the spellings of null, bare or in quotes, that stand between separators.
    escapes: the characters behind backslashes, apart from cells that are ``\N``.
    fits_cqlsh: cqlsh could have written each backslash.
    has_drive: a path such as ``C:\temp`` has a single backslash.
    has_inner_quotes: near backslashes, a quote without one stands within a cell, as in JSON.
    line_end: the one that ends MySQL's records, if the file has several kinds.
    """

    cells: set[str] = field(default_factory=set)
    escapes: set[str] = field(default_factory=set)
    fits_cqlsh: bool = True
    has_drive: bool = False
    has_quotes: bool = False
    has_inner_quotes: bool = False
    has_bare_feeds: bool = False
    line_end: str = "any"


def marks_of(chunks: Iterable[str], delimiter: str) -> Marks:
    marks, edge = Marks(), rf"[^{re.escape(delimiter)}\r\n]"
    patterns = {
        cell: re.compile(rf"{re.escape(cell)}(?<!{edge}.{{{len(cell)}}})(?!{edge})")
        for cell in (*QUOTED_NULLS, "\\N", "NULL")
    }
    has_returns = False
    for chunk in chunks:
        marks.cells.update(
            [
                cell
                for cell in patterns.keys() - marks.cells
                if cell[0] in chunk and patterns[cell].search(chunk)
            ]
        )
        marks.has_quotes |= '"' in chunk
        has_returns |= "\r" in chunk
        marks.has_bare_feeds = marks.has_bare_feeds or chunk.count("\n") > chunk.count("\r\n")
        if "\\" in chunk:
            marks.escapes.update(_ESCAPE.findall(patterns["\\N"].sub("x", chunk)))
            marks.fits_cqlsh = marks.fits_cqlsh and "\\" not in _CQLSH_ESCAPE.sub("", chunk)
            marks.has_inner_quotes |= bool(
                re.search(f'"(?<={edge}"){edge}', _ESCAPE.sub("x", chunk.lstrip("\ufeff")))
            )
            marks.has_drive |= bool(_DRIVE.search(chunk))
    if has_returns and marks.has_bare_feeds:
        marks.line_end = "crlf" if "\r" in marks.escapes else "lf"
    return marks


@dataclass
class Quoting:
    """How a file uses double quotes, if it is read as CSV. The sets hold the positions of columns.

    Attributes:
        is_broken: a quote stands where no writer of CSV puts one.
        is_needed: quotes hold a record together, or enclose doubled quotes.
        needless, bare: have a value that needs no quotes, with them and without them.
        words: have a bare value that begins with a letter.
        texts: have a value that is neither a plain number nor a date.
        first: the first record of the full width, which may be the header.
        is_first_quoted: all cells of that record stand in quotes.
    """

    is_broken: bool = False
    is_needed: bool = False
    needless: set[int] = field(default_factory=set)
    bare: set[int] = field(default_factory=set)
    words: set[int] = field(default_factory=set)
    texts: set[int] = field(default_factory=set)
    first: list[str] = field(default_factory=list)
    is_first_quoted: bool = False
    quoted_nulls: set[int] = field(default_factory=set)
    bare_empty: set[int] = field(default_factory=set)


def quoting_of(lines: Iterable[str], separator: str) -> Quoting:
    quoting, dialect = Quoting(), Dialect(separator, "double", "doubled", trim=False)
    delimiter = dialect.delimiter
    # Spreadsheets quote their usual separators between tabs too, and PostgreSQL quotes its mark for the end of data.
    separators = "\t,;" if separator == "tab" else f"{delimiter},"
    reason = re.compile(rf'[{re.escape(separators)}"\r\n]|^\s|\s$|^\\\.$')
    width = 0
    for taken, cells in dialect.split(lines):
        if not isinstance(cells, list):
            quoting.is_broken = True
            continue
        is_header = len(cells) > width and not any(cell[:1].isdigit() for cell in cells)
        if len(cells) > width:
            width, quoting.first = len(cells), cells
            quoting.is_first_quoted = width > 1 and all(dialect.quoted("".join(taken), cells))
        cells = cells or [""] * (width == 1)
        if len(cells) == width and any(line.count(delimiter) != width - 1 for line in taken):
            quoting.is_needed = True
        for index, is_quoted in enumerate(dialect.quoted("".join(taken), cells)):
            cell = cells[index]
            if cell and not (is_header or index in quoting.texts or _NUMBER_OR_DATE.fullmatch(cell)):
                quoting.texts.add(index)
            if not is_quoted:
                quoting.is_broken |= '"' in cell
                if not cell:
                    quoting.bare_empty.add(index)
                elif not is_header and len(cells) == width and cell.lower() not in NULL_WORDS:
                    quoting.bare.add(index)
                    if cell[0].isalpha():
                        quoting.words.add(index)
            elif not cell or cell.lower() in NULL_WORDS:
                quoting.quoted_nulls.add(index)
            elif '"' in cell:
                quoting.is_needed = True
            elif not reason.search(cell):
                quoting.needless.add(index)
    return quoting
