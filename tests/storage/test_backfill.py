"""An index is built while its table changes. If this fails, it misses rows, keeps old values, or stalls the engine."""

from __future__ import annotations

from collections.abc import Callable
from itertools import count

import pytest
from tests.harness.virtual_ring import Ring
from tests.storage.test_verifier import entries, verify

from ourodb.base import limits
from ourodb.base.time_slices import SlicedWork
from ourodb.storage.engine.families import DATA
from ourodb.storage.indexes.backfill import Backfill
from ourodb.storage.indexes.verifier import Drift
from ourodb.storage.write.range_deletion import RangeDeletion

ROWS = 20
KEYS = ", ".join(map(str, range(ROWS)))


@pytest.fixture
def ring(monkeypatch: pytest.MonkeyPatch) -> Ring:
    for name in ("STEP_UNITS", "BACKFILL_STEPS_MAX", "BACKFILL_RUN_ENTRIES", "BACKFILL_BATCH_ENTRIES"):
        monkeypatch.setattr(limits, name, 3)
    made = Ring(1)
    made.done(0, "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}")
    made.done(0, "CREATE TABLE k.t (a int PRIMARY KEY, v int)")
    made.done(0, f"UPDATE k.t SET v = 1 WHERE a IN ({KEYS})")
    return made


def build_around(ring: Ring, patch: pytest.MonkeyPatch, step: int, event: Callable[[], object]) -> int:
    """Build an index, with the event after one of its steps. Return how often the build began at the first row."""
    steps, taken, paused, starts = Backfill.steps, count(1), [], []

    def pausing(self: Backfill) -> SlicedWork[None]:
        starts.append(self.cursor)
        for units in steps(self):
            yield paused.append if next(taken) == step else units

    patch.setattr(Backfill, "steps", pausing)
    ring.done(0, "CREATE INDEX i ON k.t (v)")
    ring.run_for(0.1)
    event()
    paused.pop()()
    ring.run_for(1)
    assert not ring.node(0).processor.index_builds.under_way
    return starts.count(starts[0])


@pytest.mark.parametrize("step", [1, 4])
@pytest.mark.parametrize("is_altered", [False, True])
def test_old_values_stay_out(
    ring: Ring, monkeypatch: pytest.MonkeyPatch, step: int, is_altered: bool
) -> None:
    def update() -> None:
        if is_altered:
            ring.done(0, "ALTER TABLE k.t ADD w int")
        ring.done(0, f"UPDATE k.t SET v = 2 WHERE a IN ({KEYS})")

    build_around(ring, monkeypatch, step, update)
    assert verify(ring) == Drift(ROWS, ROWS)


def test_a_refused_write_withdraws_nothing(ring: Ring, monkeypatch: pytest.MonkeyPatch) -> None:
    def prepare_deletions() -> None:
        rows = ring.node(0).rows.of(ring.node(0).view.schema.table("k", "t"))
        for key, record in rows.store.scan(DATA, rows.use.incarnation, rows.keys.end):
            assert rows.use.indexes.changes(key[4:-1], key[-1:], record, None)

    build_around(ring, monkeypatch, 1, prepare_deletions)
    assert verify(ring) == Drift(ROWS, ROWS)


def test_a_lost_batch_repeats_only_its_stretch(ring: Ring, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse_once() -> None:
        refusals = iter([True])
        monkeypatch.setattr(type(ring.machines[0].disk), "refuses_settle", lambda _: next(refusals, False))

    assert build_around(ring, monkeypatch, 10, refuse_once) == 1
    assert ring.node(0).rows.batches_lost == 1
    assert verify(ring) == Drift(ROWS, ROWS)


def test_rows_that_moved_away_get_no_entries(ring: Ring, monkeypatch: pytest.MonkeyPatch) -> None:
    def clear() -> None:
        node = ring.node(0)
        deletion = RangeDeletion(node.rows.store)
        node.rows.clear(deletion, node.view.schema.table("k", "t"), b"", None)
        deletion.carry_out()
        ring.run_for(0.1)

    build_around(ring, monkeypatch, 4, clear)
    assert not entries(ring)


def test_a_build_waits_for_the_engine(ring: Ring) -> None:
    store = ring.node(0).rows.store
    store.is_behind = True
    ring.done(0, "CREATE INDEX ON k.t (v)")
    ring.run_for(1)
    assert not entries(ring)
    store.is_behind = False
    ring.run_for(1)
    assert verify(ring) == Drift(ROWS, ROWS)
