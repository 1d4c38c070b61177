"""A run on PostgreSQL: connect, fill a schema, warm up, measure, check, and drop the schema whatever has happened."""

from __future__ import annotations

import signal
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field
from typing import Any, NamedTuple, Protocol

from ourodb.base.machine import raise_file_limit
from ourodb.base.threads import in_thread
from ourodb.cli.bench.generator import SECOND_NS, Counts, Phase
from ourodb.cli.bench.options import BenchError, Options
from ourodb.cli.bench.postgres.address import Parameters, for_client
from ourodb.cli.bench.postgres.clients import Job, work
from ourodb.cli.bench.postgres.connection import Connection, ServerError
from ourodb.cli.bench.postgres.mix import Mix
from ourodb.cli.bench.postgres.schema import Schema
from ourodb.cli.bench.report import second_report
from ourodb.cli.bench.run import MEASURE, WARM_UP, Crew, Outcome, PhaseResult, Second
from ourodb.postgres.cpu_use import take_sample, use_between


class Progress(Protocol):
    def note(self, text: str) -> None:
        """Show a line about what happens next."""

    def filling(self, done: int, total: int) -> None:
        """Show how many of the statements that fill the tables have ended."""

    def watch(self, phase: PhaseResult, second: Second) -> None:
        """Show one second of a phase."""


class Checked(NamedTuple):
    """The number that a ``Check`` has found, and its bounds. These differ by the commits whose answers were lost."""

    subject: str
    found: int
    least: int
    most: int

    @property
    def holds(self) -> bool:
        return self.least <= self.found <= self.most


@dataclass
class Result(Outcome):
    """A run's results.

    Attributes:
        hosts: how many clients reached each host at the start.
        series: the figures of each measured second.
        machine_percent: the CPU use of the clients' machine during the measurement.
        error: what ended the run, apart from the clients' ``failures``.
        left_behind: why the schema couldn't be dropped.
    """

    kinds: tuple[str, ...] = ()
    schema: str = ""
    hosts: dict[str, int] = field(default_factory=dict)
    checks: list[Checked] = field(default_factory=list)
    series: list[dict[str, Any]] = field(default_factory=list)
    machine_percent: float | None = None
    error: str = ""
    left_behind: str = ""


def run(options: Options, parameters: Parameters, mix: Mix, clients: int, progress: Progress) -> Result:
    schema = Schema(for_client(parameters, 0), mix.setup(), options.timeout_s)
    job = Job(parameters, schema.name, mix, clients)
    result = Result(options, {}, kinds=mix.kinds, schema=schema.name)
    crew = Crew(options, f"{work.__module__}:work", job, fails_together=True)
    with _interruptible_once() as ignore_signals, closing(schema):
        try:
            _prepare(result, job, schema, progress)
            _measure(result, crew, progress)
            if not result.interrupted and not result.failures:
                crew.dismiss()
                progress.note("Checking the tables")
                result.checks = list(_check(result, mix, schema))
        except KeyboardInterrupt:
            result.interrupted = True
        except BenchError as error:
            result.error = str(error)
        finally:
            ignore_signals()
            crew.leave()
            try:
                schema.drop()
            except BenchError as error:
                result.left_behind = str(error)
    return result


@contextmanager
def _interruptible_once() -> Iterator[Callable[[], None]]:
    """Let the first of SIGINT, SIGTERM and SIGHUP raise KeyboardInterrupt. Later ones would only prevent the cleanup.

    Yields a function after which even the first is ignored.
    """
    is_armed = True

    def disarm() -> None:
        nonlocal is_armed
        is_armed = False

    def on_signal(*_: object) -> None:
        if is_armed:
            disarm()
            raise KeyboardInterrupt

    with ExitStack() as stack:
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            if signal.getsignal(number) not in (signal.SIG_IGN, None):
                stack.callback(signal.signal, number, signal.signal(number, on_signal))
        yield disarm


def _prepare(result: Result, job: Job, schema: Schema, progress: Progress) -> None:
    raise_file_limit()
    result.hosts = in_thread(lambda: _try_connections(job)).result()
    result.server = schema.server_settings()
    for other in schema.of_all_runs():
        progress.note(
            f"Another run is going on, or was killed. In that case, run `DROP SCHEMA {other} CASCADE`"
        )
    schema.create()
    progress.note(f"Filling the schema {schema.name}, which is dropped at the end")
    schema.fill(progress.filling)


def _try_connections(job: Job) -> dict[str, int]:
    """Find out before the long fill whether all clients can connect, and count them by host."""
    hosts: Counter[str] = Counter()
    with ExitStack() as stack:
        for client in range(job.clients):
            connection = stack.enter_context(
                closing(Connection(for_client(job.parameters, client), job.schema))
            )
            try:
                connection.open()
            except ServerError as error:
                if client:
                    raise BenchError(
                        f"only {client} clients could connect, so lower --clients: {error}"
                    ) from None
                raise BenchError(f"can't connect; check --url and the password: {error}") from None
            hosts[connection.server] += 1
    return dict(hosts)


def _measure(result: Result, crew: Crew, progress: Progress) -> None:
    def summarise(phase: PhaseResult, second: Second) -> None:
        progress.watch(phase, second)
        if phase.name == MEASURE:
            result.series.append(second_report(len(result.series), second, result.kinds))
        # The histograms of all seconds would fill the memory in a long run.
        second.latencies.clear()

    options = result.options
    crew.start()
    if warm_up_ns := int(options.warm_up_s * SECOND_NS):
        crew.phase(result, Phase(WARM_UP, 0, warm_up_ns, 0, options.rate), summarise)
    if not result.interrupted and not result.failures:
        before, duration_ns = take_sample(None), int(options.duration_s * SECOND_NS)
        crew.phase(result, Phase(MEASURE, 0, duration_ns, options.operations, options.rate), summarise)
        result.machine_percent = use_between(before, take_sample(None))["machine_percent"]
        # The last seconds lack the reports of processes that ended sooner.
        for _, second in sorted(result.phases[MEASURE].seconds.items())[len(result.series) :]:
            summarise(result.phases[MEASURE], second)


def _check(result: Result, mix: Mix, schema: Schema) -> Iterator[Checked]:
    counts = Counts()
    for phase in result.phases.values():
        counts.merge(phase)
    for check in mix.checks():
        committed = in_doubt = 0
        if check.kind:
            kind = mix.kinds.index(check.kind)
            committed, in_doubt = counts.latencies[kind].total, counts.in_doubt[kind]
        yield Checked(check.subject, int(schema.read(check.query)[0][0]), committed, committed + in_doubt)
