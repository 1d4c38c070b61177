"""Stands for a seat, and runs one PostgreSQL server for each seat that this node gets.

A server that ends by itself ends its seat, and the node takes the next. If it never served, the node says why, and
pauses before it tries again.

Every planned end is a *handover*: the server stops cleanly (``Server.stop``), and its clients go to the other servers.
An operator may ask for one, to restart the server. The node begins one when it stops or leaves.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Final

import structlog

from ourodb.backup.log.claim_check import fence_if_claimed
from ourodb.backup.log.supervisor import Gateway
from ourodb.base import limits
from ourodb.base.addresses import POSTGRES_URL_LINE, format_address
from ourodb.cluster.gossip.state import POSTGRES_RULES
from ourodb.errors import InvalidRequest
from ourodb.node.member import Member
from ourodb.postgres.activity import Activity
from ourodb.postgres.extra_gateways import RESTART, Extras
from ourodb.postgres.gateway_socket import GatewaySocket, LoopPasses
from ourodb.postgres.installation import Installation
from ourodb.postgres.option_warnings import announce_options, passwords_agree
from ourodb.postgres.report import NOT_DURABLE, postgres_report
from ourodb.postgres.run_folder import explained
from ourodb.postgres.server import Server
from ourodb.postgres.snapshot_holder import SafePointAnnouncer
from ourodb.postgres.status import (
    FAILED,
    HAND_OVER,
    SERVING,
    STARTING,
    STATE,
    STOPPING,
    WAITING,
    LocalServer,
    announce,
    announce_crashes,
    is_leaving,
)
from ourodb.replication.calls import Calls
from ourodb.replication.kv.gateway.gateway import SeatGateway
from ourodb.replication.kv.gateway.servers.lock_proxies import LOST
from ourodb.replication.kv.gateway.servers.servers import LAUNCHER_LEFT
from ourodb.replication.kv.gateway.session_writes import CLIENT_LEFT

log = structlog.get_logger()

CRASHES: Final = {
    CLIENT_LEFT: "a backend has ended in the middle of a commit",
    LAUNCHER_LEFT: LAUNCHER_LEFT,
    LOST: LOST,
}
"""The ends of a seat that the death of a server's process causes, and what the log calls them."""


class Supervisor:
    def __init__(
        self,
        node: Member,
        installation: Installation,
        calls: Calls,
        activity: Activity,
        passes: LoopPasses,
    ) -> None:
        self._node = node
        self._installation = installation
        self._calls = calls
        self._activity = activity
        self._passes = passes
        config = installation.config
        self._address = format_address(config.advertise or config.listen, config.postgres)
        self._local = LocalServer(str(installation.programs), installation.account.name)
        self._problem = explained(installation.problem)
        self._server: Server | None = None
        """The server of the present seat, which may still wait for the last server's processes to end."""
        self._seated = asyncio.Event()
        self._stopped = asyncio.Event()
        self._retry = asyncio.Event()
        """Ends the pause after a failed start."""
        self._printed_url = ""
        self._served_ms: int | None = None
        """When this node last knew of a server that took logins."""
        self._state = WAITING
        self._fingerprint = installation.password_fingerprint(node.view.cluster_id.bytes)
        self._crashes_ms: list[int] = []
        self._safe_point = SafePointAnnouncer(node, activity.sessions)
        calls.serve(HAND_OVER, type(None), self._on_request)
        calls.serve(RESTART, int, self._restart)
        calls.serve(STATE, int, self._state_of)

    def start(self) -> asyncio.Task[None]:
        """Return the task that runs until ``stop``."""
        installation = self._installation
        warnings = installation.warning(), installation.warning_of_settings(), installation.version_warning
        for warning in filter(None, warnings):
            log.warning(warning)
        if self._installation.config.durability == "periodic":
            log.warning(NOT_DURABLE)
        self._announce(FAILED if self._problem else WAITING)
        self._running = asyncio.create_task(self._run())
        self._watch()
        return self._running

    async def stop(self) -> None:
        self.retire()
        await asyncio.wait([self._running])

    def retire(self) -> None:
        """Stop the server cleanly, and stand no more."""
        self._stopped.set()
        self._retry.set()
        self._seated.set()
        if self._server is None:
            self._withdraw()
        else:
            self._hand_over("its node stops")

    def local(self) -> LocalServer:
        server = self._server
        if server is None:
            return self._local
        # The postmaster runs a moment before its gateway admits logins, and callers take the id as a sign to connect.
        pid = None if self._state == STARTING else server.pid
        return replace(self._local, pid=pid, connections=len(server.socket.connections))

    def gateway(self) -> Gateway | None:
        """Where the archiver reaches the gateway, once the server has started."""
        server = self._server
        return None if server is None or server.pid is None else Gateway(server.socket.path, server.seat)

    def _on_seated(self, gateway: SeatGateway) -> None:
        socket = GatewaySocket(gateway, self._installation.account, self._passes)
        self._server = Server(
            self._installation,
            gateway.seat,
            socket,
            self._activity,
            Extras(self._node, self._calls, gateway.seat),
            is_password_agreed=passwords_agree(self._node),
            standby=self._node.view.standby,
        )
        self._announce(STARTING)
        self._seated.set()

    def _on_unseated(self) -> None:
        server, self._server = self._server, None
        if server is not None:
            # The gateway may notice a backend's death before the watchdog does.
            if self._node.seat.ending in CRASHES and server.pid and not server.is_stopping:
                self._note_crash(server, CRASHES[self._node.seat.ending])
            server.end()
            self._announce(FAILED if self._problem else WAITING)

    def _on_ready(self, server: Server) -> None:
        if server is self._server and not server.is_stopping:
            self._local.starts += 1
            self._local.failed_starts, self._problem = 0, ""
            log.info("PostgreSQL serves", address=self._address, seat=server.seat, user=self._local.user)
            if server.warning:
                log.warning(server.warning)
            self._announce(SERVING)
            self._announce_rules()
            self._print_url()

    def _announce(self, state: str) -> None:
        self._state = state
        announce(self._node, self._address, state, self._problem)
        warnings = (
            self._server.warning if self._server else "",
            self._installation.warning_of_settings(),
            self._installation.version_warning,
        )
        announce_options(self._node, self._fingerprint, "; ".join(filter(None, warnings)))

    def _stand(self) -> None:
        if not self._stopped.is_set():
            self._node.seat.stand(self._on_seated, self._on_unseated, self._is_leaving)
            self._passes.arm()

    def _withdraw(self) -> None:
        self._node.seat.withdraw()
        self._passes.arm()

    def _is_leaving(self) -> bool:
        return is_leaving(self._node, self._node.peers.me)

    async def _run(self) -> None:
        self._stand()
        while not self._stopped.is_set():
            await self._seated.wait()
            self._seated.clear()
            if self._server is not None:
                await self._serve(self._server)
        self._withdraw()

    async def _serve(self, server: Server) -> None:
        served_ms, now_ms = self._served_ms, self._node.peers.now_ms()
        if served_ms is None or now_ms - served_ms >= limits.LOG_OUTAGE_SECONDS_MIN * 1000:
            await fence_if_claimed(self._node)
        reason = explained(await server.run(partial(self._on_ready, server)))
        if server is not self._server:
            log.info("PostgreSQL has ended on this node", seat=server.seat)
        elif self._stopped.is_set():
            self._withdraw()
        elif server.is_stopping or server.pid is not None:
            if not server.is_stopping:
                self._note_crash(server, reason)
            self._node.seat.resign()
            self._passes.arm()
        else:
            await self._stand_back(reason)

    async def _stand_back(self, reason: str) -> None:
        pauses_s = limits.POSTGRES_RETRY_SECONDS
        pause_s = pauses_s[min(self._local.failed_starts, len(pauses_s) - 1)]
        log.error("PostgreSQL can't start; this node leaves it to the others", reason=reason, for_s=pause_s)
        self._local.failed_starts += 1
        self._problem = reason
        self._withdraw()
        self._retry.clear()
        with suppress(TimeoutError):
            await asyncio.wait_for(self._retry.wait(), pause_s)
        self._stand()

    def _hand_over(self, reason: str, on_called_off: Callable[[], None] | None = None) -> None:
        """Stop the server cleanly. With ``on_called_off``, it goes on instead if no next server could start."""
        if self._server is not None:
            log.info("PostgreSQL is handed over", reason=reason)
            self._server.stop(lambda: self._node.seat.obstacle_to_next, on_called_off)
            self._announce(STOPPING)

    def _on_called_off(self) -> None:
        log.warning("PostgreSQL stays on this node", reason=self._node.seat.obstacle_to_next)
        self._announce(SERVING)

    def _on_request(self, _: None) -> int:
        if obstacle := self._node.seat.obstacle_to_next:
            raise InvalidRequest(f"PostgreSQL stays where it is, since no new server could start: {obstacle}")
        server = self._server
        if server is None:
            self._retry.set()
            self._announce(WAITING)
            return 0
        if server.is_stopping:
            raise InvalidRequest("PostgreSQL is stopping or restarting on this node already; see ouro status")
        self._hand_over("an operator has asked for it", self._on_called_off)
        return server.seat

    def _restart(self, seat: int) -> None:
        if self._state_of(seat) in (STARTING, SERVING):
            self._hand_over("the node of one of its extra gateways stops or leaves")

    def _state_of(self, seat: int) -> str:
        return self._state if self._server is not None and self._server.seat == seat else WAITING

    def _note_crash(self, server: Server, reason: str) -> None:
        log.warning("PostgreSQL has ended, and starts anew", seat=server.seat, reason=reason)
        self._crashes_ms.append(self._node.peers.now_ms())
        self._announce_crashes()

    def _announce_crashes(self) -> None:
        since_ms = self._node.peers.now_ms() - limits.POSTGRES_CRASH_MS
        self._crashes_ms = [at_ms for at_ms in self._crashes_ms if at_ms > since_ms]
        announce_crashes(self._node, len(self._crashes_ms))

    def _watch(self) -> None:
        if self._stopped.is_set():
            return
        asyncio.get_running_loop().call_later(limits.POSTGRES_BEAT_SECONDS, self._watch)
        if self._state in (STARTING, SERVING) and self._is_leaving():
            self._hand_over("its node leaves the cluster")
        self._announce_crashes()
        self._announce_rules()
        self._safe_point.tick(has_server=self._server is not None)
        self._print_url()

    def _announce_rules(self) -> None:
        if self._state == SERVING:
            self._activity.refresh()
            self._node.gossip.update(**{POSTGRES_RULES: self._activity.checks_logins})

    def _print_url(self) -> None:
        """Print the URL once a server takes logins, and again when its hosts change."""
        report = postgres_report(self._node)["postgres"]
        if report["node"] is not None:
            self._served_ms = self._node.peers.now_ms()
        if report["node"] is not None and report["url"] != self._printed_url:
            self._printed_url = report["url"]
            # A script may have closed the pipe after the node's first line.
            with suppress(OSError):
                sys.stdout.write(f"{POSTGRES_URL_LINE}{report['url']}\n")
                sys.stdout.flush()
