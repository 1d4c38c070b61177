"""Queues a coordinator's conditional statements, so that one runs per partition at a time."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

from ourodb.base import limits
from ourodb.errors import Overloaded

Begin = Callable[[], None]


class PartitionQueues:
    """A queue for each partition that has a running statement."""

    __slots__ = ("_later", "_queues")

    def __init__(self, later: Callable[[Begin], None]) -> None:
        """
        Args:
            later: runs something after the present pass.
        """
        self._later = later
        self._queues: dict[bytes, deque[Begin]] = {}
        """By partition: the running statement, then those that wait."""

    def take(self, key: bytes, begin: Begin) -> None:
        """Call ``begin`` now, or when the earlier statements have left.

        Raises:
            Overloaded: too many wait.
        """
        queue = self._queues.get(key)
        if queue is None:
            self._queues[key] = deque((begin,))
            begin()
        elif len(queue) < limits.CAS_QUEUE_MAX:
            queue.append(begin)
        else:
            raise Overloaded("too many conditional statements wait for the same partition")

    def leave(self, key: bytes) -> None:
        """End the running statement, and start the next."""
        queue = self._queues[key]
        queue.popleft()
        if queue:
            self._later(queue[0])
        else:
            del self._queues[key]
