"""How commands print tables and bars.

Nothing is cut off to fit a terminal. Columns for which there is no room go into a table below (``fitted``), and a cell
that is still too long is folded. A pipe gets the tables of a terminal of 80 columns, or of COLUMNS, with whole cells.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping, Sequence
from typing import IO, Any

from rich.console import Console, Group, RenderableType
from rich.live import Live
from rich.progress import BarColumn, Progress, TextColumn, TimeElapsedColumn
from rich.table import Table
from rich.text import Text

from ourodb.cli.output import Folding, folded, say_json, width

PIPED_WIDTH = 1 << 16
"""The width of output that isn't a terminal, so that its rows are never cut or wrapped."""

GAP = 2
"""Between two columns."""
BAR_CELLS = 24


def console(file: IO[str] | None = None) -> Console:
    """A console on standard output, or on ``file``; text is shown as it is, whatever brackets it has."""
    file = file or sys.stdout
    if isinstance(file, Folding):
        file = file.terminal
    columns = None if file.isatty() else PIPED_WIDTH
    return Console(file=file, highlight=False, markup=False, emoji=False, width=columns)


def print_report(report: Any, render: Callable[[Any, int], RenderableType], *, as_json: bool) -> int:
    """Print a node's report as JSON, or as ``render`` lays it out for the terminal's width; returns the exit code."""
    if as_json:
        say_json(report)
    else:
        # The terminal wraps a long URL, so that it can be copied whole.
        console().print(render(report, width()), crop=False)
    return 0


def sentence(text: str, style: str = "") -> Text:
    """A message among tables, folded as ``folding.say`` does it."""
    lines = folded(text, width()) if sys.stdout.isatty() else text
    return Text(lines, style=style, overflow="ignore" if " install " in text else None)


def news(text: str) -> Text:
    """Format a warning, with a leading "!"."""
    marked = sentence(f"! {text}")
    marked.stylize("bold yellow", 0, 1)
    return marked


def up_or_down(is_up: bool) -> Text:
    return Text("UP", style="green") if is_up else Text("DOWN", style="bold red")


def plain_table(*columns: str, right: tuple[str, ...] = ()) -> Table:
    """A table without lines.

    Args:
        right: columns of numbers.
    """
    table = Table(box=None, pad_edge=False, padding=(0, GAP, 0, 0), header_style="dim")
    for name in columns:
        table.add_column(name, justify="right" if name in right else "left", overflow="fold")
    return table


Rows = Sequence[Mapping[str, Text]]
"""A table's rows, at least one, each with its cells by column name; the first column identifies the row."""


def room_for(rows: Rows, names: Sequence[str]) -> int:
    """How wide a table of these columns is."""
    return sum(max(len(name), *(row[name].cell_len for row in rows)) + GAP for name in names) - GAP


def fitted(rows: Rows, columns: int, *, less_needed: Sequence[str], right: tuple[str, ...]) -> RenderableType:
    """Lay out one table if it fits, otherwise several below each other, which all repeat the first column.

    Args:
        columns: the terminal's width.
        less_needed: columns that move to the next table, in this order, until the rest fits.
        right: as for ``plain_table``.
    """
    tables: list[RenderableType] = []
    first, *left = rows[0]
    while left:
        names = list(left)
        for name in less_needed:
            if name in names and len(names) > 1 and room_for(rows, [first, *names]) > columns:
                names.remove(name)
        table = plain_table(first, *names, right=right)
        for row in rows:
            table.add_row(row[first], *(row[name] for name in names))
        tables += [Text(""), table]
        left = [name for name in left if name not in names]
    return Group(*tables[1:])


class Bar:
    """A status line with a progress bar below it, drawn while the context is entered."""

    def __init__(self, text: str, output: Console | None = None, *, is_transient: bool = False) -> None:
        """
        Args:
            output: None: standard error.
            is_transient: it vanishes at the end.
        """
        output = output or console(sys.stderr)
        self._text = text
        self._progress = Progress(
            BarColumn(BAR_CELLS),
            TimeElapsedColumn(),
            TextColumn("{task.fields[how]}", markup=False),
            console=output,
        )
        self._task = self._progress.add_task("", total=None, how="")
        self._live = Live(
            console=output,
            get_renderable=lambda: Group(Text(self._text), self._progress),
            transient=is_transient,
        )

    def __enter__(self) -> Bar:
        self._live.start(refresh=True)
        return self

    def __exit__(self, *exc: object) -> None:
        self._live.stop()
        if not self._live.console.is_terminal:
            # It is drawn once, and its last line is left open.
            self._live.console.line()

    def say(self, text: str) -> None:
        """Print a line above the bar."""
        self._live.console.print(text)

    def show(self, text: str, done: int, total: int, how: str = "") -> None:
        """
        Args:
            total: 0 where it isn't known.
            how: a few words beside the bar.
        """
        self._text = text
        self._progress.update(self._task, completed=done, total=total or None, how=how)


def size(count: float | None) -> str:
    """Format a number of bytes with a binary unit."""
    if count is None:
        return "?"
    for unit in ("B", "KiB", "MiB", "GiB"):
        if count < 1024:
            return f"{count:.0f} {unit}" if unit == "B" else f"{count:.1f} {unit}"
        count /= 1024
    return f"{count:.1f} TiB"


def known(value: Any) -> str:
    """A value, or a question mark."""
    return "?" if value is None else str(value)


def ago(moment_s: float | None, now_s: float) -> str:
    """Format how long ago a moment was, in a coarse unit; "never" for None."""
    if moment_s is None:
        return "never"
    minutes = max(now_s - moment_s, 0) / 60
    for unit, length in (("days", 24 * 60), ("h", 60)):
        if minutes >= 2 * length:
            return f"{minutes / length:.0f} {unit} ago"
    return f"{minutes:.0f} min ago" if minutes >= 1 else "just now"
