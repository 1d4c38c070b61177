"""Snapshots across releases. If this fails, an upgrade makes an operator's snapshots useless."""

from __future__ import annotations

from pathlib import Path

import pytest
from cassandra.cluster import Cluster
from tests.backup.commands import ouro_here
from tests.harness.nodes import NodeProcess
from tests.harness.released import VERSIONS, sources

from ourodb.client.admin import call

pytestmark = pytest.mark.slow

SHOP = (
    "CREATE KEYSPACE shop WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}",
    "CREATE TABLE shop.t (k int, c int, PRIMARY KEY (k, c))",
    *(f"INSERT INTO shop.t (k, c) VALUES (0, {c})" for c in range(4)),
    "DELETE FROM shop.t WHERE k = 0 AND c > 1",
)


def execute(node: NodeProcess, *statements: str) -> list[int]:
    """The first column of the last statement's rows."""
    with Cluster([node.host], port=node.port) as cluster:
        session = cluster.connect()
        results = [session.execute(text, timeout=60) for text in statements]
        return [row[0] for row in results[-1]]


def admin(node: NodeProcess) -> str:
    return f"{node.host}:{node.admin_port}"


def take(node: NodeProcess) -> str:
    return call(admin(node), "/snapshot", {"name": "s"}, timeout_s=120)["path"]


@pytest.mark.parametrize("release", VERSIONS, ids=list("1234567"))
def test_a_released_snapshot_restores(release: str, tmp_path: Path) -> None:
    """As a node and as rows."""
    released = {"PYTHONPATH": str(sources(tmp_path / "released", release))}
    old, new = NodeProcess(tmp_path / "old", environment=released), NodeProcess(tmp_path / "new")
    try:
        execute(old.start(), *SHOP)
        made = take(old)
        old.kill()
        assert ouro_here("restore", made, "--data", str(new.data)).returncode == 0
        assert execute(new.start(), "SELECT c FROM shop.t") == [0, 1]
        merged = ouro_here("restore", made, "--into", admin(new), "--keyspace", "shop=again")
        assert merged.returncode == 0, merged.stderr
        assert execute(new, "SELECT c FROM again.t") == [0, 1]
    finally:
        for node in (old, new):
            node.kill()
