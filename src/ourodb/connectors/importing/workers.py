"""Runs tasks in a few processes, or in this one if the work is small.

A worker gets its passwords through its socket. It inherits the state's lock, and the kernel kills it when its parent
ends, so no write of an earlier run begins once the next run has the lock. Only the parent touches the state.
"""

from __future__ import annotations

import gc
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from multiprocessing.connection import Connection, wait
from typing import Any, Final, NamedTuple, Protocol, TypeVar

from ourodb.base import limits
from ourodb.base.children import Child, parent_connection
from ourodb.base.machine import usable_cores
from ourodb.connectors.importing.connections import Connections
from ourodb.connectors.importing.plan import Table
from ourodb.connectors.importing.state import Rejected
from ourodb.connectors.importing.writer import Timestamps
from ourodb.connectors.problems import ImportProblem

_COLLECTED_AFTER: Final = 50_000


class Step(NamedTuple):
    """What a task reports on its way.

    Attributes:
        rows: since its last step.
        found: the task's own results.
        is_first: it is about to begin, or begins anew because the source was away; earlier steps don't count.
        is_last: it is done.
    """

    rows: int = 0
    rejected: Sequence[Rejected] = ()
    found: Any = None
    is_first: bool = False
    is_last: bool = False


class Task(Protocol):
    """Can be pickled."""

    table: Table

    def run(self, connections: Connections, report: Callable[[Step], None]) -> None: ...


T = TypeVar("T", bound=Task)


class Workers:
    def __init__(self, connections: Connections, lock: int, tell: Callable[[str], None]) -> None:
        """``tell`` learns why a worker waits."""
        self._connections = connections
        self._lock = lock
        self._tell = tell
        self._processes: dict[Connection, Child] = {}

    def run(self, tasks: Sequence[T], rows: int, take: Callable[[T, Step], None]) -> None:
        """Run all tasks. After an error this object can only be closed.

        Args:
            rows: of all tasks, about.
            take: gets each step.
        """
        count = min(limits.IMPORT_WORKERS_MAX, usable_cores(), len(tasks))
        if count < 2 or rows <= limits.IMPORT_ALONE_ROWS_MAX:
            for task in tasks:
                take(task, Step(is_first=True))
                _perform(task, self._connections, partial(take, task))
            return
        while len(self._processes) < count:
            self._start()
        waiting, idle = deque(tasks), list(self._processes)
        busy: dict[Connection, T] = {}
        while waiting or busy:
            # This also stores a bound that is above the timestamps of the workers.
            stamp_us = self._connections.timestamps.next()
            while waiting and idle:
                pipe = idle.pop()
                busy[pipe] = task = waiting.popleft()
                take(task, Step(is_first=True))
                with suppress(OSError):
                    pipe.send((task, stamp_us))
            ready = wait(list(busy), 0.25)
            for pipe in [pipe for pipe in busy if pipe in ready]:
                if (step := self._receive(pipe)) is not None:
                    take(busy[pipe], step)
                    if step.is_last:
                        del busy[pipe]
                        idle.append(pipe)

    def close(self) -> None:
        for child in self._processes.values():
            child.close()
        self._processes.clear()

    def _start(self) -> None:
        child = Child(f"{__name__}:serve", inherits=[self._lock], process_group=0)
        self._processes[child.connection] = child
        with suppress(OSError):
            child.connection.send(self._connections.setup)

    def _receive(self, pipe: Connection) -> Step | None:
        try:
            message, stamp_us = pipe.recv()
        except EOFError, OSError:
            code = self._processes[pipe].process.wait()
            how = f"was killed by signal {-code}" if code < 0 else f"ended with code {code}"
            raise ImportProblem(
                f"a process of the import {how}; run the same command again, and it goes on"
            ) from None
        self._connections.timestamps.pass_beyond(stamp_us)
        if isinstance(message, ImportProblem):
            raise message
        if isinstance(message, Step):
            return message
        self._tell(message)
        return None


def serve() -> None:
    """Be a worker: run the tasks that come through the socket that the arguments name."""
    # Batches are many containers without cycles, which the collector would scan again and again.
    gc.set_threshold(_COLLECTED_AFTER)
    pipe, timestamps = parent_connection(), Timestamps()
    last_text = ""

    def send(message: Step | ImportProblem | str) -> None:
        nonlocal last_text
        if message != last_text:
            pipe.send((message, timestamps.last_us))
        last_text = message if isinstance(message, str) else ""

    with suppress(EOFError, ConnectionError):
        connections = Connections(pipe.recv(), timestamps, send)
        while True:
            task, stamp_us = pipe.recv()
            timestamps.pass_beyond(stamp_us)
            try:
                _perform(task, connections, send)
            except ImportProblem as problem:
                send(ImportProblem(str(problem)))


def _perform(task: Task, connections: Connections, report: Callable[[Step], None]) -> None:
    tries = 0

    def attempt() -> None:
        nonlocal tries
        if tries:
            report(Step(is_first=True))
        tries += 1
        task.run(connections, report)

    connections.patiently(attempt)
    report(Step(is_last=True))
