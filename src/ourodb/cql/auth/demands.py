"""Compares what a node requires of its clients (password, TLS, certificate) with what its ring requires.

One member with weaker settings would expose all rows. So each member gossips its requirements, and a joining node must
have every requirement that most members have. So must a restarting member, unless its setting is 'optional', which says
that the ring is being reconfigured. Running nodes are never stopped, so a ring can be changed node by node.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from ourodb.config import Config

PASSWORD: Final = "password"
TLS: Final = "tls"
CERTIFICATE: Final = "certificate"
NOTHING: Final = "nothing"
"""Gossiped by a node without requirements; an empty text means that they are unknown."""

OPTIONS: Final[Mapping[str, str]] = {
    PASSWORD: "a name and a password (--auth password)",
    TLS: "TLS (--tls-cert, without --tls optional)",
    CERTIFICATE: "a certificate (--tls-clients certificate)",
}
"""Each requirement's wording in messages, with the option that sets it."""


def demands(config: Config) -> str:
    """Return this node's requirements in the form in which it gossips them."""
    has_tls = bool(config.tls_cert) and config.tls == "required"
    asked = {
        PASSWORD: config.auth == "password",
        TLS: has_tls,
        CERTIFICATE: has_tls and config.tls_clients == "certificate",
    }
    return " ".join(name for name, is_asked in asked.items() if is_asked) or NOTHING


def waived(config: Config) -> set[str]:
    """Return the requirements that a member may lack because the operator has set them to 'optional'."""
    found = {PASSWORD} if config.auth == "optional" else set()
    return found | ({TLS, CERTIFICATE} if config.tls_cert and config.tls == "optional" else set())


def lacking(own: str, others: Iterable[str]) -> list[str]:
    """Return the requirements that most other nodes have and this one lacks; empty texts don't count."""
    demanded = [other.split() for other in others if other]
    return [
        name
        for name in OPTIONS
        if name not in own.split() and 2 * sum(name in other for other in demanded) > len(demanded)
    ]


def is_as_before(own: str, asked: str | None) -> bool:
    """Whether a node is at least as strict as when it last served clients.

    Args:
        asked: its requirements then (``Identity.asked``); empty if it has never served.
    """
    return asked is None or (asked != "" and not lacking(own, [asked]))


def refusal(lacked: Iterable[str]) -> str:
    """Return the message that refuses a node which lacks these requirements."""
    named = " and ".join(OPTIONS[name] for name in lacked)
    return f"the nodes of this ring ask their clients for {named}, and this one doesn't: start it as the others are"
