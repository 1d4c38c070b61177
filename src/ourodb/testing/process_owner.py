"""Processes that die with this one.

The kernel ends them when the *thread* that started them ends, so all are started by one thread that lasts as long as
the process, whichever thread a test runs in.
"""

from __future__ import annotations

import os
import queue
import signal
import subprocess
import threading
from collections.abc import Mapping, Sequence
from concurrent.futures import Future
from pathlib import Path

from ourodb.client.local.process import offspring_command, start_detached

_Orders = queue.SimpleQueue[tuple[Sequence[str], Path, Mapping[str, str], Future[subprocess.Popen[bytes]]]]


class Nursery:
    """Starts processes."""

    def __init__(self) -> None:
        self._orders: _Orders = queue.SimpleQueue()
        self._pid = 0

    def start(
        self, arguments: Sequence[str], log: Path, environment: Mapping[str, str]
    ) -> subprocess.Popen[bytes]:
        """Start ``ouro`` with these arguments; what it prints is added to the log.

        Raises:
            OSError: it can't be started.
        """
        if self._pid != os.getpid():
            # The first time, or the first time after a fork, which takes no thread along.
            self._pid = os.getpid()
            self._orders = queue.SimpleQueue()
            threading.Thread(target=self._serve, args=(self._orders,), name="nursery", daemon=True).start()
        started: Future[subprocess.Popen[bytes]] = Future()
        command = offspring_command(signal.SIGKILL, list(map(str, arguments)))
        self._orders.put((command, log, environment, started))
        return started.result()

    def _serve(self, orders: _Orders) -> None:
        while True:
            command, log, environment, started = orders.get()
            try:
                started.set_result(start_detached(command, log, environment))
            except Exception as error:
                # The caller waits for the outcome, and this thread must live on for later callers.
                started.set_exception(error)


NURSERY = Nursery()
"""The one nursery of this process: it needs a thread, and keeps no state of its callers."""
