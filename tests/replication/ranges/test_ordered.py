"""Keyspaces that are sharded by key, as clients see them. If this fails, pages of a scan skip rows or repeat them."""

from __future__ import annotations

import pytest
from cassandra import ConsistencyLevel
from cassandra.cluster import Session
from cassandra.query import SimpleStatement
from tests.clients import cluster_of
from tests.harness.keyspaces import LEADERS, keyspace_cql
from tests.harness.nodes import NodeProcess
from tests.harness.ring import SIMPLE_3

pytestmark = pytest.mark.slow


def test_partitions_come_in_the_order_of_their_keys(session: Session) -> None:
    session.execute(
        keyspace_cql("people", 3, LEADERS, "sharding = {'by': 'key', 'key': 'text', 'at': ['I', 'T']}")
    )
    try:
        session.execute("CREATE TABLE people.t (name text, at int, tags set<text>, PRIMARY KEY (name, at))")
        insert = session.prepare("INSERT INTO people.t (name, at, tags) VALUES (?, ?, {'a', 'b'})")
        names = [f"{chr(65 + 7 * number % 26)}{number}" for number in range(60)]
        for name in names:
            for at in range(2):
                session.execute(insert, (name, at))
        for fetch_size in 7, 5000:
            scan = SimpleStatement(
                "SELECT name, at, tags FROM people.t",
                fetch_size=fetch_size,
                consistency_level=ConsistencyLevel.QUORUM,
            )
            found = [(row.name, row.at, len(row.tags)) for row in session.execute(scan)]
            assert found == [(name, at, 2) for name in sorted(names) for at in range(2)]
        between = SimpleStatement(
            "SELECT name FROM people.t WHERE name > 'H' AND name < 'U' ORDER BY name",
            consistency_level=ConsistencyLevel.QUORUM,
        )
        some = session.execute(between)
        assert [row.name for row in some] == [
            name for name in sorted(names) if "H" < name < "U" for _ in range(2)
        ]
        sizes = session.execute(
            "SELECT partitions_count FROM system.size_estimates WHERE keyspace_name = 'people'"
        )
        assert sum(row.partitions_count for row in sizes) > 0, "connectors would take the table for empty"
        session.execute("DELETE FROM people.t WHERE name = 'A0'")
        some_names = SimpleStatement(
            "SELECT DISTINCT name FROM people.t WHERE name IN ('H1', 'A0')",
            consistency_level=ConsistencyLevel.QUORUM,
        )
        kept = session.execute(some_names)
        assert [row.name for row in kept] == ["H1"]
    finally:
        session.execute("DROP KEYSPACE people")


def check_from_the_end(session: Session, replication: str) -> None:
    """All of a table, parts of it, and pages, the last partition first."""
    session.execute(
        f"CREATE KEYSPACE turned WITH replication = {{{replication}}} AND consistency = 'global'"
        " AND sharding = {'by': 'key', 'key': 'text', 'at': ['I', 'T']}"
    )
    try:
        session.execute("CREATE TABLE turned.t (name text, at int, s int STATIC, PRIMARY KEY (name, at))")
        session.execute("CREATE TABLE turned.plain (name text PRIMARY KEY, v int)")
        insert = session.prepare("INSERT INTO turned.t (name, at) VALUES (?, ?)")
        plain = session.prepare("INSERT INTO turned.plain (name, v) VALUES (?, 1)")
        names = sorted(f"{chr(65 + 7 * number % 26)}{number}" for number in range(150))
        for name in names:
            session.execute(plain, (name,))
            for at in range(2):
                session.execute(insert, (name, at))
        # A partition of which nothing is left but that it was deleted, and one that has no row.
        session.execute("DELETE FROM turned.t WHERE name = 'H33'")
        session.execute("INSERT INTO turned.t (name, s) VALUES ('Q', 7)")
        kept = sorted({*names, "Q"} - {"H33"}, reverse=True)

        def ask(text: str, fetch_size: int = 5_000) -> list[tuple[object, ...]]:
            statement = SimpleStatement(
                text, fetch_size=fetch_size, consistency_level=ConsistencyLevel.QUORUM
            )
            return [tuple(row) for row in session.execute(statement)]

        def rows(*, at_too: bool) -> list[tuple[object, ...]]:
            order = (1, 0) if at_too else (0, 1)
            return [(name, at) for name in kept for at in ((None,) if name == "Q" else order)]

        for fetch_size in 7, 5_000:
            assert ask("SELECT name, at FROM turned.t ORDER BY name DESC", fetch_size) == rows(at_too=False)
            both = "SELECT name, at FROM turned.t ORDER BY name DESC, at DESC"
            assert ask(both, fetch_size) == rows(at_too=True)
            assert ask("SELECT name FROM turned.plain ORDER BY name DESC", fetch_size) == [
                (name,) for name in reversed(names)
            ]
        assert ask("SELECT DISTINCT name FROM turned.t ORDER BY name DESC LIMIT 3") == [
            (name,) for name in kept[:3]
        ]
        some = "SELECT DISTINCT name FROM turned.t WHERE name >= 'H' AND name < 'U' ORDER BY name DESC"
        assert ask(some, 10) == [(name,) for name in kept if "H" <= name < "U"]
        last = "SELECT name, at FROM turned.t ORDER BY name DESC PER PARTITION LIMIT 1 LIMIT 2"
        assert ask(last) == [(kept[0], 0), (kept[1], 0)]
        # Another order isn't that of the ranges, and takes all rows.
        first = min(kept)
        assert ask("SELECT name, at FROM turned.t ORDER BY at, name LIMIT 1") == [(first, 0)]
        assert ask("SELECT name, at FROM turned.t ORDER BY name, at DESC LIMIT 2") == [(first, 1), (first, 0)]
    finally:
        session.execute("DROP KEYSPACE turned")


def test_from_the_end(session: Session) -> None:
    check_from_the_end(session, SIMPLE_3)


def test_from_the_end_on_one_node(node: NodeProcess) -> None:
    with cluster_of(node, 5, None) as cluster:
        check_from_the_end(cluster.connect(), "'class': 'SimpleStrategy', 'replication_factor': 1")
