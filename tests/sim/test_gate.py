"""The Makefile names few seeds. If this fails, no run of CI has some workload or fault: add the seed that it names."""

import re
from pathlib import Path

import pytest

from ourodb.sim.profiles import drawn
from ourodb.sim.sweep import seeds_of

MAKEFILE = (Path(__file__).parents[2] / "Makefile").read_text()


def traits_of(seed):
    plan = drawn(seed)
    return {
        *(f"{name}, {plan.consistency}" for name in (plan.workload, *plan.faults)),
        *(f"{name} {getattr(plan, name)}" for name in ("level", "data_centers", "sync_period_ms", "factor")),
        *(name for name in ("round_trip_ms", "pins") if getattr(plan, name)),
    }


@pytest.mark.slow
def test_they_meet_all_that_two_hundred_seeds_meet():
    lists = re.findall(r"^(?:QUICK_SEEDS|SEEDS_COMPARED|SEEDS_FURTHER) \?= (.*)", MAKEFILE, re.MULTILINE)
    met = {trait for text in lists for seed in seeds_of(text) for trait in traits_of(seed)}
    assert {trait: seed for seed in range(200, 0, -1) for trait in traits_of(seed) - met} == {}
