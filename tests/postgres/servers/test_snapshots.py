"""Snapshots that one server exports and another imports. If this fails, pg_dump --jobs fails, or mixes two times."""

from __future__ import annotations

import pytest
from psycopg2.extensions import make_dsn
from tests.postgres.tables.sessions import outcome, run

BEGIN = "BEGIN ISOLATION LEVEL REPEATABLE READ"


def imported(session, name, query="SELECT 1", begin=BEGIN):
    result = outcome(session, f"{begin}; SET TRANSACTION SNAPSHOT '{name}'; {query}")
    run(session, "ROLLBACK")
    return result


@pytest.mark.gate("ours")
def test_every_server_reads_the_exporters_rows(anywhere):
    run(anywhere.a, "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 1), (2, 2)")
    [(name,)] = run(anywhere.on(1), f"{BEGIN}; SELECT pg_export_snapshot()")
    run(anywhere.c, "DELETE FROM t WHERE id = 1; UPDATE t SET n = 5; INSERT INTO t VALUES (3, 3)")
    run(anywhere.c, "CREATE INDEX ON t (n)")
    query = "SET enable_seqscan = off; SELECT n FROM t WHERE n > 0 ORDER BY n"
    assert anywhere.everywhere(query) == [(3,), (5,)]
    assert [imported(session, name, query) for session in anywhere.all] == [[(1,), (2,)]] * 3
    [(again,)] = run(anywhere.a, f"{BEGIN}; SET TRANSACTION SNAPSHOT '{name}'; SELECT pg_export_snapshot()")
    assert imported(anywhere.c, again, query) == [(1,), (2,)]


def test_an_import_has_postgresqls_conditions(anywhere, connect):
    [(name,)] = run(anywhere.b, f"{BEGIN}; SELECT pg_export_snapshot()")
    assert imported(anywhere.a, name, begin="BEGIN") == "0A000"
    assert imported(anywhere.a, name, begin="BEGIN ISOLATION LEVEL SERIALIZABLE") == "0A000"
    assert imported(anywhere.a, name, begin=f"{BEGIN}; SELECT 1") == "25001"
    assert imported(connect(make_dsn(anywhere.urls[0], dbname="postgres")), name) == "0A000"
    assert imported(anywhere.a, f"{name}/x") == "22023"
    assert imported(anywhere.a, f"7F{name[2:]}") == "42704"
    run(anywhere.b, "COMMIT")
    assert imported(anywhere.a, name) == "42704"


def test_another_server_shows_no_catalog_of_a_later_time(servers):
    tables = "SELECT tablename FROM pg_tables WHERE schemaname = 'public'"
    run(servers.a, "CREATE TABLE early AS SELECT 1 AS n")
    [(name,)] = run(servers.b, f"{BEGIN}; SELECT pg_export_snapshot()")
    run(servers.a, "ANALYZE early")
    run(servers.c, f"{BEGIN}; SET TRANSACTION SNAPSHOT '{name}'")
    run(servers.a, "CREATE TABLE late ()")
    assert run(servers.c, tables) == [("early",)]
    assert (imported(servers.a, name, tables), imported(servers.a, name, "TABLE early")) == ("40001", [(1,)])


@pytest.mark.gate
def test_another_server_shows_no_large_object_of_a_later_time(servers):
    read = "SELECT encode(lo_get(77), 'escape')"
    run(servers.a, "SELECT lo_from_bytea(77, 'old')")
    [(name,)] = run(servers.b, f"{BEGIN}; SELECT pg_export_snapshot()")
    run(servers.c, f"{BEGIN}; SET TRANSACTION SNAPSHOT '{name}'")
    run(servers.a, "SELECT lo_put(77, 0, 'new')")
    assert (
        run(servers.c, read)
        == imported(servers.on(1), name, read)
        == imported(servers.a, name, read)
        == [("old",)]
    )
