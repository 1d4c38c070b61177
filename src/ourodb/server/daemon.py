"""A node's process: gives ``node.Node`` real sockets, RocksDB and clocks, and serves the admin API.

The daemon binds its ports first, so that a port in use is reported before anything else happens. It then opens the
store, and the node recovers, founds a cluster or joins one. Once the node is a member, and its cluster is migrated
(``node.migrations``), the daemon accepts clients.
"""

from __future__ import annotations

import asyncio
import ipaddress
import shutil
import time
from collections.abc import Callable, Mapping
from contextlib import ExitStack, suppress
from dataclasses import asdict, replace
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any
from uuid import UUID

import structlog

from ourodb import __version__
from ourodb.backup.merge.receiver import MergeReceiver
from ourodb.backup.snapshot import RESTORED
from ourodb.backup.stores import ReadOnlyStore, files_in
from ourodb.base import limits
from ourodb.base.addresses import format_address
from ourodb.base.contact import Contact, publish
from ourodb.base.ports import Address, Ports
from ourodb.base.secret import new_secret
from ourodb.base.trust import Trust
from ourodb.client.local.layout import cores_around
from ourodb.cluster.gossip.features import NEWEST
from ourodb.cluster.identity import note_asked
from ourodb.cluster.peer.faults import PeerFault, Refused
from ourodb.cluster.peer.handshake import PeerIdentity
from ourodb.config import Config, expanded
from ourodb.cql.auth.demands import demands
from ourodb.cql.schema.model import Table
from ourodb.cql.schema.virtual import ClientInfo, Row
from ourodb.errors import OuroError, StoreError, YetToHandOver
from ourodb.node.member import Member
from ourodb.node.migrations.steps import check_hold
from ourodb.node.node import Node
from ourodb.postgres.activity import Activity
from ourodb.postgres.client_warnings import ClientWarnings
from ourodb.postgres.extra_gateways import ExtraGateway
from ourodb.query.session.access.logins import password_of_nodes
from ourodb.replication.calls import Calls
from ourodb.replication.peer_admission import REMOVED
from ourodb.replication.ranges.store import RangeStore
from ourodb.server import security
from ourodb.server.admin import vitals
from ourodb.server.admin.backup_routes import BackupRoutes
from ourodb.server.admin.bodies import Scope
from ourodb.server.admin.compiling import CompilingAdvice
from ourodb.server.admin.handover import Handovers
from ourodb.server.admin.metrics import exposition
from ourodb.server.admin.operations import healing_report
from ourodb.server.admin.overview import Overview
from ourodb.server.admin.readiness import Readiness
from ourodb.server.admin.reports import Reports
from ourodb.server.admin.restore_routes import RestoreRoutes
from ourodb.server.admin.routes import route_table
from ourodb.server.admin.snapshot_routes import SnapshotRoutes
from ourodb.server.admin.status import status_report
from ourodb.server.admin.system_views import Monitoring, client_infos
from ourodb.server.admin.tables import Tables
from ourodb.server.admin.warning_reports import WarningReports, Warnings
from ourodb.server.memory import fitted
from ourodb.server.net.acceptance import Acceptance
from ourodb.server.net.admin import AdminServer
from ourodb.server.net.audit import AuditFile
from ourodb.server.net.clients import ClientProtocol, ClientServer
from ourodb.server.net.distance import Distance
from ourodb.server.net.drain import part
from ourodb.server.net.engine import JOINS, EngineProcess, Hatch, own_address
from ourodb.server.net.functions import FunctionProcesses
from ourodb.server.net.gate import Gate
from ourodb.server.net.heap import Heap, resident_bytes
from ourodb.server.net.loop import LoopScheduler, Passes, SystemClock, SystemRandom, asleep_us
from ourodb.server.net.names import Resolver, family_of
from ourodb.server.net.peers import PeerTransport
from ourodb.server.net.second_cluster import SecondClusterGuard
from ourodb.server.net.security_gate import wait_until_allowed
from ourodb.server.net.seed_refusals import TurnedAway
from ourodb.server.net.sockets import bind
from ourodb.server.net.tls import tls_of
from ourodb.server.net.worker_process import WorkerProcess
from ourodb.server.net.worker_thread import WorkerThread
from ourodb.storage.engine.families import DATA, FORMAT_KEY, METADATA, NAMES
from ourodb.storage.engine.inventory import Ascending
from ourodb.storage.engine.reserve import reserve_bytes
from ourodb.storage.engine.rocks import RocksStore

if TYPE_CHECKING:
    from ourodb.postgres.supervisor import Supervisor

log = structlog.get_logger()


HEAR_OF_OTHERS_S = 1.0
"""How long a starting node waits to hear from members that may be down."""

MIGRATION_S = 5.0
"""How long a node waits for its cluster's migration before it says why, and answers on the admin port."""

HAND_OVER_S = 0.05
"""How long a stopping node waits for another one to take over as leader of the metadata log."""

AUTHENTICATOR = "org.apache.cassandra.auth.PasswordAuthenticator"
"""The class name that tells drivers to send a user name and password."""

FINISH_S = 1.0
"""How long a stopping node waits until all replicas have the clients' writes, which may be acknowledged already."""
POLL_S = 0.01


class Daemon:
    """A node with its sockets and its store. Implements ``Runtime``.

    Attributes:
        cql_port, admin_port, peer_port: the ports it listens on.
        restoring: restores snapshots into the cluster; exists once the node is a member, as the next two do.
        calls: between the nodes, for backups and restores.
        backups: this node's side of backups of the cluster, and of their schedule.
        ended: fails with the reason when the node can't continue.
    """

    def __init__(self, config: Config, loop: asyncio.AbstractEventLoop) -> None:
        """Bind the ports and open the store; no connection is accepted yet.

        Raises:
            ConfigurationProblem: a port is in use, or the configuration contradicts itself.
            StoreError: the store can't be opened; the message is for the operator.
        """
        self._chosen = config.chosen()
        self.config = config = fitted(config)
        self.loop = loop
        self.ended: asyncio.Future[None] = loop.create_future()
        self.peer_port = config.peer_port
        self.turned_away = TurnedAway(config.seeds)
        self.passes = Passes(loop)
        self._audit_file = AuditFile(config.data_path, self.passes.arm)
        # Clients are answered after that, so a request is in the audit log before its client gets the response.
        self.passes.add_flusher(self._audit_file.flush)
        self.scheduler = LoopScheduler(loop)
        self.tls = tls_of(config)
        authenticator = AUTHENTICATOR if config.auth == "password" else None
        self.clients = ClientServer(
            loop, self.passes, lambda *client: self.member.open_session(*client), authenticator, self.tls
        )
        self.cql_port = self.clients.take_port(config.listen, config.cql_port)
        self.admin = AdminServer(config.admin_host_names, self.tls)
        self.functions: FunctionProcesses | None = None
        if config.functions == "on":
            self.functions = FunctionProcesses(self.scheduler, config.functions_seconds, config.functions_mb)
            self.functions.check()
        self.admin_port = self.admin.take_port(config.listen, config.admin_port)
        self._handovers: Handovers | None = None
        self._readiness: Readiness | None = None
        self.heap = Heap(caches_mb=config.row_cache_mb + config.cache_mb)
        self._postgres: Supervisor | None = None
        self._extra_gateway: ExtraGateway | None = None
        if config.postgres:
            from ourodb.postgres.installation import Installation

            self._installation = Installation(
                config, self.tls, lambda: bind(config.listen, config.postgres, "--postgres").close()
            )
        if config.upgrade == "hold":
            check_hold(_stored_format(config.data_path))
        self.store = RocksStore(
            config.data_path,
            self.scheduler,
            memtable_bytes=config.memtable_mb << 20,
            cache_bytes=config.cache_mb << 20,
            row_cache_bytes=config.row_cache_mb << 20,
            sync_period_ms=config.sync_period_ms if config.durability == "periodic" else None,
            direct_scans=config.direct_scans == "on",
        )
        with ExitStack() as undo:
            undo.callback(self.store.close)
            secret = security.load_secret(config)
            self._secret, self._is_secret_new = secret or new_secret(), secret is None
            self.transport = self._build_transport()
            undo.pop_all()
        tls_files = config.tls_ca or config.tls_cert, config.tls_cert, config.tls_key
        self._trust = Trust() if self.tls is None else Trust(*tls_files)
        self.engine = self._build_engine()
        self._is_leaving = False
        self._compiling = CompilingAdvice()
        """An operator has asked this node to leave."""
        self._draining: asyncio.Future[None] | None = None
        self._node: Node | None = None
        self._joined: asyncio.Future[None] = loop.create_future()
        self._stops: list[Callable[[], None]] = []
        """Stop the parts that are built on the member."""
        self._contact: IO[bytes] | None = None
        self._watching: asyncio.Future[None] | None = None
        self._answering: asyncio.Task[None] | None = None
        # Results of the previous run, which no client can fetch any more.
        shutil.rmtree(config.data_path / JOINS, ignore_errors=True)

    def _build_transport(self) -> PeerTransport:
        config = self.config
        # Only the address is known so far; the store has the node's identity.
        address = config.advertise or config.listen, config.peer_port
        identity = PeerIdentity(
            UUID(int=0), address, config.cluster_name, level=NEWEST, machine=config.host_id
        )
        source = None if ipaddress.ip_address(config.listen).is_unspecified else config.listen
        return PeerTransport(
            self.loop, self.passes, SystemRandom(), self._secret, identity, bind_address=source, tls=self.tls
        )

    def _build_engine(self) -> EngineProcess:
        config = self.config
        host, folder = own_address(config.listen), config.data_path / JOINS
        return EngineProcess(
            self.loop,
            lambda: [host, str(self.cql_port), str(folder), str(config.joins_mb), str(config.joins_seconds)],
            config.joins_seconds,
            password_of_nodes(self._secret),
            self._trust,
            None if self.tls is None else Hatch(self.loop, lambda: ClientProtocol(self.clients)),
        )

    @property
    def node(self) -> Node:
        """The node; ``start`` builds it once the peer port is known."""
        assert self._node is not None
        return self._node

    @property
    def member(self) -> Member:
        return self.node.as_member()

    async def start(self) -> None:
        """Start the node, and return when it serves clients.

        Raises:
            ConfigurationProblem: the peer port is in use, or the cluster refuses this node.
            StoreError: the store is damaged.
        """
        config = self.config
        self.peer_port = await self.transport.start(config.listen, config.peer_port)
        self._node = node = self._build_node()
        self.guard = SecondClusterGuard(node)
        self._deliver_to(node)
        if self.tls is not None:
            security.reload_certificates(self.loop, self.tls)
            for warning in self.tls.warnings(is_alone=not config.join):
                log.warning(warning)
        for warning in security.exposure_warnings(self.config, self.tls):
            log.warning(warning, address=config.listen)
        node.start()
        if not self._joined.done() and node.former is None:
            log.info("joining", seeds=config.join)
            self._publish_contact()
        await self._joined
        self.check_disk()
        self._publish_contact()
        acceptance = Acceptance(self.member, self._secret)
        self._watching = asyncio.ensure_future(acceptance.watch(self._end))
        readiness = self._build_admin(self.member)
        # A node that has just started considers all others down.
        await self._wait_for(lambda: all(node.peers.up.get(id) for id in node.view.members), HEAR_OF_OTHERS_S)
        await acceptance.settled()
        if not self.ended.done():
            await wait_until_allowed(self.member)
        await self._await_migration()
        if self.ended.done():
            # A node that was removed while it was down, or that the others refuse, must not serve clients.
            self.ended.result()
        with suppress(OuroError):
            # On a full disk it is noted another time.
            note_asked(self.store, demands(config))
        await self.clients.start()
        readiness.start()
        self.transport.on_caller_lost = self._on_caller_lost

    async def _await_migration(self) -> None:
        """Wait until the metadata log has this release's level.

        That may take an operator, who needs the admin API to see why, or to recover from a lost majority.
        """
        member, told = self.member, ""
        quiet_until_s = self.loop.time() + MIGRATION_S
        while not self.ended.done() and (reason := member.reason_to_wait()):
            if reason != told and (self.node.peer_admission.too_old or self.loop.time() >= quiet_until_s):
                told = reason
                log.warning("no clients are served yet", reason=f"this node {reason}")
                self.start_admin()
            await asyncio.sleep(POLL_S)

    def start_admin(self) -> asyncio.Task[None]:
        """Begin to answer on the admin port; later calls return the same task, which ends once the port answers."""
        if self._answering is None:
            self._answering = self.admin.start(self.routes, self.gate)
        return self._answering

    def start_postgres(self) -> None:
        """Stand for the seat. An error in the supervisor ends the node, which may else hold a seat without a server."""
        from ourodb.postgres.supervisor import Supervisor

        def on_done(task: asyncio.Task[None]) -> None:
            if not task.cancelled() and (error := task.exception()) and not self.ended.done():
                self.ended.set_exception(error)

        self._postgres = Supervisor(self.member, self._installation, self.calls, self._activity, self.passes)
        self._postgres.start().add_done_callback(on_done)

    def offer_gateway(self) -> None:
        """Work for the PostgreSQL server of this machine, once one asks."""
        self._extra_gateway = ExtraGateway(self.member, self.calls, self.passes)

    def _build_node(self) -> Node:
        config = self.config
        address = config.advertise or config.listen
        ports = Ports(
            SystemClock(),
            SystemRandom(),
            self.scheduler,
            self.store,
            self.transport,
            self.passes.arm,
            WorkerThread(self.scheduler),
            WorkerProcess(self.scheduler),
            self.engine if config.joins == "on" else None,
            self.functions,
            resolve=Resolver(family_of(address)),
            holds_clock_steps=limits.CLOCK_HOLD_S_MAX > 0,
            asleep_us=asleep_us,
        )
        peer, native = (address, self.peer_port), (address, self.cql_port)
        is_restored = (config.data_path / RESTORED).exists()
        return Node(config, ports, self, peer, native, self._secret, is_restored=is_restored)

    def _deliver_to(self, node: Node) -> None:
        """Close the one circle: the node sends through the transport and arms the passes, and both call it back."""
        transport = self.transport
        transport.identity = replace(transport.identity, host_id=node.identity.host_id, address=node.peer)
        transport.receive = node.receive
        if self.config.delay_ms:
            transport.on_messages = Distance(self.loop, node, transport.deliver).on_messages
        transport.admit = lambda peer, called: node.admit(peer.host_id, peer.address, called, peer.level)
        transport.on_connected = node.peer_connected
        transport.on_disconnected = node.peer_disconnected
        transport.on_lane_lost = node.peer_lane_lost
        transport.on_fault = self._on_peer_fault
        transport.claim = self.guard.claim
        self.passes.settle = node.settle
        self.store.at_end_of_pass = self.passes.flush_once
        self.clients.settle_reads = self._settle_reads

    def _settle_reads(self) -> bool:
        if self.store.is_dirty:
            return False
        self.member.processor.tallies.settle()
        self._audit_file.flush()
        return True

    def _build_admin(self, node: Member) -> Readiness:
        self._activity = Activity(node)
        self.tables = Tables(node, lambda: [*self.store.files(), self.store.in_memory()])
        self.gate = Gate(node, self._secret, self.admin_port, asks_all=self.config.auth == "password")
        self._monitoring = Monitoring(node, self.store)
        self.restoring = MergeReceiver(node)
        self.calls = Calls(node.peers)
        node.serve(self.calls)
        self._client_warnings = ClientWarnings(
            self._activity, node.range_store.events.failures, node.peers.now_ms()
        )
        self._warnings = WarningReports(node, self.calls, self._own_warnings)
        self.overview = Overview(node, self._warnings.attention)
        self._handovers = Handovers(node, self.calls)
        self._readiness = readiness = Readiness(
            node,
            self.calls,
            lambda: [(one.address, one.peer_port) for one in cores_around(self.config.data_path)],
        )
        self.backups = BackupRoutes(
            node,
            self.calls,
            self.store,
            self._admin_address(),
            self._for_jobs(),
            lambda: None if self._postgres is None else self._postgres.gateway(),
        )
        self.restores = RestoreRoutes(node, self._admin_address(), self._for_jobs())
        self.routes = route_table(
            node,
            self.transport,
            Reports(node, self.calls, self.overview, self.tables, self._activity, self._compiling),
            SnapshotRoutes(node, self.store, security.secret_file(self.config), self._chosen),
            self.backups,
            self.restores,
            self.restoring,
            self._handovers,
            readiness,
            report_status=lambda asked: self._status(readiness, asked),
            metrics=lambda: exposition(
                node,
                self.store,
                self.clients,
                self.transport,
                shutil.disk_usage(self.config.data_path),
                self._activity,
                readiness.lag_reports.count_of(node.peers.me),
                security.certificate_expiries(self.tls, self._activity, time.time()),
                None if self._postgres is None else self._postgres.local(),
            ),
            on_leave=self._note_leaving,
        )
        self._stops += self.restoring.stop, self.backups.stop, self.restores.stop, self._warnings.stop
        return readiness

    def _own_warnings(self) -> Warnings:
        now_s = time.time()
        expiries = security.certificate_expiries(self.tls, self._activity, now_s)
        return self._client_warnings.look(self.member.peers.now_ms()) + security.expiry_warnings(
            expiries, now_s
        )

    async def _wait_for(self, condition: Callable[[], bool], seconds_max: float) -> None:
        deadline_s = self.loop.time() + seconds_max
        while self.loop.time() < deadline_s:
            if condition():
                return
            await asyncio.sleep(POLL_S)

    async def stop(self) -> None:
        """Finish the requests in flight, close the connections, and shut the store down."""
        if self._readiness is not None:
            self._readiness.stop()
        if self._watching is not None:
            self._watching.cancel()
        if self._postgres is not None:
            await self._postgres.stop()
        if self._extra_gateway is not None:
            await self._extra_gateway.stop()
        if self._handovers is not None:
            await self._handovers.wait_for_commits()
        if self._node is not None:
            await self._stop_node(self._node)
        await self.clients.stop()
        await self.engine.stop()
        if self.functions is not None:
            self.functions.stop()
        await self.admin.stop()
        if self._contact is not None:
            self._contact.close()
        await self.transport.stop()
        if self._node is not None and self._node.member is not None:
            self._node.member.slicer.stop()
        self.store.close()

    async def _stop_node(self, node: Node) -> None:
        if node.member is not None:
            # Their requests would keep the node waiting.
            node.member.feeds.stop()
            if len(node.view.members) > 1:
                node.member.hand_over()
                await self._await_successors(node.member.range_store)
        await self._drain_clients()
        # The store is marked as stopped in order: no request may run after that.
        await self._wait_for(lambda: not node.peers.clients_wait, FINISH_S)
        node.stop()
        for stop in self._stops:
            stop()
        self.passes.arm()
        await asyncio.sleep(0)

    async def _await_successors(self, ranges: RangeStore) -> None:
        """Wait until other nodes have the row locks. A transfer may fail, and another range may arrive meanwhile."""
        deadline_s = self.loop.time() + limits.STOP_TRANSFERS_SECONDS
        for attempt in range(limits.STOP_TRANSFER_ATTEMPTS):
            if attempt:
                ranges.hand_over()
            await self._wait_for(lambda: not ranges.is_draining, deadline_s - self.loop.time())
            await asyncio.sleep(HAND_OVER_S)
            if not ranges.has_locks_to_carry:
                return

    def _drain_clients(self) -> asyncio.Future[None]:
        """Start draining the client connections; later calls return the same future."""
        if self._draining is None:
            self._draining = asyncio.ensure_future(part(self.clients))
        return self._draining

    def _on_peer_fault(self, address: Address, fault: PeerFault) -> None:
        if isinstance(fault, Refused) and REMOVED in str(fault):
            # It was away when that was decided, so its own log can't tell.
            self.node.was_removed(str(fault))
            return
        if (
            self.node.member is None
            and self.node.former is None
            and address in (seeds := self.node.seeds.addresses())
        ):
            self.turned_away.seeds = seeds
            reason = self.turned_away.judge(address, fault, self.loop.time())
            if reason is not None:
                self.on_refused(reason)

    def _on_caller_lost(self, source: str, fault: PeerFault) -> None:
        reason = self.guard.judge(source, fault)
        if reason is not None:
            self._end(reason)

    def _end(self, reason: OuroError) -> None:
        """End the run: the cluster has removed or refused this node."""
        if isinstance(reason, YetToHandOver):
            reason.has_left = self._is_leaving or self._draining is not None
        if not self.ended.done():
            self.ended.set_exception(reason)

    def _publish_contact(self) -> None:
        """Publish the contact file, through which local commands find the node by its data folder."""
        config, trust = self.config, self._trust
        if self.tls is None or not self.tls.is_required:
            trust = Trust()
        elif config.tls_clients != "certificate":
            trust = Trust(trust.ca)
        contact = Contact(
            own_address(config.listen),
            self.cql_port,
            self.admin_port,
            self.node.peers.me,
            Trust(*(path and str(expanded(path).absolute()) for path in trust)),
            security.secret_file(self.config),
        )
        if self._contact is not None:
            self._contact.close()
        try:
            self._contact = publish(config.data_path, contact)
        except OSError as error:
            log.warning("commands must name the admin port", port=self.admin_port, reason=str(error))

    def _for_jobs(self) -> dict[str, str]:
        """Return what a job needs to call this node's admin port: its address, and ``Credentials.key``."""
        host = own_address(self.config.listen)
        return {
            "admin": format_address(host, self.admin_port),
            "key": self.gate.key,
        }

    # The node's runtime

    def on_cluster_known(self, cluster_id: UUID) -> None:
        """Record the cluster's id before the node sends its first message. Raises as ``save_secret``."""
        if self._is_secret_new:
            self._is_secret_new = False
            security.save_secret(self.config, self.node, self._secret)
        self.transport.identity = replace(
            self.transport.identity, host_id=self.node.identity.host_id, cluster_id=cluster_id
        )

    def on_member(self) -> None:
        if not self._joined.done():
            self._joined.set_result(None)

    def on_refused(self, error: OuroError) -> None:
        if self._joined.done():
            self._end(error)
        else:
            self._joined.set_exception(error)

    def on_leaving(self) -> None:
        if self._readiness is not None:
            self._readiness.stop()
        if self._postgres is not None:
            self.loop.call_soon(self._postgres.retire)
        if self._extra_gateway is not None:
            self.loop.call_soon(self._extra_gateway.retire)
        self._drain_clients()

    def on_caught_up(self) -> None:
        (self.config.data_path / RESTORED).unlink(missing_ok=True)

    def audit(self, entry: Mapping[str, Any]) -> None:
        self._audit_file.write(entry)

    def monitoring_rows(self, table: Table) -> list[Row] | None:
        return self._monitoring.rows(table)

    def load_bytes(self) -> int:
        return self.store.size_bytes()

    def stored_keys(self, start: bytes, end: bytes, bounds: Ascending = ()) -> int:
        return self.store.count_stored(start, end, bounds)

    def work(self) -> tuple[int, int]:
        return time.thread_time_ns(), self.transport.bytes_out

    def client_infos(self) -> list[ClientInfo]:
        return client_infos(self.clients)

    def check_disk(self) -> None:
        usage = shutil.disk_usage(self.config.data_path)
        self.store.check_disk(usage.free, usage.total)
        room = max(usage.free - reserve_bytes(usage.total), 0) // self.config.processes
        self.node.range_logs.archives_bytes_max = room // limits.ARCHIVES_DISK_DIVISOR
        self.heap.follow(self.store.bulk.sorted_files.large_pieces, self.store.puts)
        if self.node.member is not None:
            self.member.change_indexes.free_bytes = usage.free
            vitals.tell(self.member, usage.free, resident_bytes())
            self._compiling.add_sample(time.monotonic(), time.thread_time())

    # The admin API

    def _status(self, readiness: Readiness, asked: Scope) -> dict[str, Any]:
        report = status_report(self.member, asked.keyspace)
        for member in report["members"]:
            member["replicas_behind"] = readiness.lag_reports.count_of(member["id"])
        if self._postgres is not None:
            report["postgres"] |= asdict(self._postgres.local())
        elif (
            self._extra_gateway is not None
            and (socket := self._extra_gateway.socket)
            and "postgres" in report
        ):
            report["postgres"]["connections"] = len(socket.connections)
        waits = self.member.reason_to_wait()
        older = list(self.member.foundation.peer_admission.too_old) if waits else []
        return {
            **report,
            "waits": waits,
            "older_nodes": older,
            "warnings": [
                *([f"node {self.node.peers.me} serves no clients: it {waits}"] if waits else []),
                *report["warnings"],
                *(text for item in self._warnings.attention() for text in item["texts"]),
                *readiness.lag_reports.warnings(),
                *security.tls_warnings(self.member, self.tls, self.transport),
                *security.exposure_warnings(self.config, self.tls),
                *security.login_warnings(self.config, self.member),
                *self.guard.warnings(),
            ],
            # Nodes of an older release seem to be down, and the remedy for that would be to start them.
            "attention": [] if older else self.overview.attention(),
            "healing": healing_report(self.member),
            "version": __version__,
            "cores": readiness.core_ids(),
            "page": self._page(),
            "data": str(self.config.data_path.resolve()),
            "clients": self.clients.connections,
            "read_only": self.store.read_only,
        }

    def _page(self) -> str:
        """Return the URL of the admin page."""
        scheme = "https" if self.tls is not None and self.tls.is_required else "http"
        return f"{scheme}://{self._admin_address()}/"

    def _admin_address(self) -> str:
        """Return the HOST:PORT at which other machines reach the admin port; the host is the one that clients use."""
        host = self.node.native[0]
        return format_address(host, self.admin_port)

    def _note_leaving(self) -> None:
        self._is_leaving = True


def _stored_format(path: Path) -> bytes | None:
    """Read a store's format without changing a file, as opening the store would.

    Returns None if there is no store, or if it can't be read without a recovery. ``Node`` checks the hold again.
    """
    with (
        suppress(OSError, StoreError),
        ReadOnlyStore(
            {name: file for name, file in files_in(path).items() if file.is_file()},
            f"the store in {path}",
            families=(NAMES[DATA], NAMES[METADATA]),
        ) as store,
    ):
        return dict(store.scan(METADATA, FORMAT_KEY, FORMAT_KEY + b"\x00")).get(FORMAT_KEY)
    return None
