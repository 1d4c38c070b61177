"""Joins as clients meet them: prepared, paged, with what can go wrong; and what is fetched for them.

If this fails, a join reads whole tables for one customer, loses rows between pages, or leaves a client waiting.
"""

from __future__ import annotations

import os
import time
import uuid
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import datetime
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest
from cassandra import ConsistencyLevel, InvalidRequest, OperationTimedOut
from cassandra.cluster import Cluster
from cassandra.encoder import ValueSequence
from cassandra.protocol import SyntaxException
from cassandra.query import SimpleStatement
from tests.harness.keyspaces import keyspace_cql
from tests.harness.nodes import NodeProcess

from ourodb.client.connection import Client
from ourodb.cql.wire.client_messages import encode_query
from ourodb.cql.wire.codes import QUERY
from ourodb.cql.wire.requests import QueryParameters
from ourodb.testing.process import until
from ourodb.testing.ring import Ring

pytestmark = pytest.mark.slow

BOTH_KINDS = pytest.mark.parametrize("shop", ["eventual", "global"], indirect=True)
"""For tests of how rows are fetched: leaders change nothing else."""

OF_ONE = """
SELECT p.name, o.at, t.name AS thing
FROM people p JOIN orders o ON o.who = p.id LEFT JOIN products t ON t.id = o.product WHERE p.id = ?
"""


def fetched(session: Any, text: str, *values: Any) -> dict[str, tuple[str, int | None, int]]:
    """By table: how it was read, how many partitions were asked for, and the rows that came."""
    rows = session.execute(session.prepare(f"EXPLAIN ANALYZE {text}"), values)
    return {row.table.partition(".")[2]: (row.read, row.partitions, row.rows) for row in rows}


@BOTH_KINDS
def test_a_join_that_names_its_keys_reads_only_these_partitions(shop: Any) -> None:
    found = fetched(shop, OF_ONE, 3)
    orders = shop.execute("SELECT count(*) FROM orders WHERE who = 3").one()[0]
    things = len({row.product for row in shop.execute("SELECT product FROM orders WHERE who = 3")} - {None})
    assert orders > 1
    assert found["people"] == ("by key", 1, 1)
    assert found["orders"] == ("by the keys in p.id", 1, orders)
    assert found["products"][:2] == ("by the keys in o.product", things)


def test_keys_are_found_by_numbers_of_another_size(shop: Any) -> None:
    found = fetched(
        shop, "SELECT p.id FROM products t JOIN people p ON p.id = t.stock WHERE t.id = 3 OR t.id = 4"
    )
    assert found["people"][0] == "by the keys in t.stock"


@BOTH_KINDS
def test_conditions_are_asked_of_the_tables(shop: Any) -> None:
    text = "SELECT count(*) FROM people p JOIN orders o ON o.who = p.id WHERE p.city = 'Paris'"
    people = len(list(shop.execute("SELECT id FROM people WHERE city = 'Paris' ALLOW FILTERING")))
    found = fetched(shop, text)
    assert found["people"] == ("all partitions", None, people)
    assert found["orders"][:2] == ("by the keys in p.id", people)


@BOTH_KINDS
def test_what_an_index_finds_is_not_looked_for_in_all_partitions(shop: Any) -> None:
    shop.execute("CREATE TABLE IF NOT EXISTS visits (id int PRIMARY KEY, who int, place text)")
    shop.execute("CREATE INDEX IF NOT EXISTS visits_by_who ON visits (who)")
    shop.execute("CREATE INDEX IF NOT EXISTS visits_by_place ON visits (place)")
    for each in range(40):
        shop.execute(
            "INSERT INTO visits (id, who, place) VALUES (%s, %s, %s)", (each, each % 8, f"place {each % 5}")
        )
    text = "SELECT v.id FROM people p JOIN visits v ON v.who = p.id WHERE p.id IN (3, 4) ORDER BY v.id"
    assert [row.id for row in shop.execute(text)] == [each for each in range(40) if each % 8 in (3, 4)]
    assert fetched(shop, text)["visits"] == ("by the index on who, for the values in p.id", 2, 10)
    text = "SELECT p.id FROM visits v JOIN people p ON p.id = v.who WHERE v.place = 'place 2'"
    assert len(list(shop.execute(text))) == 8
    assert fetched(shop, text)["visits"] == ("by the index on place", None, 8)


@pytest.mark.parametrize(
    ("condition", "price"),
    [("price < 40 AND price < 3", range(3)), ("price > 1 AND price = 7 AND price < 90", range(7, 8))],
)
@BOTH_KINDS
def test_conditions_that_a_table_cannot_be_asked_for_together(
    shop: Any, condition: str, price: range
) -> None:
    """The whole query is applied to what comes, so some of them will do."""
    shop.execute("CREATE TABLE IF NOT EXISTS priced (id int PRIMARY KEY, price int)")
    for each in range(50):
        shop.execute("INSERT INTO priced (id, price) VALUES (%s, %s)", (each, each))
    # Often, since nodes are asked at the same time.
    for _ in range(10):
        found = shop.execute(f"SELECT t.price FROM priced t WHERE {condition} ORDER BY 1")
        assert [row.price for row in found] == list(price)


def test_a_mistake_in_cql_is_told_as_cassandra_does(shop: Any) -> None:
    for text in (
        "SELECT id FROM people WERE id = 1",
        "SELECT id, FROM people",
        "SELECT id FROM people LIMIT x",
    ):
        with pytest.raises(
            SyntaxException, match=r"line 1:\d+ (no viable alternative|mismatched|extraneous)"
        ):
            shop.execute(text)


@BOTH_KINDS
def test_sql_about_one_table_costs_what_it_names(shop: Any) -> None:
    """It doesn't read other partitions than CQL would."""
    text = "SELECT at FROM orders WHERE who = ? AND quantity <> 3 ORDER BY quantity, at"
    assert fetched(shop, text, 3)["orders"][:2] == ("by key", 1)
    paged = shop.prepare("SELECT id, id AS n FROM people WHERE id <> :some ORDER BY n DESC")
    paged.fetch_size = 7
    assert [row.n for row in shop.execute(paged, {"some": 5})] == [n for n in range(39, -1, -1) if n != 5]


def test_names_that_differ_in_case(shop: Any) -> None:
    shop.execute('CREATE TABLE IF NOT EXISTS cased (id int PRIMARY KEY, "Name" text, name text, "NAME" int)')
    shop.execute("""INSERT INTO cased (id, "Name", name, "NAME") VALUES (1, 'a', 'b', 3)""")
    found = shop.execute(
        'SELECT a."Name", a.name, "A"."NAME", A.Name AS "Id", "A".id FROM cased a JOIN cased "A" ON a.id = "A".id'
    )
    assert found.column_names == ["Name", "name", "NAME", "Id", "id"]
    assert tuple(found.one()) == ("a", "b", 3, "b", 1)


def test_values_as_drivers_write_them(shop: Any) -> None:
    """The stock driver writes the values of statements that aren't prepared into their text."""
    shop.execute("CREATE TABLE IF NOT EXISTS seen (who uuid, at timestamp, raw blob, PRIMARY KEY (who, at))")
    values = uuid.UUID(int=5, version=4), datetime(2020, 1, 1, 10), b"\x00\xff"
    shop.execute("INSERT INTO seen (who, at, raw) VALUES (%s, %s, %s)", values)
    text = "SELECT s.raw FROM seen s JOIN seen t ON t.who = s.who WHERE "
    for name, value in zip(("who", "at", "raw"), values, strict=True):
        assert shop.execute(f"{text} s.{name} = %s", (value,)).one().raw == values[2]
    assert shop.execute(f"{text} s.who IN %s", (ValueSequence([values[0]]),)).one().raw == values[2]
    assert shop.execute(shop.prepare(f"{text} s.who IN ?"), ([values[0]],)).one().raw == values[2]
    assert shop.execute(shop.prepare(f"{text} s.at NOT IN :some"), {"some": [values[1]]}).one() is None


def test_prepared_with_markers_of_the_types_where_they_stand(shop: Any) -> None:
    prepared = shop.prepare(
        "SELECT id FROM people WHERE (score < :most OR city = :city) AND born > :day ORDER BY id LIMIT :count"
    )
    assert [spec.type.typename for spec in prepared.column_metadata] == ["double", "varchar", "date", "int"]
    assert [spec.name for spec in prepared.column_metadata] == ["most", "city", "day", "count"]
    values = {"most": 2.0, "city": "Rome", "day": "1960-01-01", "count": 5}
    assert len(list(shop.execute(prepared, values))) == 5


@pytest.mark.smoke("eventual")
@BOTH_KINDS
def test_pages_may_come_from_any_node(shop: Any) -> None:
    text = "SELECT a.id, b.who, b.at FROM people a CROSS JOIN orders b ORDER BY 1, 2, 3"
    whole = list(shop.execute(SimpleStatement(text, fetch_size=100_000)))
    paged = list(shop.execute(SimpleStatement(text, fetch_size=700)))
    assert len(whole) == 40 * len(set(whole)) // 40 == len(paged)
    assert whole == paged


@pytest.mark.parametrize(("size", "pages"), [(20, [20, 20, 0]), (40, [40, 0]), (30, [30, 10]), (41, [40])])
def test_a_full_last_page_carries_a_state(shop: Any, size: int, pages: list[int]) -> None:
    text = "SELECT a.id FROM people a JOIN people b ON a.id = b.id"
    result = shop.execute(SimpleStatement(text, fetch_size=size))
    found = [len(result.current_rows)]
    while result.has_more_pages:
        result.fetch_next_page()
        found.append(len(result.current_rows))
    assert found == pages


def test_a_page_of_a_result_that_is_gone(shop: Any) -> None:
    text = "SELECT a.id, b.id AS other FROM people a CROSS JOIN people b"
    first = shop.execute(SimpleStatement(text, fetch_size=100))
    state = bytearray(first.paging_state)
    state[8] ^= 0xFF
    with pytest.raises(InvalidRequest, match="isn't kept any more: run the statement again"):
        shop.execute(SimpleStatement(text, fetch_size=100), paging_state=bytes(state))


@pytest.mark.parametrize("version", [4, 5])
def test_a_client_hears_of_new_columns_though_another_has_prepared_first(shop: Any, version: int) -> None:
    table = f"widened{version}"
    text = f"SELECT g.* FROM {table} g JOIN people p ON p.id = g.id"
    shop.execute(f"CREATE TABLE {table} (id int PRIMARY KEY, z int)")
    shop.execute(f"INSERT INTO {table} (id, z) VALUES (1, 2)")
    with Cluster(shop.cluster.contact_points, port=shop.cluster.port, protocol_version=version) as cluster:
        other = cluster.connect(shop.keyspace, wait_for_all_pools=True)
        prepared = other.prepare(text)
        shop.execute(f"ALTER TABLE {table} ADD b text")
        shop.prepare(text)
        assert other.execute(prepared).one()._asdict() == {"id": 1, "b": None, "z": 2}


@BOTH_KINDS
def test_a_table_that_gains_a_column(shop: Any) -> None:
    shop.execute("CREATE TABLE growing (id int PRIMARY KEY, a int)")
    shop.execute("INSERT INTO growing (id, a) VALUES (1, 2)")
    prepared = shop.prepare("SELECT * FROM growing g JOIN people p ON p.id = g.id")
    before = shop.execute(prepared).one()
    shop.execute("ALTER TABLE growing ADD b text")
    shop.execute("UPDATE growing SET b = 'x' WHERE id = 1")
    after = shop.execute(shop.prepare("SELECT g.*, p.name FROM growing g JOIN people p ON p.id = g.id")).one()
    assert (before.a, after.a, after.b) == (2, 2, "x")
    assert shop.execute(prepared).one().a == 2
    shop.execute("DROP TABLE growing")
    with pytest.raises(InvalidRequest, match="table growing does not exist"):
        shop.execute("SELECT * FROM growing g JOIN people p ON p.id = g.id")


@pytest.mark.parametrize(
    ("text", "told"),
    [
        ("SELECT x FROM people a JOIN people b ON true", "Column 'x' could not be resolved"),
        ("SELECT a.x FROM people a JOIN people b ON true", "Unknown column: x"),
        ("SELECT * FROM people a JOIN nobody b ON true", "table nobody does not exist"),
        ("SELECT * FROM no.people a JOIN people b ON true", "keyspace no does not exist"),
        (
            "SELECT a.id FROM people a JOIN people b ON a.id = b.name",
            "Could not convert|Cannot compare|types",
        ),
        ("SELECT getenv('PATH') FROM people a JOIN people b ON true", "Unknown function 'getenv'"),
        ("SELECT * FROM read_csv('/etc/passwd') a JOIN people b ON true", "Rows can only come from tables"),
        ("SELECT * FROM people a JOIN '/etc/passwd' b ON true", "does not exist"),
        ("SELECT * FROM people a JOIN people b ON true; DROP TABLE x", "Only one query"),
        (
            "SELECT * FROM information_schema.tables a JOIN people b ON true",
            "information_schema does not exist",
        ),
        ("WITH x AS (DELETE FROM people) SELECT * FROM x", "can't stand in a query"),
        ("SELECT a.id INTO y FROM people a JOIN people b ON true", "can't stand in a query"),
        # CQL but for its meaning, and no SQL at all.
        ("SELECT id, count(*) FROM people GROUP BY floor(id, 1h)", "Invalid call to function floor"),
        ("SELECT nme FROM people", "Undefined column name nme"),
        ("SELECT id FROM people WHERE id = 'x'", r"Invalid STRING constant \(x\)"),
        ("SELECT id FROM people WHERE name = 5", r"Invalid INTEGER constant \(5\)"),
        ("SELECT id FROM people WHERE id = (1, 2)", "Invalid tuple type literal"),
        ("SELECT name[1] FROM people WHERE id = 1", "Invalid element selection"),
        ("SELECT id FROM nobody WHERE id <> 1", "table nobody does not exist"),
        # SQL could answer, but only a whole table would tell.
        ("SELECT id FROM people WHERE city = 'Rome'", "use ALLOW FILTERING"),
        ("SELECT id FROM people WHERE id > 1 AND city = 'Rome'", "use ALLOW FILTERING"),
        # Plainly SQL.
        ("SELECT nme FROM people WHERE city <> 'Rome'", "Column 'nme' could not be resolved"),
        ("SELECT a.id FROM people a JOIN people b ON a.id = 'x'", "invalid input syntax for type integer"),
        ("SELECT a.id FROM people a ANTI JOIN people b ON a.id = b.id", "ANTI JOIN isn't SQL"),
    ],
)
def test_what_is_wrong_is_told(shop: Any, text: str, told: str) -> None:
    with pytest.raises(InvalidRequest, match=told):
        shop.execute(text)


@pytest.mark.parametrize(
    "value",
    [
        "'; ATTACH 'x.db'; --",
        "' OR 1=1 --",
        "/* */ read_text('/etc/passwd')",
        '$1 $$ \\ " ` é \x01',
        "x'); SET memory_limit='1GB'; SELECT ('",
    ],
)
def test_text_of_users_stays_text(shop: Any, value: str) -> None:
    quoted = value.replace("'", "''")
    name = value.replace('"', '""')
    join = "FROM people a JOIN people b ON a.id = b.id WHERE a.id = 1"
    assert shop.execute(f"SELECT '{quoted}' AS x {join}").one().x == value
    comment = value.replace("/*", "").replace("*/", "")
    assert shop.execute(f"SELECT a.id /* {comment} */ AS x {join} -- {comment}").one().x == 1
    prepared = shop.prepare(
        "SELECT count(*) AS n FROM people a JOIN people b ON a.id = b.id WHERE a.name = ?"
    )
    assert shop.execute(prepared, (value,)).one().n == 0
    row = shop.execute(f'SELECT a.id AS "{name}" FROM people a JOIN people b ON a.id = b.id WHERE a.id = 1')
    assert row.column_names == [value]
    assert shop.execute(
        f'SELECT "{name}".id FROM people "{name}" JOIN people b ON "{name}".id = b.id AND b.id = 1'
    ).one()


@BOTH_KINDS
def test_types_that_lie_in_the_store_element_by_element(shop: Any) -> None:
    shop.execute("CREATE TYPE IF NOT EXISTS place (street text, number int)")
    shop.execute(
        """CREATE TABLE kinds (id int PRIMARY KEY, l list<int>, s set<text>, m map<text, double>,
            t frozen<tuple<int, text>>, u frozen<place>, d duration, i inet, v varint, c time, b blob, n decimal,
            y tinyint, f float)"""
    )
    shop.execute(
        """INSERT INTO kinds (id, l, s, m, t, u, d, i, v, c, b, n, y, f) VALUES (1, [3, 1], {'b', 'a'}, {'x': 1.5},
            (7, null), {street: 'É', number: 4}, 2d3h, '10.0.0.1', 123456789012345678901234567890, '10:11:12.123456',
            0x00ff, -1.50, -3, 0.5)"""
    )
    shop.execute("INSERT INTO kinds (id) VALUES (2)")
    names = "l s m t u d i v c b n y f".split()
    plain = {row.id: row for row in shop.execute(f"SELECT id, {', '.join(names)} FROM kinds")}
    joined = shop.execute(
        f"SELECT k.id, {', '.join(f'k.{name}' for name in names)} FROM kinds k JOIN people p ON p.id = k.id"
    )
    for row in joined:
        for name in names:
            assert getattr(row, name) == getattr(plain[row.id], name), name
    shop.execute("INSERT INTO kinds (id, n) VALUES (3, 1e-30)")
    text = "SELECT k.n FROM kinds k JOIN people p ON p.id = k.id WHERE k.id = 3"
    assert shop.execute(text).one().n == Decimal("1e-30")
    shop.execute("INSERT INTO kinds (id, n) VALUES (3, 1e-3000)")
    with pytest.raises(InvalidRequest, match="Column n has a number of more than 1000 digits"):
        shop.execute(text)
    shop.execute("DROP TABLE kinds")


@pytest.mark.parametrize("shop", ["global"], indirect=True)
def test_all_tables_with_leaders_are_read_as_of_one_moment(shop: Any) -> None:
    """Money that moves from one table to another is always in one of them."""
    for table in ("cash", "cards"):
        shop.execute(f"CREATE TABLE {table} (id int PRIMARY KEY, cents int)")
        for number in range(8):
            shop.execute(f"INSERT INTO {table} (id, cents) VALUES ({number}, 100)")
    move = shop.prepare(
        """BEGIN TRANSACTION
        UPDATE shop_global.cash SET cents -= 1 WHERE id = ?;
        UPDATE shop_global.cards SET cents += 1 WHERE id = ?;
        COMMIT TRANSACTION"""
    )
    asked = "SELECT sum(a.cents) + sum(b.cents) AS cents FROM cash a JOIN cards b ON b.id = a.id"
    under_way = []
    for number in range(12):
        under_way += [shop.execute_async(move, (number % 8, (number + each) % 8)) for each in range(10)]
        assert shop.execute(asked).one().cents == 1600
    for each in under_way:
        each.result()
    assert shop.execute("SELECT sum(cents) AS cents FROM cash").one().cents == 800 - len(under_way)


@pytest.fixture
def strict(tmp_path: Any) -> Iterator[Any]:
    """A node that gives joins a second."""
    with numbers(NodeProcess(tmp_path / "data", "--joins-seconds=1")) as session:
        yield session


@contextmanager
def numbers(process: NodeProcess) -> Iterator[Any]:
    """A session on a node that runs meanwhile, with 300 of them."""
    from cassandra.cluster import Cluster

    process.start()
    cluster = Cluster([process.host], port=process.port)
    session = cluster.connect()
    session.execute(keyspace_cql("ks", 1))
    session.set_keyspace("ks")
    session.execute("CREATE TABLE numbers (id int PRIMARY KEY)")
    for number in range(300):
        session.execute(f"INSERT INTO numbers (id) VALUES ({number})")
    yield session
    cluster.shutdown()
    process.stop()


def test_what_takes_too_long_or_is_too_much_ends(strict: Any) -> None:
    ended = "longer than 1 s"
    product = "numbers a, numbers b, numbers c, numbers d"
    with pytest.raises(InvalidRequest, match=ended):
        strict.execute(f"SELECT sum(a.id * b.id + c.id * d.id) FROM {product}", timeout=30)
    with pytest.raises(InvalidRequest, match=r"more than 64 MiB|longer than 1 s"):
        strict.execute(f"SELECT a.id, b.id, c.id FROM {product}", timeout=60)
    # A client that gives up leaves nothing that others wait for.
    with pytest.raises(OperationTimedOut):
        strict.execute(f"SELECT max(a.id + b.id + c.id + d.id) FROM {product}", timeout=0.2)
    assert strict.execute("SELECT count(*) AS n FROM numbers a JOIN numbers b ON a.id = b.id").one().n == 300


def test_a_client_that_leaves_meanwhile(tmp_path: Any) -> None:
    """Nothing works on for somebody who isn't there."""
    node = NodeProcess(tmp_path / "data", "--joins-seconds=600")
    with numbers(node) as session:
        client = Client((node.host, node.port))
        # More rows than can be counted in that time.
        text = "SELECT max(a.id + b.id + c.id + d.id + e.id) FROM ks.numbers a, ks.numbers b, ks.numbers c, "
        body = encode_query(
            client.wire.version, f"{text} ks.numbers d, ks.numbers e", QueryParameters(1, False, [])
        )
        client.wire.send(1, QUERY, body, 0)
        client.socket.sendall(client.wire.take_outgoing())
        until(lambda: worked_s(node) > 1)
        client.close()
        until(lambda: is_at_rest(node))
        assert (
            session.execute("SELECT count(*) AS n FROM numbers a JOIN numbers b ON a.id = b.id").one().n
            == 300
        )


def worked_s(node: NodeProcess) -> float:
    """Processor time that the process which joins its rows has had."""
    for path in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            words = (path / "cmdline").read_bytes().split(b"\0")
            if b"ourodb.sql" in words and str(node.port).encode() in words:
                ticks = (path / "stat").read_text().rpartition(")")[2].split()[11:13]
                return sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK")
    return 0.0


def is_at_rest(node: NodeProcess) -> bool:
    before = worked_s(node)
    time.sleep(0.5)
    return before > 0 and worked_s(node) - before < 0.05


@BOTH_KINDS
def test_a_node_that_dies_meanwhile(ouro: Ring, shop: Any) -> None:
    """The other nodes go on where it was."""
    text = SimpleStatement(
        "SELECT count(*) AS n FROM people a CROSS JOIN orders b", consistency_level=ConsistencyLevel.ONE
    )
    expected = shop.execute(text).one().n
    ouro.nodes[2].kill()
    try:
        for _ in range(5):
            assert shop.execute(text, timeout=60).one().n == expected
    finally:
        ouro.nodes[2].start()
        ouro.nodes[2].wait_until_ready()
