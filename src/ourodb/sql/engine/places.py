"""Schedules statements so that long ones never delay short ones, however many there are.

The protocol has no message by which a driver reports its timeout, so any long statement may be one that no client waits
for. Each statement starts in one of a few slots for short statements. If it runs long, it moves to a slot for long
ones. If none is free and another statement is waiting, it is preempted: it only reads, so it can start over once such a
slot is free.
"""

from __future__ import annotations

from collections import deque
from typing import Final, NamedTuple

SHORT_PLACES: Final = 4
LONG_PLACES: Final = 8
LONG_S: Final = 2
"""A statement counts as long after this time."""


class Changes(NamedTuple):
    """The numbers of the statements to start, and of those to preempt."""

    begin: list[int]
    stop: list[int]


class Places:
    """The slots and queues of one process; statements are identified by number."""

    def __init__(self) -> None:
        self._new: deque[int] = deque()
        self._put_back: deque[int] = deque()
        self._short: dict[int, float] = {}
        """The start time of each statement in a short slot."""
        self._long: set[int] = set()
        self._stopping: set[int] = set()
        self._vacated = 0
        """Short places that long statements have left, and that are still free."""

    def add(self, number: int) -> None:
        """Queue a new statement."""
        self._new.append(number)

    def end(self, number: int, *, is_put_back: bool = False) -> None:
        """Free the slot of a statement that has finished or was preempted."""
        self._short.pop(number, None)
        self._long.discard(number)
        self._stopping.discard(number)
        if is_put_back:
            self._put_back.append(number)
            self._vacated += 1

    def withdraw(self, number: int) -> bool:
        """Take a statement out if it waits; returns whether it did."""
        for waiting in (self._new, self._put_back):
            if number in waiting:
                waiting.remove(number)
                return True
        return False

    def arrange(self, now_s: float) -> Changes:
        """Assign the slots, and return which statements to start and to preempt."""
        begin = []
        while self._put_back and len(self._long) < LONG_PLACES:
            begin.append(self._put_back.popleft())
            self._long.add(begin[-1])
        late = [
            number
            for number, since_s in self._short.items()
            if now_s - since_s >= LONG_S and number not in self._stopping
        ]
        while late and len(self._long) < LONG_PLACES:
            del self._short[late[0]]
            self._long.add(late.pop(0))
            self._vacated += 1
        while self._new and len(self._short) < SHORT_PLACES:
            # Those that came right behind a long one are likely long, too, and their clients have waited longest.
            begin.append(self._new.pop() if self._vacated > 0 else self._new.popleft())
            self._short[begin[-1]] = now_s
            self._vacated -= 1
        self._vacated = 0
        # The youngest lose the least.
        stop = late[::-1][: max(len(self._new) - len(self._stopping), 0)]
        self._stopping.update(stop)
        return Changes(begin, stop)
