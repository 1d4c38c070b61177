"""Where a range is cut: if this failed, halves would be uneven, or a range would be cut inside a partition."""

from __future__ import annotations

import pytest
from tests.cluster.metadata.changes import applied, founded, schema_change, table, with_leaders

from ourodb.base.time_slices import finish
from ourodb.cluster.metadata.view import ClusterView
from ourodb.replication.ranges.placement import split_point
from ourodb.replication.ranges.placement.split_point import middle
from ourodb.storage.engine.families import DATA
from ourodb.storage.engine.memory import MemoryStore
from ourodb.storage.records.keys import TableKeys


def bank() -> ClusterView:
    view = founded()
    for change in with_leaders("bank", 1), table("t", "bank"), table("u", "bank"):
        view, outcome = applied(view, schema_change(change))
        assert outcome.error is None
    return view


def cut(sizes: dict[int, int], name: str = "t") -> tuple[bytes | None, int, list[bytes]]:
    """(where, how large, the positions) of a range with rows of these sizes by partition key."""
    view, store = bank(), MemoryStore()
    keys = TableKeys(view.schema.keyspaces["bank"].tables[name])
    positions = {number: keys.position([number.to_bytes(4, "big")]) for number in sizes}
    store.apply(
        [
            (DATA, keys.incarnation + positions[number] + b"\x01", bytes(size))
            for number, size in sizes.items()
        ]
    )
    at, size = finish(middle(store, view.schema.keyspaces["bank"], view.ranges[1]))
    return at, size, sorted(positions.values())


def test_half_of_the_rows_are_on_each_side() -> None:
    at, size, positions = cut(dict.fromkeys(range(3_000), 100))
    assert at is not None
    before = sum(position < at for position in positions)
    assert abs(before - 1_500) < 30
    assert size > 300_000
    assert len(at) == 8, "a token"


def test_a_large_range_is_sampled(monkeypatch: pytest.MonkeyPatch) -> None:
    sizes = dict.fromkeys(range(6_000), 100)
    exact = cut(sizes)[1]
    monkeypatch.setattr(split_point, "MARKS", 32)
    monkeypatch.setattr(split_point, "SAMPLED_TOKENS", 32)
    at, size, positions = cut(sizes)
    assert at is not None
    assert abs(sum(position < at for position in positions) - 3_000) < 300
    assert 0 < abs(size - exact) < exact / 10


def test_a_large_partition_is_no_obstacle_and_is_not_cut() -> None:
    sizes: dict[int, int] = {1: 1_000_000, **dict.fromkeys(range(2, 50), 10)}
    at, _, positions = cut(sizes)
    assert at is not None
    assert 0 < sum(position < at for position in positions) < len(positions)


def test_one_partition_cannot_be_cut() -> None:
    at, size, _ = cut({7: 500})
    assert at is None
    assert size > 500


def test_nothing_is_nothing() -> None:
    assert cut({})[:2] == (None, 0)
