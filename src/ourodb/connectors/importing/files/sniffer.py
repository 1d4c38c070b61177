"""Finds a file's dialect: the separator in its first lines, and quotes, escapes and nulls in all of it (``evidence``).

A backslash is an escape only if one program could have written all backslashes of the file. A plan's dialect is never
widened: an option that it lacks has its default.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import replace
from functools import cached_property
from itertools import islice, pairwise
from typing import Final

from ourodb.base import limits
from ourodb.connectors.importing.files.contents import Contents
from ourodb.connectors.importing.files.dialects import CHARACTERS, Dialect
from ourodb.connectors.importing.files.evidence import QUOTED_NULLS, Quoting, marks_of, quoting_of
from ourodb.connectors.importing.files.options import Options
from ourodb.connectors.importing.files.readings import TEXT_TYPES
from ourodb.connectors.importing.files.survey import NULL_WORDS, looks_typed
from ourodb.connectors.importing.files.text import chunks, open_lines

_SEPARATORS: Final = ("tab", ";", "|", ",", "\x1f", "\x01", "~", "^")
"""Of two that split the lines equally well, the earlier is less likely to be part of the values."""
_DEFAULTS: Final = {"written_by": "other", "null_mark": "none", "line_end": "any"}
_NULL_MARKS: Final = {"unquoted": "an empty cell without quotes", "backslash": "\\N", "word": "NULL"}


def sniff(contents: Contents, head: Sequence[str], options: Options) -> Dialect:
    """Record the dialect in the options. Raises ImportProblem if the file's backslashes are ambiguous."""
    best = _of_head(head, options)
    if not options.is_planned:
        best = _WholeFile(contents, best, options).dialect()
    for name, holds, effect, other in (
        ("quote", best.quote == "single", "single quotes around a value are dropped", "double"),
        (
            "escape",
            best.escape == "backslash",
            r"\n, \t, \\ and the like are read as one character",
            "doubled",
        ),
        ("trim", best.trim, "spaces around each value are dropped", "false"),
    ):
        if holds and options.get(name) is None:
            options.note(f"{effect}; {options.flag(name, other)} keeps them")
    if best.null_mark != "none" and options.get("null_mark") is None:
        options.note(
            f"{_NULL_MARKS[best.null_mark]} is null, and the empty text stays text, as in a database's export;"
            f" {options.flag('null_mark', 'none')} reads both as null"
        )
    for name, default in _DEFAULTS.items():
        if getattr(best, name) != default:
            options.found(name, getattr(best, name))
    return Dialect(
        options.found("separator", best.separator),
        options.found("quote", best.quote),
        options.found("escape", best.escape),
        options.found("trim", "true" if best.trim else "false") == "true",
        *(options.get(name) or default for name, default in _DEFAULTS.items()),
    )


class _WholeFile:
    """Corrects the dialect of the first lines."""

    def __init__(self, contents: Contents, head: Dialect, options: Options) -> None:
        self._contents = contents
        self._head = head
        self._options = options
        self._marks = marks_of(chunks(contents, options), head.delimiter)
        self._has_tabs = head.separator == "tab"

    @cached_property
    def _quoting(self) -> Quoting:
        if not self._marks.has_quotes:
            return Quoting()
        with open_lines(self._contents, self._options) as lines:
            return quoting_of(lines, self._head.separator)

    @property
    def _is_csv(self) -> bool:
        return self._quoting.is_needed and not self._quoting.is_broken

    def dialect(self) -> Dialect:
        head, marks, options = self._head, self._marks, self._options
        is_free = head.quote == "single" or head.trim or head.separator == "space"
        if is_free and not options.get("written_by") and not (self._has_tabs and "\\N" in marks.cells):
            return head
        writer = options.get("written_by") or self._writer()
        quote = options.get("quote") or self._quote(writer)
        null_mark = options.get("null_mark") or self._null_mark(writer, quote)
        if head.separator == "none" and '""' in marks.cells:
            options.found("blank_rows", "keep")
        if writer != "other":
            line_end = marks.line_end if writer == "sql" else "any"
            return Dialect(head.separator, quote, "backslash", False, writer, null_mark, line_end)
        has_escapes = '"' in marks.escapes and quote == "double" and self._quoting.is_broken
        return Dialect(
            head.separator, quote, head.escape if has_escapes else "doubled", False, writer, null_mark
        )

    def _writer(self) -> str:
        marks, options = self._marks, self._options
        escapes, escape, delimiter = marks.escapes, options.get("escape"), self._head.delimiter
        if escape == "doubled" or not escapes <= {*"\\\"'nrtbfv0Z\r\n", delimiter}:
            return "other"
        if escape:
            return "sql" if escapes & {"\r", "\n", delimiter, "0"} or not self._is_csv else "other"
        if '"' in escapes and marks.has_inner_quotes:
            return "other"
        if escapes & {"\r", "\n", delimiter} and not marks.has_drive and self._has_escaped_breaks():
            return "sql"
        if escapes & {"\r", "\n", delimiter} or ('"' in escapes and not self._quoting.is_broken):
            return "other"
        if "\\N" in marks.cells:
            if self._has_tabs:
                is_other = self._is_csv or (not marks.has_bare_feeds and self._has_blank_numbers())
                return "other" if is_other else "sql"
            if not escapes:
                is_sql = marks.has_bare_feeds and not self._is_csv and self._is_even("sql")
                return "sql" if is_sql and not self._has_blank_numbers() else "other"
            is_enclosed = bool(self._quoting.needless) and escapes <= set('\\"0')
            return "sql" if is_enclosed or not (self._is_csv or marks.has_drive) else "other"
        if marks.has_drive:
            return "other"
        if self._has_tabs or (self._head.separator == "none" and escapes):
            return self._writer_of_tabs()
        if escapes and marks.fits_cqlsh and not self._quoting.needless:
            return "cqlsh"
        if '"' in escapes and (self._head.escape == "backslash" or self._is_even("sql")):
            return "sql"
        if escapes:
            options.note(
                rf"\n, \\ and the like stay as written; {options.flag('escape', 'backslash')} decodes them"
            )
        return "other"

    def _writer_of_tabs(self) -> str:
        marks, options = self._marks, self._options
        has_null = "NULL" in marks.cells and marks.has_bare_feeds
        if not (marks.escapes or has_null) or self._is_csv:
            return "other"
        if not marks.escapes:
            is_sql = self._quote("sql") == "none" and self._is_even("sql") and not self._has_blank_numbers()
            return "sql" if is_sql else "other"
        if has_null or marks.escapes & {"\\", '"'}:
            return "sql"
        if not marks.has_bare_feeds or self._quote("sql") != "none":
            return "other"
        raise options.problem(
            f"\\{min(marks.escapes)} is ambiguous, and nothing else in the file decides; choose one:"
            f"\n  {options.flag('escape', 'backslash')} reads one character, as PostgreSQL and MySQL mean it"
            f"\n  {options.flag('escape', 'doubled')} keeps the backslash"
        )

    def _has_blank_numbers(self) -> bool:
        """Whether a column of numbers or dates has an empty cell, where a database would write its null."""
        kinds: dict[int, set[str]] = {}
        with open_lines(self._contents, self._options) as lines:
            for line in islice(lines, 1, None):
                for index, cell in enumerate(line.rstrip("\r\n").split(self._head.delimiter)):
                    kinds.setdefault(index, set()).add("0" if cell.lstrip("-")[:1].isdigit() else cell[:1])
        return any(found - {"N"} == {"0", ""} for found in kinds.values())

    def _has_escaped_breaks(self) -> bool:
        """Whether a backslash before a separator or a line break is an escape, and not the end of a value."""
        is_proven = "\\N" in self._marks.cells or (self._quoting.needless and "\n" in self._marks.escapes)
        return self._is_even("sql") and bool(is_proven or not self._is_even("other"))

    def _is_even(self, writer: str) -> bool:
        """Whether all records have as many cells, if this program wrote them."""
        dialect = Dialect(
            self._head.separator, self._quote(writer), "doubled", False, writer, line_end=self._marks.line_end
        )
        with open_lines(self._contents, self._options) as lines:
            widths = {
                len(cells) if isinstance(cells, list) else 0 for _, cells in dialect.split(lines) if cells
            }
        return len(widths) == 1 and 0 not in widths

    def _quote(self, writer: str) -> str:
        """A writer of CSV quotes the values that need it, or all of a column. Other quotes belong to the values."""
        if writer == "cqlsh" or (writer == "other" and (not self._has_tabs or self._is_csv)):
            return "double"
        if '"' in self._marks.escapes:
            return "double" if writer == "sql" else self._head.quote
        quoting = self._quoting
        is_mixed = bool(quoting.needless & quoting.bare) and not quoting.is_first_quoted
        if writer == "sql":
            is_enclosed = quoting.needless or quoting.is_needed
            is_text = (
                quoting.is_broken
                or (self._has_tabs and quoting.words and not quoting.is_first_quoted)
                or (is_mixed and not quoting.is_needed)
            )
            return "double" if is_enclosed and not is_text else "none"
        if quoting.is_needed:
            return self._head.quote
        if not quoting.is_broken and not is_mixed:
            return "double"
        self._options.note(
            f"quotes stay part of the values; {self._options.flag('quote', 'double')} drops them"
        )
        return "none"

    def _null_mark(self, writer: str, quote: str) -> str:
        cells = self._marks.cells
        if writer == "cqlsh":
            return "unquoted"
        if writer == "sql":
            if "\\N" in cells:
                return "backslash"
            if not self._has_tabs and not self._options.get("written_by"):
                return "backslash" if "\n" in self._marks.escapes else "none"
            return "word" if "NULL" in cells else "backslash"
        if quote != "double" or cells.isdisjoint(QUOTED_NULLS) or self._quoting.is_broken:
            return "none"
        quoting = self._quoting
        if quoting.quoted_nulls & quoting.bare_empty:
            return "unquoted"
        if "\\N" in cells and quoting.needless and not quoting.bare_empty:
            return "backslash"
        # Python quotes a null that is alone in its line.
        is_lone_null = self._head.separator == "none" and cells.intersection(QUOTED_NULLS) == {'""'}
        is_deliberate = quoting.quoted_nulls and not quoting.needless and not is_lone_null
        return "unquoted" if is_deliberate and not self._quotes_its_nulls() else "none"

    def _quotes_its_nulls(self) -> bool:
        """Whether ``""`` stands among numbers or dates, in a file that has no other null."""
        quoting, options = self._quoting, self._options
        if quoting.bare_empty or not any(
            (options.type_in_table(quoting.first[index]) or options.type_in_table(f"column_{index + 1}"))
            not in TEXT_TYPES
            for index in (quoting.quoted_nulls & quoting.bare) - quoting.texts
        ):
            return False
        flag = options.flag("null_mark", "unquoted")
        options.note(f'"" is null, since it stands among numbers or dates; {flag} reads the empty text')
        return True


def _of_head(head: Sequence[str], options: Options) -> Dialect:
    """Take the dialect under which most of the first records have the same number of cells."""

    def tried(name: str, choices: Iterable[str]) -> list[str]:
        given = options.get(name)
        return [given] if given else list(choices)

    text = "".join(head)
    separators = [one for one in _SEPARATORS if CHARACTERS.get(one, one) in text]
    quotes = ["double"]
    if len(re.findall(r"(?:^|[,;|\t]) ?'[^'\n]*'(?=[,;|\t\r]|$)", text, re.MULTILINE)) > text.count('"') // 2:
        quotes.append("single")
        if (text.lstrip().startswith("'") or text.count("'") >= len(head)) and not _has_bare_words(head):
            quotes.reverse()
    if "\t" in text and '"' in text:
        quotes.append("none")
    escapes = ["doubled", "backslash"] if re.search(r"""\\["']""", text) else ["doubled"]
    if re.search(r"\t\\N[\t\r\n]", text):
        escapes = ["backslash"]
    dialects = [
        Dialect(separator, quote, escape, trim=True)
        for separator in tried("separator", [*separators, "none"])
        for quote in tried("quote", quotes)
        for escape in tried("escape", escapes)
        if quote != "none" or separator == "tab" or options.get("quote")
    ]
    if "\\" in text:
        dialects += [replace(dialect, written_by="sql") for dialect in dialects]
    best = max(dialects, key=lambda dialect: (_score(dialect, head), _typed_length(dialect, head)))
    is_padded = options.get("trim") == "true" if options.get("trim") else _is_padded(best, head)
    return replace(best, trim=is_padded, written_by="other")


def _has_bare_words(head: Sequence[str]) -> bool:
    """Whether text stands outside single quotes below a bare header, so that those may belong to the values."""
    rows = head if "'" in head[0] else head[1:]
    cells = re.split(r"[,;|\t\r\n]", re.sub(r"'[^'\n]*'", "", "".join(rows)))
    words = (cell.strip() for cell in cells if any(map(str.isalpha, cell)))
    return any(word.lower() not in NULL_WORDS and not looks_typed(word) for word in words)


def _typed_length(dialect: Dialect, head: Sequence[str]) -> int:
    """Of two separators that split evenly, the right one leaves numbers and dates. A tab is hardly ever a value's."""
    if dialect.separator == "tab":
        return limits.FILE_RECORD_CHARACTERS_MAX
    cells = head[0].split(dialect.delimiter, limits.FILE_COLUMNS_MAX) if head else []
    return sum(len(cell) for cell in cells if looks_typed(cell))


def _score(dialect: Dialect, head: Sequence[str]) -> float:
    """The share of the lines that lie in records of the most common length."""
    lengths: Counter[int] = Counter()
    records = [(taken, cells) for taken, cells in dialect.split(head) if cells]
    if len(records) > 1 and len(head) >= limits.FILE_BATCH_ROWS_MAX - 1:
        records.pop()
    for taken, cells in records:
        if isinstance(cells, list):
            lengths[len(cells)] += len(taken)
    total = sum(len(taken) for taken, _ in records) or 1
    if dialect.separator == "none":
        return 0.3 * lengths[1] / total
    length, count = max(
        ((n, c) for n, c in lengths.items() if n > 1), key=lambda pair: pair[1], default=(0, 0)
    )
    first = records[0][1] if records else []
    is_in_header = isinstance(first, list) and len(first) > 1
    if not is_in_header and (dialect.separator in "~^" or count < 2):
        return 0.0
    return count / total + (0.3 if count and lengths.total() > lengths[1] * 2 else 0.0) + 1e-9 * bool(length)


def _is_padded(dialect: Dialect, head: Sequence[str]) -> bool:
    """Whether spaces stand beside the separators of nearly all lines, as part of the format."""
    separator = dialect.delimiter
    lines = [re.sub(r'"[^"]*"', "x", line) for line in head if separator in line]
    padded = [line for line in lines if f"{separator} " in line or f" {separator}" in line]
    pieces = [pair for line in lines for pair in pairwise(line.split(separator))]
    is_general = 2 * sum(left.endswith(" ") or right.startswith(" ") for left, right in pieces) > len(pieces)
    is_aligned = len(lines) > 2 and len({line.rfind(separator) for line in lines}) == 1
    is_in_header = bool(padded) and padded[0] == lines[0] and not any(map(str.isdigit, lines[0]))
    return (is_general or is_aligned or is_in_header) and len(padded) >= 0.9 * len(lines)
