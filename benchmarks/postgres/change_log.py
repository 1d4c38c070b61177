"""What continuous backup costs in processor time, and how old the log gets when nodes die.

    PYTHONPATH=build/compiled python -m benchmarks change_log

Three nodes serve TPC-C, and back up to a directory. A pair has a round with ``--continuous`` and one without backups,
in changing order. Each measures the same number of transactions, and then the idle cluster. The processor time is that
of the nodes with all their children, idling included.

Then, under load, the archiver's node is killed: the figure is the greatest age of the log until it grows again. At
last all nodes are killed: the figure is the time from the end of the log to the kill.

It prints an object of JSON for each pair and each kill.
"""

from __future__ import annotations

import argparse
import itertools
import json
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from random import Random
from threading import Event
from typing import Any, Final

from psycopg import OperationalError

from benchmarks.harness.jobs import ARCHIVER, jobs_of, ouro, say
from benchmarks.harness.nodes import production_ring
from benchmarks.postgres.applications import tables
from benchmarks.postgres.applications.load import CLIENTS, Load, scaled
from benchmarks.postgres.applications.rounds import operate
from benchmarks.postgres.applications.servers import SETTINGS, Nodes, connected
from benchmarks.postgres.applications.session import Session
from benchmarks.postgres.applications.wholesale import Wholesale
from ourodb.backup.log import segments
from ourodb.backup.targets.target import Target
from ourodb.base.ports import MICROS
from ourodb.cli.bench.options import BenchError
from ourodb.postgres.programs import find_programs
from ourodb.testing.process import until
from ourodb.testing.ring import Ring

TRANSACTIONS: Final = 1_280
IDLE_S: Final = 12
"""The target is a fiftieth of a core, which one compaction would hide in a short reading."""
QUIET_S_MAX: Final = 1.5
LOAD_BEFORE_KILL_S: Final = 2
PATIENCE_S: Final = 90


class Cluster:
    def __init__(self, ring: Ring, target: str, scale: float) -> None:
        self._ring, self._target, self._scale = ring, target, scale
        self._nodes = Nodes(find_programs(), ring)
        self._load: Load = next(Wholesale(scale).loads())
        self._serials = itertools.count(0, CLIENTS)
        self._is_continuous = False
        self._timeline = ""
        self._dice = Random(1)
        tables.fill(self._nodes, self._load.schema)
        tables.read_through(self._nodes, self._load.schema)

    def pairs(self, count: int) -> Iterator[dict[str, Any]]:
        """The order changes from pair to pair, so that growing tables favour neither kind."""
        with ExitStack() as stack:
            sessions = [stack.enter_context(self._connected(client)) for client in range(CLIENTS)]
            # A new backend has yet to read the catalog and to plan.
            self._transact(sessions)
            for _ in range(count):
                row: dict[str, Any] = {"figure": "cost"}
                for is_continuous in (self._is_continuous, not self._is_continuous):
                    self.schedule(is_continuous=is_continuous)
                    row["with" if is_continuous else "without"] = self._cost(sessions)
                yield row

    def schedule(self, *, is_continuous: bool) -> None:
        """Turn the log on and wait for its first backup, or turn all backups off."""
        if is_continuous == self._is_continuous:
            return
        self._is_continuous = is_continuous
        say(f"turning the log {'on' if is_continuous else 'off'}")
        if is_continuous:
            ouro(self._ring, "backup", self._target, "--every=24h", "--continuous")
            until(self._is_only_logging, lambda: "the first backup doesn't end", PATIENCE_S, pause_s=0.2)
        else:
            ouro(self._ring, "backup", "--every=off")
            until(lambda: not jobs_of(self._ring, ARCHIVER), lambda: "the archiver doesn't end", PATIENCE_S)

    def age_after_archiver_dies_s(self) -> float:
        with self._loaded():
            ((node, _),) = jobs_of(self._ring, ARCHIVER)
            node.kill()
            killed_us, age_us = time.time() * MICROS, 0.0
            while (end_us := self._end_of_log_us()) < killed_us:
                age_us = max(age_us, time.time() * MICROS - end_us)
                if age_us > PATIENCE_S * MICROS:
                    raise BenchError("the log doesn't grow after the death of the archiver's node")
                time.sleep(0.05)
        self._ring.start()
        self._nodes = Nodes(find_programs(), self._ring)
        return age_us / MICROS

    def loss_s(self) -> float:
        with self._loaded():
            # A kill waits for the node's end, during which the others would go on.
            for node in self._ring.nodes:
                node.pause()
            lost_s = time.time() - self._end_of_log_us() / MICROS
            for node in self._ring.nodes:
                node.kill()
        return lost_s

    def _is_only_logging(self) -> bool:
        backups = self._ring.nodes[0].status()["backups"]
        log = backups.get("log")
        return bool(log and log["has_backup"] and log["age_s"] < 2 and not backups["under_way"])

    def _end_of_log_us(self) -> int:
        return max(segment.at_us for segment in segments.listed(Target(self._target), self._timeline))

    def _cost(self, sessions: list[Session]) -> dict[str, float]:
        meter = self._nodes.meter
        start = meter.read_when_quiet(QUIET_S_MAX)
        done = self._transact(sessions)
        # The log ships the last commits, and the followers apply them, after the clients have their answers.
        time.sleep(QUIET_S_MAX)
        end = meter.read()
        time.sleep(IDLE_S * self._scale)
        transaction_ms = 1e3 * (end.used_s - start.used_s) / done
        return {
            "transaction_ms": round(transaction_ms, 3),
            "idle_cores": round(meter.read().cores_since(end), 4),
        }

    def _transact(self, sessions: list[Session]) -> int:
        each = scaled(TRANSACTIONS // CLIENTS, self._scale)
        first, *_ = itertools.islice(self._serials, each)
        shares = [range(first + client, first + each * CLIENTS, CLIENTS) for client in range(CLIENTS)]
        with ThreadPoolExecutor(CLIENTS) as threads:
            list(threads.map(partial(operate, self._load), sessions, shares))
        for session in sessions:
            session.transcript = []
        return each * CLIENTS

    def _connected(self, client: int) -> closing[Session]:
        return connected(self._nodes, self._load.schema.name, client, self._load.prepares)

    @contextmanager
    def _loaded(self) -> Iterator[None]:
        """Clients work until the block ends, or their server does."""
        over = Event()

        def work(client: int) -> None:
            with suppress(OperationalError), self._connected(client) as session:
                while not over.is_set():
                    serial = next(self._serials) + client
                    operate(self._load, session, range(serial, serial + 1))
                    session.transcript = []

        until(self._is_only_logging, lambda: "the log lags", PATIENCE_S, pause_s=0.2)
        self._timeline = self._ring.nodes[0].status()["backups"]["log"]["timeline"]
        with ThreadPoolExecutor(CLIENTS) as threads:
            running = threads.map(work, range(CLIENTS))
            try:
                time.sleep(LOAD_BEFORE_KILL_S + self._dice.random())
                yield
            finally:
                over.set()
            list(running)


def main(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--pairs", type=int, default=5)
    parser.add_argument("--kills", type=int, default=2, help="of the archiver's node")
    parser.add_argument(
        "--scale", type=float, default=1.0, help="share of the rows and transactions, for a trial"
    )
    given = parser.parse_args()
    settings = f"--postgres-settings={' '.join(SETTINGS)}"
    say("starting three nodes")
    with (
        tempfile.TemporaryDirectory(prefix="ouro-change-log-") as target,
        production_ring("--memory-mb=1024", settings) as ring,
    ):
        say("filling the tables")
        cluster = Cluster(ring, target, given.scale)
        for row in cluster.pairs(given.pairs):
            print(json.dumps(row))
        cluster.schedule(is_continuous=True)
        for _ in range(given.kills):
            say("killing the archiver's node")
            print(json.dumps({"figure": "age", "seconds": round(cluster.age_after_archiver_dies_s(), 2)}))
        say("killing all nodes")
        print(json.dumps({"figure": "loss", "seconds": round(cluster.loss_s(), 2)}))
