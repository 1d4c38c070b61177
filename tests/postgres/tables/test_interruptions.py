"""A backend is cancelled or terminated while the node has its request."""

from __future__ import annotations

import os
import signal
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from random import Random
from typing import Any

import pytest
from tests.postgres.tables.sessions import TIMEOUT_S, blocked, outcome, run, system_pid

from ourodb.testing.process import until
from ourodb.testing.ring import Ring


@contextmanager
def unanswered(ring: Ring, session: Any, statement: str, watcher: Any) -> Iterator[Future[Any]]:
    """The node stands still, but not its PostgreSQL, and the statement waits for it.

    The cluster's views would wait for the node too, so the watcher gets the local ones.
    """
    run(watcher, "SET ourodb.local_views = on")
    question = f"SELECT 1 FROM pg_stat_get_activity({system_pid(session)}) WHERE wait_event = 'Extension'"
    with ThreadPoolExecutor(1) as pool:
        ring.nodes[0].pause()
        try:
            future = pool.submit(outcome, session, statement)
            until(lambda: run(watcher, question), lambda: f"{statement} asks nothing", TIMEOUT_S)
            yield future
        finally:
            ring.nodes[0].resume()


@pytest.mark.gate
@pytest.mark.parametrize("how", ["cancel", "terminate"])
def test_a_commit_keeps_its_table_lock_until_its_outcome(postgres_node, url, connect, how):
    one, two = connect(url), connect(url)
    run(one, "CREATE TABLE t (n int)")
    [(table,)] = run(one, "BEGIN; INSERT INTO t VALUES (1) RETURNING tableoid")
    holders = f"SELECT pid FROM pg_locks WHERE relation = {table} AND mode = 'RowExclusiveLock'"
    with unanswered(postgres_node, one, "COMMIT", two) as commit:
        run(two, f"SELECT pg_{how}_backend({system_pid(one)})")
        assert run(two, f"SELECT pg_sleep(0.5); {holders}") == [(system_pid(one),)]
    assert how == "terminate" or commit.result() == -1
    assert run(two, "CREATE INDEX ON t (n); SELECT n FROM t WHERE n = 1") == [(1,)]


@pytest.mark.parametrize("statement", ["TABLE t", "DELETE FROM t WHERE id = 1"])
def test_a_large_answer_that_comes_too_late_holds_up_nothing(postgres_node, url, connect, statement):
    one, two = connect(url), connect(url)
    run(one, "CREATE TABLE t (id int PRIMARY KEY, v text STORAGE EXTERNAL)")
    run(one, "INSERT INTO t VALUES (1, repeat('x', 2900000))")
    run(one, "CREATE TABLE log (v text STORAGE EXTERNAL)")
    run(one, "BEGIN; SAVEPOINT s; INSERT INTO t VALUES (2)")
    with unanswered(postgres_node, one, statement, two) as late:
        one.cancel()
        assert late.result(TIMEOUT_S) == "57014"
    assert run(two, "SELECT id FROM t FOR UPDATE") == [(1,)]
    run(two, f"BEGIN; SET LOCAL statement_timeout = '{TIMEOUT_S // 4}s'; INSERT INTO t VALUES (2); ROLLBACK")
    run(one, "ROLLBACK TO s; INSERT INTO log SELECT repeat('x', 1000000) FROM generate_series(1, 6); COMMIT")
    assert run(one, "SELECT count(*) FROM t, log") == [(6,)]


@pytest.mark.gate("url")
def test_a_terminated_waiter_leaves_no_lock(either_url, connect):
    one, two = connect(either_url), connect(either_url)
    run(one, "CREATE TABLE t (id int PRIMARY KEY)")
    run(one, "BEGIN; INSERT INTO t VALUES (2)")
    waiting = blocked(two, "INSERT INTO t VALUES (1), (2), (3)", one)
    run(one, f"SELECT pg_terminate_backend({two.get_backend_pid()})")
    assert waiting.exception(TIMEOUT_S)
    assert run(one, "ROLLBACK; INSERT INTO t VALUES (1), (2), (3)") == 3


def ends_timeout(session: Any, statement: str) -> bool:
    """Whether a statement that lifts the timeout got through. One that expires at its very end fails the next."""
    return outcome(session, statement) != "57014" and outcome(session, "SELECT 1") != "57014"


def contend(session: Any, random: Random) -> int:
    """Run transactions whose statements may time out, and return by how much they have changed the sum of n."""
    total = 0
    for _ in range(25):
        run(session, f"BEGIN ISOLATION LEVEL {random.choice(['READ COMMITTED'] * 2 + ['REPEATABLE READ'])}")
        for _ in range(3):
            key, other, column = random.randrange(8), random.randrange(8), random.choice(["id", "u"])
            insert = f"INSERT INTO t VALUES ({key}, {other}, 1)"
            choices = [
                f"{insert} RETURNING 1",
                f"{insert} ON CONFLICT DO NOTHING RETURNING 1",
                f"{insert} ON CONFLICT ({column}) DO UPDATE SET n = t.n + 1 RETURNING 1",
                f"UPDATE t SET n = n + 1 WHERE {column} {random.choice('=>')} {key} RETURNING 1",
                f"UPDATE t SET {column} = {other} WHERE id = {key} RETURNING 0",
                f"DELETE FROM t WHERE {column} = {key} RETURNING -n",
                f"INSERT INTO child ({column}) VALUES ({key}) RETURNING 0",
                f"DELETE FROM child WHERE u < {key} RETURNING 0",
            ]
            run(session, f"SAVEPOINT s; SET LOCAL statement_timeout = {random.choice([2, 5, 300, 300])}")
            changes = outcome(session, random.choice(choices))
            if isinstance(changes, str):
                assert changes in {"23503", "23505", "40001", "40P01", "57014"}
            elif random.random() < 0.8 and ends_timeout(session, "RESET statement_timeout"):
                total += sum(change for (change,) in changes)
                continue
            while not ends_timeout(session, "ROLLBACK TO s"):
                pass
        run(session, "COMMIT")
    return total


@pytest.mark.gate("url")
def test_contending_sessions_keep_sums_and_constraints(either_url, connect):
    one = connect(either_url)
    run(one, "CREATE TABLE t (id int PRIMARY KEY, u int UNIQUE, n int); CREATE INDEX ON t (n)")
    run(
        one,
        "CREATE TABLE child (id int REFERENCES t ON DELETE CASCADE ON UPDATE CASCADE, u int REFERENCES t (u))",
    )
    with ThreadPoolExecutor(4) as pool:
        total = sum(pool.map(lambda seed: contend(connect(either_url), Random(seed)), range(4)))
    rows = run(one, "SELECT id, u, n FROM t ORDER BY id")
    ids, uniques = {row[0] for row in rows}, {row[1] for row in rows}
    assert sum(row[2] for row in rows) == total
    assert len(uniques) == len(rows)
    assert all(key in ids or other in uniques for key, other in run(one, "TABLE child"))
    for column in "un":
        assert sorted(run(one, f"SET enable_seqscan = off; SELECT * FROM t WHERE {column} >= 0")) == rows


def test_a_scan_that_is_cancelled_within_its_answer_spoils_no_later_one(postgres_node, url, connect):
    one, two = connect(url), connect(url)
    run(one, "CREATE TABLE t AS SELECT n, repeat('x', 1000) FROM generate_series(1, 2000) n; ANALYZE t")
    total, node = "SELECT sum(n) FROM t", postgres_node.nodes[0]
    run(one, f"SET ourodb.use_cache = off; {total}")
    with unanswered(postgres_node, one, total, two) as late:
        os.kill(system_pid(one), signal.SIGSTOP)
        try:
            # Meanwhile the node fills the socket with the first part of the answer.
            node.resume()
            run(two, total)
            node.pause()
            one.cancel()
        finally:
            os.kill(system_pid(one), signal.SIGCONT)
        assert late.result(TIMEOUT_S) == "57014"
    assert run(one, total) == [(2_001_000,)]
