"""A view that isn't built yet names the same rows as a built one. If this fails, its readers miss rows meanwhile."""

from __future__ import annotations

import pytest
from tests.harness.virtual_ring import Ring

from ourodb.base.time_slices import finish
from ourodb.storage.indexes import search
from ourodb.storage.indexes.search import Runs, following


def test_rows_of_other_ranges_crowd_out_no_names(monkeypatch: pytest.MonkeyPatch) -> None:
    ring = Ring(1)
    ring.done(0, "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}")
    ring.done(0, "CREATE TABLE k.t (a int PRIMARY KEY, v int)")
    ring.done(
        0,
        "CREATE MATERIALIZED VIEW k.by_v AS SELECT * FROM k.t WHERE v IS NOT NULL AND a IS NOT NULL PRIMARY KEY (v, a)",
    )
    for number in range(30):
        ring.done(0, f"INSERT INTO k.t (a, v) VALUES ({number}, 0)")
    node = ring.node(0)
    table = node.view.schema.table("k", "t")
    rows = node.rows.of(table)
    (view,) = table.indexed_by
    starts = [b"", *[row.partition.position for row in rows.scan(0, pause_every=0)][5::5]]

    def names() -> list[bytes]:
        return [
            finish(following(rows, Runs(view, [(b"", b"\xff" * 8)], is_reversed), start, end, 2)).encode()
            for is_reversed in (False, True)
            for start, end in zip(starts, [*starts[1:], None], strict=True)
        ]

    assert search.is_built(rows.store, view)
    built = names()
    assert len(set(built)) == 12
    monkeypatch.setattr(search, "is_built", lambda store, incarnation: False)
    monkeypatch.setattr(search, "SORTED_MAX", 0)
    assert names() == built
