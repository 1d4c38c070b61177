"""Mistakes planted in how a copy of a range gets the rows themselves, which the simulator has to find.

If this fails, it is blind to rows that come back, and to copies that lack some and lead.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from itertools import islice

import pytest
from tests.sim.planted.hunt import hunt

from ourodb.cql.schema.model import GLOBAL
from ourodb.replication.ranges.replica.snapshot_fetch import SnapshotFetch
from ourodb.storage.purge import expiry, purge, upkeep
from ourodb.storage.rows import Rows
from ourodb.storage.write.past import Past


def what_is_deleted_is_soon_purged(patch: pytest.MonkeyPatch) -> None:
    """All copies get all deletions in the order of the log, so none has to stay. What rows were is soon forgotten."""
    patch.setattr(upkeep, "PURGE_EVERY_MS", 100)
    patch.setattr(expiry, "HOUR_S", 1)
    patch.setattr(purge._Visit, "_stays", lambda self, local_time: not self._is_due(local_time))
    patch.setattr(Past, "keep", lambda self, kept_s: None)
    begin = Past.__init__
    patch.setattr(Past, "__init__", lambda self, store, keyspace, kept_s: begin(self, store, keyspace, 1))


def copies_that_arent_emptied(patch: pytest.MonkeyPatch) -> None:
    """What was deleted and purged elsewhere stays."""
    patch.setattr(Rows, "clear", lambda *arguments: True)


def copies_that_begin_before_the_last_row_is_there(patch: pytest.MonkeyPatch) -> None:
    """They take the log for all that there is."""
    written = SnapshotFetch._written

    def early(self: SnapshotFetch, wanted: object, given: object, entries: object, end: object) -> None:
        if end is None:
            # This table is through, and is taken off by ``_written``.
            self._tables = deque(islice(self._tables, 1))
        else:
            self._tables.clear()
        written(self, wanted, given, entries, end)  # type: ignore[arg-type]

    patch.setattr(SnapshotFetch, "_written", early)


@pytest.mark.parametrize(
    ("mistake", "telling", "workload"),
    [
        (copies_that_arent_emptied, ("a deleted element", "replicas"), "deletion"),
        (copies_that_begin_before_the_last_row_is_there, ("missing", "lost", "replicas"), "set"),
    ],
)
def test_mistakes_are_found(
    mistake: Callable[[pytest.MonkeyPatch], None], telling: tuple[str, ...], workload: str
) -> None:
    hunt(
        mistake,
        telling,
        workload,
        ("kill", "power"),
        circumstances=what_is_deleted_is_soon_purged,
        consistency=GLOBAL,
        range_entries_max=8,
        gap_ms_max=500,
        seconds=8,
        leisure=12,
    )
