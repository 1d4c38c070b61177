"""Statements that write a whole table, on three serving nodes and on a plain PostgreSQL 18 with two standbys.

    PYTHONPATH=build/compiled python -m benchmarks bulk --rows 1000000

The table has a primary key and two more indexes, and no other client runs. For each statement the benchmark prints an
object of JSON, with the seconds until its commit, and the processor time of all servers until they are quiet again. The
latter includes the nodes' work of applying a large commit. The command fails if the sides end a step with other rows.
"""

from __future__ import annotations

import argparse
import json
import sys
import time
from typing import Final

from benchmarks.harness.meter import rest
from benchmarks.postgres.applications.load import checksum
from benchmarks.postgres.applications.runs import Run
from benchmarks.postgres.applications.servers import Side, connected, our_side, plain_side
from ourodb.cli.bench.options import BenchError

REST_S: Final = 3.0
LULL_S: Final = 1.0
"""Longer than a node's pauses between the batches in which it applies a large commit."""
AFTERMATH_S_MAX: Final = 600.0
TABLE: Final = """
    CREATE TABLE orders (
        id bigint PRIMARY KEY,
        customer int GENERATED ALWAYS AS (id * 7919 % 100003) STORED,
        due date GENERATED ALWAYS AS (date '2026-01-01' + (id / 1000)::int) STORED,
        cents int DEFAULT 0,
        note text DEFAULT repeat('n', 32)
    )
"""
"""One index gets its keys in no order, and the other gets rising keys."""


def steps(rows: int) -> dict[str, str]:
    """The statements, by the names of their steps."""
    copy = "COPY orders (id) FROM PROGRAM 'seq {} {}'"
    return {
        "load": copy.format(1, rows),
        "index": "CREATE INDEX ON orders (customer); CREATE INDEX ON orders (due)",
        "update": "UPDATE orders SET cents = cents + 1",
        "append": copy.format(rows + 1, 2 * rows),
        "delete": f"DELETE FROM orders WHERE id <= {rows}",
    }


def measure(side: Side, statement: str) -> tuple[dict[str, float], object]:
    """Return the statement's costs, and a checksum of the table after it."""
    with connected(side, "public") as session:
        start = side.meter.read_when_quiet()
        session.ask(statement)
        seconds = time.monotonic() - start.clock_s
        end = side.meter.read_when_quiet(AFTERMATH_S_MAX, LULL_S)
        costs = {"seconds": seconds, "processor_s": side.meter.work_s(start, end)}
        return costs, session.ask(checksum("orders"))


def main(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rows", type=int, default=1_000_000, help="that each statement writes")
    rows = parser.parse_args().rows
    run = Run([], 1.0, node_mib=1024, buffers_mib=256)
    with plain_side(run) as plain, our_side(run) as nodes:
        for side in (plain, nodes):
            with connected(side, "public") as session:
                session.ask(TABLE)
        rest([plain.meter, nodes.meter], REST_S)
        for name, statement in steps(rows).items():
            print(statement, file=sys.stderr)
            (theirs, expected), (ours, found) = measure(plain, statement), measure(nodes, statement)
            if found != expected:
                raise BenchError(f"after the step {name}, PostgreSQL has {expected}, and OuroDB {found}")
            print(json.dumps({"step": name, "rows": rows, "postgresql": theirs, "ourodb": ours}))
