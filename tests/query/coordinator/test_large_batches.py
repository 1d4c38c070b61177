"""Large batches on a ring. Broken, a node does all of one at once, or somebody sees a part of a partition's."""

from __future__ import annotations

import pytest
from tests.harness.virtual_ring import Ring

from ourodb.base import limits
from ourodb.storage.read.row import LiveRow

ROWS = limits.LARGE_WRITE_RECORDS + 100
WIDE = "CREATE TABLE ks.wide (k int, c int, v int, PRIMARY KEY (k, c))"


def batch(kind: str, *, spread: bool) -> str:
    inserts = [f"INSERT INTO ks.wide (k, c, v) VALUES ({c if spread else 1}, {c}, 7);" for c in range(ROWS)]
    return f"BEGIN {kind} BATCH {' '.join(inserts)} APPLY BATCH"


def rows_here(ring: Ring, index: int, key: int) -> int:
    """Of a partition, as this node alone has them."""
    node = ring.node(index)
    table = node.view.schema.table("ks", "wide")
    assert table is not None
    found = node.rows.register(table).read(
        ring.position("wide", key), node.ports.clock.wall_us() // 1_000_000
    )
    return sum(isinstance(row, LiveRow) for row in found)


@pytest.mark.slow
def test_a_partition_s_rows_are_seen_all_or_none() -> None:
    ring = Ring(3)
    ring.set_up(WIDE)
    promise = ring.ask(0, batch("UNLOGGED", spread=False))
    seen = set()
    while not promise.is_kept:
        ring.run_for(0.000_05)
        seen |= {rows_here(ring, index, 1) for index in range(3)}
    assert promise.value.error is None
    ring.rest()
    assert seen <= {0, ROWS}
    assert [rows_here(ring, index, 1) for index in range(3)] == [ROWS] * 3
    for index in range(3):
        assert 0 < ring.node(index).slicer.units_max < limits.SLICE_UNITS_MAX + 2 * limits.STEP_UNITS


@pytest.mark.parametrize("nodes", [1, 3])
@pytest.mark.parametrize("kind", ["", "UNLOGGED"])
def test_many_partitions_are_all_there(kind: str, nodes: int) -> None:
    ring = Ring(nodes)
    ring.set_up(WIDE, factor=min(nodes, 2))
    ring.done(0, batch(kind, spread=True))
    ring.rest()
    for key in range(0, ROWS, 50):
        assert {rows_here(ring, index, key) for index in ring.replicas("wide", key)} == {1}
