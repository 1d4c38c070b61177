"""A mistake planted in when repair stops, which only four replicas and a tombstone older than gc grace can show.

If this fails, a clean sweep says little about deleted rows that return after a long outage.
"""

from __future__ import annotations

import pytest
from tests.sim.planted.hunt import hunt_in_sweep

from ourodb.base.time_slices import SlicedWork
from ourodb.replication.ring.repair import comparison
from ourodb.replication.ring.repair.comparison import Comparisons, _LocalPart, _RemotePart
from ourodb.storage.read.differences import to_give


def repair_that_stops_after_two_rounds(patch: pytest.MonkeyPatch) -> None:
    """Digests leave out old tombstones, and the leader meets each replica twice, to take and to give."""
    gather = Comparisons._gathering

    def twice(self: Comparisons, ours: _LocalPart, others: list[_RemotePart]) -> SlicedWork[bool]:
        for theirs in [_RemotePart(other.node) for other in 2 * others]:
            yield from gather(self, ours, [theirs])
            if theirs.summary is not None and (lacking := to_give(ours.summary(), theirs.summary)):
                yield from self._giving(theirs.node, ours.records(lacking))
        return False

    patch.setattr(comparison, "_compared_age_s", lambda use, uncompared_s: use.purged_after_s)
    patch.setattr(Comparisons, "_gathering", twice)


def test_an_ordinary_seed_finds_it() -> None:
    hunt_in_sweep(
        repair_that_stops_after_two_rounds,
        "has a deleted row",
        # Clients of two data centres do less, so these runs are the cheapest.
        lambda plan: plan.outage_days > 10 and plan.nodes >= 4 and plan.data_centers == 2,
        first=65,
    )
