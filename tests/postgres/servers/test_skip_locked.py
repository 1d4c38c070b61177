"""Workers of a queue on many servers. If this fails, a job is taken twice, is passed though free, or stays locked."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from itertools import product

import pytest
from tests.postgres.tables.sessions import outcome, run

JOBS = """CREATE TABLE jobs (id int PRIMARY KEY, rank int, is_open bool DEFAULT true, divisor int DEFAULT 1);
CREATE INDEX ON jobs (rank);
INSERT INTO jobs SELECT n, -n FROM generate_series(1, 200) n"""
PLAN = "SET enable_seqscan = off; SET enable_sort = off"


def take(count: int = 1, order: str = "id", condition: str = "is_open") -> str:
    return f"SELECT id FROM jobs WHERE {condition} ORDER BY {order} LIMIT {count} FOR UPDATE SKIP LOCKED"


def ids(session, statement: str) -> list[int]:
    return [id for (id,) in run(session, statement)]


@pytest.fixture
def queue(anywhere):
    run(anywhere.a, JOBS)
    for each in anywhere.all:
        run(each, PLAN)
    return anywhere


@pytest.mark.gate("ours-id-taken0-107", "ours-rank-taken1-193")
@pytest.mark.parametrize(
    ("order", "taken", "next_free"), [("id", [101, 103, 105], 107), ("rank", [199, 197, 195], 193)]
)
def test_a_worker_takes_the_first_free_rows_and_locks_no_other(queue, order, taken, next_free):
    run(queue.a, "UPDATE jobs SET is_open = id % 2 = 1")
    run(queue.a, "BEGIN; SELECT FROM jobs WHERE id <= 100 FOR UPDATE")
    assert ids(queue.b, f"BEGIN; {take(3, order)}") == taken
    assert ids(queue.c, take(1, order)) == [next_free]
    free = ids(queue.c, "SELECT id FROM jobs ORDER BY id FOR UPDATE SKIP LOCKED")
    assert free == sorted(set(range(101, 201)) - set(taken))


@pytest.mark.gate("ours-ROLLBACK", "ours-COMMIT")
@pytest.mark.parametrize("end", ["ROLLBACK", "COMMIT", "UPDATE jobs SET divisor = 2 WHERE id = 1; COMMIT"])
def test_a_row_is_free_as_soon_as_its_holder_has_heard_of_its_end(queue, end):
    for _ in range(30):
        assert ids(queue.a, f"BEGIN; {take(3)}") == [1, 2, 3]
        assert ids(queue.b, take()) == [4]
        run(queue.a, end)
        assert ids(queue.b, f"BEGIN; {take()}") == [1]
        assert ids(queue.c, take(2)) == [2, 3]
        run(queue.b, "ROLLBACK")


@pytest.mark.gate("ours")
def test_a_condition_meets_no_row_beyond_the_limit(queue):
    run(queue.a, "UPDATE jobs SET divisor = 0 WHERE id = 12")
    run(queue.a, "BEGIN; SELECT FROM jobs WHERE id <= 10 FOR UPDATE")
    assert ids(queue.b, take()) == [11]
    assert outcome(queue.b, take(condition="1 / divisor = 1")) == [(11,)]


@pytest.mark.gate("ours")
def test_a_condition_on_the_ctid_neither_skips_a_free_row_nor_locks_another(queue):
    first = "(SELECT ctid FROM jobs WHERE id = 1)"
    assert ids(queue.a, take(condition=f"id = 1 AND ctid = {first}")) == [1]
    assert ids(queue.a, f"BEGIN; {take(condition=f'ctid <> {first}')}") == [2]
    assert ids(queue.b, take()) == [1]


@pytest.mark.gate("ours-1-id", "ours-7-id", "ours-7-rank")
@pytest.mark.parametrize(("count", "order"), [(1, "id"), (7, "id"), (7, "rank")])
def test_each_job_is_done_once(queue, count, order):
    def work(session) -> list[int]:
        done = []
        while found := ids(session, f"BEGIN; {take(count, order)}"):
            run(session, f"DELETE FROM jobs WHERE id = ANY (ARRAY{found}); COMMIT")
            done += found
        run(session, "COMMIT")
        return done

    with ThreadPoolExecutor(3) as threads:
        assert sorted(id for done in threads.map(work, queue.all) for id in done) == list(range(1, 201))


def test_held_rows_cost_no_request_each(servers):
    run(servers.a, JOBS)
    run(servers.a, "BEGIN; SELECT FROM jobs WHERE id <= 30 FOR UPDATE")
    run(servers.b, f"{PLAN}; {take()}")
    reports = [run(servers.b, f"EXPLAIN (ANALYZE, FORMAT JSON) {take()}")[0][0][0] for _ in range(5)]
    assert min(report["Store Requests"] for report in reports) <= 3
    assert 2 <= min(report["Round Trips"] for report in reports) <= 4


@pytest.mark.parametrize("holder", ["b", "same server"])
def test_a_snapshot_fails_at_a_changed_row_that_is_held_again(queue, holder):
    other = queue.b if holder == "b" else queue.on(0)
    changes = {
        "UPDATE jobs SET divisor = 2 WHERE id = 1": ["UPDATE", "SHARE"],
        "DELETE FROM jobs WHERE id = 1; INSERT INTO jobs VALUES (1)": ["UPDATE", "KEY SHARE"],
        "SELECT": ["UPDATE", "KEY SHARE"],
    }
    for change, modes in changes.items():
        for mode, (policy, if_unchanged) in product(modes, [("NOWAIT", "55P03"), ("SKIP LOCKED", [(2,)])]):
            run(queue.a, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT FROM jobs")
            run(other, change)
            run(other, "BEGIN; SELECT FROM jobs WHERE id = 1 FOR UPDATE SKIP LOCKED")
            found = outcome(queue.a, f"SELECT id FROM jobs ORDER BY id LIMIT 1 FOR {mode} {policy}")
            assert found == (if_unchanged if change == "SELECT" else "40001"), (change, mode, policy)
            run(queue.a, "ROLLBACK")
            run(other, "ROLLBACK")
