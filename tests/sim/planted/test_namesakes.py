"""A mistake planted in the cleanup after a dropped keyspace, which the simulator has to find.

If this fails, it is blind to what an old keyspace does to a new one of its name.
"""

from __future__ import annotations

from collections.abc import Mapping

import pytest
from tests.sim.planted.hunt import hunt

from ourodb.cluster.metadata.view import ClusterView
from ourodb.cluster.topology.ranges import Range
from ourodb.replication.ranges.placement.leftovers import Leftovers


def cleanups_that_go_by_the_name_alone(patch: pytest.MonkeyPatch) -> None:
    """What the lost ranges covered is deleted in a new keyspace on the ring, too."""
    view_changed = Leftovers.view_changed

    def careless(self: Leftovers, view: ClusterView, held: Mapping[int, Range]) -> None:
        view_changed(self, view, held)
        self._led = set(view.schema.keyspaces)

    patch.setattr(Leftovers, "view_changed", careless)


def test_rows_that_are_deleted_for_an_earlier_keyspace_are_found() -> None:
    hunt(cleanups_that_go_by_the_name_alone, "an acknowledged element isn't found", "namesakes", clients=2)
