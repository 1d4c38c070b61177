"""What a load has cost, and whether that meets its targets."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

DEFERRED_FACTOR: Final = 1.5
"""With the work that it leaves for later, a load that writes may exceed its target by this factor."""


@dataclass(frozen=True, slots=True)
class Pair:
    postgresql_ms: float
    ourodb_ms: float
    ratio: float

    @staticmethod
    def of(postgresql_s: float, ourodb_s: float) -> Pair:
        # In a tiny trial, nothing may be left once idling is subtracted.
        return Pair(1e3 * postgresql_s, 1e3 * ourodb_s, ourodb_s / max(postgresql_s, 1e-9))


@dataclass(frozen=True, slots=True)
class Result:
    """Times and counts are for one operation; ``sql_costs.py`` explains them.

    Attributes:
        retries: of both sides, in all.
        difference: the first answer on which the sides disagree; empty if there is none.
    """

    load: str
    description: str
    target: float | None
    writes: bool
    has_settings: bool
    processor: Pair
    in_all: Pair
    processor_alone: Pair
    latency: Pair
    loop_ms: float
    entries: float
    puts: float
    retries: int
    difference: str

    def misses(self) -> Iterator[str]:
        if self.target is None:
            return
        if self.processor.ratio > self.target:
            yield f"{self.load}: the ratio {self.processor.ratio:.2f} is above {self.target:g}"
        if self.writes and self.in_all.ratio > (bound := DEFERRED_FACTOR * self.target):
            yield f"{self.load}: the ratio in all, {self.in_all.ratio:.2f}, is above {bound:g}"
