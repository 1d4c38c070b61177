"""The Unix socket on which PostgreSQL's backends reach the gateway of one seat.

A client of it reads and writes all rows and roles. So only the server's user may open the file, and the kernel says
which user has connected.
"""

from __future__ import annotations

import asyncio
import os
import socket
import struct
from collections.abc import Callable
from pathlib import Path
from typing import Final, Protocol, cast

import structlog

from ourodb.base import limits
from ourodb.postgres.account import Account
from ourodb.replication.kv.gateway.gateway import SeatGateway
from ourodb.replication.kv.gateway.session import Session
from ourodb.replication.kv.messages.protocol import ENDED, encode_answer, encode_cells

log = structlog.get_logger()

CREDENTIALS: Final = struct.Struct("iII")
"""Linux's ``struct ucred``: process, user and group."""


class LoopPasses(Protocol):
    """``server.net.loop.Passes``, which is above this package."""

    def arm(self) -> None: ...

    def flush_once(self, flush: Callable[[], None]) -> None: ...


class GatewaySocket:
    """Accepts the backends' connections for one seat.

    Attributes:
        arm: schedules the end of the loop's pass.
        is_used: a backend has sent something since the supervisor cleared this.
    """

    def __init__(self, gateway: SeatGateway, account: Account, passes: LoopPasses) -> None:
        self.gateway = gateway
        self.account = account
        self.arm: Callable[[], None] = passes.arm
        self._passes = passes
        self.is_used = False
        self.path = ""
        self.connections: dict[asyncio.Transport, None] = {}
        self._server: asyncio.Server | None = None
        self._answers: list[tuple[asyncio.Transport, list[bytes]]] = []

    async def listen(self, path: Path) -> None:
        self._server = await asyncio.get_running_loop().create_unix_server(
            lambda: BackendConnection(self), str(path), backlog=limits.BACKLOG
        )
        self.account.give(path, 0o600)
        self.path = str(path)

    def send(self, transport: asyncio.Transport, answer: bytes) -> None:
        """Send after this loop pass: a backend that wakes may take the node's processor, and empty its caches."""
        if not self._answers:
            self._passes.flush_once(self.flush)
        if self._answers and self._answers[-1][0] is transport:
            self._answers[-1][1].append(answer)
        else:
            self._answers.append((transport, [answer]))

    def flush(self) -> None:
        answers, self._answers = self._answers, []
        for transport, parts in answers:
            if not transport.is_closing():
                transport.writelines(parts)

    def close(self) -> None:
        self.flush()
        if self._server is not None:
            self._server.close()
        for transport in list(self.connections):
            transport.abort()


class BackendConnection(asyncio.Protocol):
    """Passes bytes between one backend and its session."""

    __slots__ = ("_listener", "_session", "_transport")

    def __init__(self, listener: GatewaySocket) -> None:
        self._listener = listener
        self._session: Session | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport = cast(asyncio.Transport, transport)
        listener, connected = self._listener, transport.get_extra_info("socket")
        pid, uid, _ = CREDENTIALS.unpack(
            connected.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, CREDENTIALS.size)
        )
        if uid not in (listener.account.uid, os.geteuid()):
            log.warning(
                "the node's socket for PostgreSQL refuses a process of another user", pid=pid, uid=uid
            )
            transport.abort()
            return
        # A page of a scan then wakes the backend once, if net.core.wmem_max allows it.
        connected.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, limits.GATEWAY_ANSWER_BYTES_MAX)
        transport.set_write_buffer_limits(limits.POSTGRES_UNSENT_BYTES_MAX)
        listener.connections[transport] = None
        self._session = listener.gateway.connect(self._send, self._close, self._set_reading)

    def data_received(self, data: bytes) -> None:
        if self._session is not None:
            self._listener.is_used = True
            self._listener.arm()
            self._session.receive(data)

    def _send(self, data: bytes) -> None:
        self._listener.send(self._transport, data)

    def _close(self) -> None:
        if reason := self._listener.gateway.ending:
            self._send(encode_answer(0, ENDED, body=encode_cells([reason.encode()])))
        self._listener.flush()
        self._transport.close()

    def _set_reading(self, is_reading: bool) -> None:
        transport = self._transport
        if not transport.is_closing():
            (transport.resume_reading if is_reading else transport.pause_reading)()

    def pause_writing(self) -> None:
        self._set_writable(False)

    def resume_writing(self) -> None:
        self._set_writable(True)

    def _set_writable(self, is_writable: bool) -> None:
        if self._session is not None:
            self._listener.arm()
            self._session.set_writable(is_writable)

    def connection_lost(self, exc: Exception | None) -> None:
        session, self._session = self._session, None
        if session is not None:
            del self._listener.connections[self._transport]
            self._listener.arm()
            session.close()
