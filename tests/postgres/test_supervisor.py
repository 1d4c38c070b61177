"""A node watches its PostgreSQL, and the other nodes' servers go on without it.

If this fails, clients find no server after a fault, get answers from a deposed one, or a machine fills up
with what dead servers have left.
"""

from __future__ import annotations

import os
import signal
import socket
import threading
import urllib.request
from pathlib import Path

import psycopg2
import pytest
from tests.postgres.rings import parent_of
from tests.postgres.tables.sessions import system_pid

from ourodb.client.local.process import started_at
from ourodb.testing.process import RingError, until
from ourodb.testing.ring import Ring, RingNode

TABLE = "CREATE TABLE t (k int PRIMARY KEY); INSERT INTO t VALUES (1)"


class Traces:
    """The processes, the folder and the shared memory of the first node's server."""

    def __init__(self, ring: Ring) -> None:
        self.node = ring.wait_for_postgres()
        self.postmaster = self.node.postgres_pid
        self.watchdog = parent_of(self.postmaster)
        url = ring.postgres_url(node=self.node.number)
        pids = ring.psql("SET ourodb.local_views = on", "SELECT pid FROM pg_stat_activity", url=url)
        self.backends = list(map(int, pids.split()))
        self.folder = Path(ring.psql("SHOW config_file", url=url)).parent
        assert "shared memory" in self.left()

    def left(self) -> list[object]:
        creators = [line.split()[4] for line in Path("/proc/sysvipc/shm").read_text().splitlines()]
        return [
            *filter(started_at, (self.watchdog, self.postmaster, *self.backends)),
            *filter(Path.exists, [self.folder]),
            *(["shared memory"] if str(self.postmaster) in creators else []),
        ]

    def wait_until_gone(self) -> None:
        until(lambda: not self.left(), lambda: f"the old server has left {self.left()}")


def on_first_node(ring: Ring, url: str) -> str:
    return ring.postgres_url(url.partition("?")[0].rpartition("/")[2], node=0)


def metrics_of(node: RingNode) -> list[str]:
    with urllib.request.urlopen(f"http://{node.admin}/metrics") as answer:
        return answer.read().decode().splitlines()


@pytest.mark.gate
@pytest.mark.parametrize(
    ("victim", "number"),
    [
        ("backend", signal.SIGKILL),
        ("postmaster", signal.SIGKILL),
        ("postmaster", signal.SIGSTOP),
        ("postmaster", signal.SIGTERM),
        ("watchdog", signal.SIGKILL),
    ],
)
def test_a_broken_server_starts_anew(
    postgres_node: Ring, url: str, connect, victim: str, number: int
) -> None:
    postgres_node.psql(TABLE, url=url)
    cursor, other = connect(url).cursor(), connect(url)
    cursor.execute("BEGIN; INSERT INTO t VALUES (2)")
    old = Traces(postgres_node)
    os.kill(system_pid(other) if victim == "backend" else getattr(old, victim), number)
    old.wait_until_gone()
    with pytest.raises(psycopg2.Error):
        cursor.execute("COMMIT")
    assert "PostgreSQL has ended" in postgres_node.wait_for_postgres().log
    assert postgres_node.psql("INSERT INTO t VALUES (2)", "SELECT sum(k) FROM t", url=url) == "3"


def test_a_killed_nodes_server_takes_no_more_connections(postgres_node: Ring) -> None:
    old = Traces(postgres_node)
    os.kill(old.watchdog, signal.SIGSTOP)
    threading.Timer(0.5, os.kill, (old.watchdog, signal.SIGCONT)).start()
    old.node.kill()
    with socket.socket() as probe:
        failure = probe.connect_ex((old.node.address, postgres_node.postgres_port))
    postgres_node.make_whole()
    assert failure


def test_the_servers_log_is_in_the_nodes(postgres_node: Ring) -> None:
    postgres_node.psql("DO $$ BEGIN RAISE LOG '%-%', repeat('x', 200000), 6 * 7; END $$")
    postgres_node.psql("DO $$ BEGIN RAISE LOG '%-%', repeat(E'\\nword', 50000), 7 * 7; END $$")
    until(lambda: "word-49" in postgres_node.nodes[0].log)
    log = postgres_node.nodes[0].log
    assert "x-42" in log
    assert log.count("\\tword") == 50000
    assert sum("\\tword" in line for line in log.splitlines()) < 500


def test_the_server_has_no_rights_of_root(postgres_node: Ring) -> None:
    node = postgres_node.wait_for_postgres()
    user = Path(f"/proc/{node.postgres_pid}").stat().st_uid
    assert user != 0
    assert "NoNewPrivs:\t1" in Path(f"/proc/{node.postgres_pid}/status").read_text()
    gateway = Path(postgres_node.psql("SHOW ourodb.socket")).stat()
    assert (gateway.st_uid, gateway.st_mode & 0o777) == (user, 0o600)
    assert b"OURO" not in Path(f"/proc/{node.postgres_pid}/environ").read_bytes()
    if os.geteuid() == 0:
        assert not node.data.stat().st_mode & 0o007
        with pytest.raises(RingError, match="Permission denied"):
            postgres_node.psql(f"SELECT pg_read_file('{postgres_node.folder}/secret')")


def test_a_node_that_cannot_start_it_says_why_and_tries_again(postgres_node: Ring) -> None:
    old = Traces(postgres_node)
    node = old.node
    node.pause()
    try:
        os.kill(old.postmaster, signal.SIGKILL)
        old.wait_until_gone()
        with socket.create_server((node.address, postgres_node.postgres_port)):
            node.resume()
            until(lambda: "start PostgreSQL: could not bind" in str(node.status()["attention"]))
            assert "ouro_postgres_serving 0.0" in metrics_of(node)
    finally:
        node.resume()
    until(lambda: node.postgres_pid)
    assert "start PostgreSQL" not in str(node.status()["attention"])


def test_every_node_reports_the_servers(postgres_cluster: Ring) -> None:
    def states(node: RingNode) -> list[str]:
        return [one["state"] for one in node.status()["postgres"]["candidates"]]

    until(lambda: all(states(node) == ["serving"] * 3 for node in postgres_cluster.nodes))
    for node in postgres_cluster.nodes:
        assert node.status("/overview")["postgres"]["url"] == postgres_cluster.postgres_url()
        lines = {"ouro_postgres_serving 1.0", "ouro_postgres_candidates 3.0"}
        assert lines <= set(metrics_of(node))


@pytest.mark.parametrize("fault", ["kill", "stop", "pause"])
def test_the_same_url_finds_the_next_server(
    postgres_cluster: Ring, cluster_url: str, connect, fault: str
) -> None:
    postgres_cluster.psql(TABLE, url=cluster_url)
    # Such a backend wouldn't notice that its postmaster is gone.
    os.kill(system_pid(connect(on_first_node(postgres_cluster, cluster_url))), signal.SIGSTOP)
    old = Traces(postgres_cluster)
    getattr(old.node, fault)()
    old.wait_until_gone()
    assert postgres_cluster.wait_for_postgres() is not old.node
    assert postgres_cluster.psql("INSERT INTO t VALUES (2)", "SELECT sum(k) FROM t", url=cluster_url) == "3"


def test_a_server_that_is_cut_off_is_fenced(postgres_cluster: Ring, cluster_url: str, connect) -> None:
    ring = postgres_cluster
    ring.psql(TABLE, url=cluster_url)
    writer, reader = (connect(on_first_node(ring, cluster_url)).cursor() for _ in range(2))
    writer.execute("BEGIN; INSERT INTO t VALUES (10)")
    old = Traces(ring)
    others = [node for node in ring.nodes if node is not old.node]
    # Without its watchdog the old server lives on, as on a machine that hangs.
    os.kill(old.watchdog, signal.SIGSTOP)
    old.node.pause()
    for node in others:
        node.cut_off_from([old.node])
    ring.wait_for_postgres()
    ring.psql("INSERT INTO t VALUES (2)", url=cluster_url)
    assert started_at(old.postmaster)
    old.node.resume()
    with pytest.raises(psycopg2.Error):
        reader.execute("SELECT sum(k) FROM t")
    with pytest.raises(psycopg2.Error):
        writer.execute("COMMIT")
    ring.make_whole()
    old.wait_until_gone()
    assert ring.psql("SELECT sum(k) FROM t", url=cluster_url) == "3"
