"""``ourodb.max_staleness``. If this fails, a stale read misses a commit that it has to see, or costs a message.

A server also takes timestamps for its own chores, about once a second. One of these can hide a mistake, or make a
stale read fresh, so each schedule runs several times. test_planted.py runs them with mistakes, and
cache/test_timestamp_requests.py has those that need a clock.
"""

from __future__ import annotations

import subprocess
import time
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from psycopg2.extensions import make_dsn
from tests.postgres.servers.sessions import Servers, ended, late_entry
from tests.postgres.tables.sessions import begun, outcome, requests_of, run

from ourodb.base import limits
from ourodb.postgres import settings
from ourodb.testing.process import until

TURNS = 5
ATTEMPTS_MAX = 30
TABLE = "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 0), (2, 0)"
READ = "SELECT n FROM t WHERE id = 1"
WRITE = "UPDATE t SET n = n + 1 WHERE id = 1"
STALE = "SET default_transaction_read_only = on; SET ourodb.max_staleness = '{}'"


def stale(session: Any, bound: str = "30s") -> Any:
    run(session, STALE.format(bound))
    return session


def waits(*sessions: Any) -> int:
    return sum(int(run(session, "SHOW ourodb.session_waits")[0][0]) for session in sessions)


def waits_for(session: Any, *statements: str) -> int:
    """The least of several turns: the first fills the cache, and the bound may end in another."""
    counts = []
    for _ in range(TURNS):
        before = waits(session)
        for statement in statements:
            run(session, statement)
        counts.append(waits(session) - before)
    return min(counts)


def lags(servers: Servers, reader: Any, *statements: str) -> bool:
    """Whether the last statement ever misses a write that the first server has committed just before the first."""
    for _ in range(TURNS):
        run(reader, READ)
        written = run(servers.a, f"{WRITE} RETURNING n")
        seen = [run(reader, statement) for statement in statements][-1]
        run(reader, "ROLLBACK")
        if seen != written:
            return True
    return False


@pytest.fixture
def reader(servers):
    run(servers.a, TABLE)
    return stale(servers.b)


@pytest.fixture(params=["one", "many"])
def any_reader(request, postgres_programs, connect):
    session = connect(request.getfixturevalue("url")) if request.param == "one" else None
    session = session or request.getfixturevalue("servers").b
    run(session, TABLE)
    return stale(session)


# What a stale read must see. In each schedule the row is written, and the reader, on the second server, learns of it.


def own_write(servers: Servers, reader: Any) -> None:
    run(reader, f"BEGIN READ WRITE; {WRITE}; COMMIT")
    # The lock has made this read ask. Behind a pooler, the client's next write may be another session's.
    run(reader, READ)
    run(servers.b, WRITE)


def row_lock(servers: Servers, reader: Any) -> None:
    run(servers.a, WRITE)
    run(reader, f"BEGIN READ WRITE; {READ} FOR UPDATE; ROLLBACK")


def table_lock(servers: Servers, reader: Any) -> Any:
    """Returns what the read that has waited saw."""
    run(servers.a, f"BEGIN; LOCK t; {WRITE}")
    reading = begun(reader, READ)
    until(
        lambda: run(servers.b, f"SELECT FROM pg_locks WHERE pid = {reader.get_backend_pid()} AND NOT granted")
    )
    run(servers.a, "COMMIT")
    return ended(reading)[0]


def released_table_lock(servers: Servers, reader: Any) -> None:
    run(servers.a, f"BEGIN; LOCK t; {WRITE}; COMMIT")


def advisory_lock(servers: Servers, reader: Any) -> None:
    run(servers.a, f"SELECT pg_advisory_xact_lock(1); {WRITE}")
    run(reader, "SELECT pg_advisory_xact_lock(1)")


def notification(servers: Servers, reader: Any, channel: str = "written") -> None:
    run(reader, f"LISTEN {channel}")
    run(servers.a, f"{WRITE}; NOTIFY {channel}")
    until(lambda: reader.poll() or reader.notifies)
    reader.notifies.clear()


def outside_call(servers: Servers, reader: Any) -> None:
    run(reader, f"SELECT dblink_exec('{make_dsn(servers.urls[0])}', '{WRITE}')")


def misses(servers: Servers, schedule: Callable[[Servers, Any], Any]) -> Iterator[bool]:
    """For each attempt, whether the schedule's own stale read, or else the next one, misses a write."""
    run(servers.a, f"DROP TABLE IF EXISTS t; {TABLE}; CREATE EXTENSION IF NOT EXISTS dblink")
    reader = stale(servers.on(1))
    for _ in range(ATTEMPTS_MAX):
        run(reader, READ)
        yield (schedule(servers, reader) or run(reader, READ)) != run(servers.a, READ)


@pytest.mark.gate("own_write", "row_lock", "table_lock")
@pytest.mark.parametrize(
    "schedule",
    [own_write, row_lock, table_lock, released_table_lock, advisory_lock, notification, outside_call],
)
def test_a_stale_read_sees_what_its_session_has_learned_of(servers, schedule):
    attempts = misses(servers, schedule)
    assert [next(attempts) for _ in range(TURNS)] == [False] * TURNS


def secrets_shown(servers: Servers) -> Iterator[bool]:
    """One transaction deletes a secret and grants SELECT. For each attempt, whether a stale reader then sees it."""
    run(servers.a, "CREATE TABLE secrets (n int)")
    for _ in range(TURNS):
        run(servers.a, "REVOKE SELECT ON secrets FROM PUBLIC; INSERT INTO secrets VALUES (1)")
        reader = stale(servers.on(1))
        assert run(reader, "SELECT n FROM secrets") == [(1,)]
        run(reader, "SET ROLE pg_monitor")
        assert outcome(reader, "SELECT n FROM secrets") == "42501"
        run(servers.a, "DELETE FROM secrets; GRANT SELECT ON secrets TO PUBLIC")
        yield run(reader, "SELECT n FROM secrets") != []


@pytest.mark.gate
def test_a_new_privilege_shows_no_old_row(servers):
    assert not any(secrets_shown(servers))


@pytest.mark.gate
def test_policies_roles_and_rewrites_agree_with_the_rows(servers, reader):
    role = run(servers.a, "SELECT 'of_' || current_database()")[0][0]
    run(servers.a, f"CREATE ROLE {role}; GRANT {role} TO pg_monitor; GRANT SELECT ON t TO PUBLIC")
    run(reader, "SET ROLE pg_monitor")
    for change, expected in {
        "ALTER TABLE t ALTER n TYPE bigint USING n + 10": [(11,)],
        "ALTER TABLE t ENABLE ROW LEVEL SECURITY": [],
        "CREATE POLICY shows ON t USING (true)": [(13,)],
        f"CREATE POLICY hides ON t AS RESTRICTIVE TO {role} USING (false)": [],
        f"REVOKE {role} FROM pg_monitor": [(15,)],
        f"DROP POLICY hides ON t; DROP ROLE {role}": [(16,)],
    }.items():
        run(reader, READ)
        run(servers.a, f"{WRITE}; {change}")
        assert run(reader, READ) == expected, change


def misses_in_new_index(servers: Servers) -> Iterator[bool]:
    """A stale snapshot begins while CREATE INDEX CONCURRENTLY waits for the old ones on its server, and later searches
    for a row whose entry was added late. For each attempt, whether it misses that row.
    """
    reader, old, observer = stale(servers.on(1)), servers.on(1), stale(servers.on(1))
    run(reader, "SET enable_seqscan = off")
    run(observer, "SET ourodb.local_views = on")
    begin = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT n FROM other"
    run(servers.a, "CREATE TABLE other (n int)")
    writers = [servers.on(0) for _ in range(3)]
    for _ in range(ATTEMPTS_MAX):
        run(servers.a, f"DROP TABLE IF EXISTS t; {TABLE}")
        with late_entry(servers.a, *writers) as build:
            run(old, begin)
            run(reader, f"{begin}; COMMIT; {begin}; COMMIT")
        until(lambda: run(observer, "SELECT FROM pg_locks WHERE locktype = 'virtualxid' AND NOT granted"))
        run(reader, begin)
        run(old, "COMMIT")
        assert ended(build) == [-1]
        yield run(reader, "SELECT id FROM t WHERE n = 3") != [(3,)]
        run(reader, "COMMIT")


@pytest.mark.gate
def test_a_stale_snapshot_finds_all_rows_beside_a_concurrent_index_build(servers):
    attempts = misses_in_new_index(servers)
    assert [next(attempts) for _ in range(2)] == [False] * 2


def test_a_commit_shows_once_the_bound_has_passed(servers, reader):
    stale(reader, "50ms")
    for turn in range(1, TURNS):
        run(reader, READ)
        run(servers.a, WRITE)
        time.sleep(0.05)
        assert run(reader, READ) == [(turn,)]


# What it costs.


def test_cached_reads_cost_no_message(any_reader):
    assert waits_for(any_reader, READ) == 0
    for level in "READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE", "SERIALIZABLE DEFERRABLE":
        statements = f"BEGIN ISOLATION LEVEL {level}", READ, "SAVEPOINT s", READ, "COMMIT"
        assert waits_for(any_reader, *statements) == 0, level
    assert waits_for(any_reader, f"DO $$ BEGIN ASSERT ({READ}) = 0; END $$") == 0


def test_the_login_brings_the_first_snapshot(any_reader, connect):
    run(any_reader, READ)
    sessions = (stale(connect(any_reader.dsn)) for _ in range(TURNS))
    assert min(requests_of(session, READ) for session in sessions) <= 0


def test_what_may_write_or_holds_an_advisory_lock_still_asks(any_reader):
    assert waits_for(any_reader, "BEGIN READ WRITE", READ, "COMMIT") > 0
    run(any_reader, "BEGIN READ WRITE; UPDATE t SET n = 1 WHERE id = 2; SET TRANSACTION READ ONLY")
    assert waits_for(any_reader, READ) > 0
    run(any_reader, "ROLLBACK; SELECT pg_advisory_lock(1)")
    assert waits_for(any_reader, READ) > 0
    run(any_reader, "SELECT pg_advisory_unlock(1)")
    assert waits_for(any_reader, READ) == 0


def test_a_server_asks_once_in_each_bound_for_all_its_sessions(any_reader, connect):
    bound_s = 0.1
    readers = [stale(connect(any_reader.dsn), f"{bound_s}s") for _ in range(4)]
    for session in readers:
        run(session, READ)
    before, began = waits(*readers), time.monotonic()
    for _ in range(500):
        for session in readers:
            run(session, READ)
    assert waits(*readers) - before <= 1 + (time.monotonic() - began) / bound_s


@pytest.mark.gate
def test_beside_local_writers_a_read_does_not_ask_the_oracle(servers, reader):
    """It does ask its own node. But only the oracle can tell it of the other server's later commit."""
    writer, turns, asked, began = servers.on(1), 60, 0, time.monotonic()
    for turn in range(1, turns + 1):
        run(writer, "UPDATE t SET n = n + 1 WHERE id = 2")
        run(servers.a, WRITE)
        [(remote,), (local,)] = run(reader, "SELECT n FROM t ORDER BY id")
        assert local == turn
        asked += remote == turn
    assert asked <= 3 * (1 + time.monotonic() - began)


# Where it crosses other features.


def test_a_stale_snapshot_never_serves_a_transaction_that_may_write(servers, reader):
    assert lags(servers, reader, "BEGIN ISOLATION LEVEL REPEATABLE READ", READ)
    run(reader, f"BEGIN ISOLATION LEVEL REPEATABLE READ; {READ}")
    assert outcome(reader, "SET TRANSACTION READ WRITE") == "25001"
    run(reader, "ROLLBACK")
    begin = "BEGIN ISOLATION LEVEL REPEATABLE READ READ WRITE"
    assert not lags(
        servers, reader, begin, "SAVEPOINT s", "SET TRANSACTION READ ONLY", READ, "RELEASE s", READ
    )


@pytest.mark.gate
def test_a_cursor_and_an_importer_keep_the_stale_snapshot(servers, reader):
    run(reader, READ)
    run(servers.a, WRITE)
    run(reader, f"BEGIN ISOLATION LEVEL REPEATABLE READ; DECLARE c CURSOR WITH HOLD FOR {READ}")
    [(name,)], seen = run(reader, "SELECT pg_export_snapshot()"), run(reader, READ)
    run(servers.on(1), WRITE)
    for importer in stale(servers.on(1)), stale(servers.c):
        run(importer, f"BEGIN ISOLATION LEVEL REPEATABLE READ; SET TRANSACTION SNAPSHOT '{name}'")
        assert run(importer, READ) == seen
        run(importer, "COMMIT")
    run(reader, "COMMIT")
    assert (run(reader, READ), run(reader, "FETCH c")) == ([(2,)], seen)


def test_parallel_workers_read_one_state(servers, reader):
    run(servers.a, "INSERT INTO t SELECT generate_series(3, 2000), 0; ANALYZE t")
    run(
        reader,
        "SET debug_parallel_query = on; SET parallel_setup_cost = 0; SET min_parallel_table_scan_size = 0",
    )
    assert "Workers Launched: 0" not in str(run(reader, "EXPLAIN ANALYZE SELECT sum(n) FROM t"))
    for _ in range(3):
        run(reader, READ)
        run(servers.a, "UPDATE t SET n = n + CASE id WHEN 1 THEN 1 ELSE -1 END WHERE id IN (1, 2000)")
        assert run(reader, "SELECT sum(n), count(*) FROM t") == [(0, 2000)]


def test_as_of_keeps_its_time(servers, reader):
    [(before,)] = run(servers.a, f"{WRITE}; COMMIT; SELECT pg_sleep(0.05); SELECT clock_timestamp()")
    time.sleep(0.05)
    run(servers.on(1), WRITE)
    run(reader, f"SET ourodb.as_of = '{before}'")
    assert run(reader, READ) == [(1,)]


def test_a_login_and_so_a_dump_have_all_earlier_commits(servers, reader, postgres_programs):
    [(name,)] = run(servers.a, "SELECT current_database()")
    for setting in "default_transaction_read_only = on", "ourodb.max_staleness = '30s'":
        run(servers.a, f"ALTER ROLE CURRENT_USER IN DATABASE {name} SET {setting}")
    run(servers.a, WRITE)
    pooled = servers.on(1)
    assert run(pooled, READ) == [(1,)]
    run(pooled, "DISCARD ALL")
    assert lags(servers, pooled, READ)
    run(reader, "SET ourodb.max_staleness = 0")
    assert not lags(servers, reader, READ)
    [(written,)] = run(servers.a, f"{WRITE} RETURNING n")
    command = [postgres_programs / "pg_dump", "--data-only", servers.urls[1]]
    assert f"\n1\t{written}\n" in subprocess.check_output(command, text=True)


def test_an_operator_may_set_the_bound_for_a_server_or_for_all(postgres_node):
    assert settings.chosen_settings("ourodb.max_staleness=1s", ()) == {"ourodb.max_staleness": "1s"}
    postgres_node.psql("ALTER SYSTEM SET ourodb.max_staleness = '2s'", "SELECT pg_reload_conf()")
    try:
        until(lambda: postgres_node.psql("SHOW ourodb.max_staleness").strip() == "2s")
    finally:
        postgres_node.psql("ALTER SYSTEM RESET ourodb.max_staleness", "SELECT pg_reload_conf()")
        until(lambda: postgres_node.psql("SHOW ourodb.max_staleness").strip() == "0")


def test_the_bound_stays_within_the_shortest_history(reader):
    [(most_ms,)] = run(reader, "SELECT max_val::int FROM pg_settings WHERE name = 'ourodb.max_staleness'")
    assert most_ms <= 1000 * limits.SEAT_HISTORY_S_MIN / 2
    assert outcome(reader, f"SET ourodb.max_staleness = {most_ms + 1}") == "22023"
