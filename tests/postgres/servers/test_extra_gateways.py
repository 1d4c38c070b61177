"""Servers with a gateway in a second process. If this fails, it matters to a client which gateway its backend has."""

from __future__ import annotations

import os
import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace
from itertools import count
from typing import Any, NamedTuple

import psycopg2
import pytest
from tests.backup.commands import answer, home, ouro_here
from tests.postgres.parallel import force
from tests.postgres.rings import unstarted_ring
from tests.postgres.servers.sessions import ended, extra_connections, ring_with_extra_gateways, waiting
from tests.postgres.tables.sessions import begun, blocked, outcome, run

from ourodb.testing.places import free_network, free_postgres_port
from ourodb.testing.process import start_node, until

pytestmark = pytest.mark.slow

EXTRA = 3


class Sessions(NamedTuple):
    """Two on the first server, by their gateways, and one on the third."""

    first: Any
    extra: Any
    far: Any


@pytest.fixture(scope="module")
def ring(postgres_programs):
    with ring_with_extra_gateways() as ring:
        yield ring


@pytest.fixture
def on(ring, connect):
    with ring.postgres_database() as url:
        name = url.partition("?")[0].rpartition("/")[2]
        far = connect(ring.postgres_url(name, node=2))
        run(far, "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 0), (2, 0), (3, 0)")
        until(lambda: extra_connections(ring, EXTRA) == 0)
        by_gateway = {}
        while len(by_gateway) < 2:
            before, session = extra_connections(ring, EXTRA), connect(ring.postgres_url(name, node=0))
            run(session, "SELECT * FROM t WHERE id = 1 FOR UPDATE")
            by_gateway[extra_connections(ring, EXTRA) - before] = session
        yield Sessions(by_gateway[0], by_gateway[1], far)


def test_each_gateway_reads_the_others_commits_at_once(on):
    for n in range(1, 31):
        run(on[n % 3], f"UPDATE t SET n = n + 1 WHERE id = 1; INSERT INTO t VALUES ({n + 3}, 0)")
        assert [run(each, "SELECT sum(n), count(*) FROM t") for each in on] == [[(n, n + 3)]] * 3


def test_a_commit_through_an_extra_gateway_fills_its_servers_cache(on):
    run(on.first, "SELECT * FROM t")
    run(on.extra, "UPDATE t SET n = 7 WHERE id = 2")
    plan = str(run(on.first, "EXPLAIN (ANALYZE, FORMAT JSON) SELECT * FROM t"))
    assert "'Cache Hits': 3" in plan, plan


def test_explain_counts_a_timestamp_request_whichever_gateway_the_backend_has(on):
    def requests():
        return [run(each, "EXPLAIN (ANALYZE, FORMAT JSON) TABLE t")[0][0][0]["Store Requests"] for each in on]

    until(lambda: requests() == [1, 1, 1], lambda: str(requests()))


def test_parallel_workers_spread_over_the_gateways(ring, on):
    """Each of two scans keeps one worker busy."""
    scan, before = "SELECT FROM t WHERE pg_sleep(600 + n) IS NULL", extra_connections(ring, EXTRA)
    report = begun(force(on.first), f"{scan} UNION ALL {scan}")
    sleepers = "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'parallel worker' AND wait_event = 'PgSleep'"
    until(lambda: run(on.far, sleepers) == [(2,)])
    assert extra_connections(ring, EXTRA) == before + 1
    on.first.cancel()
    assert ended(report) == ["57014"]


def test_ddl_and_loads_go_through_any_gateway(on):
    for n, session in enumerate(on):
        run(
            session,
            f"CREATE TABLE u{n} AS SELECT i FROM generate_series(1, 50000) i; ALTER TABLE u{n} ADD UNIQUE (i)",
        )
        assert [run(each, f"SELECT count(*) FROM u{n} WHERE i > 49990") for each in on] == [[(10,)]] * 3
        assert [outcome(each, f"INSERT INTO u{n} VALUES (5)") for each in on] == ["23505"] * 3


@pytest.mark.parametrize(("reader", "maker"), [("extra", "first"), ("first", "extra"), ("extra", "far")])
def test_an_old_snapshot_never_finds_a_rewritten_table_empty(on, reader, maker):
    reader, maker = getattr(on, reader), getattr(on, maker)
    run(maker, "CREATE TABLE other (id int)")
    run(reader, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT * FROM other")
    run(maker, "ALTER TABLE t ALTER n TYPE bigint")
    assert outcome(reader, "SELECT count(*) FROM t") == "40001"
    run(reader, "ROLLBACK")


@pytest.mark.parametrize("roles", [("extra", "far"), ("far", "extra")])
def test_a_wait_between_an_extra_gateway_and_another_server_has_its_blocker(on, roles):
    holder, waiter = (getattr(on, role) for role in roles)
    run(holder, "BEGIN; UPDATE t SET n = 1 WHERE id = 1")
    update = blocked(waiter, "UPDATE t SET n = 2 WHERE id = 1", holder)
    run(holder, "COMMIT")
    assert ended(update) == [1]


def test_postgresql_sees_a_wait_between_two_of_its_gateways(on):
    run(on.extra, "BEGIN; UPDATE t SET n = 1 WHERE id = 1")
    assert outcome(on.first, "SELECT * FROM t WHERE id = 1 FOR UPDATE NOWAIT") == "55P03"
    waiter = waiting(on.first, "UPDATE t SET n = n + 1 WHERE id = 1 RETURNING n")
    blockers = f"SELECT pg_blocking_pids({on.first.get_backend_pid()})"
    until(lambda: run(on.extra, blockers) == [([on.extra.get_backend_pid()],)])
    run(on.extra, "COMMIT")
    assert ended(waiter) == [[(2,)]]


@pytest.mark.parametrize("other", ["first", "far"])
@pytest.mark.parametrize(
    "awaited", ["SELECT id FROM t WHERE id = 2 FOR UPDATE", "SELECT pg_advisory_xact_lock(5)"]
)
def test_a_deadlock_through_an_extra_gateway_has_one_victim(on, other, awaited):
    other, own = getattr(on, other), "SELECT id FROM t WHERE id = 1 FOR UPDATE"
    run(on.extra, f"BEGIN; {own}")
    run(other, f"BEGIN; {awaited}")
    outcomes = ended(waiting(on.extra, awaited), begun(other, own))
    assert outcomes.count("40P01") == 1, outcomes
    for session in on:
        run(session, "ROLLBACK")


def insert_until_lost(session) -> tuple[list[int], str | None]:
    acknowledged = []
    for id in count(100):
        try:
            session.cursor().execute(f"INSERT INTO t VALUES ({id}, 0)")
        except psycopg2.Error as error:
            return acknowledged, error.pgcode
        acknowledged.append(id)
    raise AssertionError


@pytest.mark.parametrize("fault", ["kill", "pause", "stop"])
def test_the_end_of_an_extra_gateway_restarts_only_its_server(ring, on, fault):
    node, pid = ring.nodes[EXTRA], ring.nodes[0].postgres_pid
    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(insert_until_lost, on.extra)
        until(lambda: run(on.far, "SELECT 1 FROM t WHERE id = 120"))
        getattr(node, fault)()
        acknowledged, code = ended(writer)[0]
    until(lambda: ring.nodes[0].postgres_pid not in (None, pid))
    stored = [id for (id,) in run(on.far, "SELECT id FROM t WHERE id >= 100 ORDER BY id")]
    assert acknowledged in (stored, stored[:-1])
    if fault == "stop":
        assert acknowledged == stored, code
    ring.make_whole()
    until(lambda: extra_connections(ring, EXTRA) == 0)


def test_parallel_workers_avoid_a_gateway_that_is_younger_than_their_snapshot(ring, on, connect):
    pid = ring.nodes[0].postgres_pid
    ring.nodes[EXTRA].stop()
    until(lambda: ring.nodes[0].postgres_pid not in (None, pid))
    ring.wait_for_postgres()
    session = force(connect(on.first.dsn))
    run(session, "SET ourodb.use_cache = off")
    run(session, "BEGIN ISOLATION LEVEL REPEATABLE READ; TABLE t")
    ring.make_whole()
    until(lambda: extra_connections(ring, EXTRA) == 0)
    run(on.far, "UPDATE t SET n = 1")
    assert [run(session, "SELECT count(*), sum(n) FROM t") for _ in range(5)] == [[(3, 0)]] * 5


def test_a_server_goes_on_without_an_extra_gateway_that_has_left_the_cluster(ring, on, connect):
    pid = ring.nodes[0].postgres_pid
    run(on.extra, "UPDATE t SET n = 1; COMMIT; BEGIN; UPDATE t SET n = 10")
    answer(ouro_here("decommission", ring.nodes[EXTRA].address, *home(ring), "--json"))
    until(lambda: ring.nodes[0].postgres_pid not in (None, pid))
    ring.nodes[EXTRA].stop()
    ring.wait_for_postgres()
    run(connect(on.first.dsn), "UPDATE t SET n = n + 1")
    assert run(on.far, "SELECT sum(n) FROM t") == [(6,)]


def test_an_extra_gateway_stays_with_one_of_two_servers_on_its_machine(postgres_programs):
    with closing(unstarted_ring(nodes=3)) as ring:
        own, other, extra = ring.nodes
        for node in ring.nodes:
            node.plan = replace(node.plan, host_id=extra.plan.host_id)
        extra.extra_options = ["--postgres=0"]
        ring.start()
        other.stop()
        until(lambda: extra_connections(ring, 2) is not None, extra.last_words)
        ring.make_whole()
        pids = own.postgres_pid, other.postgres_pid
        assert extra.stop() == 0
        until(lambda: own.postgres_pid != pids[0])
        assert other.postgres_pid == pids[1]


def test_the_cores_of_a_machine_share_the_backends_and_stop_in_order(tmp_path, postgres_programs, connect):
    address, (cql, peer, admin) = free_network(1)
    port, log, data = free_postgres_port([address]), tmp_path / "log", f"--data={tmp_path}/data"
    places = [
        "--founder=on",
        f"--listen={address}",
        f"--cql-port={cql}",
        f"--peer-port={peer}",
        f"--admin-port={admin}",
    ]
    process = start_node(["serve", "--cores=2", f"--postgres={port}", data, *places], log, os.environ)
    try:
        until(lambda: process.poll() is not None or "clients connect to" in log.read_text(), log.read_text)
        assert answer(ouro_here("servers", "all", data, "--json"))["missing"] == []
        until(lambda: "is a gateway of PostgreSQL" in log.read_text(), log.read_text)
        sessions = [connect(f"postgresql://postgres@{address}:{port}/postgres") for _ in range(4)]
        run(sessions[0], "CREATE TABLE t (id serial PRIMARY KEY)")
        ids = [run(each, "INSERT INTO t DEFAULT VALUES RETURNING id") for each in sessions]
        assert ids == [[(1,)], [(2,)], [(3,)], [(4,)]]
        second = answer(ouro_here("status", f"--admin={address}:{admin + 1}", "--json"))
        assert 0 < second["postgres"]["connections"] < 4
    finally:
        process.terminate()
        assert process.wait() == 0
    said = log.read_text()
    assert "database system is shut down" in said.rpartition("its node stops")[2], said
    assert not re.search(r"core2 .* (runs|running) PostgreSQL|an operator has asked", said), said
