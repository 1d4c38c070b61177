"""The PostgreSQL server of one seat, as its node sees it: a folder, a socket, and the pipes of a warden."""

from __future__ import annotations

import asyncio
import re
import signal
from collections.abc import Callable
from contextlib import suppress
from typing import Final

import msgspec
import structlog

from ourodb.base import limits
from ourodb.base.children import child_command
from ourodb.server.net.tls import Pems
from ourodb.server.postgres import warden
from ourodb.server.postgres.gateway_socket import GatewaySocket
from ourodb.server.postgres.installation import Installation
from ourodb.server.postgres.run_folder import RunFolder

log = structlog.get_logger()

GRAVE: Final = re.compile(
    r"(?:FATAL|PANIC):  (?!the database system is)(.*)|LOG:  (could not bind.*|.* by signal.*)"
)
"""A line of the log that may say why a server doesn't start, or has ended."""


class Server:
    """One run of PostgreSQL.

    Attributes:
        pid: the postmaster's, once it has served.
        is_ended: the node has told it to end.
    """

    def __init__(self, installation: Installation, seat: int, socket: GatewaySocket) -> None:
        self.seat = seat
        self.socket = socket
        self.pid: int | None = None
        self.is_ended = False
        self._installation = installation
        self._tls = installation.tls
        self._pems: Pems | None = None
        self._orders: asyncio.StreamWriter | None = None
        self._reason = ""

    async def run(self, on_ready: Callable[[], None]) -> str:
        """Return why it has ended, once its processes and files are gone."""
        try:
            folder = await asyncio.to_thread(self._installation.new_folder)
        except OSError as error:
            return f"{error}; TMPDIR names another place for its folder"
        try:
            await self._run_warden(folder, on_ready)
        except OSError as error:
            return f"{error}, in {folder.path}; TMPDIR names another place for that folder"
        finally:
            self.socket.close()
            await asyncio.to_thread(folder.remove)
        return self._reason or "its warden has died"

    def end(self) -> None:
        """Have it killed at once."""
        self.is_ended = True
        if self._orders is not None:
            self._orders.close()

    async def _run_warden(self, folder: RunFolder, on_ready: Callable[[], None]) -> None:
        launch = self._installation.prepare(folder, self.seat)
        self._renew_certificates(folder)
        await self.socket.listen(folder.socket)
        pipe = asyncio.subprocess.PIPE
        process = await asyncio.create_subprocess_exec(
            # The closed pipe tells the warden of the node's death; the signal only wakes one that is paused.
            *child_command((), signal.SIGCONT, warden.ENTRY),
            stdin=pipe,
            stdout=pipe,
            stderr=pipe,
            limit=limits.POSTGRES_LOG_LINE_BYTES_MAX,
            start_new_session=True,
        )
        assert process.stdin and process.stdout and process.stderr  # noqa: PT018
        self._orders = process.stdin
        self._orders.write(msgspec.json.encode(launch) + b"\n")
        if self.is_ended:
            self.end()
        forwarding = asyncio.create_task(self._forward_log(process.stderr))
        beating = asyncio.create_task(self._beat(process, folder))
        try:
            last = ""
            async for line in process.stdout:
                if line.startswith(warden.READY.encode()):
                    self.pid, self._reason = int(line.split()[1]), ""
                    on_ready()
                else:
                    last = line.decode().strip()
            # If the warden was killed, the postmaster has the log open until it has ended its backends.
            await asyncio.wait(
                [forwarding], timeout=limits.POSTGRES_SILENT_BEATS_MAX * limits.POSTGRES_BEAT_SECONDS
            )
            self._reason = self._reason or last
        finally:
            beating.cancel()
            forwarding.cancel()
            self._orders.close()

    async def _beat(self, process: asyncio.subprocess.Process, folder: RunFolder) -> None:
        orders, idle_beats = process.stdin, 0
        assert orders is not None
        while not orders.is_closing():
            orders.write(warden.BEAT)
            if self.pid is None:
                idle_beats = 0 if self.socket.is_used else idle_beats + 1
                self.socket.is_used = False
                if idle_beats > limits.POSTGRES_START_BEATS_MAX:
                    self._reason = "its start makes no progress"
                    orders.close()
            else:
                # On a full disk the next beat tries again.
                with suppress(OSError):
                    if self._renew_certificates(folder):
                        orders.write(warden.RELOAD)
            await asyncio.sleep(limits.POSTGRES_BEAT_SECONDS)
        with suppress(ProcessLookupError):
            process.send_signal(signal.SIGCONT)

    def _renew_certificates(self, folder: RunFolder) -> bool:
        """Copy the node's certificates if they have changed; return whether they have."""
        if self._tls is None or self._tls.pems == self._pems:
            return False
        self._installation.write_certificates(folder, self._tls.pems)
        self._pems = self._tls.pems
        return True

    async def _forward_log(self, stream: asyncio.StreamReader) -> None:
        while not stream.at_eof():
            try:
                line = await stream.readuntil()
            except asyncio.LimitOverrunError:
                line = await stream.read(limits.POSTGRES_LOG_LINE_BYTES_MAX)
            except asyncio.IncompleteReadError as end:
                line = end.partial
            if text := line.decode(errors="replace").rstrip():
                self._log(text)

    def _log(self, text: str) -> None:
        grave = GRAVE.search(text[: limits.KIB])
        if grave and self.pid is None:
            self._reason = self._reason or grave[1] or grave[2]
        (log.warning if grave else log.info)("postgres", line=text)
