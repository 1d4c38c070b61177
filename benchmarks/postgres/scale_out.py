"""What more machines bring, while each serves PostgreSQL: operations for a processor second of the busiest machine.

    PYTHONPATH=build/compiled python -m benchmarks scale_out
    PYTHONPATH=build/compiled python -m benchmarks scale_out --machines 3 9 --only shop --json

A machine is a node with its PostgreSQL server, and has 32 clients, as a database under load does. All run on this host,
so no rate shows what they could do apart. The busiest one's processor time does, if each had as many cores, and could
use them all. The peer is a plain PostgreSQL 18 with two standbys, whose busiest machine is the primary. A row has:

    busiest    operations for a processor second of the busiest machine, less its idling, in the best round
    primaries  the same, as a multiple of the plain PostgreSQL's
    even       what `primaries` would be, if the machines shared their work evenly
    loop       operations for a second of the busiest node's main thread, which limits the rate on any number of cores
    aborts     attempts that met a conflict and were repeated, for 100 operations

The servers of both sides run at the lowest priority, so that requests queue at them, and not in this process.
Each table and index has ranges of its own, four if it is large. TPC-C has 16 warehouses.
"""

from __future__ import annotations

import argparse
import json
import os
import sys
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from statistics import mean
from typing import Final, NamedTuple

from benchmarks.harness.meter import Meter, rest, threads, with_descendants
from benchmarks.postgres.applications import tables
from benchmarks.postgres.applications.load import ROUNDS, Load, scaled
from benchmarks.postgres.applications.rounds import operate
from benchmarks.postgres.applications.runs import Run
from benchmarks.postgres.applications.servers import Nodes, Side, connected, our_side, plain_side
from benchmarks.postgres.applications.session import Session
from benchmarks.postgres.applications.shop import shop
from benchmarks.postgres.applications.wholesale import Wholesale

HALVINGS: Final = 2
NICENESS: Final = 19
REST_S: Final = 3.0
COLUMNS: Final = ("load", "machines", "busiest", "primaries", "even", "loop", "aborts")


class Costs(NamedTuple):
    """For one operation."""

    busiest_s: float
    average_s: float
    loop_s: float
    aborts: float


def play(load: Load, sessions: Sequence[Session], serials: range) -> int:
    """Return the number of attempts that met a conflict."""
    shares = [serials[client :: len(sessions)] for client in range(len(sessions))]
    with ThreadPoolExecutor(len(sessions)) as threads:
        aborts = sum(threads.map(partial(operate, load), sessions, shares))
    for session in sessions:
        session.transcript = []
    return aborts


def step_back(side: Side) -> None:
    """Linux may give each session a share of its own, which only root can lower for many processes at once."""
    for pid in with_descendants(side.machines):
        with suppress(OSError):
            for thread in threads(pid):
                os.setpriority(os.PRIO_PROCESS, int(thread.name), NICENESS)
            Path(f"/proc/{pid}/autogroup").write_text(str(NICENESS))


def costs_of(side: Side, load: Load, share: int, arguments: argparse.Namespace) -> Costs:
    """Each machine gets the same share of operations, so that a backend's first ones weigh alike."""
    operations, clients, isolation = share * len(side.machines), arguments.clients, arguments.isolation
    last = (2 + arguments.rounds) * operations
    rounds = [range(start, start + operations) for start in range(0, last, operations)]
    progress = partial(
        print, f"{load.name} on {len(side.machines)} machines of {side.name}:", file=sys.stderr
    )
    progress("filling")
    tables.fill(side, load.schema)
    with ExitStack() as stack:
        sessions = [
            stack.enter_context(connected(side, load.schema.name, client, load.prepares))
            for client in range(clients * len(side.machines))
        ]
        for session in sessions:
            session.ask("SELECT set_config('default_transaction_isolation', %s, false)", isolation)
        progress("spreading and warming up")
        # A table that begins empty can be halved only after a round.
        play(load, sessions, rounds.pop(0))
        for _ in range(HALVINGS if isinstance(side, Nodes) else 0):
            side.halve_ranges()
        tables.read_through(side, load.schema)
        step_back(side)
        play(load, sessions, rounds.pop(0))
        meters, found = [Meter([pid]) for pid in side.machines], []
        rest(meters, REST_S)
        progress("measuring")
        for serials in rounds:
            starts = [meter.read_when_quiet() for meter in meters]
            aborts = play(load, sessions, serials)
            ends = [meter.read_when_quiet() for meter in meters]
            work_s = list(map(Meter.work_s, meters, starts, ends))
            loop_s = max(
                end.main_threads_s[0] - start.main_threads_s[0]
                for start, end in zip(starts, ends, strict=True)
            )
            found.append(
                Costs(*(total / operations for total in (max(work_s), mean(work_s), loop_s, aborts)))
            )
        return min(found)


def row_of(load: Load, machines: int | str, costs: Costs, plain: Costs) -> dict[str, object]:
    is_ours = costs is not plain
    values = (
        load.name,
        machines,
        round(1 / costs.busiest_s),
        round(plain.busiest_s / costs.busiest_s, 2),
        round(plain.busiest_s / costs.average_s, 2) if is_ours else None,
        round(1 / costs.loop_s) if is_ours else None,
        round(100 * costs.aborts, 1),
    )
    return dict(zip(COLUMNS, values, strict=True))


def rows(run: Run, arguments: argparse.Namespace) -> Iterator[dict[str, object]]:
    for load in run.loads:
        share = scaled(load.together // 3, run.scale, least=arguments.clients)
        with plain_side(run) as side:
            plain = costs_of(side, load, share, arguments)
        yield row_of(load, side.name, plain, plain)
        for count in arguments.machines:
            with our_side(run, count) as nodes:
                costs = costs_of(nodes, load, share, arguments)
            yield row_of(load, count, costs, plain)


def with_options(parser: argparse.ArgumentParser) -> argparse.ArgumentParser:
    add = parser.add_argument
    add("--machines", type=int, nargs="+", default=[3, 6, 9], choices=range(3, 13), metavar="N")
    add("--clients", type=int, default=32, choices=range(1, 65), metavar="N", help="of each machine")
    add(
        "--rounds", type=int, default=ROUNDS, choices=range(1, 10), metavar="N", help="after two that warm up"
    )
    add("--only", choices=["shop", "tpcc"], help="this load alone")
    add(
        "--isolation", choices=["read committed", "repeatable read", "serializable"], default="read committed"
    )
    add("--scale", type=float, default=1.0, help="share of the rows and operations, for a trial")
    add("--json", action="store_true", help="an object a line, instead of the table")
    return parser


def main(parser: argparse.ArgumentParser) -> None:
    arguments = with_options(parser).parse_args()
    (tpcc,) = Wholesale(arguments.scale, warehouses=16).loads()
    loads = [shop(arguments.scale), replace(tpcc, together=1_000)]
    loads = [load for load in loads if arguments.only in (None, load.name)]
    run = Run(loads, arguments.scale, node_mib=1024, buffers_mib=256)
    if not arguments.json:
        print(*(f"{name:>10}" for name in COLUMNS))
    for row in rows(run, arguments):
        line = " ".join(f"{'' if value is None else value:>10}" for value in row.values())
        print(json.dumps(row) if arguments.json else line)
