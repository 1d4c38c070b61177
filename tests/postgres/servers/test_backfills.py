"""Parallel backfills on real nodes. If this fails, a batch job fails itself or others, or exhausts a node's memory."""

from __future__ import annotations

import itertools
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Barrier
from urllib.request import ProxyHandler, build_opener

from tests.backup.commands import answer, home, ouro_here
from tests.postgres.rings import counted_by, postgres_ring
from tests.postgres.tables.sessions import run

from ourodb.testing.ring import RingNode

KEYS, WORKERS, STATEMENT_ROWS, MEMORY_MB = 50_000, 30, 2_000, 600
BOUNDS = [0, *itertools.accumulate([12_000, 22_000] * (WORKERS // 2))]
"""The workers' rows. Every other worker has too few to flush by itself."""
TOTAL = BOUNDS[-1]
LOCKS_MAX = 4 * KEYS
"""A node has room for less than twice ``KEYS``, and leaderships bring locks before it can have them flushed."""
PATIENCE_S = 280
SHARDS = "SELECT range FROM ourodb.shards WHERE relation = 'items'::regclass"
UPDATE = "UPDATE items SET n = n + 1 WHERE id >= {0} AND id < {1}"
INSERT = "INSERT INTO notes SELECT generate_series({0}, {1} - 1)"
"""It claims new keys, and its foreign key locks the items."""


def locks_at(node: RingNode) -> float:
    with build_opener(ProxyHandler({})).open(f"http://{node.admin}/metrics") as page:
        lines = page.read().decode().splitlines()
    return next(float(line.split()[1]) for line in lines if line.startswith("ouro_postgres_row_locks "))


def peak_mb(node: RingNode) -> int:
    return int(Path(f"/proc/{node.pid}/status").read_text().split("VmHWM:")[1].split()[0]) >> 10


def backfill(session, number: int, all_locked: Barrier) -> None:
    try:
        run(session, "BEGIN")
        for first in range(BOUNDS[number], BOUNDS[number + 1], STATEMENT_ROWS):
            statement = (UPDATE if number else INSERT).format(first, first + STATEMENT_ROWS)
            assert run(session, statement) == STATEMENT_ROWS
    finally:
        all_locked.wait(PATIENCE_S)
    run(session, "COMMIT")


def test_thirty_workers_lock_ten_times_the_keys_while_leaders_move(postgres_programs, connect):
    options = f"--postgres-keys={KEYS}", f"--memory-mb={MEMORY_MB}"
    with postgres_ring(*options, nodes=3) as ring:
        urls = [ring.postgres_url(node=node) for node in range(3)]
        shop = connect(urls[0])
        run(shop, "CREATE EXTENSION ourodb")
        run(
            shop,
            f"""CREATE TABLE items (id int PRIMARY KEY, n int);
            INSERT INTO items SELECT generate_series(-1, {TOTAL - 1}), 0;
            CREATE TABLE notes (id int PRIMARY KEY REFERENCES items)""",
        )
        for third in (1, 2):
            run(shop, f"SELECT ourodb.split('items', {third * TOTAL // 3})")
        ranges = [number for (number,) in run(shop, SHARDS)]
        # Each node in turn gets all three ranges.
        moves = itertools.cycle(itertools.product("123", ranges))
        all_locked, most_locks, updates = Barrier(WORKERS), 0.0, 0
        with ThreadPoolExecutor(WORKERS) as pool:
            workers = [
                pool.submit(backfill, connect(urls[number % 3]), number, all_locked)
                for number in range(WORKERS)
            ]
            while not all(worker.done() for worker in workers):
                node, number = next(moves)
                answer(ouro_here("lead", str(number), node, *home(ring), "--json"))
                for _ in range(3):
                    run(shop, "UPDATE items SET n = n + 1 WHERE id = -1")
                    most_locks, updates = max(most_locks, *map(locks_at, ring.nodes)), updates + 1
                    time.sleep(0.3)
        assert [worker.exception() for worker in workers] == [None] * WORKERS
        peaks = [peak_mb(node) for node in ring.nodes]
        flushes = sum(counted_by(node, "postgres_forced_flushes") for node in ring.nodes)
        print(f"at most {most_locks:.0f} locks, {peaks} MiB, {flushes} flushes, {updates} one-row updates")
        assert flushes > 0
        assert KEYS < most_locks < LOCKS_MAX
        assert max(peaks) < MEMORY_MB
        assert run(shop, "SELECT n FROM items WHERE id = -1") == [(updates,)]
        # A scan of all items would wait until the nodes have applied them all.
        ends = [row for first, end in itertools.pairwise(BOUNDS[1:]) for row in (first, end - 1)]
        assert run(shop, f"SELECT sum(n) FROM items WHERE id = ANY(ARRAY{ends})") == [(len(ends),)]
        assert run(shop, "SELECT count(*) FROM notes") == [(BOUNDS[1],)]
