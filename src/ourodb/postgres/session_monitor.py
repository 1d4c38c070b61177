"""Asks this node's PostgreSQL server for its sessions, and for its oldest snapshot.

The server's worker (``extension/base/session_monitor.c``) connects to a Unix socket, and answers each request with a
line of JSON. A request is a u64: ``LIST_SESSIONS``, or a moment after which the oldest snapshot is wanted. At most one
request of each kind is open.
"""

from __future__ import annotations

import asyncio
import sys
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, closing, suppress
from pathlib import Path
from typing import Any, Final

import msgspec

from ourodb.base import limits
from ourodb.postgres.account import Account

LIST_SESSIONS: Final = 0


class SessionList(msgspec.Struct):
    """How many sessions a server has, and those with the oldest transactions."""

    count: int
    sessions: list[dict[str, Any]]


class OldestSnapshot(msgspec.Struct):
    """A snapshot's moment. Its session is named from the second answer on."""

    moment_us: int
    pid: int = 0
    user: str = ""
    database: str = ""
    application: str = ""


class SessionMonitor:
    """The node's end of the socket."""

    def __init__(self) -> None:
        self._worker: asyncio.StreamWriter | None = None
        self._open: dict[str, Callable[[str], None]] = {}
        """The callbacks of the open requests by their kinds, in the order of the requests."""
        self._latest: SessionList | None = None
        self._received_s = 0.0

    @asynccontextmanager
    async def listening(self, path: Path, account: Account) -> AsyncIterator[None]:
        """Accept a server's worker while that server runs."""
        limit = limits.SESSIONS_REPORT_BYTES_MAX
        with closing(await asyncio.start_unix_server(self._on_connection, path, limit=limit)):
            account.give(path, 0o600)
            yield

    def poll(self) -> SessionList | None:
        """Return a fresh list if there is one. Otherwise ask for it, so that a later call finds it."""
        if time.monotonic() - self._received_s < limits.SESSIONS_FRESH_SECONDS:
            return self._latest
        self._ask("sessions", LIST_SESSIONS, self._on_sessions)
        return None

    def ask_for_oldest(self, after_us: int, done: Callable[[OldestSnapshot | None], None]) -> None:
        """Ask for the oldest snapshot after a moment, unless the worker is away or has yet to answer the last call."""
        self._ask(
            "oldest", after_us, lambda line: done(msgspec.json.decode(line, type=OldestSnapshot | None))
        )

    def _ask(self, kind: str, request: int, done: Callable[[str], None]) -> None:
        if self._worker is not None and kind not in self._open:
            self._open[kind] = done
            self._worker.write(request.to_bytes(8, sys.byteorder))

    def _on_sessions(self, line: str) -> None:
        self._latest, self._received_s = msgspec.json.decode(line, type=SessionList), time.monotonic()

    async def _on_connection(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._worker, self._open = writer, {}
        asked = self._open
        with closing(writer), suppress(OSError, ValueError, msgspec.DecodeError):
            async for line in reader:
                # A database may have another encoding, and a text may be cut inside a character.
                asked.pop(next(iter(asked)))(line.decode(errors="replace"))
        if self._worker is writer:
            self._worker = self._latest = None
