"""Which CQL ports a command may ask: the one that is named, those of the ring in a folder, or the default address."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from ourodb.base.addresses import host_and_port
from ourodb.base.contact import is_running
from ourodb.cli.admin import beside, meant
from ourodb.client.admin import split
from ourodb.client.connection import ClientError

DEFAULT_PORT: Final = 9042


def with_way_in(reason: str, command: str) -> str:
    """Return a client's error message, with advice added if it couldn't connect.

    Args:
        command: an example of how to name another node.
    """
    if not reason.startswith("can't connect"):
        return reason
    if command.startswith("ouro shell") and re.match(r"can't connect to (?!localhost)[a-zA-Z_]\w*:", reason):
        command += "; a keyspace goes after -k"
    return f"{reason}; start a ring here with ouro up, or name a node that runs: {command}"


def clients_ports(address: str | None, data: str | None) -> Sequence[tuple[str, int]]:
    """Where to connect, in this order.

    Args:
        address: HOST or HOST:PORT that the user named; a node of the folder has its own port.
        data: folder of a ring or a node on this machine that the user named.
    Raises:
        AdminError: the address isn't one, or as ``meant``.
    """
    if address is not None:
        ports = (node.cql_port for node in beside(data) if node.host == address.strip("[]"))
        return [split(address, next(ports, DEFAULT_PORT))]
    return [(node.host, node.cql_port) for node in meant(data)] or [("127.0.0.1", DEFAULT_PORT)]


def servers(hosts: str | None, data: str | None) -> tuple[tuple[str, int], ...]:
    """Return the named hosts; otherwise the folder's first running node, or the default address.

    Raises:
        ClientError, AdminError: as ``parse_hosts`` and ``meant``.
    """
    if hosts is not None:
        beside(data)
        return parse_hosts(hosts)
    running = [(node.host, node.cql_port) for node in meant(data) if is_running(node.data)]
    return tuple(running[:1]) or parse_hosts("127.0.0.1")


def parse_hosts(text: str) -> tuple[tuple[str, int], ...]:
    """``host[:port],...``; IPv6 addresses with a port in brackets. Raises ClientError."""
    hosts = []
    for part in text.split(","):
        try:
            hosts.append(host_and_port(part.strip(), DEFAULT_PORT))
        except ValueError:
            raise ClientError(f"{part!r} isn't host or host:port") from None
    return tuple(hosts)
