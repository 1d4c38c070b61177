"""A table that a query names again is scanned once, and the engine tests conditions on small rows itself.

If this fails, such a query reads a table three times, loses rows, or needs more memory than its conditions leave.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from typing import Any

import pytest
from tests.harness.nodes import NodeProcess

from ourodb.client.connection import Client
from ourodb.cql.wire import codes
from ourodb.cql.wire.codes import Consistency
from ourodb.cql.wire.requests import QueryParameters
from ourodb.errors import InvalidRequest, ReadFailure
from ourodb.query.sql_messages import Ask, NotUnderstood, Question
from ourodb.sql.engine.engine import Engine, Task
from ourodb.sql.fetch import fetcher
from ourodb.sql.fetch.batches import Batch
from ourodb.sql.fetch.connections import NodeClient

pytestmark = pytest.mark.slow

ROWS = 300
"""More than a sample has."""


class Watched:
    """An engine in this process, and the CQL that it sends for pages."""

    def __init__(self, engine: Engine) -> None:
        self.engine = engine
        self.sent: list[str] = []

    def number(self, text: str, consistency: int = Consistency.ONE) -> int:
        self.sent.clear()
        question = Question(Ask.RUN, text, "scans", 1, consistency=consistency)
        (row,) = self.engine.run(question, Task(60)).rows
        return int.from_bytes(row[4:], "big")


@pytest.fixture(scope="module")
def engine(node: NodeProcess) -> Engine:
    with closing(Client((node.host, node.port), timeout_s=60)) as client:
        client.query("DROP KEYSPACE IF EXISTS scans")
        replication = "{'class': 'SimpleStrategy', 'replication_factor': 1}"
        client.query(f"CREATE KEYSPACE scans WITH replication = {replication}")
        client.query(
            "CREATE TABLE scans.t (k int, c int, v int, up int, big text, price decimal, PRIMARY KEY (k, c))"
        )
        inserts = [
            "INSERT INTO scans.t (k, c, v, up, big, price)"
            f" VALUES ({n // 3}, {n % 3}, {n}, {n // 30}, '{'x' * 600}', {n});"
            for n in range(ROWS)
        ]
        for start in range(0, ROWS, 30):
            client.query(f"BEGIN UNLOGGED BATCH {''.join(inserts[start : start + 30])} APPLY BATCH")
    return Engine((node.host, node.port))


@pytest.fixture
def watched(engine: Engine, monkeypatch: pytest.MonkeyPatch) -> Iterator[Watched]:
    found, send = Watched(engine), NodeClient._request

    def noting(client: NodeClient, prepared: Any, parameters: Any) -> Any:
        if parameters.paging_state is None and parameters.page_size == fetcher.PAGE_ROWS:
            found.sent += [text for text, each in client._prepared.items() if each is prepared]
        return send(client, prepared, parameters)

    monkeypatch.setattr(NodeClient, "_request", noting)
    monkeypatch.setattr(fetcher, "PAGE_ROWS", 70)
    monkeypatch.setattr(fetcher, "PAGE_CELLS", 0)
    yield found
    engine._connections.renew()


THRICE = """SELECT count(*) FROM t a JOIN t b ON b.k = a.up AND b.c IN (0, 2) JOIN t d ON d.v = a.v + 1 AND d.up < 5
WHERE a.v >= 100"""


def test_a_table_named_three_times_is_scanned_once(watched: Watched) -> None:
    assert watched.number(THRICE) == 2 * 49
    assert watched.sent == ["SELECT k, c, up, v FROM scans.t"]


def test_a_scan_that_outgrows_the_spare_memory_is_read_again(
    watched: Watched, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The rows that meet the conditions fit, the whole table doesn't."""
    monkeypatch.setattr(watched.engine, "_fetched_max", 7_000)
    assert watched.number(THRICE) == 2 * 49
    assert sum("k = ?" not in text for text in watched.sent) == 2
    with pytest.raises(InvalidRequest, match="needs more than"):
        watched.number("SELECT sum(k + c + v + up) FROM t")


@pytest.mark.parametrize(
    ("text", "right", "is_at_nodes"),
    [
        ("SELECT count(up) FROM t WHERE v < 7", 7, True),
        ("SELECT count(up) FROM t WHERE price < 7", 7, False),
        ("SELECT count(big) FROM t WHERE price < 7", 7, True),
        ("SELECT count(up) FROM t WHERE price < 7 AND c = 1", 2, True),
        ("SELECT count(*) FROM t a JOIN t b ON b.v = a.v + 1 WHERE a.v < 7 AND b.v < 7", 6, True),
        ("SELECT count(*) FROM t a JOIN t b ON b.v = a.v + 1 WHERE a.v < 7 AND b.v < 9", 7, False),
    ],
)
def test_nodes_get_the_conditions_that_save_work(
    watched: Watched, text: str, right: int, is_at_nodes: bool
) -> None:
    assert watched.number(text) == right
    assert ["< ?" in each for each in watched.sent] == [is_at_nodes]


def test_a_page_ends_after_the_rows_read_however_few_pass(engine: Engine, node: NodeProcess) -> None:
    text = "SELECT v FROM scans.t WHERE v = 7 ALLOW FILTERING"
    with closing(NodeClient((node.host, node.port))) as client:
        pages = client.pages(client.prepare(text), QueryParameters(Consistency.ONE, True, [], page_size=70))
        assert sorted(page.rows for page in pages) == [0, 0, 0, 0, 1]


@pytest.mark.parametrize("rest", ["", "WHERE k = 2", "WHERE k = 2 AND c = 1", "WHERE k = -1"])
def test_the_engine_gets_in_columns_what_others_get_in_rows(
    engine: Engine, node: NodeProcess, rest: str
) -> None:
    text = f"SELECT big, c, price FROM scans.t {rest}"
    with closing(NodeClient((node.host, node.port))) as client:
        pages = client.pages(client.prepare(text), QueryParameters(Consistency.ONE, True, [], page_size=70))
        columns = [cells.listed() for cells in Batch.of(list(pages), "abc").columns.values()]
        assert list(map(list, zip(*columns, strict=True))) == client.query(text)


def test_a_node_that_sends_rows_reads_its_share(
    watched: Watched, node: NodeProcess, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(codes, "IN_COLUMNS", "UNKNOWN_TO_THE_NODE")
        other = NodeClient((node.host, node.port))
    monkeypatch.setattr(watched.engine._connections, "others", lambda role: [other])
    assert watched.number("SELECT sum(v + c) FROM t WHERE true") == sum(n + n % 3 for n in range(ROWS))
    assert other.socket.fileno() >= 0, "the own node has read in its place"
    other.close()


def test_the_own_node_goes_on_where_another_met_too_many_tombstones(
    watched: Watched, node: NodeProcess, monkeypatch: pytest.MonkeyPatch
) -> None:
    other = NodeClient((node.host, node.port))
    look, pages = other._decode_page, []

    def failing(*response: Any) -> Any:
        if pages:
            raise ReadFailure(Consistency.ONE, 0, 1, {}, False, "too many tombstones")
        pages.append(look(*response))
        return pages[0]

    monkeypatch.setattr(other, "_decode_page", failing)
    monkeypatch.setattr(watched.engine._connections, "others", lambda role: [other])
    assert watched.number("SELECT count(up) FROM t WHERE v < 250") == 250
    assert pages[0].paging_state is not None


@pytest.mark.parametrize(("keys", "requests"), [(90, 0), (20, 20)])
def test_many_keys_are_found_in_a_scan_if_the_table_is_small(
    watched: Watched, monkeypatch: pytest.MonkeyPatch, keys: int, requests: int
) -> None:
    monkeypatch.setattr(fetcher, "TRIED_ROWS_MIN", 50)
    text = f"SELECT count(v) FROM t WHERE k IN {tuple(range(keys))} AND c IN (0, 2)"
    assert watched.number(text) == 2 * keys
    assert len(watched.sent) == requests


def test_rows_that_the_nodes_left_out_are_not_missed_by_another_source(watched: Watched) -> None:
    text = "SELECT count(*) FROM t a JOIN t b ON b.v = a.v + {} WHERE a.c = 1 AND b.c = {}"
    assert watched.number(text.format(1, 2)) == ROWS // 3
    assert len(watched.sent) == 2
    assert watched.number(text.format(3, 1)) == ROWS // 3 - 1
    assert len(watched.sent) == 1


@pytest.mark.parametrize("level", [Consistency.SERIAL, Consistency.LOCAL_SERIAL])
def test_no_scan_replaces_a_read_through_paxos(
    watched: Watched, monkeypatch: pytest.MonkeyPatch, level: int
) -> None:
    """Neither a scan that the other source has left, nor a new one."""
    assert watched.number("SELECT count(*) FROM t a JOIN t b ON b.k = a.up", level) == 3 * ROWS
    assert sum("k = ?" in each for each in watched.sent) == 10
    monkeypatch.setattr(fetcher, "TRIED_ROWS_MIN", 50)
    assert watched.number(f"SELECT count(v) FROM t WHERE k IN {tuple(range(40))}", level) == 3 * 40
    assert sum("k = ?" in each for each in watched.sent) == 40


def test_a_scan_with_conditions_at_the_nodes_takes_no_columns_of_another_source(watched: Watched) -> None:
    text = "SELECT count(b.big) FROM t a JOIN t b ON b.k = a.up WHERE a.c = 1 AND b.c = 1"
    assert watched.number(text) == ROWS // 3
    assert ["k = ?" in each for each in watched.sent if "big" in each] == [True] * 10


@pytest.mark.parametrize("call", ["sum(count(*)) OVER ()", "rank() OVER (ORDER BY count(*))"])
def test_an_unused_column_beside_an_aggregate_in_a_window_is_refused(watched: Watched, call: str) -> None:
    with pytest.raises(NotUnderstood, match="GROUP BY"):
        watched.number(f"SELECT n FROM (SELECT k, {call} n FROM t) s")


@pytest.mark.parametrize("call", ["count(v)", "count(*) FILTER (WHERE v >= 0)"])
def test_an_unused_column_beside_a_window_is_not_read(watched: Watched, call: str) -> None:
    assert watched.number(f"SELECT max(n) FROM (SELECT big, {call} OVER () n FROM t) s") == ROWS
    assert watched.sent == ["SELECT v FROM scans.t"]


def test_the_nodes_get_the_limit(watched: Watched) -> None:
    assert watched.number("SELECT 7 + 0 * v FROM t a LIMIT 1") == 7
    assert watched.sent == ["SELECT v FROM scans.t LIMIT ?"]


def test_large_rows_after_small_ones_cost_no_memory(
    watched: Watched, node: NodeProcess, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The sample misses them, so they all come, but only those that meet the condition are kept."""
    with closing(Client((node.host, node.port), timeout_s=60)) as client:
        client.query("CREATE TABLE scans.growing (k int, c int, v decimal, big text, PRIMARY KEY (k, c))")
        for n in range(2 * fetcher.SAMPLE_ROWS):
            big = "x" * (2_000 if n >= fetcher.SAMPLE_ROWS else 1)
            client.query(f"INSERT INTO scans.growing (k, c, v, big) VALUES (0, {n}, {n % 50}, '{big}')")
    monkeypatch.setattr(watched.engine, "_catalog", (-1, {}))
    monkeypatch.setattr(watched.engine, "_fetched_max", 7_000)
    assert watched.number("SELECT count(big) FROM growing WHERE v > 48") == 4
    assert watched.sent == ["SELECT big, v FROM scans.growing"]
