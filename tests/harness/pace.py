"""How fast the clients of a run on real nodes work.

At full speed they and the ring take a whole machine for as long as the faults last. Mistakes show where requests meet
each other, or meet a fault. So clients work in bursts, all at once, and go at full speed when a fault strikes or ends.
On a machine that can't keep up with the pace they never rest.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable
from typing import Any, Final

from ourodb.testing.stage import Pause, RingStage

BURST_SECONDS: Final = 0.8
"""From the start of one burst to that of the next."""
HURRY_SECONDS: Final = 0.3


class Pace:
    """Makes clients rest once a burst has had its operations.

    Attributes:
        per_second: operations of all clients together.
    """

    def __init__(self, counted: Callable[[], int]) -> None:
        """
        Args:
            counted: operations so far.
        """
        self.per_second = math.inf
        self._counted = counted
        self._burst_ends_s = self._rest_ends_s = 0.0
        self._count_max = math.inf
        self._count = 0

    def rest_s(self) -> float:
        """How long a client waits before its next operation."""
        now_s = time.monotonic()
        if now_s >= self._burst_ends_s:
            self._burst_ends_s = now_s + BURST_SECONDS
            self._count_max = self._count + self.per_second * BURST_SECONDS
        self._count = self._counted()
        if self._count < self._count_max:
            return 0.0
        self._rest_ends_s = self._burst_ends_s
        return self._rest_ends_s - now_s

    def hurry(self) -> Pause:
        """Lift the limit for a moment; after the pause that is returned, all clients are at work."""
        now_s = time.monotonic()
        wait_s = max(self._rest_ends_s - now_s, 0.0)
        self._burst_ends_s = now_s + wait_s + HURRY_SECONDS
        self._count_max = math.inf
        return Pause(wait_s)


class PacedStage(RingStage):
    """Where the pauses of clients last until the next burst."""

    def __init__(self, pace: Pace, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._pace = pace

    def sleep(self, seconds: float) -> Pause:
        return Pause(max(seconds, self._pace.rest_s()))
