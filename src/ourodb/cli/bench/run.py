"""A run: the parent creates the schema, starts the processes, runs the phases and merges their results.

The processes are spawned, not forked, and not pinned to cores. They share the machine's monotonic clock, so the parent
starts a phase in all of them at one time slightly in the future, and second n is the same in all.

The parent sends each ``Phase`` after the previous one has ended, and None to make the process exit (which first ends a
running phase). The process sends ``Ready`` once it is connected and after each phase, an ``Interval`` for each second,
or the ``BenchError`` that ends it.
"""

from __future__ import annotations

import math
import os
import platform
import sys
import time
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import dataclass, field, replace
from multiprocessing.connection import Connection, wait
from pathlib import Path
from typing import Final, NamedTuple

from ourodb.base.children import Child, parent_connection
from ourodb.base.machine import memory_bytes
from ourodb.cli.bench.generator import SECOND_NS, Counts, Generator, Interval, Phase, connect
from ourodb.cli.bench.options import BenchError, Options
from ourodb.cli.bench.workloads import statements_of
from ourodb.client.connection import ClientError
from ourodb.client.routing import peers_of
from ourodb.errors import RequestError

_HEAD_START_NS: Final = 50_000_000
_CONNECT_SECONDS_MAX: Final = 60.0


PRELOAD = "preload"
WARM_UP = "warm-up"
MEASURE = "measure"


class Ready(NamedTuple):
    """Reports that the process is connected, or has finished a phase.

    Attributes:
        ended_ns: when its last response arrived, by the generator's clock.
        cpu_s: processor time that the phase took.
        failure: why the phase ended early, or "".
    """

    ended_ns: int
    cpu_s: float
    failure: str


def work() -> None:
    """Run a load-generating process until the parent ends it."""
    pipe = parent_connection()
    options, process = pipe.recv()
    try:
        generator = Generator(options, process, pipe.send, pipe.fileno())
        workload = generator.workload
        pipe.send(Ready(time.monotonic_ns(), 0.0, ""))
        while not generator.stopped and (phase := pipe.recv()) is not None:
            assert isinstance(phase, Phase)
            used = time.process_time()
            generator.run(phase, workload.preload() if phase.name == PRELOAD else workload.draw)
            ended = time.monotonic_ns()
            pipe.send(Ready(ended, time.process_time() - used, generator.failure))
        generator.close()
    except (BenchError, ClientError, RequestError) as error:
        pipe.send(BenchError(str(error)))
    except EOFError, BrokenPipeError:
        os._exit(1)  # the parent is gone


@dataclass
class Second(Counts):
    """The merged counts for one second, of the ``told`` processes that have reported it so far."""

    told: int = 0


@dataclass
class PhaseResult(Counts):
    """The merged results of one phase.

    Attributes:
        seconds: by number. Responses after the end count in the last one.
        started_ns, ended_ns: the phase's start, and the time of its last response.
        cpu_s: processor time of all processes.
        failures: the distinct reasons why processes ended early.
    """

    name: str
    started_ns: int
    ended_ns: int = 0
    cpu_s: float = 0.0
    seconds: dict[int, Second] = field(default_factory=dict)
    failures: dict[str, None] = field(default_factory=dict)

    @property
    def elapsed_s(self) -> float:
        return (self.ended_ns - self.started_ns) / SECOND_NS

    @property
    def throughput(self) -> float:
        return self.operations / self.elapsed_s if self.elapsed_s else 0.0

    def add(self, interval: Interval) -> Second:
        """Merge one process's report, and return the second that it covers."""
        second = self.seconds.setdefault(interval.second, Second())
        second.told += 1
        second.merge(interval)
        self.merge(interval)
        return second


@dataclass
class Outcome:
    """A run's results.

    Attributes:
        phases: the phases that started, by name.
        interrupted: Ctrl-C ended the run early.
    """

    options: Options
    server: dict[str, str]
    phases: dict[str, PhaseResult] = field(default_factory=dict)
    interrupted: bool = False

    @property
    def measured(self) -> PhaseResult | None:
        return self.phases.get(MEASURE)

    @property
    def failures(self) -> list[str]:
        return list(dict.fromkeys(reason for phase in self.phases.values() for reason in phase.failures))


Watch = Callable[[PhaseResult, Second], None]
"""Called for each second of each phase, once all processes have reported it."""


def run(options: Options, watch: Watch) -> Outcome:
    """Run all phases and return their results.

    Raises:
        BenchError, ClientError: the run can't start, or a process exited.
    """
    options.check()
    if options.follow_tokens:
        options = _with_all_nodes(options)
    outcome = Outcome(options, prepare_schema(options))
    crew = Crew(options)
    try:
        crew.start()
        if options.preload:
            crew.phase(outcome, Phase(PRELOAD, 0), watch)
        if options.warm_up_s and not outcome.interrupted and not outcome.failures:
            crew.phase(outcome, Phase(WARM_UP, 0, int(options.warm_up_s * SECOND_NS), 0, options.rate), watch)
        if not outcome.interrupted and not outcome.failures:
            duration_ns = int(options.duration_s * SECOND_NS)
            crew.phase(outcome, Phase(MEASURE, 0, duration_ns, options.operations, options.rate), watch)
    except KeyboardInterrupt:
        outcome.interrupted = True
    finally:
        crew.leave()
    return outcome


def _with_all_nodes(options: Options) -> Options:
    """Return the options for all nodes of the first host's cluster, with as many connections to each."""
    with closing(connect(options, options.hosts[0])) as client:
        try:
            hosts = client.address, *peers_of(client).values()
        except RequestError as error:
            raise BenchError(f"the server doesn't name the other nodes: {error.message}") from error
    return replace(options, hosts=hosts, connections=math.ceil(options.connections / len(hosts)) * len(hosts))


def prepare_schema(options: Options) -> dict[str, str]:
    """Create the keyspace and table, and return the server's description of itself and of the keyspace's replication.

    Raises:
        ClientError, BenchError: the server is unreachable, or refuses the schema.
    """
    client = connect(options, options.hosts[0])
    try:
        if options.drop:
            client.query(f"DROP KEYSPACE IF EXISTS {options.keyspace}")
        client.query(options.create_keyspace)
        client.query(statements_of(options).table)
        rows = client.query("SELECT release_version, cluster_name, partitioner FROM system.local")
        replication = ""
        # The keyspace may be older than this run. A server that won't tell can be measured all the same.
        with suppress(RequestError):
            where = f"keyspace_name = '{options.keyspace.lower()}'"
            for (cell,) in client.query(
                f"SELECT toJson(replication) FROM system_schema.keyspaces WHERE {where}"
            ):
                replication = (cell or b"").decode()
    except RequestError as error:
        raise BenchError(f"the server refused the schema: {error.message}") from error
    finally:
        client.close()
    names = ("release_version", "cluster_name", "partitioner")
    server = {name: (cell or b"").decode() for row in rows for name, cell in zip(names, row, strict=True)}
    return {**server, "replication": replication}


class Crew:
    """The load-generating processes. Each runs ``entry``, and first gets the options, its number and ``arguments``."""

    def __init__(
        self,
        options: Options,
        entry: str = f"{__name__}:work",
        *arguments: object,
        fails_together: bool = False,
    ) -> None:
        self._fails_together = fails_together
        """Whether one process's failure ends the phase in all."""
        self._options, self._entry, self._arguments = options, entry, arguments
        self._pipes: list[Connection] = []
        self._children: list[Child] = []

    def start(self) -> None:
        """Start all processes and wait until they are connected. Raises ``BenchError`` if one fails."""
        for number in range(self._options.processes):
            child = Child(self._entry)
            self._children.append(child)
            self._pipes.append(child.connection)
            with suppress(OSError):
                child.connection.send((self._options, number, *self._arguments))
        _gather(self._pipes, lambda message: isinstance(message, Ready), _CONNECT_SECONDS_MAX)

    def phase(self, outcome: Outcome, phase: Phase, watch: Watch) -> None:
        """Run a phase in all processes. Ctrl-C ends it early and sets ``outcome.interrupted``."""
        count = len(self._pipes)
        start_ns = time.monotonic_ns() + _HEAD_START_NS
        result = outcome.phases[phase.name] = PhaseResult(phase.name, start_ns, ended_ns=start_ns)
        for number, pipe in enumerate(self._pipes):
            rate = phase.rate / count
            operations = (phase.operations + count - 1 - number) // count
            if phase.operations and not operations:
                continue
            shift_ns = int(number * SECOND_NS / phase.rate) if rate else 0
            pipe.send(phase._replace(start_ns=start_ns + shift_ns, rate=rate, operations=operations))
        busy = min(count, phase.operations) if phase.operations else count

        def take(message: object) -> bool:
            if isinstance(message, Interval):
                second = result.add(message)
                if second.told == busy:
                    watch(result, second)
                return False
            assert isinstance(message, Ready)
            result.ended_ns = max(result.ended_ns, message.ended_ns)
            result.cpu_s += message.cpu_s
            if message.failure:
                result.failures[message.failure] = None
                if self._fails_together:
                    self.dismiss()
            return True

        try:
            _gather(self._pipes[:busy], take, None)
        except KeyboardInterrupt:
            outcome.interrupted = True
            self.dismiss()
            with suppress(KeyboardInterrupt, BenchError):
                _gather(self._pipes[:busy], take, self._options.timeout_s + 1)
            result.ended_ns = max(result.ended_ns, start_ns + 1)

    def dismiss(self) -> None:
        """Tell the processes to end their phase, and to exit."""
        for pipe in self._pipes:
            with suppress(OSError):
                pipe.send(None)

    def leave(self) -> None:
        for child in self._children:
            child.close()


def _gather(pipes: list[Connection], take: Callable[[object], bool], seconds_max: float | None) -> None:
    """Pass messages to ``take`` until it has returned True once for each process."""
    waiting = list(pipes)
    deadline = None if seconds_max is None else time.monotonic() + seconds_max
    while waiting:
        left = None if deadline is None else deadline - time.monotonic()
        if left is not None and left <= 0:
            raise BenchError("a client process doesn't answer")
        for pipe in wait(waiting, left):
            assert isinstance(pipe, Connection)
            try:
                message = pipe.recv()
            except EOFError, OSError:
                raise BenchError("a client process died") from None
            if isinstance(message, BenchError):
                raise message
            if take(message):
                waiting.remove(pipe)


def environment() -> dict[str, object]:
    """Describe the machine that the generator runs on."""
    return {
        "python": platform.python_version(),
        "implementation": platform.python_implementation(),
        "system": platform.platform(),
        "cores": os.cpu_count(),
        "cores_usable": len(os.sched_getaffinity(0)) if sys.platform == "linux" else os.cpu_count(),
        "cpu": cpu_model(),
        "memory_mib": memory_bytes() >> 20,
    }


def cpu_model() -> str:
    """Return the processor's model name; "" if the system doesn't report it."""
    try:
        lines = Path("/proc/cpuinfo").read_text().splitlines()
    except OSError:
        return ""
    return next((line.partition(":")[2].strip() for line in lines if line.startswith("model name")), "")
