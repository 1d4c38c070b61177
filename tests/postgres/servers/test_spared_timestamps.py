"""Statements that take no timestamp. If this fails, they cost a round trip more, or show rows of the wrong time."""

from __future__ import annotations

import time
from concurrent.futures import wait

import pytest
from tests.postgres.servers.sessions import ended, stopped_applier, waiting
from tests.postgres.tables.sessions import begun, run

from ourodb.testing.process import until

TABLE = "CREATE TABLE t (id int PRIMARY KEY, n int, body text); INSERT INTO t VALUES (1, 0, '')"
LONG = "(SELECT string_agg(md5({} || '.' || i), '') FROM generate_series(1, 300) i)"
UPDATE = "UPDATE t SET n = n + 1 WHERE id = 1"


def requests(session, statement: str) -> int:
    return run(session, f"EXPLAIN (ANALYZE, FORMAT JSON) {statement}")[0][0][0]["Store Requests"]


def test_a_row_that_another_server_has_just_written_costs_only_its_lock(servers):
    """Chores change the catalog's head and the era now and then, and a statement after a pause takes its moment."""
    run(servers.a, TABLE)
    counts = [requests(servers.all[turn % 3], UPDATE) for turn in range(60)]
    assert counts.count(1) > len(counts) / 2
    assert servers.everywhere("SELECT n FROM t") == [(60,)]


@pytest.mark.gate
def test_own_rows_cost_no_request(servers):
    """A statement confirms its server's seat again after each 100 ms (``moments.c``), as when the machine pauses it."""
    run(servers.a, f"{TABLE}; CREATE TABLE children (parent int REFERENCES t)")
    run(servers.b, f"BEGIN; {UPDATE}; INSERT INTO t VALUES (2); INSERT INTO children VALUES (1), (2)")
    statements = (UPDATE, "SELECT FROM t WHERE id = 2 FOR UPDATE", "INSERT INTO children VALUES (2)")
    for statement in statements * 5:
        began = time.monotonic()
        assert requests(servers.b, statement) <= (time.monotonic() - began) // 0.1
    run(servers.b, "COMMIT")
    assert servers.everywhere("SELECT sum(n), (SELECT count(*) FROM children) FROM t") == [(6, 7)]


@pytest.mark.gate("ours")
def test_a_statement_that_waits_for_a_stronger_lock_on_its_own_row_keeps_its_moment(anywhere):
    run(
        anywhere.a,
        f"""{TABLE}; CREATE TABLE log (n int);
        CREATE FUNCTION tell() RETURNS trigger STABLE LANGUAGE plpgsql AS $$
            BEGIN RAISE NOTICE 'sees %', (SELECT count(*) FROM log); RETURN OLD; END $$;
        CREATE TRIGGER told BEFORE DELETE ON t FOR EACH ROW EXECUTE FUNCTION tell()""",
    )
    run(anywhere.a, f"BEGIN; {UPDATE}")
    run(anywhere.b, "BEGIN; SELECT FROM t WHERE id = 1 FOR KEY SHARE; INSERT INTO log VALUES (1)")
    deletion = waiting(anywhere.a, "DELETE FROM t WHERE id = 1")
    run(anywhere.b, "COMMIT")
    ended(deletion)
    assert anywhere.a.notices[-1] == "NOTICE:  sees 0\n"


@pytest.mark.gate("ours-UPDATE", "ours-KEY SHARE")
@pytest.mark.parametrize("mode", ["UPDATE", "KEY SHARE"])
def test_a_lock_brings_the_long_value_that_another_server_has_just_written(anywhere, mode):
    run(anywhere.a, TABLE)
    for turn in range(12):
        writer, locker = anywhere.all[turn % 3], anywhere.all[(turn + 1) % 3]
        run(writer, f"UPDATE t SET body = {LONG.format(turn)} WHERE id = 1")
        [(body,)] = run(locker, f"SELECT body FROM t WHERE id = 1 FOR {mode}")
        assert run(writer, f"SELECT {LONG.format(turn)}") == [(body,)]


def test_a_lock_shows_no_row_before_its_server_has_the_writers_catalog(servers):
    run(servers.a, TABLE)
    run(servers.c, f"BEGIN; {UPDATE}")
    locking = waiting(servers.b, "SELECT n FROM t WHERE id = 1 FOR UPDATE")
    with stopped_applier(servers.on(1)):
        ddl, observer = begun(servers.a, "CREATE TABLE entry ()"), servers.on(2)
        until(lambda: run(observer, "SELECT FROM pg_class WHERE relname = 'entry'"))
        run(servers.c, "COMMIT")
        assert not wait([locking], 0.3).done
    assert ended(locking, ddl)[0] == [(1,)]
