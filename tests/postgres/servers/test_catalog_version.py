"""A statement's rows and its catalog belong to the same time.

If this fails, an old policy shows a new row, a query misses a new partition, or a row shows before its table.
"""

from __future__ import annotations

import io
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack, contextmanager

import psycopg2
import pytest
from tests.postgres.packages import python_clients
from tests.postgres.servers.sessions import Servers, ended, stopped_applier, waiting
from tests.postgres.tables.sessions import begun, outcome, requests_of, run

from ourodb.testing.process import until

TABLES = """
    CREATE ROLE reader; CREATE ROLE board ROLE reader;
    CREATE TABLE minutes (id int PRIMARY KEY, seen bool); ALTER TABLE minutes ENABLE ROW LEVEL SECURITY;
    CREATE POLICY members ON minutes TO board USING (true); CREATE TABLE notes (id int PRIMARY KEY);
    CREATE TABLE orders (batch int) PARTITION BY LIST (batch); CREATE TABLE open PARTITION OF orders FOR VALUES IN (0);
    CREATE TABLE gate (id int); CREATE INDEX ON gate (id); INSERT INTO gate VALUES (1); INSERT INTO orders VALUES (0);
    GRANT ALL ON ALL TABLES IN SCHEMA public TO PUBLIC; CREATE TYPE mood AS ENUM ('old');
    CREATE FUNCTION after_lock() RETURNS int STABLE LANGUAGE plpgsql
        AS 'BEGIN WHILE NOT pg_try_advisory_xact_lock_shared(1) LOOP PERFORM pg_sleep(0.02); END LOOP; RETURN 0; END';
    CREATE FUNCTION count_minutes() RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT count(*) FROM minutes); END'
"""
MIGRATION = """
    REVOKE board FROM reader; INSERT INTO minutes VALUES (1);
    REVOKE ALL ON notes FROM PUBLIC; INSERT INTO notes VALUES (1);
    CREATE TABLE closed AS SELECT 1 AS batch; DELETE FROM open;
    ALTER TABLE orders ATTACH PARTITION closed FOR VALUES IN (1);
    CREATE SCHEMA tenant; CREATE TABLE tenant.t (); CREATE FUNCTION fresh() RETURNS int RETURN 1;
    ALTER TYPE mood ADD VALUE 'new'; GRANT ALL ON SCHEMA tenant TO PUBLIC; GRANT ALL ON tenant.t TO PUBLIC
"""
"""Before and after it, the reader finds no minutes, no notes and one order. It waits for no reader's locks."""
COUNTS = "SELECT (SELECT count(*) FROM minutes), (SELECT count(*) FROM orders)"
AS_READER = "SET ROLE reader; SET enable_seqscan = off; SET jit = off"
CLOSE_GATE = "BEGIN; ALTER INDEX gate_id_idx SET TABLESPACE pg_default"
"""A cached plan locks its indexes last, when it starts."""
LEVELS = ("READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE")


@contextmanager
def with_tables(servers: Servers) -> Iterator[Servers]:
    run(servers.a, TABLES)
    try:
        yield servers
    finally:
        others = (
            "datname = current_database() AND backend_type = 'client backend' AND pid <> pg_backend_pid()"
        )
        cleaner = servers.on(1)
        run(cleaner, f"SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE {others}")
        run(cleaner, "DROP POLICY members ON minutes; DROP ROLE reader, board")


@pytest.fixture(params=["servers", "url", "plain_url"])
def shop(request, postgres_programs, connect) -> Iterator[Servers]:
    """Three servers, a lone node, and a plain PostgreSQL, which judges what the test expects."""
    found = request.getfixturevalue(request.param)
    with with_tables(found if request.param == "servers" else Servers([found] * 3, connect)) as servers:
        yield servers


OURS = pytest.mark.parametrize("shop", ["servers", "url"], indirect=True)
MANY = pytest.mark.parametrize("shop", ["servers"], indirect=True)


def reader(servers: Servers, *statements: str):
    session = servers.on(1)
    for statement in (AS_READER, *statements):
        outcome(session, statement)
    return session


def copied(session, table: str) -> str:
    try:
        session.cursor().copy_expert(f"COPY {table} TO STDOUT", rows := io.StringIO())
    except psycopg2.Error as error:
        return error.pgcode
    return rows.getvalue()


def test_a_plan_reads_as_of_before_the_ddl_that_it_has_missed(shop):
    query = f"{COUNTS}, (SELECT count(*) FROM notes) FROM gate WHERE id = 1"
    prepare = f"PREPARE q AS {query}; EXECUTE q"
    run(
        shop.a,
        f"CREATE FUNCTION nested() RETURNS TABLE (a int8, b int8, c int8) LANGUAGE sql SET jit = off AS '{query}'",
    )
    calls = [(reader(shop, prepare, f"BEGIN ISOLATION LEVEL {level}"), "EXECUTE q") for level in LEVELS]
    calls.append((reader(shop, "SELECT nested()"), "SELECT * FROM nested()"))
    run(shop.c, CLOSE_GATE)
    answers = [waiting(*call) for call in calls]
    run(shop.a, MIGRATION)
    run(shop.c, "ROLLBACK")
    assert ended(*answers) == [[(0, 1, 0)]] * len(calls)


def check_that_only_outdated_plans_fail(shop: Servers, ddl: str) -> None:
    queries = [
        "SELECT id",
        "SELECT (TABLE notes)",
        "SELECT (SELECT id FROM minutes)",
        "SELECT (TABLE orders)",
    ]
    readers = [reader(shop, f"PREPARE q AS {query} FROM gate WHERE id = 1; EXECUTE q") for query in queries]
    run(shop.a, CLOSE_GATE)
    answers = [waiting(session, "EXECUTE q") for session in readers]
    run(shop.a, f"{ddl}; COMMIT")
    assert ended(*answers) == [[(1,)], "42501", "40001", "40001"]


@OURS
def test_a_moment_cannot_go_back_before_a_new_index(shop):
    check_that_only_outdated_plans_fail(shop, f"REINDEX INDEX gate_id_idx; {MIGRATION}")


def test_a_statement_sees_the_rows_of_the_ddl_that_it_has_waited_for(shop):
    """The planner locks a partition, and the parser a table."""
    run(shop.a, "BEGIN; LOCK open, gate; INSERT INTO open VALUES (0); INSERT INTO gate VALUES (2)")
    answers = [waiting(reader(shop), f"SELECT count(*) FROM {table}") for table in ("orders", "gate")]
    run(shop.c, "CREATE TABLE unrelated ()")
    run(shop.a, "ALTER TABLE gate ADD n int; COMMIT")
    assert ended(*answers) == [[(2,)], [(2,)]]


@OURS
def test_ddl_may_arrive_while_the_planner_runs_a_function(shop):
    run(shop.a, "SELECT pg_advisory_lock(1)")
    session = reader(shop)
    answer = begun(session, f"{COUNTS} FROM gate WHERE id > after_lock()")
    sleeps = (
        f"SELECT FROM pg_stat_activity WHERE pid = {session.get_backend_pid()} AND wait_event = 'PgSleep'"
    )
    until(lambda: run(shop.b, sleeps))
    run(shop.a, MIGRATION)
    run(shop.a, "SELECT pg_advisory_unlock(1)")
    assert ended(answer) == [[(0, 1)]]


@OURS
def test_a_transaction_that_has_its_locks_gets_new_plans(shop):
    session = reader(shop, f"BEGIN; PREPARE q AS {COUNTS}; EXECUTE q; SELECT count_minutes()")
    run(shop.a, "SELECT pg_advisory_lock(1)")
    nested = waiting(reader(shop), "SELECT count_minutes(), pg_advisory_xact_lock(1), count_minutes()")
    run(shop.a, MIGRATION)
    run(shop.a, "SELECT pg_advisory_unlock(1)")
    assert [run(session, "EXECUTE q"), *ended(nested)] == [[(0, 1)], [(0, "", 0)]]


def test_a_lock_brings_no_row_that_came_with_ddl(shop):
    session = reader(shop, "PREPARE q AS UPDATE minutes SET seen = true WHERE id = 1 RETURNING id; EXECUTE q")
    run(shop.a, "BEGIN; ALTER INDEX minutes_pkey SET TABLESPACE pg_default")
    answer = waiting(session, "EXECUTE q")
    run(shop.a, f"{MIGRATION}; COMMIT")
    assert ended(answer) == [[]]


@MANY
def test_each_kind_of_statement_begins_with_the_ddl_whose_rows_have_shown(shop, monkeypatch):
    """Each has run before, so that its plan, its locks or the absence of its names are cached."""
    monkeypatch.syspath_prepend(python_clients())
    import psycopg

    expected = {
        COUNTS: [(0, 1)],
        "EXECUTE q": [(0, 1)],
        f"CLOSE ALL; DECLARE c CURSOR FOR {COUNTS}; FETCH c": [(0, 1)],
        "SELECT count_minutes()": [(0,)],
        "SELECT id FROM minutes WHERE id = 1 FOR UPDATE": [],
        "TABLE notes": "42501",
        "INSERT INTO tenant.t DEFAULT VALUES": 1,
        "SELECT fresh()": [(1,)],
        "SELECT 'new'::mood": [("new",)],
    }
    calls = [(reader(shop, f"PREPARE q AS {COUNTS}", each, "BEGIN"), each) for each in expected]
    calls += [(reader(shop, f"BEGIN ISOLATION LEVEL {level}"), COUNTS) for level in LEVELS[1:]]
    copiers = {table: reader(shop) for table in ("notes", "minutes")}
    with ExitStack() as stack, ThreadPoolExecutor(4) as pool:
        bound = {}
        for query in (COUNTS, "UPDATE minutes SET seen = true RETURNING id"):
            bound[query] = stack.enter_context(psycopg.connect(shop.urls[1], prepare_threshold=0))
            bound[query].execute("SET ROLE reader").execute(query)
        run(shop.a, f"BEGIN; {MIGRATION}")
        with stopped_applier(shop.b):
            commit = begun(shop.a, "COMMIT")
            until(lambda: run(shop.c, "TABLE notes"))
            answers = [begun(*call) for call in calls]
            copies = [pool.submit(copied, session, table) for table, session in copiers.items()]
            cursors = [pool.submit(session.execute, query) for query, session in bound.items()]
            wait([*answers, *copies, *cursors], 0.5)
        assert ended(*answers) == [*expected.values(), [(0, 1)], [(0, 1)]]
        assert ended(*copies, commit) == ["42501", "", -1]
        assert [cursor.fetchall() for cursor in ended(*cursors)] == [[(0, 1)], []]


@MANY
def test_a_function_sees_what_was_committed_during_a_simple_expression(shop):
    body = """
        DECLARE slept text; BEGIN
        slept := pg_sleep(2); woke := extract(epoch FROM clock_timestamp()); n := (SELECT count(*) FROM notes); END
    """
    run(shop.a, f"CREATE FUNCTION late(OUT woke float8, OUT n int) LANGUAGE plpgsql AS '{body}'")
    run(shop.a, "BEGIN; CREATE TABLE unrelated (n int)")
    session = shop.on(1)
    with stopped_applier(shop.b):
        answer = begun(session, "SELECT * FROM late()")
        wait([answer], 0.3)
        commit = begun(shop.a, "COMMIT")
        until(lambda: outcome(shop.c, "TABLE unrelated") == [])
        run(shop.c, "INSERT INTO notes VALUES (1)")
        acknowledged = time.time()
        wait([answer], 2)
    [(woke, count)], _ = ended(answer, commit)
    assert count == 1 or woke < acknowledged


@OURS
def test_copy_shows_no_row_that_came_with_a_revoke(shop):
    session = reader(shop)
    for _ in range(12):
        run(shop.a, "DELETE FROM notes; GRANT SELECT ON notes TO PUBLIC")
        revoking = begun(shop.a, "REVOKE SELECT ON notes FROM PUBLIC; INSERT INTO notes VALUES (1)")
        while not revoking.done():
            assert copied(session, "notes") in ("", "42501")
        assert ended(revoking) == [1]


@MANY
def test_the_barrier_is_down_once_ddl_has_returned(shop):
    """Each of these statements would otherwise take a timestamp besides its lock."""
    inserts = "BEGIN FOR n IN 1..20 LOOP INSERT INTO notes VALUES (n); END LOOP; END"
    run(shop.a, f"SET lock_timeout = 1; CREATE FUNCTION fill() RETURNS void LANGUAGE plpgsql AS '{inserts}'")
    assert requests_of(shop.b, "SELECT fill()") < 30
