"""If this fails, the simulator is blind to nodes that have a majority, and yet don't serve while one link is cut."""

from __future__ import annotations

import pytest
from tests.sim.planted.hunt import hunt

from ourodb.replication.detours import Detours


def no_detour(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Detours, "_seek", lambda self, target: None)


def test_nodes_that_seek_no_detour() -> None:
    hunt(
        no_detour,
        "no way around a cut link",
        "register",
        ("link",),
        consistency="global",
        seconds=1,
        gap_ms_max=500,
        strikes=(0,),
        success_percent_min=95,
        leisure=24,
        clients=12,
        first=1,
    )
