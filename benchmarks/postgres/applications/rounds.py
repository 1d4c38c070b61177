"""Measures one load. In a round each side has one turn at the same operations, and their answers are compared."""

from __future__ import annotations

import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from itertools import product, zip_longest
from operator import attrgetter, sub
from random import Random
from typing import Final, NamedTuple

from psycopg.errors import DeadlockDetected, SerializationFailure

from benchmarks.harness.meter import rest
from benchmarks.postgres.applications.load import CLIENTS, ROUNDS, Load, scaled
from benchmarks.postgres.applications.result import Pair, Result
from benchmarks.postgres.applications.runs import Run
from benchmarks.postgres.applications.servers import Nodes, Plain, Side, connected
from benchmarks.postgres.applications.session import Session
from benchmarks.postgres.applications.tables import play_prologue
from ourodb.cli.bench.options import BenchError

ATTEMPTS_MAX: Final = 100
PAUSE_S: Final = 0.01
"""Each further conflict adds this to the pause, or a long transaction may never pass."""
AFTERMATH_S: Final = 1.5
METRICS: Final = ("ouro_range_entries_total", "ouro_store_puts_total")


class Turn(NamedTuple):
    """Seconds for one operation."""

    processor_s: float
    elapsed_s: float
    loop_s: float


class Rounds:
    def __init__(self, run: Run, load: Load, sessions: dict[Side, list[Session]]) -> None:
        self.operations = self.retries = 0
        self.difference = ""
        self._run, self._load, self._sessions = run, load, sessions

    def play(self, clients: int, operations: int) -> list[Turn]:
        serials = range(self.operations, self.operations + scaled(operations, self._run.scale, least=clients))
        self.operations = serials.stop
        turns = [self._turn(side, clients, serials) for side in self._sessions]
        for plain, ours in zip(*self._sessions.values(), strict=True):
            if clients == 1 or not self._load.interleaves:
                self._compare(f"operations {serials[0]} to {serials[-1]}", plain.transcript, ours.transcript)
            plain.transcript, ours.transcript = [], []
        return turns

    def compare_outcomes(self) -> None:
        for query in self._load.outcome:
            self._compare(query, *(sessions[0].ask(query) for sessions in self._sessions.values()))

    def _compare(self, what: str, plain: Sequence[object], ours: Sequence[object]) -> None:
        for expected, found in zip_longest(map(repr, plain), map(repr, ours), fillvalue="nothing"):
            if expected != found and not self.difference:
                at = max(0, [a == b for a, b in zip_longest(expected, found)].index(False) - 40)
                self.difference = f"{what}: PostgreSQL has {expected[at:]:.120}, OuroDB {found[at:]:.120}"

    def _turn(self, side: Side, clients: int, serials: range) -> Turn:
        sessions = self._sessions[side]
        shares = [serials[(client - serials.start) % clients :: clients] for client in range(clients)]
        if self._load.reset:
            sessions[0].ask(self._load.reset)
        start = side.meter.read_when_quiet()
        with ThreadPoolExecutor(clients) as threads:
            self.retries += sum(threads.map(partial(operate, self._load), sessions, shares))
        elapsed_s = time.monotonic() - start.clock_s
        end = side.meter.read_when_quiet()
        loop_s = max(map(sub, end.main_threads_s, start.main_threads_s))
        return Turn(*(total / len(serials) for total in (side.meter.work_s(start, end), elapsed_s, loop_s)))


def operate(load: Load, session: Session, serials: range) -> int:
    """Do one client's operations, and return the number of retries."""
    retries = 0
    for serial in serials:
        for attempt in range(ATTEMPTS_MAX):
            mark = len(session.transcript)
            try:
                load.operation(session, serial, Random(f"{serial}/{load.name}"))
                break
            except DeadlockDetected, SerializationFailure:
                session.roll_back()
                session.transcript[mark:] = []
                retries += 1
                time.sleep(attempt * PAUSE_S)
        else:
            raise BenchError(f"{load.name}: every attempt at operation {serial} met a conflict")
    return retries


def measure(run: Run, load: Load, plain: Plain, nodes: Nodes) -> Result:
    with ExitStack() as stack:
        sessions: dict[Side, list[Session]] = {}
        for side in (plain, nodes):
            if load.prologue:
                play_prologue(side, load)
            sessions[side] = [
                stack.enter_context(connected(side, load.schema.name, client, load.prepares))
                for client in range(CLIENTS if load.together else 1)
            ]
            for session, setting in product(sessions[side], load.settings):
                session.ask(setting)
        rounds = Rounds(run, load, sessions)
        # A new backend has yet to read the catalog and to plan. After a reset it must do so anyway.
        if not load.reset:
            rounds.play(len(sessions[plain]), load.together // 2)
        unmeasured, counters = rounds.operations, list(map(nodes.counter, METRICS))
        starts = {side.meter: side.meter.read_when_quiet() for side in sessions}
        alone = [rounds.play(1, load.alone) for _ in range(ROUNDS)]
        together = [rounds.play(CLIENTS, load.together) for _ in range(ROUNDS) if load.together] or alone
        rest(list(starts), AFTERMATH_S * run.scale)
        count = rounds.operations - unmeasured
        in_all = Pair.of(*(meter.work_s(start, meter.read()) / count for meter, start in starts.items()))
        entries, puts = map(sub, map(nodes.counter, METRICS), counters)
        rounds.compare_outcomes()
    return Result(
        load=load.name,
        description=load.description,
        target=load.target,
        writes=bool(load.outcome),
        has_settings=bool(load.settings),
        processor=_best(together, "processor_s"),
        in_all=in_all,
        processor_alone=_best(alone, "processor_s"),
        latency=_best(alone, "elapsed_s"),
        loop_ms=_best(together, "loop_s").ourodb_ms,
        entries=entries / count,
        puts=puts / count,
        retries=rounds.retries,
        difference=rounds.difference,
    )


def _best(rounds: list[list[Turn]], field: str) -> Pair:
    return Pair.of(*(min(map(attrgetter(field), turns)) for turns in zip(*rounds, strict=True)))
