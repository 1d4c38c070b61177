"""Tools over JDBC, such as DataGrip, DBeaver or Liquibase: what they are told of a schema is what Cassandra tells them.

``jdbc/cassandra5.txt`` is what the program in ``jdbc`` printed of ``jdbc/schema.cql`` on Apache Cassandra 5.
"""

from __future__ import annotations

import re
import subprocess

import pytest
from tests.clients import HAVE_LEADERS, cluster_of
from tests.clients.programs import HERE, java

pytestmark = pytest.mark.slow

JDBC = HERE / "jdbc"
TABLE_ID = re.compile(r"\b[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\b")


@pytest.mark.skipif(HAVE_LEADERS, reason="the keyspace says so")
def test_a_tool_sees_the_schema_that_cassandra_would_show(own_node, tmp_path):
    node = own_node.start()
    command = [*java("jdbc")(tmp_path), node.host, str(node.port), "browsed"]
    with cluster_of(node, 5, None) as cluster:
        session = cluster.connect()
        for statement in (JDBC / "schema.cql").read_text().splitlines():
            session.execute(statement)
        try:
            seen = subprocess.run(command, capture_output=True, text=True, timeout=240, check=False)
        finally:
            session.execute("DROP KEYSPACE browsed")
        name = cluster.metadata.cluster_name
    assert seen.returncode == 0, seen.stderr
    seen = TABLE_ID.sub("ID", seen.stdout.replace(f"{name} |", "CLUSTER |").replace(f"| {name}", "| CLUSTER"))
    assert seen.splitlines() == (JDBC / "cassandra5.txt").read_text().splitlines()
