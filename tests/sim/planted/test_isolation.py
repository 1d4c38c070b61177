"""Mistakes planted in how a read keeps to one state, that ordinary seeds have to find.

If this fails, a clean sweep says little about reads that show half of a batch or of a transaction.
"""

from __future__ import annotations

import pytest
from tests.sim.planted.hunt import Mistake, hunt_in_sweep

from ourodb.cql.schema.model import EVENTUAL, GLOBAL
from ourodb.query.coordinator.isolation import PresentRead
from ourodb.query.coordinator.moments import ReadMoments
from ourodb.query.coordinator.sources import RowSources
from ourodb.replication.ranges.client.staleness import Staleness


def one_partition_without_a_moment(patch: pytest.MonkeyPatch) -> None:
    """With leaders, each chunk and each page of one partition reads the present."""
    patch.setattr(ReadMoments, "present", lambda *arguments: None)


def chunks_of_different_moments(patch: pytest.MonkeyPatch) -> None:
    """With leaders, a page stands although its range changed between its chunks."""
    patch.setattr(PresentRead, "take", lambda self, at_us: setattr(self, "_at_us", at_us))


def chunks_without_a_snapshot(patch: pytest.MonkeyPatch) -> None:
    """On the ring, each chunk of a partition reads what the replicas have by then."""
    patch.setattr(RowSources, "_isolated", lambda self, rows, options: rows)


def followers_that_judge_their_range_alone(patch: pytest.MonkeyPatch) -> None:
    """A follower answers at ONE although it lacks a transaction that its node has shown in another range."""
    patch.setattr(Staleness, "covers", lambda *arguments: True)


@pytest.mark.parametrize(
    ("mistake", "workload", "consistency", "telling", "first"),
    [
        (one_partition_without_a_moment, "snapshot", GLOBAL, "half of a write", 53),
        (chunks_of_different_moments, "snapshot", GLOBAL, "half of a write", 53),
        (chunks_without_a_snapshot, "snapshot", EVENTUAL, "half of a write", 159),
        (followers_that_judge_their_range_alone, "pairs-at-one", GLOBAL, "went back in time", 23),
    ],
)
def test_an_ordinary_seed_finds_it(
    mistake: Mistake, workload: str, consistency: str, telling: str, first: int
) -> None:
    hunt_in_sweep(
        mistake, telling, lambda plan: (plan.workload, plan.consistency) == (workload, consistency), first
    )
