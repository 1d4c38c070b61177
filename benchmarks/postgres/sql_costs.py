"""The SQL of ordinary applications on three nodes, beside a plain PostgreSQL 18 with two standbys.

    PYTHONPATH=build/compiled python -m benchmarks sql_costs --targets
    PYTHONPATH=build/compiled python -m benchmarks sql_costs --only tpcc,page --json

A commit is on two disks on either side. Autovacuum, JIT and parallel plans are off. The servers are filled and
restarted, and then read all tables but those of the cold loads. A load has three rounds with one client, and a short
one three more with 16. The command fails if the sides give different answers, or end with different rows. For one
operation it prints:

    processor      time of all server processes until they fall quiet, less their idling, in each side's best round;
                   with 16 clients if the load has them
    in all         the same ratio from the first round until 1.5 s after the last, so with deferred work, resets and
                   scrubbing. Compactions and checkpoints after that are missed
    loop           processor time of the busiest node's main thread, which limits the rate on any number of cores
    latency        what one client waits, psycopg included
    entries, puts  what all nodes add to their ranges' logs, and write to their stores

It needs `ouro install-postgres`. At its first start pip fetches psycopg, as for the tests.
"""

from __future__ import annotations

import argparse
import json
import sys
import time
from collections.abc import Iterator
from dataclasses import asdict, replace
from statistics import median
from typing import Final

from benchmarks.harness.meter import rest
from benchmarks.harness.nodes import compiled_build
from benchmarks.postgres.applications import report, tables
from benchmarks.postgres.applications.result import Result
from benchmarks.postgres.applications.rounds import measure
from benchmarks.postgres.applications.runs import Run, all_applications
from benchmarks.postgres.applications.servers import our_side, plain_side
from ourodb.cli.bench.options import BenchError

COMPACTIONS_S_MAX: Final = 300.0
FIRST_REST_S: Final = 4.5


def results_of(run: Run) -> Iterator[Result]:
    began = time.monotonic()

    def progress(text: str) -> None:
        print(f"{time.monotonic() - began:4.0f} s  {text}", file=sys.stderr)

    schemas = list(dict.fromkeys(load.schema for load in run.loads))
    progress("starting the servers")
    with plain_side(run) as plain, our_side(run) as ours:
        sides = plain, ours
        for side in sides:
            for schema in schemas:
                progress(f"{side.name}: filling {schema.name}")
                tables.fill(side, schema)
            progress(f"{side.name}: restarting")
            side.restart()
            for schema in schemas:
                if not schema.is_cold:
                    tables.read_through(side, schema)
            progress(f"{side.name}: waiting for background work")
            side.meter.read_when_quiet(COMPACTIONS_S_MAX)
        rest([side.meter for side in sides], FIRST_REST_S)
        for number, load in enumerate(run.loads, start=1):
            progress(f"{load.name}, {number} of {len(run.loads)}")
            yield measure(run, load, *sides)
        progress("stopping the servers")


def with_options(parser: argparse.ArgumentParser) -> argparse.ArgumentParser:
    add = parser.add_argument
    add("--only", metavar="NAME,NAME", help="these loads alone")
    add("--scale", type=float, default=1.0, help="share of the rows and operations, for a trial")
    add("--json", action="store_true", help="an object a line, instead of the table")
    add(
        "--targets",
        action="store_true",
        help="exit with 1 if a load, its 'in all' or the median costs too much",
    )
    return parser


def run_of(arguments: argparse.Namespace) -> Run:
    if not 0 < arguments.scale <= 1:
        raise BenchError("--scale must be above 0, and at most 1")
    run = all_applications(arguments.scale)
    if not arguments.only:
        return run
    wanted, known = arguments.only.split(","), [load.name for load in run.loads]
    if unknown := [name for name in wanted if name not in known]:
        raise BenchError(f"there is no load {unknown[0]!r}, only {', '.join(known)}")
    return replace(run, loads=[load for load in run.loads if load.name in wanted], median_target=None)


def main(parser: argparse.ArgumentParser) -> int | str:
    arguments = with_options(parser).parse_args()
    run = run_of(arguments)
    try:
        compiled_build()
    except BenchError as advice:
        print(f"sql_costs: {advice}", file=sys.stderr)
    results: list[Result] = []
    for result in results_of(run):
        if not results and not arguments.json:
            print(report.HEADING)
        print(json.dumps(asdict(result)) if arguments.json else report.line(result))
        results.append(result)
    as_they_are = [result for result in results if not result.has_settings]
    middle = median(result.processor.ratio for result in as_they_are or results)
    print(f"The median ratio is {middle:.2f}", file=sys.stderr)
    failures = [f"{each.load}: the sides differ in {each.difference}" for each in results if each.difference]
    if arguments.targets:
        failures += [miss for result in results for miss in result.misses()]
        if run.median_target and middle > run.median_target:
            failures.append(f"the median ratio is above {run.median_target:g}")
    return "\n".join(failures) or 0
