"""Real backends race through a tiny cache, under the sanitizers. If this fails, a snapshot shows a stale row."""

from __future__ import annotations

import os
import random
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from tests.postgres.tables.sessions import outcome, run

pytestmark = pytest.mark.slow

ROUNDS = 600 if os.environ.get("OURO_FULL") else 25
WRITERS = READERS = 2
SCHEMA = """
CREATE TABLE accounts (id int PRIMARY KEY, branch int, balance int, note text);
CREATE INDEX ON accounts (branch);
INSERT INTO accounts SELECT id, id % 5, 0, '' FROM generate_series(0, {ids}, 2) id
"""
CHANGES = (
    "UPDATE accounts SET id = {other} WHERE id = {one}",
    "UPDATE accounts SET branch = {branch}, note = repeat('x', {length}) WHERE id = {one}",
    """INSERT INTO accounts AS a VALUES ({one}, {branch}, 7, ''), ({other}, 0, -7, '')
        ON CONFLICT (id) DO UPDATE SET balance = a.balance + excluded.balance""",
    """WITH gone AS (DELETE FROM accounts WHERE id = {one} RETURNING balance)
        INSERT INTO accounts AS a SELECT {other}, {branch}, balance, '' FROM gone
        ON CONFLICT (id) DO UPDATE SET balance = a.balance + excluded.balance""",
    "BEGIN; UPDATE accounts SET balance = 1000 WHERE id = {one}; ROLLBACK",
)
"""Each keeps the sum of the balances."""
CONFLICTS = ("23505", "40001", "40P01")
SUMS = ("SELECT sum(balance) FROM accounts", "SELECT sum(balance) FROM accounts WHERE branch >= 0")
QUERIES = (
    "SELECT * FROM accounts WHERE id IN ({one}, {other}) ORDER BY id",
    "SELECT * FROM accounts WHERE id <= {one} ORDER BY id DESC LIMIT 6",
    "SELECT * FROM accounts WHERE branch = {branch} ORDER BY id",
    "SELECT a.id, b.id FROM accounts a JOIN accounts b USING (branch) WHERE a.id - {one} IN (0, 1) ORDER BY 1, 2",
)


def drawn(statements: tuple[str, ...], chance: random.Random, ids: int) -> str:
    one, other = chance.sample(range(ids), 2)
    branch, length = chance.randrange(5), chance.choice((0, 20, 200, 500))
    return chance.choice(statements).format(one=one, other=other, branch=branch, length=length)


def write(connection: Any, chance: random.Random, ids: int) -> None:
    run(connection, "SET deadlock_timeout = 20")
    for _ in range(3 * ROUNDS):
        if isinstance(result := outcome(connection, drawn(CHANGES, chance, ids)), str):
            assert result in CONFLICTS
            run(connection, "ROLLBACK")


def read(connection: Any, chance: random.Random, ids: int) -> None:
    run(connection, "SET enable_seqscan = off; SET enable_hashjoin = off; SET enable_mergejoin = off")
    for _ in range(ROUNDS):
        assert run(connection, chance.choice(SUMS)) == [(0,)]
        query = drawn(QUERIES, chance, ids)
        early = run(connection, f"BEGIN ISOLATION LEVEL REPEATABLE READ; {query}")
        stored = run(connection, f"SET LOCAL ourodb.use_cache = off; {query}")
        assert early == stored == run(connection, f"SET LOCAL ourodb.use_cache = on; {query}"), query
        run(connection, "COMMIT")


@pytest.mark.gate
@pytest.mark.parametrize("ids", [pytest.param(10, id="fits"), pytest.param(70, id="evicts")])
def test_sums_hold_and_snapshots_equal_the_store(tiny_url, connect, ids: int) -> None:
    connection = connect(tiny_url)
    run(connection, SCHEMA.format(ids=ids))
    with ThreadPoolExecutor(WRITERS + READERS) as pool:
        roles = enumerate([write] * WRITERS + [read] * READERS)
        for future in [pool.submit(role, connect(tiny_url), random.Random(at), ids) for at, role in roles]:
            future.result()
    assert run(connection, SUMS[0]) == [(0,)]
    query = "SELECT * FROM accounts WHERE id = -1"
    [([plan],)] = run(connection, f"{query}; EXPLAIN (ANALYZE, FORMAT JSON) {query}")
    assert plan["Cache Hits"] > 0
