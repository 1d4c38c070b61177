"""The nodes count and sum a table of which a query needs nothing else.

If this fails, such a query fetches every row, or gets another answer than the engine would compute from the rows.
"""

from __future__ import annotations

import socket
import threading
import time
from collections.abc import Iterator
from contextlib import closing
from random import Random
from typing import Any

import pytest
from tests.harness.nodes import NodeProcess

from ourodb.client.connection import Client, ClientError
from ourodb.cql.wire.codes import Consistency
from ourodb.cql.wire.requests import QueryParameters
from ourodb.errors import InvalidRequest, RequestError
from ourodb.query.sql_messages import Ask, Question
from ourodb.sql.engine.engine import Engine, Task
from ourodb.sql.fetch.connections import NodeClient
from ourodb.sql.fetch.fetcher import AT_NODES

pytestmark = pytest.mark.slow

VALUES = {
    "tinyint": ["127", "127", "-3"],
    "int": ["2147483647", "2147483646", "-7", "blobAsInt(0x)"],
    "bigint": ["9223372036854775807", "9223372036854775806", "0", "blobAsBigint(0x)"],
    "varint": [f"{10**30}", "-5", "blobAsVarint(0x)"],
    "decimal": ["1.5", "1.50", "-0.005", "2E+3", "blobAsDecimal(0x)"],
    "double": ["0.5", "-2", "blobAsDouble(0x)"],
    "text": ["''", "'a'", "'Z'", "'é'"],
    "blob": ["0x", "0x00", "0xff"],
    "date": ["'1950-01-01'", "'2024-02-29'"],
    "timestamp": ["-5", "1704063600001", "blobAsTimestamp(0x)"],
    "time": ["'00:00:01'", "'10:20:30.000000001'"],
}
"""Sums that wrap in CQL, and empty values, which are nulls to SQL."""
NUMBERS = ("tinyint", "int", "bigint", "varint", "decimal")
TABLES = {"mixed": 40, "one_row": 1, "no_rows": 0, "led": 40}


@pytest.fixture(scope="module")
def engine(node: NodeProcess) -> Engine:
    draw = Random(1)
    with closing(Client((node.host, node.port), timeout_s=60)) as client:
        replication = "{'class': 'SimpleStrategy', 'replication_factor': 1}"
        for keyspace, kind in (("totals", "eventual"), ("totals_led", "global")):
            client.query(f"DROP KEYSPACE IF EXISTS {keyspace}")
            client.query(
                f"CREATE KEYSPACE {keyspace} WITH replication = {replication} AND consistency = '{kind}'"
            )
        names = ", ".join(f'"A {kind}"' for kind in VALUES)
        columns = ", ".join(f'"A {kind}" {kind}' for kind in VALUES)
        for table, rows in TABLES.items():
            client.query(f"CREATE TABLE {named(table)} (k int PRIMARY KEY, {columns})")
            for key in range(rows):
                values = ", ".join(draw.choice([*each * 8, "null"]) for each in VALUES.values())
                client.query(f"INSERT INTO {named(table)} (k, {names}) VALUES ({key}, {values})")
        client.query("CREATE TABLE totals.others (k int, c int, s int STATIC, PRIMARY KEY (k, c))")
        client.query("INSERT INTO totals.others (k, s) VALUES (1, 5)")
        client.query("CREATE TABLE totals.counted (k int PRIMARY KEY, n counter)")
        client.query("UPDATE totals.counted SET n = n + 3 WHERE k = 1")
    return Engine((node.host, node.port))


def named(table: str) -> str:
    return f"totals_led.{table}" if table == "led" else f"totals.{table}"


def answer(engine: Engine, text: str) -> Any:
    """The types and rows of the result, or its error."""
    question = Question(Ask.RUN, text, "totals", 1, consistency=Consistency.ONE)
    question.led, question.at_ms = ["totals_led"], time.time_ns() // 1_000_000 - 1
    try:
        found = engine.run(question, Task(60))
    except RequestError as error:
        return str(error)
    return found.columns, found.rows


def is_at_nodes(engine: Engine, text: str) -> bool:
    return any(AT_NODES.encode() in row for row in answer(engine, f"EXPLAIN {text}")[1])


def selections() -> Iterator[str]:
    yield ", ".join(["count(*)", *(f'count("A {kind}")' for kind in VALUES)])
    for function in ("sum", "avg"):
        yield ", ".join(f'{function}("A {kind}")' for kind in NUMBERS)
    for function in ("min", "max"):
        yield ", ".join(f'{function}("A {kind}")' for kind in VALUES if kind not in (*NUMBERS[3:], "double"))
    yield 'sum("A int") / count(k) AS a, avg(k) * 2 AS b, round(avg("A int"), 2) AS c, -avg("A decimal") AS d'


@pytest.mark.parametrize("table", TABLES)
def test_the_answer_is_that_of_the_engine_to_the_byte(engine: Engine, table: str) -> None:
    for selection in selections():
        text = f"SELECT {selection} FROM {named(table)} t"
        assert is_at_nodes(engine, text)
        assert not is_at_nodes(engine, f"{text} WHERE true")
        found = answer(engine, text)
        assert found == answer(engine, f"{text} WHERE true"), text
        assert not isinstance(found, str)


@pytest.mark.parametrize(
    ("text", "at_nodes"),
    [
        ("SELECT count(*) AS n FROM mixed {} HAVING max(k) > 3 ORDER BY n, sum(k) LIMIT 1", True),
        ("SELECT count(*) AS n FROM mixed {} HAVING max(k) > 300", True),
        ("SELECT k FROM one_row WHERE k < (SELECT avg(k) FROM mixed {})", True),
        ("WITH s AS (SELECT avg(k) AS a FROM mixed {}) SELECT a, a / 7 AS b FROM s", True),
        ("SELECT count(*), count(c), sum(s) FROM others {}", True),
        ("SELECT sum(n), avg(n), count(n) FROM counted {}", True),
        ("SELECT count(*) FROM mixed WHERE k < (SELECT avg(k) FROM mixed {})", False),
        ("SELECT count(*) OVER () AS n FROM mixed {}", False),
        ("SELECT count(*), sum(1) FROM mixed {}", False),
        ("SELECT count(*) FILTER (WHERE false) FROM mixed {}", False),
        ('SELECT count(DISTINCT "A int") FROM mixed {}', False),
        ('SELECT sum("A double"), count(*) FROM mixed {}', False),
        ("SELECT count(*) FROM mixed, one_row {}", False),
        ("SELECT (SELECT max(o.k) FROM mixed {}) AS m FROM one_row o", False),
        ("SELECT 1 AS one FROM mixed {}", False),
    ],
)
def test_which_queries_the_nodes_compute(engine: Engine, text: str, at_nodes: bool) -> None:
    assert is_at_nodes(engine, text.format("")) == at_nodes
    assert answer(engine, text.format("")) == answer(engine, text.format("WHERE true"))


def test_totals_need_no_memory_for_rows(engine: Engine, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(engine, "_fetched_max", 100)
    assert answer(engine, "SELECT sum(k) FROM mixed t")[1] == [b"\0\0\0\x08" + (780).to_bytes(8, "big")]
    assert "needs more than" in answer(engine, "SELECT sum(k + 0) FROM mixed t")


def test_the_own_node_computes_the_share_of_one_that_refuses(
    engine: Engine, node: NodeProcess, monkeypatch: pytest.MonkeyPatch
) -> None:
    text = "SELECT count(*), sum(k), min(k) FROM mixed t"
    right = answer(engine, text)
    willing, refusing = NodeClient((node.host, node.port)), NodeClient((node.host, node.port))

    def refuse(statement: str) -> None:
        raise InvalidRequest("Unknown function 'sql sum'")

    monkeypatch.setattr(refusing, "prepare", refuse)
    monkeypatch.setattr(engine._connections, "others", lambda role: [willing, refusing])
    assert answer(engine, text) == right


def test_a_patient_client_outlasts_its_timeout_until_it_is_closed(engine: Engine, node: NodeProcess) -> None:
    client = NodeClient((node.host, node.port))
    prepared = client.prepare("SELECT count(*) FROM totals.mixed")
    client.socket.close()
    client.socket, silent = socket.socketpair()
    client.socket.settimeout(0.01)
    client.is_patient = True
    with closing(silent):
        threading.Timer(0.2, client.close).start()
        with pytest.raises(ClientError, match=r"is lost|closed the connection"):
            list(client.pages(prepared, QueryParameters(Consistency.ONE, True, [])))
