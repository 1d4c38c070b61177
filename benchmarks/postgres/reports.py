"""The 22 queries of TPC-H on one serving node whose cache is smaller than the tables, beside a plain PostgreSQL 18.

    pip install tpchgen-cli
    PYTHONPATH=build/compiled python -m benchmarks reports

A figure is the processor time of all server processes for one query, less their idling, in the median of the rounds.
Each round runs all queries in their order. Both sides have the same `shared_buffers`, and neither has parallel plans or
JIT. The tables have their primary keys, and indexes on the larger ones' foreign keys.

The command fails if the sides give different rows, or if a ratio is beyond its target. These aren't official results of
TPC-H.
"""

from __future__ import annotations

import argparse
import io
import sys
import tempfile
from collections import Counter
from contextlib import ExitStack, closing
from pathlib import Path
from statistics import median
from typing import Any, Final

import psycopg2
from tests.harness.postgres import Postgres
from tests.postgres.tables.sessions import run

from benchmarks.cql.tpch import CREATES, QUERIES, generate
from benchmarks.harness.meter import Meter, rest
from benchmarks.harness.nodes import production_ring
from ourodb.postgres.programs import find_programs

RATIO_MAX: Final = 5
REST_S: Final = 3
QUIET_S_MAX: Final = 120
SETTINGS: Final = {"autovacuum": "off", "jit": "off", "max_parallel_workers_per_gather": "0"}
INDEXES: Final = ("lineitem (l_partkey, l_suppkey)", "orders (o_custkey)", "partsupp (ps_suppkey)")


class Side:
    """A session on one server, and the meter of that server's processes."""

    def __init__(self, url: str, pid: int, stack: ExitStack) -> None:
        self.session = stack.enter_context(closing(psycopg2.connect(url)))
        self.session.autocommit = True
        self.meter = Meter([pid])

    def load(self, folder: Path) -> None:
        for table, create in CREATES.items():
            lines = (folder / f"{table}.tbl").read_bytes().replace(b"|\n", b"\n")
            with self.session.cursor() as cursor:
                cursor.execute(f"BEGIN; {create}")
                cursor.copy_expert(f"COPY {table} FROM STDIN (DELIMITER '|')", io.BytesIO(lines))
                cursor.execute("COMMIT")
        for index in INDEXES:
            run(self.session, f"CREATE INDEX ON {index}")
        run(self.session, f"VACUUM ANALYZE {', '.join(CREATES)}")
        self.meter.read_when_quiet(QUIET_S_MAX)

    def measure(self, query: str) -> tuple[float, Counter[Any]]:
        """Return a query's processor milliseconds, and its rows."""
        start = self.meter.read()
        rows = run(self.session, query)
        return 1000 * self.meter.work_s(start, self.meter.read()), Counter(rows)


def compare(plain: Side, ours: Side, numbers: list[int], rounds: int) -> list[int]:
    """Print each query's costs, and return the queries that miss the target."""
    costs: dict[int, list[tuple[float, float]]] = {number: [] for number in numbers}
    for number in numbers * rounds:
        (theirs, wanted), (own, found) = (side.measure(QUERIES[number]) for side in (plain, ours))
        if found != wanted:
            sys.exit(f"reports: the sides give different rows for query {number}")
        costs[number].append((theirs, own))
    print("| query | PostgreSQL, ms | OuroDB, ms | ratio |\n| --- | ---: | ---: | ---: |")
    missed = []
    for number, pairs in costs.items():
        theirs, own = map(median, zip(*pairs, strict=True))
        print(f"| {number} | {theirs:.0f} | {own:.0f} | {own / theirs:.1f} |")
        if own > RATIO_MAX * theirs:
            missed.append(number)
    return missed


def main(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--scale", type=float, default=0.05, help="1 has six million line items")
    parser.add_argument("--cache-mb", type=int, default=16, help="shared_buffers")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--queries", type=int, nargs="+", choices=QUERIES, default=list(QUERIES), metavar="N")
    given = parser.parse_args()
    settings = SETTINGS | {"shared_buffers": f"{given.cache_mb}MB"}
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        generate(folder, given.scale)
        server = stack.enter_context(Postgres(None, find_programs(), shared_preload_libraries="", **settings))
        words = " ".join(f"{name}={value}" for name, value in settings.items())
        ring = stack.enter_context(production_ring(f"--postgres-settings={words}", nodes=1))
        ring.let_all_serve()
        assert server.process is not None
        plain = Side(server.url(), server.process.pid, stack)
        ours = Side(ring.postgres_url(), ring.nodes[0].pid, stack)
        for side in (plain, ours):
            side.load(folder)
        rest([plain.meter, ours.meter], REST_S)
        missed = compare(plain, ours, given.queries, given.rounds)
    if missed:
        sys.exit(f"verdict: beyond the target: queries {', '.join(map(str, missed))}")
    print("verdict: ok")
