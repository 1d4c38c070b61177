"""Turns a URL into libpq's parameters, and deals clients out to its hosts.

No message repeats the URL or libpq's complaint about it, because a mistyped URL may have its password anywhere.
"""

from __future__ import annotations

import re
from typing import Final

import psycopg2.extensions

from ourodb.cli.bench.options import BenchError

Parameters = dict[str, str]

DEFAULTS: Final = {
    "fallback_application_name": "ouro bench",
    "connect_timeout": "10",
    # The kernel notices within half a minute that a server's machine is gone.
    "keepalives_idle": "5",
    "keepalives_interval": "2",
    "tcp_user_timeout": "30000",
}
_MALFORMED: Final = (
    "--url isn't a connection string that libpq accepts. Write it as postgresql://USER@HOST:PORT/DATABASE,"
    " with %40 for any other @, and put the password into PGPASSWORD or ~/.pgpass"
)


def parse(url: str) -> Parameters:
    """Read a URL, or libpq's ``name=value`` pairs. Raises ``BenchError``."""
    try:
        parameters: Parameters = psycopg2.extensions.parse_dsn(url)
    except psycopg2.Error, UnicodeError:
        raise BenchError(_MALFORMED) from None
    # After an unescaped @ or /, libpq takes the rest of a password for a host or a database, and prints it.
    if not parameters or re.match(r"\w+://[^@/]*[@/](?:(?!\?\w+=).)*@", url):
        raise BenchError(_MALFORMED)
    if not re.fullmatch(r"[\d,]*", parameters.get("port", "")):
        raise BenchError(_MALFORMED)
    return parameters


def for_client(parameters: Parameters, client: int) -> Parameters:
    """Rotate the hosts, so that each is the first choice of as many clients. Standbys among them are skipped."""
    own = DEFAULTS | parameters
    for name in ("host", "hostaddr", "port"):
        if len(values := own.get(name, "").split(",")) > 1:
            first = client % len(values)
            own[name] = ",".join(values[first:] + values[:first])
            own.setdefault("target_session_attrs", "read-write")
            own.pop("load_balance_hosts", None)
    return own
