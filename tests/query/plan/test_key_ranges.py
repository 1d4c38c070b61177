"""WHERE and ORDER BY over the partition key, where partitions lie in the order of their keys.

If these failed, a range of keys would lack rows, or take the whole table to find.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

import pytest
from tests.query.plan.selecting import Bench, options
from tests.storage.tables import table

from ourodb.cql.types.murmur3 import token
from ourodb.cql.types.native import INT, TEXT
from ourodb.errors import InvalidRequest

KEYS = [(name, number) for name in ("A", "B", "BA", "I", "T") for number in (-1, 2)]
ALLOW = " ALLOW FILTERING"


def wire(key: tuple[str, int]) -> tuple[bytes, bytes]:
    return TEXT.encode(key[0]), INT.encode(key[1])


@pytest.fixture(scope="module")
def bench() -> Bench:
    keyed = table([("name", TEXT), ("n", INT)], [("c", INT, True)], [], [("v", INT)])
    bench = Bench(replace(keyed, is_ordered=True))
    for key in KEYS:
        bench.put(wire(key), (INT.encode(0),), {"v": INT.encode(7)})
    return bench


def found(bench: Bench, clauses: str) -> list[tuple[str, int]]:
    """The keys that a SELECT gives, in its order, page by page."""
    rows = bench.select(f"SELECT name, n FROM t {clauses}", page_size=3)
    return [(TEXT.decode(name), INT.decode(number)) for name, number in rows if name and number]


def scanned(bench: Bench, clauses: str) -> list[tuple[str, int]]:
    """The keys of all partitions that it looks at."""
    plan = bench.plan(f"SELECT name, n FROM t {clauses}")
    command = plan.bind((), options())
    assert command.range is not None
    start, end = command.range
    places = {key: plan.keys.position(wire(key)) for key in KEYS}
    return [key for key, place in places.items() if start <= place and (end is None or place < end)]


@pytest.mark.parametrize(
    ("where", "wanted"),
    [
        ("name >= 'A' AND name < 'I'", lambda name, n: name < "I"),
        ("name > 'A' AND name <= 'I'", lambda name, n: "A" < name <= "I"),
        ("name < 'B'", lambda name, n: name < "B"),
        ("name > 'BA'", lambda name, n: name > "BA"),
        ("name = 'B'", lambda name, n: name == "B"),
        ("name = 'B' AND n > -1", lambda name, n: name == "B" and n > -1),
        ("name = 'B' AND n < 2", lambda name, n: name == "B" and n < 2),
    ],
)
def test_ranges_of_keys_are_found_without_looking_at_others(
    bench: Bench, where: str, wanted: Callable[[str, int], bool]
) -> None:
    keys = [key for key in KEYS if wanted(*key)]
    assert found(bench, f"WHERE {where}") == keys
    assert scanned(bench, f"WHERE {where}") == keys


def test_what_no_range_of_keys_is_needs_filtering(bench: Bench) -> None:
    for where in "n = 2", "name > 'A' AND n = 2", "name IN ('A', 'T')":
        with pytest.raises(InvalidRequest, match="ALLOW FILTERING"):
            found(bench, f"WHERE {where}")
    assert found(bench, f"WHERE n = 2 {ALLOW}") == [key for key in KEYS if key[1] == 2]
    assert found(bench, f"WHERE name > 'B' AND n = 2 {ALLOW}") == [("BA", 2), ("I", 2), ("T", 2)]
    assert len(scanned(bench, f"WHERE name > 'B' AND n = 2 {ALLOW}")) == 6
    assert found(bench, f"WHERE name IN ('A', 'T') {ALLOW}") == [("A", -1), ("A", 2), ("T", -1), ("T", 2)]
    with pytest.raises(InvalidRequest, match="null"):
        found(bench, "WHERE name > null")
    assert found(bench, "WHERE name > 'I' AND name < 'B'") == []


def test_ranges_of_tokens_part_the_table_still(bench: Bench) -> None:
    """Connectors read a table by them."""
    tokens = {key: token(bench.rows.keys.partition_key(wire(key))) for key in KEYS}
    middle = sorted(tokens.values())[4]
    for where, wanted in (
        (f"<= {middle}", [key for key in KEYS if tokens[key] <= middle]),
        (f"> {middle}", [key for key in KEYS if tokens[key] > middle]),
    ):
        assert found(bench, f"WHERE token(name, n) {where}") == wanted
    assert found(bench, f"WHERE token(name, n) = {tokens['I', 2]}") == [("I", 2)]
    assert found(bench, f"WHERE name = 'I' AND n = 2 AND token(name, n) < {tokens['I', 2]}") == []


def test_the_order_of_keys_can_be_asked_for(bench: Bench) -> None:
    for order in "name", "name ASC, n", "name, n, c DESC":
        assert found(bench, f"ORDER BY {order}") == KEYS
    assert found(bench, "WHERE name > 'B' ORDER BY name") == KEYS[4:]
    for order in "name DESC", "name DESC, n DESC", "name DESC, n DESC, c ASC":
        assert found(bench, f"ORDER BY {order}") == KEYS[::-1]
    assert found(bench, "WHERE name > 'B' ORDER BY name DESC") == KEYS[:3:-1]
    for order in "n", "name, n, c ASC", "name DESC, n", "name DESC, n DESC, c DESC":
        with pytest.raises(InvalidRequest, match="only be ordered as the PRIMARY KEY is"):
            found(bench, f"ORDER BY {order}")
