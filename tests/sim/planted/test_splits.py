"""Mistakes planted in how ranges are split, which the simulator has to find.

If this fails, it is blind to copies that lack half of their rows, and to rows that come back.
"""

from __future__ import annotations

import pytest
from tests.ranges.placement.test_splits import ranges_of, split_all
from tests.ranges.replica.test_snapshot_fetch import Led
from tests.sim.planted.hunt import hunt
from tests.sim.planted.test_refill import what_is_deleted_is_soon_purged

from ourodb.ranges.replica.replica import RangeReplica
from ourodb.ranges.replica.split_replicas import SplitReplicas
from ourodb.schema.model import GLOBAL


def halves_that_begin_with_what_happens_to_be_there(patch: pytest.MonkeyPatch) -> None:
    """Also on a copy that was given the rows of the other half alone."""
    bear = RangeReplica.bear

    def careless(self: RangeReplica, rest: RangeReplica | None) -> None:
        if rest is not None:
            rest.epoch_fetched = 0
        bear(self, rest)

    patch.setattr(RangeReplica, "bear", careless)


def test_a_copy_that_lacks_half_of_its_rows_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    halves_that_begin_with_what_happens_to_be_there(monkeypatch)
    led = Led("append")
    late = led.machines[2]
    late.kill()
    led.world.run_for(8)
    assert split_all(led, led.machines[0])
    led.world.run_for(0.1)
    late.start()
    led.world.run_until(lambda: set(ranges_of(led).values()) == {3}, 30)
    with pytest.raises(AssertionError):
        led.finish()


def rests_that_write_what_was_split_off(patch: pytest.MonkeyPatch) -> None:
    """Also after the part has a log of its own: when a copy applies again what its log still has."""
    patch.setattr(SplitReplicas, "awaits", lambda self, number, position: True)


def test_what_a_split_range_brings_back_is_found() -> None:
    hunt(
        rests_that_write_what_was_split_off,
        ("a deleted element", "replicas"),
        "deletion",
        ("kill", "power", "lead"),
        circumstances=what_is_deleted_is_soon_purged,
        first=11,
        consistency=GLOBAL,
        gap_ms_max=300,
        seconds=8,
    )
