"""Transactions whose statements are about the same rows: they amount to the same as one after the other.

If this fails, somebody who replaces the lines of an order in one transaction loses the new ones, without an error.
"""

from __future__ import annotations

import random
from string import Template

import pytest
from tests.harness.keyspaces import LEADERS, keyspace_cql
from tests.harness.variants import sampled
from tests.harness.virtual_ring import Ring

SHARDING = "sharding = {'by': 'key', 'key': 'int', 'at': [2, 3]}"
TABLE = (
    "(cart int, no int, shop text static, seen set<int> static, what text, n int, tags set<text>, parts map<text, int>,"
    " notes list<int>, PRIMARY KEY (cart, no))"
)
TOGETHER, APART = "shop.together", "shop.apart"
CARTS = (1, 2, 3)
"""Each in a range of its own."""


@pytest.fixture(scope="module")
def ring() -> Ring:
    made = Ring(3)
    made.done(0, keyspace_cql("shop", 3, LEADERS, SHARDING))
    for table in (TOGETHER, APART):
        made.done(0, f"CREATE TABLE {table} {TABLE}")
    return made


def start(ring: Ring) -> None:
    for table in (TOGETHER, APART):
        ring.done(0, f"TRUNCATE {table}")
        for cart in CARTS:
            for no in (1, 2):
                ring.done(
                    0,
                    f"INSERT INTO {table} (cart, no, shop, seen, what, n, tags, parts, notes) VALUES"
                    f" ({cart}, {no}, 'old', {{0}}, 'old', 0, {{'old'}}, {{'old': 0}}, [0])",
                )


def found(ring: Ring, table: str) -> list[list[bytes | None]]:
    return ring.done(1, f"SELECT * FROM {table}").rows


def compare(ring: Ring, statements: list[str]) -> bool:
    """Whether the transaction is allowed; then it has to give the same as its statements one after the other."""
    start(ring)
    text = " ".join(f"{each.replace('TABLE', TOGETHER)};" for each in statements)
    reply = ring.run(0, f"BEGIN TRANSACTION {text} COMMIT TRANSACTION")
    if reply.error is not None:
        assert "multiple updates to the same key and fields" in str(reply.error)
        assert found(ring, TOGETHER) == found(ring, APART)
        return False
    for each in statements:
        ring.done(0, f"BEGIN TRANSACTION {each.replace('TABLE', APART)}; COMMIT TRANSACTION")
    assert found(ring, TOGETHER) == found(ring, APART), statements
    return True


ROW = "cart = $cart AND no = $no"
DELETIONS = (
    "DELETE FROM TABLE WHERE cart = $cart",
    "DELETE FROM TABLE WHERE cart = $cart AND no > 0",
    "DELETE FROM TABLE WHERE cart = $cart AND no >= 2 AND no < 9",
    f"DELETE FROM TABLE WHERE {ROW}",
    f"DELETE what, tags, parts, notes FROM TABLE WHERE {ROW}",
    f"DELETE parts['old'], n FROM TABLE WHERE {ROW}",
    "DELETE shop, seen FROM TABLE WHERE cart = $cart",
)
WRITES = (
    "INSERT INTO TABLE (cart, no, what, tags) VALUES ($cart, $no, '$value', {'$value'})",
    "INSERT INTO TABLE (cart, no, shop, what) VALUES ($cart, $no, '$value', null)",
    "INSERT INTO TABLE (cart, no) VALUES ($cart, $no)",
    f"UPDATE TABLE SET what = '$value', n = $value WHERE {ROW}",
    f"UPDATE TABLE SET tags = {{'$value'}}, notes = [$value] WHERE {ROW}",
    f"UPDATE TABLE SET tags = tags + {{'$value', 'old'}}, notes = notes + [$value] WHERE {ROW}",
    f"UPDATE TABLE SET tags = tags - {{'old'}}, notes = [$value] + notes WHERE {ROW}",
    f"UPDATE TABLE SET parts['old'] = $value, parts['new'] = $value WHERE {ROW}",
    f"UPDATE TABLE SET parts = {{'a': $value}} WHERE {ROW}",
    "UPDATE TABLE SET shop = '$value', seen = seen + {$value} WHERE cart = $cart",
)
READS = (f"UPDATE TABLE SET n += 1 WHERE {ROW}", f"UPDATE TABLE SET notes = notes - [0] WHERE {ROW}")


def filled(text: str, cart: int, no: int, value: int) -> str:
    return Template(text).substitute(cart=cart, no=no, value=value)


@pytest.mark.slow
@pytest.mark.parametrize("carts", sampled([1, 2, 3], usual=[1, 3]))
@pytest.mark.parametrize("deletion", DELETIONS)
def test_what_is_written_after_a_deletion_stays(ring: Ring, deletion: str, carts: int) -> None:
    for turned in (False, True):
        pair = [deletion, WRITES[0]]
        texts = [
            filled(each, cart, 1, 7) for each in (pair[::-1] if turned else pair) for cart in CARTS[:carts]
        ]
        assert compare(ring, texts)


@pytest.mark.slow
@pytest.mark.parametrize("seed", sampled(range(24), usual=range(9)))
def test_any_statements_are_as_one_after_the_other(ring: Ring, seed: int) -> None:
    chance = random.Random(seed)
    kinds = [*DELETIONS, *WRITES, *WRITES, *READS[: seed % 3]]
    texts = [
        filled(chance.choice(kinds), chance.randint(1, 1 + seed % 3), chance.randint(1, 3), number)
        for number in range(1, chance.randint(3, 7))
    ]
    compare(ring, texts)


@pytest.mark.parametrize(
    ("first", "then", "is_refused"),
    [
        (
            "UPDATE TABLE SET n = 5 WHERE cart = 1 AND no = 1",
            "UPDATE TABLE SET n += 1 WHERE cart = 1 AND no = 1",
            True,
        ),
        ("DELETE FROM TABLE WHERE cart = 1", "UPDATE TABLE SET n += 1 WHERE cart = 1 AND no = 1", True),
        (
            "DELETE FROM TABLE WHERE cart = 1 AND no > 1",
            "UPDATE TABLE SET n += 1 WHERE cart = 1 AND no = 1",
            False,
        ),
        (
            "UPDATE TABLE SET n += 1 WHERE cart = 1 AND no = 1",
            "UPDATE TABLE SET n = 5 WHERE cart = 1 AND no = 1",
            False,
        ),
        (
            "INSERT INTO TABLE (cart, no) VALUES (1, 1)",
            "UPDATE TABLE SET n += 1 WHERE cart = 1 AND no = 1",
            False,
        ),
        (
            "UPDATE TABLE SET notes = [1, 2] WHERE cart = 1 AND no = 1",
            "DELETE notes[0] FROM TABLE WHERE cart = 1 AND no = 1",
            True,
        ),
    ],
)
def test_what_was_changed_before_cant_be_read(ring: Ring, first: str, then: str, is_refused: bool) -> None:
    assert compare(ring, [first, then]) != is_refused
