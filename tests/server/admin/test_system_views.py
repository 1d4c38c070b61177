"""``system_views``, as tools that were made for Cassandra read them. If this fails, their pages are empty, or wrong."""

from __future__ import annotations

from typing import Any

import pytest

from ourodb.testing import cluster

pytestmark = pytest.mark.slow


def test_what_a_node_measures() -> None:
    with cluster(nodes=2) as ring:
        session = ring.session
        replication = "{'class': 'SimpleStrategy', 'replication_factor': 1}"
        session.execute(f"CREATE KEYSPACE shop WITH replication = {replication}")
        session.execute("CREATE TABLE shop.things (id int PRIMARY KEY, colour text)")
        session.execute("CREATE INDEX by_colour ON shop.things (colour) USING 'sai'")
        for number in range(20):
            session.execute("INSERT INTO shop.things (id, colour) VALUES (%s, 'red')", (number,))
            session.execute("SELECT * FROM shop.things WHERE id = %s", (number,))
        list(session.execute("SELECT * FROM shop.things"))
        nodes = [ring.connect(node=number) for number in range(2)]

        def rows(table: str) -> list[Any]:
            return [row for node in nodes for row in node.execute(f"SELECT * FROM system_views.{table}")]

        assert sum(row.count for row in rows("coordinator_write_latency")) == 20
        reads = rows("coordinator_read_latency")
        assert sum(row.count for row in reads) == 20
        assert all(0 < row.p50th_ms <= row.p99th_ms <= row.max_ms for row in reads if row.count)
        assert sum(row.count for row in rows("coordinator_scan_latency")) == 1
        assert {(row.keyspace_name, row.table_name) for row in rows("disk_usage")} >= {("shop", "things")}
        assert {row.address for row in rows("gossip_info")} == {node.address for node in ring.nodes}
        assert [(row.index_name, row.is_queryable) for row in rows("sai_column_indexes")] == [
            ("by_colour", True)
        ] * 2
        tables = session.execute(
            "SELECT table_name FROM system_virtual_schema.tables WHERE keyspace_name = 'system_views'"
        )
        for row in tables:
            rows(row.table_name)
