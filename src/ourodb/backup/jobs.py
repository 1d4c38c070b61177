"""A job: a hidden ``ouro`` command that runs beside a node, with low priority, and dies with the node.

The job gets its request as JSON on its standard input. It writes lines of JSON objects to its standard output; the last
one is its progress, and in the end its result. It has failed if its exit code isn't 0. The reason is ``error`` of its
last line, or else the end of its standard error.

A thread starts the process and reads its output, so the loop waits for neither. The kernel kills the process when that
thread ends (``base.children``), and the thread ends only after the process or with the node.

A low priority doesn't keep a job from filling the disk's queue. So a busy node stops and continues its job many times a
second, which leaves the job a part of the time.
"""

from __future__ import annotations

import asyncio
import operator
import os
import signal
import subprocess
import threading
import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import IO, Any, Final, Literal

import msgspec

from ourodb.base import limits
from ourodb.base.children import NICE, child_command
from ourodb.base.machine import end_first

ERROR_LINES: Final = 3
"""How many of the last lines of a job's standard error say why it failed."""

AUTHORITIES: Final = "SSL_CERT_FILE"
_AUTHORITIES_AT_START: Final = os.environ.get(AUTHORITIES)
"""The daemon blanks this variable for itself. A job needs the operator's value to trust a target's certificate."""

State = Literal["running", "done", "failed"]


class Job:
    """One run of such a command. It starts at once; with ``on_end`` or ``gives_way``, make it on the loop.

    Attributes:
        state: changes just before ``on_end`` is called.
        error: why it failed; empty otherwise.
    """

    def __init__(
        self,
        arguments: Sequence[str],
        request: Mapping[str, Any],
        on_end: Callable[[Job], None] | None = None,
        variables: Mapping[str, str] | None = None,
        *,
        nice: int = NICE,
        gives_way: bool = False,
    ) -> None:
        """
        Args:
            arguments: of ``ouro``, such as ``["backup-job", FOLDER]``.
            variables: added to the node's environment.
            nice: how much lower its priority is than this process's.
            gives_way: it pauses while the loop is busy.
        """
        self.state: State = "running"
        self.error = ""
        self._line = b"{}"
        self._on_end = on_end
        self._nice = nice
        self._call = asyncio.get_running_loop().call_soon_threadsafe if on_end else operator.call
        self._process: subprocess.Popen[bytes] | None = None
        self._is_stopped = False
        self._gives_way_until_s = time.monotonic() + limits.JOB_GIVES_WAY_SECONDS_MAX
        work = (list(arguments), msgspec.json.encode(request), _environment(variables or {}))
        threading.Thread(target=self._run, args=work, name="ouro-job", daemon=True).start()
        if gives_way:
            self._resume(time.monotonic(), time.thread_time())

    @property
    def progress(self) -> dict[str, Any]:
        """The last JSON object that it wrote; empty before the first."""
        try:
            return msgspec.json.decode(self._line, type=dict[str, Any])
        except msgspec.MsgspecError, UnicodeDecodeError:
            return {}

    def report(self) -> dict[str, Any]:
        """Its state, progress and error, as the admin port answers them."""
        return {"state": self.state, "progress": self.progress, "error": self.error}

    def stop(self) -> None:
        """Kill the process if it runs. The job then ends as failed."""
        self._is_stopped = True
        if self._process is not None:
            self._process.kill()

    def terminate(self) -> None:
        """Ask the process to end, with SIGTERM."""
        self._is_stopped = True
        if self._process is not None:
            self._process.terminate()

    def _resume(self, since_s: float, used_s: float) -> None:
        """Let the process run for a turn."""
        self._signal(signal.SIGCONT)
        if self.state == "running" and since_s < self._gives_way_until_s:
            asyncio.get_running_loop().call_later(limits.JOB_TURN_SECONDS, self._give_way, since_s, used_s)

    def _give_way(self, since_s: float, used_s: float) -> None:
        """Pause the process if the loop was busy since this moment, at which it had used so much processor time."""
        now_s, now_used_s = time.monotonic(), time.thread_time()
        if now_used_s - used_s < limits.JOB_BUSY_FRACTION * (now_s - since_s):
            self._resume(now_s, now_used_s)
        else:
            self._signal(signal.SIGSTOP)
            asyncio.get_running_loop().call_later(limits.JOB_PAUSE_SECONDS, self._resume, now_s, now_used_s)

    def _signal(self, number: int) -> None:
        """Signal the process, and those that it has started."""
        if self._process is not None and self._process.returncode is None:
            with suppress(ProcessLookupError):
                os.killpg(self._process.pid, number)

    def _run(self, arguments: list[str], request: bytes, environment: dict[str, str]) -> None:
        """Run the process to its end. This runs on the thread."""
        try:
            error = self._watch(arguments, request, environment)
        except (OSError, RuntimeError) as reason:
            error = f"its process can't be started: {reason}"
        # The loop is closed if the node has stopped.
        with suppress(RuntimeError):
            self._call(self._end, error)

    def _watch(self, arguments: list[str], request: bytes, environment: dict[str, str]) -> str:
        """Return why the process failed; empty if it didn't."""
        pipe, command = subprocess.PIPE, child_command(arguments)
        # In a group of its own: Ctrl-C is for the node.
        with subprocess.Popen(
            command, stdin=pipe, stdout=pipe, stderr=pipe, env=environment, process_group=0
        ) as process:
            assert process.stdout is not None
            self._process = process
            if self._is_stopped:
                process.kill()
            with suppress(OSError):
                os.setpriority(os.PRIO_PROCESS, process.pid, min(os.nice(0) + self._nice, 19))
            end_first(process.pid)
            complaints: deque[bytes] = deque(maxlen=ERROR_LINES)
            feeding = threading.Thread(
                target=_feed, args=(process.stdin, request, process.stderr, complaints), daemon=True
            )
            feeding.start()
            for line in process.stdout:
                if line.startswith(b"{") and line.rstrip().endswith(b"}"):
                    self._line = line
            feeding.join()
            # A child of the process may have been paused before it could bind itself to its parent.
            with suppress(ChildProcessError):
                os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOWAIT)
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
        return self._reason(process.returncode, b" ".join(map(bytes.strip, complaints)))

    def _reason(self, code: int, complaint: bytes) -> str:
        if code == 0:
            return ""
        if code < 0:
            return "it was stopped" if self._is_stopped else f"its process was killed by signal {-code}"
        said = str(self.progress.get("error") or complaint.decode(errors="replace").strip())
        return said or f"its process ended with code {code}"

    def _end(self, error: str) -> None:
        self.error, self.state = error, "failed" if error else "done"
        if self._on_end:
            self._on_end(self)


def _feed(stdin: IO[bytes], request: bytes, stderr: IO[bytes], complaints: deque[bytes]) -> None:
    """Give a process its request, and then keep the last lines of its standard error."""
    with suppress(OSError), stdin:
        stdin.write(request)
    complaints.extend(line for line in stderr if line.strip())


def _environment(variables: Mapping[str, str]) -> dict[str, str]:
    environment = {name: value for name, value in os.environ.items() if name != AUTHORITIES}
    if _AUTHORITIES_AT_START is not None:
        environment[AUTHORITIES] = _AUTHORITIES_AT_START
    return {**environment, **variables}
