"""If this fails, a node needs a package that the tests have, and that ``pip install '.[sql]'`` doesn't bring."""

from __future__ import annotations

import os
import re
from datetime import datetime
from decimal import Decimal
from importlib.metadata import packages_distributions
from pathlib import Path

import pytest
from cassandra.cluster import Cluster
from tests.harness.nodes import NodeProcess

pytestmark = pytest.mark.slow

REQUIREMENTS = Path(__file__).parents[2] / "requirements"


def locked(name: str) -> set[str]:
    return set(re.findall(r"(?m)^([\w.-]+)==", (REQUIREMENTS / f"{name}.txt").read_text()))


def test_a_node_joins_without_the_packages_of_the_tests(tmp_path: Path) -> None:
    absent = locked("dev") - locked("demo")
    hidden = [
        module
        for module, owners in packages_distributions().items()
        if all(owner.lower().replace("_", "-") in absent for owner in owners)
    ]
    assert "usearch" in hidden
    (tmp_path / "sitecustomize.py").write_text(f"import sys\nsys.modules.update(dict.fromkeys({hidden!r}))\n")
    path = os.pathsep.join(filter(None, [str(tmp_path), os.environ.get("PYTHONPATH")]))
    node = NodeProcess(tmp_path / "node", environment={"PYTHONPATH": path}).start()
    try:
        with Cluster([node.host], port=node.port, connect_timeout=60) as cluster:
            session = cluster.connect()
            session.default_timeout = 60
            for statement in (
                "CREATE KEYSPACE ks WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}",
                "CREATE TABLE ks.t (k int PRIMARY KEY, d decimal, at timestamp)",
                "INSERT INTO ks.t (k, d, at) VALUES (1, 1.5, '2024-02-29 12:00:00Z')",
            ):
                session.execute(statement)
            found = session.execute(
                "SELECT a.d / 4 AS d, b.at + interval '1 year' AS at, to_char(a.at, 'Mon') AS m"
                " FROM ks.t a JOIN ks.t b ON a.k = b.k"
            )
            assert list(found) == [(Decimal("0.375"), datetime.fromisoformat("2025-02-28 12:00"), "Feb")]
    finally:
        node.kill()
