"""The hunt itself. If this fails, a mistake that only raises counts as found, or a side effect hides a real bug."""

from __future__ import annotations

import warnings
from typing import Any

import pytest
from tests.sim.planted.hunt import BRIEF, Mistake, StaleSeed, hunt

from ourodb.query.coordinator.coordinator import Coordinator
from ourodb.replication.replica.writes import Writes
from ourodb.sim import ouro

TINY: dict[str, Any] = {**BRIEF, "clients": 1}


def raising(patch: pytest.MonkeyPatch) -> None:
    def write(self: Writes, *arguments: Any) -> None:
        raise KeyError("what the code has no more")

    patch.setattr(Writes, "write", write)


def called_otherwise(patch: pytest.MonkeyPatch) -> None:
    def write(self: Writes) -> None:
        raise AssertionError("nobody gets here")

    patch.setattr(Writes, "write", write)


def raising_at_clients(patch: pytest.MonkeyPatch) -> None:
    def write(self: Coordinator, *arguments: Any) -> None:
        raise KeyError("what the code has no more")

    patch.setattr(Coordinator, "write", write)


@pytest.mark.parametrize("mistake", [raising, raising_at_clients, called_otherwise])
def test_a_mistake_that_only_raises_fails_at_once(mistake: Any) -> None:
    with pytest.raises(pytest.fail.Exception, match="the mistake itself raises"):
        hunt(mistake, "Error", "set", **TINY)


def causing(*problems: list[str]) -> Mistake:
    """The runs of the seeds from 0 on end with these problems."""
    return lambda patch: patch.setattr(ouro, "scrubbed", lambda world: problems[world.seed])


def test_a_side_effect_is_passed_over_and_the_better_seed_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tests.sim.planted.hunt.IS_FULL", False)
    mistake = causing(["aside"], [], ["meant"])
    with pytest.warns(StaleSeed, match="write first=2"):
        assert hunt(mistake, "meant", "set", side_effects="aside", **TINY) == 2
    with warnings.catch_warnings(action="error", category=StaleSeed):
        assert hunt(mistake, "meant", "set", first=2, **TINY) == 2


def test_a_problem_that_is_not_named_fails() -> None:
    with pytest.raises(AssertionError, match="wrong reason: strange"):
        hunt(causing(["aside", "strange"], ["meant"]), "meant", "set", side_effects="aside", **TINY)


@pytest.mark.parametrize("problem", ["aside", "meant"])
def test_a_seed_that_fails_without_the_mistake_fails(problem: str) -> None:
    mistake, bug = causing([problem], ["meant"]), causing([problem], [])
    with pytest.raises(AssertionError, match=f"not clean without the mistake: {problem}"):
        hunt(mistake, "meant", "set", side_effects="aside", circumstances=bug, **TINY)
