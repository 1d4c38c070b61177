"""Replayed DDL beside a standby cluster's queries. If this fails, a query sees two catalogs, or replay stops."""

from __future__ import annotations

import os
import select
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from tests.postgres.servers.sessions import ended, late_entry
from tests.postgres.standby.pairs import Pair, says
from tests.postgres.tables.sessions import TIMEOUT_S, begun, outcome, run

from ourodb.testing.process import until

DELAY = "max_standby_streaming_delay"
TYPED = "SELECT n, pg_typeof(n)::text FROM t WHERE id = 1"
RETYPE = "ALTER TABLE t ALTER n TYPE text"
REPLAY_WAITS = "SELECT FROM pg_locks WHERE mode = 'AccessExclusiveLock' AND NOT granted"


@pytest.fixture(scope="module")
def urls(pair):
    return pair.new_database()


@pytest.fixture
def writer(pair, urls, connect):
    session = connect(urls[0])
    run(session, "DROP TABLE IF EXISTS t, u; CREATE TABLE u (n int)")
    run(session, "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 1), (2, 2)")
    pair.caught_up()
    return session


@pytest.fixture
def reader(writer, urls, connect):
    return connect(urls[1])


@contextmanager
def delay(pair: Pair, value: str) -> Iterator[None]:
    pair.primary.psql(f"ALTER SYSTEM SET {DELAY} = '{value}'", "SELECT pg_reload_conf()")
    try:
        until(lambda: says(pair.standby, f"SHOW {DELAY}") == value, seconds=TIMEOUT_S)
        yield
    finally:
        pair.primary.psql(f"ALTER SYSTEM RESET {DELAY}", "SELECT pg_reload_conf()")
        until(lambda: says(pair.standby, f"SHOW {DELAY}") == "30s", seconds=TIMEOUT_S)


def last_words(session) -> str:
    """The error with which the server has closed an idle session. The driver would report only the closing."""
    assert select.select([session], [], [], TIMEOUT_S)[0]
    return os.read(session.fileno(), 4096).decode(errors="replace")


def test_a_transaction_never_sees_both_types_of_a_column(pair, urls, writer, reader, connect):
    observer = connect(urls[1])
    with delay(pair, "-1"):
        assert run(reader, f"BEGIN; {TYPED}") == [(1, "integer")]
        run(writer, RETYPE)
        until(
            lambda: run(observer, REPLAY_WAITS) or run(reader, TYPED) != [(1, "integer")], seconds=TIMEOUT_S
        )
        assert run(reader, TYPED) == [(1, "integer")]
        later = begun(observer, TYPED)
        run(reader, "COMMIT")
        assert ended(later) == [[("1", "text")]]


def test_after_the_delay_only_the_holders_are_cancelled(pair, urls, writer, reader, connect):
    idle, other = connect(urls[1]), connect(urls[1])
    with delay(pair, "200ms"):
        run(other, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT FROM u")
        run(idle, f"BEGIN; {TYPED}")
        run(reader, f"BEGIN; {TYPED}")
        sleep = begun(reader, "SELECT pg_sleep(100)")
        run(writer, f"INSERT INTO u VALUES (1); {RETYPE}")
        assert ended(sleep) == ["40001"]
        pair.caught_up()
    assert "terminating connection due to conflict with recovery" in last_words(idle)
    assert run(other, "SELECT n FROM u") == []
    assert run(reader, f"ROLLBACK; {TYPED}") == [("1", "text")]


def test_a_deadlock_with_a_query_ends_without_a_delay(pair, urls, writer, reader, connect):
    """Replay locks ``u`` first, which is the older table."""
    observer = connect(urls[1])
    with delay(pair, "-1"):
        run(reader, f"BEGIN; {TYPED}")
        run(writer, "TRUNCATE t, u")
        until(lambda: run(observer, REPLAY_WAITS), seconds=TIMEOUT_S)
        assert outcome(reader, "SELECT n FROM u") in ("40P01", [])
        run(reader, "ROLLBACK")
        pair.caught_up()
    assert run(reader, TYPED) == []


def test_sessions_leave_a_database_that_is_copied_or_dropped(pair, reader, connect):
    pair.primary.psql("CREATE DATABASE copied")
    pair.caught_up()
    in_template = connect(pair.standby.postgres_url("copied"))
    pair.primary.psql("CREATE TABLE t AS SELECT 1 AS n", url=pair.primary.postgres_url("copied"))
    pair.primary.psql("CREATE DATABASE dropped TEMPLATE copied", "DROP DATABASE copied")
    pair.caught_up()
    assert "dropped, renamed or copied" in last_words(in_template)
    in_copy = connect(pair.standby.postgres_url("dropped"))
    assert run(in_copy, "SELECT n FROM t") == [(1,)]
    pair.primary.psql("DROP DATABASE dropped")
    pair.caught_up()
    assert "conflict with recovery" in last_words(in_copy)
    assert run(reader, "SELECT 1 FROM pg_database WHERE datname IN ('copied', 'dropped')") == []


def test_an_earlier_snapshot_misses_no_row_through_a_concurrently_built_index(
    pair, urls, writer, reader, connect
):
    search = "SELECT id FROM t WHERE n = 3"
    run(reader, "SET enable_seqscan = off")
    with late_entry(writer, *(connect(urls[0]) for _ in range(3))) as build:
        pair.caught_up()
        run(reader, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT FROM u")
    assert ended(build) == [-1]
    pair.caught_up()
    assert run(reader, search) == [(3,)]
    assert "late" in str(run(reader, f"COMMIT; EXPLAIN {search}"))
    assert run(reader, search) == [(3,)]


@pytest.mark.parametrize("statement", ["DROP INDEX CONCURRENTLY old", "REINDEX INDEX CONCURRENTLY old"])
def test_a_query_waits_for_its_table_while_an_index_is_dropped(
    pair, urls, writer, reader, connect, statement
):
    """If it waited for the index, it would then fail to open it."""
    observer = connect(urls[1])
    run(writer, "CREATE INDEX old ON t (n)")
    pair.caught_up()
    run(reader, f"BEGIN; {TYPED}")
    run(writer, statement)
    until(lambda: run(observer, REPLAY_WAITS), seconds=TIMEOUT_S)
    assert run(observer, f"{REPLAY_WAITS} AND relation = 't'::regclass")
    read = begun(observer, TYPED)
    run(reader, "COMMIT")
    assert ended(read) == [[(1, "integer")]]


def test_a_stale_read_never_has_a_new_privilege_and_an_old_row(writer, reader):
    run(reader, "SET ourodb.max_staleness = '30s'")
    assert run(reader, "SELECT count(*) FROM t") == [(2,)]
    run(reader, "SET ROLE pg_monitor")
    run(writer, "DELETE FROM t; GRANT SELECT ON t TO PUBLIC")
    [seen] = until(
        lambda: (got := outcome(reader, "SELECT count(*) FROM t")) != "42501" and [got], seconds=TIMEOUT_S
    )
    assert seen == [(0,)]


AWAITS_GRANT = """
    CREATE OR REPLACE FUNCTION awaits_grant() RETURNS bool IMMUTABLE LANGUAGE plpgsql AS $$
    DECLARE ignored text;
    BEGIN
        WHILE NOT has_table_privilege('t', 'SELECT') LOOP
            ignored := pg_sleep(0.001)::text || pg_relation_size('pg_am');  -- Its lock accepts invalidations.
        END LOOP;
        RETURN true;
    END $$
"""
SLOW_DDL = """
    DO $$ BEGIN FOR n IN 1..300 LOOP
        EXECUTE format('CREATE OR REPLACE FUNCTION f%s() RETURNS int RETURN 1', n);
    END LOOP; END $$
"""


def test_a_plan_between_two_entries_of_one_commit_has_no_old_row(pair, urls, writer, reader, connect):
    """The planner runs the function, so the statement has passed the barrier, and starts right after the first entry.

    A holder keeps replay back meanwhile, so that it merges both entries.
    """
    holder = connect(urls[1])
    run(writer, AWAITS_GRANT)
    pair.caught_up()
    run(holder, "BEGIN; SELECT FROM u")
    run(reader, "SET ROLE pg_monitor")
    read = begun(reader, "SELECT n FROM t WHERE awaits_grant()")
    until(
        lambda: run(
            holder,
            "SELECT pg_stat_clear_snapshot(); SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep'",
        )
    )
    run(writer, "TRUNCATE u")
    until(lambda: run(holder, REPLAY_WAITS), seconds=TIMEOUT_S)
    run(writer, "DELETE FROM t; GRANT SELECT ON t TO PUBLIC")
    run(writer, SLOW_DDL)
    run(writer, "SELECT pg_sleep(1)")
    run(holder, "COMMIT")
    assert ended(read)[0] in ([], "40001")
