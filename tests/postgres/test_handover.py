"""PostgreSQL changes its node in order. If this fails, a planned stop leaves clients unsure of their commits."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any

import psycopg2
from tests.postgres.tables.sessions import PATIENCE_S, outcome, run
from tests.postgres.tables.test_interruptions import unanswered

from ourodb.testing import cluster
from ourodb.testing.process import until
from ourodb.testing.ring import Ring, RingNode


def ouro(node: RingNode, *words: object) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "ourodb.cli", *map(str, words), "--data", str(node.data)]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def candidates(node: RingNode) -> dict[str, Any]:
    return {one["address"].partition(":")[0]: one for one in node.status()["postgres"]["candidates"]}


def wait_for_standbys(ring: Ring) -> RingNode:
    serving = ring.wait_for_postgres()
    until(lambda: sum(one["state"] == "standby" for one in candidates(serving).values()) == 2)
    return serving


@contextmanager
def writers(ring: Ring, connect: Any) -> Iterator[None]:
    """Clients commit until their server ends. Exactly the acknowledged rows must then be there."""
    written, is_over = [], False

    def write(session: Any) -> str:
        while not is_over:
            try:
                written.extend(run(session, "INSERT INTO t DEFAULT VALUES RETURNING id"))
            except psycopg2.Error as error:
                if error.pgcode != "40001":
                    return f"{error} {session.notices}"
            time.sleep(0.01)
        return "the session has lasted"

    ring.psql("DROP TABLE IF EXISTS t; CREATE TABLE t (id serial PRIMARY KEY)")
    with ThreadPoolExecutor(4) as pool:
        try:
            endings = pool.map(
                write, [connect(ring.postgres_url()) for _ in range(4)], timeout=5 * PATIENCE_S
            )
            until(lambda: len(written) > 8)
            yield
            for ending in endings:
                assert "administrator command" in ending
        finally:
            is_over = True
    ring.wait_for_postgres()
    assert run(connect(ring.postgres_url()), "SELECT id FROM t ORDER BY id") == sorted(written)


def test_each_planned_end_answers_all_commits(postgres_programs, connect) -> None:
    with cluster(nodes=3, postgres=True) as ring:
        first, second, third = ring.nodes
        assert wait_for_standbys(ring) is first
        heir = candidates(first)[third.address]["id"]
        with writers(ring, connect):
            assert json.loads(ouro(second, "handover", heir, "--json").stdout)["node"] == heir
        for _ in range(3):
            assert wait_for_standbys(ring) is third
            os.kill(pid := third.postgres_pid, signal.SIGKILL)
            until(lambda: third.postgres_pid != pid)
        assert wait_for_standbys(ring) is first
        until(lambda: f"crashed 3 times on node {heir}" in str(second.status()["attention"]))
        with writers(ring, connect):
            with ThreadPoolExecutor(3) as pool:
                list(pool.map(RingNode.stop, ring.nodes))
            ring.make_whole()


def test_a_lone_node_restarts_its_server_but_never_gives_it_away(postgres_node: Ring) -> None:
    node = postgres_node.wait_for_postgres()
    before = node.postgres_pid
    assert "no other node can take over" in ouro(node, "handover").stderr
    assert node.postgres_pid == before
    assert ouro(node, "handover", 1).stdout == "PostgreSQL serves on node 1\n"
    assert node.postgres_pid not in (None, before)


def test_a_terminated_commit_lets_its_client_go_and_keeps_its_locks(
    postgres_node: Ring, url, connect
) -> None:
    one, two = connect(url), connect(url)
    run(one, "CREATE TABLE t (n int)")
    run(one, "BEGIN; INSERT INTO t VALUES (1)")
    with unanswered(postgres_node, one, "COMMIT", two) as commit:
        run(two, f"SELECT pg_terminate_backend({one.get_backend_pid()})")
        assert "before its commit has an outcome" in str(commit.exception(PATIENCE_S))
        assert outcome(two, "LOCK t NOWAIT; SELECT") == "55P03"
    assert run(two, "LOCK t; TABLE t") == []
