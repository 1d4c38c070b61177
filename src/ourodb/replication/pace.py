"""Paces background work, so that it yields to clients.

Copying a range takes seconds of work, which would block all requests for that long. So it runs in small pieces, one per
loop pass, between the requests of clients: the more requests, the longer a pass, and the rarer a piece.

That isn't enough if the processor is shared with other programs or nodes. A piece that runs late shows that the loop or
its processor was busy, and delays the next one in proportion (``PACE_GAP_FACTOR``), by at most ``PACE_GAP_MS_MAX``.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Final

from ourodb.base import limits
from ourodb.base.ports import MS_NS, Clock, Scheduler

WEIGHT: Final = 1 / 4
"""The weight of the last piece in the mean lateness."""


class Pace:
    """Runs pieces of background work in order.

    Attributes:
        late_ns: moving average of the pieces' lateness.
    """

    def __init__(self, clock: Clock, scheduler: Scheduler) -> None:
        self.late_ns = 0.0
        self._clock = clock
        self._scheduler = scheduler
        self._waiting: deque[Callable[[], None]] = deque()
        self._due_ns = 0
        self._is_stopped = False

    def now_ms(self) -> int:
        """Return the monotonic time."""
        return self._clock.monotonic_ns() // MS_NS

    def add(self, piece: Callable[[], None]) -> None:
        """Queue a piece."""
        if self._is_stopped:
            return
        self._waiting.append(piece)
        if len(self._waiting) == 1:
            self._schedule()

    def stop(self) -> None:
        """Run nothing more."""
        self._is_stopped = True
        self._waiting.clear()

    def _schedule(self) -> None:
        late_ms = self.late_ns / MS_NS - limits.PACE_LATE_MS
        gap_ms = min(int(late_ms * limits.PACE_GAP_FACTOR), limits.PACE_GAP_MS_MAX)
        self._due_ns = self._clock.monotonic_ns()
        if gap_ms > 0:
            self._due_ns += gap_ms * MS_NS
            self._scheduler.after(gap_ms, self._run)
        else:
            self._scheduler.soon(self._run)

    def _run(self) -> None:
        if self._is_stopped:
            return
        late_ns = self._clock.monotonic_ns() - self._due_ns
        self.late_ns += (late_ns - self.late_ns) * WEIGHT
        try:
            self._waiting[0]()
        finally:
            if self._waiting:
                self._waiting.popleft()
            if self._waiting:
                self._schedule()
