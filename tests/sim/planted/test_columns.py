"""Mistakes planted in what guards statements against changes of the schema, which the simulator has to find.

If this fails, it is blind to nodes that have missed that a column was dropped and made again: their clients are told
that values are written which nobody finds, and see what is gone.
"""

from __future__ import annotations

import pytest
from tests.sim.planted.circumstances import with_one_that_hears_late
from tests.sim.planted.hunt import Mistake, hunt

from ourodb.cql.schema.model import EVENTUAL, GLOBAL
from ourodb.query.coordinator.schema_barrier import SchemaBarrier
from ourodb.replication.replica.fence import Fence


def old_meanings_accepted(patch: pytest.MonkeyPatch) -> None:
    """Replicas and leaders take what an older schema has compiled."""
    patch.setattr(Fence, "is_redefined", lambda self, keyspace, epoch: False)


def leaders_left_alone(patch: pytest.MonkeyPatch) -> None:
    """Whoever leads a range need not know of a change before its client is told."""
    patch.setattr(SchemaBarrier, "is_needed", lambda self, keyspace, epoch: False)


@pytest.mark.parametrize(
    ("mistake", "consistency"), [(old_meanings_accepted, EVENTUAL), (leaders_left_alone, GLOBAL)]
)
def test_old_meanings_that_go_on(mistake: Mistake, consistency: str) -> None:
    hunt(
        mistake,
        "means something else",
        "columns",
        circumstances=with_one_that_hears_late,
        consistency=consistency,
        leisure=4,
    )
