"""A real node is down for longer than hints and gc grace last, with hours that are seconds (``tests.harness.hours``).

If this fails, deleted rows come back with a node, deletions stay for ever, or an operator isn't told that a node lags.
"""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Callable

import pytest
from cassandra import ConsistencyLevel as Level
from tests.cluster.topology.test_healing import ouro
from tests.harness import hours
from tests.harness.moving import number_of
from tests.harness.nodes import NodeProcess
from tests.harness.ring import Ring, connect_to, eventually, held_by, new_keyspace, run

pytestmark = pytest.mark.slow

ROWS = 40
DELETED = range(0, ROWS, 2)


class HastyNode(NodeProcess):
    """Its hours are seconds."""

    @property
    def command(self) -> list[str]:
        return [sys.executable, "-P", hours.__file__, "serve", *self.arguments]


def contents(node: NodeProcess, table: str) -> tuple[int, int, int]:
    """Rows, tombstones, and those of them that are old enough to go, as ``ouro tables`` has them."""
    (found,) = json.loads(ouro(node, "tables", table, "--json"))["tables"]
    return found["rows"], found["tombstones"], found["tombstones_due"]


def status(node: NodeProcess) -> str:
    """What ``ouro status`` prints, as one line."""
    return " ".join(ouro(node, "status").split())


def test_deletions_wait_for_a_node_that_is_away_for_long(make_ring: Callable[..., Ring]) -> None:
    options = ("--hint-window", str(hours.WINDOW_S), "--heal-after", "0")
    ring = make_ring(3, options=options, kind=HastyNode).start()
    first, second, away = ring.nodes
    session = connect_to(first)
    keyspace = new_keyspace(session)
    session.set_keyspace(keyspace)
    columns = f"(id int, c int, v text, PRIMARY KEY (id, c)) WITH gc_grace_seconds = {hours.WINDOW_S}"
    session.execute(f"CREATE TABLE t {columns}")
    # Its deletion waits for no replica, and comes of age later: once it is gone, the purge has seen the others.
    witness_s = hours.WINDOW_S * 4
    session.execute(
        "CREATE TABLE witness (id int PRIMARY KEY)"
        f" WITH gc_grace_seconds = {witness_s} AND tombstone_gc = {{'mode': 'timeout'}}"
    )
    for key in range(ROWS):
        run(session, f"INSERT INTO t (id, c, v) VALUES ({key}, 0, 'old')", Level.ALL)
    table, lags = f"{keyspace}.t", f"node {number_of(ring, away)} was away for longer than hints last"

    away.kill()
    ring.wait_until_down(away)
    for key in DELETED:
        run(session, f"DELETE FROM t WHERE id = {key}{' AND c = 0' if key % 4 else ''}", Level.QUORUM)
    run(session, "UPDATE t SET v = 'new' WHERE id = 1 AND c = 0", Level.QUORUM)
    run(session, f"INSERT INTO t (id, c, v) VALUES ({ROWS}, 0, 'new')", Level.QUORUM)
    run(session, "DELETE FROM witness WHERE id = 0", Level.QUORUM)
    session.cluster.shutdown()
    left = {(key, 0, "old") for key in range(3, ROWS, 2)} | {(1, 0, "new"), (ROWS, 0, "new")}

    for node in (first, second):
        eventually(lambda node=node: contents(node, f"{keyspace}.witness") == (0, 0, 0), "a purge", 90)
        eventually(lambda node=node: node.metrics()["ouro_members_behind"] == 1, "a member is behind")
        assert contents(node, table) == (len(left), len(DELETED), len(DELETED))
        assert lags in status(node)
        assert node.metrics()["ouro_hints"] == 0
    assert "a node misses what no hint will bring it" in first.output

    # Copies are compared only while all are up, so the node lags for as long as the test likes.
    second.kill()
    back_s = time.time()
    away.start()
    eventually(lambda: "this node was away for longer than hints last" in away.output, "the node says so")
    for node in (first, away):
        assert lags in status(node)
        assert node.metrics()["ouro_members_behind"] == 1
    assert held_by(away, keyspace) == {(key, 0, "old") for key in range(ROWS)}
    assert contents(first, table) == (len(left), len(DELETED), len(DELETED))

    ring.heal()
    eventually(
        lambda: "this node has all again that it had missed" in away.output, "the node is compared", 90
    )
    assert held_by(away, keyspace) == left
    for node in ring.nodes:
        eventually(lambda node=node: node.metrics()["ouro_members_behind"] == 0, "no member is behind")
        eventually(lambda node=node: contents(node, table) == (len(left), 0, 0), "the tombstones go", 90)
        assert "was away" not in status(node)
        assert node.metrics()["ouro_copies_compared_time_seconds"] >= int(back_s)
    for node in ring.nodes:
        assert held_by(node, keyspace) == left
