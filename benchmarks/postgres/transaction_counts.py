"""What a transaction costs on real nodes, in counts, and how evenly the balancer spreads that work.

    PYTHONPATH=build/compiled python -m benchmarks transaction_counts
    PYTHONPATH=build/compiled python -m benchmarks transaction_counts --only spread --settle 120
    PYTHONPATH=build/compiled python -m benchmarks transaction_counts --delay-ms 8

The database begins in one range, and each load first runs for `--settle` seconds, in which the cluster spreads it by
itself. Each server has four clients. The counts are sums over all nodes, for one transaction:

    requests   from backends to their nodes
    messages   between nodes, heartbeats included
    entries    of the ranges' logs, as each replica applies them
    fsyncs
    loop ms    CPU time of the nodes' main threads
    busiest    the most messages that one node sends and gets, as a multiple of the mean
    uneven     the same for the CPU time of one node's main thread
    retries    attempts that met a conflict

The last line fits the CPU time of each node under each load to its counts. `growth` uses these unit costs.

With `--delay-ms`, the nodes are that far apart, and a lone client runs each kind of transaction on each server. The
table then has the round trips that it waits for, on the mean server and on the worst.
"""

from __future__ import annotations

import argparse
import re
import time
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from itertools import count
from random import Random
from statistics import mean
from typing import Final, NamedTuple

import numpy as np
from psycopg.errors import DeadlockDetected, SerializationFailure

from benchmarks.harness.meter import Meter, main_thread_s
from benchmarks.harness.nodes import production_ring
from benchmarks.postgres.applications.servers import Nodes, connected
from benchmarks.postgres.applications.session import Session
from ourodb.cli.bench.postgres.mix import Mix
from ourodb.cli.bench.postgres.tpcc import Tpcc
from ourodb.cli.bench.postgres.web import Web
from ourodb.client.admin import stream
from ourodb.postgres.programs import find_programs
from ourodb.testing.ring import Ring

CLIENTS: Final = 4
LONE_TRIES: Final = 3
METRICS: Final = {
    "ouro_postgres_waits_total": "requests",
    "ouro_peer_messages_out_total": "sent",
    "ouro_peer_messages_in_total": "received",
    "ouro_range_entries_total": "entries",
    "ouro_store_syncs_total": "fsyncs",
}
SERIALS: Final = count(1)
COUNTED_EVERY_S: Final = 1.3
EVENTS: Final = (
    "CREATE TABLE events (id bigserial PRIMARY KEY, at timestamptz DEFAULT clock_timestamp(), details text)",
    "CREATE INDEX by_time ON events (at)",
)
SPREAD: Final = ("CREATE EXTENSION ourodb", "SELECT ourodb.spread('events'), ourodb.spread('by_time')")

Operation = Callable[[Session, str, int, Random], object]


class Workload(NamedTuple):
    setup: Sequence[str]
    kinds: Sequence[str]
    choose: Callable[[Random], str]
    run: Operation


def of_mix(mix: Mix) -> Workload:
    return Workload(list(mix.setup()), mix.kinds, mix.choose, mix.run)


def insert(session: Session, kind: str, serial: int, dice: Random) -> None:
    session.ask("INSERT INTO events (details) VALUES (%s) RETURNING id", f"event {serial}")


def workloads(machines: int) -> dict[str, Workload]:
    return {
        "tpcc": of_mix(Tpcc(0.15, warehouses=3 * machines)),
        "web": of_mix(Web(0.1)),
        "rising": Workload(EVENTS, ["insert"], lambda dice: "insert", insert),
        "spread": Workload((*EVENTS, *SPREAD), ["insert"], lambda dice: "insert", insert),
    }


def counts_of(ring: Ring) -> list[Counter[str]]:
    """Each node's counters, once it has brought them up to date."""
    time.sleep(COUNTED_EVERY_S)
    found = []
    for node in ring.nodes:
        counts = Counter({"loop_us": round(1e6 * main_thread_s(node.pid))})
        with stream(node.admin, "/metrics", who=ring.operator) as response:
            for name, value in re.findall(r"(?m)^(\w+)\S* (\S+)$", response.read().decode()):
                if name in METRICS:
                    counts[METRICS[name]] += int(float(value))
        found.append(counts)
    return found


def play(workload: Workload, sessions: Sequence[Session], seconds: float) -> Counter[str]:
    """Count the transactions and the retries."""

    def work(session: Session) -> Counter[str]:
        done = Counter[str]()
        while time.monotonic() < end_s:
            dice = Random(serial := next(SERIALS))
            try:
                workload.run(session, workload.choose(dice), serial, dice)
                done["transactions"] += 1
            except DeadlockDetected, SerializationFailure:
                session.roll_back()
                done["retries"] += 1
            session.transcript.clear()
        return done

    end_s = time.monotonic() + seconds
    with ThreadPoolExecutor(len(sessions)) as threads:
        return sum(threads.map(work, sessions), Counter[str]())


def crowd_figures(nodes: Sequence[Counter[str]], done: Counter[str], retries: int) -> dict[str, float]:
    each, total = done["transactions"], sum(nodes, Counter[str]())
    messages, loops_us = [one["sent"] + one["received"] for one in nodes], [one["loop_us"] for one in nodes]
    return {
        "requests": total["requests"] / each,
        "messages": total["sent"] / each,
        "entries": total["entries"] / each,
        "fsyncs": total["fsyncs"] / each,
        "loop ms": total["loop_us"] / each / 1000,
        "busiest": max(messages) / mean(messages),
        "uneven": max(loops_us) / mean(loops_us),
        "retries": done["retries"] + retries,
    }


def lone_trips(workload: Workload, kind: str, meter: Meter, delay_ms: int, session: Session) -> float:
    """The time that is left without all CPU time, in the best of a few tries of the same transaction."""
    waits_s = []
    for _ in range(LONE_TRIES):
        start = meter.read()
        workload.run(session, kind, next(SERIALS), Random(2))
        ended_s, end = time.monotonic(), meter.read()
        waits_s.append(ended_s - start.clock_s - (end.used_s - start.used_s))
    return max(1000 * min(waits_s) / delay_ms, 0)


def unit_costs(nodes: Sequence[Counter[str]]) -> str:
    counts = [[one["requests"], one["sent"] + one["received"], one["entries"]] for one in nodes]
    costs = np.linalg.lstsq(np.array(counts), np.array([one["loop_us"] for one in nodes]), rcond=None)[0]
    # An entry's cost can vanish in that of the messages which bring it.
    costs = costs.clip(0)
    return "µs for a request, for sending or receiving a message, and for an entry: " + ", ".join(
        f"{cost:.0f}" for cost in costs
    )


def print_row(name: str, figures: dict[str, float], *, has_head: bool) -> None:
    if has_head:
        print(f"{'':20}", *(f"{column:>9}" for column in figures))
    print(f"{name:20}", *(f"{value:9.2f}" for value in figures.values()))


def main(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--machines", type=int, default=6, choices=range(3, 13), metavar="N")
    parser.add_argument("--only", nargs="+", choices=list(workloads(3)), help="these loads alone")
    parser.add_argument("--settle", type=float, default=60, metavar="SECONDS")
    parser.add_argument("--seconds", type=float, default=10, help="for how long each load is counted")
    parser.add_argument("--delay-ms", type=int, default=0, choices=range(10), metavar="MS")
    given, counted = parser.parse_args(), list[Counter[str]]()
    layout = {"dcs": given.machines} if given.delay_ms else {"racks": 3}
    options = "--memory-mb=512", f"--delay-ms={given.delay_ms}"
    with production_ring(*options, nodes=given.machines, **layout) as ring:
        side, is_first = Nodes(find_programs(), ring), True
        for name, workload in workloads(given.machines).items():
            if name not in (given.only or [name]):
                continue
            with ExitStack() as stack:
                clients = range(CLIENTS * given.machines)
                sessions = [stack.enter_context(connected(side, name, client)) for client in clients]
                for statement in (f"CREATE SCHEMA {name}", *workload.setup, "ANALYZE"):
                    sessions[0].ask(statement)
                retries = play(workload, sessions, given.settle)["retries"]
                for kind in workload.kinds if given.delay_ms else ():
                    lone = partial(lone_trips, workload, kind, side.meter, given.delay_ms)
                    trips = list(map(lone, sessions[: given.machines]))
                    print_row(f"{name} {kind}", {"mean": mean(trips), "worst": max(trips)}, has_head=is_first)
                    is_first = False
                if not given.delay_ms:
                    before, done = counts_of(ring), play(workload, sessions, given.seconds)
                    nodes = [after - earlier for after, earlier in zip(counts_of(ring), before, strict=True)]
                    print_row(name, crowd_figures(nodes, done, retries), has_head=not counted)
                    counted += nodes
    if counted:
        print(unit_costs(counted))
