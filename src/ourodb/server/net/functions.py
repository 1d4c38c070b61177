"""Manages the processes that run user-defined functions (``ourodb.server.sandbox``), one for each keyspace with calls.

A thread talks to each. A process cancels a call that takes too long by itself, except within one long step in C, such
as ``10 ** 10 ** 9``. So the node kills a process that is silent for longer than a call may take, and fails the waiting
request; the next call gets a new process.
"""

from __future__ import annotations

import os
import socket
import struct
import subprocess
import time
from typing import TYPE_CHECKING, Final

import msgspec

from ourodb.base import limits
from ourodb.base.children import Child
from ourodb.base.machine import end_first
from ourodb.base.ports import Answered
from ourodb.errors import ConfigurationProblem, InvalidRequest, OuroError
from ourodb.server.net.loop import LoopScheduler
from ourodb.server.net.worker_thread import WorkerThread

if TYPE_CHECKING:
    from multiprocessing.connection import Connection

PROCESSES_MAX: Final = 4
"""The most processes of one node; beyond that the least recently used idle one is ended."""
START_S: Final = 30
LATE_S: Final = 0.5
"""The grace after a call's timeout, in which the process reports the timeout or starts the next call."""
LAST_S: Final = 10
"""The time for all calls of a statement together, beyond the timeout of one call."""
ANSWER_BYTES_MAX: Final = 2 * limits.FUNCTION_RESULT_BYTES_MAX
"""The largest reply. The process keeps to it by itself, unless a function has taken it over."""


class _Process:
    """The process of one keyspace."""

    def __init__(self, scheduler: LoopScheduler, seconds: int, memory_mb: int) -> None:
        self._thread = WorkerThread(scheduler, lets_go=True)
        self._limits = seconds, memory_mb
        self.waiting = 0
        """Calls without an answer."""
        self._child: Child | None = None

    def call(self, question: bytes, done: Answered) -> None:
        answers: list[bytes | OuroError] = []
        self.waiting += 1

        def answered() -> None:
            self.waiting -= 1
            done(answers[0])

        self._thread(lambda: answers.append(self._ask(question)), answered)

    def stop(self) -> None:
        """Kill the process and end its thread; safe from any thread."""
        self._thread.stop()
        if (child := self._child) is not None:
            child.process.kill()

    def _ask(self, question: bytes) -> bytes | OuroError:
        """Send a request to the process, and wait for its reply. This runs on the thread."""
        try:
            connection = self._child.connection if self._child else self.start()
            connection.send_bytes(question)
            until = time.monotonic() + self._limits[0] + LAST_S
            while connection.poll(min(self._limits[0] + LATE_S, until - time.monotonic())):
                answer = connection.recv_bytes(ANSWER_BYTES_MAX)
                if answer:
                    return answer
            if time.monotonic() < until:
                self._end()
                return _too_slow(question, self._limits[0])
            reason = f"takes longer than {self._limits[0] + LAST_S} s"
        except OSError, EOFError:
            reason = "has ended; it may have needed too much memory"
        except ConfigurationProblem as error:
            return InvalidRequest(str(error))
        self._end()
        return InvalidRequest(f"The process that runs functions {reason}")

    def start(self) -> Connection:
        """Start the process.

        Raises:
            ConfigurationProblem: it can't be isolated from files and the network.
        """
        self._child = Child(
            "ourodb.server.sandbox.calls:main", *self._limits, stderr=subprocess.DEVNULL, env={}
        )
        end_first(self._child.process.pid)
        connection = self._child.connection
        with socket.socket(fileno=os.dup(connection.fileno())) as end_here:
            # A function that has taken the process over may begin a message and never end it.
            for option in (socket.SO_RCVTIMEO, socket.SO_SNDTIMEO):
                end_here.setsockopt(socket.SOL_SOCKET, option, struct.pack("ll", self._limits[0] + LAST_S, 0))
        problem = connection.recv_bytes() if connection.poll(START_S) else b"the process doesn't start"
        if problem:
            self._end()
            raise ConfigurationProblem(
                f"--functions on isn't possible here: {problem.decode(errors='replace')}"
            )
        return connection

    def _end(self) -> None:
        if self._child is not None:
            self._child.close()
            self._child = None


def _too_slow(question: bytes, seconds: int) -> bytes:
    """The answer of a process that was ended in one long step, which Python can't interrupt."""
    definitions, calls = msgspec.msgpack.decode(question)
    others = "" if len(definitions) == 1 else ", or another function of the statement did"
    return msgspec.msgpack.encode([(None, f"took longer than {seconds:g} s{others}")] * len(calls))


class FunctionProcesses:
    """Implements ``ports.Functions``."""

    def __init__(self, scheduler: LoopScheduler, seconds: int, memory_mb: int) -> None:
        """
        Args:
            seconds: the timeout of one call.
        """
        self._scheduler = scheduler
        self._limits = seconds, memory_mb
        self._processes: dict[str, _Process] = {}

    def check(self) -> None:
        """Whether functions can be run here.

        Raises:
            ConfigurationProblem: this machine can't keep them from files and the network.
        """
        process = _Process(self._scheduler, *self._limits)
        process.start()
        process.stop()

    def call(self, keyspace: str, question: bytes, done: Answered) -> None:
        """See ``ports.Functions``."""
        process = self._processes.pop(keyspace, None) or _Process(self._scheduler, *self._limits)
        self._processes[keyspace] = process
        process.call(question, done)
        if len(self._processes) > PROCESSES_MAX:
            idle = next((name for name, each in self._processes.items() if not each.waiting), None)
            if idle is not None:
                self._processes.pop(idle).stop()

    def stop(self) -> None:
        for process in self._processes.values():
            process.stop()
