"""Processes that die with this one.

The kernel ends them when the *thread* that started them ends, so all are started by one thread that lasts as long as
the process, whichever thread a test runs in.
"""

from __future__ import annotations

import os
import queue
import subprocess
import threading
from collections.abc import Mapping, Sequence
from concurrent.futures import Future
from functools import cache
from pathlib import Path

from ourodb.base.children import child_command
from ourodb.client.local.process import start_detached

_Orders = queue.SimpleQueue[tuple[Sequence[str], Path, Mapping[str, str], Future[subprocess.Popen[bytes]]]]


def start_node(
    arguments: Sequence[str], log: Path, environment: Mapping[str, str]
) -> subprocess.Popen[bytes]:
    """Start ``ouro`` with these arguments; what it prints is added to the log.

    Raises:
        OSError: it can't be started.
    """
    started: Future[subprocess.Popen[bytes]] = Future()
    _orders(os.getpid()).put((child_command(arguments), log, environment, started))
    return started.result()


@cache
def _orders(pid: int) -> _Orders:
    """Start the thread, once in each process: a fork takes no thread along."""
    orders: _Orders = queue.SimpleQueue()
    threading.Thread(target=_serve, args=(orders,), name="ouro-process-owner", daemon=True).start()
    return orders


def _serve(orders: _Orders) -> None:
    while True:
        command, log, environment, started = orders.get()
        try:
            started.set_result(start_detached(command, log, environment))
        except Exception as error:
            # The caller waits for the outcome, and this thread must live on for later callers.
            started.set_exception(error)
