"""Sums, counter batches, and commands that read more than one chunk.

If this fails, ``+=`` loses a balance, a deleted counter stays, or a statement is refused once its partition has grown.
"""

from __future__ import annotations

import pytest
from tests.replication.ranges.transactions.client import Client

from ourodb.base import limits
from ourodb.errors import InvalidRequest

LEDGER = "(k int, c int, s int static, v int, PRIMARY KEY (k, c))"
COUNTERS = "(k int, c int, s counter static, n counter, m counter, PRIMARY KEY (k, c))"
AROUND_A_CHUNK = [1_024, 1_025]


@pytest.fixture(scope="module")
def client() -> Client:
    return Client()


def transaction(body: str) -> str:
    return f"BEGIN TRANSACTION {body}; COMMIT TRANSACTION"


def first_row(table: str, rest: str = "") -> str:
    """One leader reads the partition 1, and another evaluates."""
    return transaction(
        f"LET a = (SELECT c FROM {table} WHERE k = 1 {rest} LIMIT 1 ALLOW FILTERING); SELECT a.c;"
        f" UPDATE {table} SET s = a.c WHERE k = 21"
    )


def test_each_row_grows_from_its_own_value_and_a_static_column_once(client: Client) -> None:
    table = client.table(LEDGER)
    for c, v in ((1, 100), (2, 2_000)):
        client.ints(f"UPDATE {table} SET s = 700, v = {v} WHERE k = 1 AND c = {c}")
    client.ints(transaction(f"UPDATE {table} SET s += 50, v += 7, v -= 2 WHERE k = 1 AND c IN (0, 1, 2)"))
    assert [warning.split(",")[0] for warning in client.warnings] == [
        f"v += ... in {table} gave null",
        f"v -= ... in {table} gave null",
    ]
    assert client.ints(f"SELECT s, v FROM {table} WHERE k = 1") == [[750, 105], [750, 2_005]]


@pytest.mark.parametrize(
    ("change", "left"),
    [("= v - 10 - 1", 89), ("= v - 10 + 2 * 3 - 1", 95), ("= v - (10 - 1)", 91), ("-= 10 - 1", 91)],
)
def test_a_difference_is_read_from_left_to_right(client: Client, change: str, left: int) -> None:
    table = client.table(LEDGER)
    client.fill(table, 1, range(1), "SET v = 100")
    client.ints(transaction(f"UPDATE {table} SET v {change} WHERE k = 1 AND c = 0"))
    assert client.ints(f"SELECT v FROM {table} WHERE k = 1") == [[left]]


def test_a_short_row_of_a_compact_table_does_not_take_the_value_of_a_longer_one(client: Client) -> None:
    table = client.table("(k int, c int, d int, v int, PRIMARY KEY (k, c, d)) WITH COMPACT STORAGE")
    client.ints(f"INSERT INTO {table} (k, c, d, v) VALUES (1, 1, 1, 100)")
    client.ints(f"INSERT INTO {table} (k, c, v) VALUES (1, 2, 200)")
    for c in (1, 2):
        client.ints(transaction(f"UPDATE {table} SET v += 1 WHERE k = 1 AND c = {c}"))
    assert client.ints(f"SELECT v FROM {table} WHERE k = 1") == [[100], [201]]


@pytest.mark.parametrize(
    "kind", ["bigint", "double", "decimal", "boolean", "uuid", "timestamp", "ascii", "blob"]
)
def test_a_value_of_no_bytes_is_null_unless_it_is_a_string(client: Client, kind: str) -> None:
    table = client.table(f"(k int PRIMARY KEY, v {kind})")
    client.ints(f"INSERT INTO {table} (k, v) VALUES (1, ?)", b"")
    client.ints(
        f"BEGIN TRANSACTION LET a = (SELECT v FROM {table} WHERE k = 1);"
        f" IF a.v IS NULL THEN DELETE FROM {table} WHERE k = 1; END IF COMMIT TRANSACTION"
    )
    assert len(client.ints(f"SELECT k FROM {table} WHERE k = 1")) == (kind in ("ascii", "blob"))


@pytest.mark.parametrize(
    ("deletion", "left"),
    [
        ("FROM {} WHERE k = 1", []),
        ("FROM {} WHERE k = 1 AND c = 1", [[2, 2, 2, 2]]),
        ("FROM {} WHERE k = 1 AND c > 1", [[1, 2, 2, 2]]),
        ("n FROM {} WHERE k = 1 AND c = 1", [[1, 2, None, 2], [2, 2, 2, 2]]),
        ("s FROM {} WHERE k = 1", [[1, None, 2, 2], [2, None, 2, 2]]),
        ("FROM {} WHERE k = 2", [[1, 2, 2, 2], [2, 2, 2, 2]]),
    ],
)
def test_a_deletion_wins_in_a_counter_batch(
    client: Client, deletion: str, left: list[list[int | None]]
) -> None:
    table = client.table(COUNTERS)
    rows = f"UPDATE {table} SET n += 1, m += 1 WHERE k = 1 AND c IN (1, 2);"
    static = f"UPDATE {table} SET s += 1 WHERE k = 1;"
    client.ints(f"BEGIN COUNTER BATCH {rows} {static} APPLY BATCH")
    client.ints(f"BEGIN COUNTER BATCH {rows} DELETE {deletion.format(table)}; {static} APPLY BATCH")
    assert client.ints(f"SELECT c, s, n, m FROM {table} WHERE k = 1") == left


@pytest.mark.slow
@pytest.mark.parametrize("size", AROUND_A_CHUNK)
def test_many_rows_are_added_to_and_returned(client: Client, size: int) -> None:
    table, counters = client.table(LEDGER), client.table(COUNTERS)
    client.fill(table, 1, range(size))
    client.ints(transaction(f"UPDATE {table} SET v += 1 WHERE k = 1 AND c IN ?"), [*range(size)])
    assert client.ints(transaction(f"SELECT v FROM {table} WHERE k IN (1, 21)")) == [[2]] * size
    for _ in range(2):
        client.fill(counters, 1, range(size), "SET n += 1")
    assert client.ints(f"SELECT sum(n) FROM {counters} WHERE k = 1") == [[2 * size]]


@pytest.mark.slow
def test_a_counter_batch_has_many_partitions(client: Client) -> None:
    table = client.table("(k int PRIMARY KEY, n counter)")
    client.ints(f"UPDATE {table} SET n += 1 WHERE k IN ?", [*range(1_100)])
    assert client.ints(f"SELECT sum(n) FROM {table}") == [[1_100]]


@pytest.mark.slow
@pytest.mark.parametrize(
    "change", ["v = 2 WHERE k = 1 AND c = {} IF v = 1", "v = 2, l[0] = 7 WHERE k = 1 AND c = {}"]
)
@pytest.mark.parametrize(
    "value", [f"l = {[*range(150)]}", f"l = [1], t = '{'x' * 150_000}'"], ids=["keys", "bytes"]
)
def test_a_batch_reads_large_rows(client: Client, change: str, value: str) -> None:
    table = client.table("(k int, c int, v int, t text, l list<int>, PRIMARY KEY (k, c))")
    client.fill(table, 1, range(9), f"SET v = 1, {value}")
    client.ints(
        f"BEGIN BATCH {''.join(f'UPDATE {table} SET {change.format(c)};' for c in range(9))} APPLY BATCH"
    )
    assert client.ints(f"SELECT v FROM {table} WHERE k = 1") == [[2]] * 9


@pytest.fixture
def small_budget(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CHUNK_KEYS_PER_PASS", 4)
    monkeypatch.setattr(limits, "CAS_READ_KEYS_MAX", 20)
    monkeypatch.setattr(limits, "COMMAND_DEAD_KEYS_MAX", 200)


def is_too_large(response: object) -> bool:
    return isinstance(response, InvalidRequest) and "too many, or too large" in str(response)


@pytest.mark.usefixtures("small_budget")
def test_a_read_past_the_budget_is_refused_and_never_cut_short(client: Client) -> None:
    table = client.table(LEDGER)
    client.fill(table, 1, range(60))
    client.fill(table, 1, range(10, 11), "SET v = 2")
    client.fill(table, 1, range(50, 51), "SET v = 3")
    assert len(client.ints(transaction(f"SELECT c FROM {table} WHERE k = 1 AND c < 20"))) == 20
    assert client.ints(first_row(table, "AND v = 2")) == [[10]]
    assert is_too_large(client.ask(first_row(table, "AND v = 3")))
    for limit in ("", "LIMIT 40"):
        assert is_too_large(client.ask(transaction(f"SELECT c FROM {table} WHERE k = 1 {limit}")))


@pytest.mark.usefixtures("small_budget")
@pytest.mark.parametrize("rows", ["", "AND c < 1000", "AND c IN {}"])
def test_deleted_rows_have_a_budget_of_their_own(client: Client, rows: str) -> None:
    table = client.table(LEDGER)
    for size in (60, 300):
        client.fill(table, 1, range(size))
        client.ints(f"DELETE FROM {table} WHERE k = 1 {rows.format(tuple(range(size)))}")
        client.ints(f"UPDATE {table} SET s = 1, v = 1 WHERE k = 1 AND c = 1000")
        for text in (first_row(table), transaction(f"SELECT c FROM {table} WHERE k = 1")):
            assert client.ints(text) == [[1_000]] if size == 60 else is_too_large(client.ask(text))


@pytest.mark.usefixtures("small_budget")
def test_rows_that_expire_do_not_hide_the_first_live_one(client: Client) -> None:
    table = client.table(LEDGER)
    client.fill(table, 1, range(60), "USING TTL 2 SET v = 1")
    client.fill(table, 1, range(60, 120))
    assert client.ints(first_row(table)) == [[0]]
    client.ring.run_for(2)
    assert client.ints(first_row(table)) == [[60]]
