"""Rows and their locks through several servers. If this fails, an application can tell which server it has reached."""

from __future__ import annotations

import random
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.postgres.servers.sessions import ended, waiting
from tests.postgres.tables.sessions import begun, outcome, run

from ourodb.testing.process import until

TABLE = "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t SELECT i, 0 FROM generate_series(1, 9) i"


@pytest.mark.gate("ours")
def test_a_write_on_one_server_is_read_at_once_on_the_others(anywhere):
    run(anywhere.a, f"{TABLE}; CREATE INDEX ON t (n)")
    for turn in range(1, 61):
        run(
            anywhere.all[turn % 3],
            f"UPDATE t SET n = {turn} WHERE id = 1; INSERT INTO t VALUES ({100 + turn}, -1)",
        )
        assert anywhere.everywhere("SELECT n FROM t WHERE id = 1") == [(turn,)]
        assert anywhere.everywhere("SELECT count(*) FROM t WHERE n = -1") == [(turn,)]


@pytest.mark.gate
def test_a_server_keeps_its_cached_rows_through_the_writes_of_others(servers):
    run(servers.a, "CREATE TABLE t AS SELECT i AS id, 0 AS n FROM generate_series(1, 500) i")
    run(servers.a, "ALTER TABLE t ADD PRIMARY KEY (id)")
    run(servers.b, "SELECT sum(n) FROM t")
    run(servers.a, "UPDATE t SET n = 1 WHERE id = 7")
    [([report],)] = run(servers.b, "EXPLAIN (ANALYZE, FORMAT JSON) SELECT sum(n) FROM t")
    assert report["Cache Hits"] >= 498
    assert run(servers.b, "SELECT sum(n) FROM t") == [(1,)]


@pytest.mark.gate
def test_the_values_of_a_small_commit_spare_the_other_servers_their_misses(servers):
    run(servers.a, "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 0), (2, 0)")
    assert servers.everywhere("SELECT sum(n) FROM t") == [(0,)]
    run(servers.a, "UPDATE t SET n = 1 WHERE id = 1; DELETE FROM t WHERE id = 2; INSERT INTO t VALUES (3, 4)")
    assert run(servers.a, "SELECT sum(n) FROM t") == [(5,)]
    [([report],)] = run(servers.b, "EXPLAIN (ANALYZE, FORMAT JSON) SELECT sum(n) FROM t")
    assert (report["Cache Hits"], report["Store Requests"]) == (2, 1)
    assert servers.everywhere("SELECT sum(n) FROM t") == [(5,)]


@pytest.mark.gate
@pytest.mark.parametrize("rows", [1_500, 6_000])
def test_a_commit_on_either_side_of_an_invalidations_size_outdates_all_its_rows(servers, rows):
    run(servers.a, "CREATE TABLE t (id bigint PRIMARY KEY, n int)")
    run(servers.a, f"INSERT INTO t SELECT 2 * i, 0 FROM generate_series(1, {rows}) i")
    assert servers.everywhere("SELECT count(*), sum(n) FROM t") == [(rows, 0)]
    run(servers.b, "BEGIN; UPDATE t SET n = 1; INSERT INTO t VALUES (1, 1), (99, 1), (1e9, 1); COMMIT")
    assert servers.everywhere("SELECT count(*), sum(n) FROM t") == [(rows + 3, rows + 3)]


def test_at_repeatable_read_a_child_that_has_waited_for_its_parents_deletion_may_be_retried(anywhere):
    run(anywhere.a, "CREATE TABLE p (id int PRIMARY KEY) PARTITION BY LIST (id)")
    run(anywhere.a, "CREATE TABLE p1 PARTITION OF p DEFAULT; CREATE TABLE c (id int REFERENCES p)")
    run(anywhere.a, "INSERT INTO p VALUES (1)")
    run(anywhere.a, "BEGIN; DELETE FROM p")
    insert = waiting(anywhere.b, "BEGIN ISOLATION LEVEL REPEATABLE READ; INSERT INTO c VALUES (1)")
    run(anywhere.a, "COMMIT")
    assert ended(insert) == ["40001"]


def test_repeatable_read_keeps_the_moment_of_its_first_statement(anywhere):
    run(anywhere.a, TABLE)
    run(anywhere.b, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
    run(anywhere.a, "UPDATE t SET n = 1")
    assert run(anywhere.on(1), "SELECT sum(n) FROM t") == [(9,)]
    assert run(anywhere.b, "SELECT sum(n) FROM t") == [(0,)]
    assert outcome(anywhere.b, "UPDATE t SET n = 2 WHERE id = 1") == "40001"


@pytest.mark.gate("ours")
def test_a_cursor_keeps_the_moment_of_its_declaration(anywhere):
    run(anywhere.a, TABLE)
    run(anywhere.b, "BEGIN; DECLARE c CURSOR FOR SELECT n FROM t WHERE id = 1")
    run(anywhere.a, "UPDATE t SET n = 1")
    assert run(anywhere.b, "FETCH c") == [(0,)]


@pytest.mark.gate("ours")
def test_an_update_waits_for_the_holder_on_another_server_and_takes_its_row(anywhere):
    run(anywhere.a, TABLE)
    run(anywhere.a, "BEGIN; UPDATE t SET n = n + 1 WHERE id = 1")
    update = waiting(anywhere.b, "UPDATE t SET n = n + 1 WHERE id = 1 RETURNING n")
    run(anywhere.a, "COMMIT")
    assert ended(update) == [[(2,)]]


@pytest.mark.gate("ours")
def test_nowait_and_skip_locked_see_the_holder_until_its_client_has_the_end(anywhere):
    run(anywhere.a, TABLE)
    for end in ("ROLLBACK", "COMMIT", "ROLLBACK TO s") * 5:
        run(anywhere.a, "BEGIN; SAVEPOINT s; UPDATE t SET n = n + 1 WHERE id = 1")
        assert outcome(anywhere.b, "SELECT FROM t WHERE id = 1 FOR UPDATE NOWAIT") == "55P03"
        assert run(anywhere.c, "SELECT id FROM t ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED") == [(2,)]
        run(anywhere.a, end)
        assert run(anywhere.b, "SELECT id FROM t WHERE id = 1 FOR UPDATE NOWAIT") == [(1,)]
        run(anywhere.a, "ROLLBACK")


def test_servers_begin_their_transaction_ids_far_apart(servers):
    """Else the rows that two servers have added to a catalog would seem to be of one transaction."""
    made = "CREATE TABLE t{0} (); COMMIT; SELECT xmin FROM pg_class WHERE relname = 't{0}'"
    xids = sorted(int(run(each, made.format(number))[0][0]) for number, each in enumerate(servers.all))
    assert min(xids[1] - xids[0], xids[2] - xids[1]) > 1_000_000


@pytest.mark.gate("ours")
def test_lock_timeout_ends_a_wait_for_another_server(anywhere):
    run(anywhere.a, TABLE)
    run(anywhere.a, "BEGIN; DELETE FROM t WHERE id = 1")
    assert outcome(anywhere.b, "SET lock_timeout = 200; DELETE FROM t WHERE id = 1") == "55P03"


def test_a_unique_key_and_a_parent_hold_over_servers(anywhere):
    run(anywhere.a, f"{TABLE}; CREATE TABLE child (name text UNIQUE, id int REFERENCES t)")
    run(anywhere.a, "BEGIN; INSERT INTO child VALUES ('x', 1)")
    twin = waiting(anywhere.b, "INSERT INTO child VALUES ('x', 2)")
    deletion = waiting(anywhere.c, "DELETE FROM t WHERE id = 1")
    run(anywhere.a, "COMMIT")
    assert ended(twin, deletion) == ["23505", "23503"]


@pytest.mark.gate("ours")
def test_one_of_three_transactions_in_a_circle_of_rows_fails(anywhere):
    run(anywhere.a, TABLE)
    for number, session in enumerate(anywhere.all):
        run(session, f"BEGIN; UPDATE t SET n = 1 WHERE id = {1 + number}")
    waits = [
        begun(session, f"UPDATE t SET n = 2 WHERE id = {1 + (number + 1) % 3}; COMMIT")
        for number, session in enumerate(anywhere.all)
    ]
    assert sorted(map(str, ended(*waits))) == ["-1", "-1", "40P01"]


def test_transfers_on_all_servers_keep_the_sum_at_every_read(servers):
    run(servers.a, TABLE)

    def transfer(number):
        session, chance, sums = servers.on(number % 3), random.Random(number), set()
        for _ in range(60):
            low, high = sorted(chance.sample(range(1, 10), 2))
            run(session, f"UPDATE t SET n = n - 1 WHERE id = {low}; UPDATE t SET n = n + 1 WHERE id = {high}")
            sums.update(run(session, "SELECT sum(n) FROM t"))
        return sums

    with ThreadPoolExecutor(6) as pool:
        assert list(pool.map(transfer, range(6))) == [{(0,)}] * 6


def test_workers_on_all_servers_run_each_job_once(servers):
    run(
        servers.a,
        "CREATE TABLE jobs (id serial PRIMARY KEY); INSERT INTO jobs SELECT FROM generate_series(1, 150)",
    )
    take = "DELETE FROM jobs WHERE id = (SELECT id FROM jobs ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING id"

    def work(number):
        session = servers.on(number % 3)
        return [id for (id,) in iter(lambda: next(iter(run(session, take)), None), None)]

    with ThreadPoolExecutor(6) as pool:
        assert sorted(id for done in pool.map(work, range(6)) for id in done) == list(range(1, 151))


@pytest.mark.parametrize("rows", [3, 3_000])
def test_no_server_gets_the_values_that_a_trigger_has_rolled_back(anywhere, rows):
    """The larger commit is beyond the bound of values."""
    run(anywhere.a, "CREATE TABLE t (id int PRIMARY KEY, n int); CREATE TABLE u (id int PRIMARY KEY)")
    run(anywhere.a, f"INSERT INTO t SELECT i, 0 FROM generate_series(1, {rows}) i")
    body = "BEGIN INSERT INTO u VALUES (NEW.id); PERFORM 1 / (NEW.id - 2); RETURN NEW;"
    body += " EXCEPTION WHEN division_by_zero THEN RETURN NULL; END"
    run(anywhere.a, f"CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS '{body}'")
    run(anywhere.a, "CREATE TRIGGER f BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION f()")
    both = "SELECT (SELECT sum(n) FROM t), (SELECT count(*) FROM u)"
    assert anywhere.everywhere(both) == [(0, 0)]
    run(anywhere.a, "UPDATE t SET n = 1")
    assert anywhere.everywhere(both) == [(rows - 1, rows - 1)]


@pytest.mark.parametrize("server", [0, 1])
def test_a_statement_by_key_that_waits_misses_a_row_that_is_inserted_meanwhile(anywhere, server):
    run(anywhere.a, "CREATE TABLE jobs (id int PRIMARY KEY); INSERT INTO jobs VALUES (1)")
    run(anywhere.a, "BEGIN; DELETE FROM jobs; INSERT INTO jobs VALUES (1)")
    waiter = anywhere.on(server)
    run(waiter, "DELETE FROM jobs WHERE id = 2")
    deletion = waiting(waiter, "DELETE FROM jobs WHERE id = 1 RETURNING id")
    event = f"SELECT wait_event_type FROM pg_stat_activity WHERE pid = {waiter.get_backend_pid()}"
    until(lambda: run(anywhere.c, event) == [("Lock",)])
    run(anywhere.a, "COMMIT")
    assert ended(deletion) == [[]]
