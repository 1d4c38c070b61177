"""What a real node tells of its index of changes. Broken, an operator can't see what ``cdc`` costs."""

from __future__ import annotations

import re
import time
import urllib.request

import pytest
from rich.console import Console

from ourodb.cli.tables import rendered
from ourodb.testing import cluster

pytestmark = pytest.mark.slow


def test_tables_and_metrics_have_size_and_age() -> None:
    with cluster(nodes=1) as ring:
        for statement in (
            "CREATE KEYSPACE shop WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}",
            "CREATE TABLE shop.followed (k int PRIMARY KEY) WITH cdc = true",
            "CREATE TABLE shop.plain (k int PRIMARY KEY)",
            "INSERT INTO shop.followed (k) VALUES (1)",
        ):
            ring.session.execute(statement)
        node = ring.nodes[0]
        report = node.status("/tables")
        with urllib.request.urlopen(f"http://{node.admin}/metrics") as answer:
            metrics = answer.read().decode()
        options = ring.session.execute("SELECT cdc FROM system_schema.tables WHERE keyspace_name = 'shop'")
        assert [row.cdc for row in options] == [True, None]
    kept = {table["table"]: table["changes"] for table in report["tables"]}
    assert kept["plain"] is None
    assert kept["followed"]["bytes"] > 0
    labels = '{keyspace="shop",table="followed"}'
    assert f"ouro_table_changes_bytes{labels} {kept['followed']['bytes']}.0" in metrics
    assert f"ouro_table_changes_age_seconds{labels} " in metrics
    console = Console(width=200)
    with console.capture() as shown:
        console.print(rendered(report, 200, time.time()))
    assert re.search(r"shop\.followed .* B, oldest ", shown.get())
