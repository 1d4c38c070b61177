"""What an insert costs under a text key in a locale, as a multiple of its cost under a key in the collation C.

    PYTHONPATH=build/compiled python -m benchmarks text_keys

Three nodes serve, and one client visits them in turn. The text is the primary key, or a unique column beside an integer
key. A `new` table shares its range with its indexes. In a `split` one each of these has a range of its own, as it has
once the table is large. The rows have 100 bytes and random keys of 25 characters.

For single rows and in bulk, it prints the median processor time of all servers for a row, with the work after the
commit. `trips` are a statement's round trips to its node, and `entries` what it adds to the ranges' Raft logs. It fails
if a key in a locale takes more round trips than one in C, or over 1.3 times the processor time.
"""

from __future__ import annotations

import argparse
import itertools
import time
from collections import defaultdict
from collections.abc import Sequence
from contextlib import ExitStack, closing
from statistics import median
from typing import Any, Final, NamedTuple

import psycopg

from benchmarks.harness.meter import rest
from benchmarks.postgres.applications.runs import Run
from benchmarks.postgres.applications.servers import Nodes, our_side
from benchmarks.postgres.bulk import AFTERMATH_S_MAX, LULL_S, REST_S

RATIO_MAX: Final = 1.3
STRAY_TRIPS_MAX: Final = 0.5
"""Chores add a round trip to a statement now and then."""
COLLATIONS: Final = {"c": "C", "libc": "en_US", "icu": "en-US-x-icu"}
COLUMNS: Final = {
    "primary": 'id bigint, key text COLLATE "{}" PRIMARY KEY',
    "unique": 'id bigint PRIMARY KEY, key text COLLATE "{}" UNIQUE',
}
INSERT: Final = """INSERT INTO {} SELECT i, left(md5(i::text), 25), repeat('x', 100)
    FROM generate_series(%s::bigint, %s::bigint) i"""
SPACES: Final = """SELECT d.oid, relfilenode FROM pg_class c, pg_database d WHERE datname = current_database()
    AND c.oid IN (SELECT unnest(ARRAY[indrelid, indexrelid]) FROM pg_index WHERE indrelid = %s::regclass)"""


class Table(NamedTuple):
    ranges: str
    key: str
    locale: str

    @property
    def name(self) -> str:
        return "_".join(self)


class Load(NamedTuple):
    name: str
    statements: int
    """For each server."""
    rows: int
    """For each statement."""


class Cost(NamedTuple):
    row_us: float
    trips: float
    entries: float


class Inserts:
    def __init__(self, nodes: Nodes, sessions: Sequence[psycopg.Connection[Any]]) -> None:
        self._nodes, self._sessions = nodes, sessions
        self._last_id = 0

    def create(self, table: Table) -> None:
        session, columns = self._sessions[0], COLUMNS[table.key].format(COLLATIONS[table.locale])
        session.execute(f"CREATE TABLE {table.name} ({columns}, body text)")
        if table.ranges == "split":
            for database, filenode in session.execute(SPACES, (table.name,)).fetchall():
                self._nodes.begin_range_at(database, filenode)

    def run(self, table: Table, load: Load) -> None:
        for session in self._sessions:
            for _ in range(load.statements):
                session.execute(INSERT.format(table.name), (self._last_id + 1, self._last_id + load.rows))
                self._last_id += load.rows

    def cost_of(self, table: Table, load: Load) -> Cost:
        meter, statements = self._nodes.meter, load.statements * len(self._sessions)
        trips, entries = self._counts()
        start = meter.read()
        self.run(table, load)
        # The nodes bring their counters up to date once a second.
        time.sleep(LULL_S)
        work_s = meter.work_s(start, meter.read_when_quiet(AFTERMATH_S_MAX))
        all_trips, all_entries = self._counts()
        return Cost(
            1e6 * work_s / statements / load.rows,
            (all_trips - trips) / statements,
            (all_entries - entries) / statements,
        )

    def _counts(self) -> tuple[float, float]:
        """Each of the replicas counts an entry."""
        entries = self._nodes.counter("ouro_range_entries_total") / len(self._sessions)
        return self._nodes.counter(r"ouro_postgres_waits_total\S*"), entries


def report(costs: dict[tuple[Table, Load], list[Cost]]) -> list[str]:
    """Print the medians, and return the names of those that miss the target."""
    medians = {case: Cost(*map(median, zip(*each, strict=True))) for case, each in costs.items()}
    print(f"{'':28}{'us a row':>10}{'to C':>7}{'trips':>8}{'entries':>9}")
    misses = []
    for (table, load), cost in medians.items():
        in_c, name = medians[table._replace(locale="c"), load], " ".join((load.name, *table))
        ratio = cost.row_us / in_c.row_us
        has_more_trips = load.rows == 1 and cost.trips > in_c.trips + STRAY_TRIPS_MAX
        is_missed = ratio > RATIO_MAX or has_more_trips
        print(
            f"{name:28}{cost.row_us:10.1f}{ratio:7.2f}{cost.trips:8.1f}{cost.entries:9.1f}{'  miss' * is_missed}"
        )
        misses += [name] * is_missed
    return misses


def main(parser: argparse.ArgumentParser) -> str | None:
    parser.add_argument("--rounds", type=int, default=5, help="measurements of each case")
    parser.add_argument(
        "--keys", nargs="+", choices=COLUMNS, default=list(COLUMNS), help="only these constraints"
    )
    given = parser.parse_args()
    loads = (Load("single", statements=100, rows=1), Load("bulk", statements=2, rows=5000))
    tables = [Table(*each) for each in itertools.product(("new", "split"), given.keys, COLLATIONS)]
    costs: dict[tuple[Table, Load], list[Cost]] = defaultdict(list)
    with (
        our_side(Run([], 1.0, node_mib=1024, buffers_mib=128)) as nodes,
        ExitStack() as stack,
    ):
        sessions = [stack.enter_context(closing(psycopg.connect(url, autocommit=True))) for url in nodes.urls]
        inserts = Inserts(nodes, sessions)
        for table in tables:
            inserts.create(table)
        for table in tables:
            inserts.run(table, Load("warm-up", statements=10, rows=1))
        rest([nodes.meter], REST_S)
        for load, _, table in itertools.product(loads, range(given.rounds), tables):
            costs[table, load].append(inserts.cost_of(table, load))
    misses = report(costs)
    return f"over the target: {', '.join(misses)}" if misses else None
