"""A worker process of low priority, for work that would take the processor from clients: hashing passwords.

A thread of low priority wouldn't do: it may be descheduled while it holds the GIL, which stalls the loop.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import suppress
from typing import Final, TypeVar

from ourodb.base.children import NICE, Child, parent_connection
from ourodb.server.net.loop import LoopScheduler
from ourodb.server.net.worker_thread import WorkerThread

IDLE_S: Final = 60
TRIES: Final = 2
"""After this many failures of the process, the node runs the function itself."""

T = TypeVar("T")


class WorkerProcess:
    """``ports.ProcessRunner``, one call after the other, in one process that is started when it is first needed."""

    def __init__(self, scheduler: LoopScheduler) -> None:
        self._thread = WorkerThread(scheduler, lets_go=True)
        self._child: Child | None = None

    def __call__(
        self, function: Callable[..., T], arguments: tuple[object, ...], done: Callable[[T], None]
    ) -> None:
        returned: list[T] = []
        self._thread(lambda: returned.append(self._ask(function, arguments)), lambda: done(returned[0]))

    def _ask(self, function: Callable[..., T], arguments: tuple[object, ...]) -> T:
        """Run a function in the process, and wait for its result. This runs on the thread."""
        for _ in range(TRIES):
            child = self._child = self._child or Child(f"{__name__}:main")
            try:
                child.connection.send((function, arguments))
                answer: T = child.connection.recv()
            except OSError, EOFError:
                # The process was killed, perhaps for lack of memory.
                child.close()
                self._child = None
            else:
                return answer
        return function(*arguments)


def main() -> None:
    """Serve calls until the node closes its end, or has sent none for a while."""
    connection = parent_connection()
    os.nice(NICE)
    with suppress(EOFError, ConnectionError):
        while connection.poll(IDLE_S):
            function, arguments = connection.recv()
            connection.send(function(*arguments))
