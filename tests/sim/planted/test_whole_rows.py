"""Mistakes planted in the writes of whole rows, which don't read the stored one (``TableUse.note``).

If this fails, no workload takes that way, or none sees a row that it replaces wrongly.
"""

from __future__ import annotations

from array import array
from typing import Any

import pytest
from tests.sim.planted.circumstances import with_late_repairs, with_writes_that_come_again
from tests.sim.planted.hunt import hunt

from ourodb.base.limits import RECENT_SLOTS
from ourodb.storage.write.apply import TableUse


def recent_writes_forgotten(patch: pytest.MonkeyPatch) -> None:
    """Each whole row passes for the newest under its key."""
    note = TableUse.note
    nothing = bytes(8 * RECENT_SLOTS)

    def forgetting(self: TableUse, *arguments: Any) -> bool:
        self.recent = array("q", nothing)
        return note(self, *arguments)

    patch.setattr(TableUse, "note", forgetting)


def test_an_older_write_that_replaces_a_newer_row() -> None:
    told = "went back in time", "replicas differ"
    hunt(
        recent_writes_forgotten,
        told,
        "monotonic",
        ("flap",),
        circumstances=with_late_repairs,
        leisure=12,
        first=1,
    )


def mark_lost(patch: pytest.MonkeyPatch) -> None:
    """After a restart a node knows neither which columns a table's rows have, nor how new they are."""
    stored = TableUse.stored

    def as_if_empty(*arguments: Any) -> TableUse:
        use = stored(*arguments)
        use.parts = use.marked_us = use.earlier_us = 0
        return use

    patch.setattr(TableUse, "stored", as_if_empty)


def test_a_mark_that_is_lost_over_a_restart() -> None:
    hunt(
        mark_lost,
        "went back in time",
        "monotonic",
        ("blackout",),
        circumstances=with_writes_that_come_again,
        leisure=4,
        first=1,
    )
