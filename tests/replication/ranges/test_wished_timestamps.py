"""USING TIMESTAMP in a keyspace with leaders that takes it as a wish.

If this fails, JanusGraph loses each property that it changes: it deletes a column and adds it again in one batch, one
microsecond later.
"""

from __future__ import annotations

from itertools import count, permutations

import pytest
from tests.harness.connections import Connection
from tests.harness.virtual_ring import Ring, as_int

from ourodb.cql.schema.snapshot import decode_schema, encode_schema
from ourodb.cql.types import BIGINT, INT
from ourodb.errors import InvalidRequest

REPLICATION = "replication = {'class': 'SimpleStrategy', 'replication_factor': 3}"
LED = f"{REPLICATION} AND consistency = 'global'"
TABLE = "(k int, c int, v int, l list<int>, PRIMARY KEY (k, c))"
FAR_US = 1 << 62

keys = count()


@pytest.fixture(scope="module")
def ring() -> Ring:
    ring = Ring()
    ring.set_up(
        f"CREATE TABLE ks.t {TABLE}",
        f"CREATE KEYSPACE led WITH {LED} AND timestamps = 'wish'",
        f"CREATE TABLE led.t {TABLE}",
    )
    return ring


def rows(ring: Ring, keyspace: str, key: int) -> list[list[int | None]]:
    found = ring.done(1, f"SELECT c, v FROM {keyspace}.t WHERE k = {key}").rows
    return [[as_int(cell) for cell in row] for row in found]


PUT = "INSERT INTO {t} (k, c, v) VALUES ({k}, 1, {n}) USING TIMESTAMP {at}"
OTHERS = [
    "DELETE FROM {t} USING TIMESTAMP {at} WHERE k = {k} AND c = 1",
    "DELETE FROM {t} USING TIMESTAMP {at} WHERE k = {k} AND c < 2",
    "DELETE FROM {t} USING TIMESTAMP {at} WHERE k = {k}",
    "DELETE v FROM {t} USING TIMESTAMP {at} WHERE k = {k} AND c = 1",
]


@pytest.mark.parametrize("other", OTHERS)
@pytest.mark.parametrize("times", [*permutations((1_000, 1_001, FAR_US)), (1_000, 1_001, 1_001), (7, 7, 7)])
def test_a_batch_means_what_it_does_on_the_ring(ring: Ring, other: str, times: tuple[int, ...]) -> None:
    key = next(keys)
    for table in ("ks.t", "led.t"):
        for c in (1, 2):
            ring.done(0, f"INSERT INTO {table} (k, c, v) VALUES ({key}, {c}, 9) USING TIMESTAMP 1")
    statements = [
        text.format(t=table, k=key, n=number, at=at)
        for table in ("ks.t", "led.t")
        for number, (text, at) in enumerate(zip((PUT, other, PUT), times, strict=True))
    ]
    ring.done(2, f"BEGIN UNLOGGED BATCH {'; '.join(statements)} APPLY BATCH")
    assert rows(ring, "led", key) == rows(ring, "ks", key)


def test_a_logged_batch_of_prepared_statements_over_many_ranges(ring: Ring) -> None:
    """As JanusGraph sends it; a statement without a wish has the request's timestamp, which is later than these."""
    connection = Connection(ring)
    delete = connection.prepare("DELETE FROM led.t USING TIMESTAMP ? WHERE k = ? AND c = ?")
    insert = connection.prepare("INSERT INTO led.t (k, c, v) VALUES (?, 1, ?) USING TIMESTAMP ?")
    plain = connection.prepare("INSERT INTO led.t (k, c, v) VALUES (?, ?, ?)")
    some, one, two = [next(keys) for _ in range(8)], INT.encode(1), INT.encode(2)
    for value in (5, 4):
        statements = []
        for key in map(INT.encode, some):
            statements += [
                (plain, [key, two, INT.encode(value)]),
                (delete, [BIGINT.encode(100), key, one]),
                (delete, [BIGINT.encode(100), key, two]),
                (insert, [key, INT.encode(value), BIGINT.encode(101)]),
            ]
        assert not isinstance(connection.batch(*statements), Exception)
        assert [rows(ring, "led", key) for key in some] == [[[1, value], [2, value]]] * len(some)


def test_with_an_element_of_a_list_by_its_index(ring: Ring) -> None:
    key = next(keys)
    where = f"WHERE k = {key} AND c = 1"
    ring.done(0, f"UPDATE led.t SET l = [1] {where}")
    ring.done(
        0,
        f"BEGIN BATCH UPDATE led.t USING TIMESTAMP 9 SET l[0] = 2, v = 1 {where};"
        f" DELETE FROM led.t USING TIMESTAMP 3 {where} APPLY BATCH",
    )
    assert ring.done(1, f"SELECT JSON v, l FROM led.t {where}").rows == [[b'{"v": 1, "l": [2]}']]


def test_among_requests_the_later_one_wins(ring: Ring) -> None:
    key = next(keys)
    for number, at in enumerate((FAR_US, 1, -FAR_US)):
        ring.done(0, PUT.format(t="led.t", k=key, n=number, at=at))
        assert rows(ring, "led", key) == [[1, number]]
    ring.done(
        0,
        f"BEGIN BATCH USING TIMESTAMP {FAR_US} UPDATE led.t SET v = 7 WHERE k = {key} AND c = 1 APPLY BATCH",
    )
    ((value, written),) = ring.done(0, f"SELECT v, writetime(v) FROM led.t WHERE k = {key}").rows
    assert as_int(value) == 7
    assert abs(as_int(written) - ring.node(0).ports.clock.wall_us()) < 60_000_000


def test_the_option_comes_and_goes(ring: Ring) -> None:
    text = "INSERT INTO plain.t (k, c) VALUES (1, 1) USING TIMESTAMP 5"
    ring.done(0, f"CREATE KEYSPACE plain WITH {LED}")
    ring.done(0, f"CREATE TABLE plain.t {TABLE}")
    assert "ALTER KEYSPACE plain WITH timestamps = 'wish'" in str(ring.run(0, text).error)
    ring.done(0, "ALTER KEYSPACE plain WITH timestamps = 'batch_order'")
    assert b"AND timestamps = 'wish'" in ring.done(0, "DESCRIBE ONLY KEYSPACE plain").cell("create_statement")
    assert decode_schema(encode_schema(ring.node(0).view.schema)).keyspaces["plain"].takes_wishes
    connection = Connection(ring)
    prepared = connection.prepare(text)
    assert not isinstance(connection.execute(prepared), Exception)
    ring.done(0, "ALTER KEYSPACE plain WITH timestamps = 'refuse'")
    assert isinstance(connection.execute(prepared), InvalidRequest)
    assert len(ring.done(1, "SELECT * FROM plain.t").rows) == 1


@pytest.mark.parametrize(
    ("text", "told"),
    [
        (f"CREATE KEYSPACE no WITH {REPLICATION} AND timestamps = 'wish'", "Only a keyspace with"),
        ("ALTER KEYSPACE ks WITH timestamps = 'wish'", "Only a keyspace with"),
        ("ALTER KEYSPACE led WITH timestamps = 'mine'", "there are 'refuse'"),
        (
            "BEGIN TRANSACTION DELETE FROM led.t USING TIMESTAMP 1 WHERE k = 1; COMMIT TRANSACTION",
            "may not specify custom timestamps",
        ),
    ],
)
def test_what_is_refused(ring: Ring, text: str, told: str) -> None:
    assert told in str(ring.run(0, text).error)
