"""A cluster behind the shipped HAProxy, watched by a real Prometheus with the shipped alerts.

If this fails, clients fail while nobody is called, ``ouro status`` doesn't say why, or a restart wakes somebody up.
Every duration in the rules is a twentieth of the shipped one. The cluster and the balancer keep their own times.
"""

from __future__ import annotations

import csv
import os
import re
import shutil
import signal
import socket
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import Any

import psycopg2
import pytest
from tests.backup.commands import ouro_here
from tests.durability.small_disk import SmallDisk
from tests.harness.guard import GUARD
from tests.harness.nodes import free_port
from tests.harness.ring import eventually
from tests.postgres.rings import parent_of, shared_programs
from tests.postgres.tables.sessions import outcome, run
from tests.server.admin.prometheus import ALERTS, Prometheus, need_prometheus, queries_of_dashboard

from ourodb.base.secret import replace_file
from ourodb.client.credentials import CA, Credentials, current
from ourodb.client.local.authority import NODE, OF_CLIENTS, OF_NODES, issue, new_authority
from ourodb.testing.process import until
from ourodb.testing.ring import Ring, RingNode

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

HAPROXY = Path(__file__).parents[2] / "deploy" / "haproxy.cfg"
SPEED_UP = 20
UNITS = {"m": 60, "h": 3_600, "d": 86_400}
PATIENCE_S = 180
SETTINGS = "max_connections=13 ourodb.hba='hostssl all shop all cert\nhostssl all all all trust'"
"""Three connections are reserved for superusers."""


class Site:
    """Three machines with TLS, their balancer, and their Prometheus. The last machine has a certificate of its own."""

    def __init__(self, stack: ExitStack) -> None:
        self._stack = stack
        options = [f"--postgres-bin={shared_programs()}", f"--postgres-settings={SETTINGS}"]
        self.ring = ring = stack.enter_context(closing(Ring(3, tls=True, postgres=True, options=options)))
        # PostgreSQL's user can't reach pytest's folders.
        self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="ouro-")))
        self.folder.chmod(0o755)
        self.temporary = SmallDisk(self.folder / "tmp", 512)
        stack.callback(self.temporary.unmount)
        self._authority = new_authority("Shop authority")
        replace_file(ring.folder / CA, self._authority.public)
        self.issue(NODE, 365)
        self.issue("last.pem", 365)
        ring.nodes[2].extra_options = [f"--tls-cert={ring.folder / 'last.pem'}"]
        ring.start()
        self._start_balancer()
        targets = [node.admin for node in ring.nodes]
        self.prometheus = stack.enter_context(
            Prometheus(self.folder / "prometheus", targets, _faster(ALERTS.read_text()), ring.folder / CA)
        )
        eventually(lambda: len(self.prometheus.scrapes()) == 3, "all nodes are scraped", PATIENCE_S)

    def _start_balancer(self) -> None:
        self._port, text = free_port(), HAPROXY.read_text()
        text = text[text.index("listen postgres") :].replace(" resolvers docker", "")
        text = text.replace("bind :5432", f"bind 127.0.0.1:{self._port}")
        text = text.replace("port 7070", f"port {self.ring.nodes[0].admin.rpartition(':')[2]}")
        for node in self.ring.nodes:
            text = text.replace(f"ouro-{node.number}:5432", f"{node.address}:{self.ring.postgres_port}")
        path = self.folder / "haproxy.cfg"
        path.write_text(f"global\n    maxconn 100\n    stats socket {self.folder}/stats\n{text}")
        process = self._stack.enter_context(subprocess.Popen(["haproxy", "-db", "-f", path]))
        GUARD.process(process.pid)
        self._stack.callback(process.kill)
        eventually((self.folder / "stats").exists, "the balancer runs")

    def issue(self, file: str, days: Any, client: str = "") -> str:
        hosts = [] if client else ["127.0.0.1", *self.ring.contact_points]
        signed = issue(self._authority, client or "node", hosts, OF_CLIENTS if client else OF_NODES, days)
        replace_file(self.ring.folder / file, signed.public + signed.secret)
        return str(self.ring.folder / file)

    def connect(self, node: RingNode | None = None, **more: str) -> Any:
        """Log in at a node, or through the balancer."""
        host, port = ("127.0.0.1", self._port) if node is None else (node.address, self.ring.postgres_port)
        usual = {
            "user": "app",
            "dbname": "postgres",
            "sslmode": "verify-full",
            "sslrootcert": self.ring.folder / CA,
        }
        connection = psycopg2.connect(host=host, port=port, connect_timeout=PATIENCE_S, **usual | more)
        connection.autocommit = True
        return connection

    def session_on(self, node: RingNode) -> Any:
        """Log in through the balancer until it chooses this node."""
        with ExitStack() as others:
            while server_of(session := self.connect()) != node.address:
                others.callback(session.close)
        return session

    def balancer_sees(self, *states: str) -> None:
        def seen() -> tuple[str, ...]:
            with socket.socket(socket.AF_UNIX) as stats:
                stats.connect(str(self.folder / "stats"))
                stats.sendall(b"show stat\n")
                with stats.makefile() as text:
                    return tuple(row["status"] for row in csv.DictReader(text) if row["svname"][:4] == "ouro")

        eventually(lambda: seen() == states, f"the balancer sees {states}", PATIENCE_S)

    def id_of(self, node: RingNode) -> int:
        members = self.ring.nodes[0].status()["members"]
        return int(next(one["id"] for one in members if one["address"] == node.peer))

    def ouro(self, *words: str, at: int = 0) -> str:
        done = ouro_here(*words, f"--data={self.ring.nodes[at].data}")
        return " ".join((done.stdout + done.stderr).split())

    def status_says(self, pattern: str, at: int = 0) -> None:
        def said() -> str:
            return self.ouro("status", at=at)

        until(
            lambda: re.search(pattern, said()),
            lambda: f"{pattern} isn't in: {said()}",
            PATIENCE_S,
            pause_s=0.5,
        )

    def fires(self, alert: str, **labels: str) -> None:
        wanted = (labels | {"alertname": alert}).items()
        eventually(lambda: any(wanted <= one.items() for one in self.prometheus.firing()), alert, PATIENCE_S)


def _faster(rules: str) -> str:
    def scaled(found: re.Match[str]) -> str:
        return f"{found[1]}{int(found[2]) * UNITS[found[3]] // SPEED_UP}s"

    return re.sub(r"(for: |\[)(\d+)([mhd])\b", scaled, rules)


def server_of(session: Any) -> str:
    return str(run(session, "SELECT host(inet_server_addr())")[0][0])


def refusal(connect: Callable[[], Any]) -> str:
    with pytest.raises(psycopg2.OperationalError) as refused:
        connect()
    return str(refused.value)


@contextmanager
def repeating(*actions: Callable[[], object], pause_s: float) -> Iterator[None]:
    """Repeat each action on a thread of its own during the block, and then raise what it has raised."""
    is_over = threading.Event()

    def repeat(action: Callable[[], object]) -> None:
        while not is_over.wait(pause_s):
            action()

    with ThreadPoolExecutor(len(actions)) as pool:
        repeated = [pool.submit(repeat, action) for action in actions]
        try:
            yield
        finally:
            is_over.set()
    for one in repeated:
        one.result()


@contextmanager
def frozen(node: RingNode) -> Iterator[None]:
    """Stop all processes of a machine, whose kernel goes on."""
    # A forked watchdog doesn't descend from its node.
    pids = [node.pid, parent_of(node.postgres_pid)]
    for pid in pids:
        with suppress(OSError):
            os.kill(pid, signal.SIGSTOP)
            for children in Path(f"/proc/{pid}/task").glob("*/children"):
                pids += map(int, children.read_text().split())
    try:
        yield
    finally:
        for pid in pids:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGCONT)


def test_a_restart_is_quiet_and_each_fault_is_loud(monkeypatch: pytest.MonkeyPatch) -> None:
    need_prometheus()
    if os.geteuid() or not shutil.which("haproxy"):
        pytest.skip("it takes root, and the package haproxy")
    for name, value in vars(Credentials()).items():
        monkeypatch.setattr(current, name, value)
    with ExitStack() as stack:
        site = Site(stack)
        site.ring.psql(
            "CREATE ROLE app LOGIN; CREATE ROLE shop LOGIN; CREATE TABLE t (n int); GRANT ALL ON t TO app"
        )
        restart_in_turn(site, monkeypatch)
        lose_the_share(site)
        fill_the_temporary_disk(site)
        fail_clients(site)
        site.fires("OuroPostgresServerDown", member=str(site.id_of(site.ring.nodes[1])))
        site.fires("OuroPostgresTempDiskFillsUp", instance=site.ring.nodes[1].admin)
        site.temporary.leave_free(512 << 10)
        site.ouro("handover", str(site.id_of(site.ring.nodes[1])))
        expire_certificates(site)
        site.status_says(
            r"! the scheduled backup has failed.*lacks the last backup.*mount it.*Only to begin anew"
        )
        site.fires("OuroBackupsFail")
        assert "lacks the last backup" in site.ouro("backup", str(site.folder / "backups"))
        assert not list(site.folder.glob("backups/backups/*"))
        cut_a_machine_off(site)
        freeze_a_machine(site)


def restart_in_turn(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    """Afterwards the second machine has the small temporary disk."""

    def write() -> None:
        # A stopping server may end a login that it has accepted, as it ends its sessions. It must refuse none.
        try:
            with closing(site.connect()) as session:
                outcome(session, "INSERT INTO t VALUES (1)")
        except psycopg2.OperationalError as error:
            if "the database system is" in str(error):
                raise

    def come_back(session: Any) -> str:
        with closing(session), pytest.raises(psycopg2.OperationalError):
            run(session, "SELECT pg_sleep(600)")
        with closing(site.connect()) as again:
            return server_of(again)

    # Prometheus has missed all nodes at its own start.
    eventually(lambda: not site.prometheus.query('ALERTS{severity="critical"}'), "all is quiet", PATIENCE_S)
    began_s = time.time()
    with repeating(write, pause_s=0.2), ThreadPoolExecutor(3) as pool:
        for node in site.ring.nodes:
            site.balancer_sees("UP", "UP", "UP")
            assert "It is safe" in site.ouro("ok-to-stop", "--wait", at=node.number)
            returns = [pool.submit(come_back, site.session_on(node)) for _ in range(2)]
            assert node.stop() == 0
            assert node.address not in [one.result() for one in returns]
            with monkeypatch.context() as patch:
                if node.number == 1:
                    patch.setenv("TMPDIR", str(site.temporary.path))
                node.start()
            site.ring.wait_for_postgres()
        site.balancer_sees("UP", "UP", "UP")
        site.prometheus.wait_for_scrapes(2 * UNITS["m"] // SPEED_UP)
    critical = 'ALERTS{severity="critical", alertstate="firing"}'
    assert site.prometheus.query(f"max_over_time({critical}[{int(time.time() - began_s)}s])") == []
    assert site.ring.psql("SELECT count(*) > 0 FROM t").strip() == "t"


def lose_the_share(site: Site) -> None:
    target = site.folder / "backups"
    site.ouro("backup", f"file://{target}", "--every=20s")
    site.status_says("The last backup is")
    target.rename(site.folder / "share")
    target.mkdir()


def fill_the_temporary_disk(site: Site) -> None:
    node = site.ring.nodes[1]
    # An empty tmpfs would get the size 0, which means no limit.
    (site.temporary.path / "another program's").write_bytes(bytes(4096))
    # The old server's files leave room for the next, so the disk keeps shrinking.
    with repeating(lambda: site.temporary.leave_free(0), pause_s=0.02):
        os.kill(node.postgres_pid, signal.SIGKILL)
        site.status_says(
            f"node {site.id_of(node)} couldn't start PostgreSQL: the disk of {site.temporary.path} is full"
        )
    # In that state the balancer sends no logins, and ends no sessions.
    site.balancer_sees("UP", "NOLB", "UP")


def fail_clients(site: Site) -> None:
    """On the last machine, while the status comes from the first."""
    node = site.ring.nodes[2]
    stranger = site.folder / "stranger.pem"
    stranger.write_bytes(new_authority("Another authority").public)
    with ExitStack() as sessions:
        session, *_ = [sessions.enter_context(closing(site.connect(node))) for _ in range(10)]
        site.status_says(f"node {site.id_of(node)}: PostgreSQL is nearly full: 10 of its 10 connections")
        assert "remaining connection slots" in refusal(lambda: site.connect(node))
        refused = 'ouro_postgres_logins_refused_total{cause="connections"} > 0'
        (counted,) = eventually(lambda: site.prometheus.query(refused), "the refusal is counted", PATIENCE_S)
        assert (counted["metric"]["instance"], counted["value"][1]) == (node.admin, "1")
        with repeating(
            lambda: refusal(lambda: site.connect(node)),
            lambda: refusal(lambda: site.connect(node, sslrootcert=str(stranger))),
            lambda: outcome(session, "DO $$BEGIN RAISE USING ERRCODE = 'XX001'; END$$"),
            pause_s=0.4,
        ):
            for alert in ("OuroPostgresFull", "OuroPostgresNearlyFull", "OuroPostgresStatementsFail"):
                site.fires(alert, instance=node.admin)
            site.fires("OuroPostgresLoginsFail", instance=node.admin, cause="tls")
            site.status_says("too many connections; 10 of its 10 .*max_connections")
            site.status_says("their TLS handshakes fail")
            site.status_says("statements have failed in the last minute, for an internal error")


def expire_certificates(site: Site) -> None:
    node = site.ring.nodes[2]
    own = site.issue("shop.pem", 2, client="shop")
    site.connect(node, user="shop", sslcert=own, sslkey=own).close()
    site.issue("last.pem", 29)
    site.status_says(f"node {site.id_of(node)}: the certificate in --tls-cert expires on")
    site.status_says("the certificate of the client 'shop' expires on")
    site.fires("OuroCertificateExpiring", instance=node.admin, owner="client")
    site.fires("OuroCertificateExpiresSoon", instance=node.admin, owner="node")
    for title, query in queries_of_dashboard():
        assert "certificate" not in title or site.prometheus.query(query), title

    site.issue("last.pem", 10 / UNITS["d"])
    site.status_says("no node answers .*certificate has expired.*renew", at=2)
    assert "certificate verify failed" in refusal(lambda: site.connect(node))
    site.status_says(f"node {site.id_of(node)}: the certificate in --tls-cert has expired")
    site.fires("OuroCertificateExpiring", instance=node.admin, owner="node")
    site.issue("last.pem", 365)
    eventually(lambda: "--tls-cert" not in str(site.ring.nodes[0].status()["warnings"]), "it is renewed")


def cut_a_machine_off(site: Site) -> None:
    site.balancer_sees("UP", "UP", "UP")
    site.ring.split([0, 1], [2])
    site.balancer_sees("UP", "UP", "NOLB")
    site.ring.heal()


def freeze_a_machine(site: Site) -> None:
    node = site.ring.nodes[2]
    site.balancer_sees("UP", "UP", "UP")
    with closing(site.session_on(node)) as session, frozen(node), ExitStack() as sessions:
        with pytest.raises(psycopg2.OperationalError):
            run(session, "SELECT 1")
        servers = {server_of(sessions.enter_context(closing(site.connect()))) for _ in range(4)}
        assert servers == set(site.ring.contact_points[:2])
        site.fires("OuroNodeDown", address=node.peer)
        site.status_says(f"! node {site.id_of(node)} .*down")
