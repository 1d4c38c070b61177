"""Where a busy range is split. If this fails, a split relieves nobody, or ranges are split without end."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from random import Random

import pytest
from tests.harness.seated import key, space
from tests.replication.ranges.placement.test_split_point import bank

from ourodb.cluster.metadata.shards import border_of
from ourodb.cql.schema.model import KEY, Sharding
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.replication.ranges.placement.sampled_keys import (
    SAMPLE_SECONDS,
    SampledKeys,
    bound_between,
    rising_position,
    space_of,
)
from ourodb.storage.records.keys import TableKeys
from ourodb.storage.records.pieces import position_of


def cut(keys: Sequence[int]) -> tuple[bytes | None, list[bytes]]:
    """(where, the positions) of requests for these partitions, in this order."""
    keyspace = bank().schema.keyspaces["bank"]
    of_table = TableKeys(keyspace.tables["t"])
    positions = [of_table.position([key.to_bytes(4, "big")]) for key in keys]
    return bound_between(keyspace, b"", positions), positions


def test_half_of_the_requests_are_on_each_side() -> None:
    at, positions = cut([number * 7 % 100 for number in range(500)])
    assert at is not None
    assert abs(sum(position < at for position in positions) - 250) < 25


def test_a_partition_that_all_want_is_not_cut() -> None:
    assert cut([5] * 500)[0] is None
    assert cut([5] * 490 + list(range(10)))[0] is None
    assert cut([])[0] is None


def test_what_only_rises_is_not_cut_again_and_again() -> None:
    """All that comes later would be on one side."""
    _, positions = cut(range(500))
    keyspace = bank().schema.keyspaces["bank"]
    assert bound_between(keyspace, b"", sorted(positions)) is None


def sample_of(seconds: Sequence[Sequence[bytes]]) -> list[bytes]:
    sampled = SampledKeys()
    for keys in seconds:
        sampled.tick([1])
        for each in keys:
            sampled.note(1, position_of(each))
    return sampled.positions(1)


def postgres_bound(positions: list[bytes]) -> bytes | None:
    keyspace = bank().schema.keyspaces["bank"]
    keyspace = replace(keyspace, name=POSTGRES_KEYSPACE, sharding=Sharding(KEY, "blob"))
    return bound_between(keyspace, b"", positions)


@pytest.mark.parametrize("direction", [1, -1])
def test_rising_keys_of_many_open_transactions_have_no_split_point(direction: int) -> None:
    """Each of 200 transactions names its key in three steps, so at any moment the same keys come again."""
    firsts = [30_000 + direction * 5_000 * second for second in range(SAMPLE_SECONDS)]
    positions = sample_of([[key(first + row) for row in range(200)] * 3 for first in firsts])
    assert postgres_bound(positions) is None
    assert space_of(rising_position(positions)) == space(1)


def test_neither_a_hot_row_nor_scattered_keys_count_as_rising() -> None:
    random = Random(1)
    assert rising_position(sample_of([[key(7)] * 200] * 5)) is None
    assert (
        rising_position(sample_of([[key(random.randrange(9_999)) for _ in range(200)] for _ in range(5)]))
        is None
    )


@pytest.mark.parametrize(("share", "is_at_border"), [(0.3, True), (0.05, False)])
def test_a_range_splits_between_tables_unless_one_has_nearly_all_requests(
    share: float, is_at_border: bool
) -> None:
    random = Random(2)
    seconds = [
        [key(random.randrange(9_999), 1 + (random.random() > share)) for _ in range(200)] for _ in range(5)
    ]
    at = postgres_bound(sample_of(seconds))
    assert border_of(space(2)) <= at < position_of(key(6_000, 2))
    assert (at == border_of(space(2))) == is_at_border


def test_a_sample_takes_some_seconds_and_bounded_memory() -> None:
    long_keys = [key(row) + bytes([1]) * 2_000 for row in range(1_000)]
    assert sample_of([long_keys]) == []
    assert 0 < sum(map(len, sample_of([long_keys] * 50))) < 128 * 1024


@pytest.mark.parametrize("tail_share", [0.3, 0.5, 0.7])
@pytest.mark.parametrize("backlog", [10, 3_000, 30_000, 1_000_000])
def test_a_queue_is_split_only_if_its_head_is_far_behind_its_tail(backlog: int, tail_share: float) -> None:
    random = Random(3)
    seconds = [
        [key(1_000 * second + row + backlog * (random.random() < tail_share)) for row in range(200)]
        for second in range(SAMPLE_SECONDS)
    ]
    at = postgres_bound(sample_of(seconds))
    if backlog < 1_000_000:
        assert at is None
    elif tail_share > 0.5:
        assert at is not None
