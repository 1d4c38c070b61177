"""Runs an aggregate and a hash join on three serving nodes, with parallel workers and without.

    PYTHONPATH=build/compiled python -m benchmarks parallel --rows 5000000

The aggregate reads a table of orders, and the join a tenth as many customers too. All settings are the usual ones, but
for max_parallel_workers_per_gather. The times are the medians of five pairs of runs. Processor time is that of all
nodes, their servers and the workers. A further run under EXPLAIN ANALYZE counts each process's rows.

Each query runs with the servers' cache, and past it, as a table does that is too large for the cache.

The run fails if two answers differ, or if a plan gets no workers, as with fewer than about 400,000 rows.
"""

from __future__ import annotations

import argparse
import time
from statistics import median
from typing import Any, Final, NamedTuple

import psycopg
from tests.postgres.parallel import nodes_of

from benchmarks.harness.meter import Meter, rest
from benchmarks.harness.nodes import production_ring

PAIRS: Final = 5
ORDERS_OF_CUSTOMER: Final = 10
SETTLE_S_MAX: Final = 600
TABLES: Final = (
    "CREATE TABLE customers (id int PRIMARY KEY, region int)",
    "CREATE TABLE orders (id int8 PRIMARY KEY, customer int, cents int, note text)",
    "INSERT INTO customers SELECT n, n % 50 FROM generate_series(1, {customers}) n",
    """INSERT INTO orders SELECT n, (hashint8(n) & 2147483647) % {customers} + 1, n % 9973, md5(n::text)
        FROM generate_series(1::int8, {orders}) n""",
)
"""The transaction that makes the tables fills them, so that the rows go to the store in bulk."""
QUERIES: Final = {
    "aggregate": "SELECT cents % 100, count(*), sum(customer), max(note) FROM orders GROUP BY 1 ORDER BY 1",
    "hash join": """SELECT region, count(*), sum(cents) FROM orders o JOIN customers c ON c.id = o.customer
        GROUP BY region ORDER BY region""",
}

Session = psycopg.Connection[tuple[Any, ...]]


class Run(NamedTuple):
    answer: list[tuple[Any, ...]]
    wall_s: float
    processor_s: float


def measure(session: Session, meter: Meter, query: str, workers: int) -> Run:
    session.execute(f"SET max_parallel_workers_per_gather = {workers}")
    before, began_s = meter.read_when_quiet(), time.monotonic()
    answer = session.execute(query).fetchall()
    wall_s = time.monotonic() - began_s
    return Run(answer, wall_s, meter.work_s(before, meter.read_when_quiet()))


def rows_of_processes(session: Session, query: str) -> list[int]:
    """The orders that the leader and each worker have read; nothing if the plan has had no workers."""
    [([report],)] = session.execute(f"EXPLAIN (ANALYZE, VERBOSE, TIMING OFF, FORMAT JSON) {query}").fetchall()
    [scan] = [node for node in nodes_of(report["Plan"]) if node.get("Relation Name") == "orders"]
    of_workers = [round(worker["Actual Rows"]) for worker in scan.get("Workers", ())]
    of_all = round(scan["Actual Rows"] * scan["Actual Loops"])
    return [of_all - sum(of_workers), *of_workers] if of_workers else []


def compare(session: Session, meter: Meter, title: str, workers: int) -> str | None:
    """Print a query's figures, and return what is wrong."""
    query = QUERIES[title]
    pairs = [[measure(session, meter, query, count) for count in (0, workers)] for _ in range(PAIRS)]
    if any(run.answer != pairs[0][0].answer for pair in pairs for run in pair):
        return f"the {title} has given different answers"
    rows = rows_of_processes(session, query)
    if not rows:
        return f"the {title} has had no workers; raise --rows"
    print(f"{title}\n  rows of the leader: {rows[0]:,}")
    for number, count in enumerate(rows[1:]):
        print(f"  rows of worker {number}: {count:,}")
    print(f"  the busiest process has {max(rows) * len(rows) / sum(rows):.2f} times its share")
    for name, field in (("wall time", "wall_s"), ("processor time", "processor_s")):
        times = [[getattr(run, field) for run in pair] for pair in pairs]
        serial_s, parallel_s = map(median, zip(*times, strict=True))
        print(
            f"  {name}: serial {serial_s:.2f} s, parallel {parallel_s:.2f} s, ratio {parallel_s / serial_s:.2f}"
        )
    return None


def main(parser: argparse.ArgumentParser) -> str | None:
    parser.add_argument("--rows", type=int, default=5_000_000, help="the orders")
    parser.add_argument("--workers", type=int, default=2, help="max_parallel_workers_per_gather")
    options = parser.parse_args()
    if options.rows < ORDERS_OF_CUSTOMER or options.workers < 1:
        parser.error(f"a run needs at least {ORDERS_OF_CUSTOMER} rows and one worker")
    with production_ring() as ring:
        meter = Meter([node.pid for node in ring.nodes])
        with psycopg.connect(ring.postgres_url(node=0), autocommit=True, prepare_threshold=None) as session:
            customers = options.rows // ORDERS_OF_CUSTOMER
            with session.transaction():
                for statement in TABLES:
                    session.execute(statement.format(orders=options.rows, customers=customers))
            session.execute("ANALYZE")
            meter.read_when_quiet(SETTLE_S_MAX, glance_s=2)
            rest([meter], 3)
            faults = []
            for uses_cache, source in ((False, "past the cache"), (True, "with the cache")):
                print(f"{options.rows:,} orders, {source}:")
                session.execute(f"SET ourodb.use_cache = {uses_cache}")
                faults += [compare(session, meter, title, options.workers) for title in QUERIES]
    return "\n".join(filter(None, faults)) or None
