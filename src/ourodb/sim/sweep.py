"""Runs many seeds on all cores.

Each worker is a forked process that takes one plan at a time and returns its verdict. Scheduling affects no verdict.
The first failure ends the sweep, unless ``goes_on`` is set. Workers ignore Ctrl-C; the parent then reports the results
so far and the seed to resume from.

A sweep's trace combines those of its runs regardless of their order, so two machines that run the same seeds must get
the same trace.
"""

from __future__ import annotations

import hashlib
import multiprocessing
import os
import secrets
import signal
import sys
import traceback
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import timedelta
from itertools import chain, count
from multiprocessing.connection import Connection, wait
from multiprocessing.process import BaseProcess
from typing import Final

from ourodb.server.net.loop import SystemClock
from ourodb.sim.run import QUORUM, Plan, Verdict
from ourodb.sim.tasks import S

FRESH_SEED_MAX = 10**12
"""Upper bound of fresh seeds: large enough to avoid repeats, short enough to type."""

PROGRESS_SECONDS: Final = 30
"""Between two lines of progress in a file or a pipe."""

Judge = Callable[[Plan], Verdict]
"""Runs a plan."""

OnVerdict = Callable[[Verdict], None]


@dataclass(slots=True)
class Swept:
    """The result of a sweep.

    Attributes:
        runs: how many reached a verdict.
        failures: the failed verdicts, in the order in which they were found.
        operations, struck: counts of operations by outcome, and of faults by kind.
        workloads: counts of runs by workload, and by level if that isn't QUORUM.
        virtual_seconds: the sum over all runs.
        is_interrupted: Ctrl-C ended it.
        pending_seed: the first seed, in the order of the plans, that has no verdict; or None.
    """

    runs: int = 0
    failures: list[Verdict] = field(default_factory=list)
    operations: Counter[str] = field(default_factory=Counter)
    struck: Counter[str] = field(default_factory=Counter)
    workloads: Counter[str] = field(default_factory=Counter)
    virtual_seconds: float = 0
    is_interrupted: bool = False
    pending_seed: int | None = None
    _traces: int = 0

    @property
    def is_ok(self) -> bool:
        return not self.failures

    @property
    def trace(self) -> str:
        return f"{self._traces:016x}"

    def add(self, verdict: Verdict) -> None:
        """Count one run."""
        self.runs += 1
        self.operations.update(verdict.operations)
        self.struck.update(verdict.struck)
        at_level = "" if verdict.plan.level == QUORUM else f" at {verdict.plan.level}"
        self.workloads[verdict.plan.workload + at_level] += 1
        self.virtual_seconds += verdict.virtual_seconds
        one = f"{verdict.plan.seed} {verdict.trace}".encode()
        self._traces ^= int.from_bytes(hashlib.blake2b(one, digest_size=8).digest(), "big")
        if not verdict.is_ok:
            self.failures.append(verdict)

    def line(self) -> str:
        """Return the overall verdict as one line."""
        return (
            f"verdict: {'ok' if self.is_ok else 'VIOLATION'} runs={self.runs} failures={len(self.failures)}"
            f" operations={self.operations.total()} faults={self.struck.total()}"
            f" hours={self.virtual_seconds / 3600:.2f} trace={self.trace}"
        )


def seeds_of(text: str) -> Iterable[int]:
    """Parse ``1000..2000`` (inclusive), ``1000..`` (endless), ``7`` or ``7,12,30`` into seeds.

    Raises:
        ValueError: the text is malformed, or the range is empty.
    """
    if "," in text and all(map(str.isdigit, text.split(","))):
        return list(dict.fromkeys(map(int, text.split(","))))
    first, dots, last = text.partition("..")
    if not first.isdigit() or not (last or "0").isdigit():
        raise ValueError(f"'{text}' is no range of seeds: 1000..2000, 1000.., 7 or 7,12,30")
    if dots and not last:
        return count(int(first))
    seeds = range(int(first), int(last or first) + 1)
    if not seeds:
        raise ValueError(f"there are no seeds in {text}")
    return seeds


def fresh_seeds(number: int | None) -> Iterator[int]:
    """Yield ``number`` random seeds; endlessly for None."""
    for _ in count() if number is None else range(number):
        yield secrets.randbelow(FRESH_SEED_MAX)


def sweep(
    plans: Iterable[Plan],
    judge: Judge,
    *,
    workers: int | None = None,
    goes_on: bool = False,
    on_verdict: OnVerdict = lambda verdict: None,
) -> Swept:
    """Run plans until none is left, one fails, or the user interrupts.

    Args:
        judge: runs in the workers, which are forked with this process's current state.
        workers: number of processes; None: one a core.
        goes_on: don't stop at a failure.
        on_verdict: called with each verdict as it arrives.
    """
    swept = Swept()
    left = iter(plans)
    with Workers(judge, workers or os.cpu_count() or 1) as crew:
        try:
            while True:
                while crew.idle and (plan := next(left, None)) is not None:
                    crew.hand_out(plan)
                if not crew.under_way:
                    break
                for verdict in crew.collect():
                    swept.add(verdict)
                    on_verdict(verdict)
                if swept.failures and not goes_on:
                    break
        except KeyboardInterrupt:
            swept.is_interrupted = True
    swept.pending_seed = next((plan.seed for plan in chain(crew.under_way.values(), left)), None)
    return swept


class Workers:
    """A pool of processes that run plans. Leaving the ``with`` block kills them, busy or not."""

    def __init__(self, judge: Judge, number: int) -> None:
        self._judge = judge
        self._number = number
        self._context = multiprocessing.get_context("fork")
        self._processes: dict[Connection, BaseProcess] = {}
        self.under_way: dict[Connection, Plan] = {}
        """The plan of each busy worker, in the order in which they were handed out."""

    def __enter__(self) -> Workers:
        for _ in range(self._number):
            self._start_one()
        return self

    def __exit__(self, *exc: object) -> None:
        for connection, process in self._processes.items():
            process.kill()
            process.join()
            connection.close()

    @property
    def idle(self) -> bool:
        """Whether a worker is idle."""
        return len(self.under_way) < len(self._processes)

    def hand_out(self, plan: Plan) -> None:
        """Send a plan to an idle worker."""
        connection = next(one for one in self._processes if one not in self.under_way)
        self.under_way[connection] = plan
        connection.send(plan)

    def collect(self) -> list[Verdict]:
        """Wait for at least one verdict."""
        verdicts = []
        for ready in wait(list(self.under_way)):
            assert isinstance(ready, Connection)
            try:
                verdicts.append(ready.recv())
            except EOFError, ConnectionResetError:
                verdicts.append(self._on_death(ready))
            del self.under_way[ready]
        return verdicts

    def _start_one(self) -> None:
        ours, theirs = self._context.Pipe()
        process = self._context.Process(target=_work, args=(theirs, self._judge), daemon=True)
        process.start()
        theirs.close()
        self._processes[ours] = process

    def _on_death(self, connection: Connection) -> Verdict:
        plan, process = self.under_way[connection], self._processes.pop(connection)
        process.join()
        connection.close()
        self._start_one()
        return Verdict(plan, problems=[f"the process that ran it died with the exit code {process.exitcode}"])


def _work(connection: Connection, judge: Judge) -> None:
    """Run a worker's main loop."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    with suppress(EOFError, BrokenPipeError):
        while True:
            plan = connection.recv()
            try:
                verdict = judge(plan)
            except Exception:
                verdict = Verdict(plan, problems=[f"the simulator raised:\n{traceback.format_exc()}"])
            connection.send(verdict)


class Progress:
    """Says on standard error how far the runs are: in one changing line on a terminal, else in a line now and then."""

    def __init__(self, title: str, total: int | None) -> None:
        """``total`` is the number of runs, or None if unknown."""
        self._title = title
        self._total = total
        self._swept = Swept()
        self._clock = SystemClock()
        self._began_s = self._told_s = self._clock.monotonic_ns() / S

    def on_verdict(self, verdict: Verdict) -> None:
        """Count one run."""
        swept, now_s = self._swept, self._clock.monotonic_ns() / S
        swept.add(verdict)
        spent_s = now_s - self._began_s
        runs, times = f"{swept.runs}", f"in {timedelta(seconds=round(spent_s))}"
        if self._total is not None:
            runs += f" of {self._total}"
            times += f", {timedelta(seconds=round(spent_s * (self._total / swept.runs - 1)))} to go"
        line = f"{self._title}: {runs} {times}; {len(swept.failures)} failed, {swept.operations.total():,} operations"
        if sys.stderr.isatty():
            self.tell(line)
        elif now_s - self._told_s >= PROGRESS_SECONDS:
            self._told_s = now_s
            self.tell(f"{line}\n")

    def tell(self, text: str = "") -> None:
        """Write on standard error, in place of a terminal's line of progress. Without a text, only erase that."""
        sys.stderr.write(("\r\x1b[K" if sys.stderr.isatty() else "") + text)
        sys.stderr.flush()
