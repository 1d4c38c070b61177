"""Rows and views of release 3 that Cassandra would refuse keep working, and so do its decimals in keys and indexes."""

from __future__ import annotations

from pathlib import Path

import pytest
from tests.goldens.script import Runner, Statement
from tests.harness.nodes import NodeProcess
from tests.harness.released import RELEASE_3, sources

pytestmark = pytest.mark.slow

VIEW = (
    "CREATE MATERIALIZED VIEW IF NOT EXISTS chosen AS SELECT p, c FROM t"
    " WHERE p IS NOT NULL AND c IS NOT NULL AND s = 1 PRIMARY KEY (c, p)"
)
WRITTEN = [
    "CREATE TABLE t (p int, c decimal, s int static, v decimal, PRIMARY KEY (p, c))",
    "CREATE INDEX ON t (v)",
    VIEW,
    "INSERT INTO t (p, c, s, v) VALUES (1, 20, 1, 1.50)",
    "INSERT INTO t (p, c, s, v) VALUES (2, 20, 2, 1.5)",
    "CREATE TABLE dense (p int, c text, v int, PRIMARY KEY (p, c)) WITH COMPACT STORAGE",
    "INSERT INTO dense (p, c, v) VALUES (1, '', 7)",
]
READ = [
    (VIEW, "ok"),
    ("SELECT * FROM chosen WHERE c = 20.0", "c decimal | p int\n20 | 1\n(1 row)"),
    ("SELECT p FROM t WHERE v = 1.50", "p int\n1\n(1 row)"),
    ("SELECT p FROM t WHERE v = 1.500 ALLOW FILTERING", "p int\n1\n2\n(2 rows)"),
    ("SELECT c FROM t WHERE p = 2 AND c = 20.00", "c decimal\n20\n(1 row)"),
    ("SELECT v FROM dense WHERE p = 1 AND c = ''", "v int\n7\n(1 row)"),
    ("UPDATE dense SET v = 8 WHERE p = 1 AND c = ''", "ok"),
    ("SELECT v FROM dense", "v int\n8\n(1 row)"),
    ("DELETE FROM dense WHERE p = 1 AND c = ''", "ok"),
    ("SELECT v FROM dense", "v int\n(0 rows)"),
    (VIEW.replace("chosen", "again"), "schema change: CREATED TABLE ks.again"),
    ("UPDATE t SET s = 1 WHERE p = 2", "ok"),
    ("UPDATE t SET s = 5 WHERE p = 1", "ok"),
    ("SELECT p FROM again", "p int\n2\n(1 row)"),
]


def answers(node: NodeProcess, texts: list[str], *, is_new: bool) -> list[str]:
    node.start()
    try:
        runner = Runner(node.host, node.port, "ks", is_new=is_new)
        found = [runner.answer(Statement(text)) for text in texts]
        runner.leave()
        return found
    finally:
        node.stop()


def test_the_store_of_the_last_release_answers(tmp_path: Path) -> None:
    node = NodeProcess(tmp_path / "data")
    node.environment = {"PYTHONPATH": str(sources(tmp_path / "old", RELEASE_3))}
    assert not [each for each in answers(node, WRITTEN, is_new=True) if "error" in each]
    node.environment = {}
    assert answers(node, [text for text, _ in READ], is_new=False) == [wanted for _, wanted in READ]
