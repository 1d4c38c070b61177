"""Says what became of each line of a file: a row, a part of a row, the header, or left out.

Equal checksums show that the cluster has what the reader gave. The account shows that the reader gave all: a count of
line ends, which knows no cells and no quotes, has to equal the compared rows and the lines that are named.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Protocol, runtime_checkable

from ourodb.base import limits
from ourodb.connectors.importing.plan import Table


@dataclass
class LeftOut:
    """Neighbouring lines with one reason.

    Attributes:
        text: the beginning of the first.
    """

    first: int
    last: int
    reason: str
    text: str


@dataclass
class Account:
    """Attributes:
    rows: with the rejected ones.
    header: its line; 0 if there is none.
    continued: lines behind a line break within a row or the header.
    left_out: the first ranges of the ``left_out_lines``.
    unexplained: lines that are none of these; negative if more rows were compared than the file has.
    """

    file: str
    lines: int
    rows: int = 0
    header: int = 0
    continued: int = 0
    left_out_lines: int = 0
    left_out: list[LeftOut] = field(default_factory=list)
    unexplained: int = 0

    def leave_out(self, first: int, last: int, reason: str, text: str = "") -> None:
        self.left_out_lines += last - first + 1
        if self.left_out and (self.left_out[-1].last, self.left_out[-1].reason) == (first - 1, reason):
            self.left_out[-1].last = last
        elif len(self.left_out) < limits.FILE_LEFT_OUT_RANGES_MAX * (2 if text else 1):
            self.left_out.append(LeftOut(first, last, reason, text))

    def rest(self) -> int:
        return self.lines - self.rows - bool(self.header) - self.continued - self.left_out_lines

    def summary(self, shown_max: int = 8) -> str:
        """Lines with text come before empty ones."""
        parts = [
            _counted(self.rows, "row"),
            f"the header in line {self.header}" if self.header else "no header",
        ]
        counts = {
            "behind line breaks in values": self.continued,
            "left out": self.left_out_lines,
            "NOT ACCOUNTED FOR": abs(self.unexplained),
        }
        parts += [f"{count:,} {what}" for what, count in counts.items() if count]
        lines = [f"{self.file} has {_counted(self.lines, 'line')}: {', '.join(parts)}."]
        shown = sorted(self.left_out, key=lambda one: not one.text)[:shown_max]
        for one in shown:
            where = f"line {one.first}" if one.first == one.last else f"lines {one.first} to {one.last}"
            lines.append(f"{where}, {one.reason}" + (f": {one.text!r}" if one.text else ""))
        if more := self.left_out_lines - sum(one.last - one.first + 1 for one in shown):
            lines.append(f"and {more:,} more; see --json")
        return "\n    ".join(lines)


@runtime_checkable
class LineSource(Protocol):
    def accounts(self, table: Table, *, is_plain: bool) -> list[Account | None]:
        """For each of the table's files, as ``Rows.account``."""


def balanced(source: LineSource, table: Table, rows: int) -> list[Account]:
    """The accounts of a table's files. They are read once more only if they have more lines than rows.

    Args:
        rows: that were compared or rejected.
    """
    found = source.accounts(table, is_plain=True)
    if None in found or sum(one.rows for one in found if one) != rows:
        found = source.accounts(table, is_plain=False)
    accounts = [one for one in found if one]
    if accounts and None not in found:
        accounts[-1].rows = rows - sum(one.rows for one in accounts[:-1])
    for account in accounts:
        account.unexplained = account.rest()
    return accounts


def _counted(count: int, noun: str) -> str:
    return f"{count:,} {noun}{'s' * (count != 1)}"
