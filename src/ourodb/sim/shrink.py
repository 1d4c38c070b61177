"""Minimizes a failing run: fewer strikes, less time, fewer clients, nodes, replicas and small limits.

A candidate is a plan that is smaller in one respect. It is accepted if it fails with the same kind of problem. The
search tries the largest reductions first, starts over after each accepted candidate, and ends when none is left.
Strikes are removed by delta debugging: halves, quarters, eighths, then one at a time.

A smaller plan may give a completely different run: with one client fewer, all clients draw different numbers. That is
fine as long as it fails in the same way.

Source: Zeller and Hildebrandt 2002, "Simplifying and Isolating Failure-Inducing Input".
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from dataclasses import replace

from ourodb.sim.run import NO_PROOF, QUORUM, Plan, Verdict
from ourodb.sim.world import FACTOR

TRIES_MAX = 300
SECONDS_MIN = 0.5

_VARYING = re.compile(r"0x[0-9a-f]+|'[^']*'|\d+(\.\d+)?|\b[0-9a-f]{8,}\b")
"""Matches the parts that differ between two problems of the same kind."""


def shrink(
    failed: Verdict,
    judge: Callable[[Plan], Verdict],
    *,
    tries_max: int = TRIES_MAX,
    on_try: Callable[[Verdict], None] = lambda verdict: None,
) -> Verdict:
    """The verdict of the smallest run found that fails as ``failed`` does; it may be ``failed`` itself.

    Args:
        tries_max: runs at most.
        on_try: is called with each verdict.
    """
    wanted = kinds_of_problems(failed)
    smallest = failed
    tried = {failed.plan}
    while True:
        for plan in smaller(smallest):
            if plan in tried:
                continue
            if len(tried) > tries_max:
                return smallest
            tried.add(plan)
            verdict = judge(plan)
            on_try(verdict)
            if wanted & kinds_of_problems(verdict):
                smallest = verdict
                break
        else:
            return smallest


def kinds_of_problems(verdict: Verdict) -> frozenset[str]:
    """Return the problems without numbers and names. If there is a violation, omit the ``NO_PROOF`` ones."""
    violations = [problem for problem in verdict.problems if not problem.startswith(NO_PROOF)]
    return frozenset(_kind(problem) for problem in violations or verdict.problems)


def _kind(problem: str) -> str:
    lines = problem.strip().splitlines()
    # The last line of a traceback names the exception.
    telling = lines[-1] if len(lines) > 1 and "Traceback" in problem else lines[0]
    return _VARYING.sub("", telling)[:120]


def smaller(verdict: Verdict) -> Iterator[Plan]:
    """Yield plans that are smaller than the run's in one respect, the largest reduction first."""
    plan = verdict.plan
    if plan.faults:
        yield replace(plan, faults=(), strikes=None)
    numbers = tuple(strike.number for strike in verdict.strikes)
    for strikes in thinned(numbers):
        yield replace(plan, strikes=strikes)
    struck = tuple(kind for kind in plan.faults if kind in verdict.struck)
    if plan.strikes is not None and struck != plan.faults:
        yield replace(plan, faults=struck)
    for eighths in (4, 6, 7):
        seconds = round(plan.seconds * eighths / 8, 1)
        if SECONDS_MIN <= seconds < plan.seconds:
            yield replace(plan, seconds=seconds)
    for clients in sorted({1, plan.clients // 2, plan.clients - 1}):
        if 0 < clients < plan.clients:
            yield replace(plan, clients=clients)
    if plan.threads > 1:
        yield replace(plan, threads=1)
    for nodes in sorted({1, 3, plan.nodes - 1}):
        if plan.data_centers <= nodes < plan.nodes:
            yield replace(plan, nodes=nodes)
    simpler = (
        replace(plan, data_centers=1),
        replace(plan, level=QUORUM),
        replace(plan, pins=plan.pins // 2),
        replace(plan, racks=1),
        replace(plan, sync_period_ms=None),
        replace(plan, outage_days=0),
        replace(plan, factor=min(plan.factor, FACTOR)),
        replace(plan, small_limits=()),
    )
    yield from (one for one in simpler if one != plan)
    for kept in thinned(tuple(range(len(plan.small_limits)))):
        yield replace(plan, small_limits=tuple(plan.small_limits[index] for index in kept))


def thinned(numbers: tuple[int, ...]) -> Iterator[tuple[int, ...]]:
    """Yield chunks of the numbers, then their complements, from halves down to single numbers."""
    parts = 2
    while len(numbers) > 1:
        size = -(-len(numbers) // parts)
        pieces = [numbers[start : start + size] for start in range(0, len(numbers), size)]
        yield from pieces
        if len(pieces) > 2:
            for piece in pieces:
                yield tuple(number for number in numbers if number not in piece)
        if size == 1:
            return
        parts *= 2
