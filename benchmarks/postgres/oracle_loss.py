"""How soon the shop's load is back after the timestamp oracle's machine dies, which also empties every server's cache.

    PYTHONPATH=build/compiled python -m benchmarks oracle_loss

Clients on all servers first find the highest rate, and then hold 70 % of it. Those of the killed machine connect to
the next one. The load is back from the second on after which each five seconds have 95 % of that rate; the run fails
if that takes over a minute. All machines share this host, so the others inherit the dead one's processor time.
"""

from __future__ import annotations

import argparse
import itertools
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from threading import Event
from typing import Final

from psycopg import OperationalError

from benchmarks.postgres.applications import tables
from benchmarks.postgres.applications.load import Load
from benchmarks.postgres.applications.rounds import operate
from benchmarks.postgres.applications.runs import Run
from benchmarks.postgres.applications.servers import Nodes, connected, our_side
from benchmarks.postgres.applications.shop import shop

CLIENTS_EACH: Final = 8
SHARE: Final = 0.7
BACK_SHARE: Final = 0.95
WINDOW_S: Final = 5
BACK_S_MAX: Final = 60


class Clients:
    """Each starts an operation every ``pause_s``, and makes up for a second of delay at most."""

    def __init__(self, nodes: Nodes, load: Load) -> None:
        self.pause_s = 0.0
        self.over = Event()
        self._nodes, self._load = nodes, load
        self._serials = itertools.count()
        self._done = 0

    def run(self, client: int) -> None:
        due = time.monotonic()
        for server in itertools.count(client):
            with (
                suppress(OperationalError),
                connected(self._nodes, self._load.schema.name, server, self._load.prepares) as session,
            ):
                while not self.over.wait(due - time.monotonic()):
                    due = max(due + self.pause_s, time.monotonic() - 1)
                    serial = next(self._serials)
                    operate(self._load, session, range(serial, serial + 1))
                    session.transcript = []
                    self._done += 1
            if self.over.is_set():
                return

    def rates(self, seconds: int) -> list[int]:
        """The operations in each of the next seconds."""
        began, counts = time.monotonic(), [self._done]
        for second in range(1, seconds + 1):
            time.sleep(max(began + second - time.monotonic(), 0))
            counts.append(self._done)
        return [later - earlier for earlier, later in itertools.pairwise(counts)]


def back_after_s(rates: list[int], wanted: float) -> int:
    starts = range(len(rates) - WINDOW_S + 1)
    low = [at for at in starts if sum(rates[at : at + WINDOW_S]) < BACK_SHARE * wanted * WINDOW_S]
    return max(low, default=-1) + 1


def main(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--machines", type=int, default=3, choices=range(3, 13), metavar="N")
    parser.add_argument("--scale", type=float, default=1.0, help="share of the rows, for a trial")
    given = parser.parse_args()
    load, count = shop(given.scale), CLIENTS_EACH * given.machines
    run = Run([load], given.scale, node_mib=1024, buffers_mib=256)
    with our_side(run, given.machines) as nodes, ThreadPoolExecutor(count) as threads:
        tables.fill(nodes, load.schema)
        nodes.halve_ranges()
        tables.read_through(nodes, load.schema)
        clients = Clients(nodes, load)
        running = threads.map(clients.run, range(count))
        try:
            highest = sum(clients.rates(4 * WINDOW_S)[-2 * WINDOW_S :]) / (2 * WINDOW_S)
            clients.pause_s = count / (SHARE * highest)
            print(f"highest rate {highest:.0f}; at {SHARE:.0%}:", *clients.rates(2 * WINDOW_S))
            nodes.kill_oracle()
            rates = clients.rates(BACK_S_MAX + WINDOW_S)
        finally:
            clients.over.set()
        list(running)
    print("after the kill:", *rates)
    if (back_s := back_after_s(rates, SHARE * highest)) > BACK_S_MAX:
        sys.exit(f"the load isn't back after {BACK_S_MAX} s")
    print(f"the load is back after {back_s} s")
