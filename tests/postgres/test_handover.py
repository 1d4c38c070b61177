"""PostgreSQL's servers stop in order. If this fails, a planned stop leaves clients unsure of their commits."""

from __future__ import annotations

import json
import os
import signal
import socket
import subprocess
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pytest
from tests.backup.commands import ouro_here
from tests.postgres.rings import postgres_ring
from tests.postgres.tables.sessions import TIMEOUT_S, run

from ourodb.testing.process import until
from ourodb.testing.ring import Ring, RingNode


def ouro(node: RingNode, *words: object) -> subprocess.CompletedProcess[str]:
    return ouro_here(*map(str, words), "--data", str(node.data))


def candidates(node: RingNode) -> dict[str, Any]:
    return {one["address"].partition(":")[0]: one for one in node.status()["postgres"]["candidates"]}


@pytest.fixture
def psql(postgres_programs: Path) -> Iterator[Callable[..., subprocess.Popen[str]]]:
    """Start psql, which shows the error that ends a connection; psycopg2 drops it."""

    def start(url: str, *options: str) -> subprocess.Popen[str]:
        command, pipe = (
            [postgres_programs / "psql", "-XqAt", "-vVERBOSITY=sqlstate", url, *options],
            subprocess.PIPE,
        )
        process = started.enter_context(
            subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, text=True)
        )
        started.callback(process.kill)
        return process

    with ExitStack() as started:
        yield start


@contextmanager
def writers(ring: Ring, psql: Any, node: RingNode) -> Iterator[None]:
    """Clients commit until their server ends. Exactly the acknowledged rows must then be there."""
    ring.psql("DROP TABLE IF EXISTS t; CREATE TABLE t (id serial PRIMARY KEY, pid int)")
    script = ring.folder / "writer.sql"
    script.write_text(
        "INSERT INTO t (pid) SELECT pg_backend_pid() FROM pg_sleep(0.02) RETURNING id;\n" * 10_000
    )
    clients = [psql(ring.postgres_url(node=node.number), f"--file={script}") for _ in range(4)]
    until(lambda: ring.psql("SELECT count(DISTINCT pid) FROM t") == "4")
    yield
    written = []
    for client in clients:
        rows, errors = client.communicate(timeout=TIMEOUT_S)
        assert "FATAL:  57P01" in errors
        written += rows.split()
    ring.wait_for_postgres()
    assert sorted(ring.psql("SELECT id FROM t").split()) == sorted(written)


def test_each_planned_end_answers_all_commits(psql) -> None:
    with postgres_ring(nodes=3) as ring:
        first, second, third = ring.nodes
        number = candidates(first)[third.address]["id"]
        with writers(ring, psql, third):
            assert json.loads(ouro(second, "handover", number, "--json").stdout)["node"] == number
        for _ in range(3):
            ring.wait_for_postgres()
            os.kill(pid := third.postgres_pid, signal.SIGKILL)
            until(lambda: third.postgres_pid != pid)
        until(lambda: f"crashed 3 times on node {number}" in str(second.status()["attention"]))
        ring.wait_for_postgres()
        with writers(ring, psql, first):
            with ThreadPoolExecutor(3) as pool:
                list(pool.map(RingNode.stop, ring.nodes))
            ring.make_whole()


def test_a_lone_node_restarts_its_server_only_by_its_number(postgres_node: Ring) -> None:
    node = postgres_node.wait_for_postgres()
    before = node.postgres_pid
    assert "nothing to hand over" in ouro(node, "handover").stderr
    assert "no node 0" in ouro(node, "handover", 0).stderr
    assert node.postgres_pid == before
    assert ouro(node, "handover", 1).stdout == "PostgreSQL serves on node 1\n"
    assert node.postgres_pid not in (None, before)


def test_a_node_that_could_not_start_its_server_tries_again_on_request(postgres_programs) -> None:
    with postgres_ring() as ring:
        (node,) = ring.nodes
        postmaster = node.postgres_pid
        assert postmaster
        node.pause()
        os.kill(postmaster, signal.SIGKILL)
        until(lambda: not Path(f"/proc/{postmaster}").exists())
        with socket.create_server((node.address, ring.postgres_port)):
            node.resume()
            until(lambda: node.status()["postgres"]["failed_starts"])
            until(lambda: node.status("/servers")["missing"])
        assert ouro(node, "handover", 1).stdout == "PostgreSQL serves on node 1\n"


def test_a_commit_without_an_outcome_says_why_its_server_has_ended(
    postgres_cluster: Ring, cluster_url, psql
) -> None:
    serving = postgres_cluster.nodes[0]
    client = psql(f"{cluster_url}&load_balance_hosts=disable", "-vVERBOSITY=verbose")
    print(
        "CREATE TABLE t (n int); BEGIN; INSERT INTO t VALUES (1) RETURNING n;", file=client.stdin, flush=True
    )
    assert int(client.stdout.readline()) == 1
    for node in postgres_cluster.nodes:
        if node is not serving:
            node.pause()
    error = client.communicate("COMMIT;", timeout=TIMEOUT_S)[1]
    assert "FATAL:  08007" in error
    assert (
        "DETAIL:  The node has stopped serving PostgreSQL: most voters of the metadata log are down." in error
    )


@pytest.mark.gate
def test_a_terminated_commit_lets_its_client_go_and_keeps_its_locks(
    postgres_node: Ring, url, connect, psql
) -> None:
    client, other = psql(url), connect(url)
    [(table,)] = run(other, "CREATE TABLE t (n int); SELECT 't'::regclass::oid")
    print("BEGIN; INSERT INTO t VALUES (1) RETURNING pg_backend_pid();", file=client.stdin, flush=True)
    backend = f"pg_stat_get_activity({int(client.stdout.readline()) % 2**22})"
    # The cluster's views would wait for the paused node.
    run(other, "SET ourodb.local_views = on")
    postgres_node.nodes[0].pause()
    print("COMMIT;", file=client.stdin, flush=True)
    until(
        lambda: run(other, f"SELECT pg_terminate_backend(pid) FROM {backend} WHERE wait_event = 'Extension'")
    )
    assert "FATAL:  08007" in client.communicate(timeout=TIMEOUT_S)[1]
    assert run(other, f"SELECT mode FROM pg_locks WHERE relation = {table}") == [("RowExclusiveLock",)]
    postgres_node.nodes[0].resume()
    assert run(other, "LOCK t; TABLE t") == []
    until(lambda: not run(other, f"SELECT FROM {backend}"))
