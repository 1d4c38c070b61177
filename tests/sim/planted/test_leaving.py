"""Mistakes planted in how a node leaves, which lose what it alone has acknowledged.

If this fails, the simulator is blind to writes at ONE and ANY that go with their node, and a clean run says little.
"""

from __future__ import annotations

import pytest
from tests.sim.planted.hunt import Mistake, hunt

from ourodb.replication.ring.former_member import FormerMember


def removed_nodes_that_hand_nothing_over(patch: pytest.MonkeyPatch) -> None:
    """They say at once that the members have everything."""
    patch.setattr(FormerMember, "start", lambda self: self._over())


def hints_that_leave_with_their_node(patch: pytest.MonkeyPatch) -> None:
    """It gives the members its rows alone."""
    give = FormerMember._give_hints

    def without(self: FormerMember) -> None:
        self._hints._kept.clear()
        give(self)

    patch.setattr(FormerMember, "_give_hints", without)


@pytest.mark.parametrize(
    ("mistake", "level"),
    [(removed_nodes_that_hand_nothing_over, "ONE"), (hints_that_leave_with_their_node, "ANY")],
)
def test_writes_that_go_with_their_node_are_found(mistake: Mistake, level: str) -> None:
    hunt(
        mistake,
        "an acknowledged element is missing",
        "set",
        ("death",),
        level=level,
        nodes=5,
        heal_after_s=15,
        gap_ms_max=1_000,
        # Two might take most voters with them, and then nobody is given up.
        strikes=(0,),
        leisure=24,
        clients=12,
        first=2,
    )
