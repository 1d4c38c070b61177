"""Snapshots that outlast the history. If this fails, a long dump gets 72000, or an idle session fills disks."""

from __future__ import annotations

import io
import subprocess
from contextlib import closing
from time import sleep

import psycopg2
import pytest
from psycopg2.extras import LogicalReplicationConnection
from rich.console import Console
from tests.harness.clocks import Clocks
from tests.postgres.rings import postgres_ring
from tests.postgres.servers.sessions import serving_ring
from tests.postgres.tables.sessions import TIMEOUT_S, begun, outcome, run

from ourodb.base import limits
from ourodb.cli.status import rendered
from ourodb.testing.process import until

BEGIN = "BEGIN ISOLATION LEVEL REPEATABLE READ"
AHEAD_S = 3 * 3_600


@pytest.fixture
def clocks(tmp_path):
    return Clocks(tmp_path)


@pytest.fixture
def ring(postgres_programs, clocks, monkeypatch):
    clocks.give_to_nodes(monkeypatch, lets_time_pass=True)
    with postgres_ring() as ring:
        yield ring


def await_holders(ring, *sessions):
    def holders():
        return [one["pid"] for one in ring.nodes[0].status()["postgres"]["history_holders"]]

    until(
        lambda: holders() == [each.get_backend_pid() for each in sessions], lambda: str(holders()), TIMEOUT_S
    )


def test_each_kind_of_snapshot_holds_the_history_in_turn_up_to_the_bound(ring, clocks, connect):
    url = ring.postgres_url()
    writer, idle, exporter, importer, fetcher, past, forgotten = sessions = [connect(url) for _ in range(7)]
    for session in sessions:
        run(session, "SET ourodb.use_cache = off; SET application_name = 'report'")
    run(writer, "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 1), (2, 2)")
    run(writer, "CREATE TABLE rewritten AS TABLE t")
    rows = run(idle, "BEGIN; TABLE t")
    with closing(psycopg2.connect(url, connection_factory=LogicalReplicationConnection)) as sender:
        [(_, _, of_slot, _)] = run(sender, "CREATE_REPLICATION_SLOT s LOGICAL pgoutput")
        [(name,)] = run(exporter, f"{BEGIN}; SELECT pg_export_snapshot()")
        [(time,)] = run(writer, "SELECT now()")
        run(fetcher, "BEGIN; DECLARE c CURSOR FOR TABLE t")
        run(forgotten, f"{BEGIN}; SELECT 1")
        run(past, f"SET ourodb.as_of = '{time}'")
        run(past, "BEGIN; TABLE t")
        for table in ("t", "rewritten"):
            run(writer, f"DELETE FROM {table} WHERE id = 1; UPDATE {table} SET n = 5")
        run(writer, "VACUUM FULL rewritten")
        clocks.set(1, AHEAD_S)
        await_holders(ring, sender)
        assert run(importer, f"{BEGIN}; SET TRANSACTION SNAPSHOT '{of_slot}'; TABLE t") == rows
    await_holders(ring, importer)
    run(importer, f"COMMIT; {BEGIN}; SET TRANSACTION SNAPSHOT '{name}'")
    run(exporter, "COMMIT")
    for session, query in [(importer, "TABLE rewritten"), (past, "TABLE t"), (fetcher, "FETCH ALL c")]:
        await_holders(ring, session)
        assert run(session, query) == rows
        run(session, "COMMIT")
    await_holders(ring, forgotten)
    Console(file=(text := io.StringIO()), width=200).print(rendered(ring.nodes[0].status(), 200))
    names = "user postgres, database postgres, application report"
    assert (
        f"Session {forgotten.get_backend_pid()} on node 1 ({names}) holds the history back" in text.getvalue()
    )
    clocks.set(1, AHEAD_S + limits.SNAPSHOT_HOLD_S_MAX)
    await_holders(ring)
    until(lambda: outcome(forgotten, "TABLE t") == "72000", seconds=TIMEOUT_S)
    assert run(idle, "TABLE t") == [(2, 5)]


@pytest.mark.soak
@pytest.mark.timeout(1200)
def test_statements_last_five_histories_under_writes_and_a_restart(postgres_programs, connect):
    with serving_ring() as ring:
        ring.session.execute('ALTER KEYSPACE "system-postgres" WITH history_seconds = 60')
        urls = [ring.postgres_url(node=node) for node in range(2)]
        writer = connect(urls[0])
        run(
            writer,
            """CREATE TABLE t (id int PRIMARY KEY, n int, pad text);
            INSERT INTO t SELECT i, 1, repeat('x', 500) FROM generate_series(1, 30000) i;
            CREATE FUNCTION slow(id int) RETURNS int IMMUTABLE LANGUAGE plpgsql
                AS 'BEGIN IF id = 5 THEN PERFORM pg_advisory_xact_lock_shared(1); END IF; RETURN id; END';
            ALTER DATABASE postgres SET ourodb.use_cache = off; SELECT pg_advisory_lock(1)""",
        )
        [(time,)] = run(writer, "SELECT now()")
        with subprocess.Popen([postgres_programs / "pg_dump", urls[1]], stdout=subprocess.PIPE) as dump:
            dumped = dump.stdout.read(100_000)
            copy = begun(connect(urls[0]), "CREATE TABLE sums AS SELECT sum(n), max(slow(id)) FROM t")
            build = begun(connect(urls[1]), "CREATE INDEX CONCURRENTLY ON t (slow(id))")
            for turn in range(30):
                sleep(10)
                run(
                    writer,
                    f"UPDATE t SET n = 9 WHERE id = {29_000 + turn}; DELETE FROM t WHERE id = {28_000 + turn}",
                )
                if turn == 12:
                    ring.nodes[2].stop()
                    ring.nodes[2].start()
            assert len(ring.nodes[2].status()["postgres"]["history_holders"]) == 2
            run(writer, "SELECT pg_advisory_unlock(1)")
            assert (dumped + dump.stdout.read()).count(b"\t1\tx") == 30_000
        assert (dump.returncode, copy.result(), build.result()) == (0, 1, -1)
        assert run(writer, "TABLE sums") == [(30_000, 30_000)]
        await_holders(ring)
        run(writer, f"SET ourodb.as_of = '{time}'")
        until(lambda: outcome(writer, "TABLE t LIMIT 1") == "72000", seconds=300, pause_s=30)
