"""Advisory locks through several servers. If this fails, they behave unlike those of one PostgreSQL."""

from __future__ import annotations

import random

import pytest
from tests.postgres.servers.sessions import ended, stopped_applier, waiting
from tests.postgres.tables.sessions import TIMEOUT_S, begun, outcome, run

from ourodb.base import limits
from ourodb.testing.process import until

LOCKS = """SELECT pid, mode, granted, pg_blocking_pids(pid), wait_event FROM pg_locks JOIN pg_stat_activity USING (pid)
    WHERE locktype = 'advisory' AND datname = current_database() ORDER BY waitstart NULLS FIRST"""


def queued(servers, session, statement):
    """Start a statement, and return its future outcome once it is in a lock's queue."""
    question = f"SELECT FROM pg_locks WHERE NOT granted AND pid = {session.get_backend_pid()}"
    future, observer = begun(session, statement), servers.on(0)
    until(lambda: run(observer, question), lambda: "it doesn't wait", TIMEOUT_S)
    return future


@pytest.mark.gate
def test_random_tries_and_releases_have_postgresqls_results(servers, plain_url, connect):
    chance, pairs = random.Random(1), [(each, connect(plain_url)) for each in servers.all]
    ends = ["BEGIN; SAVEPOINT s", "BEGIN", "ROLLBACK TO s", "COMMIT", "ROLLBACK", "DISCARD ALL"]
    for step in range(400):
        name = chance.choice(["try_advisory_lock", "try_advisory_xact_lock", *["advisory_unlock"] * 2])
        statement = f"SELECT pg_{name}{chance.choice(['', '_shared'])}({chance.choice(['1', '0, 1'])})"
        if chance.random() < 0.3:
            statement = chance.choice([*ends, "SELECT pg_advisory_unlock_all()"])
        ours, plain = chance.choice(pairs)
        assert outcome(ours, statement) == outcome(plain, statement), (step, statement)


@pytest.mark.gate
def test_more_sessions_hold_locks_than_there_are_lock_proxies_and_ddl_goes_on(servers):
    run(servers.a, "CREATE TABLE t (id int PRIMARY KEY)")
    for key in range(limits.LOCK_PROXIES_MAX + 1):
        assert run(servers.on(key % 3), f"SELECT pg_try_advisory_lock({key})") == [(True,)]
    run(servers.a, "ALTER TABLE t ADD n int")
    assert servers.everywhere(f"SELECT pg_try_advisory_lock_shared({key})") == [(False,)]


@pytest.mark.gate
def test_a_transactions_end_frees_more_locks_than_one_request_holds(servers):
    take = "SELECT bool_and(pg_try_advisory_xact_lock(n)) FROM generate_series(1, 520) n"
    assert run(servers.a, take) == run(servers.b, take) == [(True,)]


def test_the_views_show_holder_and_waiters_in_their_order(anywhere):
    a, b, c = (each.get_backend_pid() for each in anywhere.all)
    run(anywhere.a, "SELECT pg_advisory_lock_shared(1)")
    first = queued(anywhere, anywhere.b, "SELECT pg_advisory_xact_lock(1)")
    second = queued(anywhere, anywhere.c, "SELECT pg_advisory_xact_lock_shared(1)")
    observer = anywhere.on(2)
    shown = [
        (a, "ShareLock", True, [], "ClientRead"),
        (b, "ExclusiveLock", False, [a], "advisory"),
        (c, "ShareLock", False, [b], "advisory"),
    ]
    until(lambda: run(observer, LOCKS) == shown, lambda: str(run(observer, LOCKS)), TIMEOUT_S)
    own = "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND mode = 'ShareLock' AND NOT granted"
    assert run(observer, f"SET LOCAL ourodb.local_views = on; {own}") == [(1,)]
    assert run(anywhere.a, "SELECT pg_try_advisory_xact_lock(1)") == [(True,)]
    anywhere.b.cancel()
    assert ended(first, second) == ["57014", [("",)]]
    assert [row[0] for row in run(observer, LOCKS)] == [a]


@pytest.mark.gate("ours")
def test_the_second_of_two_upgrades_fails(anywhere):
    for session in anywhere.b, anywhere.c:
        run(session, "BEGIN; SELECT pg_advisory_xact_lock_shared(1)")
    first = queued(anywhere, anywhere.b, "SELECT pg_advisory_xact_lock(1)")
    assert outcome(anywhere.c, "SELECT pg_advisory_xact_lock(1)") == "40P01"
    assert ended(first) == [[("",)]]


@pytest.mark.gate("ours")
def test_a_shared_lock_passes_its_queue_to_avoid_a_deadlock(anywhere):
    run(anywhere.a, "BEGIN; SELECT pg_advisory_xact_lock_shared(1)")
    run(anywhere.c, "BEGIN; SELECT pg_advisory_xact_lock(2)")
    waits = (
        queued(anywhere, anywhere.b, "BEGIN; SELECT pg_advisory_xact_lock(1); COMMIT"),
        begun(anywhere.a, "SELECT pg_advisory_xact_lock(2); COMMIT"),
        begun(anywhere.c, "SELECT pg_advisory_xact_lock_shared(1); COMMIT"),
    )
    assert ended(*waits) == [-1] * 3


@pytest.mark.parametrize(
    ("server", "held", "wanted"),
    [(1, "DELETE FROM t", "DELETE FROM t"), (1, "LOCK t", "TABLE t"), (2, "TABLE t", "LOCK t")],
)
def test_a_deadlock_with_another_kind_of_lock_has_one_victim(servers, server, held, wanted):
    run(servers.a, "CREATE TABLE t AS SELECT 1 AS n")
    other = servers.on(server)
    run(servers.b, "BEGIN; SELECT pg_advisory_xact_lock_shared(1)")
    run(other, f"BEGIN; {held}")
    waits = waiting(other, "SELECT pg_advisory_lock(1); COMMIT"), begun(servers.b, f"{wanted}; COMMIT")
    assert sorted(map(str, ended(*waits))) == ["-1", "40P01"]


def test_a_wait_that_times_out_in_a_savepoint_leaves_nothing(anywhere):
    run(anywhere.a, "SELECT pg_advisory_lock(1)")
    run(anywhere.b, "BEGIN; SET lock_timeout = 1; SAVEPOINT s")
    for _ in range(2):
        assert outcome(anywhere.b, "SELECT pg_advisory_lock(1)") == "55P03"
        run(anywhere.b, "ROLLBACK TO s")
    run(anywhere.a, "SELECT pg_advisory_unlock(1)")
    assert ended(begun(anywhere.c, "SELECT pg_advisory_lock(1)")) == [[("",)]]


def test_a_function_sees_the_commit_of_its_locks_last_holder(anywhere):
    run(anywhere.a, "CREATE TABLE t AS SELECT 0 AS n")
    count = """DO 'DECLARE seen int; BEGIN FOR i IN 1..10 LOOP
        WHILE NOT pg_try_advisory_xact_lock(1) LOOP PERFORM pg_sleep(0.005) FROM t; END LOOP;
        SELECT n INTO seen FROM t; UPDATE t SET n = seen + 1; COMMIT; END LOOP; END'"""
    assert ended(*(begun(session, count) for session in anywhere.all)) == [-1] * 3
    assert run(anywhere.a, "TABLE t") == [(30,)]


def test_a_release_does_not_wait_for_a_timestamp(servers):
    """The holder's server can't use a new timestamp before it has applied the ANALYZE."""
    run(servers.b, "CREATE TABLE t AS SELECT 1 AS n; SELECT pg_advisory_lock(1)")
    with stopped_applier(servers.on(1)):
        analysis = begun(servers.a, "ANALYZE t")
        until(lambda: run(servers.c, "SELECT FROM pg_stats WHERE tablename = 't'"))
        release = begun(servers.b, "SELECT pg_advisory_unlock(1)")
        assert ended(begun(servers.c, "SELECT pg_advisory_lock(1)")) == [[("",)]]
    assert ended(release, analysis)[0] == [(True,)]
