"""Virtual time: a queue of events, ordered by time.

The loop takes the next event, advances the clock to its time and runs it, until the queue is empty or time is up.
Events with the same time run in the order in which they were queued. An event is an action and one argument, so
frequent events need no closure.

Nothing else drives the simulation: a machine without events never runs.
"""

from __future__ import annotations

from collections.abc import Callable
from heapq import heappop, heappush
from typing import Any

Action = Callable[[Any], None]


class Loop:
    """The event queue.

    Attributes:
        now_ns: virtual time since the start of the run.
        events: events started so far.
    """

    __slots__ = ("_queue", "_sequence", "now_ns")

    def __init__(self) -> None:
        self.now_ns = 0
        self._sequence = 0
        self._queue: list[tuple[int, int, Action, Any]] = []

    @property
    def events(self) -> int:
        return self._sequence - len(self._queue)

    def at(self, time_ns: int, action: Action, argument: Any = None) -> None:
        """Run ``action(argument)`` at ``time_ns``, which must not be in the past."""
        assert time_ns >= self.now_ns
        self._sequence = sequence = self._sequence + 1
        heappush(self._queue, (time_ns, sequence, action, argument))

    def after(self, delay_ns: int, action: Action, argument: Any = None) -> None:
        assert delay_ns >= 0
        self._sequence = sequence = self._sequence + 1
        heappush(self._queue, (self.now_ns + delay_ns, sequence, action, argument))

    def run_until(self, time_ns: int) -> None:
        """Run all events up to ``time_ns``, then advance the clock to it."""
        queue = self._queue
        while queue and queue[0][0] <= time_ns:
            self.now_ns, _, action, argument = heappop(queue)
            action(argument)
        self.now_ns = max(self.now_ns, time_ns)

    def run_to(self, condition: Callable[[], bool], until_ns: int) -> bool:
        """Run events until the condition holds, up to ``until_ns``. Return whether it holds."""
        queue = self._queue
        while queue and queue[0][0] <= until_ns and not condition():
            self.now_ns, _, action, argument = heappop(queue)
            action(argument)
        return condition()
