"""How much a table is said to hold.

If this fails, Spark and its like read a large table in one piece, or a small one in a thousand.
"""

from __future__ import annotations

from dataclasses import replace
from itertools import pairwise

import pytest
from tests.storage.stores import store_of
from tests.storage.tables import PLAIN

from ourodb.base import limits
from ourodb.base.time_slices import SlicedWork, finish
from ourodb.cql.types.murmur3 import TOKEN_MAX, TOKEN_MIN
from ourodb.storage.engine.families import DATA
from ourodb.storage.engine.memory import MemoryStore
from ourodb.storage.read.estimates import estimate, estimate_ordered
from ourodb.storage.read.sizes import stored_size
from ourodb.storage.records.keys import TableKeys
from ourodb.storage.tokens import TOKENS

ENDS = (TOKEN_MIN, -(1 << 62), -12345, 1 << 61, TOKEN_MIN)
RANGES = list(pairwise(ENDS))
VALUE = bytes(100)


def store_with(keys: TableKeys, partitions: int, rows: int) -> MemoryStore:
    """A store with so many partitions of so many rows each, and a neighbour on either side."""
    before = (PLAIN.incarnation - 1).to_bytes(4, "big")
    pairs = [(before + b"\xff" * 30, VALUE), (keys.end + bytes(30), VALUE)]
    for partition in range(partitions):
        position = keys.position([partition.to_bytes(4, "big")])
        pairs += [(keys.row_key(position, row.to_bytes(4, "big")), VALUE) for row in range(rows)]
    return store_of(DATA, sorted(pairs))


@pytest.fixture
def keys() -> TableKeys:
    return TableKeys(PLAIN)


def test_a_small_table_is_counted(keys: TableKeys) -> None:
    store = store_with(keys, 1000, 10)
    found = finish(estimate(store, keys, RANGES, TOKENS, lambda start, end: 0))
    assert sum(partitions for partitions, _ in found) == 1000
    for _, mean_bytes in found:
        assert 1000 <= mean_bytes < 1200


@pytest.mark.slow
def test_a_large_table_is_sampled(keys: TableKeys) -> None:
    count = limits.ESTIMATE_KEYS_MAX * 3
    store = store_with(keys, count, 1)
    found = finish(estimate(store, keys, RANGES, TOKENS, lambda start, end: count))
    assert sum(partitions for partitions, _ in found) == pytest.approx(count, rel=0.05)
    assert len({mean_bytes for _, mean_bytes in found}) == 1


@pytest.mark.slow
def test_partitions_with_many_rows_are_not_taken_for_small_ones(keys: TableKeys) -> None:
    """Only the first of their rows are looked at; the engine knows how many there are."""
    partitions, rows = 8, limits.ESTIMATE_KEYS_MAX
    store = store_with(keys, partitions, rows)
    found = finish(estimate(store, keys, RANGES, TOKENS, lambda start, end: partitions * rows))
    assert sum(partitions for partitions, _ in found) == partitions
    for _, mean_bytes in found:
        assert mean_bytes == pytest.approx(rows * (len(VALUE) + 5), rel=0.05)


@pytest.mark.slow
@pytest.mark.parametrize(("partitions", "rows"), [(1000, 10), (limits.ESTIMATE_KEYS_MAX * 3, 1), (8, 20_000)])
def test_an_ordered_table_is_spread_evenly(partitions: int, rows: int) -> None:
    """Connectors part it by tokens, too; this node has half of it."""
    keys = TableKeys(replace(PLAIN, is_ordered=True))
    store = store_with(keys, partitions, rows)
    found = finish(estimate_ordered(store, keys, RANGES, 0.5, lambda start, end: partitions * rows))
    sizes = [count * mean_bytes for count, mean_bytes in found]
    assert sum(sizes) == pytest.approx(2 * partitions * rows * (len(VALUE) + 5), rel=0.3)
    assert sizes[0] == pytest.approx(sum(sizes) / 4, rel=0.05)
    if rows <= 10:
        assert sum(count for count, _ in found) == pytest.approx(2 * partitions, rel=0.01)


def test_an_empty_table_has_nothing(keys: TableKeys) -> None:
    store = store_with(keys, 0, 0)
    ranges = [*RANGES, (TOKEN_MAX - 1, TOKEN_MAX)]
    assert finish(estimate(store, keys, ranges, TOKENS, lambda start, end: 0)) == [(0, 0)] * len(ranges)


def test_a_range_of_large_rows_is_measured_by_few_of_them(keys: TableKeys) -> None:
    count, value = 4_000, bytes(100_000)
    positions = sorted(keys.position([number.to_bytes(4, "big")]) for number in range(count))
    store = store_of(DATA, [(keys.row_key(position, b""), value) for position in positions])

    def measuring() -> SlicedWork[tuple[int, int]]:
        table, most = (keys.incarnation, keys.end), limits.ESTIMATE_KEYS_MAX
        return stored_size(store, table, (b"", None), most, lambda start, end: 0, by_hash=True)

    assert sum(measuring()) < count / 10
    assert finish(measuring()) == pytest.approx((count, count * len(value)), rel=0.15)
