"""The workload ``machines`` passes, and finds planted mistakes.

If these fail, a machine's replacement or removal may never end, or leave two replicas on one machine. Or a step
of the clocks makes a time name the wrong commits.
"""

from __future__ import annotations

import pytest

from ourodb.base.timeline import Timeline
from ourodb.cluster.metadata import move_rules
from ourodb.cluster.topology import range_planner
from ourodb.sim.__main__ import judged
from ourodb.sim.profiles import command, drawn
from ourodb.sim.workloads.machines import operator

pytestmark = pytest.mark.slow

MISTAKES = {
    "two replicas on one machine": (range_planner._Planner, "_awaits_host", lambda *_: False, 2),
    "moves were undone": (move_rules, "without_waiting_for", lambda view, down: view, 1),
    "lacks transaction": (Timeline, "timestamp_of", lambda self, time_us: time_us, 6),
}
"""By the words of the problem: what to patch with what, and the first seed to try."""


def problems(seed: int) -> list[str]:
    return judged(drawn(seed, workloads=["machines"])).problems


@pytest.mark.parametrize("seed", [6])
def test_every_operation_ends(seed: int) -> None:
    assert problems(seed) == []


def test_a_seed_alone_replays_its_run() -> None:
    assert command(drawn(7, workloads=["machines"])) == "python -m ourodb.sim --seed 7 --workload machines"


@pytest.mark.parametrize("words", MISTAKES)
def test_a_planted_mistake_is_found(words: str) -> None:
    *patched, first = MISTAKES[words]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(*patched)
        patch.setattr(operator, "OPERATION_SECONDS_MAX", 25)
        seed = next(seed for seed in range(first, first + 20) if words in " ".join(problems(seed)))
    assert problems(seed) == []
