"""What continuous backup costs in processor time, and how many seconds of commits the loss of all nodes would take.

    PYTHONPATH=build/compiled python -m benchmarks change_log

Three nodes serve TPC-C, and back up to a directory. Rounds with and without ``--continuous`` alternate; each measures
the idle cluster, and then the same number of transactions. The processor time is that of the nodes with all their
children, idling included. In the end all nodes are killed under load, several times. The loss is the time from the end
of the log's last segment to the kill.
"""

from __future__ import annotations

import argparse
import itertools
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from functools import partial
from random import Random
from statistics import median
from typing import Any, Final, NamedTuple

from psycopg import OperationalError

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
from ourodb.postgres.programs import find_programs
from ourodb.testing.process import until
from ourodb.testing.ring import Ring

TRANSACTIONS: Final = 4_000
IDLE_S: Final = 10
LOAD_BEFORE_KILL_S: Final = 4
PATIENCE_S: Final = 300


class Cost(NamedTuple):
    idle_cores: float
    transaction_ms: float
    transactions_per_s: float


class Cluster:
    def __init__(self, ring: Ring, target: str, scale: float) -> None:
        self._ring, self._target, self._scale = ring, target, scale
        self._nodes = Nodes(find_programs(), ring)
        self._load: Load = next(Wholesale(scale).loads())
        self._serials = itertools.count(0, CLIENTS)
        tables.fill(self._nodes, self._load.schema)
        tables.read_through(self._nodes, self._load.schema)

    def schedule(self, *, is_continuous: bool) -> None:
        """Set the schedule, and wait for the backup that it may begin with."""
        options = ["--every", "24h", *["--continuous"] * is_continuous]
        folder = ["--data", str(self._ring.nodes[0].data)]
        command = [sys.executable, "-m", "ourodb.cli", "backup", self._target, *folder, *options]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
        if is_continuous:
            self._await_log()
        # The nodes look at their schedule once a second.
        time.sleep(2)
        until(lambda: not self._backups()["under_way"], lambda: "a backup doesn't end", PATIENCE_S)

    def _backups(self) -> dict[str, Any]:
        report: dict[str, Any] = self._ring.nodes[0].status()["backups"]
        return report

    def _await_log(self) -> None:
        now_us = time.time() * MICROS
        until(lambda: self._end_of_log_us() > now_us, lambda: "the log doesn't grow", PATIENCE_S)

    def _end_of_log_us(self) -> int:
        target = Target(self._target)
        found = (segments.listed(target, timeline) for timeline in segments.timelines_in(target))
        return max((segment.at_us for segment in itertools.chain.from_iterable(found)), default=0)

    def cost(self) -> Cost:
        meter, count = self._nodes.meter, scaled(TRANSACTIONS // CLIENTS, self._scale)
        with ExitStack() as stack, ThreadPoolExecutor(CLIENTS) as threads:
            sessions = [stack.enter_context(self._connected(client)) for client in range(CLIENTS)]

            def transact(each: int) -> None:
                first, *_ = itertools.islice(self._serials, each)
                shares = [range(first + client, first + each * CLIENTS, CLIENTS) for client in range(CLIENTS)]
                list(threads.map(partial(operate, self._load), sessions, shares))

            # A new backend has yet to read the catalog and to plan.
            transact(count // 4 + 1)
            rested = meter.read_when_quiet()
            time.sleep(max(IDLE_S * self._scale, 2))
            start = meter.read()
            transact(count)
            end = meter.read()
        done = count * CLIENTS
        return Cost(
            start.cores_since(rested),
            1e3 * (end.used_s - start.used_s) / done,
            done / (end.clock_s - start.clock_s),
        )

    def _connected(self, client: int) -> closing[Session]:
        return connected(self._nodes, self._load.schema.name, client, self._load.prepares)

    def loss_s(self, dice: Random) -> float:
        """Kill all nodes under load, and start them again."""

        def work(client: int) -> None:
            with suppress(OperationalError), self._connected(client) as session:
                for first in self._serials:
                    operate(self._load, session, range(first + client, first + client + 1))
                    session.transcript = []

        with ThreadPoolExecutor(CLIENTS) as threads:
            running = threads.map(work, range(CLIENTS))
            try:
                time.sleep(LOAD_BEFORE_KILL_S + dice.random())
                killed_s = time.time()
                # A kill waits for the node's end, during which the others would go on.
                for node in self._ring.nodes:
                    node.pause()
            finally:
                for node in self._ring.nodes:
                    node.kill()
            list(running)
        lost_s = killed_s - self._end_of_log_us() / MICROS
        self._ring.start()
        self._nodes = Nodes(find_programs(), self._ring)
        self._await_log()
        return lost_s


def main(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rounds", type=int, default=3, help="of each kind")
    parser.add_argument("--kills", type=int, default=5)
    parser.add_argument(
        "--scale", type=float, default=1.0, help="share of the rows and transactions, for a trial"
    )
    given = parser.parse_args()
    settings = f"--postgres-settings={' '.join(SETTINGS)}"
    with (
        tempfile.TemporaryDirectory(prefix="ouro-change-log-") as target,
        production_ring("--memory-mb=1024", settings, postgres_servers="all") as ring,
    ):
        cluster = Cluster(ring, target, given.scale)
        costs: dict[bool, list[Cost]] = {False: [], True: []}
        for is_continuous in (False, True) * given.rounds:
            cluster.schedule(is_continuous=is_continuous)
            costs[is_continuous].append(cluster.cost())
        print(f"{'median':16}{'idle cores':>12}{'ms/transaction':>16}{'transactions/s':>16}")
        for is_continuous, name in ((False, "without the log"), (True, "with the log")):
            idle, each_ms, rate = map(median, zip(*costs[is_continuous], strict=True))
            print(f"{name:16}{idle:12.3f}{each_ms:16.2f}{rate:16.0f}")
        dice = Random(1)
        print("seconds lost:", *(f"{cluster.loss_s(dice):.2f}" for _ in range(given.kills)))
