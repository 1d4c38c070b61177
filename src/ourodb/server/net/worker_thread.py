"""A worker thread for long work that can't be sliced: compiling a long statement, or waiting for another process.

It shares the GIL with the loop. While it is busy the switch interval is short, so that the loop gets the GIL back soon.
"""

from __future__ import annotations

import queue
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from typing import Final

from ourodb.server.net.loop import LoopScheduler

SWITCH_INTERVAL_S: Final = 0.0001
"""How soon the loop gets the GIL back each time it has released it."""


_Job = tuple[Callable[[], None], Callable[[], None]]


class WorkerThread:
    """``ports.ThreadRunner`` on one thread, which is started when it is first needed."""

    def __init__(self, scheduler: LoopScheduler, *, lets_go: bool = False) -> None:
        """
        Args:
            lets_go: the work releases the GIL by itself, as C code may.
        """
        self._scheduler = scheduler
        self._turns = nullcontext if lets_go else _alternating
        self._wanted: queue.SimpleQueue[_Job | None] = queue.SimpleQueue()
        self._thread: threading.Thread | None = None

    def __call__(self, work: Callable[[], None], done: Callable[[], None]) -> None:
        if self._thread is None:
            self._thread = threading.Thread(target=self._run, name="ouro-aside", daemon=True)
            self._thread.start()
        self._wanted.put((work, done))

    def stop(self) -> None:
        """End the thread once it has done the work that waits."""
        self._wanted.put(None)

    def _run(self) -> None:
        while (job := self._wanted.get()) is not None:
            work, done = job
            with self._turns():
                work()
            self._scheduler.from_thread(done)
            # Release what the callbacks refer to now, not when the next job comes.
            del job, work, done


@contextmanager
def _alternating() -> Iterator[None]:
    interval_s = sys.getswitchinterval()
    sys.setswitchinterval(min(SWITCH_INTERVAL_S, interval_s))
    try:
        yield
    finally:
        sys.setswitchinterval(interval_s)
