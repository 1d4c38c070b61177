"""TLS on every port: who has the right certificate is served, nobody else is; and a running ring gets it node by node.

If this fails, passwords and rows can be read on the way, or a ring falls apart when TLS is turned on.
"""

from __future__ import annotations

import asyncio
import gc
import socket
import ssl
import threading
import time
import weakref
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from tests.cli import ouro, refused, said
from tests.harness.keyspaces import keyspace_cql

from ourodb.base.trust import Trust
from ourodb.client.connection import Client, ClientError
from ourodb.client.credentials import CA
from ourodb.client.local.authority import NODE, make_authority
from ourodb.server.net.tls import Tls, serve
from ourodb.testing import cluster
from ourodb.testing.ring import Ring

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def secure() -> Iterator[Ring]:
    with cluster(nodes=3, tls=True, login=True) as ring:
        session = ring.session
        session.execute(keyspace_cql("ks", 3))
        session.execute("CREATE TABLE ks.t (k int PRIMARY KEY, v int)")
        for key in range(20):
            session.execute(f"INSERT INTO ks.t (k, v) VALUES ({key}, {key})")
        yield ring


def test_drivers_joins_and_commands_speak_it(secure: Ring, tmp_path: Path) -> None:
    text = "SELECT count(*) AS n FROM ks.t a JOIN ks.t b ON b.k = a.v"
    assert secure.session.execute(text).one().n == 20
    clients = secure.session.execute("SELECT port, ssl_enabled, ssl_protocol FROM system_views.clients")
    # The node's own process that joins rows comes by no port.
    assert {tuple(row)[1:] for row in clients if row.port} == {(True, "TLSv1.3")}
    node = secure.nodes[0]
    ca = f"--tls-ca={secure.folder / CA}"
    who = ("--user=ouro", "--password=ouro", ca)
    assert "3 up" in said(ouro(*who, "status", f"--admin={node.admin}", cwd=tmp_path))
    cql = f"{node.address}:{node.port}"
    assert "20" in said(ouro(*who, "shell", cql, "-e", "SELECT count(*) FROM ks.t", cwd=tmp_path))
    bench = ("bench", f"--hosts={cql}", "--keys=100", "--operations=500", "--warm-up=0", "--json=-")
    assert '"errors": {}' in said(ouro(*who, *bench, cwd=tmp_path))
    assert "speaks TLS" in refused(ouro("status", f"--admin={node.admin}", cwd=tmp_path))


@pytest.mark.smoke
@pytest.mark.parametrize("port", ["port", "peer", "admin"])
def test_nothing_is_told_without_it(secure: Ring, port: str) -> None:
    """Nor to somebody who trusts another authority, whom a peer's port trusts as little."""
    node = secure.nodes[0]
    place = (node.address, node.port if port == "port" else int(getattr(node, port).rpartition(":")[2]))
    greetings = {
        "port": b"\x05\x00\x00\x00\x05\x00\x00\x00\x00",
        "peer": b"OURO\x00\x01\x00\x00",
        "admin": b"GET /status HTTP/1.1\r\nHost: localhost\r\n\r\n",
    }
    with socket.create_connection(place, 10) as connection:
        connection.sendall(greetings[port])
        try:
            answer = connection.recv(4096)
        except ConnectionResetError:
            answer = b""
    # An alert of TLS at most; the admin port hears probes without it.
    assert answer.startswith(b"HTTP/1.1 403 ") if port == "admin" else answer[:1] in (b"", b"\x15")


@pytest.mark.gate
def test_whoever_another_authority_has_signed_is_no_node(secure: Ring, tmp_path: Path) -> None:
    make_authority(tmp_path, ["127.0.0.1"])
    node = secure.nodes[0]
    with pytest.raises(ClientError, match="no TLS with"):
        Client((node.address, node.port), trust=Trust(str(tmp_path / CA)))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.load_cert_chain(tmp_path / NODE)
    host, _, port = node.peer.rpartition(":")
    with (
        socket.create_connection((host, int(port)), 10) as plain,
        pytest.raises(OSError),
        context.wrap_socket(plain) as connection,
    ):
        connection.sendall(b"OURO\x00\x01\x00\x00")
        answer = connection.recv(4096)
        raise (AssertionError if answer else ConnectionResetError)(answer)


async def test_who_leaves_leaves_nothing_for_the_garbage_collector(tmp_path: Path) -> None:
    make_authority(tmp_path, ["127.0.0.1"])
    tls = Tls(tmp_path / NODE, tmp_path / NODE, None, is_required=True, asks_clients=False)
    seen: list[weakref.ref[Greeter]] = []

    class Greeter(asyncio.Protocol):
        """Refers to its connection, as all protocols do."""

        def connection_made(self, transport: asyncio.BaseTransport) -> None:
            self.transport = transport
            seen.append(weakref.ref(self))

        def data_received(self, data: bytes) -> None:
            self.transport.write(data.upper())  # type: ignore[attr-defined]

    def greet(port: int) -> bytes:
        context = Trust(str(tmp_path / CA)).context()
        assert context is not None
        with (
            socket.create_connection(("127.0.0.1", port), 10) as plain,
            context.wrap_socket(plain) as connection,
        ):
            connection.sendall(b"hello")
            return connection.recv(10)

    listening = socket.create_server(("127.0.0.1", 0))
    server = await serve(asyncio.get_running_loop(), Greeter, listening, tls)
    gc.disable()
    try:
        assert await asyncio.to_thread(greet, listening.getsockname()[1]) == b"HELLO"
        until = time.monotonic() + 10
        while seen[0]() is not None:
            assert time.monotonic() < until
            await asyncio.sleep(0.01)
    finally:
        gc.enable()
        server.close()


def test_a_running_ring_gets_tls_and_login_node_by_node(tmp_path: Path) -> None:
    """First both are served, then TLS alone; clients that know both go on all the while."""
    make_authority(tmp_path, [])
    tls = [f"--tls-cert={tmp_path / NODE}", f"--tls-ca={tmp_path / CA}"]
    with cluster(nodes=3) as ring:
        plain = ring.connect()
        plain.execute(keyspace_cql("ks", 3))
        plain.execute("CREATE TABLE ks.t (k int PRIMARY KEY, v int)")
        written, failures, is_over = 0, list[Exception](), False

        def write(session: Any) -> None:
            nonlocal written
            while not is_over:
                try:
                    session.execute("INSERT INTO ks.t (k, v) VALUES (%s, 1)", (written,))
                    written += 1
                except Exception as error:
                    failures.append(error)

        def restart(*options: str) -> None:
            for node in ring.nodes:
                node.stop()
                node.extra_options = options
                node.start()
                ring.wait_until_all_up()

        thread = threading.Thread(target=write, args=(plain,))
        thread.start()
        try:
            restart(*tls, "--tls=optional", "--auth=optional")
        finally:
            is_over = True
            thread.join()
        assert not failures
        assert written > 20
        plain.execute("CREATE ROLE ouro WITH PASSWORD = 'ouro' AND LOGIN = true")
        plain.execute("GRANT SELECT, MODIFY ON ks.t TO ouro")
        plain.cluster.shutdown()
        ring.operator.named = Trust(str(tmp_path / CA))
        from cassandra.auth import PlainTextAuthProvider

        secure = ring.connect(
            ssl_context=ring.operator.trust.context(), auth_provider=PlainTextAuthProvider("ouro", "ouro")
        )
        before, is_over = written, False
        thread = threading.Thread(target=write, args=(secure,))
        thread.start()
        try:
            restart(*tls, "--auth=password")
        finally:
            is_over = True
            thread.join()
        assert not failures
        assert written > before + 20
        assert secure.execute("SELECT count(*) AS n FROM ks.t").one().n == written
