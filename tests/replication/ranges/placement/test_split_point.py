"""Where a range is cut: if this failed, halves would be uneven, or a range would be cut inside a partition."""

from __future__ import annotations

from contextlib import closing

import pytest
from msgspec.structs import replace
from tests.cluster.metadata.changes import applied, founded, schema_change, table, with_leaders
from tests.durability.folders import open_store

from ourodb.base import limits
from ourodb.base.time_slices import finish
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cql.schema.model import KEY
from ourodb.replication.ranges.placement import split_point
from ourodb.replication.ranges.placement.split_point import middle
from ourodb.storage.engine.families import DATA
from ourodb.storage.engine.memory import MemoryStore
from ourodb.storage.engine.rocks import RocksStore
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


def loaded(store: RocksStore, view: ClusterView, files: int, rows: int) -> list[bytes]:
    """Ascending keys, whose later rows are larger."""
    keys = TableKeys(view.schema.keyspaces["names"].tables["t"])
    stored = [keys.incarnation + keys.position([n.to_bytes(4, "big")]) + b"\x01" for n in range(files * rows)]
    for at in range(files):
        part = stored[at * rows : (at + 1) * rows], [bytes(50 + 5 * at)] * rows
        assert store.bulk.try_to_load([part].__iter__, limits.FILE_PIECE_BYTES_MIN)
    return stored


@pytest.mark.slow
@pytest.mark.parametrize(
    ("files", "grown", "is_sampled"), [(40, 0, True), (40, 100, True), (40, 60_000, False), (8, 0, False)]
)
def test_the_blocks_of_a_large_range_are_sampled(tmp_path, monkeypatch, files, grown, is_sampled):
    monkeypatch.setattr(limits, "SLOW_FILE_MS", 1 << 40)
    monkeypatch.setattr(split_point, "SAMPLED_BLOCKS", 128)
    view = founded()
    for change in replace(with_leaders("names", 1), by=KEY, key="int"), table("t", "names"):
        view = applied(view, schema_change(change))[0]
    with closing(open_store(tmp_path)) as store:
        stored = loaded(store, view, files, 2500)
        store.apply([(DATA, key + b"+", bytes(200)) for key in stored[:grown]])
        store.settle()
        weights = [(key[4:], len(key) + len(value)) for key, value in store.scan(DATA, b"", b"\xff")]
        total = sum(weight for _, weight in weights)
        work = middle(store, view.schema.keyspaces["names"], view.ranges[1])
        assert (sum(1 for _ in work) < len(stored) // limits.STEP_UNITS // 10) == is_sampled
        at, size = finish(middle(store, view.schema.keyspaces["names"], view.ranges[1]))
    assert abs(size - total) <= total / 50
    assert abs(sum(weight for position, weight in weights if position < at) - total / 2) < total / 20
