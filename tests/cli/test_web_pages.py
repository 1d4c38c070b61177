"""Web pages that somebody visits on the machine of a node: a browser sends what they like to any port there.

If this fails, a page of anybody can read what a node has, or have it give up its members; or else a tool that people
use is taken for such a page.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Iterator, Mapping
from typing import Any

import pytest

from ourodb.backup.clients import upload_client
from ourodb.client.admin import call
from ourodb.client.credentials import current
from ourodb.config import load
from ourodb.errors import ConfigurationProblem
from ourodb.server.admin.routes import PAGE
from ourodb.server.net.admin import AdminServer, Kind, Route
from ourodb.server.net.gate import NOTHING, Admitted, Needs, Refusal

pytestmark = pytest.mark.slow

NAMES = ("db1.example.com", "Bücher.example", "ouro_1")
ANSWERED = 200
REFUSED = 403


class Port:
    """The admin port of a node that counts what it was told to do."""

    def __init__(self) -> None:
        self.done = 0
        self.server = AdminServer(NAMES)
        self.port = self.server.take_port("127.0.0.1", 0)

    def do(self, body: Mapping[str, Any]) -> dict[str, Any]:
        self.done += 1
        return {}

    async def take(self, body: bytes) -> dict[str, Any]:
        self.done += 1
        return {}

    async def ask(self, *headers: str, request: str = "POST /do HTTP/1.1") -> int:
        """The status of the answer; PORT in a header stands for this port."""
        reader, writer = await asyncio.open_connection("127.0.0.1", self.port)
        lines = (request, *headers, "Content-Length: 0", "Connection: close", "", "")
        writer.write("\r\n".join(lines).replace("PORT", str(self.port)).encode())
        answer = await reader.read()
        writer.close()
        return int(answer.split()[1])


@pytest.fixture(scope="module")
def runner() -> Iterator[asyncio.Runner]:
    with asyncio.Runner() as runner:
        yield runner


@pytest.fixture(scope="module")
def admin(runner: asyncio.Runner) -> Iterator[Port]:
    port = Port()

    async def start() -> None:
        upload = Route("POST", "/bytes", NOTHING, bytes, port.take, Kind.UPLOAD)
        port.server.start([*PAGE, Route("GET POST", "/do", NOTHING, dict, port.do), upload])

    runner.run(start())
    yield port
    runner.run(port.server.stop())


@pytest.mark.parametrize(
    "host",
    [
        "127.0.0.1:PORT",
        "127.0.0.1",
        "10.1.2.3:PORT",
        "127.1:PORT",
        "2130706433",
        "0x7f000001",
        "[::1]:PORT",
        "[::1]",
        "[FE80::1%25eth0.7]:PORT",
        "localhost:PORT",
        "LocalHost",
        "localhost.:PORT",
        "",
        "db1.example.com:PORT",
        "DB1.example.com.",
        "xn--bcher-kva.example",
        "ouro_1:PORT",
        f"{socket.gethostname()}:PORT",
        f"{socket.gethostname().partition('.')[0]}:PORT",
    ],
)
def test_tools_call_a_node_by_what_is_its_own(runner: asyncio.Runner, admin: Port, host: str) -> None:
    assert runner.run(admin.ask(f"Host: {host}")) == ANSWERED
    assert runner.run(admin.ask(f"Host: {host}", request="GET /do HTTP/1.1")) == ANSWERED


def test_the_command_may_know_a_node_by_any_name(
    runner: asyncio.Runner, admin: Port, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As in a file of hosts, or that of a service: the command calls the node by the address that this name has."""
    resolve = socket.getaddrinfo

    def of_hosts(host: str, *rest: Any, **options: Any) -> Any:
        return resolve("127.0.0.1" if host == "first.example" else host, *rest, **options)

    monkeypatch.setattr(socket, "getaddrinfo", of_hosts)
    address = f"first.example:{admin.port}"
    before = admin.done
    for body in (None, {"a": 1}):
        runner.run(asyncio.to_thread(call, address, "/do", body))
    runner.run(asyncio.to_thread(upload_client([address]).call, "/bytes", b"rows"))
    assert admin.done == before + 3


def test_rows_are_sent_with_each_secret_in_turn(
    runner: asyncio.Runner, admin: Port, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Broken, the secret of another ring in the working directory keeps a restore from using OURO_SECRET."""

    async def gate(request: str, needs: Needs, said: str, address: str) -> Admitted | Refusal:
        return Admitted("", False, False) if said == "Bearer right" else Refusal(401, "who is it?")

    monkeypatch.setattr(admin.server, "gate", gate)
    monkeypatch.setattr(current, "authorizations", lambda address: iter(["Bearer wrong", "Bearer right"]))
    before = admin.done
    with upload_client([f"127.0.0.1:{admin.port}"]) as client:
        runner.run(asyncio.to_thread(client.call, "/bytes", bytes(1 << 20)))
    assert admin.done == before + 1


def test_old_tools_send_no_host(runner: asyncio.Runner, admin: Port) -> None:
    assert runner.run(admin.ask(request="GET /do HTTP/1.0")) == ANSWERED


@pytest.mark.parametrize(
    "host",
    [
        "evil.example:PORT",
        "db1.evil.example",
        "localhost.evil.example:PORT",
        "127.0.0.1.evil.example",
        "evil.localhost.example",
        "example.com",
        "127.0.0.1@evil.example",
        "127.0.0.1 evil.example",
        "face",
    ],
)
@pytest.mark.parametrize(
    "request_line", ["GET /do", "POST /do", "POST /bytes", "GET /metrics", "GET /", "GET /nowhere"]
)
def test_a_name_that_others_may_give_to_this_address(
    runner: asyncio.Runner, admin: Port, host: str, request_line: str
) -> None:
    """Its page is one of this server's own to the browser, and could read the answer: DNS rebinding."""
    before = admin.done
    assert runner.run(admin.ask(f"Host: {host}", request=f"{request_line} HTTP/1.1")) == REFUSED
    assert admin.done == before


@pytest.mark.parametrize(
    "origin",
    [
        "http://evil.example",
        "https://evil.example:PORT",
        "null",
        "",
        "http://localhost",
        "http://localhost:1",
        "http://127.0.0.1:PORT",
        "http://localhost.evil.example:PORT",
        "http://localhost:PORT.evil.example",
        "chrome-extension://localhost:PORT",
        "file://",
        "localhost:PORT",
    ],
)
@pytest.mark.parametrize("request_line", ["GET /do", "POST /do", "POST /bytes", "OPTIONS /do"])
def test_a_page_of_somebody_else(runner: asyncio.Runner, admin: Port, origin: str, request_line: str) -> None:
    before = admin.done
    headers = ("Host: localhost:PORT", f"Origin: {origin}")
    assert runner.run(admin.ask(*headers, request=f"{request_line} HTTP/1.1")) == REFUSED
    assert admin.done == before


@pytest.mark.parametrize(
    ("host", "origin"),
    [
        ("localhost:PORT", "http://localhost:PORT"),
        ("127.0.0.1:PORT", "http://127.0.0.1:PORT"),
        ("[::1]:PORT", "http://[::1]:PORT"),
        ("db1.example.com", "http://db1.example.com"),
        ("db1.example.com", "https://db1.example.com"),
        ("db1.example.com:443", "https://db1.example.com"),
    ],
)
def test_a_page_of_this_server(runner: asyncio.Runner, admin: Port, host: str, origin: str) -> None:
    """Also behind a proxy that speaks TLS."""
    assert runner.run(admin.ask(f"Host: {host}", f"Origin: {origin}")) == ANSWERED


def test_two_hosts_are_both_looked_at(runner: asyncio.Runner, admin: Port) -> None:
    assert runner.run(admin.ask("Host: localhost", "Host: evil.example")) in (REFUSED, 400)
    assert runner.run(admin.ask("Host: evil.example", "Host: localhost")) in (REFUSED, 400)


def test_names_are_given_without_ports() -> None:
    """One with a port would never be what a request calls the node by."""
    assert load({"admin_host_name": "db1, db1.example.com,"}, {}).admin_host_names == [
        "db1",
        "db1.example.com",
    ]
    for wrong in ("db1:7070", "http://db1", "*.example.com", "[::1]", "db1 db2"):
        with pytest.raises(ConfigurationProblem, match="isn't the name of a host"):
            _ = load({"admin_host_name": wrong}, {}).admin_host_names


def test_a_seed_may_lack_its_port() -> None:
    seeds = load({"join": "a, b:1,::1,[::2],[::3]:4"}, {}).seeds
    assert seeds == [("a", 7000), ("b", 1), ("::1", 7000), ("::2", 7000), ("::3", 4)]
    for wrong in ("a:", "a:0", "a:65536", "a:²", ":1", "[::1"):
        with pytest.raises(ConfigurationProblem, match="isn't host or host:port"):
            _ = load({"join": wrong}, {}).seeds
