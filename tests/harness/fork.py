"""Nodes that are forked from a process in which the modules are there already.

To import a node's modules takes most of the time of its start, and tests start hundreds of nodes. ``ForkedNode`` runs
``ouro serve`` in a process of its own, as a shell would, but for the imports and for what an interpreter does last.
Python's own server of forks makes it.
"""

from __future__ import annotations

import gc
import math
import multiprocessing
import os
import resource
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from tests.harness.guard import GUARD

_CONTEXT = multiprocessing.get_context("forkserver")
_CONTEXT.set_forkserver_preload(
    ["ourodb.cli.serve", "ourodb.server.daemon", "aiohttp.web", "tests.harness.fork"]
)

_LOCK = threading.Lock()
"""An exit code can be read once, and each start looks for those of all nodes: two threads mustn't read the same."""


class ForkedNode:
    """What tests use of ``subprocess.Popen``, for ``ouro serve``."""

    def __init__(self, arguments: Sequence[str], log: Path, environment: Mapping[str, str]) -> None:
        """
        Args:
            arguments: after ``serve``.
            log: what it prints is appended there.
            environment: all of it.
        """
        self._process = _CONTEXT.Process(
            target=_serve,
            args=(
                list(arguments),
                str(log),
                dict(environment),
                Path.cwd(),
                resource.getrlimit(resource.RLIMIT_NOFILE),
            ),
            daemon=True,
        )
        with _LOCK:
            self._process.start()
        assert self._process.pid is not None
        self.pid: int = self._process.pid

    @property
    def returncode(self) -> int | None:
        return self.poll()

    def poll(self) -> int | None:
        with _LOCK:
            return self._process.exitcode

    def wait(self, timeout: float | None = None) -> int:
        """
        Raises:
            subprocess.TimeoutExpired: it still runs.
        """
        deadline = math.inf if timeout is None else time.monotonic() + timeout
        while (code := self.poll()) is None:
            if time.monotonic() > deadline:
                raise subprocess.TimeoutExpired("ouro serve", timeout or 0)
            time.sleep(0.01)
        return code

    def send_signal(self, number: int) -> None:
        if self.poll() is None:
            with suppress(ProcessLookupError):
                os.kill(self.pid, number)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)


def fork_node(arguments: Sequence[str], log: Path, environment: Mapping[str, str]) -> ForkedNode:
    """Stands in for ``start_node`` of ``ourodb.testing``; the arguments begin with ``serve``."""
    node = ForkedNode(arguments[1:], log, environment)
    GUARD.process(node.pid)
    return node


def _serve(
    arguments: list[str], log: str, environment: dict[str, str], folder: Path, files_max: tuple[int, int]
) -> None:
    """In the new process, which is to be as if the one that tests had started it."""
    # A collection would copy all pages that the node shares with the server of forks.
    gc.freeze()
    os.setsid()
    os.chdir(folder)
    resource.setrlimit(resource.RLIMIT_NOFILE, files_max)
    for path, flags, descriptors in (
        (os.devnull, os.O_RDONLY, (0,)),
        (log, os.O_WRONLY | os.O_APPEND | os.O_CREAT, (1, 2)),
    ):
        opened = os.open(path, flags, 0o666)
        for descriptor in descriptors:
            os.dup2(opened, descriptor)
        os.close(opened)
    os.environ.clear()
    os.environ.update(environment)
    sys.argv = ["ouro", "serve", *arguments]
    from ourodb.cli import main

    main()
