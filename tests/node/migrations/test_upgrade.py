"""A ring of the first release is stopped and upgraded.

If this fails, its conditions, counters or sets of a changed type are misread, or what later releases have added stays
closed to it.
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable
from pathlib import Path

import pytest
from cassandra import ConsistencyLevel as Level
from cassandra.cluster import Session
from cassandra.query import BatchStatement, SimpleStatement
from tests.cql.auth.logins import asked
from tests.harness.keyspaces import LEADERS, keyspace_cql
from tests.harness.nodes import NodeProcess
from tests.harness.released import sources
from tests.harness.ring import (
    SECRET,
    Ring,
    connect_to,
    new_keyspace,
)
from tests.node.migrations.purses import stop_and_upgrade

from ourodb.base.secret import proof

pytestmark = pytest.mark.slow

OPTIONS = ("--gossip-ms", "200", "--durability", "periodic")


def use_everything(node: NodeProcess, keyspace: str, step: int) -> None:
    """Through this node, what nodes speak of with each other beside plain reads and writes."""
    session = connect_to(node, keyspace)
    try:
        table = f"made_{step}"
        session.execute(f"CREATE TABLE {table} (id int, at int, value int, PRIMARY KEY (id, at))")
        session.execute(f"ALTER TABLE {table} ADD note text")
        session.execute(f"INSERT INTO {table} (id, at, value, note) VALUES (1, 1, 1, 'n')")

        condition = "INSERT INTO once (id, step) VALUES (%s, %s) IF NOT EXISTS"
        assert session.execute(condition, (step, step)).was_applied
        assert not session.execute(condition, (step, 0)).was_applied
        changed = session.execute("UPDATE once SET step = %s WHERE id = 0 IF step = %s", (step, step - 1))
        assert changed.was_applied, f"the condition of step {step} saw {changed.one()}"

        batch = BatchStatement(consistency_level=Level.QUORUM)
        for at in range(2, 5):
            batch.add(f"INSERT INTO {table} (id, at, value) VALUES (1, {at}, {at})")
            batch.add(f"INSERT INTO {table} (id, at, value) VALUES ({at}, 0, {at})")
        session.execute(batch)
        session.execute(f"DELETE FROM {table} WHERE id = 1 AND at > 3")
        session.execute(quorum("UPDATE counts SET n = n + 1 WHERE id = 0"))
        assert session.execute(quorum("SELECT n FROM counts WHERE id = 0")).one().n == step
        scanned = session.execute(
            SimpleStatement(f"SELECT id, at FROM {table}", consistency_level=Level.QUORUM, fetch_size=2)
        )
        assert sorted((row.id, row.at) for row in scanned) == [(1, 1), (1, 2), (1, 3), (2, 0), (3, 0), (4, 0)]

        # Released nodes can't read what was written before, but they write.
        session.execute(f"ALTER TYPE part ADD field_{step} text")
        added = f"UPDATE kits SET parts = parts + {{{{name: 'bell', field_{step}: 'new'}}}} WHERE id = 0"
        session.execute(quorum(added))
    finally:
        session.cluster.shutdown()


def use_later_features(node: NodeProcess, session: Session) -> None:
    """Leaders, users, indexes and views."""
    session.execute(keyspace_cql("bank", 3, LEADERS))
    assert "consistency = 'global'" in session.execute("DESCRIBE KEYSPACE bank").one().create_statement
    session.execute("CREATE INDEX ON numbers (value)")
    session.execute(
        "CREATE MATERIALIZED VIEW by_value AS SELECT id, value FROM numbers"
        " WHERE value IS NOT NULL AND id IS NOT NULL PRIMARY KEY (value, id)"
    )

    def found(table: str) -> list[int]:
        return [row.id for row in session.execute(in_all(f"SELECT id FROM {table} WHERE value = -7"))]

    assert found("numbers") == found("by_value") == [7]
    said = f"Bearer {proof(SECRET.encode(), node.admin_port, time.time())}"
    status, told = asked(node, "/user", {"name": "ann", "password": "secret"}, Authorization=said)
    assert (status, json.loads(told)["name"]) == (200, "ann")


def quorum(text: str) -> SimpleStatement:
    return SimpleStatement(text, consistency_level=Level.QUORUM)


def in_all(text: str) -> SimpleStatement:
    return SimpleStatement(text, consistency_level=Level.ALL)


def test_ring_is_upgraded(make_ring: Callable[..., Ring], tmp_path: Path) -> None:
    released = {"PYTHONPATH": str(sources(tmp_path / "released"))}
    ring = make_ring(options=OPTIONS, environment=lambda number: released).start()
    first = ring.nodes[0]
    session = connect_to(first)
    with session.cluster:
        keyspace = new_keyspace(session)
        session.set_keyspace(keyspace)
        session.execute("CREATE TABLE numbers (id int PRIMARY KEY, value int)")
        for key in range(20):
            session.execute(in_all(f"INSERT INTO numbers (id, value) VALUES ({key}, {-key})"))
        session.execute("CREATE TABLE once (id int PRIMARY KEY, step int)")
        session.execute("CREATE TABLE counts (id int PRIMARY KEY, n counter)")
        session.execute("INSERT INTO once (id, step) VALUES (0, 0)")
        session.execute("CREATE TYPE part (name text)")
        session.execute("CREATE TABLE kits (id int PRIMARY KEY, parts set<frozen<part>>)")
        session.execute(in_all("INSERT INTO kits (id, parts) VALUES (0, {{name: 'bell'}, {name: 'lamp'}})"))
        session.execute("ALTER TYPE part ADD field_0 text")
    use_everything(first, keyspace, 1)

    stop_and_upgrade(ring)
    for step, coordinator in enumerate(ring.nodes, 2):
        use_everything(coordinator, keyspace, step)
    session = connect_to(first, keyspace)
    with session.cluster:
        for number in range(1, step + 1):
            rows = session.execute(in_all(f"SELECT note FROM made_{number} WHERE id = 1"))
            assert [row.note for row in rows] == ["n", None, None]
        session.execute(quorum("UPDATE kits SET parts = parts - {{name: 'lamp'}} WHERE id = 0"))
        (kit,) = session.execute(in_all("SELECT parts FROM kits WHERE id = 0"))
        news = [[field for field in part if field] for part in kit.parts]
        assert news == [["bell"], *[["bell", "new"]] * step]
        use_later_features(first, session)
