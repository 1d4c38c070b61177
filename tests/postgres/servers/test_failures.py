"""Servers that end, pause and join. If this fails, a fault closes others' sessions, or leaves its locks."""

from __future__ import annotations

import json
from concurrent.futures import wait

import psycopg2
import pytest
from tests.backup.commands import ouro_here
from tests.postgres.rings import counted_by, postgres_ring
from tests.postgres.servers.sessions import Servers, ended, retried, schema_of, waiting
from tests.postgres.tables.sessions import TIMEOUT_S, begun, outcome, run

from ourodb.testing.process import until

TABLES = "CREATE TABLE t (id serial PRIMARY KEY, n int); INSERT INTO t (n) VALUES (0); CREATE TABLE u (n int)"


@pytest.mark.gate
@pytest.mark.parametrize("fault", ["kill", "pause"])
def test_a_servers_end_frees_its_locks_and_closes_only_listeners_elsewhere(servers, all_serving, fault):
    run(servers.a, TABLES)
    listener, observer = servers.on(2), servers.on(0)
    run(listener, "LISTEN jobs")
    run(servers.b, "BEGIN; UPDATE t SET n = 1; DROP TABLE u; SELECT pg_advisory_lock(1)")
    waits = waiting(servers.a, "SELECT count(*) FROM u"), waiting(servers.c, "SELECT pg_advisory_lock(1)")
    getattr(all_serving.nodes[1], fault)()
    shown = {pid for (pid,) in retried(observer, "SELECT pid FROM pg_stat_activity")}
    assert [session.get_backend_pid() in shown for session in servers.all] == [True, False, True]
    assert ended(*waits) == [[(0,)], [("",)]]
    assert retried(servers.c, "UPDATE t SET n = n + 2 RETURNING n") == [(2,)]
    retried(servers.a, "ALTER TABLE t ADD x int DEFAULT 5")
    with pytest.raises(psycopg2.OperationalError):
        run(listener, "SELECT pg_sleep(60)")
    all_serving.make_whole()
    with pytest.raises(psycopg2.Error):
        run(servers.b, "COMMIT")
    assert run(servers.on(1), "SELECT n, x FROM t") == [(2, 5)]


def test_a_server_that_has_lost_its_node_confirms_no_advisory_lock(servers, all_serving):
    """Its statement reads no table. The lock of another server stays, wherever the lock manager was."""
    run(servers.a, "SELECT pg_advisory_lock(1)")
    run(servers.b, "SELECT pg_advisory_lock_shared(2)")
    all_serving.nodes[0].pause()
    check = begun(servers.a, "SELECT 1")
    retried(servers.c, "SELECT pg_advisory_lock(1)")
    assert retried(servers.c, "SELECT pg_try_advisory_lock(2)") == [(False,)]
    all_serving.make_whole()
    assert check.exception(TIMEOUT_S) or check.result() != [(1,)]


def test_a_new_server_has_the_locks_and_the_ddl_of_the_others(servers, all_serving, postgres_programs):
    run(servers.a, TABLES)
    all_serving.nodes[2].stop()
    run(servers.a, "BEGIN; ALTER TABLE u ADD x int; SELECT pg_advisory_xact_lock(1)")
    all_serving.nodes[2].launch()
    all_serving.nodes[2].wait_until_ready()
    count = 0
    while len(all_serving.nodes[0].status("/servers")["serving"]) < 3:
        count += 1
        retried(servers.b, f"CREATE TABLE made_{count} AS SELECT {count} AS n")
    joiner = servers.on(2)
    assert run(joiner, f"SELECT n, pg_try_advisory_lock(1) FROM made_{count}") == [(count, False)]
    read = waiting(joiner, "SELECT x FROM u")
    committed = outcome(servers.a, "COMMIT")
    assert ended(read) == [[] if committed == -1 else "42703"]
    assert schema_of(postgres_programs, servers.urls[2]) == schema_of(postgres_programs, servers.urls[0])


def test_transactions_outlast_the_clean_stop_of_their_rows_leader(servers, all_serving):
    def last_ranges_leader():
        ranges = all_serving.nodes[0].status("/ranges")["ranges"]
        return [each["leader"] for each in ranges if each["keyspace"] == "system-postgres"][-1]

    run(servers.a, TABLES + "; INSERT INTO t (n) VALUES (0), (0)")
    leader = until(last_ranges_leader) - 1
    first, second = (node for node in range(3) if node != leader)
    holders = [servers.on(node) for node in (first, second, first)]
    for row, level in enumerate(["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"]):
        run(holders[row], f"BEGIN ISOLATION LEVEL {level}; UPDATE t SET n = n + 1 WHERE id = {row + 1}")
    waiter = waiting(servers.on(second), "UPDATE t SET n = n + 10 WHERE id = 1 RETURNING n")
    assert all_serving.nodes[leader].stop() == 0
    for holder in reversed(holders):
        run(holder, "INSERT INTO t (n) VALUES (2); COMMIT")
    assert ended(waiter) == [[(11,)]]
    assert run(holders[0], "SELECT array_agg(n ORDER BY id) FROM t") == [([11, 1, 1, 2, 2, 2],)]
    all_serving.make_whole()


def test_a_lost_lock_has_its_cause_in_the_error_the_metrics_and_the_log(servers, all_serving):
    run(servers.a, TABLES)
    ranges = all_serving.nodes[0].status("/ranges")["ranges"]
    leader = [each["leader"] for each in ranges if each["keyspace"] == "system-postgres"][-1] - 1
    node, holder = all_serving.nodes[leader - 1], servers.all[leader - 1]
    counter = 'postgres_failures{cause="leader_changed"}'
    before = counted_by(node, counter)
    run(holder, "BEGIN; UPDATE t SET n = 1")
    all_serving.nodes[leader].kill()
    with pytest.raises(psycopg2.errors.SerializationFailure, match="lost a lock") as failure:
        run(holder, "COMMIT")
    assert "was elected to lead range" in failure.value.diag.message_detail
    assert counted_by(node, counter) > before
    assert "cause=leader_changed" in node.log
    all_serving.make_whole()


@pytest.mark.gate("its node-0.05")
@pytest.mark.parametrize("delay_s", [0, 0.05, 0.5])
@pytest.mark.parametrize("victim", [0, 1], ids=["its node", "another node"])
def test_a_kill_during_a_large_commit_leaves_all_rows_or_none(servers, all_serving, victim, delay_s):
    run(servers.a, f"{TABLES}; INSERT INTO t (n) SELECT 0 FROM generate_series(2, 5000)")
    run(servers.a, "SET ourodb.escalation_keys = 200; BEGIN; UPDATE t SET n = 1")
    commit = begun(servers.a, "COMMIT")
    wait([commit], delay_s)
    all_serving.nodes[victim].kill()
    is_acknowledged = commit.exception(TIMEOUT_S) is None and not isinstance(commit.result(), str)
    all_serving.make_whole()
    found = retried(servers.on(2), "SELECT n, count(*) FROM t GROUP BY n")
    assert found == [(1, 5000)] or (found == [(0, 5000)] and not is_acknowledged)


def test_a_lock_proxy_that_is_ended_takes_its_server_along(servers, all_serving):
    def crashes():
        return sum(one["crashes"] for one in all_serving.nodes[1].status()["postgres"]["candidates"])

    before = crashes()
    run(servers.a, TABLES)
    run(servers.a, "BEGIN; LOCK u")
    holders = "pg_locks WHERE relation = 'u'::regclass AND granted"
    writer = waiting(servers.b, "INSERT INTO u VALUES (1)")
    operator = servers.on(1)
    run(operator, "SET ourodb.local_views = on")
    with pytest.raises(psycopg2.Error):
        run(operator, f"SELECT pg_terminate_backend(pid) FROM {holders}; SELECT pg_sleep(60)")
    assert isinstance(writer.exception(TIMEOUT_S), psycopg2.Error)
    assert run(servers.a, "SELECT count(*) FROM u") == [(0,)]
    until(lambda: crashes() > before)


def test_an_operator_sees_all_servers_and_restarts_them(postgres_programs, connect):
    def ouro(*words):
        done = ouro_here(*words, "--data", str(ring.nodes[0].data))
        return done.returncode, done.stdout or done.stderr

    def insert(session):
        return run(session, "INSERT INTO t (n) VALUES (1) RETURNING id")[0][0]

    with postgres_ring(nodes=3) as ring:
        ring.psql(TABLES)
        until(lambda: len(ring.nodes[0].status()["postgres"]["candidates"]) == 3)
        assert json.loads(ouro("servers", "ALL", "--json")[1])["serving"] == [1, 2, 3]
        until(lambda: ouro("status")[1].count(f":{ring.postgres_port}") >= 6)
        assert "load_balance_hosts=random" in ring.nodes[0].status()["postgres"]["url"]
        code, said = ouro("handover")
        assert (code != 0, "nothing to hand over" in said) == (True, True)
        servers = Servers([ring.postgres_url(node=node) for node in range(3)], connect)
        ids = [insert(session) for session in servers.all]
        run(servers.c, "CREATE INDEX ON t (n)")
        assert json.loads(ouro("servers", "--restart", "--json")[1])["serving"] == [1, 2, 3]
        last = connect(ring.postgres_url())
        ids.append(insert(last))
        assert ids == sorted(set(ids))
        assert run(
            last, "SELECT count(*), (SELECT count(*) FROM pg_indexes WHERE tablename = 't') FROM t"
        ) == [(5, 2)]
