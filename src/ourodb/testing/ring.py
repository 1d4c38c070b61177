"""A ring for tests, and its nodes: real processes that a test may kill, stop, pause and cut off from each other.

The nodes run with settings for tests: they gossip five times a second, so that a death is known within a second or
two, and don't wait for the disk.
"""

from __future__ import annotations

import itertools
import os
import shutil
import socket
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from ourodb.base.addresses import postgres_url
from ourodb.base.installer import how_to_install
from ourodb.base.trust import Trust
from ourodb.client.admin import AdminError, call
from ourodb.client.credentials import CA, Credentials
from ourodb.client.local import layout
from ourodb.client.local.agreement import disagreement, look
from ourodb.client.local.authority import NODE, make_authority
from ourodb.client.local.layout import NodePlan
from ourodb.client.local.process import clean_environment, staying_small
from ourodb.config import NO_SINGLE_SERVER
from ourodb.postgres.account import options_of_trial
from ourodb.testing.places import free_network, free_postgres_port, new_folder
from ourodb.testing.process import POLL_S, ServerProcess, start_node, until
from ourodb.testing.process import TIMEOUT_S as TIMEOUT_S
from ourodb.testing.process import RingError as RingError
from ourodb.testing.psql import run_psql

if TYPE_CHECKING:
    from cassandra.cluster import Session

OPTIONS: Final = (
    "--gossip-ms=200",
    "--durability=periodic",
    "--memtable-mb=8",
    "--cache-mb=8",
    "--faults=on",
)

SERVER_END_S: Final = 5
"""How long ``kill`` waits for the node's PostgreSQL server to end. A test may have paused its watchdog."""

USER: Final = ("ouro", "ouro")
"""Name and password of the superuser in a ring that requires a login."""


class RingNode(ServerProcess):
    """One node of a test ring.

    Attributes:
        number: its index in ``Ring.nodes``, from 0.
        address, port: where CQL clients connect.
        peer, admin: ADDRESS:PORT for other nodes, and of the admin API.
        data: its data folder.
        extra_options: more options of ``ouro serve`` for this node alone, used from its next start.
        extra_environment: more environment variables for this node alone, likewise.
    """

    def __init__(self, ring: Ring, number: int, plan: NodePlan) -> None:
        super().__init__(ring.folder / f"{plan.name}.log")
        self.number = number
        self.address = plan.address
        self.port = plan.cql_port
        self.peer = plan.peer
        self.admin = plan.admin
        self.data = ring.folder / plan.name
        self.plan = plan
        self.extra_options: Sequence[str] = ()
        self.extra_environment: Mapping[str, str] = {}
        self._ring = ring

    def __repr__(self) -> str:
        return f"<node {self.number} at {self.address}:{self.port}>"

    def start(self) -> None:
        """Start it, if it doesn't run; returns when it serves clients.

        Raises:
            RingError: it ended instead.
        """
        self.launch()
        self.wait_until_ready()

    def launch(self) -> None:
        """Start it, if it doesn't run, without waiting for it."""
        if self.is_running:
            return
        plan = self._ring.plan
        arguments = [
            "serve",
            *plan.options,
            *self.extra_options,
            *plan.arguments(self._ring.folder, self.plan),
        ]
        environment = staying_small({**clean_environment(os.environ), **self.extra_environment})
        self._launch(lambda: start_node(arguments, self.log_path, environment))

    def kill(self) -> None:
        """Send SIGKILL, as in a crash, and wait until the process and its PostgreSQL server are gone."""
        was_running = self.is_running
        super().kill()
        if was_running and self._ring.postgres_port:
            # A client that reaches the dying server would fail, where it would otherwise try the next host.
            with suppress(RingError):
                until(self._refuses_postgres, seconds=SERVER_END_S, pause_s=0.005)

    def _refuses_postgres(self) -> bool:
        with socket.socket() as probe:
            probe.settimeout(1)
            return probe.connect_ex((self.address, self._ring.postgres_port)) != 0

    def status(self, path: str = "/status", body: dict[str, Any] | None = None) -> dict[str, Any]:
        """Send a request to its admin API, and return the response.

        Raises:
            RingError: it doesn't respond.
        """
        try:
            return call(self.admin, path, body, timeout_s=TIMEOUT_S, who=self._ring.operator)
        except AdminError as error:
            raise RingError(f"{self}: {error}\n{self.last_words()}") from error

    @property
    def postgres_pid(self) -> int | None:
        """The process id of its PostgreSQL's postmaster; None unless it has one that serves."""
        pid: int | None = self.status().get("postgres", {}).get("pid")
        return pid

    def cut_off_from(self, others: Iterable[RingNode]) -> None:
        """Block all traffic between this node and these; earlier cuts to other nodes are healed."""
        self.status("/faults", {"cut": [other.peer for other in others if other is not self]})


class Ring:
    """A cluster of test nodes.

    Attributes:
        nodes: in the order in which they were started.
        folder: their data and logs; removed when the ring is closed.
        operator: the credentials for their admin ports.
        is_secure: they use TLS.
        user: the superuser's name and password; None if the nodes require no login.
        postgres_port: the same on all nodes; 0 in a ring without PostgreSQL.
    """

    def __init__(
        self,
        nodes: int = 3,
        *,
        dcs: int = 1,
        racks: int = 1,
        options: Sequence[str] = (),
        tls: bool = False,
        login: bool = False,
        postgres: bool = False,
        postgres_servers: str = "",
    ) -> None:
        """Choose addresses and a folder for the ring; nothing runs yet. Arguments are as for ``cluster``.

        Raises:
            LayoutError, NoPlaceError: the layout is invalid, or no addresses are free.
        """
        if postgres_servers == "one":
            raise layout.LayoutError(f'postgres_servers="one": {NO_SINGLE_SERVER}; drop the option')
        if postgres_servers not in ("", "all"):
            raise layout.LayoutError(f'postgres_servers can only be "all", not {postgres_servers!r}')
        postgres = postgres or bool(postgres_servers)
        address, ports = free_network(nodes)
        self.folder = new_folder()
        if tls:
            options = [*options, f"--tls-cert={self.folder / NODE}", f"--tls-ca={self.folder / CA}"]
        if login:
            options = [*options, "--auth=password"]
        self.plan = layout.spread(
            nodes, dcs=dcs, racks=racks, first_address=address, ports=ports, options=(*OPTIONS, *options)
        )
        self.nodes = [RingNode(self, number, plan) for number, plan in enumerate(self.plan.nodes)]
        self.postgres_port = free_postgres_port(self.contact_points) if postgres else 0
        if postgres:
            more = [
                f"--postgres={self.postgres_port}",
                *([f"--postgres-password={USER[1]}", *options_of_trial()] if login else []),
            ]
            self.plan = replace(self.plan, options=(*more, *self.plan.options))
        self._postgres_programs = Path()
        self._database_numbers = itertools.count(1)
        self.is_secure = tls
        self.user = USER if login else None
        self.operator = Credentials("", "", str(self.folder), Trust())
        self._clusters: list[Any] = []
        self._session: Session | None = None

    @property
    def contact_points(self) -> list[str]:
        """The addresses of all nodes, for drivers."""
        return [node.address for node in self.nodes]

    @property
    def port(self) -> int:
        """The CQL port, which is the same on all nodes."""
        return self.nodes[0].port

    def start(self) -> None:
        """Start all nodes that don't run; returns when all of them see each other.

        Raises:
            RingError: one ended.
        """
        layout.make_secret(self.folder)
        if self.is_secure:
            make_authority(self.folder, self.contact_points)
        for node in self.nodes:
            node.launch()
        for node in self.nodes:
            node.wait_until_ready()
        self.wait_until_all_up()
        self.plan = self.plan.formed()
        if self.user is not None:
            name, password = self.user
            self.nodes[0].status("/user", {"name": name, "password": password})
        if self.postgres_port:
            self.wait_for_postgres()

    def wait_until_all_up(self) -> None:
        """Wait until every node sees every other UP, and all have applied the same changes of schema and members.

        Raises:
            RingError: a node doesn't run, or it takes too long.
        """
        if len(self.nodes) == 1:
            self.nodes[0].wait_until_ready()
            return
        missing: Mapping[str, str] = {}

        def all_agree() -> bool:
            nonlocal missing
            for node in self.nodes:
                node.check_alive()
            missing = disagreement(self.plan.nodes, look(self.plan.nodes, self.operator))
            return not missing

        until(
            all_agree, lambda: "; ".join(f"{name} {text}" for name, text in missing.items()), pause_s=POLL_S
        )

    def add(self, count: int = 1) -> list[RingNode]:
        """Start more nodes, together; returns when they serve clients, each with its part of the rows.

        Raises:
            RingError: one ended, or the rows aren't there in time.
        """
        known = len(self.nodes)
        self.plan = self.plan.grown(count)
        added = [RingNode(self, known + number, plan) for number, plan in enumerate(self.plan.nodes[known:])]
        self.nodes += added
        for node in added:
            node.launch()
        for node in added:
            node.wait_until_ready()
        self.wait_until_all_up()
        self.wait_until_moved()
        return added

    def wait_until_moved(self) -> None:
        """Wait until no move is running, and every node has tokens.

        Raises:
            RingError: it takes too long.
        """

        def status() -> dict[str, Any]:
            return next(node for node in self.nodes if node.is_running).status()

        def is_at_rest() -> bool:
            report = status()
            return report["move"] is None and all(one["tokens"] for one in report["members"])

        until(is_at_rest, lambda: f"rows are still on the move: {status()['move']}", pause_s=POLL_S)

    def split(self, *sides: Sequence[int]) -> None:
        """Cut the ring in parts between which nothing passes: ``ring.split([0, 1], [2])``.

        Nodes that are on no side see all the others. Connections of clients are left alone.
        """
        for side in sides:
            others = [self.nodes[number] for other in sides if other is not side for number in other]
            for number in side:
                self.nodes[number].cut_off_from(others)

    def heal(self) -> None:
        """Undo all network partitions."""
        for node in self.nodes:
            if node.is_running:
                node.cut_off_from(())

    def make_whole(self) -> None:
        """Undo whatever a test has done to the nodes, and wait until all of them see each other again.

        Nodes that have left the cluster join it afresh.
        """
        for node in self.nodes:
            node.resume()
            node.launch()
        has_come_back = False
        while True:
            try:
                for node in self.nodes:
                    node.wait_until_ready()
                self.heal()
                self.wait_until_all_up()
                break
            except RingError:
                # Some find out only from the others that they have left.
                left = [node for node in self.nodes if node.has_left]
                if not left:
                    raise
                has_come_back = True
                for node in left:
                    shutil.rmtree(node.data)
                    node.launch()
        if has_come_back:
            self.wait_until_moved()
        if self.postgres_port:
            self.wait_for_postgres()

    def postgres_url(self, database: str = "postgres", *, node: int | None = None) -> str:
        """The superuser's URL for libpq. It picks the server of any node, or only that of ``node``."""
        nodes = self.nodes if node is None else [self.nodes[node]]
        login = "postgres" if self.user is None else f"postgres:{self.user[1]}"
        tls = {"sslmode": "verify-full", "sslrootcert": str(self.folder / CA)} if self.is_secure else {}
        if self.is_secure and (trust := self.operator.trust).cert:
            tls |= {"sslcert": trust.cert, "sslkey": trust.key or trust.cert}
        balance = {"load_balance_hosts": "random"} if len(nodes) > 1 else {}
        hosts = [f"{one.address}:{self.postgres_port}" for one in nodes]
        return postgres_url(hosts, database, login, **tls, **balance)

    def wait_for_postgres(self) -> RingNode:
        """Wait until the PostgreSQL servers of all running nodes take logins, and return the first of these nodes.

        Raises:
            RingError: no node can start one, or it takes too long.
        """
        if not self.postgres_port:
            raise RingError("this ring has no PostgreSQL: start it with cluster(postgres=True)")

        def failure() -> str:
            return "\n".join(
                ["PostgreSQL doesn't serve", *(f"{one}:\n{one.last_words()}" for one in self.nodes)]
            )

        def serving() -> RingNode | None:
            awake = [node for node in self.nodes if node.is_running and not node.is_paused]
            reports = {node: node.status().get("postgres", {}) for node in awake}
            reports = {
                node: report for node, report in reports.items() if "--postgres=0" not in node.extra_options
            }
            for node, report in reports.items():
                if report and len(node.status("/servers")["serving"]) < len(reports):
                    break
                if report.get("pid"):
                    self._postgres_programs = Path(report["programs"])
                    with suppress(RingError):
                        self.psql("SELECT 1", url=self.postgres_url(node=node.number))
                        return node
            if all(report.get("failed_starts", 0) > 1 for report in reports.values()):
                raise RingError(failure())
            return None

        node: RingNode = until(serving, failure, pause_s=0.1, pause_s_max=0.5)
        return node

    def psql(self, *statements: str, url: str = "") -> str:
        """Run statements in the database ``postgres``, or at a URL. Returns and raises as ``run_psql``."""
        return run_psql(self._postgres_programs, url or self.postgres_url(), statements)

    @contextmanager
    def postgres_database(self) -> Iterator[str]:
        """Yield the URL of a fresh database. Afterwards make the ring whole, and drop the database."""
        name = f"test_{next(self._database_numbers)}"
        self.psql(f"CREATE DATABASE {name}")
        try:
            yield self.postgres_url(name)
        finally:
            self.make_whole()
            self.psql(f"DROP DATABASE IF EXISTS {name} WITH (FORCE)")

    def connect(self, keyspace: str | None = None, *, node: int | None = None, **options: Any) -> Session:
        """A session of cassandra-driver (or of another that is called ``cassandra``); closed with the ring.

        It works at QUORUM unless told otherwise, so that a test reads what it has written.

        Args:
            node: talk to this one only.
            options: for the driver's ``Cluster``.
        Raises:
            RingError: no driver is installed.
        """
        try:
            from cassandra import ConsistencyLevel
            from cassandra.auth import PlainTextAuthProvider
            from cassandra.cluster import EXEC_PROFILE_DEFAULT, Cluster, ExecutionProfile
            from cassandra.policies import (
                ConstantReconnectionPolicy,
                RoundRobinPolicy,
                TokenAwarePolicy,
                WhiteListRoundRobinPolicy,
            )
        except ImportError as error:
            raise RingError(
                f"Ring.connect needs the package cassandra-driver: {how_to_install('driver')}"
            ) from error
        if node is None:
            points, policy = self.contact_points, TokenAwarePolicy(RoundRobinPolicy())
        else:
            points = [self.nodes[node].address]
            policy = WhiteListRoundRobinPolicy(points)
        profile = ExecutionProfile(
            load_balancing_policy=policy,
            consistency_level=ConsistencyLevel.QUORUM,
            request_timeout=TIMEOUT_S,
        )
        settings: dict[str, Any] = {
            "protocol_version": 4,
            "execution_profiles": {EXEC_PROFILE_DEFAULT: profile},
            "reconnection_policy": ConstantReconnectionPolicy(0.2, None),
            "connect_timeout": TIMEOUT_S,
            # So that the driver finds out soon that a node is paused; nothing else tells it.
            "idle_heartbeat_interval": 2,
            "idle_heartbeat_timeout": 10,
        }
        if self.is_secure:
            settings["ssl_context"] = self.operator.trust.context()
        if self.user is not None:
            settings["auth_provider"] = PlainTextAuthProvider(*self.user)
        driver = Cluster(points, port=self.port, **{**settings, **options})
        self._clusters.append(driver)
        return driver.connect(keyspace)

    @property
    def session(self) -> Session:
        """A session that is opened when it is first asked for, and then stays."""
        if self._session is None:
            self._session = self.connect()
        return self._session

    def close(self) -> None:
        """Close the sessions, kill the nodes, and remove the folder."""
        drivers, self._clusters, self._session = self._clusters, [], None
        try:
            for driver in drivers:
                driver.shutdown()
        finally:
            for node in self.nodes:
                node.kill()
            shutil.rmtree(self.folder, ignore_errors=True)
