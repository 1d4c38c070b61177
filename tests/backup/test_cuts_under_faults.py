"""Cuts of simulated clusters under faults. If this fails, a backup may lack writes or have halves of transactions.

``OURO_FULL`` runs more seeds.
"""

from __future__ import annotations

from typing import Any, Final

import pytest
from tests.backup.cut_workloads import Refetches, Transfers, Writes
from tests.sim.planted.hunt import IS_FULL

from ourodb.sim.ouro import build_node
from ourodb.sim.run import NO_PROOF, Plan, run
from ourodb.sim.workloads import WORKLOADS

BREAKS: Final = ("kill", "power", "pause", "partition", "one-way", "slow", "clock", "alter")
MOVES: Final = ("join", "leave", "copies", "even", "lead", "alter", "kill")
LED: Final = {"consistency": "global", "range_entries_max": 50}

SCENARIOS: Final[dict[str, tuple[type, dict[str, Any]]]] = {
    "transfers, breaks": (Transfers, {**LED, "faults": (*BREAKS, "lead")}),
    "transfers, moves": (Transfers, {**LED, "faults": MOVES, "nodes": 4}),
    "transfers, merges": (Transfers, {**LED, "faults": ("merge",)}),
    "transfers, fetches": (Refetches, {**LED, "faults": ("lead",)}),
    "ring, breaks": (Writes, {"faults": BREAKS}),
    "ring, moves": (Writes, {"faults": MOVES, "nodes": 4}),
    "ring, data centres": (
        Writes,
        {"faults": (*BREAKS, "dc"), "nodes": 6, "data_centers": 2, "level": "LOCAL_QUORUM"},
    ),
}


def problems_of(scenario: str, seed: int) -> tuple[list[str], int]:
    """Return the violations of a run, and how many cuts it has judged."""
    kind, plan = SCENARIOS[scenario]
    made = []
    with pytest.MonkeyPatch.context() as patch:
        patch.setitem(WORKLOADS, kind.name, lambda stage: made.append(kind(stage)) or made[0])
        options = {"seconds": 6, "quiet_seconds": 1, "clients": 3, "gap_ms_max": 1_000, **plan}
        verdict = run(Plan(seed, kind.name, **options), build_node)
    return [one for one in verdict.problems if not one.startswith(NO_PROOF)], len(made[0].runner.taken)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(20) if IS_FULL else [3])
@pytest.mark.parametrize("scenario", SCENARIOS)
def test_every_cut_is_whole(scenario: str, seed: int) -> None:
    problems, cuts = problems_of(scenario, seed)
    assert not problems
    assert cuts > 1
