"""Counts the bytecode instructions, and the calls of C functions, that nodes run for a request.

    python -m benchmarks instructions            say which counts differ from instructions.json by more than 5 %
    python -m benchmarks instructions --write    keep today's counts there, for this version of Python

Unlike a time, a count is the same on every machine and under any load, so `make quick` can watch it. The nodes run on
the simulator's ports, without jitter. A client sends prepared statements, 32 at a time, and the count is that of all
nodes together. It has what the nodes run of OuroDB and of Python's library, but not the ports: sockets, RocksDB and the
inside of C functions cost time that only ``processor.py`` shows. A module in C counts as its twin in Python.
"""

from __future__ import annotations

import argparse
import gc
import json
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from itertools import permutations
from pathlib import Path
from types import FrameType
from typing import Any, Final

import ourodb
from ourodb.cql.wire.client import ClientConnection
from ourodb.cql.wire.client_messages import decode_response, encode_execute, encode_prepare, encode_query
from ourodb.cql.wire.codes import ERROR, EXECUTE, PREPARE, QUERY, Consistency
from ourodb.cql.wire.requests import QueryParameters
from ourodb.sim.disk import Conditions
from ourodb.sim.logs import captured
from ourodb.sim.network import Latency
from ourodb.sim.ouro import OuroProgram
from ourodb.sim.stream import ClientEnd
from ourodb.sim.world import World

KEPT: Final = Path(__file__).with_suffix(".json")
PYTHON: Final = f"{sys.version_info.major}.{sys.version_info.minor}"
CHANGE_MAX: Final = 0.05

SEED: Final = 1
AT_A_TIME: Final = 32
ROUNDS: Final = 2
"""The cheapest round counts: gossip or a heartbeat may fall into the other."""
SLICE_ROWS: Final = 20
VALUE: Final = bytes(range(128))
TIMEOUT_S: Final = 20

PACKAGE: Final = f"{Path(ourodb.__file__).parent}/"
PORTS: Final = (f"{PACKAGE}sim/", f"{PACKAGE}storage/engine/memory.py")

Counts = dict[str, dict[str, int]]
"""By workload: ``instructions`` and ``C calls`` for one request."""


@contextmanager
def counting(is_node_running: Callable[[], object]) -> Iterator[dict[str, int]]:
    """Count what nodes run within the block. The result is filled in at its end."""
    instructions = calls = 0

    def step(frame: FrameType, event: str, argument: object) -> None:
        nonlocal instructions
        if event == "opcode":
            instructions += 1

    def enter(frame: FrameType, event: str, argument: object) -> Any:
        file = frame.f_code.co_filename
        if file.startswith(PACKAGE):
            # The client uses the package's wire protocol, too.
            counts = not file.startswith(PORTS) and is_node_running()
        else:
            # Generated code and Python's library count where their caller does.
            counts = frame.f_back is not None and frame.f_back.f_trace is step
        if not counts:
            return None
        # In this order: CPython reports instructions only if the frame has its function already.
        frame.f_trace = step
        frame.f_trace_lines = False
        frame.f_trace_opcodes = True
        return step

    def profile(frame: FrameType, event: str, argument: object) -> None:
        nonlocal calls
        if event == "c_call" and frame.f_trace is step:
            calls += 1

    counted: dict[str, int] = {}
    sys.setprofile(profile)
    sys.settrace(enter)
    try:
        yield counted
    finally:
        sys.settrace(None)
        sys.setprofile(None)
    counted.update({"instructions": instructions, "C calls": calls})


class Cluster:
    """Simulated nodes, and a client of the first one whose requests arrive together."""

    def __init__(self, world: World, nodes: int) -> None:
        self._world = world
        self._nodes = nodes
        machines = world.add_machines(nodes, OuroProgram)
        place = world.new_place()
        for source, target in permutations([*range(nodes), place], 2):
            world.network.set_latency(source, target, Latency(100, 0))
        for machine in machines:
            machine.disk.conditions = Conditions(sync_jitter_us=0, sync_stall_one_in=0, later_one_in=0)
            machine.repair_every_s = 0
        world.start(machines)
        self._wait(lambda: all(sum(one.program.node.peers.up.values()) == nodes for one in machines))
        self._wire = ClientConnection()
        self._responses: list[Any] = []
        self._end = ClientEnd(world.network, place, machines[0], lambda: None, self._receive, lambda: None)
        self._wait(lambda: self._end.is_open)
        self._wire.start(0)
        self._exchange(1)

    def create(self, keyspace: str, consistency: str) -> None:
        """Create a keyspace with a replica on each node, and a table ``rows`` in it."""
        replication = f"{{'class': 'SimpleStrategy', 'replication_factor': {self._nodes}}}"
        self.run(
            f"CREATE KEYSPACE {keyspace} WITH replication = {replication} AND consistency = '{consistency}'"
        )
        self.run(f"CREATE TABLE {keyspace}.rows (key bigint PRIMARY KEY, value blob)")

    def run(self, statement: str) -> None:
        parameters = QueryParameters(Consistency.QUORUM, False, [])
        self.ask(QUERY, [encode_query(self._wire.version, statement, parameters)])

    def execute(self, statement: str, rounds: Sequence[Sequence[list[Any]]]) -> Iterator[list[bytes]]:
        """Prepare a statement, and yield the bodies of its EXECUTEs for each round of bound values."""
        version = self._wire.version
        (prepared,) = self.ask(PREPARE, [encode_prepare(version, statement)])
        ids = prepared.statement_id, prepared.result_metadata_id
        for values in rounds:
            yield [
                encode_execute(version, *ids, QueryParameters(Consistency.QUORUM, True, one, page_size=5000))
                for one in values
            ]

    def ask(self, opcode: int, bodies: Sequence[bytes]) -> list[Any]:
        for stream, body in enumerate(bodies):
            self._wire.send(stream, opcode, body)
        return self._exchange(len(bodies))

    def count(self, statement: str, bound: Callable[[bytes], list[Any]], rows: int = 0) -> dict[str, int]:
        """Return the counts for one request.

        Args:
            bound: the statement's values for a key.
            rows: how many each response must have.
        """
        keys = [number.to_bytes(8, "big") for number in range((1 + ROUNDS) * AT_A_TIME)]
        rounds = [list(map(bound, keys[at : at + AT_A_TIME])) for at in range(0, len(keys), AT_A_TIME)]
        first, *others = self.execute(statement, rounds)
        # The first round elects leaders and fills caches.
        self.ask(EXECUTE, first)
        self._world.run_for(0.005)
        counts = []
        for bodies in others:
            for stream, body in enumerate(bodies):
                self._wire.send(stream, EXECUTE, body)
            self._end.send(self._wire.take_outgoing())
            with counting(lambda: self._world.running) as counted:
                # That is long enough for the slowest replica, too.
                self._world.run_for(0.005)
            assert len(self._responses) == AT_A_TIME, f"{statement}: not answered within 5 ms of virtual time"
            found = {len(getattr(message, "rows", ())) for message in self._take()}
            assert found == {rows}, f"{statement}: {found} rows"
            counts.append(counted)
        return {name: round(min(one[name] for one in counts) / AT_A_TIME) for name in counts[0]}

    def _exchange(self, count: int) -> list[Any]:
        self._end.send(self._wire.take_outgoing())
        self._wait(lambda: len(self._responses) == count)
        return self._take()

    def _take(self) -> list[Any]:
        responses, self._responses = self._responses, []
        messages = []
        for _, opcode, flags, body, _ in responses:
            messages.append(decode_response(self._wire.version, opcode, flags, body).message)
            assert opcode != ERROR, messages[-1]
        return messages

    def _receive(self, data: bytes) -> None:
        self._responses += self._wire.receive(data)

    def _wait(self, condition: Callable[[], bool]) -> None:
        assert self._world.run_until(condition, TIMEOUT_S), "the simulated cluster doesn't get on"


def rows_by_key(cluster: Cluster, keyspace: str, consistency: str, called: str) -> Counts:
    cluster.create(keyspace, consistency)
    insert = f"INSERT INTO {keyspace}.rows (key, value) VALUES (?, ?)"
    read = f"SELECT value FROM {keyspace}.rows WHERE key = ?"
    return {
        f"insert, {called}": cluster.count(insert, lambda key: [key, VALUE]),
        f"read, {called}": cluster.count(read, lambda key: [key], rows=1),
    }


def slices(cluster: Cluster, keyspace: str) -> dict[str, int]:
    table = f"{keyspace}.wide"
    cluster.run(f"CREATE TABLE {table} (key bigint, row bigint, value blob, PRIMARY KEY (key, row))")
    values = [[row.to_bytes(8, "big"), VALUE] for row in range(2 * SLICE_ROWS)]
    cluster.ask(
        EXECUTE, *cluster.execute(f"INSERT INTO {table} (key, row, value) VALUES (0, ?, ?)", [values])
    )
    statement = f"SELECT value FROM {table} WHERE key = ? AND row >= ? LIMIT {SLICE_ROWS}"
    return cluster.count(statement, lambda key: [bytes(8), (1).to_bytes(8, "big")], rows=SLICE_ROWS)


def measure() -> Counts:
    with captured(world := World(SEED)):
        cluster = Cluster(world, 1)
        counts = rows_by_key(cluster, "alone", "eventual", "one node")
        counts[f"slice of {SLICE_ROWS} rows, one node"] = slices(cluster, "alone")
    with captured(world := World(SEED)):
        cluster = Cluster(world, 3)
        counts |= rows_by_key(cluster, "ring", "eventual", "ring of three")
        counts |= rows_by_key(cluster, "led", "global", "three with leaders")
    return counts


def changes(kept: Mapping[str, Mapping[str, int]], counts: Counts) -> list[str]:
    """Return a line for each count that is new, or differs from the kept one by more than ``CHANGE_MAX``."""
    lines = []
    for workload, counted in counts.items():
        for name, now in counted.items():
            before = kept.get(workload, {}).get(name)
            if not before:
                lines.append(f"{workload}: {now:,} {name} a request, and no count is kept")
            elif abs(now - before) > CHANGE_MAX * before:
                lines.append(
                    f"{workload}: {now:,} {name} a request, was {before:,} ({now / before - 1:+.0%})"
                )
    return lines


def main(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--write", action="store_true", help=f"keep the counts in {KEPT.name}")
    writes = parser.parse_args().write
    # The collector would run finalizers at times that depend on all that was allocated before.
    gc.disable()
    counts = measure()
    files = [getattr(module, "__file__", None) or "" for module in list(sys.modules.values())]
    if compiled := [file for file in files if file.startswith(PACKAGE) and file.endswith(".so")]:
        print(f"instructions: not counted, since {compiled[0]} is compiled; run this on the sources alone")
        sys.exit(writes)
    kept = json.loads(KEPT.read_text()) if KEPT.exists() else {}
    if writes:
        KEPT.write_text(json.dumps(kept | {PYTHON: counts}, indent=2) + "\n")
        for workload, counted in counts.items():
            print(f"{workload:30}", *(f"{count:7,} {name}" for name, count in counted.items()))
    elif PYTHON not in kept:
        print(f"instructions: no counts are kept for Python {PYTHON}; `make instructions` adds them")
    elif lines := changes(kept[PYTHON], counts):
        print(f"instructions: the hot path has changed, with Python {PYTHON}", *lines, sep="\n  ")
        print(f"If that is meant, run `make instructions`, and commit benchmarks/{KEPT.name}.")
    else:
        print(f"instructions: the hot path is within {CHANGE_MAX:.0%} of benchmarks/{KEPT.name}")
