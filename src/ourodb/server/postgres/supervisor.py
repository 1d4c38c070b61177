"""Stands for the seat, and runs one PostgreSQL server for each seat that this node gets.

A server that ends by itself ends its seat, and the node takes the next. If it never served, the node says why, and
leaves the seat to the others for a while.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial

import structlog

from ourodb.base import limits
from ourodb.base.addresses import POSTGRES_URL_LINE, format_address
from ourodb.node.member import Member
from ourodb.replication.ranges.open_transactions.gateway import SeatGateway
from ourodb.server.admin.postgres import (
    FAILED,
    SERVING,
    STANDBY,
    STARTING,
    LocalServer,
    announce,
    postgres_report,
)
from ourodb.server.postgres.gateway_socket import GatewaySocket
from ourodb.server.postgres.installation import Installation
from ourodb.server.postgres.server import Server

log = structlog.get_logger()


class Supervisor:
    def __init__(self, node: Member, installation: Installation, arm: Callable[[], None]) -> None:
        self._node = node
        self._installation = installation
        self._arm = arm
        config = installation.config
        self._address = format_address(config.advertise or config.listen, config.postgres)
        self._local = LocalServer(str(installation.programs), installation.account.name)
        self._problem = ""
        self._server: Server | None = None
        """That of the present seat; it may wait for the last one's processes to end."""
        self._seated = asyncio.Event()
        self._stopped = asyncio.Event()
        self._printed_url = ""

    def start(self) -> asyncio.Task[None]:
        """Return the task that runs until ``stop``."""
        self._installation.close_data_folder()
        if warning := self._installation.warning():
            log.warning(warning)
        self._announce(STANDBY)
        self._running = asyncio.create_task(self._run())
        self._watch_url()
        return self._running

    async def stop(self) -> None:
        self._stopped.set()
        self._seated.set()
        self._on_unseated()
        self._node.seat.withdraw()
        self._arm()
        await asyncio.wait([self._running])

    def local(self) -> LocalServer:
        server = self._server
        if server is None:
            return self._local
        return replace(self._local, pid=server.pid, connections=len(server.socket.connections))

    def _on_seated(self, gateway: SeatGateway) -> None:
        socket = GatewaySocket(gateway, self._installation.account, self._arm)
        self._server = Server(self._installation, self._node.view.seat.number, socket)
        self._announce(STARTING)
        self._seated.set()

    def _on_unseated(self) -> None:
        server, self._server = self._server, None
        if server is not None:
            server.end()
            self._announce(FAILED if self._problem else STANDBY)

    def _on_ready(self, server: Server) -> None:
        if server is self._server:
            self._local.starts += 1
            self._local.failed_starts, self._problem = 0, ""
            log.info("PostgreSQL serves", address=self._address, seat=server.seat, user=self._local.user)
            self._announce(SERVING)
            self._print_url()

    def _announce(self, state: str) -> None:
        announce(self._node, self._address, state, self._problem)

    def _stand(self) -> None:
        if not self._stopped.is_set():
            self._node.seat.stand(self._on_seated, self._on_unseated)
            self._arm()

    async def _run(self) -> None:
        self._stand()
        while not self._stopped.is_set():
            await self._seated.wait()
            self._seated.clear()
            if self._server is not None:
                await self._serve(self._server)

    async def _serve(self, server: Server) -> None:
        reason = await server.run(partial(self._on_ready, server))
        if server.is_ended:
            log.info("PostgreSQL has ended with its seat", seat=server.seat)
        elif server.pid is not None:
            log.warning("PostgreSQL has ended, and starts anew", seat=server.seat, reason=reason)
            self._on_unseated()
            self._node.seat.resign()
            self._arm()
        else:
            await self._stand_back(reason)

    async def _stand_back(self, reason: str) -> None:
        pauses_s = limits.POSTGRES_RETRY_SECONDS
        pause_s = pauses_s[min(self._local.failed_starts, len(pauses_s) - 1)]
        log.error("PostgreSQL can't start; this node gives up the seat", reason=reason, for_s=pause_s)
        self._local.failed_starts += 1
        self._problem = reason
        self._on_unseated()
        self._node.seat.withdraw()
        self._arm()
        with suppress(TimeoutError):
            await asyncio.wait_for(self._stopped.wait(), pause_s)
        self._stand()

    def _watch_url(self) -> None:
        if not self._stopped.is_set():
            asyncio.get_running_loop().call_later(limits.POSTGRES_BEAT_SECONDS, self._watch_url)
            self._print_url()

    def _print_url(self) -> None:
        """Print it once a server takes logins, and again when its hosts change."""
        report = postgres_report(self._node)["postgres"]
        if report["node"] is not None and report["url"] != self._printed_url:
            self._printed_url = report["url"]
            # A script may have closed the pipe after the node's first line.
            with suppress(OSError):
                sys.stdout.write(f"{POSTGRES_URL_LINE}{report['url']}\n")
                sys.stdout.flush()
