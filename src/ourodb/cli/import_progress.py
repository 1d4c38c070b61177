"""What ``ouro import`` shows while it runs a plan, and at the end.

Progress goes to standard error: a bar on a terminal, and else a plain line every few seconds. The exit code is 0 if all
rows are in the cluster or the import is switched over, and else 1. Names and values come from the source, so they are
kept from steering the terminal.
"""

from __future__ import annotations

import sys
import time
from dataclasses import asdict
from typing import Final

from rich.text import Text

from ourodb.cli.console import Bar, console, fitted, news, sentence
from ourodb.cli.output import say, say_json, width
from ourodb.cli.shell.output import harmless
from ourodb.connectors.importing.job import Compared, Outcome

_LINE_SECONDS: Final = 5.0
_NUMBERS: Final = ("source rows", "cluster rows", "rejected")


class Progress:
    """The ``Display`` of an import or an export, while the context is entered."""

    def __init__(self, *, has_bar: bool = True) -> None:
        self._has_bar = has_bar
        self._bar: Bar | None = None
        self._last_line = ""
        self._last_line_s = time.monotonic()

    def __enter__(self) -> Progress:
        if self._has_bar and sys.stderr.isatty():
            self._bar = Bar("connecting", is_transient=True).__enter__()
        return self

    def __exit__(self, *exc: object) -> None:
        if self._bar is not None:
            self._bar.__exit__(*exc)

    def say(self, text: str) -> None:
        text = harmless(text)
        if self._bar is not None:
            self._bar.say(text)
        else:
            say(text, sys.stderr)

    def show(self, text: str, done: int = 0, total: int = 0, how: str = "") -> None:
        text = harmless(text)
        if self._bar is not None:
            self._bar.show(text, done, total, how)
            return
        line = f"{text}, {how}" if how else text
        if line != self._last_line and time.monotonic() - self._last_line_s >= _LINE_SECONDS:
            self._last_line, self._last_line_s = line, time.monotonic()
            say(line, sys.stderr)


def print_outcome(outcome: Outcome, *, as_json: bool) -> int:
    """Print counts, checksums and what is left to do; return the exit code."""
    code = 0 if outcome.is_whole or outcome.is_switched else 1
    if as_json:
        tables = [{**asdict(table), "is_equal": table.is_equal} for table in outcome.tables]
        say_json({**asdict(outcome), "tables": tables, "is_whole": outcome.is_whole})
        return code
    out = console()
    if outcome.tables:
        rows = [_row(table) for table in outcome.tables]
        out.print(fitted(rows, width(), less_needed=("checksum", "rejected"), right=_NUMBERS))
        out.print()
    for table in outcome.tables:
        if not table.is_equal:
            out.print(news(harmless("\n    ".join([f"{table.table}: {_differences(table)}", *table.keys]))))
    if outcome.rejected:
        lines = [f"{one['table']}, {one['where']}: {one['reason']}" for one in outcome.first_rejected]
        count = "1 row was" if outcome.rejected == 1 else f"{outcome.rejected:,} rows were"
        text = "\n    ".join([f"{count} rejected; {outcome.rejected_file} has each with its reason.", *lines])
        out.print(news(harmless(text)))
    elif outcome.tables and outcome.is_whole:
        total = sum(table.cluster_rows for table in outcome.tables)
        out.print(sentence(f"All rows are in the cluster: {total:,}, with equal checksums."))
    for account in outcome.files:
        say(harmless(account.summary()))
    if outcome.next_values:
        out.print(sentence("The next values of the source's sequences:"))
        for name, value in outcome.next_values.items():
            out.print(harmless(f"    {name}  {value}"))
    for note in outcome.notes:
        out.print(sentence(harmless(note)))
    return code


def _row(table: Compared) -> dict[str, Text]:
    mended = f", {table.mended:,} mended" if table.mended else ""
    return {
        "table": Text(table.table),
        "source rows": Text(f"{table.source_rows:,}"),
        "cluster rows": Text(f"{table.cluster_rows:,}"),
        "rejected": Text(f"{table.rejected:,}"),
        "checksum": Text(table.cluster_checksum),
        "result": Text(f"equal{mended}", "green") if table.is_equal else Text(f"differs{mended}", "bold red"),
    }


def _differences(table: Compared) -> str:
    counts = {
        "only in the source": table.missing,
        "with other values": table.different,
        "only in the cluster": table.extra,
    }
    found = [f"{count:,} {how}" for how, count in counts.items() if count]
    return f"rows differ: {', '.join(found)}" if found else "the checksums differ"
