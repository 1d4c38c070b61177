"""The PostgreSQL server of one seat, as its node sees it: a folder, a socket, and the pipes of a watchdog."""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import Callable
from contextlib import suppress
from typing import Final

import msgspec
import structlog

from ourodb.base import limits
from ourodb.base.children import child_command
from ourodb.cluster.metadata.standby_state import Standby
from ourodb.postgres import watchdog
from ourodb.postgres.activity import Activity
from ourodb.postgres.activity_file import initial_content
from ourodb.postgres.extra_gateways import Extras
from ourodb.postgres.gateway_socket import GatewaySocket
from ourodb.postgres.installation import Installation, Pems
from ourodb.postgres.run_folder import RunFolder
from ourodb.postgres.starts import Start

log = structlog.get_logger()

POLL_S: Final = 0.1


class Server:
    """One run of PostgreSQL.

    Attributes:
        pid: the postmaster's process id, once it has served.
        is_stopping: a handover has begun.
        is_ended: the node has told it to end.
        warning: what its start has to say of the superuser's password; may be empty.
    """

    def __init__(
        self,
        installation: Installation,
        seat: int,
        socket: GatewaySocket,
        activity: Activity,
        extras: Extras,
        *,
        is_password_agreed: bool,
        standby: Standby | None,
    ) -> None:
        self.seat = seat
        self.socket = socket
        self.pid: int | None = None
        self.is_stopping = self.is_ended = False
        self._on_called_off: Callable[[], None] | None = None
        self._draining: asyncio.Task[None] | None = None
        self.warning = ""
        self._is_password_agreed = is_password_agreed
        self._standby = standby
        self._installation = installation
        self._activity = activity
        self._extras = extras
        self._tls = installation.tls
        self._pems: Pems | None = None
        self._orders: asyncio.StreamWriter | None = None
        self._reason = ""

    async def run(self, on_ready: Callable[[], None]) -> str:
        """Run the server, and return why it has ended once its processes and files are gone."""
        try:
            folder = await asyncio.to_thread(self._installation.new_folder)
        except OSError as error:
            return f"{error}; TMPDIR names another place for its folder"
        try:
            account = self._installation.account
            folder.write(folder.activity, initial_content(self._installation.config.slow_ms), account)
            account.give(folder.activity, 0o600)
            with self._activity.following(folder.activity):
                async with self._activity.sessions.listening(folder.monitor_socket, account):
                    await self._run_watchdog(folder, on_ready)
        except OSError as error:
            return f"{error}, in {folder.path}; TMPDIR names another place for that folder"
        finally:
            if self._draining is not None:
                self._draining.cancel()
            self.socket.close()
            await asyncio.to_thread(folder.remove)
        return self._reason or "the process that watches it has died"

    def stop(self, is_range_away: Callable[[], object], on_called_off: Callable[[], None] | None) -> None:
        """Refuse new commits, let those in flight end, and then end all sessions with 57P01.

        Args:
            is_range_away: if so, commits may never end, and no next server can start.
            on_called_off: called if the server goes on for that reason. Without it, the server refuses logins at
                once, which can't be undone.
        """
        self._on_called_off = on_called_off
        if self.pid is None:
            self.end()
        elif not self.is_stopping:
            self.socket.gateway.set_draining(True)
            self._draining = asyncio.create_task(self._drain(is_range_away))
        if on_called_off is None:
            self._order(watchdog.REFUSE_LOGINS)
        self.is_stopping = True

    async def _drain(self, is_range_away: Callable[[], object]) -> None:
        loop, gateway = asyncio.get_running_loop(), self.socket.gateway
        until_s = loop.time() + limits.POSTGRES_DRAIN_SECONDS
        while True:
            self._extras.tell(is_draining=True)
            has_commits = gateway.has_commits or self._extras.may_commit
            # In the last pause the backends pass their outcomes on.
            await asyncio.sleep(POLL_S)
            is_notifying = gateway.servers.notifications.has_commits
            if not (has_commits or is_notifying) or loop.time() > until_s or is_range_away():
                break
        if self._on_called_off is not None and is_range_away() and not self.is_ended:
            self.is_stopping = False
            gateway.set_draining(False)
            self._on_called_off()
            return
        if has_commits:
            log.warning("PostgreSQL stops although commits lack their outcome; their clients get 08007")
        await self._finish_notifications()
        self._order(watchdog.END_SESSIONS)
        await asyncio.sleep(limits.POSTGRES_SHUTDOWN_SECONDS)
        self.end()

    async def _finish_notifications(self) -> None:
        """Send the shutdown notice, without which the other servers would disconnect their listeners."""
        notifications = self.socket.gateway.servers.notifications
        notifications.finish()
        with suppress(TimeoutError):
            async with asyncio.timeout(limits.POSTGRES_FAREWELL_SECONDS):
                while not notifications.has_finished:  # noqa: ASYNC110
                    await asyncio.sleep(POLL_S)

    def _order(self, order: bytes) -> None:
        if self._orders is not None and not self._orders.is_closing():
            self._orders.write(order)

    def end(self) -> None:
        """Have the server killed at once."""
        self.is_ended = True
        if self._orders is not None:
            self._orders.close()

    async def _start_watchdog(self) -> asyncio.subprocess.Process:
        pipe, config, own_log = asyncio.subprocess.PIPE, self._installation.config, os.dup(2)
        try:
            return await asyncio.create_subprocess_exec(
                # The closed pipe tells the watchdog of the node's death; the signal only wakes one that is paused.
                *child_command(
                    (own_log, config.log_level, config.log_format), signal.SIGCONT, watchdog.ENTRY
                ),
                stdin=pipe,
                stdout=pipe,
                stderr=pipe,
                pass_fds=(own_log,),
                start_new_session=True,
            )
        finally:
            os.close(own_log)

    def _start(self) -> Start:
        return Start() if self._standby is None else Start(self._standby.id, self._standby.after_us)

    async def _run_watchdog(self, folder: RunFolder, on_ready: Callable[[], None]) -> None:
        launch = self._installation.prepare(
            folder, self.seat, self._start(), is_password_agreed=self._is_password_agreed
        )
        self._renew_certificates(folder)
        await self.socket.listen(folder.socket)
        self._extras.folder = str(folder.path)
        self._extras.tell(is_draining=False)
        process = await self._start_watchdog()
        assert process.stdin and process.stdout and process.stderr  # noqa: PT018
        self._orders = process.stdin
        self._orders.write(msgspec.json.encode(launch) + b"\n")
        if self.is_ended:
            self.end()
        forwarding = asyncio.create_task(self._forward_errors(process.stderr))
        beating = asyncio.create_task(self._beat(process, folder))
        try:
            last = ""
            async for line in process.stdout:
                if line.startswith(watchdog.READY.encode()):
                    self.pid, self._reason = int(line.split()[1]), ""
                    self._activity.cpu.postmaster = self.pid
                    self.warning = folder.read_warning()
                    self.socket.gateway.when_open(on_ready)
                else:
                    last = line.decode().strip()
            # If the watchdog was killed, the postmaster has that pipe open until it has ended its backends.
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
            orders.write(watchdog.BEAT)
            self._extras.tell(is_draining=self.is_stopping)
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
                        orders.write(watchdog.RELOAD)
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

    async def _forward_errors(self, stream: asyncio.StreamReader) -> None:
        """Log the watchdog's own failures. The server's log doesn't come this way."""
        while said := await stream.read(limits.POSTGRES_LOG_LINE_BYTES_MAX):
            text = said.decode(errors="replace").rstrip()
            self._reason = self._reason or text.partition(watchdog.FATAL)[2]
            log.warning("postgres", line=text)
