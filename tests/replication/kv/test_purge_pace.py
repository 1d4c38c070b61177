"""The purge's pace. If this fails, a busy table's tombstones pile up for good, or the purge starves clients."""

from __future__ import annotations

from itertools import count, pairwise
from types import SimpleNamespace

import pytest
from tests.harness.seated import Seated, key, space

from ourodb.base.ports import MICROS, MS_NS
from ourodb.cql.schema.names import POSTGRES_KEYSPACE, POSTGRES_TABLE
from ourodb.errors import Overloaded
from ourodb.storage.engine.families import DATA
from ourodb.storage.purge import upkeep
from ourodb.storage.purge.expiry import HOUR_S
from ourodb.storage.records.key_values import AFTER_PREFIX, space_prefix
from ourodb.storage.records.pieces import encode_piece, position_of
from ourodb.storage.write.pieces import write_piece

pytestmark = pytest.mark.slow

PIECES = 4_000


def overdue(late_s: int) -> Seated:
    """A ring with many deletions of single rows, which have been due for so long."""
    ring = Seated(1)
    node = ring.node(0)
    ring.let_pass(HOUR_S - node.ports.clock.wall_us() // MICROS % HOUR_S + 60)
    use = node.rows.of(node.view.schema.table(POSTGRES_KEYSPACE, POSTGRES_TABLE)).use
    now_us = node.ports.clock.wall_us()
    for number in range(PIECES):
        write_piece(
            node.rows.store, use, encode_piece([key(number)], [None]), now_us + number, now_us // MICROS
        )
    ring.let_pass(2 * HOUR_S - 60 + late_s)
    return ring


def slices_of_turns(ring: Seated, monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Run the purge to its end, and return how many slices each of its turns has done."""
    purger, totals = ring.node(0).upkeep, [0]
    take_turn = purger._take_turn

    def counted(running: object) -> bool:
        has_more = take_turn(running)
        totals.append(purger.purge_slices)
        return has_more

    monkeypatch.setattr(purger, "_take_turn", counted)
    ring.run_for(upkeep.PURGE_EVERY_MS / 1000 + 5)
    assert not ring.stored(0, space(1))
    return [later - earlier for earlier, later in pairwise(totals)]


@pytest.mark.parametrize(("late_s", "least", "most"), [(0, 1, 6), (HOUR_S // 4, 64, 70), (HOUR_S, 128, 128)])
def test_turns_grow_while_the_purge_is_behind(
    late_s: int, least: int, most: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert least <= max(slices_of_turns(overdue(late_s), monkeypatch)) <= most


def test_a_turn_is_no_longer_than_the_pause_before_it(monkeypatch: pytest.MonkeyPatch) -> None:
    ring, readings = overdue(HOUR_S), count()
    clock = ring.node(0).ports.clock
    # Each reading comes a millisecond later, and a turn takes one after each slice.
    stopwatch = SimpleNamespace(monotonic_ns=lambda: clock.monotonic_ns() + next(readings) * MS_NS)
    monkeypatch.setattr(ring.node(0).upkeep, "_stopwatch", stopwatch)
    first, *others = slices_of_turns(ring, monkeypatch)
    assert first == upkeep.PURGE_TURN_MS_MAX
    assert upkeep.PURGE_SLICE_GAP_MS <= max(others) <= upkeep.PURGE_SLICE_GAP_MS + 2


def test_pieces_that_a_snapshot_holds_cause_no_haste(monkeypatch: pytest.MonkeyPatch) -> None:
    ring = overdue(HOUR_S)
    node = ring.node(0)
    past = node.rows.of(node.view.schema.table(POSTGRES_KEYSPACE, POSTGRES_TABLE)).use.past
    monkeypatch.setattr(past, "needed_since_us", lambda now_us: 0)
    ring.world.run_until(lambda: node.upkeep.purge_slices > 0, 70)
    ring.run_for(0.1)
    assert 0 < node.upkeep.purge_slices <= 100 // upkeep.PURGE_SLICE_GAP_MS + 2
    assert len(ring.stored(0, space(1))) == PIECES


def test_a_refused_write_delays_a_late_purge_only_briefly(monkeypatch: pytest.MonkeyPatch) -> None:
    ring, refused = overdue(HOUR_S), []
    store = ring.node(0).rows.store
    apply = store.apply

    def refuse_once(writes: list[tuple[int, bytes, bytes | None]]) -> None:
        if not refused and any(family == DATA and value is None for family, _, value in writes):
            refused.append(True)
            raise Overloaded("the engine stalls")
        apply(writes)

    monkeypatch.setattr(store, "apply", refuse_once)
    assert ring.world.run_until(lambda: bool(refused), 70)
    ring.run_for(2 * upkeep.PURGE_RETRY_MS / 1000)
    assert not ring.stored(0, space(1))


def test_a_space_is_weighed_for_a_compaction_by_its_purged_keys(monkeypatch: pytest.MonkeyPatch) -> None:
    ring, reports = overdue(HOUR_S), {}
    node = ring.node(0)
    table = node.rows.of(node.view.schema.table(POSTGRES_KEYSPACE, POSTGRES_TABLE)).use.incarnation
    monkeypatch.setattr(node.rows.store, "note_garbage", lambda *span: reports.update({span[:3]: span[3]}))
    ring.run_for(upkeep.PURGE_EVERY_MS / 1000 + 5)
    prefix = space_prefix(table + position_of(key(0)))
    assert reports[DATA, prefix, prefix + AFTER_PREFIX] > PIECES * len(key(0))
