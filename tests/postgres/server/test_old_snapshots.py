"""Snapshots that outlast the history. If this fails, a long dump gets 72000, or an idle session fills disks."""

from __future__ import annotations

import io
from contextlib import closing

import psycopg2
import pytest
from psycopg2.extras import LogicalReplicationConnection
from rich.console import Console
from tests.harness.clocks import Clocks
from tests.postgres.rings import postgres_ring
from tests.postgres.tables.sessions import TIMEOUT_S, outcome, run

from ourodb.base import limits
from ourodb.cli.status import rendered
from ourodb.testing.process import until
from ourodb.testing.ring import RingNode

BEGIN = "BEGIN ISOLATION LEVEL REPEATABLE READ"
AHEAD_S = 3 * 3_600


@pytest.fixture
def clocks(tmp_path):
    return Clocks(tmp_path)


@pytest.fixture
def ring(postgres_programs, clocks, monkeypatch):
    environment, start = clocks.environment(1), RingNode.launch

    def launch(node):
        with monkeypatch.context() as patch:
            for name, value in environment.items():
                patch.setenv(name, value)
            start(node)

    monkeypatch.setattr(RingNode, "launch", launch)
    with postgres_ring() as ring:
        ring.let_all_serve()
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
