"""The statistics of tables and indexes. If this fails, a monitor calls a used index unused, or raises a false alarm."""

from __future__ import annotations

import time

import pytest
from tests.postgres.rings import postgres_ring
from tests.postgres.servers.sessions import serving_ring
from tests.postgres.tables.sessions import TIMEOUT_S, outcome, planned_rows, run

from ourodb.testing.process import until

TABLE = (
    "CREATE TABLE t (id int PRIMARY KEY, n int) WITH (autovacuum_enabled = off); CREATE INDEX by_n ON t (n)"
)


def counted(session, statement):
    """Leaders change after a restart, so it may take several tries."""
    while (result := outcome(session, statement)) == "40001":
        continue
    assert not isinstance(result, str), result
    run(session, "SELECT pg_stat_force_next_flush()")


@pytest.mark.gate("ours")
def test_counters_are_sums_and_are_reset_everywhere(anywhere):
    run(anywhere.a, TABLE)
    for number, session in enumerate(anywhere.all):
        counted(
            session,
            f"INSERT INTO t VALUES ({number}, 0); SET enable_seqscan = off; SELECT id FROM t WHERE n = 7",
        )
    shown = """SELECT n_tup_ins, i.idx_scan, i.last_idx_scan IS NOT NULL
        FROM pg_stat_user_tables JOIN pg_stat_user_indexes i USING (relid) WHERE indexrelname = 'by_n'"""
    assert anywhere.everywhere(shown) == [(3, 3, True)]
    run(anywhere.b, "SELECT pg_stat_reset_single_table_counters('by_n'::regclass)")
    assert anywhere.everywhere(shown) == [(3, 0, False)]
    run(anywhere.c, "SELECT pg_stat_reset()")
    assert anywhere.everywhere(shown) == [(0, 0, False)]


@pytest.mark.gate("ours")
def test_live_rows_count_once_whichever_server_changes_or_counts_them(anywhere):
    run(anywhere.a, TABLE)
    steps = [
        ("INSERT INTO t SELECT generate_series(1, 100)", 100),
        ("DELETE FROM t WHERE id <= 30", 70),
        ("ANALYZE t", 70),
        ("ANALYZE t", 70),
        ("VACUUM t", 70),
        ("DELETE FROM t WHERE id <= 40", 60),
        ("BEGIN; DELETE FROM t; ROLLBACK", 60),
        ("VACUUM FULL t", 60),
        ("TRUNCATE t; INSERT INTO t VALUES (1)", 1),
        ("DELETE FROM t", 0),
        ("SELECT", 0),
        ("SELECT", 0),
        ("ANALYZE t", 0),
    ]
    for number, (statement, rows) in enumerate(steps):
        counted(anywhere.all[number % 3], statement)
        assert anywhere.everywhere("SELECT n_live_tup FROM pg_stat_user_tables") == [(rows,)], statement


@pytest.mark.gate
def test_sizes_follow_the_writes_of_other_servers(servers):
    run(servers.a, TABLE)
    # As on PostgreSQL, a database's size includes the relation cache's file, which autovacuum may delete.
    sizes = """SELECT pg_relation_size('t'),
        pg_database_size(oid) - coalesce((pg_stat_file(format('base/%s/pg_internal.init', oid), true)).size, 0)
        FROM pg_database WHERE datname = current_database()"""
    [(table, database)] = run(servers.b, sizes)
    for first, last in (1, 500), (501, 5000):
        run(servers.a, f"INSERT INTO t SELECT generate_series({first}, {last})")
        before, [(table, database)] = (table, database), run(servers.b, sizes)
        assert min(table - before[0], database - before[1]) > 50 * (last - first)
    run(servers.c, "CREATE TABLE twin AS TABLE t")
    assert run(servers.b, sizes)[0][1] >= database + table


def test_counts_of_all_servers_cause_one_analysis_and_outlast_stops_and_crashes(postgres_programs, connect):
    shown = """SELECT n_live_tup, n_tup_del >= 30, n_mod_since_analyze, autoanalyze_count, i.idx_scan
        FROM pg_stat_user_tables JOIN pg_stat_user_indexes i USING (relid) WHERE indexrelname = 'by_n'"""
    search = "SET enable_seqscan = off; SELECT id FROM t WHERE n = 7"
    with serving_ring("--postgres-settings=autovacuum_naptime=1") as ring:
        sessions = [connect(ring.postgres_url(node=node)) for node in range(3)]
        counted(sessions[0], f"{TABLE}; INSERT INTO t SELECT generate_series(1, 5000)")
        counted(sessions[0], "ANALYZE t; ALTER TABLE t RESET (autovacuum_enabled)")
        for number, session in enumerate(sessions):
            counted(session, f"DELETE FROM t WHERE id % 500 = {number}")
            counted(session, search)
        # The last node to stop has no majority.
        for node in ring.nodes:
            node.stop()
        ring.make_whole()
        sessions = [connect(ring.postgres_url(node=node)) for node in range(3)]
        assert run(sessions[1], shown) == [(4970, True, 30, 0, 3)]

        # The threshold is 550, so it takes the changes of all servers, and those from before the stop.
        for number, session in enumerate(sessions, 1):
            counted(session, f"INSERT INTO t SELECT {number}0000 + generate_series(1, 180)")
        until(lambda: run(sessions[2], shown) == [(5510, True, 0, 1, 3)], seconds=TIMEOUT_S)

        counted(sessions[2], "INSERT INTO t SELECT generate_series(-199, 0)")
        until(lambda: planned_rows(sessions[0], "t") == 5710, seconds=TIMEOUT_S)
        ring.nodes[2].kill()
        ring.make_whole()
        assert run(connect(ring.postgres_url(node=2)), shown) == [(5710, True, 200, 1, 3)]


@pytest.mark.soak
def test_a_lone_server_keeps_its_counters_over_a_stop_and_those_of_a_minute_ago_over_a_crash(
    postgres_programs, connect
):
    with postgres_ring() as ring:
        run(connect(ring.postgres_url()), f"{TABLE}; CREATE TABLE dropped AS SELECT 1")
        for scans, end in enumerate([ring.nodes[0].stop, lambda: (time.sleep(60), ring.nodes[0].kill())], 1):
            run(connect(ring.postgres_url()), "DROP TABLE IF EXISTS dropped; SELECT id FROM t WHERE id = 7")
            end()
            ring.make_whole()
            assert run(connect(ring.postgres_url()), "SELECT idx_scan FROM pg_stat_user_tables") == [(scans,)]


def test_vacuum_counts_the_rows_again_after_a_reset(servers):
    a, b, c = servers.all
    run(a, "CREATE TABLE t WITH (autovacuum_enabled = off) AS SELECT generate_series(1, 50) AS id")
    counts = "SELECT n_live_tup, n_mod_since_analyze FROM pg_stat_user_tables"
    # The second VACUUM changes nothing in pg_class.
    for _ in range(2):
        run(a, "SELECT pg_stat_reset()")
        run(b, "UPDATE t SET id = id WHERE id <= 7")
        run(b, "VACUUM t")
        assert run(c, counts) == [(50, 7)]
