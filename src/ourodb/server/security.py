"""A node's secret and certificates, and its warnings about weak security."""

from __future__ import annotations

import asyncio
import ipaddress
import time
from collections.abc import Sequence

from ourodb.base import limits
from ourodb.base.secret import make_secret, read_secret, secret_of
from ourodb.cluster.peer.faults import NoTls
from ourodb.config import Config, expanded
from ourodb.cql.auth.demands import demands, lacking, refusal
from ourodb.errors import ConfigurationProblem
from ourodb.node.member import Member
from ourodb.node.node import Node
from ourodb.postgres.activity import Activity
from ourodb.server.net.expiry import AUTHORITY, CLIENT, NODE, Expiry
from ourodb.server.net.peers import PeerTransport
from ourodb.server.net.tls import LOOK_SECONDS, Tls

SECRET = "secret"
"""File in the data folder."""

CERTIFICATES_OF = {
    NODE: (
        "the certificate in --tls-cert",
        "Renew it, as with `ouro certificates`, and replace the file. The node needs no restart.",
    ),
    AUTHORITY: (
        "the certificate of the authority {!r}",
        "Change to a new authority on all nodes and clients, and then delete the old one from their files.",
    ),
    CLIENT: ("the certificate of the client {!r}", "Give that client a new certificate."),
}
"""By its owner: what a warning calls a certificate, and the remedy."""


def load_secret(config: Config) -> bytes | None:
    """Return the cluster's secret from the configuration or the data folder; None if there is none, as in a new
    cluster.

    Raises:
        ConfigurationProblem: it can't be read, or a joining node has none.
    """
    if config.secret:
        return secret_of(config.secret)
    path = config.data_path / SECRET
    if path.exists():
        return read_secret(path)
    if config.join:
        raise ConfigurationProblem(
            "joining a cluster takes its secret: --secret @FILE. The cluster's first node keeps it in its data folder,"
            f" in the file '{SECRET}'"
        )
    return None


def save_secret(config: Config, node: Node, secret: bytes) -> None:
    """Save the secret that this node generated because it was given none.

    Raises:
        ConfigurationProblem: the cluster has other members, and so another secret; or the file can't be written.
    """
    path = config.data_path / SECRET
    others = [one.peer for one in node.view.members.values() if one.host_id != node.identity.host_id]
    if others:
        of_ring = config.data_path.parent / SECRET
        where = (
            f"@{of_ring}"
            if of_ring.exists()
            else f"@FILE. The first node has it in its data folder, as '{SECRET}'"
        )
        raise ConfigurationProblem(
            f"the node in {config.data_path} has peers, such as {others[0][0]}:{others[0][1]}, and takes their"
            f" secret: --secret {where}"
        )
    try:
        make_secret(path, secret)
    except OSError as error:
        raise ConfigurationProblem(f"can't write the secret {path}: {error.strerror}") from error


def secret_file(config: Config) -> str:
    """Return the absolute path of the secret's file; empty if the secret was given as text."""
    said = config.secret or f"@{config.data_path / SECRET}"
    return str(expanded(said[1:]).absolute()) if said.startswith("@") else ""


def reload_certificates(loop: asyncio.AbstractEventLoop, tls: Tls) -> None:
    tls.look()
    loop.call_later(LOOK_SECONDS, reload_certificates, loop, tls)


def tls_warnings(node: Member, tls: Tls | None, transport: PeerTransport) -> list[str]:
    """Return warnings about this node's certificate, and about members whose TLS handshake fails."""
    members = node.view.members.values()
    found = [] if tls is None else tls.warnings(is_alone=len(members) == 1)
    faults = {link.address: link.fault for link in transport.links()}
    return found + [
        f"no connection to node {member.id}: {faults[member.peer]}"
        for member in members
        if isinstance(faults.get(member.peer), NoTls)
    ]


def certificate_expiries(tls: Tls | None, activity: Activity, now_s: float) -> list[Expiry]:
    """Return the ends of the certificates that this node and its PostgreSQL depend on."""
    found = [] if tls is None else tls.expiries(now_s)
    shown = activity.client_certificate(now_s)
    return found if shown is None else [*found, Expiry(CLIENT, *shown)]


def expiry_warnings(expiries: Sequence[Expiry], now_s: float) -> list[tuple[str, str]]:
    """Return a warning and its remedy for each owner's first certificate to expire, if that is soon or has passed."""
    found = []
    for owner, (called, remedy) in CERTIFICATES_OF.items():
        first = min((one for one in expiries if one.owner == owner), key=lambda one: one.at_s, default=None)
        if first is not None and first.at_s - now_s < limits.CERTIFICATE_WARNING_DAYS * 86_400:
            when = time.strftime("%Y-%m-%d at %H:%M UTC", time.gmtime(first.at_s))
            verb = "expires" if first.at_s >= now_s else "has expired"
            found.append((f"{called.format(first.name)} {verb} on {when}", remedy))
    return found


def exposure_warnings(config: Config, tls: Tls | None) -> list[str]:
    """Return warnings about missing passwords or TLS, unless the node listens on loopback."""
    if ipaddress.ip_address(config.listen).is_loopback:
        return []
    found = []
    if config.auth != "password":
        found.append("any client that reaches this node can read and change all CQL tables (--auth password)")
    if tls is None or not tls.is_required:
        found.append("traffic of clients and nodes isn't encrypted (--tls-cert)")
    return found


def login_warnings(config: Config, node: Member) -> list[str]:
    """Return a warning if this node's security is weaker than other members', or than its passwords suggest."""
    lacked = lacking(demands(config), node.others_ask().values())
    if lacked:
        return [f"while the ring is being changed: {refusal(lacked)}"]
    has_users = any(role.can_login for role in node.view.access.roles.values())
    if has_users and config.auth == "off" and not node.is_guarded():
        return ["there are users, but this node requires no login (--auth password)"]
    return []
