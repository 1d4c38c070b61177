"""Protects the admin port from foreign web pages in a browser.

A browser lets any page send requests to any address that its machine reaches, including this port on loopback. Two
headers, which a page can't forge, identify such requests:

- ``Origin`` names the page that sends data, or asks for more than a link could. It must be this server's.
- ``Host`` is the name by which the server was called. Once loaded, a page may have its own name resolve to this machine
  (DNS rebinding), and then passes for this server's own, with a matching ``Origin`` or none. So a name must be one of
  this node's; an IP address can't be rebound.

Tools send no ``Origin``, and most send an address or ``localhost`` as ``Host``; old ones send none.

Source: RFC 9110, section 7.2; RFC 6454; the Fetch standard ("Origin" header); the URL standard ("ends in a number").
"""

from __future__ import annotations

import re
import socket
from collections.abc import Iterable
from typing import Final

LOCALHOST: Final = "localhost"
HOST: Final = re.compile(r"(?P<name>\[[^\s\]]+\]|[^\s:/?#@\[\]]+)(?::(?P<port>[0-9]*))?")
NUMBERS: Final = re.compile(r"[0-9a-fx.]+")
DEFAULT_PORTS: Final = {"http": "80", "https": "443"}


def canonical(name: str) -> str:
    """A host's name as headers have it: small letters, no last dot, letters beyond ASCII in Punycode."""
    name = name.strip().lower().removesuffix(".")
    if name.isascii():
        return name
    try:
        return name.encode("idna").decode()
    except UnicodeError:
        return name


def refusal(hosts: Iterable[str], origin: str | None, names: frozenset[str]) -> str | None:
    """Why a request isn't answered; None when it is.

    Args:
        hosts: each ``Host`` header, which a request should have one of.
        names: what this node is called, in canonical form.
    """
    host = ""
    for host in hosts:
        match = HOST.fullmatch(host)
        if host and (match is None or not _is_ours(match["name"], names)):
            return (
                f"this node doesn't answer to the name {host!r}, which a web page could use: call it by its address, or"
                " start it with that name in --admin-host-name"
            )
    if origin is not None and not _is_same(origin, host):
        return f"pages of {origin!r} may not speak to this node"
    return None


def _is_ours(name: str, names: frozenset[str]) -> bool:
    name = canonical(name)
    return name == LOCALHOST or name in names or is_address(name)


def is_address(name: str) -> bool:
    """Whether it is an IP address, in any form that a URL may have: no DNS server is asked about these."""
    if name.startswith("["):
        return True
    if not NUMBERS.fullmatch(name):
        return False
    try:
        socket.inet_aton(name)
    except OSError:
        return False
    return True


def _is_same(origin: str, host: str) -> bool:
    """Whether a page of this origin came from this server."""
    scheme, _, its_host = origin.lower().partition("://")
    default = DEFAULT_PORTS.get(scheme)
    ours, its = HOST.fullmatch(host), HOST.fullmatch(its_host)
    if default is None or ours is None or its is None:
        return False
    return (canonical(ours["name"]), ours["port"] or default) == (
        canonical(its["name"]),
        its["port"] or default,
    )
