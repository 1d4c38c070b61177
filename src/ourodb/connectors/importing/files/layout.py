"""Finds the table in a text file or a sheet: below titles, above totals and notes, with or without a header.

A line that could be a row is a row: the layout leaves out only what the file itself sets apart, by its shape, an empty
line, a header below it, or a sum. ``headers`` judges the top of the table.

Whatever is left out gets a note with its line and the option that takes it in. A record with too many or too few cells
is rejected, since its values may stand in the wrong columns.
"""

from __future__ import annotations

import re
from collections import Counter, deque
from collections.abc import Iterator, Sequence
from decimal import Decimal
from itertools import pairwise
from typing import Final, Protocol

from ourodb.base import limits
from ourodb.connectors.importing.accounts import Account
from ourodb.connectors.importing.files import numbers
from ourodb.connectors.importing.files.cells import MISSING, Record, distinct_names, filled, size_of
from ourodb.connectors.importing.files.headers import (
    first_of_table,
    has_sign_of_header,
    has_units,
    is_all_typed,
    is_likely_header,
    is_proven_header,
    is_set_apart,
    typed_columns,
    usual_length,
)
from ourodb.connectors.importing.files.options import Options, shown
from ourodb.connectors.importing.files.readings import outcomes, stripped
from ourodb.connectors.importing.files.survey import NULL_WORDS, looks_typed
from ourodb.connectors.importing.files.text import COMMENT_MARKS, START, Place
from ourodb.connectors.importing.source import Unreadable

_TOTAL: Final = re.compile(
    r"(?:grand |sub-?)?(?:totals?|totale|totaal|sum|summe|summa|somme|suma|gesamt\w*|insgesamt|average|итого|合计|合計)"
    r"(?: (?:general|général|result|\(.*\)))? ?:?",
    re.IGNORECASE,
)
_REMARK: Final = re.compile(
    r"[#*(]|//|--|[^:]{2,30}:(?: |$)|\d+ (?:rows?|records?)\b|end of\b", re.IGNORECASE
)
_RULE: Final = re.compile(r"(?=.*[-=_`]{3})[-=_`+|: ]*+")


class Grid(Protocol):
    line: str

    def records(self, place: Place) -> Iterator[Record | tuple[int, Unreadable]]: ...

    def place(self) -> Place | None: ...

    def last_line(self) -> int:
        """Of the record that ``records`` gave last."""

    def count_lines(self) -> int:
        """Without reading records."""


def _text(cells: Sequence[str]) -> str:
    return shown(", ".join(cell.strip() for cell in cells if cell.strip()))


def _is_empty(cells: list[str] | Unreadable) -> bool:
    return not isinstance(cells, Unreadable) and not "".join(cells).strip()


def _is_rule(cells: Sequence[str]) -> bool:
    return bool(_RULE.fullmatch("".join(cells))) and any(len(cell.strip()) > 2 for cell in cells)


def _is_sentence(text: str) -> bool:
    return bool(_REMARK.match(text)) or text.count(" ") >= 3


def _amounts(cell: str) -> dict[str, Decimal]:
    """The number for each decimal mark that can read the cell."""
    found = outcomes(numbers.read_number, stripped(cell), numbers.MARKS)
    return {
        mark: number for mark, (number, _) in found.items() if number.is_finite() and number.adjusted() < 99
    }


class Layout:
    """The ``Rows`` of a grid.

    Attributes:
        starts: where the survey has seen each further part begin, and the rows before it.
    """

    is_typed = False

    def __init__(self, grid: Grid, options: Options) -> None:
        self.line = grid.line
        self.starts: list[tuple[int, Place]] = []
        self._grid = grid
        self._options = options
        self._unreadable: tuple[int, Unreadable] | None = None
        self._has_title = False
        if options.marks_nulls and not options.is_planned:
            options.found("blank_rows", "keep")
        self._keeps_blanks = options.get("blank_rows") == "keep"
        head = self._head(int(options.get("header_line") or self._last_comment()))
        self._refuse_width(usual_length(head))
        self._header = self._find_header(head)
        first_line = int(options.get("first_line") or 0)
        body = [one for one in head if one[0] >= first_line] if self._header else self._head(first_line)
        self._width = len(self._header) or usual_length(body)
        self._refuse_width(self._width)
        self._needed = max(filled(self._header), default=self._width - 1) + 1
        self._used = sorted(
            {index for _, cells in body for index in filled(cells)} | set(filled(self._header))
        )
        self._typed = typed_columns(body)
        self._first_rows = body

    def _last_comment(self) -> int:
        """The last line of a block of comments at the top, which may be the header; 0 without such a block."""
        widths: Counter[int] = Counter()
        last = 0
        for number, cells in self._grid.records(START):
            if _is_empty(cells):
                continue
            text, width = (cells.text, 1) if isinstance(cells, Unreadable) else (cells[0], len(cells))
            if text.startswith(COMMENT_MARKS):
                widths[width] += 1
                last = number
                continue
            if widths.total() < limits.FILE_COMMENT_LINES_MIN or set(widths) == {width}:
                break
            self._has_title = True
            flag = self._options.flag("header_line", "N")
            self._options.note(f"left out as comments: up to {self.line} {last - 1}; {flag} names the header")
            return last
        return 0

    def _refuse_width(self, width: int) -> None:
        if width > limits.FILE_COLUMNS_MAX:
            raise self._options.problem(f"it has {width:,} columns; the limit is {limits.FILE_COLUMNS_MAX:,}")

    def _head(self, start: int) -> list[Record]:
        """The first records from a line on that aren't empty."""
        head: list[Record] = []
        characters = 0
        for number, cells in self._grid.records(START):
            if isinstance(cells, Unreadable):
                if number >= start:
                    self._unreadable = self._unreadable or (number, cells)
            elif number >= start and (filled(cells) or (cells and self._keeps_blanks)):
                head.append((number, cells))
                characters += size_of((number, cells))
            if len(head) >= (
                limits.FILE_HEAD_RECORDS_MAX if characters < limits.FILE_BATCH_CHARACTERS_MAX else 3
            ):
                break
        return head

    def _find_header(self, head: list[Record]) -> list[str]:
        options, given = self._options, self._options.get("header_line")
        if given is None and (listed := options.get("columns")):
            names = {name.strip().casefold() for name in listed.split(",")}
            is_named = head and names == {cell.strip().casefold() for cell in head[0][1]}
            given = options.found("header_line", head[0][0] if is_named else 0)
        is_export = options.marks_nulls and len({len(cells) for _, cells in head}) == 1
        start = 0
        if given is None and not is_export and (written := [one for one in head if filled(one[1])]):
            titles = first_of_table(written)
            start = head.index(written[titles]) if titles else 0
        self._has_title |= bool(start)
        if given is None and self._unreadable and (not head or self._unreadable[0] < head[start][0]):
            number, unreadable = self._unreadable
            raise options.problem(
                f"{self.line} {number} may be the header, but {unreadable.reason}; if it is a title, use"
                f" {options.flag('header_line', 'N')}"
            )
        if not head and not int(given or 0):
            return []
        if given is None:
            if start:
                options.note(
                    f"left out as a title: {self.line} {head[0][0]} ({_text(head[0][1])}) up to {self.line}"
                    f" {head[start][0] - 1}; {options.flag('header_line', 'N')} names the header"
                )
            head = head[start:]
            given = options.found("header_line", head[0][0] if self._is_header(head) else 0)
        if not int(given):
            options.found("first_line", head[0][0] if self._has_title else 1)
            return []
        if not head or head[0][0] != int(given):
            raise options.problem(f"no header begins in {self.line} {given}; change the option header_line")
        if options.get("first_line") is None:
            options.found(
                "first_line", head[1 if not is_export and self._is_subheader(head[1:]) else 0][0] + 1
            )
        return head[0][1]

    def _is_subheader(self, body: Sequence[Record]) -> bool:
        """Whether the line below the header underlines it, or gives the units of its numbers."""
        if not body:
            return False
        number, cells = body[0]
        if self._unreadable and int(self._options.get("header_line") or 0) < self._unreadable[0] < number:
            return False
        is_rule = _is_rule(cells) and (len(cells) == 1 or len(filled(cells)) > 1)
        if not is_rule and not has_units(body):
            return False
        self._options.note(
            f"left out as part of the header: {self.line} {number} ({_text(cells)});"
            f" {self._options.flag('first_line', number)} takes it as a row"
        )
        return True

    def _is_header(self, head: Sequence[Record]) -> bool:
        number, first = head[0]
        if all(cell and self._options.type_in_table(cell) for cell in first):
            return True
        is_header = is_proven_header(head)
        if is_header and all(cell.strip() and not any(map(str.isdigit, cell)) for cell in first):
            return True
        is_plain = (
            self._options.get("separator") not in ("tab", "none") and self._options.get("quote") == "none"
        )
        is_header = is_header or is_likely_header(
            head, is_expected=is_plain or self._options.get("null_mark") != "backslash"
        )
        if is_header and not has_sign_of_header(head):
            self._options.guess(
                f"{self.line} {number} ({_text(first)}) is the header with {self._options.flag('header_line', number)},"
                f" and a row with {self._options.flag('header_line', 0)}"
            )
        flag = self._options.flag("header_line", 0 if is_header else number)
        self._options.note(
            f"{self.line} {number} ({_text(first)}) is taken for {'the header' if is_header else 'a row'};"
            f" if it is {'a row' if is_header else 'the header'}, use {flag}"
        )
        return is_header

    def columns(self) -> list[str]:
        return distinct_names(self._header or [""] * self._width)

    def unnamed(self) -> list[str]:
        if self._options.marks_nulls and not self._header:
            return []
        # Without a header, only the columns at the edges may come from a margin or from a last separator.
        named = filled(self._header) or range(min(self._used, default=0), max(self._used, default=0))
        return [name for index, name in enumerate(self.columns()) if index not in named]

    def _body(self, place: Place) -> Iterator[Record | tuple[int, Unreadable]]:
        """With the empty records."""
        first, last = (int(self._options.get(name) or 0) for name in ("first_line", "last_line"))
        for record in self._grid.records(place):
            if last and record[0] > last:
                return
            if record[0] >= first:
                yield record

    def _fitted(self, number: int, cells: list[str] | Unreadable) -> Record | Unreadable:
        if isinstance(cells, Unreadable):
            return cells
        width, options = self._width, self._options
        if len(cells) == width:
            return number, cells
        if not cells:
            return number, [MISSING if options.get("null_mark") == "unquoted" else ""]
        if len(cells) > width and filled(cells[width:]):
            advice = f"put values that hold the separator in quotes, or use {options.flag('separator', 'CHARACTER')}"
            advice += f"; if the table begins further down, use {options.flag('header_line', 'N')}"
        elif len(cells) < self._needed and options.get("short_rows") != "fill":
            advice = f"if the last cells are null, use {options.flag('short_rows', 'fill')}"
        else:
            return number, (cells + [""] * width)[:width]
        reason = f"it has {len(cells)} cells instead of {width}; {advice}"
        return Unreadable(f"{self.line} {number}", reason, " | ".join(cells))

    def _is_repeated_header(self, cells: list[str] | Unreadable) -> bool:
        return cells == self._header and len(self._used) > 1

    def _is_blank_row(self, cells: list[str] | Unreadable) -> bool:
        """Whether a record without values is a row. An empty line can be one only if there is one column."""
        return self._keeps_blanks and isinstance(cells, list) and (len(cells) or 1) == self._width

    def account(self, *, is_plain: bool) -> Account:
        grid, options = self._grid, self._options
        header, first, last = (
            int(options.get(name) or 0) for name in ("header_line", "first_line", "last_line")
        )
        account = Account(options.label, grid.count_lines())
        for position, (number, cells) in enumerate(grid.records(START)):
            if not position and number == 2:
                account.leave_out(1, 1, "naming the separator")
            if is_plain and not last and number >= first and number > header:
                account.rows = account.rest()
                break
            is_inside = first <= number <= (last or number)
            if _is_empty(cells) and not (is_inside and self._is_blank_row(cells)) and number != header:
                account.leave_out(number, grid.last_line(), "without a value" if cells else "empty")
            elif is_inside and not self._is_repeated_header(cells):
                account.rows += 1
                account.continued += grid.last_line() - number
            elif number == header:
                account.header = number
                account.continued += grid.last_line() - number
            else:
                outside = "above first_line" if number < first else "below last_line"
                text = cells.text if isinstance(cells, Unreadable) else ", ".join(filter(None, cells))
                account.leave_out(
                    number, grid.last_line(), "the header again" if is_inside else outside, text[:60]
                )
        return account

    def rows(self, place: Place) -> Iterator[Record | Unreadable]:
        width, header = self._width or None, self._header
        for number, cells in self._body(place):
            if type(cells) is list and len(cells) == width and cells[0].strip() and cells != header:
                yield number, cells
            elif (not _is_empty(cells) or self._is_blank_row(cells)) and not self._is_repeated_header(cells):
                yield self._fitted(number, cells)

    def place(self) -> Place | None:
        return self._grid.place()

    def survey(self) -> Iterator[Record | Unreadable]:
        tail: deque[Record | tuple[int, Unreadable]] = deque()
        previous = repeated = repeats = empty = 0
        count, rows_each = 0, limits.IMPORT_PART_ROWS
        width, header = self._width or None, self._header
        for record in self._body(START):
            cells = record[1]
            is_plain = type(cells) is list and len(cells) == width and cells[0].strip() and cells != header
            if not is_plain and _is_empty(cells) and not self._is_blank_row(cells):
                # An empty line is a null only if there is one column.
                empty = empty or (record[0] if record[1] or self._width == 1 else 0)
                continue
            if not is_plain and self._is_repeated_header(cells):
                repeated, repeats = repeated or record[0], repeats + 1
                continue
            tail.append(record)
            count += 1
            if count % rows_each == 0 and (place := self.place()):
                self.starts.append((count, place))
            if len(tail) > limits.FILE_FOOTER_RECORDS_MAX:
                previous, cells = tail.popleft()
                yield (
                    (previous, cells)
                    if type(cells) is list and len(cells) == width
                    else self._fitted(previous, cells)
                )
        if repeated:
            self._options.note(
                f"left out, since they repeat the header: {repeats:,}, first {self.line} {repeated}"
            )
        rest = list(tail)
        if self._options.get("last_line") is None and not self._options.is_planned:
            rest = self._without_footer(rest, has_rows=bool(previous))
        if rest and 0 < empty < rest[-1][0]:
            self._options.note(
                f"rows without any value are left out; the first is {self.line} {empty};"
                f" {self._options.flag('blank_rows', 'keep')} keeps them"
            )
        for record in rest:
            yield self._fitted(*record)

    def _without_footer(
        self, tail: list[Record | tuple[int, Unreadable]], *, has_rows: bool
    ) -> list[Record | tuple[int, Unreadable]]:
        gaps = [
            index + 1
            for index, ((number, cells), (following, _)) in enumerate(pairwise(tail))
            if isinstance(cells, list) and is_set_apart((number, cells), following)
        ]
        gap = gaps[0] if gaps and len(gaps) * 2 < len(tail) + 2 else len(tail)
        end, suspects = len(tail), list[Record]()
        while end > (0 if has_rows else 1):
            number, cells = tail[end - 1]
            if (
                isinstance(cells, Unreadable)
                or _is_empty(cells)
                or not self._is_footer(cells, is_apart=end > gap)
            ):
                break
            end -= 1
            suspects.insert(0, (number, cells))
        above = [(number, cells) for number, cells in tail[:end] if isinstance(cells, list)]
        while suspects and end < gap and self._could_be_row(suspects[0], above):
            number, cells = suspects.pop(0)
            above.append((number, cells))
            end += 1
            self._options.note(
                f"{self.line} {number} ({_text(cells)}) is taken for a row; if it is a total or a note, use"
                f" {self._options.flag('last_line', number - 1)}"
            )
        if footer := [f"{self.line} {number} ({_text(cells)})" for number, cells in suspects]:
            number = tail[end][0]
            self._options.found("last_line", number - 1)
            self._options.note(
                f"left out as totals or notes: {', '.join(footer)};"
                f" {self._options.flag('last_line', 0)} takes them as rows"
            )
        return tail[:end]

    def _could_be_row(self, record: Record, above: Sequence[Record]) -> bool:
        """Of a record that looks like a total or a note, and follows the rows without an empty line."""
        number, cells = record
        present = filled(cells)
        label = cells[present[0]].strip()
        is_total = bool(_TOTAL.fullmatch(label))
        if len(cells) != self._width and (
            len(cells) > self._width or self._options.get("short_rows") != "fill"
        ):
            return not (is_total or _is_rule(cells) or _is_sentence(label) or " " in label) and any(
                map(str.isdigit, label)
            )
        if self._options.marks_nulls and not self._has_title:
            return True
        if _is_rule(cells):
            return len(present) < len(self._used)
        rows = [*(one for one in self._first_rows if one[0] < number), *above]
        if is_all_typed(rows, present[0]):
            return not is_total and not (_is_sentence(label) and len(present) == 1)
        if self._has_title and (is_total or _REMARK.match(label)) and len(present) == 1:
            return any(len(filled(other)) == 1 for _, other in rows)
        # A file with a title is a report, and a report's total may count rows that it doesn't show.
        return not is_total or not ((self._has_title and label.lower() != "average") or self._has_sum(record))

    def _has_sum(self, total: Record) -> bool:
        """Whether one of its numbers is the sum of the column above, which may have been rounded."""
        wanted = {index: found for index in filled(total[1]) if (found := _amounts(total[1][index]))}
        rests = {
            (index, mark): amount for index in wanted for mark, amount in wanted[index].items() if amount
        }
        count = 0
        for number, cells in self._body(START) if rests else ():
            if number >= total[0]:
                break
            if (
                isinstance(cells, Unreadable)
                or len(cells) < self._needed
                or _TOTAL.fullmatch(cells[0].strip())
            ):
                continue
            count += 1
            for index in wanted:
                for mark, amount in _amounts(cells[index] if index < len(cells) else "").items():
                    if (index, mark) in rests:
                        rests[index, mark] -= amount
        for (index, mark), rest in rests.items():
            amount = wanted[index][mark]
            rounding = Decimal(count).scaleb(int(amount.as_tuple().exponent)) / 2
            if abs(rest) <= max(min(rounding, abs(amount) / 200), abs(amount) / 10**12):
                return True
        return False

    def _is_footer(self, cells: Sequence[str], *, is_apart: bool) -> bool:
        """Args:
        is_apart: an empty line lies between it and the rows.
        """
        present = filled(cells)
        words = [index for index in present if not looks_typed(cells[index])]
        words = [index for index in words if cells[index].strip().lower() not in NULL_WORDS]
        first = cells[present[0]].strip()
        if _is_rule(cells):
            return True
        if len(words) == 1 and _TOTAL.fullmatch(cells[words[0]].strip()):
            return len(self._used) > 1 and (words[0] == present[0] or is_apart)
        if not words:
            return is_apart and present[0] > self._used[0] and len(self._used) > 2
        if words[0] != present[0] or present[0] > self._used[0]:
            return False
        is_misplaced = present[0] in self._typed
        is_sentence = _is_sentence(first)
        if len(present) == 1 and len(self._used) > 1:
            return is_misplaced or is_sentence or is_apart
        is_short = len(present) < len(self._used) or len(cells) != self._width
        return is_misplaced + is_sentence + is_apart + is_short >= 3 or (is_misplaced and is_sentence)
