"""Nodes whose data folders come from snapshots, in a cluster that has keyspaces with leaders."""

from __future__ import annotations

import shutil
import time
from collections.abc import Sequence
from pathlib import Path

import pytest
from cassandra import DriverException
from cassandra.cluster import NoHostAvailable, Session
from tests.backup.everything import run
from tests.harness.keyspaces import LEADERS, keyspace_cql

from ourodb.backup import snapshot
from ourodb.backup.contents.files import run_of
from ourodb.backup.snapshot import open_snapshot
from ourodb.client.admin import call
from ourodb.storage.engine.families import DATA
from ourodb.testing import cluster
from ourodb.testing.ring import Ring, RingNode

pytestmark = pytest.mark.slow

TIMEOUT_S = 60.0


def test_copies_of_different_moments_agree(tmp_path: Path) -> None:
    """Broken, a cluster that was restored from its backup loses payments, or answers differently each time."""
    with cluster(nodes=3) as ring:
        session = ring.session
        run(session, keyspace_cql("bank", 3, LEADERS))
        run(session, "CREATE TABLE bank.paid (id int PRIMARY KEY, v int)")
        made = []
        for number, node in enumerate(ring.nodes):
            pay(session, range(20 * number, 20 * number + 20))
            made.append(snapshot_of(node, "s", tmp_path))
        pay(session, range(60, 80))
        bring_back(ring, made)
        assert paid(ring) == list(range(60)), "what was acknowledged before the last snapshot was begun"
        agree(ring, "after", tmp_path)


def pay(session: Session, ids: Sequence[int]) -> None:
    for id in ids:
        session.execute("INSERT INTO bank.paid (id, v) VALUES (%s, 1)", (id,))


def paid(ring: Ring) -> list[int]:
    """What is there, as soon as there is a leader."""
    session = ring.connect()
    until = time.monotonic() + TIMEOUT_S
    while True:
        try:
            return sorted(row.id for row in run(session, "SELECT id FROM bank.paid"))
        except DriverException, NoHostAvailable:
            assert time.monotonic() < until, "nobody leads"
            time.sleep(0.1)


def snapshot_of(node: RingNode, name: str, to: Path) -> Path:
    made = Path(call(node.admin, "/snapshot", {"name": name}, timeout_s=60)["path"])
    return made.rename(to / f"{name}-{node.number}")


def bring_back(ring: Ring, snapshots: Sequence[Path]) -> None:
    for node in ring.nodes:
        node.stop()
    for node, made in zip(ring.nodes, snapshots, strict=True):
        shutil.rmtree(node.data)
        snapshot.restore(made, node.data)
    ring.make_whole()


def agree(ring: Ring, name: str, to: Path) -> None:
    """All copies have the same records."""
    found = []
    for node in ring.nodes:
        made = snapshot_of(node, name, to)
        table = snapshot.read_schema(made).table("bank", "paid")
        assert table is not None
        with open_snapshot(made) as store:
            found.append(list(store.scan(DATA, *run_of(table.incarnation, b"", None))))
    assert found[0] == found[1] == found[2]
