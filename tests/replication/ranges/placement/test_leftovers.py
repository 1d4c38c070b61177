"""Ranges that shrink while they are away. If this fails, a node keeps deleted rows for ever, or deletes live ones."""

from __future__ import annotations

import pytest
from tests.harness.seated import Seated, key, space

from ourodb.base import limits
from ourodb.replication.ranges.placement.leftovers import Leftovers

pytestmark = pytest.mark.slow

LEFT, RIGHT = key(1), key(9)


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("returning", [[LEFT], [RIGHT], [LEFT, RIGHT]], ids=["left", "right", "both"])
def test_a_node_keeps_only_the_halves_that_return(
    returning: list[bytes], restarts: bool, monkeypatch
) -> None:
    monkeypatch.setattr(limits, "MOVE_CLEAN_MS", 20_000)
    ring = Seated(4)
    for index in range(4):
        ring.node(index).metadata.range_placer._is_submitting = True
    ring.move(LEFT, 0, 1, 3)
    ring.connect().commit({LEFT: b"left", RIGHT: b"right"})
    ring.until(lambda: ring.stored(3, space(1)) == [LEFT, RIGHT])
    ring.move(LEFT, 0, 1, 2)
    ring.split(key(5))
    for row in returning:
        ring.move(row, 0, 1, 3)
    assert ring.stored(3, space(1)) == [LEFT, RIGHT]
    if restarts:
        ring.machines[3].lose_power()
        ring.start(3)
    ring.run_for(limits.MOVE_CLEAN_MS / 1000 + 1)
    assert ring.stored(3, space(1)) == returning


def test_a_range_that_returns_outlasts_a_start_with_the_view_of_its_absence(monkeypatch) -> None:
    monkeypatch.setattr(limits, "MOVE_CLEAN_MS", 20_000)
    ring = Seated(4)
    for index in range(4):
        ring.node(index).metadata.range_placer._is_submitting = True
    ring.move(LEFT, 0, 1, 3)
    ring.move(LEFT, 0, 1, 2)
    absent = ring.node(3).view
    ring.move(LEFT, 0, 1, 3)
    ring.connect().commit({LEFT: b"left"})
    ring.until(lambda: ring.stored(3, space(1)) == [LEFT])
    running = ring.node(3).range_store._leftovers
    started = Leftovers(running._store, running._rows, ring.machines[3].process, list)
    started.view_changed(absent, {})
    started._clean()
    assert ring.stored(3, space(1)) == [LEFT]
