"""Searches by GIN indexes, and a list in a locale's order, on three serving nodes beside a plain PostgreSQL 18.

    PYTHONPATH=build/compiled python -m benchmarks searches

A figure is the processor time of all server processes for one query, less their idling, in the best of three rounds.
One client asks the servers in turn, without prepared statements. The small table is a fifth of the large one, and has
all rows that the queries return, so the *growth* from one to the other is only that of the search.

The command fails if the sides give different rows, or if a ratio or a growth is beyond its target. It needs
`ouro install-postgres` and localedef.
"""

from __future__ import annotations

import argparse
import sys
import time
from collections.abc import Sequence
from contextlib import ExitStack, closing
from typing import Any, Final

import psycopg2
from tests.harness.postgres import Postgres
from tests.postgres.suites.servers import with_locales
from tests.postgres.tables.sessions import run

from benchmarks.harness.meter import Meter, rest
from benchmarks.harness.nodes import production_ring
from ourodb.postgres.programs import find_programs

RATIO_MAX: Final = 10
GROWTH_MAX: Final = 1.5
"""A scan would grow by 5."""
ROUNDS: Final = 3
ROUND_S: Final = 0.7
REST_S: Final = 4
QUIET_S_MAX: Final = 120
SETTINGS: Final = {"shared_buffers": "256MB", "autovacuum": "off", "jit": "off"}

SEARCHES: Final = {
    "words": "words @@ to_tsquery('simple', 'w77')",
    "words, by an expression": "to_tsvector('english', body) @@ to_tsquery('english', 'w77')",
    "a part of the title": "title ILIKE '%28dd2c79%'",
    "a JSON field": """facts @> '{"customer": 77}'""",
    "a tag": "tags @> '{77}'",
}
QUERIES: Final = {name: f"WHERE {search} ORDER BY id DESC" for name, search in SEARCHES.items()} | {
    "a page by title": "WHERE title > 'c' ORDER BY title"
}
INDEXES: Final = (
    "gin (words)",
    "gin (to_tsvector('english', body))",
    "gin (title gin_trgm_ops)",
    "gin (facts)",
    "gin (tags)",
    "btree (title)",
)
POSTS: Final = """SELECT n AS id, md5(n::text) AS title, body, to_tsvector('simple', body) AS words,
        jsonb_build_object('customer', n % 5000) AS facts, ARRAY[n % 5000] AS tags
    FROM generate_series(1, {rows}) n,
        LATERAL (SELECT string_agg('w' || abs(hashint8(n * 100::bigint + k)) % 50000, ' ') AS body
            FROM generate_series(1, 40) k) b"""


class Side:
    """A session on each server, in a new database."""

    def __init__(self, urls: Sequence[str], pids: Sequence[int], stack: ExitStack) -> None:
        def connect(url: str, database: str) -> Any:
            session = stack.enter_context(closing(psycopg2.connect(url, dbname=database)))
            session.autocommit = True
            return session

        run(connect(urls[0], "postgres"), "CREATE DATABASE blog TEMPLATE template0 LOCALE 'en_US.UTF-8'")
        self.sessions = [connect(url, "blog") for url in urls]
        self.meter = Meter(pids)

    def fill(self, rows: int) -> float:
        """Returns the processor seconds that it took."""
        session, start = self.sessions[0], self.meter.read()
        run(session, f"CREATE EXTENSION pg_trgm; CREATE TABLE large AS {POSTS.format(rows=rows)}")
        page = f"id IN (SELECT id FROM large {QUERIES['a page by title']} LIMIT 20)"
        run(
            session,
            f"CREATE TABLE small AS SELECT * FROM large WHERE id % 5 = 0 OR {' OR '.join([page, *SEARCHES.values()])}",
        )
        for table in ("large", "small"):
            for index in INDEXES:
                run(session, f"CREATE INDEX ON {table} USING {index}")
            run(session, f"VACUUM ANALYZE {table}")
        return self.meter.read_when_quiet(QUIET_S_MAX).used_s - start.used_s

    def cost_ms(self, query: str, cache: str, wanted: object) -> float:
        for session in self.sessions:
            if run(session, f"SET ourodb.use_cache = {cache}; {query}") != wanted:
                sys.exit(f"searches: the sides give different rows for {query}")
        start, count = self.meter.read(), 0
        while time.monotonic() < start.clock_s + ROUND_S:
            run(self.sessions[count % len(self.sessions)], query)
            count += 1
        return 1000 * self.meter.work_s(start, self.meter.read()) / count


def start_sides(stack: ExitStack) -> tuple[Side, Side]:
    """Start a plain PostgreSQL and three serving nodes."""
    server = stack.enter_context(
        with_locales(Postgres(None, find_programs(), shared_preload_libraries="", **SETTINGS), ["en_US"])
    )
    settings = " ".join(f"{name}={value}" for name, value in SETTINGS.items())
    ring = stack.enter_context(production_ring(f"--postgres-settings={settings}", nodes=3))
    ring.let_all_serve()
    assert server.process is not None
    plain = Side([server.url()], [server.process.pid], stack)
    urls = [ring.postgres_url(node=node.number) for node in ring.nodes]
    return plain, Side(urls, [node.pid for node in ring.nodes], stack)


def holds(name: str, plain: Side, ours: Side) -> bool:
    large, small = (f"SELECT id, title FROM {table} {QUERIES[name]} LIMIT 20" for table in ("large", "small"))
    wanted = run(plain.sessions[0], large)
    turns = [
        (plain, large, "on"),
        (plain, small, "on"),
        (ours, large, "on"),
        (ours, small, "on"),
        (ours, large, "off"),
    ]
    rounds = [[side.cost_ms(query, cache, wanted) for side, query, cache in turns] for _ in range(ROUNDS)]
    theirs, theirs_small, own, own_small, uncached = map(min, zip(*rounds, strict=True))
    figures = theirs, own, own / theirs, theirs / theirs_small, own / own_small, uncached, uncached / theirs
    print(f"| {name} | {' | '.join(f'{figure:.2f}' for figure in figures)} |")
    return bool(own <= RATIO_MAX * theirs and own <= GROWTH_MAX * own_small)


def main(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rows", type=int, default=50_000, help="of the large table")
    rows = parser.parse_args().rows
    with ExitStack() as stack:
        plain, ours = start_sides(stack)
        for name, side in (("PostgreSQL", plain), ("OuroDB", ours)):
            print(f"{name} has made the tables and indexes in {side.fill(rows):.0f} processor seconds")
        rest([plain.meter, ours.meter], REST_S)
        print(
            "\n| query | PostgreSQL, ms | OuroDB, ms | ratio | its growth | our growth | cache off, ms | ratio |"
        )
        print("| --- |" + " ---: |" * 7)
        missed = [name for name in QUERIES if not holds(name, plain, ours)]
    if missed:
        sys.exit(f"verdict: beyond a target: {'; '.join(missed)}")
    print("verdict: ok")
