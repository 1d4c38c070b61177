"""Permits that limit how many large reads a node runs at once.

A client may have thousands of reads in flight, and each may buffer a page of megabytes, plus chunks from several
replicas. So the first chunk of a read is short, which is enough for most reads. A read that needs more takes one of the
node's few permits; the others queue for theirs in order.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable


class Permit:
    """One read's permit, granted or still queued.

    Attributes:
        is_done: it is granted.
        wake: called when it is granted; set by the read that waits.
    """

    __slots__ = ("is_done", "wake")

    def __init__(self) -> None:
        self.is_done = False
        self.wake: Callable[[], None] | None = None


class ReadPermits:
    """The permits of one node.

    Attributes:
        free: how many are available.
    """

    def __init__(self, count: int, later: Callable[[Callable[[], None]], None]) -> None:
        """
        Args:
            later: calls a function after the present pass of the loop.
        """
        self.free = count
        self._later = later
        self._waiting: deque[Permit] = deque()

    def take(self) -> Permit:
        """Return a permit, granted now or later. The caller has to give it back either way."""
        place = Permit()
        if self.free:
            self.free -= 1
            place.is_done = True
        else:
            self._waiting.append(place)
        return place

    def give_back(self, place: Permit) -> None:
        """Release a permit to the next read in the queue, or withdraw one that is still queued."""
        if not place.is_done:
            self._waiting.remove(place)
            return
        if not self._waiting:
            self.free += 1
            return
        following = self._waiting.popleft()
        following.is_done = True
        if following.wake is not None:
            self._later(following.wake)
