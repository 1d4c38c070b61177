"""Were these to fail, an import would propose keys that merge rows or crowd them, or misjudge a query."""

from __future__ import annotations

from dataclasses import replace

import pytest

from ourodb.connectors.importing import mistakes, names, queries
from ourodb.connectors.importing.plan import Table
from ourodb.connectors.importing.proposal import plan_of, propose
from ourodb.connectors.importing.source import Description, ForeignKey, Query, SourceColumn, SourceTable

pytestmark = pytest.mark.slow


def table(name: str, rows: int, key: str, others: str = "", **parents: str) -> SourceTable:
    columns = [
        SourceColumn(one, "timestamptz", "timestamp", False, True)
        if one == "at"
        else SourceColumn(one, "int", "int", False)
        for one in f"{key} {others}".split()
    ]
    refers = tuple(ForeignKey((column,), parent, ("id",)) for column, parent in parents.items())
    return SourceTable(name, tuple(columns), tuple(key.split()), rows, refers)


SHOP = Description(
    "shop",
    (
        table("stores", 2, "id"),
        replace(table("customers", 5_000, "id", "email age"), unique=(("email",),)),
        table("orders", 90_000, "id", "customer store at", customer="customers", store="stores"),
        table("lines", 300_000, "order_id line", "amount", order_id="orders"),
        table("visits", 80_000, "store customer", store="stores", customer="customers"),
        table("readings", 1_000_000, "sensor at"),
    ),
    "postgres",
)


def proposed(*frequent: Query) -> dict[str, Table]:
    proposals = propose(SHOP, queries.parse_all(frequent, "postgres", SHOP.tables))
    plan = plan_of("postgresql:///shop", "shop", SHOP, [one.table for one in proposals.values()], {})
    assert [*mistakes.in_plan(plan), *mistakes.against_source(plan, SHOP, is_file=False)] == []
    return {one.name: one for one in plan.tables}


def layout(one: Table) -> str:
    return " | ".join(" ".join(part) for part in (one.partition_key, one.clustering_key, one.indexes))


def test_keys_come_from_primary_and_foreign_keys() -> None:
    assert {name: layout(one) for name, one in proposed().items()} == {
        "stores": "id |  | ",
        "customers": "id |  | email",
        "orders": "id |  | customer",
        "lines": "order_id | line | ",
        "visits": "customer | store | ",
        "readings": "sensor at at_us |  | sensor",
    }


@pytest.mark.parametrize(
    ("column", "calls", "expected"),
    [
        ("customer", 900, "customer | id | id"),
        ("customer", 150, "id |  | customer"),
        ("store", 900, "id |  | customer"),
    ],
)
def test_frequent_queries_choose_a_key_that_spreads(column: str, calls: int, expected: str) -> None:
    by_key = Query("UPDATE orders SET at = now() WHERE id = $1", 100)
    assert (
        layout(proposed(by_key, Query(f"SELECT * FROM orders WHERE {column} = $1", calls))["orders"])
        == expected
    )


@pytest.mark.parametrize(
    ("dialect", "text", "way", "how"),
    [
        (
            "postgres",
            "SELECT * FROM public.Lines l WHERE (l.ORDER_ID = $1 AND line > 2)",
            "partition",
            "lines by order_id",
        ),
        ("postgres", "SELECT * FROM orders WHERE id = ANY(%(ids)s)", "partition", "orders by id"),
        (
            "mysql",
            "SELECT * FROM `customers` WHERE `customers` . `email` IN (...)",
            "index",
            "customers by its index on email",
        ),
        (
            "postgres",
            "SELECT * FROM orders WHERE id = 1 OR store = 2",
            "scan",
            "all of orders; add ALLOW FILTERING if CQL asks for it",
        ),
        (
            "postgres",
            "SELECT * FROM orders WHERE id = store",
            "scan",
            "all of orders; add ALLOW FILTERING if CQL asks for it",
        ),
        (
            "postgres",
            "INSERT INTO orders (id) VALUES (%s) RETURNING id",
            "partition",
            "writes a row of orders",
        ),
        ("sqlite", "DELETE FROM lines WHERE order_id = ? AND line = ?", "partition", "lines by order_id"),
        (
            "postgres",
            "UPDATE lines SET amount = 1 WHERE order_id = $1",
            "partition",
            "lines by order_id; in CQL a change names the whole key, so select line first",
        ),
        (
            "postgres",
            "SELECT * FROM lines JOIN orders o ON o.id = order_id WHERE customer = 7",
            "join",
            "orders by its index on customer, then lines by order_id",
        ),
        (
            "postgres",
            "UPDATE customers SET age = age + 1 WHERE id = $1",
            "partition",
            "customers by id; it computes from the row, which takes BEGIN TRANSACTION",
        ),
        (
            "postgres",
            "SELECT * FROM orders WHERE id IN (SELECT order_id FROM lines WHERE order_id = 1)",
            "join",
            "lines by order_id, then orders by id",
        ),
        (
            "postgres",
            "SELECT * FROM orders WHERE custmer = 1",
            "unknown",
            "its tables have no column custmer",
        ),
        ("postgres", "WITH few AS (SELECT id FROM stores) SELECT * FROM few", "scan", "all of stores"),
        (
            "postgres",
            "SELECT * FROM orders WHERE EXISTS (SELECT 1 FROM lines WHERE order_id = id)",
            "join",
            "all of orders, then lines by order_id",
        ),
        ("postgres", "SELECT * FROM a_view", "unknown", "a_view is no table of the source"),
        ("postgres", "SELECT FROM WHERE '", "unknown", "this isn't SQL that the importer can read"),
    ],
)
def test_how_a_query_will_be_answered(dialect: str, text: str, way: str, how: str) -> None:
    (parsed,) = queries.parse_all([Query(text)], dialect, SHOP.tables)
    assert queries.judge(parsed, {name: [one] for name, one in proposed().items()}) == (way, how)


def test_a_query_at_which_the_parser_fails_is_not_judged() -> None:
    [parsed] = queries.parse_all(
        [Query("SELECT levenshtein_less_equal() FROM stores")], "postgres", SHOP.tables
    )
    assert queries.judge(parsed, {})[0] == "unknown"


def test_a_file_of_queries_needs_no_semicolons() -> None:
    assert [one.text for one in queries.split("-- it's; mine\nSELECT ';'; SELECT 2")] == [
        "SELECT ';'",
        "SELECT 2",
    ]
    assert [one.text for one in queries.split("select 1\nfrom t\nselect 2\n")] == [
        "select 1\nfrom t",
        "select 2",
    ]


def test_names_can_be_typed_and_stay_apart() -> None:
    assert names.table_names(["Orders", "orders", "sales.Größe", "2024", "注文", "顧客"]) == {
        "orders": "orders",
        "Orders": "orders_2",
        "sales.Größe": "sales_grosse",
        "2024": "t_2024",
        "注文": "imported",
        "顧客": "imported_2",
    }
    assert list(names.column_names(["名前", "Unit price ($)", "%", " "]).values()) == [
        "名前",
        "%",
        "unit_price",
        "unnamed",
    ]
    assert (names.keyspace_name("System"), len(names.keyspace_name("x" * 99))) == ("db_system", 48)
