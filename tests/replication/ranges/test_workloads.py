"""Keyspaces with leaders in the simulator: each workload under faults of every kind that they stand.

If this fails, somebody reads what was never so, or loses what was acknowledged, where nothing may ever be wrong.
"""

from __future__ import annotations

from typing import Any, Final

import pytest
from tests.harness.variants import sampled

from ourodb.cql.schema.model import GLOBAL
from ourodb.sim.faults.kinds import FAULTS
from ourodb.sim.ouro import build_node, inspect
from ourodb.sim.run import Plan, run

pytestmark = pytest.mark.slow

MOVES: Final = ("join", "leave", "copies", "death", "replace", "even", "stranger", "new-disk", "dc")
"""Ranges with leaders can't change hands yet, and a disk that is gone takes votes with it."""
FAULTS_OF_ALL: Final = tuple(kind for kind in FAULTS if kind not in MOVES)
OPTIONS: Final[dict[str, Any]] = {
    "consistency": GLOBAL,
    "faults": FAULTS_OF_ALL,
    "seconds": 5,
    "quiet_seconds": 4,
    "clients": 4,
    "gap_ms_max": 1_500,
}


@pytest.mark.parametrize(
    "workload", sampled(["register", "append", "set", "counter", "monotonic"], usual=["monotonic"])
)
def test_nothing_is_ever_wrong_where_there_are_leaders(workload: str) -> None:
    for seed in (1,):
        verdict = run(Plan(seed, workload, **OPTIONS), build_node, inspect)
        assert verdict.is_ok, "\n".join([*verdict.problems, verdict.line()])
        assert sum(verdict.struck.values()) > 1


def test_leaders_are_moved_and_no_request_fails() -> None:
    """Whoever moves a leader to make a node idle would stop clients for it."""
    plan = Plan(1, "append", consistency=GLOBAL, faults=("lead",), seconds=4, quiet_seconds=2, gap_ms_max=400)
    verdict = run(plan, build_node, inspect)
    assert verdict.is_ok, "\n".join([*verdict.problems, verdict.line()])
    assert verdict.struck["lead"] > 2
    assert verdict.success_percent == 100
