"""The limits that seeds make small.

If this fails, a seed runs differently when it is compiled or follows another seed, or its small limits have no effect.
"""

from __future__ import annotations

import ast
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from ourodb.base import limits
from ourodb.sim.__main__ import judged
from ourodb.sim.knobs import KNOBS, applied, format_limits, outgrow, parse_limits
from ourodb.sim.profiles import drawn
from ourodb.sim.run import Plan, Verdict
from ourodb.sim.shrink import shrink

PACKAGE = Path(limits.__file__).parents[2]
SMALLEST = tuple((name, min(values)) for name, values in KNOBS.items())


def test_no_knob_is_final() -> None:
    """mypyc would copy its value into compiled code."""
    declared = "".join(path.read_text() for path in (PACKAGE / "base" / "limits").glob("*.py"))
    assert [name for name in KNOBS if f"\n{name}: int = " not in declared] == []


def read_at_import(node: ast.AST) -> Iterator[str]:
    if isinstance(node, ast.Attribute):
        yield node.attr
    elif isinstance(node, ast.alias):
        yield node.name
    for child in [node.args] if isinstance(node, ast.FunctionDef) else ast.iter_child_nodes(node):
        yield from read_at_import(child)


@pytest.mark.slow
def test_modules_that_copy_a_knob_are_imported_before_any_run() -> None:
    """One that a run imports first would keep that run's value for all later ones."""
    copying = {
        ".".join(path.relative_to(PACKAGE.parent).with_suffix("").parts).removesuffix(".__init__")
        for path in PACKAGE.rglob("*.py")
        if any(map(path.read_text().__contains__, KNOBS))
        and KNOBS.keys() & read_at_import(ast.parse(path.read_text()))
    }
    script = "import sys, ourodb.sim.ouro; print(*sys.modules)"
    imported = subprocess.check_output([sys.executable, "-c", script], text=True).split()
    assert copying
    assert copying - set(imported) == set()


def test_limits_are_restored_after_an_interrupt() -> None:
    before = dict(vars(limits))
    with pytest.raises(KeyboardInterrupt), applied(SMALLEST):
        assert limits.CHUNK_ROWS_MAX == 2
        raise KeyboardInterrupt
    assert vars(limits) == before


@pytest.mark.slow
def test_small_limits_change_their_run_and_no_later_one() -> None:
    plan = Plan(1, "set", clients=2, seconds=0.5, quiet_seconds=0)
    before, small, after = map(judged, (plan, replace(plan, small_limits=SMALLEST), plan))
    assert small.problems == []
    assert small.events > 1.1 * before.events
    assert after.trace == before.trace


def test_a_large_run_gets_large_chunks_and_keeps_its_small_slices() -> None:
    usual = limits.CHUNK_ROWS_MAX
    with applied(SMALLEST):
        outgrow(SMALLEST)
        assert (usual, 2) == (limits.CHUNK_ROWS_MAX, limits.SLICE_UNITS_MAX)


def test_seeds_draw_every_knob_and_factor() -> None:
    plans = [drawn(seed) for seed in range(200)] + [drawn(seed, workloads=["open"]) for seed in range(100)]
    settings = {setting for plan in plans for setting in plan.small_limits}
    assert settings == {(name, value) for name, values in KNOBS.items() for value in values}
    assert any(not plan.small_limits for plan in plans)
    assert {min(plan.factor, plan.nodes) for plan in plans} == {3, 4, 5, 6}
    assert all(parse_limits(format_limits(plan.small_limits)) == plan.small_limits for plan in plans)


@pytest.mark.parametrize(
    "text", ["", "TABLES_MAX=2", "CHUNK_ROWS_MAX", "CHUNK_ROWS_MAX=1", "CHUNK_ROWS_MAX=two"]
)
def test_a_wrong_setting_is_refused_with_a_right_name(text: str) -> None:
    with pytest.raises(ValueError, match="CHUNK_ROWS_MAX"):
        parse_limits(text)


def test_shrinking_finds_the_limit_that_matters() -> None:
    def judge(plan: Plan) -> Verdict:
        return Verdict(plan, ["wrong"] if "ROWS_PER_STEP" in dict(plan.small_limits) else [])

    plan = shrink(judge(Plan(1, factor=6, small_limits=SMALLEST, outage_days=11)), judge).plan
    assert (plan.small_limits, plan.factor, plan.outage_days) == ((("ROWS_PER_STEP", 2),), 3, 0)
