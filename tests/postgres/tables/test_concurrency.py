"""What two transactions see of each other, where OuroDB's mechanism is not PostgreSQL's."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import psycopg2
import pytest
from tests.postgres.differential.comparison import assert_same
from tests.postgres.tables.sessions import TIMEOUT_S, blocked, outcome, requests_of, run


@pytest.fixture
def pair(url: str, connect: Callable[[str], Any]) -> tuple[Any, Any]:
    one = connect(url)
    run(one, "CREATE TABLE t (id int PRIMARY KEY, mail text UNIQUE, n int DEFAULT 0)")
    run(one, "INSERT INTO t VALUES (1, 'a'), (2, 'b')")
    return one, connect(url)


def after(pair: tuple[Any, Any], first: str, second: str, end: str = "COMMIT") -> Any:
    """The outcome of the second statement, which waits for the transaction of the first."""
    one, two = pair
    run(one, f"BEGIN; {first}")
    waiting = blocked(two, second, one)
    run(one, end)
    return waiting.result(TIMEOUT_S)


@pytest.mark.gate
def test_an_update_that_waited_builds_on_the_newer_row(pair):
    for total, where in enumerate(["id = 1", "mail = 'a'", "id + 0 = 1"], 1):
        update = f"UPDATE t SET n = n + 1 WHERE {where} RETURNING n"
        assert after(pair, update, update) == [(2 * total,)]
    assert after(pair, "UPDATE t SET n = 0", "DELETE FROM t WHERE n > 0") == 0


def test_an_update_of_a_row_that_moved_is_never_lost_silently(pair):
    update = "UPDATE t SET n = 1 WHERE mail = 'a'"
    assert after(pair, "UPDATE t SET id = 3 WHERE id = 1", update) == "40001"
    assert after(pair, "UPDATE t SET id = 4 WHERE id = 3; INSERT INTO t VALUES (3)", update) == "40001"
    assert after(pair, "DELETE FROM t WHERE id = 4; INSERT INTO t VALUES (4)", update) == 0
    assert after(pair, "UPDATE t SET id = 5 WHERE id = 4", "DELETE FROM t WHERE id = 4 AND n = 0") == 0


def test_a_constraint_waits_for_the_writer_of_a_conflicting_row(pair):
    run(pair[0], "CREATE EXTENSION btree_gist")
    for constraint, code in [
        ("PRIMARY KEY (k)", "23505"),
        ("UNIQUE (k)", "23505"),
        ("UNIQUE (k) INITIALLY DEFERRED", "23505"),
        ("UNIQUE (r)", "23505"),
        ("EXCLUDE USING gist (k WITH =, r WITH &&)", "23P01"),
    ]:
        run(pair[0], f"DROP TABLE IF EXISTS c; CREATE TABLE c (k int, r int4range, {constraint})")
        insert = "INSERT INTO c VALUES (1, '[1,5)')"
        assert after(pair, insert, insert) == code
        assert after(pair, "DELETE FROM c", insert, "ROLLBACK") == code
        assert after(pair, "DELETE FROM c", insert) == 1


def test_a_foreign_key_leaves_no_orphan_at_either_level(pair):
    run(pair[0], "CREATE TABLE child (id int REFERENCES t)")
    for key, level in enumerate(["READ COMMITTED", "REPEATABLE READ"], 1):
        run(pair[1], f"SET default_transaction_isolation = '{level}'")
        insert, delete = f"INSERT INTO child VALUES ({key})", f"DELETE FROM t WHERE id = {key}"
        assert after(pair, insert, delete) == "23503"
        assert after(pair, f"DELETE FROM child; {delete}", insert) == ("23503" if key == 1 else "40001")


@pytest.mark.gate
def test_workers_skip_each_others_rows_without_requests_and_only_while_they_are_held(pair):
    one, two = pair
    take = "SELECT id FROM t ORDER BY id LIMIT {} FOR UPDATE SKIP LOCKED".format
    run(one, "INSERT INTO t SELECT generate_series(3, 50)")
    run(one, f"BEGIN; {take(20)}; SAVEPOINT s; {take(40)}")
    assert (run(two, take(1)), run(one, take(1))) == ([(41,)], [(1,)])
    assert requests_of(two, take(1)) < 10
    run(one, "ROLLBACK TO s")
    assert run(two, take(1)) == [(21,)]
    run(one, "COMMIT; BEGIN; SELECT FROM t WHERE id = 1 FOR KEY SHARE")
    assert run(two, f"BEGIN; {take(1)}") == [(2,)]
    run(one, "COMMIT")
    assert run(one, take(2)) == [(1,), (3,)]


WORKER = "B> BEGIN; SELECT id FROM q WHERE id = {0} FOR UPDATE SKIP LOCKED;".format
OLD_WORKERS = f"""
    CREATE TABLE q (id int, part int, PRIMARY KEY (id, part)) PARTITION BY LIST (part);
        CREATE TABLE q0 PARTITION OF q FOR VALUES IN (0); CREATE TABLE q1 PARTITION OF q DEFAULT;
        INSERT INTO q SELECT generate_series(1, 9), 0
    BEGIN; DECLARE c CURSOR FOR SELECT id FROM q ORDER BY id FOR UPDATE SKIP LOCKED; FETCH c
    {WORKER(2)} DELETE FROM q WHERE id = 2; COMMIT
    {WORKER(3)} DELETE FROM q WHERE id = 3; ROLLBACK
    {WORKER(4)} DELETE FROM q WHERE id = 4; INSERT INTO q VALUES (4, 0); COMMIT
    {WORKER(5)} SAVEPOINT s; DELETE FROM q WHERE id = 5; ROLLBACK TO s; COMMIT
    B> BEGIN; SAVEPOINT s; DELETE FROM q WHERE id IN (SELECT id FROM q WHERE id = 6 FOR UPDATE SKIP LOCKED)
    B> ROLLBACK TO s; COMMIT
    {WORKER(7)} COMMIT
    {WORKER(8)} UPDATE q SET part = 1 WHERE id = 8; COMMIT
    FETCH 4 FROM c
    FETCH c
    ROLLBACK
    BEGIN ISOLATION LEVEL REPEATABLE READ; TABLE q0
    {WORKER(1)} DELETE FROM q WHERE id = 1; COMMIT
    SELECT id FROM q ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED
"""


def test_a_worker_with_an_old_moment_meets_the_deletes_of_others_as_on_postgresql(url, plain_url):
    assert [step.error for step in assert_same(url, plain_url, OLD_WORKERS) if step.error] == ["40001"] * 2


@pytest.mark.gate
def test_a_worker_asks_for_no_row_that_another_has_deleted_since_its_moment(pair):
    one, two = pair
    take = "SELECT id FROM t ORDER BY id LIMIT {} FOR UPDATE SKIP LOCKED".format
    run(one, "INSERT INTO t SELECT generate_series(3, 50)")
    run(one, f"BEGIN; DELETE FROM t WHERE id IN ({take(40)}); SELECT pg_advisory_xact_lock(1)")
    late = "SELECT id FROM t WHERE (SELECT pg_advisory_xact_lock(1)) IS NOT NULL ORDER BY id LIMIT 1"
    waiting = blocked(two, f"EXPLAIN (ANALYZE, FORMAT JSON) {late} FOR UPDATE SKIP LOCKED", one)
    run(one, "COMMIT")
    [([report],)] = waiting.result(TIMEOUT_S)
    assert report["Plan"]["Plans"][-1]["Plans"][-1]["Actual Rows"] == 41
    assert report["Store Requests"] - report["Execution Time"] / 100 < 10


def test_a_wait_can_be_avoided_or_ended_and_a_rollback_unlocks(pair):
    one, two = pair
    run(one, "BEGIN; INSERT INTO t VALUES (3); SAVEPOINT s; UPDATE t SET n = 1 WHERE id = 1")
    assert run(two, "UPDATE t SET n = 1 WHERE id = 3") == 0
    assert run(two, "SELECT id FROM t FOR KEY SHARE") == [(1,), (2,)]
    assert run(two, "SELECT id FROM t FOR UPDATE SKIP LOCKED") == [(2,)]
    assert outcome(two, "SELECT id FROM t FOR SHARE NOWAIT") == "55P03"
    assert outcome(two, "SET LOCAL lock_timeout = 100; DELETE FROM t") == "55P03"
    waiting = blocked(two, "DELETE FROM t", one)
    two.cancel()
    assert waiting.result(TIMEOUT_S) == "57014"
    waiting = blocked(two, "DELETE FROM t", one)
    run(one, "ROLLBACK TO s")
    assert waiting.result(TIMEOUT_S) == 2


@pytest.mark.gate
def test_a_deadlock_of_a_row_and_a_table_ends_one_transaction(pair):
    one, two = pair
    run(one, "SET deadlock_timeout = 10; BEGIN; DELETE FROM t")
    run(two, "SET deadlock_timeout = '1h'")
    waiting = blocked(two, "DELETE FROM t", one)
    assert outcome(one, "LOCK t") == "40P01"
    assert waiting.result(TIMEOUT_S) == 2


@pytest.mark.gate
def test_an_old_moment_never_reads_a_newer_index(pair):
    one, two = pair
    begin = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1"
    run(one, begin)
    run(two, "UPDATE t SET n = 1")
    assert run(one, "CREATE INDEX ON t (n); SELECT count(*) FROM t WHERE n = 0") == [(2,)]
    run(one, f"ROLLBACK; {begin}")
    run(two, "UPDATE t SET n = 2; CREATE INDEX ON t (n)")
    assert run(one, "SELECT count(*) FROM t WHERE n = 1") == [(2,)]


def test_an_insert_never_hides_a_row_of_its_moment(pair):
    one, two = pair
    run(one, "BEGIN ISOLATION LEVEL REPEATABLE READ; INSERT INTO t VALUES (3, 'c')")
    run(two, "DELETE FROM t WHERE id = 1")
    assert outcome(one, "INSERT INTO t VALUES (1, 'd')") == "40001"


@pytest.mark.gate
def test_a_cursor_shows_the_time_of_its_opening(pair):
    one, two = pair
    run(one, "BEGIN; DECLARE c CURSOR FOR SELECT n FROM t")
    run(two, "UPDATE t SET n = 5")
    assert run(one, "FETCH c") == [(0,)]
    assert run(one, "UPDATE t SET n = n + 1 WHERE CURRENT OF c RETURNING id, n") == [(1, 6)]


@pytest.mark.gate
def test_an_error_after_the_commit_in_the_store_closes_the_connection(pair):
    one, two = pair
    run(one, "BEGIN; DELETE FROM t")
    # PostgreSQL empties the first table as it commits, and fails for the second.
    run(
        one,
        "CREATE TEMP TABLE a (id int PRIMARY KEY) ON COMMIT DELETE ROWS; CREATE TEMP TABLE b (id int REFERENCES a)",
    )
    with pytest.raises(psycopg2.Error):
        run(one, "COMMIT")
    assert one.closed
    assert run(two, "SELECT * FROM t") == []


def test_a_change_of_a_key_holds_no_weaker_lock_while_it_waits(either_url, connect):
    one, two = connect(either_url), connect(either_url)
    run(
        one,
        "CREATE TABLE t (id int PRIMARY KEY, u int UNIQUE, n int); CREATE TABLE child (id int REFERENCES t)",
    )
    run(one, "INSERT INTO t SELECT i, i FROM generate_series(1, 9) i")
    for where, count in [("id = 1", 1), ("true", 9)]:
        run(one, "BEGIN; INSERT INTO child VALUES (1)")
        waiting = blocked(two, f"UPDATE t SET u = -u WHERE {where}", one)
        run(one, "UPDATE t SET n = 1 WHERE id = 1; COMMIT")
        assert waiting.result(TIMEOUT_S) == count


def test_a_rollback_over_a_released_savepoint_causes_no_deadlock(either_url, connect):
    one, two = connect(either_url), connect(either_url)
    update = "UPDATE t SET n = n + 1"
    run(one, "CREATE TABLE t AS SELECT 0 n")
    run(one, f"BEGIN; SAVEPOINT a; SAVEPOINT b; {update}; RELEASE b")
    waiting = blocked(two, update, one)
    run(one, f"ROLLBACK TO a; {update}; COMMIT")
    assert waiting.result(TIMEOUT_S) == 1
    assert run(one, "TABLE t") == [(2,)]
