"""A worker process of low priority, for work that would take the processor from clients: hashing passwords.

A thread of low priority wouldn't do: it may be descheduled while it holds the GIL, which stalls the loop.

The process is ``python -m ourodb.server.net.worker_process``. It exits when the node's end of the connection closes.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Callable
from contextlib import suppress
from multiprocessing import Pipe
from multiprocessing.connection import Connection
from typing import Final, TypeVar

from ourodb.server.net.loop import LoopScheduler
from ourodb.server.net.worker_thread import WorkerThread

NICE: Final = 15
"""The process's niceness: beside a process that uses a whole core it gets a thirtieth."""
IDLE_S: Final = 60
TRIES: Final = 2
"""After this many failures of the process, the node runs the function itself."""

T = TypeVar("T")


class WorkerProcess:
    """``ports.ProcessRunner``, one call after the other, in one process that is started when it is first needed."""

    def __init__(self, scheduler: LoopScheduler) -> None:
        self._aside = WorkerThread(scheduler, lets_go=True)
        self._process: subprocess.Popen[bytes] | None = None
        self._connection: Connection | None = None

    def __call__(
        self, function: Callable[..., T], arguments: tuple[object, ...], done: Callable[[T], None]
    ) -> None:
        returned: list[T] = []
        self._aside(lambda: returned.append(self._ask(function, arguments)), lambda: done(returned[0]))

    def _ask(self, function: Callable[..., T], arguments: tuple[object, ...]) -> T:
        """Run a function in the process, and wait for its result. This runs on the thread."""
        for _ in range(TRIES):
            connection = self._connection or self._start()
            try:
                connection.send((function, arguments))
                answer: T = connection.recv()
            except (OSError, EOFError):
                # The process was killed, perhaps for lack of memory.
                connection.close()
                self._connection = None
            else:
                return answer
        return function(*arguments)

    def _start(self) -> Connection:
        if self._process is not None:
            self._process.kill()
            self._process.wait()
        self._connection, theirs = Pipe()
        with theirs:
            end = theirs.fileno()
            self._process = subprocess.Popen((sys.executable, "-m", __name__, str(end)), pass_fds=(end,))
        return self._connection


def main(connection: Connection) -> None:
    """Serve calls until the node closes its end, or has sent none for a while."""
    # Ctrl-C is for the node.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    os.nice(NICE)
    with suppress(EOFError, ConnectionError):
        while connection.poll(IDLE_S):
            function, arguments = connection.recv()
            connection.send(function(*arguments))


if __name__ == "__main__":
    main(Connection(int(sys.argv[1])))
