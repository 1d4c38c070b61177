"""Which of the values that a client sends belong to which markers, and what is refused.

If this fails, a misspelt name leaves its column as it is, and the client is told that its value was written. The texts
are those of Apache Cassandra 5.0.9.
"""

from __future__ import annotations

from typing import Any

import pytest
from tests.harness.connections import Connection
from tests.harness.virtual_ring import Ring, as_int

from ourodb.cql.types import parse_type
from ourodb.cql.types.collection import join_collection
from ourodb.errors import InvalidRequest

INSERT = "INSERT INTO ks.t (k, v) VALUES (:k, :v)"
ONE, TWO, THREE = (number.to_bytes(4, "big") for number in (1, 2, 3))


@pytest.fixture(scope="module")
def connection() -> Connection:
    ring = Ring(1)
    ring.set_up('CREATE TABLE ks.t (k int PRIMARY KEY, v int, "W" int)', factor=1)
    return Connection(ring)


def row(connection: Connection) -> list[int | None]:
    """The one row, which is gone afterwards."""
    found = connection.query('SELECT k, v, "W" FROM ks.t').rows
    connection.query("TRUNCATE ks.t")
    assert len(found) == 1
    return [as_int(value) for value in found[0]]


@pytest.mark.parametrize(
    ("text", "values", "written"),
    [
        (INSERT, {"v": TWO, "k": ONE}, [1, 2, None]),
        (INSERT, {"k": ONE, "v": TWO, "more": THREE}, [1, 2, None]),
        ("INSERT INTO ks.t (k, v) VALUES (:K, :V)", {"k": ONE, "v": TWO}, [1, 2, None]),
        ('INSERT INTO ks.t (k, "W") VALUES (?, ?)', {"k": ONE, "W": TWO}, [1, None, 2]),
        ("INSERT INTO ks.t (k, v) VALUES (:same, :same)", {"same": ONE}, [1, 1, None]),
        ("INSERT INTO ks.t (k, v) VALUES (1, 2)", {"more": ONE}, [1, 2, None]),
    ],
)
def test_values_go_to_the_markers_of_their_names(
    connection: Connection, text: str, values: dict[str, bytes], written: list[int | None]
) -> None:
    assert connection.query(text, list(values.values()), list(values)) is None
    assert row(connection) == written
    prepared = connection.prepare(text)
    assert connection.execute(prepared, list(values.values()), list(values)) is None
    assert row(connection) == written


def test_of_two_values_with_one_name_the_first_counts(connection: Connection) -> None:
    assert connection.query(INSERT, [ONE, TWO, THREE], ["k", "v", "v"]) is None
    assert row(connection) == [1, 2, None]


@pytest.mark.parametrize(
    ("values", "names", "found"),
    [
        ([ONE, TWO], ["k", "vv"], 1),
        ([ONE], ["k"], 1),
        ([ONE, TWO], ["K", "V"], 0),
        ([ONE], None, 1),
        ([ONE, TWO, THREE], None, 3),
    ],
    ids=["misspelt", "left out", "other case", "too few", "too many"],
)
def test_a_marker_without_a_value_is_an_error(
    connection: Connection, values: list[Any], names: list[str] | None, found: int
) -> None:
    told = connection.query(INSERT, values, names)
    assert isinstance(told, InvalidRequest)
    assert told.message == "Invalid amount of bind variables"
    told = connection.execute(connection.prepare(INSERT), values, names)
    assert isinstance(told, InvalidRequest)
    assert told.message == f"there were 2 markers(?) in CQL but {found} bound variables"
    if names is None:
        for statement in (INSERT, connection.prepare(INSERT)):
            told = connection.batch((statement, values))
            assert isinstance(told, InvalidRequest)
            assert told.message == f"There were 2 markers(?) in CQL but {found} bound variables"
    assert connection.query("SELECT k FROM ks.t").rows == []


def test_sets_in_a_vector_come_back_as_they_were_sent(connection: Connection) -> None:
    """gocql 2 expects that; in comparisons and in keys their order makes no difference."""
    kind = "vector<set<int>, 1>"
    sent, in_order = (parse_type(kind).join([join_collection(each)]) for each in ([TWO, ONE], [ONE, TWO]))
    connection.query(f"CREATE TABLE ks.vectors (k {kind}, c {kind}, v {kind}, PRIMARY KEY (k, c))")
    connection.query("INSERT INTO ks.vectors (k, c, v) VALUES (?, ?, ?)", [sent] * 3)
    for value in (sent, in_order):
        where = "WHERE k = ? AND c = ?"
        found = connection.query(f"SELECT * FROM ks.vectors {where} AND v = ? ALLOW FILTERING", [value] * 3)
        assert found.rows == [[in_order, in_order, sent]]
        changed = connection.query(f"UPDATE ks.vectors SET v = ? {where} IF v = ?", [sent, *[value] * 3])
        assert changed.rows == [[b"\x01"]]
