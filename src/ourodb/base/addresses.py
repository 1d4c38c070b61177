"""Reads and writes HOST:PORT, where an IPv6 address stands in brackets."""

import re
from collections.abc import Sequence
from ipaddress import IPv6Address
from urllib.parse import quote, urlencode

from ourodb.base import limits

PORT = re.compile(r"[0-9]{1,5}")
POSTGRES_URL_LINE = "PostgreSQL's clients connect to "
"""Begins the line in which ``ouro serve`` prints their URL."""
POSTGRES_KEEPALIVES = {
    "keepalives_idle": limits.POSTGRES_KEEPALIVE_IDLE_SECONDS,
    "keepalives_interval": limits.POSTGRES_KEEPALIVE_INTERVAL_SECONDS,
    "tcp_user_timeout": limits.POSTGRES_DEAD_MACHINE_MS,
}
"""Bound libpq's wait for a dead machine. Other drivers pass them on to the server, where ``logins.c`` drops them."""


def format_address(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def host_and_port(text: str, usual_port: int | None = None) -> tuple[str, int]:
    """Parse HOST:PORT. With a usual port HOST will do, too, and an IPv6 address needs brackets to have a port.

    Raises:
        ValueError: it is neither; the message is the text.
    """
    host, _, port = text.rpartition(":")
    is_bare_ipv6 = ":" in host and not host.startswith("[")
    if usual_port is not None and (is_bare_ipv6 or ":" not in text.rpartition("]")[2]):
        host, port = text, str(usual_port)
    is_host = host and host.startswith("[") == host.endswith("]")
    if not is_host or not PORT.fullmatch(port) or not 0 < int(port) < 65536:
        raise ValueError(text)
    return host.strip("[]"), int(port)


def with_port(address: str, port: int) -> str:
    """Add the port to a host that has none; return anything else unchanged."""
    if address.count(":") > 1 and not address.startswith("["):
        try:
            IPv6Address(address)
        except ValueError:
            return address
        return format_address(address, port)
    # A number alone was meant as a port, and would be taken for an address.
    is_host = address and not address.isdecimal() and ":" not in address.rpartition("]")[2]
    return f"{address}:{port}" if is_host else address


def postgres_url(
    addresses: Sequence[str], database: str = "postgres", login: str = "postgres", **more: str
) -> str:
    """Return the URL with which libpq tries each HOST:PORT in turn, and passes over a silent one.

    Args:
        login: USER or USER:PASSWORD.
        more: further parameters of libpq; an empty one is left out.
    """
    wanted = {"connect_timeout": limits.POSTGRES_CONNECT_SECONDS, **POSTGRES_KEEPALIVES, **more}
    parameters = urlencode([pair for pair in wanted.items() if pair[1]], safe="/", quote_via=quote)
    return (
        f"postgresql://{quote(login, safe=':')}@{','.join(addresses)}/{quote(database, safe='')}?{parameters}"
    )
