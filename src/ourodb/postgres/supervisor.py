"""Stands for the seat, and runs one PostgreSQL server for each seat that this node gets.

A server that ends by itself ends its seat, and the node takes the next. If it never served, the node says why, and
leaves the seat to the others for a while.

Every planned end is a *handover*: the server stops cleanly (``Server.stop``), and then the seat goes to a successor.
An operator may ask for one. The node begins one when it stops or leaves, and for its ``troubles`` if a fit successor is
there.
"""

from __future__ import annotations

import asyncio
import sys
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Final

import structlog

from ourodb.backup.log.claim_check import fence_if_claimed
from ourodb.backup.log.supervisor import Gateway
from ourodb.base import limits
from ourodb.base.addresses import POSTGRES_URL_LINE, format_address
from ourodb.base.ports import NodeId
from ourodb.cluster.topology.placement import NOBODY
from ourodb.errors import InvalidRequest
from ourodb.node.member import Member
from ourodb.postgres.activity import Activity
from ourodb.postgres.extra_gateways import RESTART, Extras
from ourodb.postgres.gateway_socket import GatewaySocket, LoopPasses
from ourodb.postgres.installation import Installation
from ourodb.postgres.mode import mode_of, propose_first_mode
from ourodb.postgres.option_warnings import announce_options, passwords_agree
from ourodb.postgres.report import NOT_DURABLE, ignored_servers_notice, postgres_report
from ourodb.postgres.run_folder import explained
from ourodb.postgres.server import Server
from ourodb.postgres.snapshot_holder import SafePointAnnouncer
from ourodb.postgres.status import (
    FAILED,
    SERVING,
    STANDBY,
    STARTING,
    STOPPING,
    LocalServer,
    announce,
    announce_troubles,
)
from ourodb.postgres.successors import HAND_OVER, STATE, checked_successor
from ourodb.postgres.troubles import Troubles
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
        self._printed_url = self._logged_notice = ""
        self._served_ms: int | None = None
        """When this node last knew of a server that took logins."""
        self._state = STANDBY
        self._fingerprint = installation.password_fingerprint(node.view.cluster_id.bytes)
        self._troubles = Troubles()
        self._safe_point = SafePointAnnouncer(node, activity.sessions)
        propose_first_mode(node, config.postgres_servers)
        calls.serve(HAND_OVER, int, self._on_request)
        calls.serve(RESTART, int, self._restart)
        calls.serve(STATE, int, self._state_of)

    def start(self) -> asyncio.Task[None]:
        """Return the task that runs until ``stop``."""
        self._installation.close_data_folder()
        installation = self._installation
        warnings = installation.warning(), installation.warning_of_settings(), installation.version_warning
        for warning in filter(None, warnings):
            log.warning(warning)
        if self._installation.config.durability == "periodic":
            log.warning(NOT_DURABLE)
        self._announce(FAILED if self._problem else STANDBY)
        self._running = asyncio.create_task(self._run())
        self._watch()
        return self._running

    async def stop(self) -> None:
        self.retire()
        await asyncio.wait([self._running])

    def retire(self) -> None:
        """Hand over to whichever node comes first, and stand no more."""
        self._stopped.set()
        self._retry.set()
        self._seated.set()
        if self._server is None:
            self._withdraw()
        else:
            self._hand_over(NOBODY, "its node stops")

    def local(self) -> LocalServer:
        server = self._server
        if server is None:
            return self._local
        return replace(self._local, pid=server.pid, connections=len(server.socket.connections))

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
            self._announce(FAILED if self._problem else STANDBY)

    def _on_ready(self, server: Server) -> None:
        if server is self._server and not server.is_stopping:
            self._local.starts += 1
            self._local.failed_starts, self._problem = 0, ""
            log.info("PostgreSQL serves", address=self._address, seat=server.seat, user=self._local.user)
            if server.warning:
                log.warning(server.warning)
            self._announce(SERVING)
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
            self._node.seat.stand(self._on_seated, self._on_unseated, self._defers)
            self._passes.arm()

    def _withdraw(self) -> None:
        self._node.seat.withdraw()
        self._passes.arm()

    def _defers(self) -> bool:
        return mode_of(self._node).defers(self._troubles, has_seen_server=bool(self._printed_url))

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

    def _hand_over(self, successor: NodeId, reason: str) -> None:
        """Stop the server cleanly. Without a successor, the handover can't be called off."""
        seat = self._node.seat
        if self._server is not None:
            log.info("PostgreSQL is handed over", to=successor or None, reason=reason)
            seat.successor = successor
            self._server.stop(lambda: seat.obstacle_to_next, self._on_called_off if successor else None)
            self._announce(STOPPING)

    def _on_called_off(self) -> None:
        log.warning("PostgreSQL stays on this node", reason=self._node.seat.obstacle_to_next)
        self._node.seat.successor = NOBODY
        self._announce(SERVING)

    def _on_request(self, wanted: int) -> tuple[NodeId, int]:
        successor = checked_successor(self._node, NodeId(wanted))
        if self._server is None and wanted == self._node.peers.me:
            self._retry.set()
            self._announce(STANDBY)
            return self._node.peers.me, 0
        if self._server is None or self._server.is_stopping:
            raise InvalidRequest("PostgreSQL is changing its node already, or restarting; see ouro status")
        self._hand_over(successor, "an operator has asked for it")
        return successor, self._server.seat

    def _restart(self, seat: int) -> None:
        if self._state_of(seat) in (STARTING, SERVING):
            self._hand_over(NOBODY, "the node of one of its extra gateways stops or leaves")

    def _state_of(self, seat: int) -> str:
        return self._state if self._server is not None and self._server.seat == seat else STANDBY

    def _note_crash(self, server: Server, reason: str) -> None:
        now_ms = self._node.peers.now_ms()
        self._troubles.note_crash(now_ms)
        log.warning("PostgreSQL has ended, and starts anew", seat=server.seat, reason=reason)
        if self._troubles.keeps_crashing(now_ms) and (successor := mode_of(self._node).fit_successor()):
            self._give_up(successor, "its server kept crashing")
        self._announce_troubles()

    def _give_up(self, successor: NodeId, reason: str) -> None:
        log.warning("this node gives PostgreSQL up", to=successor, reason=reason)
        self._troubles.give_up(self._node.peers.now_ms(), reason)
        self._node.seat.successor = successor

    def _announce_troubles(self) -> None:
        now_ms = self._node.peers.now_ms()
        announce_troubles(self._node, self._troubles.crashes(now_ms), self._troubles.given_up_for(now_ms))

    def _watch(self) -> None:
        if self._stopped.is_set():
            return
        asyncio.get_running_loop().call_later(limits.POSTGRES_BEAT_SECONDS, self._watch)
        node, me, now_ms = self._node, self._node.peers.me, self._node.peers.now_ms()
        self._troubles.note_speed(now_ms, is_slow=me in node.peers.slow)
        if self._state in (STARTING, SERVING) and (handover := mode_of(node).due_handover(self._troubles)):
            if handover.gives_up_for:
                self._give_up(handover.successor, handover.gives_up_for)
            self._hand_over(handover.successor, handover.reason)
        self._announce_troubles()
        self._safe_point.tick(has_server=self._server is not None)
        self._print_url()
        self._log_ignored_option()

    def _log_ignored_option(self) -> None:
        report = postgres_report(self._node)["postgres"]
        notice = ignored_servers_notice(self._installation.config.postgres_servers, report)
        if notice and self._node.view.seat.number and notice != self._logged_notice:
            self._logged_notice = notice
            log.warning(notice)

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
