"""``ouro bench``: options, live progress, and the report.

Exit codes: 0, also when requests failed (they are counted); 1 when the run ended early or verification found something
wrong; 2 when it couldn't begin; 130 after Ctrl-C, once what there is has been reported.
"""

from __future__ import annotations

import json
import sys
from pathlib import Path

from rich.console import Console
from rich.progress import BarColumn, Progress, TextColumn, TimeElapsedColumn

from ourodb.cli.bench.histogram import Histogram
from ourodb.cli.bench.options import BenchError, Options
from ourodb.cli.bench.report import milliseconds, render, report
from ourodb.cli.bench.run import MEASURE, PRELOAD, PhaseResult, Second, run
from ourodb.cli.console import console
from ourodb.cli.output import refuse
from ourodb.cli.shell.addresses import with_way_in
from ourodb.client.connection import ClientError


def bench(options: Options, json_file: str, quiet: bool) -> int:
    """Run, show, report; returns the exit code."""
    out = console(sys.stderr if json_file == "-" else sys.stdout)
    try:
        check_writable(json_file)
        live = Live(options, out, quiet)
        with live.progress:
            outcome = run(options, live.watch)
    except (BenchError, ClientError, OSError) as error:
        return refuse(f"ouro bench: {with_way_in(str(error), 'ouro bench --hosts HOST:PORT')}")
    if not quiet or json_file != "-":
        out.print(render(outcome))
    if json_file:
        write_json(report(outcome), json_file)
    for failure in outcome.failures:
        print(f"ouro bench: the run ended early: {failure}", file=sys.stderr)
    if outcome.interrupted:
        return 130
    errors = [name for phase in outcome.phases.values() for name in phase.errors]
    return 1 if outcome.failures or {"MissingRow", "WrongRow"} & set(errors) else 0


def check_writable(json_file: str) -> None:
    """Raise OSError before the run, rather than after it, if the report can't be saved."""
    if json_file and json_file != "-":
        Path(json_file).open("a").close()


def write_json(found: object, json_file: str) -> None:
    """Write a report where ``--json`` says, if anywhere."""
    text = json.dumps(found, indent=1) + "\n"
    if json_file == "-":
        sys.stdout.write(text)
    elif json_file:
        Path(json_file).write_text(text)


def parse_replication(text: str) -> str:
    """The replication map; a plain number is SimpleStrategy's factor."""
    if text.isdigit():
        return f"{{'class': 'SimpleStrategy', 'replication_factor': {text}}}"
    return text


class Live:
    """Progress while the run goes on; on a terminal only."""

    def __init__(self, options: Options, out: Console, quiet: bool) -> None:
        self._options = options
        self.progress = Progress(
            TextColumn("{task.description:>8}"),
            BarColumn(12),
            TextColumn("{task.fields[figures]}"),
            TimeElapsedColumn(),
            console=out,
            disable=quiet or not out.is_terminal,
            refresh_per_second=2,
        )
        self._tasks: dict[str, int] = {}

    def watch(self, phase: PhaseResult, second: Second) -> None:
        """See ``run.Watch``."""
        progress = self.progress
        if phase.name not in self._tasks:
            self._tasks[phase.name] = progress.add_task(phase.name, total=self._total(phase.name), figures="")
        task = progress.tasks[self._tasks[phase.name]]
        merged = Histogram()
        for histogram in second.latencies.values():
            merged.add(histogram)
        figures = f"{second.operations:>9,} op/s   p99 {milliseconds(merged.percentile(99) / 1000):>9}"
        if phase.errors:
            figures += f"   [red]{sum(phase.errors.values()):,} errors[/]"
        done = phase.operations if self._by_operations(phase.name) else len(phase.seconds)
        progress.update(task.id, completed=done, figures=figures)

    def _by_operations(self, phase: str) -> bool:
        return phase == PRELOAD or (phase == MEASURE and not self._options.duration_s)

    def _total(self, phase: str) -> float:
        if phase == PRELOAD:
            return self._options.keys // self._options.preload_rows
        if phase == MEASURE:
            return self._options.duration_s or self._options.operations
        return self._options.warm_up_s
