"""What a suite's outcomes amount to."""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from dataclasses import dataclass

Outcomes = dict[str, str]
"""By the name of the test: ``PASSED``, or else what it printed."""
PASSED = ""


@dataclass(frozen=True)
class Verdict:
    """``unknown`` names the differences that the suite's list lacks. Each of them fails the suite."""

    good: int
    total: int
    summary: str
    differences: list[str]
    unknown: list[str]

    @property
    def holds(self) -> bool:
        return self.total > 0 and not self.unknown

    def __str__(self) -> str:
        head = f"{self.good:,} of {self.total:,} ({self.good / max(self.total, 1):.2%}) {self.summary}"
        return "\n".join([head, *(f"Not a known difference: {name}" for name in self.unknown)])


def chosen(outcomes: Outcomes, only: Sequence[str]) -> Outcomes:
    """Those of the named tests, classes or modules; all, if none is named."""
    wanted = re.compile("|".join(rf"{re.escape(name)}($|[.\[])" for name in only))
    return {name: outcome for name, outcome in outcomes.items() if wanted.match(name)}


def judge_tests(plain: Outcomes, ours: Outcomes, known: Collection[str]) -> Verdict:
    """A test that PostgreSQL passes counts against OuroDB also if it was skipped, or never ran."""
    wanted = [name for name, outcome in plain.items() if outcome == PASSED]
    failed = [name for name in wanted if ours.get(name) != PASSED]
    of_fixtures = [name for name, outcome in ours.items() if name not in plain and outcome != PASSED]
    return Verdict(
        len(wanted) - len(failed),
        len(wanted),
        f"tests pass that PostgreSQL passes; it skips or fails {len(plain) - len(wanted):,} more",
        [f"=== {name}\n{ours.get(name, 'not run')}" for name in of_fixtures + failed],
        [name for name in of_fixtures + failed if name not in known],
    )
