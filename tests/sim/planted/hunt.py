"""The hunt for a mistake that was planted in production code.

A mistake is a function that patches the code of nodes. ``hunt`` runs one seed after the other with it until one finds
it, and asks for two things more: that it was found for the right reason, and that the same run is clean without it.
A mistake that only raises, because the code that it patches has changed, is no mistake of the kind that was meant.
Where a run needs circumstances of its own (small chunks, a short timeout), these are patched in both.

It tries 20 seeds, and any change to the nodes gives each another run. So one seed in three should find the mistake. If
fewer do, add circumstances that provoke it, or script its schedule as ``test_splits`` does. Give the seed that finds it
as ``first``; a warning says when that has changed. ``side_effects`` names other problems that the mistake causes. The
hunt passes over such a seed only if it runs clean without the patch.

A run costs by its operations. So a hunt under faults gives its clients ``leisure``, and one for a race is ``BRIEF``.

Pass the mistake to ``hunt`` with the words that the checker should report, a workload and faults.
``test_settlement.py`` is the shortest example. All tests of this folder are ``slow``.
"""

from __future__ import annotations

import os
import re
import warnings
from collections.abc import Callable
from dataclasses import replace
from functools import cache
from typing import Any, Final

import pytest

from ourodb.sim.__main__ import judged
from ourodb.sim.machine import Build
from ourodb.sim.ouro import build_node, inspect
from ourodb.sim.profiles import drawn
from ourodb.sim.run import NO_PROOF, Inspect, Plan, Verdict, run
from ourodb.sim.workloads import WORKLOADS
from ourodb.sim.workloads.stage import Workload

IS_FULL: Final = bool(os.environ.get("OURO_FULL"))

SEEDS: Final = 20
"""Tried in a usual run of the tests. A hunt whose mistake few seeds find needs a denser plan."""
SEEDS_FULL: Final = 200
"""Within so many the simulator has to find any mistake."""

SHORT: Final[dict[str, Any]] = {"seconds": 4, "quiet_seconds": 2, "clients": 4, "success_percent_min": 0}
"""A run of the usual kind here. It isn't asked how many operations succeed: faults may be as dense as they like."""

BRIEF: Final[dict[str, Any]] = {"seconds": 0.3, "quiet_seconds": 0}
"""Enough for a mistake that needs neither a fault nor a timer."""

INTERNAL: Final = "Internal error: "
"""So a client is told that a node has raised."""
_FRAME: Final = re.compile(r'File "(.+)", line \d+, in ')
"""Of a traceback; the innermost is the last."""

Mistake = Callable[[pytest.MonkeyPatch], None]
"""Patches it in."""

Words = str | tuple[str, ...]


class StaleSeed(UserWarning):
    """A hunt's ``first`` no longer finds its mistake, so the hunt pays for several seeds."""


def hunt(
    mistake: Mistake,
    telling: Words,
    workload: str | type[Workload],
    faults: tuple[str, ...] = (),
    *,
    look: Inspect = inspect,
    build: Build = build_node,
    circumstances: Mistake | None = None,
    first: int = 0,
    side_effects: Words = (),
    **plan: Any,
) -> int:
    """The first seed that finds the mistake.

    Args:
        telling: some problem of that run says one of these, or it was found for a wrong reason.
        workload: its name, or the class of one that is only for this.
        look: at the healed cluster.
        circumstances: patches them in, for the run with the mistake and for the one without.
        first: the seed that is known to find the mistake. The hunt begins there; with ``OURO_FULL``, at 0.
        side_effects: other problems that the mistake causes. The hunt passes over a seed that finds only these, if
            that seed is clean without the mistake.
        plan: what else ``Plan`` takes.
    """
    for seed in range(SEEDS_FULL) if IS_FULL else range(first, first + SEEDS):
        options: dict[str, Any] = {**SHORT, **plan}
        name = workload if isinstance(workload, str) else workload.name
        planned = Plan(seed, name, faults=faults, **options)
        with pytest.MonkeyPatch.context() as patch:
            _prepare(patch, workload, circumstances)
            mistake(patch)
            wrong = run(planned, build, look)
        violations = [problem for problem in wrong.problems if not problem.startswith(NO_PROOF)]
        if not violations:
            continue
        raised = [problem for problem in violations if _is_raised_by(mistake, problem)]
        if raised and all(problem in raised or INTERNAL in problem for problem in violations):
            pytest.fail(f"the mistake itself raises: {_shown(wrong)}")
        is_told = any(_says(problem, telling) for problem in violations)
        unnamed = [problem for problem in violations if not _says(problem, side_effects)]
        right = _without_mistake(planned, workload, circumstances, build, look)
        assert right.is_ok, f"not clean without the mistake: {_shown(right)}"
        if is_told:
            return _found(seed, first)
        assert not unnamed, f"wrong reason: {_shown(replace(wrong, problems=unnamed))}"
    pytest.fail("the mistake wasn't found")


def hunt_in_sweep(mistake: Mistake, telling: str, may_find: Callable[[Plan], object], first: int = 0) -> int:
    """The first of the ordinary seeds, as ``python -m ourodb.sim`` draws them, that finds the mistake.

    Args:
        telling, first: as for ``hunt``.
        may_find: whether a seed's plan is worth running.
    """
    start = 0 if IS_FULL else first
    seeds = [*range(start, SEEDS_FULL), *range(start)]
    for plan in filter(may_find, map(drawn, seeds)):
        with pytest.MonkeyPatch.context() as patch:
            mistake(patch)
            wrong = judged(plan)
        if not wrong.is_ok:
            assert any(telling in problem for problem in wrong.problems), f"wrong reason: {_shown(wrong)}"
            right = judged(plan)
            assert right.is_ok, f"not clean without the mistake: {_shown(right)}"
            return _found(plan.seed, first)
    pytest.fail("the mistake wasn't found")


def _found(seed: int, first: int) -> int:
    if seed != first and not IS_FULL:
        warnings.warn(f"seed {first} doesn't find the mistake; write first={seed}", StaleSeed, stacklevel=3)
    return seed


def _says(problem: str, words: Words) -> bool:
    return words in problem if isinstance(words, str) else any(word in problem for word in words)


@cache
def _without_mistake(
    plan: Plan, workload: str | type[Workload], circumstances: Mistake | None, build: Build, look: Inspect
) -> Verdict:
    """Hunts that differ only in their mistakes share this run, so a test patches nothing around its hunt."""
    with pytest.MonkeyPatch.context() as patch:
        _prepare(patch, workload, circumstances)
        return run(plan, build, look)


def _prepare(
    patch: pytest.MonkeyPatch, workload: str | type[Workload], circumstances: Mistake | None
) -> None:
    if not isinstance(workload, str):
        patch.setitem(WORKLOADS, workload.name, workload)
    if circumstances is not None:
        circumstances(patch)


def _is_raised_by(mistake: Mistake, problem: str) -> bool:
    """Whether a problem is an exception of the mistake's own code, or of a call of it that doesn't fit."""
    frames = _FRAME.findall(problem)
    if not frames:
        return False
    last = problem.strip().splitlines()[-1]
    is_called_wrong = "TypeError" in last and f"{mistake.__name__}.<locals>." in last
    return frames[-1] == mistake.__code__.co_filename or is_called_wrong


def _shown(verdict: Verdict) -> str:
    return "\n".join([*verdict.problems[:10], verdict.line()])
