"""Which certificates nodes take of each other, what they say of the rest, and files that change one by one.

If this fails, nodes stay alone without a word, a renewal ends all new connections, or the secret alone makes a node.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from itertools import permutations
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import serialization
from structlog.testing import capture_logs
from tests.server.net.issued import CHAIN, FOR_SERVERS, KEY, Authority, put
from tests.server.net.ring import Node, run, until

from ourodb.base import limits
from ourodb.base.ports import DATA
from ourodb.client.local.authority import OF_CLIENTS, OF_NODES
from ourodb.cluster.peer.faults import NoTls
from ourodb.errors import ConfigurationProblem
from ourodb.server.net import peer_links
from ourodb.server.net.callers import Proof
from ourodb.server.net.certificates import WILL_PROVE
from ourodb.server.net.seed_refusals import TLS_TRIES, TurnedAway
from ourodb.server.net.tls import UNUSED, Tls

pytestmark = pytest.mark.slow

Purposes = Sequence[x509.ObjectIdentifier]
KINDS = pytest.mark.parametrize("purposes", [OF_NODES, FOR_SERVERS], ids=["clientAuth", "serverAuth alone"])


@pytest.fixture
def authority(tmp_path: Path) -> Authority:
    return Authority(tmp_path / "ca.pem")


def tls_in(folder: Path, files: dict[str, bytes], ca: Path | None, *, is_required: bool = True) -> Tls:
    put(folder, files)
    return Tls(folder / CHAIN, folder / KEY, ca, is_required=is_required, asks_clients=False)


def call(caller: Tls | None, called: Tls | None) -> tuple[str, list[str]]:
    """One node sends another a message: why it doesn't arrive, if it doesn't, and why certificates are refused."""
    outcome = []

    async def test() -> None:
        one, other = Node(), Node("127.0.0.2")
        one.transport.tls, other.transport.tls = caller, called
        await one.start()
        await other.start()
        link = one.transport.link(other.address)

        def is_over() -> bool:
            link.send(DATA, b"hello")
            return bool(other.messages) or isinstance(link.fault, NoTls)

        try:
            await until(is_over)
            outcome.append("" if other.messages else str(link.fault))
        finally:
            await one.stop()
            await other.stop()
            await asyncio.sleep(0)

    with capture_logs() as logged:
        run(test)
    return outcome[0], [each["reason"] for each in logged if each["event"] == "a certificate is refused"]


@KINDS
@pytest.mark.parametrize("trusted", ["root", "chain", "none"])
@pytest.mark.parametrize("is_required", [True, False])
def test_nodes_speak_whatever_their_certificates_are_for(
    authority: Authority, tmp_path: Path, purposes: Purposes, trusted: str, is_required: bool
) -> None:
    ca = {"root": authority.path, "chain": tmp_path / "one" / CHAIN, "none": None}[trusted]
    one = tls_in(tmp_path / "one", authority.files(purposes), ca, is_required=is_required)
    other = tls_in(tmp_path / "other", authority.files(FOR_SERVERS), authority.path)
    assert call(one, other) == call(other, one) == ("", [])
    assert one.warnings(is_alone=False) == []


@KINDS
@pytest.mark.parametrize("misses_deadline", [False, True])
def test_a_slow_handshake_is_no_refusal(
    authority: Authority,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    purposes: Purposes,
    misses_deadline: bool,
) -> None:
    """The loop stands still during the first handshake for longer than a TCP connect may take."""
    one, other = (tls_in(tmp_path / name, authority.files(purposes), authority.path) for name in "ab")
    stalls_s = [limits.PEER_CONNECT_MS_MAX / 1000 + 0.05]
    if misses_deadline:
        monkeypatch.setattr(peer_links, "HANDSHAKE_S", limits.PEER_CONNECT_MS_MAX / 1000)
    begin = Proof.connection_made

    def begin_late(proof: Proof, transport: asyncio.BaseTransport) -> None:
        begin(proof, transport)
        time.sleep(stalls_s.pop() if stalls_s else 0)

    monkeypatch.setattr(Proof, "connection_made", begin_late)
    assert call(one, other) == ("", [])
    assert not stalls_s


@KINDS
def test_both_nodes_say_why_a_certificate_is_refused(
    authority: Authority, tmp_path: Path, purposes: Purposes
) -> None:
    member = tls_in(tmp_path / "member", authority.files(OF_NODES), authority.path)
    foreign = Authority(tmp_path / "foreign.pem")
    both = tmp_path / "both.pem"
    both.write_bytes(authority.path.read_bytes() + foreign.path.read_bytes())
    stranger = tls_in(tmp_path / "stranger", foreign.files(purposes), both)
    fault, refused = call(stranger, member)
    assert "hangs up on this node's certificate" in fault
    assert refused == ["unable to get local issuer certificate"]
    assert "its certificate is refused (unable to get local issuer certificate)" in call(member, stranger)[0]


@pytest.mark.parametrize("promises", [False, True])
def test_the_secret_alone_makes_no_node(authority: Authority, tmp_path: Path, promises: bool) -> None:
    """The caller shows nothing; or it promises to, and then shows what a port of a member would."""
    member = tls_in(tmp_path / "member", authority.files(FOR_SERVERS), authority.path)
    caller = tls_in(tmp_path / "caller", authority.files(FOR_SERVERS), authority.path)
    caller.certificates.calling.set_alpn_protocols([WILL_PROVE if promises else "other"])
    caller.certificates.proving = member.certificates.clients
    fault, refused = call(caller, member)
    assert fault
    assert refused == ["it shows no certificate"]


def test_nodes_with_and_without_tls_say_which_option_is_missing(authority: Authority, tmp_path: Path) -> None:
    tls = tls_in(tmp_path / "node", authority.files(OF_NODES), authority.path)
    assert "start this node with --tls-cert" in call(None, tls)[0]
    assert "start this node with --tls optional" in call(tls, None)[0]


def test_a_node_gives_up_joining_once_tls_fails_with_every_seed() -> None:
    seeds = [("10.0.0.1", 7000), ("10.0.0.2", 7000)]
    turned_away, fault = TurnedAway(seeds), NoTls("its certificate is refused")
    assert not any(turned_away.judge(seeds[0], fault, 0) for _ in range(2 * TLS_TRIES))
    *early, last = (turned_away.judge(seeds[1], fault, 0) for _ in range(TLS_TRIES))
    assert not any(early)
    assert str(last) == "can't join through 10.0.0.2:7000: its certificate is refused"


@pytest.mark.parametrize("order", list(permutations([CHAIN, KEY, "ca.pem"])), ids=" ".join)
def test_certificate_key_and_authority_change_in_any_order(tmp_path: Path, order: tuple[str, ...]) -> None:
    folder = tmp_path / "node"
    old, new = Authority(tmp_path / "old.pem"), Authority(tmp_path / "new.pem")
    tls = tls_in(folder, {**old.files(OF_NODES), "ca.pem": old.path.read_bytes()}, folder / "ca.pem")
    before = tls_in(tmp_path / "before", old.files(OF_NODES), old.path)
    after = tls_in(tmp_path / "after", new.files(FOR_SERVERS), new.path)
    renewed = {**new.files(FOR_SERVERS), "ca.pem": new.path.read_bytes()}
    for name in order:
        assert call(before, tls) == call(tls, before) == ("", [])
        (folder / name).unlink()
        tls.look()
        put(folder, renewed, name)
        tls.look()
        assert any(UNUSED in warning for warning in tls.warnings(is_alone=False)) == (name != order[-1])
    assert call(after, tls) == call(tls, after) == ("", [])
    # The authority that was taken out counts no more.
    assert call(tls, before)[0]


@pytest.mark.parametrize(
    ("purposes", "days", "told", "is_told_alone"),
    [(OF_NODES, 0, "has expired", True), (OF_CLIENTS, 90, "purpose", False)],
)
def test_a_node_warns_of_its_own_certificate_and_takes_a_better_one(
    authority: Authority, tmp_path: Path, purposes: Purposes, days: int, told: str, is_told_alone: bool
) -> None:
    tls = tls_in(tmp_path / "node", authority.files(purposes, days), authority.path)
    (warning,) = tls.warnings(is_alone=False)
    assert told in warning
    assert bool(tls.warnings(is_alone=True)) == is_told_alone
    put(tmp_path / "node", authority.files(OF_NODES))
    tls.look()
    assert tls.warnings(is_alone=False) == []


def test_files_that_can_t_be_used_are_named(authority: Authority, tmp_path: Path) -> None:
    files = authority.files(OF_NODES)
    locked = serialization.load_pem_private_key(files[KEY], None).private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.BestAvailableEncryption(b"words"),
    )
    for key, told in (
        (locked, "has a passphrase"),
        (authority.files(OF_NODES)[KEY], "don't belong together"),
    ):
        with pytest.raises(ConfigurationProblem, match=told):
            tls_in(tmp_path, {**files, KEY: key}, None)
    with pytest.raises(ConfigurationProblem, match="name the key's file with --tls-key"):
        Tls(tmp_path / CHAIN, tmp_path / CHAIN, None, is_required=True, asks_clients=False)
