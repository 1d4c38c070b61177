"""Searches by vector while an empty table grows, on serving nodes beside a plain PostgreSQL 18 with pgvector.

    PYTHONPATH=build/compiled python -m benchmarks vectors

The table gets its hnsw index first, and then real embeddings (embeddings.py), with new topics as it grows. After each
step the command measures the recall of the nearest ten against numpy, at once and so with whatever centres the index
has. It then lets the trainer finish. *Keys* are the entries and rows that a search reads.

The cost is the processor time of all server processes for one cached search of the full table, less their idling. Of
five paired runs, the one with the median ratio counts. The command fails if a figure misses its target.
"""

from __future__ import annotations

import argparse
import time
from collections.abc import Sequence
from contextlib import ExitStack
from typing import Any, Final

import numpy as np
import psycopg
from pgvector.psycopg import register_vector
from tests.harness.postgres import Postgres

from benchmarks.harness.meter import Meter, median_pair, rest
from benchmarks.harness.nodes import production_ring
from benchmarks.postgres.embeddings import DIMENSIONS, embeddings
from ourodb.postgres.programs import find_programs

RECALL_MIN: Final = 0.95
RATIO_MAX: Final = 3
KEYS_GROWTH_MAX: Final = 2.5
"""Four times the rows should double a search's keys."""
QUERIES: Final = 200
FIRST_ROWS_MIN: Final = 2000
STEP_GROWTH: Final = 1.5
COPY_ROWS: Final = 1000
REST_S: Final = 4
SETTINGS: Final = {"shared_buffers": "512MB", "maintenance_work_mem": "512MB", "jit": "off"}

INDEX: Final = "CREATE INDEX ON {} USING hnsw (embedding vector_cosine_ops)"
SEARCH: Final = "SELECT id FROM {} ORDER BY embedding <=> %b LIMIT 10"
TRAINING: Final = "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'OuroDB training launcher'"


class Side:
    """A session on each server."""

    def __init__(self, urls: Sequence[str], pids: Sequence[int], stack: ExitStack) -> None:
        self.sessions = [stack.enter_context(psycopg.connect(url, autocommit=True)) for url in urls]
        self.meter = Meter(pids)
        self.run("CREATE EXTENSION vector")
        self.run(f"CREATE TABLE items (id int PRIMARY KEY, owner int, embedding vector({DIMENSIONS}))")
        for session in self.sessions:
            register_vector(session)

    def run(self, statement: str, *values: object) -> Any:
        return self.sessions[0].execute(statement, values or None)

    def fill(self, vectors: np.ndarray, first: int, end: int) -> None:
        for batch in range(first, end, COPY_ROWS):
            with self.sessions[0].cursor().copy("COPY items FROM STDIN (FORMAT binary)") as copy:
                copy.set_types(["int4", "int4", "vector"])
                for id in range(batch, min(batch + COPY_ROWS, end)):
                    copy.write_row((id, id % 10, vectors[id]))

    def search(self, queries: np.ndarray, source: str = "items") -> list[list[int]]:
        return [
            [id for (id,) in self.sessions[turn % len(self.sessions)].execute(SEARCH.format(source), [query])]
            for turn, query in enumerate(queries)
        ]

    def recall(self, vectors: np.ndarray, queries: np.ndarray, *, is_filtered: bool = False) -> float:
        """A result counts if it is as near as the true tenth, since some texts begin alike."""
        similarities = queries @ vectors.T
        tenths = np.partition(similarities[:, :: 10 if is_filtered else 1], -10)[:, -10] - 1e-6
        results = self.search(queries, "items WHERE owner = 0" if is_filtered else "items")
        return float(np.mean([sum(similarities[n, ids] >= tenths[n]) / 10 for n, ids in enumerate(results)]))

    def keys(self, queries: np.ndarray, table: str = "items") -> float:
        explain = f"EXPLAIN (ANALYZE, FORMAT JSON) {SEARCH.format(table)}"
        # The first round warms the cache.
        rounds = [
            [self.run(explain, query).fetchone()[0][0]["Cache Hits"] for query in queries[::10]]
            for _ in range(2)
        ]
        return float(np.mean(rounds[1]))

    def cost_ms(self, queries: np.ndarray) -> float:
        start = self.meter.read()
        self.search(queries)
        return 1000 * self.meter.work_s(start, self.meter.read()) / len(queries)

    def await_trainer(self) -> None:
        while self.run(TRAINING).fetchone()[0]:
            time.sleep(1)


def grow(ours: Side, vectors: np.ndarray, queries: np.ndarray) -> float:
    """Fill the table in steps, and return the least recall."""
    sizes, recalls = [len(vectors)], []
    while sizes[0] / STEP_GROWTH >= FIRST_ROWS_MIN:
        sizes.insert(0, round(sizes[0] / STEP_GROWTH))
    print("| rows | recall at once | recall after the trainer | keys |\n| ---: | ---: | ---: | ---: |")
    for first, end in zip([0, *sizes], sizes, strict=False):
        ours.fill(vectors, first, end)
        recalls.append(ours.recall(vectors[:end], queries))
        ours.await_trainer()
        recalls.append(ours.recall(vectors[:end], queries))
        print(f"| {end:,} | {recalls[-2]:.3f} | {recalls[-1]:.3f} | {ours.keys(queries):,.0f} |")
    return min(recalls)


def growth_of_keys(ours: Side, queries: np.ndarray) -> float:
    """Compare fresh indexes on a quarter of the rows, and on all."""
    ours.run("CREATE TABLE quarter AS SELECT * FROM items WHERE id % 4 = 0")
    ours.run(f"{INDEX.format('quarter')}; REINDEX INDEX items_embedding_idx")
    few, many = ours.keys(queries, "quarter"), ours.keys(queries)
    print(f"\nWith fresh centres a search reads {many:,.0f} keys, and {few:,.0f} in a quarter of the rows.")
    return many / few


def main(parser: argparse.ArgumentParser) -> str | None:
    parser.add_argument("--rows", type=int, default=100_000, help="at least 8,000")
    parser.add_argument("--nodes", type=int, default=3)
    options = parser.parse_args()
    if options.rows < 4 * FIRST_ROWS_MIN:
        parser.error("--rows must be at least 8,000")
    vectors = embeddings(options.rows + QUERIES)
    held_out = np.linspace(0, len(vectors) - 1, QUERIES, dtype=int)
    queries, vectors = vectors[held_out], np.delete(vectors, held_out, axis=0)
    with ExitStack() as stack:
        settings = " ".join(f"{name}={value}" for name, value in SETTINGS.items())
        ring = stack.enter_context(production_ring(f"--postgres-settings={settings}", nodes=options.nodes))
        ring.let_all_serve()
        urls = [ring.postgres_url(node=node.number) for node in ring.nodes]
        ours = Side(urls, [node.pid for node in ring.nodes], stack)
        ours.run(INDEX.format("items"))
        least_recall = grow(ours, vectors, queries)
        server = stack.enter_context(Postgres(None, find_programs(), shared_preload_libraries="", **SETTINGS))
        assert server.process is not None
        plain = Side([server.url()], [server.process.pid], stack)
        plain.fill(vectors, 0, len(vectors))
        plain.run(INDEX.format("items"))
        for side in (plain, ours):
            side.run("VACUUM ANALYZE items")
            side.search(queries)
            side.meter.read_when_quiet()
        rest([plain.meter, ours.meter], REST_S)
        costs = median_pair(lambda: plain.cost_ms(queries), lambda: ours.cost_ms(queries))
        print("\n| | CPU ms | recall | recall if a filter passes a tenth |\n| --- | ---: | ---: | ---: |")
        for name, side, cost in zip(("PostgreSQL", "OuroDB"), (plain, ours), costs, strict=True):
            recalls = side.recall(vectors, queries), side.recall(vectors, queries, is_filtered=True)
            print(f"| {name} | {cost:.2f} | {recalls[0]:.3f} | {recalls[1]:.3f} |")
        targets = {
            "recall": least_recall >= RECALL_MIN,
            "CPU time": costs[1] <= RATIO_MAX * costs[0],
            "growth of the keys": growth_of_keys(ours, queries) <= KEYS_GROWTH_MAX,
        }
    if missed := [name for name, holds in targets.items() if not holds]:
        return f"verdict: beyond a target: {'; '.join(missed)}"
    print("verdict: ok")
    return None
