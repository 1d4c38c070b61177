"""``ouro bench web`` and ``ouro bench tpcc``: finds the server, shows progress, and prints the report.

The exit codes are those of ``bench.command``. A failed check, or a schema that is left behind, gives 1.
"""

from __future__ import annotations

import sys
import time
from contextlib import suppress
from typing import Final

from ourodb.base import limits
from ourodb.cli.bench.command import Live, check_writable, write_json
from ourodb.cli.bench.options import BenchError, Options
from ourodb.cli.bench.postgres.address import Parameters, parse
from ourodb.cli.bench.postgres.mix import Mix
from ourodb.cli.bench.postgres.report import render, report
from ourodb.cli.bench.postgres.run import run
from ourodb.cli.bench.postgres.tpcc import Tpcc
from ourodb.cli.bench.postgres.web import Web
from ourodb.cli.bench.run import PhaseResult, Second
from ourodb.cli.console import console
from ourodb.cli.output import refuse
from ourodb.cli.psql import local_login, tls_parameters
from ourodb.client.admin import AdminError
from ourodb.client.credentials import current, read_password
from ourodb.client.local.layout import LayoutError

LINE_EVERY_S: Final = 10


def bench(
    options: Options,
    *,
    url: str | None,
    data: str | None,
    clients: int,
    scale: float,
    warehouses: int,
    json_file: str,
    quiet: bool,
) -> int:
    """Run the workload, and return the exit code."""
    try:
        options.check()
        if not 0 < scale <= limits.BENCH_SCALE_MAX:
            raise BenchError(f"--scale must be above 0 and at most {limits.BENCH_SCALE_MAX}, not {scale:g}")
        if not options.timeout_s > 0:
            raise BenchError(f"--timeout must be above 0, not {options.timeout_s:g}")
        parameters = _parameters(options, url, data)
        check_writable(json_file)
    except (BenchError, OSError) as error:
        return refuse(f"ouro bench: {error}")
    is_tpcc = options.workload == "tpcc"
    mix: Mix = Tpcc(scale, warehouses) if is_tpcc else Web(scale)
    shown = _Progress(options, quiet)
    with shown.bars:
        result = run(options, parameters, mix, clients, shown)
    found = report(
        result, {"clients": clients, "scale": scale} | ({"warehouses": warehouses} if is_tpcc else {})
    )
    has_begun = bool(result.phases) or result.interrupted
    try:
        write_json(found, json_file)
        if has_begun and (not quiet or json_file != "-"):
            console(sys.stderr if json_file == "-" else sys.stdout).print(render(found))
    finally:
        for failure in found["failures"]:
            refuse(f"ouro bench: {failure}")
    if result.interrupted:
        return 130
    return int(bool(found["failures"])) if has_begun else 2


def _parameters(options: Options, url: str | None, data: str | None) -> Parameters:
    """Return libpq's parameters. ``--user`` and ``--password`` override the URL."""
    if url is None:
        try:
            url, login = local_login(data)
        except (AdminError, LayoutError) as error:
            raise BenchError(
                f"{error}. For another server, pass --url postgresql://USER@HOST/DATABASE"
            ) from None
        parameters = parse(url) | login
    elif data is not None:
        raise BenchError("--url and --data both name a server; leave one out")
    elif "sslmode" not in (parameters := parse(url)):
        parameters = tls_parameters(current.named) | parameters
    try:
        given = {"user": options.user, "password": read_password(options.password)}
    except OSError, UnicodeError:
        raise BenchError("can't read the file that --password names after its @") from None
    return parameters | {name: value for name, value in given.items() if value}


class _Progress:
    """Shows a run on standard error: with bars on a terminal, and elsewhere with a line every ten seconds."""

    def __init__(self, options: Options, quiet: bool) -> None:
        self._is_quiet = quiet
        self._live = Live(options, console(sys.stderr), quiet)
        self.bars = self._live.progress
        self._filling = self.bars.add_task("fill", figures="", visible=False)
        self._noted_s = time.monotonic()

    def note(self, text: str) -> None:
        self._noted_s = time.monotonic()
        if not self._is_quiet:
            with suppress(OSError):
                self.bars.console.print(text)

    def filling(self, done: int, total: int) -> None:
        figures = f"{done:,} of {total:,} statements"
        self.bars.update(self._filling, completed=done, total=total, figures=figures, visible=True)
        self._note_if_due(f"fill: {figures}")

    def watch(self, phase: PhaseResult, second: Second) -> None:
        self._live.watch(phase, second)
        self._note_if_due(
            f"{phase.name}: {len(phase.seconds)} s, {second.operations:,} op/s, {phase.errors.total():,} errors"
        )

    def _note_if_due(self, text: str) -> None:
        if self.bars.disable and time.monotonic() - self._noted_s >= LINE_EVERY_S:
            self.note(text)
