"""The way in which rows are found never changes an answer.

The same rows stand in tables that are read by their keys, by a clustering column, by an index, and whole. Queries drawn
by chance, in which values are written in all ways that SQL takes, give one answer from all of them.
"""

from __future__ import annotations

import os
import uuid
from collections.abc import Iterator
from decimal import Decimal
from random import Random
from typing import Any

import pytest
from tests.clients import cluster_of
from tests.harness.nodes import NodeProcess
from tests.harness.variants import sampled

from ourodb.testing.ring import TIMEOUT_S, Ring

pytestmark = [pytest.mark.slow, pytest.mark.soak(also=True)]

# By type: values as bound, some of them equal though they are written otherwise; and constants.
VALUES: dict[str, tuple[list[Any], list[str]]] = {
    "text": (["", "a", "A", "O'Hare", " a", "é", "5"], ["''", "'a'", "'A'", "'O''Hare'", "'5'"]),
    "int": ([0, 5, -5, 2**31 - 1], ["0", "5", "-5", "'5'", "5.0", "2147483648"]),
    "bigint": ([0, 5, -5, 2**40], ["0", "5.0", "-5", "1099511627776", "'5'"]),
    "varint": ([0, 5, -5, 10**20], ["0", "5", "5.0", "100000000000000000000"]),
    "decimal": (
        [Decimal(each) for each in ("0", "1.5", "1.50", "20", "2E+1", "-0.1")],
        ["1.5", "1.500", "20", "-0.10"],
    ),
    "double": ([0.0, -0.0, 1.5, -2.5, 1e300], ["0", "-0.0", "1.5", "1.50", "'1.5'", "-2.5"]),
    "boolean": ([True, False], ["true", "false", "'t'", "'false'"]),
    "uuid": (
        [uuid.UUID(int=each, version=4) for each in (1, 2**100)],
        [f"'{uuid.UUID(int=1, version=4)}'", f"'{str(uuid.UUID(int=2**100, version=4)).upper()}'"],
    ),
    "date": (["1970-01-01", "2024-02-29"], ["'1970-01-01'", "date '2024-02-29'"]),
    "timestamp": (
        [0, 1_704_063_600_000, 1_704_063_600_001],
        [
            "'1970-01-01'",
            "CAST('1970-01-01 10:00' AS DATE)",
            "'2023-12-31 23:00:00'",
            "'2023-12-31T23:00:00.001'",
            "1704063600000",
        ],
    ),
    "inet": (["10.0.0.1", "2001:db8::1"], ["'10.0.0.1'", "'2001:db8::1'"]),
    "blob": ([b"", b"\x00", b"\xca\xfe"], ["0xcafe", "0x00"]),
}
KEYS = {
    "by_key": "PRIMARY KEY (v, id)",
    "by_keys": "PRIMARY KEY ((v, two), id)",
    "by_clustering": "PRIMARY KEY (two, v, id)",
    "by_index": "PRIMARY KEY (id)",
    "whole": "PRIMARY KEY (id)",
}
CASES = [*[(kind, False) for kind in VALUES], ("text", True), ("blob", True)]
ON_THREE_NODES = [("decimal", False), ("text", True)]
QUERIES = 60 if os.environ.get("OURO_FULL") else 6
"""Of each type."""


@pytest.fixture(scope="module")
def one_node(node: NodeProcess) -> Iterator[Any]:
    with cluster_of(node, 4, None, schema_metadata_enabled=False) as cluster:
        session = cluster.connect()
        session.default_timeout = TIMEOUT_S
        yield in_keyspace(session)


@pytest.fixture(scope="module")
def three_nodes(ouro: Ring) -> Iterator[Any]:
    session = ouro.connect(schema_metadata_enabled=False)
    yield in_keyspace(session)
    session.cluster.shutdown()


def in_keyspace(session: Any) -> Any:
    replication = "{'class': 'SimpleStrategy', 'replication_factor': 1}"
    session.execute(f"CREATE KEYSPACE IF NOT EXISTS ways WITH replication = {replication}")
    session.set_keyspace("ways")
    return session


def fill(session: Any, kind: str, values: list[Any], tables: list[str]) -> None:
    """The same rows in all tables."""
    for table in (*tables, "others"):
        key = KEYS.get(table, "PRIMARY KEY (id)")
        session.execute(f"DROP TABLE IF EXISTS {table}")
        session.execute(f"CREATE TABLE {table} (v {kind}, two int, id int, {key})")
        insert = session.prepare(f"INSERT INTO {table} (v, two, id) VALUES (?, 2, ?)")
        for number, value in enumerate(values):
            session.execute(insert, (value, number))
    session.execute("CREATE INDEX ON by_index (v)")


def query(chance: Random, constants: list[str]) -> str:
    """One about the table T."""
    constant, another = chance.sample(constants, 2)
    condition = chance.choice(
        [
            f"t.v = {constant}",
            f"t.v IN ({constant}, {another})",
            f"{constant} = t.v",
            f"o.v = {constant}",
            f"t.v {chance.choice(('<', '<=', '>', '>=', '<>'))} {constant}",
            f"(t.v, t.id) {chance.choice(('<', '>=', '='))} ({constant}, 1)",
            f"t.v BETWEEN {constant} AND {another}",
            "true",
        ]
    )
    on = chance.choice(["t.v = o.v", "t.v = o.v AND o.id < 4", "o.v = t.v AND t.id > 0"]) + " AND t.two = 2"
    join = chance.choice(["JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN"])
    within = f"(SELECT 1 FROM T t WHERE {on} AND {condition})"
    return chance.choice(
        [
            f"SELECT o.id AS a, t.id AS b FROM others o {join} T t ON {on} WHERE {condition}",
            f"SELECT t.id AS a, 0 AS b FROM T t WHERE t.two = 2 AND {condition.replace('o.v', 't.v')}",
            f"SELECT o.id AS a, 0 AS b FROM others o WHERE {chance.choice(('', 'NOT '))}EXISTS {within}",
        ]
    )


def answer(session: Any, text: str) -> Any:
    try:
        return sorted(tuple(-1 if cell is None else cell for cell in row) for row in session.execute(text))
    except Exception as error:
        return f"{type(error).__name__}: {error}"


@pytest.mark.parametrize(("kind", "has_empty"), sampled(CASES, usual=set(CASES) - set(ON_THREE_NODES)))
def test_all_ways_give_one_answer(one_node: Any, kind: str, has_empty: bool) -> None:
    compare(one_node, kind, has_empty)


@pytest.mark.parametrize(("kind", "has_empty"), ON_THREE_NODES)
def test_also_where_other_nodes_have_the_rows(three_nodes: Any, kind: str, has_empty: bool) -> None:
    """With keys that have several spellings, and so several tokens, and with empty values."""
    compare(three_nodes, kind, has_empty)


def compare(ways: Any, kind: str, has_empty: bool) -> None:
    values, constants = VALUES[kind]
    # An empty value can't be a whole key.
    tables = [table for table in KEYS if not has_empty or table != "by_key"]
    fill(ways, kind, [value for value in values if has_empty or value not in ("", b"")], tables)
    chance = Random(f"{kind} {has_empty}")
    different = {}
    for _ in range(QUERIES):
        text = query(chance, constants)
        answers = {table: answer(ways, text.replace(" T t", f" {table} t")) for table in tables}
        if any(found != answers["whole"] for found in answers.values()) or isinstance(answers["whole"], str):
            different[text] = answers
    assert different == {}
