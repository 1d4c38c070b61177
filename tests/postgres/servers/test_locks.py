"""Table locks and advisory locks through several servers. If this fails, DDL passes a writer, or a wait never ends."""

from __future__ import annotations

from collections import deque
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.postgres.servers.sessions import ended, waiting
from tests.postgres.tables.sessions import TIMEOUT_S, begun, outcome, run

from ourodb.testing.process import until

TABLES = "CREATE TABLE t (id int PRIMARY KEY, n int); CREATE TABLE u AS SELECT 1 AS id, 0 AS n"


@pytest.mark.gate("ours-0", "ours-1", "ours-2")
@pytest.mark.parametrize("reader", range(3))
def test_ddl_waits_for_a_reader_on_any_server_and_later_readers_wait_for_it(anywhere, reader):
    run(anywhere.a, TABLES)
    first = anywhere.on(reader)
    run(first, "BEGIN; SELECT FROM t")
    change = waiting(anywhere.b, "BEGIN; ALTER TABLE t ADD x int; INSERT INTO t VALUES (1, 1, 5)")
    later = [waiting(session, "SELECT * FROM t") for session in (anywhere.a, anywhere.c, anywhere.on(1))]
    run(first, "COMMIT")
    assert ended(change) == [1]
    run(anywhere.b, "COMMIT")
    assert ended(*later) == [[(1, 1, 5)]] * 3


def test_an_index_has_the_rows_of_a_writer_that_it_has_waited_for(anywhere):
    run(anywhere.a, TABLES)
    run(anywhere.c, "BEGIN; INSERT INTO t VALUES (1, 7), (2, 7)")
    build = waiting(anywhere.a, "CREATE UNIQUE INDEX ON t (n)")
    run(anywhere.c, "COMMIT")
    assert ended(build) == ["23505"]


def test_a_concurrent_index_waits_for_writers_and_snapshots_but_lets_others_write(anywhere):
    run(anywhere.a, TABLES)
    reader = anywhere.on(2)
    run(reader, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT FROM u")
    run(anywhere.b, "BEGIN; INSERT INTO t VALUES (1, 7)")
    build = waiting(anywhere.a, "CREATE INDEX CONCURRENTLY i ON t (n)")
    run(anywhere.c, "INSERT INTO t VALUES (2, 7)")
    run(anywhere.b, "COMMIT")
    state = "SELECT indisready, indisvalid FROM pg_index WHERE indexrelid = 'i'::regclass"
    until(lambda: run(anywhere.c, state) != [(False, False)], lambda: "it isn't built", TIMEOUT_S)
    run(anywhere.c, "SELECT pg_sleep(0.5)")
    assert run(anywhere.c, state) == [(True, False)]
    run(reader, "COMMIT")
    ended(build)
    assert anywhere.everywhere("SET enable_seqscan = off; SELECT count(*) FROM t WHERE n = 7") == [(2,)]


@pytest.mark.gate("ours-LOCK t NOWAIT-55P03", "ours-SET lock_timeout = 200; LOCK t-55P03")
@pytest.mark.parametrize(
    ("attempt", "code"),
    [("LOCK t NOWAIT", "55P03"), ("SET lock_timeout = 200; LOCK t", "55P03"), ("TRUNCATE t", "57014")],
)
def test_a_broadcast_that_fails_leaves_no_lock_and_can_be_tried_again(anywhere, attempt, code):
    run(anywhere.a, TABLES)
    run(anywhere.c, "BEGIN; SELECT FROM t")
    run(anywhere.b, "BEGIN; SAVEPOINT s; SET statement_timeout = 900")
    for _ in range(2):
        assert outcome(anywhere.b, attempt) == code
        run(anywhere.b, "ROLLBACK TO s; SET statement_timeout = 900")
        assert outcome(anywhere.a, "BEGIN; LOCK t IN ACCESS SHARE MODE NOWAIT; COMMIT") == -1


@pytest.mark.parametrize(
    ("lock", "statement"),
    [
        ("LOCK t IN SHARE MODE", "VACUUM (SKIP_LOCKED, ANALYZE) t, u"),
        ("LOCK t IN SHARE MODE", "ANALYZE (SKIP_LOCKED)"),
        ("LOCK t IN SHARE MODE", "BEGIN; ANALYZE (SKIP_LOCKED) t, u; COMMIT"),
        ("SELECT FROM t", "VACUUM (SKIP_LOCKED, FULL, ANALYZE) t, u"),
    ],
)
def test_skip_locked_passes_over_a_table_that_is_locked_on_another_server(anywhere, lock, statement):
    run(anywhere.a, f"{TABLES}; INSERT INTO t VALUES (1, 1)")
    run(anywhere.c, f"BEGIN; {lock}")
    assert ended(begun(anywhere.b, statement)) == [-1]
    warnings = ['"t" --- lock not available' in each for each in anywhere.b.notices]
    assert warnings == [True] * ("t, u" in statement)
    analyzed = "SELECT DISTINCT tablename FROM pg_stats WHERE schemaname = 'public'"
    assert anywhere.everywhere(analyzed) == [("u",)]
    assert outcome(anywhere.c, "LOCK t, u NOWAIT") == -1


@pytest.mark.gate("ours")
def test_skip_locked_keeps_no_lock_on_what_it_cannot_analyze(anywhere):
    run(anywhere.a, "CREATE VIEW v AS SELECT 1")
    run(anywhere.b, "BEGIN; ANALYZE (SKIP_LOCKED) v")
    assert outcome(anywhere.c, "BEGIN; LOCK v NOWAIT") == -1


@pytest.mark.gate("ours")
def test_a_rollback_to_a_savepoint_frees_only_its_own_locks(anywhere):
    run(anywhere.a, TABLES)
    run(anywhere.a, "BEGIN; LOCK t; SAVEPOINT s; LOCK u; ROLLBACK TO s")
    assert outcome(anywhere.b, "BEGIN; LOCK u NOWAIT; COMMIT") == -1
    assert outcome(anywhere.c, "BEGIN; LOCK t IN ACCESS SHARE MODE NOWAIT") == "55P03"


@pytest.mark.gate("ours")
def test_the_locks_of_a_closed_session_end(anywhere):
    run(anywhere.a, TABLES)
    run(anywhere.a, "BEGIN; SELECT pg_advisory_lock(1); DROP TABLE u")
    read = waiting(anywhere.b, "SELECT n, pg_advisory_lock(1) FROM u")
    anywhere.a.close()
    assert ended(read) == [[(0, "")]]


@pytest.mark.gate("ours-first0-second0", "ours-first1-second1", "ours-first2-second2")
@pytest.mark.parametrize(
    ("first", "second"),
    [
        (("LOCK t", "LOCK u"), ("LOCK u", "LOCK t")),
        (("LOCK t", "LOCK u"), ("SELECT FROM u", "SELECT FROM t")),
        (("LOCK t", "SELECT FROM u"), ("LOCK u", "SELECT FROM t")),
        (("UPDATE u SET n = 1", "SELECT FROM t"), ("LOCK t", "UPDATE u SET n = 2")),
        (("SELECT FROM t", "SELECT FROM t"), ("LOCK t", "LOCK t")),
        (
            ("SELECT pg_advisory_xact_lock(1)", "UPDATE u SET n = 1"),
            ("DELETE FROM u", "SELECT pg_advisory_lock(1)"),
        ),
    ],
)
def test_one_of_two_transactions_in_a_circle_of_locks_fails(anywhere, first, second):
    run(anywhere.a, TABLES)
    sessions = anywhere.b, anywhere.c
    for session, statement in zip(sessions, first, strict=True):
        run(session, f"BEGIN; {statement}")
    waits = waiting(sessions[0], f"{second[0]}; COMMIT"), begun(sessions[1], f"{second[1]}; COMMIT")
    assert sorted(map(str, ended(*waits))) == ["-1", "40P01"]


def test_a_notification_takes_no_broadcast_but_a_built_in_schema_does(servers):
    lock_proxies = "SELECT FROM pg_stat_activity WHERE backend_type = 'OuroDB stand-in'"
    run(servers.c, "SET ourodb.local_views = on")
    until(lambda: not run(servers.c, lock_proxies))
    run(servers.a, "NOTIFY jobs")
    assert not run(servers.c, lock_proxies)
    run(servers.b, "BEGIN; CREATE TABLE t ()")
    drop = waiting(servers.a, "DROP SCHEMA public")
    assert run(servers.c, lock_proxies)
    run(servers.b, "COMMIT")
    assert ended(drop) == ["2BP01"]


@pytest.mark.gate
def test_more_lock_proxies_than_postgresql_has_workers_leave_room_for_an_applier(servers):
    run(servers.a, "CREATE TABLE gate ()")
    for number in range(9):
        run(servers.on(number % 3), "BEGIN; LOCK gate IN SHARE MODE")
    run(servers.a, TABLES)
    assert servers.everywhere("SELECT n FROM u") == [(0,)]


def test_each_server_shows_who_waits_for_a_lock(servers):
    run(servers.a, TABLES)
    run(servers.a, "BEGIN; UPDATE u SET n = 1; SELECT FROM t")
    waits = waiting(servers.b, "UPDATE u SET n = 2"), waiting(servers.c, "TRUNCATE t")
    shown = "SELECT application_name, wait_event FROM pg_stat_activity WHERE wait_event_type = 'Lock'"
    name = f"for process {servers.c.get_backend_pid() % 2**22} of node 3"
    for observer, rows in ((servers.on(0), [(name, "relation")]), (servers.on(1), [("", "transactionid")])):
        run(observer, "SET ourodb.local_views = on")
        until(lambda: run(observer, shown) == rows, lambda: str(run(observer, shown)), TIMEOUT_S)  # noqa: B023
    run(servers.a, "COMMIT")
    assert ended(*waits) == [1, -1]


@pytest.mark.gate("ours")
def test_a_broadcast_gives_way_where_postgresql_would_reorder_its_queue(anywhere):
    run(anywhere.a, TABLES)
    run(anywhere.c, "BEGIN; SELECT FROM t")
    run(anywhere.a, "BEGIN; UPDATE u SET n = 1")
    change = waiting(anywhere.b, "ALTER TABLE t ADD x int")
    update = waiting(anywhere.c, "UPDATE u SET n = 2; COMMIT")
    assert outcome(anywhere.a, "SELECT FROM t; COMMIT") == -1
    assert ended(update, change) == [-1, -1]


@pytest.mark.gate("ours-0", "ours-1", "ours-2")
@pytest.mark.parametrize("turn", range(3))
def test_a_broadcast_on_any_server_gives_way_to_a_weaker_one(anywhere, turn):
    run(anywhere.a, TABLES)
    holder, reader, changer = (anywhere.all[(turn + number) % 3] for number in range(3))
    run(holder, "BEGIN; LOCK t IN SHARE MODE")
    run(reader, "BEGIN; SELECT FROM u")
    waits = waiting(reader, "DELETE FROM t; COMMIT"), waiting(changer, "TRUNCATE u")
    assert outcome(holder, "LOCK u IN SHARE MODE; COMMIT") == -1
    assert ended(*waits) == [-1, -1]


@pytest.mark.gate("ours")
def test_a_circle_through_two_broadcasts_ends_without_a_victim(anywhere):
    run(anywhere.a, TABLES)
    run(anywhere.b, "BEGIN; SELECT FROM t")
    run(anywhere.c, "BEGIN; SELECT FROM u")
    broadcasts = waiting(anywhere.a, "TRUNCATE t"), waiting(anywhere.on(1), "TRUNCATE u")
    readers = begun(anywhere.b, "SELECT FROM u; COMMIT"), begun(anywhere.c, "SELECT FROM t; COMMIT")
    assert ended(*broadcasts, *readers) == [-1] * 4


@pytest.mark.gate("ours-LOCK u", "ours-SELECT pg_advisory_xact_lock(7)")
@pytest.mark.parametrize("lock", ["LOCK u", "SELECT pg_advisory_xact_lock(7)"])
def test_requests_for_one_lock_queue_and_each_holder_sees_the_last(anywhere, lock):
    run(anywhere.a, TABLES)

    def count(number):
        session = anywhere.on(number % 3)
        for _ in range(8):
            [(n,)] = run(session, f"BEGIN; {lock}; SELECT n FROM u")
            run(session, f"UPDATE u SET n = {n + 1}; COMMIT")

    with ThreadPoolExecutor(6) as pool:
        list(pool.map(count, range(6)))
    assert anywhere.everywhere("SELECT n FROM u") == [(48,)]


@pytest.mark.gate(
    "ours--1, 2-SELECT pg_advisory_unlock({})",
    "ours--1, 2-SELECT pg_advisory_unlock_all()",
    "ours--1, 2-DISCARD ALL",
)
@pytest.mark.parametrize(
    "release", ["SELECT pg_advisory_unlock({})", "SELECT pg_advisory_unlock_all()", "DISCARD ALL"]
)
@pytest.mark.parametrize("key", ["-5000000000", "-1, 2"])
def test_an_advisory_lock_is_free_elsewhere_once_its_release_has_returned(anywhere, release, key):
    for holder, other in zip(anywhere.all, anywhere.all[1:] + anywhere.all[:1], strict=True):
        assert run(holder, f"SELECT pg_try_advisory_lock({key})") == [(True,)]
        tries = f"SELECT pg_try_advisory_xact_lock({key}), pg_try_advisory_xact_lock_shared({key})"
        assert run(other, tries) == [(False, False)]
        run(holder, release.format(key))


def test_shared_advisory_locks_keep_only_an_exclusive_one_out(anywhere):
    assert anywhere.everywhere("SELECT pg_try_advisory_lock_shared(1)") == [(True,)]
    run(anywhere.a, "SELECT pg_advisory_unlock_all()")
    assert run(anywhere.a, "SELECT pg_try_advisory_lock(1)") == [(False,)]


def test_lock_timeout_spares_a_free_lock(anywhere):
    run(anywhere.a, TABLES)
    run(anywhere.b, "SET lock_timeout = 1")
    for statement in ("BEGIN; LOCK t; COMMIT", "SELECT pg_advisory_lock(1)", "TRUNCATE t, u", "ANALYZE t"):
        run(anywhere.b, statement)


@pytest.mark.parametrize("reader", range(3))
def test_an_upgrade_passes_the_ddl_that_waits_for_it(anywhere, reader):
    run(anywhere.a, TABLES)
    first = anywhere.on(reader)
    run(first, "BEGIN; SELECT FROM t")
    change = waiting(anywhere.b, "ALTER TABLE t ADD x int")
    assert outcome(first, "LOCK t IN SHARE MODE; LOCK t; COMMIT") == -1
    assert ended(change) == [-1]


def test_a_concurrent_index_keeps_its_table_while_it_waits_for_a_snapshot(anywhere):
    run(anywhere.a, TABLES)
    run(anywhere.c, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT FROM u")
    build = waiting(anywhere.a, "CREATE INDEX CONCURRENTLY ON t (n)")
    waits = f"SELECT {anywhere.c.get_backend_pid()} = ANY (pg_blocking_pids({anywhere.a.get_backend_pid()}))"
    until(lambda: run(anywhere.b, waits) == [(True,)], lambda: "it doesn't wait", TIMEOUT_S)
    assert outcome(anywhere.b, "BEGIN; LOCK t IN SHARE MODE NOWAIT") == "55P03"
    run(anywhere.c, "COMMIT")
    assert ended(build) == [-1]


PARTITIONS = (
    "CREATE SCHEMA s; CREATE TABLE s.p (id serial PRIMARY KEY, note text) PARTITION BY LIST (id);"
    + ";".join(f"CREATE TABLE s.p{n} PARTITION OF s.p FOR VALUES IN ({n})" for n in range(6))
)


def test_a_statements_locks_travel_together_and_hold_everywhere(servers):
    run(servers.a, f"{PARTITIONS}; SET client_min_messages = debug1")
    for statement in (
        "LOCK s.p",
        "TRUNCATE s.p RESTART IDENTITY CASCADE",
        "TRUNCATE s.p0, s.p1, s.p2, s.p5",
        "ALTER TABLE s.p ADD n int",
        "CREATE INDEX ON s.p (note)",
        "DROP TABLE s.p",
        "DROP SCHEMA s CASCADE",
    ):
        servers.a.notices = deque()
        run(servers.a, f"BEGIN; {statement}")
        assert 1 <= sum("a lock broadcast takes" in each for each in servers.a.notices) <= 3, statement
        assert outcome(servers.b, "DO 'BEGIN LOCK s.p5 IN ROW EXCLUSIVE MODE NOWAIT; END'") == "55P03"
        run(servers.a, "ROLLBACK")


def test_a_statement_that_waits_for_one_table_holds_none_of_the_later_ones(anywhere):
    run(anywhere.a, PARTITIONS)
    run(anywhere.c, "BEGIN; SELECT FROM s.p2")
    truncate = waiting(anywhere.b, "TRUNCATE s.p")
    assert outcome(anywhere.c, "SELECT FROM s.p5; LOCK s.p4; COMMIT") == -1
    assert ended(truncate) == [-1]
