"""A process of clients, each a thread with a connection. It speaks to its parent as ``bench.run`` describes.

A client repeats a transaction after a conflict, and the latency includes that. After a lost connection the transaction
may have committed, so the client counts it as failed, connects again, and goes on with the next one.
"""

from __future__ import annotations

import math
import os
import time
from collections.abc import Iterator
from concurrent.futures import FIRST_EXCEPTION, wait
from functools import partial
from itertools import count
from multiprocessing.connection import Connection as Pipe
from random import Random
from threading import Event, Lock
from typing import Final, NamedTuple

from ourodb.base import limits
from ourodb.base.children import parent_connection
from ourodb.base.threads import in_thread
from ourodb.cli.bench.generator import SECOND_NS, Interval, Phase, clock
from ourodb.cli.bench.options import BenchError, Options
from ourodb.cli.bench.postgres.address import Parameters, for_client
from ourodb.cli.bench.postgres.connection import Connection, ServerError
from ourodb.cli.bench.postgres.mix import Mix, WrongAnswer
from ourodb.cli.bench.run import Ready

_POLL_S: Final = 0.05
_FIRST_PAUSE_S: Final = 0.002
"""Each further conflict adds this to the pause, or a long transaction may never pass."""


class Job(NamedTuple):
    """What all processes of a run get beside the options."""

    parameters: Parameters
    schema: str
    mix: Mix
    clients: int


def work() -> None:
    """Run a process of clients until the parent ends it."""
    pipe = parent_connection()
    try:
        options, process, job = pipe.recv()
        clients = Clients(options, process, job, pipe)
        pipe.send(Ready(clock(), 0.0, ""))
        while (phase := pipe.recv()) is not None:
            used_s = time.process_time()
            failure = clients.run(phase)
            pipe.send(Ready(clock(), time.process_time() - used_s, failure))
        clients.close()
    except BenchError as error:
        pipe.send(BenchError(str(error)))
    except EOFError, BrokenPipeError:
        os._exit(1)  # the parent is gone


class Clients:
    def __init__(self, options: Options, process: int, job: Job, pipe: Pipe) -> None:
        self._options, self._mix, self._pipe = options, job.mix, pipe
        self._connections = [
            Connection(for_client(job.parameters, client), job.schema)
            for client in range(process, job.clients, options.processes)
        ]
        for opening in [in_thread(one.open) for one in self._connections]:
            opening.result()
        self._serials = count(process, options.processes)
        self._stopped = Event()
        self._lock = Lock()
        """Guards the counters of serials and turns, and the two attributes below."""
        self._interval = Interval(0)
        self._waiting_since_ns: dict[Connection, int] = {}
        """When each client began its first transaction after the last that succeeded."""
        self._last_error = ""

    def run(self, phase: Phase) -> str:
        """Run a phase, and report each second of it. Return why it ended early, or ""."""
        self._interval, turns, failure = Interval(0), count(), ""
        last_second = math.ceil(phase.duration_ns / SECOND_NS) - 1 if phase.duration_ns else math.inf
        running = {in_thread(partial(self._run_client, one, phase, turns)) for one in self._connections}
        try:
            while running and not self._pipe.poll():
                ended, running = wait(running, _POLL_S, FIRST_EXCEPTION)
                for client in ended:
                    client.result()
                self._check_timeout()
                while self._interval.second < min((clock() - phase.start_ns) // SECOND_NS, last_second):
                    self._report_second()
        except BenchError as error:
            failure = str(error)
        if running:
            self._stopped.set()
        self._report_second()
        return failure

    def close(self) -> None:
        """Log out, so that the server logs no broken connections. A client that still waits ends with the process."""
        if not self._stopped.is_set():
            for connection in self._connections:
                connection.close()

    def _report_second(self) -> None:
        with self._lock:
            ended, self._interval = self._interval, Interval(self._interval.second + 1)
        self._pipe.send(ended)

    def _check_timeout(self) -> None:
        with self._lock:
            since_ns = min(self._waiting_since_ns.values(), default=clock())
        if clock() - since_ns > self._options.timeout_s * SECOND_NS:
            cause = f"; the last error was: {self._last_error}" if self._last_error else ""
            raise BenchError(
                f"a client has finished nothing for {self._options.timeout_s:g} s (--timeout){cause}"
            )

    def _run_client(self, connection: Connection, phase: Phase, turns: Iterator[int]) -> None:
        end_ns = phase.start_ns + phase.duration_ns if phase.duration_ns else math.inf
        while not self._stopped.is_set():
            with self._lock:
                turn = next(turns)
                if phase.operations and turn >= phase.operations:
                    return
                serial = next(self._serials)
            now_ns = clock()
            due_ns = max(now_ns, phase.start_ns)
            if phase.rate:
                due_ns = phase.start_ns + int(turn * SECOND_NS / phase.rate)
            if due_ns > now_ns and self._stopped.wait((min(due_ns, end_ns) - now_ns) / SECOND_NS):
                return
            if max(due_ns, now_ns) >= end_ns:
                return
            self._transact(connection, serial, due_ns)

    def _transact(self, connection: Connection, serial: int, due_ns: int) -> None:
        with self._lock:
            self._waiting_since_ns.setdefault(connection, clock())
        for attempt in count():
            dice = Random(self._options.seed << 64 | serial)
            name = self._mix.choose(dice)
            kind, is_sent = self._mix.kinds.index(name), False
            try:
                connection.open()
                is_sent = True
                self._mix.run(connection, name, serial, dice)
                break
            except WrongAnswer as error:
                connection.close()
                raise BenchError(f"wrong answer in {name}: {error}") from None
            except ServerError as error:
                self._last_error = str(error)
                if not error.is_conflict:
                    self._on_failure(connection, error, kind, is_sent=is_sent)
                    return
            connection.roll_back()
            with self._lock:
                self._interval.retries += 1
            if self._stopped.wait(min(attempt * _FIRST_PAUSE_S, limits.BENCH_PAUSE_SECONDS_MAX)):
                return
        with self._lock:
            self._interval.latencies[kind].record(clock() - due_ns)
            del self._waiting_since_ns[connection]

    def _on_failure(self, connection: Connection, error: ServerError, kind: int, *, is_sent: bool) -> None:
        connection.close()
        with self._lock:
            self._interval.errors[error.name] += 1
            self._interval.in_doubt[kind] += is_sent
        if not error.is_transient:
            raise BenchError(f"{self._mix.kinds[kind]} failed: {error}")
        self._stopped.wait(limits.BENCH_PAUSE_SECONDS_MAX)
