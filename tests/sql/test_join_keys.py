"""A join finds the rows that CQL's = finds: by their key, as a part of it, in a partition, by an index and by a scan.

If this fails, some values aren't found in one of these ways as they are spelled in the other table.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

import pytest
from cassandra.cluster import Cluster, Session
from tests.harness.keyspaces import keyspace_cql
from tests.harness.nodes import NodeProcess
from tests.query.coordinator.answers import VALUES

LAYOUTS = {
    "asked": "id int PRIMARY KEY, x {type}",
    "by_key": "x {type} PRIMARY KEY, id int",
    "by_part": "x {type}, id int, PRIMARY KEY ((x, id))",
    "by_clustering": "one int, x {type}, id int, PRIMARY KEY (one, x, id)",
    "by_index": "id int PRIMARY KEY, x {type}",
    "by_attached_index": "id int PRIMARY KEY, x {type}",
    "by_scan": "id int PRIMARY KEY, x {type}",
}
APART = ("-0.0",)
"""SQL takes it for equal to 0, CQL for less."""
TYPES = [type_ for type_ in VALUES if "<" not in type_]


@pytest.fixture
def session(node: NodeProcess) -> Iterator[Session]:
    cluster = Cluster([node.host], port=node.port, protocol_version=5, schema_metadata_enabled=False)
    session = cluster.connect()
    session.default_timeout = 60
    session.execute(keyspace_cql("joined", 1))
    session.set_keyspace("joined")
    yield session
    # The process for joins reads the whole schema after each change.
    session.execute("DROP KEYSPACE joined")
    cluster.shutdown()


@pytest.mark.parametrize("type_", TYPES)
def test_values_are_found_however_they_are_spelled(session: Session, type_: str) -> None:
    literals = [literal for literal in VALUES[type_] if literal not in APART]
    for name, layout in LAYOUTS.items():
        session.execute(f"CREATE TABLE {type_}_{name} ({layout.replace('{type}', type_)})")
    session.execute(f"CREATE INDEX ON {type_}_by_index (x)")
    if type_ != "blob":
        session.execute(f"CREATE INDEX ON {type_}_by_attached_index (x) USING 'sai'")
    for number, literal in enumerate(literals):
        for name in LAYOUTS:
            if name == "by_clustering":
                session.execute(f"INSERT INTO {type_}_{name} (one, id, x) VALUES (1, {number}, {literal})")
            elif name != "by_key" or literal not in ("''", "0x"):
                session.execute(f"INSERT INTO {type_}_{name} (id, x) VALUES ({number}, {literal})")
    for name in LAYOUTS:
        # Spellings of one value are several partitions to CQL where the column is the key, and one value to SQL.
        expected = Counter(
            (number, row.id)
            for number, literal in enumerate(literals)
            for row in session.execute(f"SELECT id FROM {type_}_asked WHERE x = {literal} ALLOW FILTERING")
            if name != "by_key" or literals[row.id] not in ("''", "0x")
        )
        if name == "by_key":
            there = {row.id for row in session.execute(f"SELECT id FROM {type_}_by_key")}
            expected = Counter(pair for pair in expected if pair[1] in there)
        other = f"{type_}_{name}"
        condition = "b.x = a.x AND b.id = c.id" if name == "by_part" else "b.x = a.x"
        # The keys of both are named, so the first is read first, and the second by its values.
        condition += (
            f" AND b.one = 1 AND a.id IN {(*range(len(literals)), -1)}" if name == "by_clustering" else ""
        )
        more = f"JOIN {type_}_by_scan AS c ON c.x = a.x" if name == "by_part" else ""
        text = (
            f"SELECT a.id AS one, b.id AS two FROM {type_}_asked AS a {more} JOIN {other} AS b ON {condition}"
        )
        found = Counter((row.one, row.two) for row in session.execute(text))
        assert found == expected, name
