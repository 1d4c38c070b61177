"""Mistakes planted in backups and restores. If this fails, the simulator is blind to backups that are wrong."""

from __future__ import annotations

from typing import Any, Final

import pytest
from tests.backup.cut_workloads import Absences, Outages, Refetches, Transfers
from tests.replication.ranges.rings import sources_give_no_history
from tests.sim.planted.away import where_all_ends_by_itself
from tests.sim.planted.hunt import hunt

from ourodb.backup.contents import merging
from ourodb.backup.taking import copies, replica_selection
from ourodb.backup.taking.copies import Copies
from ourodb.base import limits
from ourodb.replication.ranges.replica.replica import RangeReplica
from ourodb.replication.ranges.transactions.recovery import Recovery

pytestmark = pytest.mark.slow

INTENT_MS: Final = 300
HALF: Final = "half a transfer"


def counts_with_open_intents(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(copies, "counts", RangeReplica.has_reached)


def counts_without_the_past(patch: pytest.MonkeyPatch) -> None:
    def counts(replica: RangeReplica, moment_us: int) -> bool:
        is_hidden = replica.intents.hides(replica.range.start, replica.range.end, moment_us)
        return replica.can_give and replica.applied_us >= moment_us and not is_hidden

    patch.setattr(copies, "counts", counts)


def takes_half_of_all_data_centers(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(replica_selection, "_groups", lambda replicas: [("all", replicas.nodes)])


def purges_between_copies(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Copies, "_hold", lambda self, is_held: None)


def restores_only_one_copy(patch: pytest.MonkeyPatch) -> None:
    """A replica that was cut off lacks rows that a quorum has acknowledged."""
    side_by_side = merging.side_by_side
    patch.setattr(merging, "side_by_side", lambda replicas: side_by_side(replicas[:1]))


def where_intents_last(patch: pytest.MonkeyPatch) -> None:
    """The outcome of a transaction takes a while to reach its other ranges."""
    committed = Recovery.committed

    def later(self: Recovery, replica: RangeReplica, *arguments: Any) -> None:
        replica.ports.scheduler.after(INTENT_MS, lambda: committed(self, replica, *arguments))

    patch.setattr(Recovery, "committed", later)
    patch.setattr(limits, "CUT_POLL_MS", 20)


def test_a_copy_that_counts_before_its_intents_are_resolved() -> None:
    hunt(
        counts_with_open_intents,
        HALF,
        Transfers,
        circumstances=where_intents_last,
        consistency="global",
        seconds=3,
        quiet_seconds=0,
    )


def test_a_copy_that_was_fetched_after_the_moment() -> None:
    hunt(
        counts_without_the_past,
        HALF,
        Refetches,
        circumstances=sources_give_no_history,
        first=5,
        consistency="global",
        clients=2,
        quiet_seconds=0,
        seconds=3,
    )


def test_a_majority_over_all_data_centers_together() -> None:
    hunt(
        takes_half_of_all_data_centers,
        ("lacks acknowledged rows", "has deleted rows"),
        Outages,
        circumstances=where_all_ends_by_itself,
        nodes=6,
        data_centers=2,
        level="LOCAL_QUORUM",
        seconds=10,
    )


def test_a_purge_between_two_copies() -> None:
    hunt(
        purges_between_copies,
        "has deleted rows",
        Absences,
        circumstances=where_all_ends_by_itself,
        seconds=10,
    )


def test_a_restore_that_reads_only_one_copy() -> None:
    hunt(
        restores_only_one_copy,
        "a restored table",
        "backup",
        ("partition", "kill"),
        first=12,
        gap_ms_max=500,
        clients=2,
    )
