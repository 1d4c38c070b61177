"""Positions in tables whose partitions lie in the order of their keys. If these failed, a row would be in the range of
another leader than the one who is asked for it.
"""

from __future__ import annotations

from dataclasses import replace

from hypothesis import given
from hypothesis import strategies as st
from tests.storage.tables import table

from ourodb.cql.types.native import DECIMAL, INT, TEXT
from ourodb.storage.records.keys import TableKeys, next_position

ONE = TableKeys(replace(table([("p", TEXT)], [], [], [("v", INT)]), is_ordered=True))
TWO = TableKeys(
    replace(table([("p", INT), ("q", TEXT)], [("c", INT, False)], [], [("v", INT)]), is_ordered=True)
)
WORDS = st.text("ab\x00\xff", max_size=4)
PAIRS = st.tuples(st.integers(-300, 300), WORDS)


def wire(pair: tuple[int, str]) -> tuple[bytes, ...]:
    return INT.encode(pair[0]), pair[1].encode()


@given(PAIRS, PAIRS)
def test_positions_sort_as_keys_do_and_delimit_themselves(
    left: tuple[int, str], right: tuple[int, str]
) -> None:
    a, b = TWO.position(wire(left)), TWO.position(wire(right))
    assert (a < b) == ((left[0], left[1].encode()) < (right[0], right[1].encode()))
    if a < b:
        assert a < next_position(a) <= b
    assert TWO.partition_values(a) == wire(left)
    row = TWO.row_key(a, TWO.clustering([INT.encode(7)]))
    assert row[: TWO.position_end(row)] == TWO.prefix(a)


@given(WORDS, WORDS)
def test_a_split_point_is_before_all_keys_from_it_on(point: str, key: str) -> None:
    bound = TEXT.encode_ordered(point.encode())
    assert (bound <= ONE.position([key.encode()])) == (point.encode() <= key.encode())


def test_equal_values_of_other_bytes_are_partitions_of_their_own() -> None:
    """As on the ring."""
    keys = TableKeys(replace(table([("p", DECIMAL)], [], [], [("v", INT)]), is_ordered=True))
    spellings = [DECIMAL.parse(text) for text in ("1.0", "1.00")]
    positions = [keys.position([value]) for value in spellings]
    assert positions[0] != positions[1]
    assert all(
        keys.position([DECIMAL.parse("0.9")]) < each < keys.position([DECIMAL.parse("1.1")])
        for each in positions
    )
    assert [keys.partition_values(each) for each in positions] == [(value,) for value in spellings]
