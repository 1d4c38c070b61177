"""Manages the process that joins rows (``ourodb.sql``): starts it on demand, and ends it when it is idle.

If it dies, its unanswered requests are retried once in a new process. If a statement overruns its time and the process
can't cancel it, the node kills the process; only that statement fails.

If the CQL port uses TLS, the process would have to trust the node's certificate, and present one that the node trusts,
at every stage of a renewal. Their traffic never leaves the machine, so they skip TLS (``Hatch``): the process inherits
one end of a socket pair, through which it passes the node one end of a new pair for each connection. No other process
can reach either pair.
"""

from __future__ import annotations

import asyncio
import importlib.util
import ipaddress
import os
import socket
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

import structlog

from ourodb.base.children import RUN_MODULE
from ourodb.base.installer import how_to_install
from ourodb.base.machine import end_first
from ourodb.base.ports import Answered
from ourodb.base.trust import Trust
from ourodb.errors import InvalidRequest, OuroError, Overloaded
from ourodb.query.sql_messages import HATCH, HEAD, LISTENING, PASSWORD, Answer, encode, framed, too_long
from ourodb.server.net.sockets import hand_over

log = structlog.get_logger()

LEAVE_S: Final = 5
"""How long the process may take to exit."""

LATE_S: Final = 2
"""How long it may take to cancel a statement that has timed out."""
ENDS_MAX: Final = 2
"""A request fails once this many processes have died with it, since it may be the cause."""
ENVIRONMENT: Final = {
    "TZ": "UTC",
    # DuckDB gives memory back that it doesn't use: else Python couldn't have it, since both share one bound.
    "DUCKDB_JE_MALLOC_CONF": "retain:false",
    # Else numpy takes a thread and a buffer for each core, out of the same bound.
    "OPENBLAS_NUM_THREADS": "1",
}
IDLE_S: Final = 300
JOINS: Final = "joins"
"""The folder in a node's data folder for temporary data that doesn't fit into memory."""
PACKAGES: Final = ("duckdb", "nanoarrow", "numpy", "sqlglot")

MISSING: Final = "Joins and other SQL need the packages of the extra [sql] where this node runs"


def own_address(listen: str) -> str:
    """Where a process on this machine reaches a port that listens there."""
    address = ipaddress.ip_address(listen)
    if not address.is_unspecified:
        return listen
    return "127.0.0.1" if address.version == 4 else "::1"


@dataclass(slots=True)
class _Asked:
    """An unanswered request.

    Attributes:
        done: None if the request was dropped; the process may still be working on it.
        ends: how many processes have died since it was sent.
        timer: runs while the process can answer.
    """

    question: bytes
    done: Answered | None
    ends: int = 0
    timer: asyncio.TimerHandle | None = None


class EngineProcess:
    """Implements ``ports.Engine``.

    Attributes:
        password: with which the process logs in to nodes that ask for one.
        trust: for its TLS connections to other nodes. What it can't get from them it reads through its own node.
        hatch: its way to its own node, if that uses TLS.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        arguments: Callable[[], Sequence[str]],
        seconds: float,
        password: str,
        trust: Trust,
        hatch: Hatch | None,
    ) -> None:
        """
        Args:
            arguments: of ``ourodb.sql``.
            seconds: a statement's timeout. If the process can't cancel the statement then, it is killed.
        """
        self.password = password
        self.trust = trust
        self.hatch = hatch
        self._loop = loop
        self._arguments = arguments
        self._seconds = seconds
        self._process: asyncio.subprocess.Process | None = None
        self._is_listening = False
        self._task: asyncio.Task[None] | None = None
        self._asked: dict[int, _Asked] = {}
        self._idle: asyncio.TimerHandle | None = None
        self._is_over = False

    def ask(self, number: int, question: bytes, done: Answered) -> None:
        """See ``ports.Engine``."""
        if self._task is None:
            if any(importlib.util.find_spec(package) is None for package in PACKAGES):
                done(InvalidRequest(f"{MISSING}: {how_to_install('sql')}"))
                return
            self._task = self._loop.create_task(self._run())
        if self._idle is not None:
            self._idle.cancel()
            self._idle = None
        self._asked[number] = _Asked(question, done)
        if self._process is not None:
            self._send(number)

    def drop(self, number: int, message: bytes) -> None:
        """See ``ports.Engine``."""
        asked = self._asked.get(number)
        if asked is None:
            return
        asked.done = None
        if self._process is None:
            del self._asked[number]
        else:
            self._write(framed(number, message))

    async def stop(self) -> None:
        """Kill the process, since the node stops."""
        self._is_over = True
        self._kill()
        if self._task is not None:
            await self._task
        if self.hatch is not None:
            self.hatch.close()

    def _send(self, number: int) -> None:
        self._write(framed(number, self._asked[number].question))
        if self._is_listening:
            self._watch(number)

    def _write(self, message: bytes) -> None:
        assert self._process is not None
        assert self._process.stdin is not None
        self._process.stdin.write(message)

    def _watch(self, number: int) -> None:
        """Start a request's timer. The process cancels a statement itself, except within one long function call."""
        self._asked[number].timer = self._loop.call_later(self._seconds + LATE_S, self._end, number)

    def _end(self, number: int) -> None:
        """Fail a statement and kill the process; the next process gets the other requests."""
        done = self._asked.pop(number).done
        log.warning("the process that joins rows is ended with a statement that takes too long")
        self._kill()
        if done is not None:
            done(encode(Answer(too_long(self._seconds), int(InvalidRequest.code))))

    async def _run(self) -> None:
        """Run one process after another, as long as there are requests."""
        while self._asked and not self._is_over:
            await self._serve()
        self._task = None
        self._lose("the node stops")

    async def _serve(self) -> None:
        """Start a process, and read its replies until it exits."""
        inherited = {} if self.hatch is None else {HATCH: self.hatch.far_end.fileno()}
        variables = {PASSWORD: self.password, **{name: str(end) for name, end in inherited.items()}}
        try:
            process = await asyncio.create_subprocess_exec(
                *RUN_MODULE,
                "ourodb.sql",
                *self._arguments(),
                stdin=asyncio.subprocess.PIPE,
                stdout=asyncio.subprocess.PIPE,
                env={**os.environ, **ENVIRONMENT, **variables, **self.trust.variables()},
                pass_fds=tuple(inherited.values()),
            )
        except OSError as error:
            self._lose(str(error))
            return
        end_first(process.pid)
        self._process = process
        if self._is_over:
            self._kill()
        for number in self._asked:
            self._send(number)
        assert process.stdout is not None
        try:
            while True:
                length, number = HEAD.unpack(await process.stdout.readexactly(HEAD.size))
                self._hear(number, await process.stdout.readexactly(length))
        except asyncio.IncompleteReadError:
            pass
        if self._process is process:
            self._has_ended()
        await _see_off(process)

    def _hear(self, number: int, body: bytes) -> None:
        if number == LISTENING:
            self._is_listening = True
            for each in self._asked:
                self._watch(each)
            return
        asked = self._asked.pop(number, None)
        if asked is not None:
            if asked.timer is not None:
                asked.timer.cancel()
            if asked.done is not None:
                asked.done(body)
        if not self._asked and self._idle is None:
            self._idle = self._loop.call_later(IDLE_S, self._dismiss)

    def _has_ended(self) -> None:
        """Handle the death of the process. It only reads, so its requests are retried once in the next."""
        self._process, self._is_listening = None, False
        lost = {}
        for number, asked in list(self._asked.items()):
            asked.ends += 1
            if asked.timer is not None:
                asked.timer.cancel()
            if asked.done is None or asked.ends == ENDS_MAX:
                lost[number] = self._asked.pop(number)
        self._tell("it has ended", lost)

    def _dismiss(self) -> None:
        """Kill the idle process; a later request starts a new one."""
        self._idle = None
        self._kill()
        self._process, self._is_listening = None, False

    def _kill(self) -> None:
        if self._process is not None and self._process.returncode is None:
            self._process.kill()

    def _lose(self, reason: str) -> None:
        """Fail all waiting requests."""
        self._process, self._is_listening = None, False
        if self._idle is not None:
            self._idle.cancel()
            self._idle = None
        asked, self._asked = self._asked, {}
        self._tell(reason, asked)

    def _tell(self, reason: str, lost: Mapping[int, _Asked]) -> None:
        waiting = [asked.done for asked in lost.values() if asked.done is not None]
        if waiting:
            log.warning("the process that joins rows is gone", reason=reason, questions=len(waiting))
        error: OuroError = Overloaded(
            f"The process that joins rows is gone ({reason}); nothing was changed. Try again; the node's log says more"
        )
        for done in waiting:
            done(error)


async def _see_off(process: asyncio.subprocess.Process) -> None:
    """Wait for a process that has closed its output to exit; kill it if it doesn't."""
    assert process.stdin is not None
    process.stdin.close()
    try:
        await asyncio.wait_for(process.wait(), LEAVE_S)
    except TimeoutError:
        process.kill()
        await process.wait()


class Hatch:
    """One node's socket pair, which successive processes reuse.

    Attributes:
        far_end: for the process to inherit.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, client: Callable[[], asyncio.Protocol]) -> None:
        """
        Args:
            client: makes the protocol of a connection.
        """
        self._loop = loop
        self._client = client
        self._taking: set[asyncio.Task[object]] = set()
        # The node keeps the far end open, too, so its own never reads an end of file.
        self._end, self.far_end = socket.socketpair()
        loop.add_reader(self._end.fileno(), self._take)

    def close(self) -> None:
        """Take no more connections."""
        self._loop.remove_reader(self._end.fileno())
        self._end.close()
        self.far_end.close()

    def _take(self) -> None:
        for handle in socket.recv_fds(self._end, 1, 1)[1]:
            connection = socket.socket(fileno=handle)
            connection.set_inheritable(False)
            task = self._loop.create_task(
                hand_over(connection, self._loop.connect_accepted_socket(self._client, connection))
            )
            self._taking.add(task)
            task.add_done_callback(self._taking.discard)
