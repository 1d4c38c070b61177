"""Certificates of three kinds, through all that a ring does with them.

If this fails, an operator who has got his certificates in a usual way has nodes that stay alone, or that serve until
the first renewal, the first join of tables or the first backup.
"""

from __future__ import annotations

import http.client
import json
import ssl
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

import pytest
from tests.cli import ouro, said
from tests.harness.ring import eventually
from tests.server.net.issued import CHAIN, FOR_SERVERS, KEY, Authority, put, serial_at, serial_of

from ourodb.base.trust import Trust
from ourodb.cli.certificates import certificates
from ourodb.client.admin import split
from ourodb.client.connection import Client, ClientError
from ourodb.errors import RequestError
from ourodb.server.net.tls import UNUSED
from ourodb.testing.ring import Ring, RingNode

pytestmark = pytest.mark.slow

ROWS = 20
JOIN = "SELECT count(*) FROM {0}.t a JOIN {0}.t b ON b.k = a.v"


@dataclass
class Kind:
    """Attributes:
    issue: the files of a new certificate for the first or the second node.
    options: what else each of the two is told.
    trust: of clients and operators.
    """

    issue: Callable[[int], dict[str, bytes]]
    options: tuple[list[str], list[str]]
    trust: Trust


def own_authority(home: Path) -> Kind:
    def issue(number: int) -> dict[str, bytes]:
        assert certificates([f"node{number}"], ["ann"], "~/own", 30) == 0
        certificate, begin, key = (home / f"own/node{number}.pem").read_bytes().partition(b"-----BEGIN PRIV")
        return {CHAIN: certificate, KEY: begin + key}

    return Kind(issue, (["--tls-ca=~/own/ca.pem"],) * 2, Trust("~/own/ca.pem"))


def public_style(home: Path) -> Kind:
    """The second node knows no authority."""
    public = Authority(home / "root.pem")
    return Kind(lambda _: public.files(FOR_SERVERS), (["--tls-ca=~/root.pem"], []), Trust("~/root.pem"))


def client_certificates(home: Path) -> Kind:
    """The second node has one of a public authority, which no node takes of a client."""
    own, public = own_authority(home), public_style(home)
    own.issue(0)
    (home / "both.pem").write_bytes((home / "own/ca.pem").read_bytes() + (home / "root.pem").read_bytes())
    options = ["--tls-ca=~/both.pem", "--tls-clients=certificate"]
    trust = Trust("~/both.pem", "~/own/ann.pem")
    return Kind(lambda number: (own, public)[number].issue(number), (options, options), trust)


@pytest.fixture
def ring(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Ring]:
    """Two nodes that don't run yet, and whose home is the test's folder."""
    monkeypatch.setenv("HOME", str(tmp_path))
    with closing(Ring(2)) as ring:
        yield ring


def get(node: RingNode, path: str, context: ssl.SSLContext | None) -> tuple[int, bytes]:
    host, port = split(node.admin)
    with closing(
        http.client.HTTPConnection(host, port, timeout=60)
        if context is None
        else http.client.HTTPSConnection(host, port, timeout=60, context=context)
    ) as connection:
        connection.request("GET", path)
        answer = connection.getresponse()
        return answer.status, answer.read()


@pytest.mark.parametrize(
    "make",
    [
        public_style,
        *[pytest.param(make, marks=pytest.mark.slow) for make in (own_authority, client_certificates)],
    ],
)
def test_join_renewal_join_of_tables_backup_and_page(
    make: Callable[[Path], Kind], ring: Ring, tmp_path: Path
) -> None:
    kind = make(tmp_path)
    trust = ring.operator.named = kind.trust
    first, second = ring.nodes

    def query(node: RingNode, text: str) -> list[list[bytes | None]]:
        with closing(Client((node.address, node.port), timeout_s=120, trust=trust)) as client:
            return client.query(text)

    def shown() -> list[set[int]]:
        """By each node, at its three ports."""
        return [
            {
                serial_at(place, trust)
                for place in ((node.address, node.port), *map(split, (node.peer, node.admin)))
            }
            for node in ring.nodes
        ]

    # A node joins.
    old = [kind.issue(node.number) for node in ring.nodes]
    for node in ring.nodes:
        put(tmp_path / str(node.number), old[node.number])
        files = f"--tls-cert=~/{node.number}/{CHAIN}", f"--tls-key=~/{node.number}/{KEY}"
        node.extra_options = [*files, *kind.options[node.number]]
    ring.start()
    query(first, "CREATE KEYSPACE ks WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}")
    query(first, "CREATE TABLE ks.t (k int PRIMARY KEY, v int)")
    inserts = "".join(f"INSERT INTO ks.t (k, v) VALUES ({key}, {key});" for key in range(ROWS))
    query(first, f"BEGIN UNLOGGED BATCH {inserts} APPLY BATCH")

    # One gets its new certificate first, the other its new key; meanwhile tables are joined.
    new = [kind.issue(node.number) for node in ring.nodes]
    put(tmp_path / "0", new[0], CHAIN)
    put(tmp_path / "1", new[1], KEY)
    eventually(lambda: all(UNUSED in str(node.status()["warnings"]) for node in ring.nodes), "both wait")
    assert shown() == [{serial_of(files)} for files in old]
    assert query(second, JOIN.format("ks")) == [[ROWS.to_bytes(8)]]
    put(tmp_path / "0", new[0], KEY)
    put(tmp_path / "1", new[1], CHAIN)
    eventually(lambda: shown() == [{serial_of(files)} for files in new], "both are renewed")
    ring.split([0], [1])
    ring.heal()

    def is_whole() -> bool:
        try:
            return all(len(query(node, "SELECT k FROM ks.t")) == ROWS for node in ring.nodes)
        except RequestError:
            return False

    eventually(is_whole, "the nodes are connected anew")
    ring.wait_until_all_up()

    # A backup.
    who = [f"--tls-{name}={path}" for name, path in trust._asdict().items() if path]
    said(ouro(*who, "snapshot", "safe", *(f"--admin={node.admin}" for node in ring.nodes), cwd=tmp_path))
    snapshots = [node.data / "snapshots" / "safe" for node in ring.nodes]
    said(ouro(*who, "restore", *snapshots, f"--into={first.admin}", "--keyspace=ks=back", cwd=tmp_path))
    assert query(second, JOIN.format("back")) == [[ROWS.to_bytes(8)]]

    # The page, and probes, which have no certificate, and may speak no TLS.
    anonymous = Trust(trust.ca)
    for node in ring.nodes:
        status, page = get(node, "/", trust.context())
        assert (status, b"page.js" in page) == (200, True)
        assert get(node, "/overview", trust.context())[0] == 200
        for context in (None, anonymous.context()):
            assert json.loads(get(node, "/ready", context)[1]) == {"ready": True}
            is_refused = context is None or trust != anonymous
            for path in ("/", "/status", "/metrics", "/ready/../status"):
                assert (get(node, path, context)[0] == 403) == is_refused
    if trust != anonymous:
        with pytest.raises(ClientError):
            Client((first.address, first.port), trust=anonymous)
        eventually(lambda: "a certificate is refused" in first.log, "the node says why")

    # A node that knows no authority takes any certificate for its own; the other one says why they stay apart.
    if not kind.options[1]:
        put(tmp_path / "1", Authority(tmp_path / "foreign.pem").files(FOR_SERVERS))

        def is_told() -> bool:
            return "no connection to node 2: its certificate is refused" in str(first.status()["warnings"])

        eventually(lambda: second.log.count("certificate read again") == 2, "it has read them")
        first.cut_off_from([second])
        first.cut_off_from([])
        eventually(is_told, "the first one warns")
