"""``ouro psql``: becomes a psql of the server's version, which is connected to the cluster.

A node's status has the hosts. They reach psql as a *service* of libpq, so all of psql's arguments keep their meaning.
Passwords go into a password file, so libpq sends them only to these hosts. Both files exist only in memory.

Source: PostgreSQL's manual, "The Connection Service File" and "The Password File".
"""

from __future__ import annotations

import ctypes
import os
import re
import shutil
import signal
import subprocess
import sys
from collections.abc import Sequence
from contextlib import redirect_stdout, suppress
from pathlib import Path
from typing import Any, Final
from urllib.parse import parse_qsl

from ourodb.base.addresses import host_and_port
from ourodb.base.ports import Address
from ourodb.base.trust import Trust
from ourodb.cli.admin import candidates
from ourodb.cli.output import agrees, refuse
from ourodb.cli.postgres_setup import await_server, obtain_programs
from ourodb.cli.ring_options import config_of
from ourodb.cli.up import Asked, up
from ourodb.client.admin import AdminClient, AdminError, split
from ourodb.client.credentials import current, read_password
from ourodb.client.local import layout
from ourodb.client.local.layout import LayoutError
from ourodb.client.local.ring import PASSWORD_VARIABLE, LocalRing, data_option, ring_around, shown
from ourodb.config import expanded
from ourodb.errors import ConfigurationProblem
from ourodb.postgres.programs import MAJOR

TAKEOVER_SECONDS_MAX: Final = 30.0
SERVICE: Final = "ourodb"


def psql(arguments: Sequence[str], admin: str | None, data: str | None, *, yes: bool) -> int:
    """Replace this process with psql, or return an exit code."""
    try:
        addresses = candidates(admin, data)
        client = AdminClient(addresses)
        home = current.homes.get(split(addresses[0]))
        folder = ring_around(home) if home else None
        if "postgres" not in client.ask("/status") and (code := _turn_on(folder, yes=yes)):
            return code
        report = await_server(client, seconds=TAKEOVER_SECONDS_MAX)
        # Only a node of the user's own folder may name a program.
        program = _program(report.get("programs", "") if home and admin is None else "", yes=yes)
        environment = _environment(report, _trust(addresses), _superusers_password(folder))
        # Python ignores it, and psql would inherit that.
        signal.signal(signal.SIGPIPE, signal.SIG_DFL)
        os.execve(program, [program, *arguments], environment)
    except (AdminError, ConfigurationProblem, LayoutError, OSError) as error:
        return refuse(f"ouro psql: {error}")


def local_login(data: str | None) -> tuple[str, dict[str, str]]:
    """Return the URL of this machine's cluster, and the further parameters of libpq that log in to it.

    Raises:
        AdminError, LayoutError: there is no such cluster, or it doesn't serve PostgreSQL.
    """
    addresses = candidates(None, data)
    client = AdminClient(addresses)
    if "postgres" not in client.ask("/status"):
        raise AdminError("no node of this cluster runs PostgreSQL; restart them with --postgres")
    url = await_server(client, seconds=TAKEOVER_SECONDS_MAX)["url"]
    home = current.homes.get(split(addresses[0]))
    password = _superusers_password(ring_around(home) if home else None)
    return url, tls_parameters(_trust(addresses)) | ({"password": password} if password else {})


def _trust(addresses: Sequence[str]) -> Trust:
    running = (one for one in map(split, addresses) if not current.is_stopped(one))
    return current.trust_at(next(running, split(addresses[0])))


def _turn_on(folder: Path | None, *, yes: bool) -> int:
    """Give a ring of ``ouro up`` PostgreSQL, and return the exit code of that."""
    if folder is None or layout.load(folder).is_of_cores:
        raise AdminError("no node of this cluster runs PostgreSQL; restart them with `ouro serve --postgres`")
    lacks = f"ring in {shown(folder)} runs without PostgreSQL"
    if not yes and not agrees(f"The {lacks}. Restart its nodes with it, one after the other?"):
        raise AdminError(
            f"the {lacks}; --yes restarts its nodes with it, and so does `ouro up --postgres{data_option(folder)}`"
        )
    with redirect_stdout(sys.stderr):
        return up(folder, Asked(postgres=True, yes=yes))


def _program(servers_programs: str, *, yes: bool) -> str:
    if servers_programs and (beside := shutil.which("psql", path=servers_programs)):
        return beside
    named = os.environ.get("OURO_POSTGRES_BIN", "")
    if not named and (on_path := shutil.which("psql")):
        said = subprocess.run([on_path, "--version"], input=b"", capture_output=True, check=False).stdout
        if f"(PostgreSQL) {MAJOR}".encode() in said:
            return on_path
    return str(obtain_programs(named, yes=yes) / "psql")


def _superusers_password(folder: Path | None) -> str:
    """Empty if this user doesn't have it; psql then asks."""
    remembered = config_of(LocalRing.load(folder).plan.options).postgres_password if folder else ""
    try:
        return read_password(remembered or os.environ.get(PASSWORD_VARIABLE, ""))
    except OSError, UnicodeError:
        return ""


def _environment(report: dict[str, Any], trust: Trust, password: str) -> dict[str, str]:
    hosts = [host_and_port(one["address"]) for one in report["candidates"]]
    ports = [str(port) for _, port in hosts]
    parameters = dict(parse_qsl(report["url"].partition("?")[2])) | tls_parameters(trust)
    # A service would override the user's variables, such as PGSSLMODE.
    service = {name: value for name, value in parameters.items() if f"PG{name.upper()}" not in os.environ}
    service["host"] = ",".join(host for host, _ in hosts)
    service["port"] = ",".join(ports) if len(set(ports)) > 1 else ports[0]
    lines = [f"[{SERVICE}]", *(f"{name}={value}" for name, value in service.items())]
    return {
        "PGUSER": "postgres",
        "PGDATABASE": "postgres",
        **{name: value for name, value in os.environ.items() if name != "PGHOSTADDR"},
        "PGSERVICE": SERVICE,
        "PGSERVICEFILE": _file_in_memory(lines),
        "PGPASSFILE": _file_in_memory(_password_lines(hosts, password)),
    }


def tls_parameters(trust: Trust) -> dict[str, str]:
    """Translate the TLS files into parameters of libpq."""
    if not trust.ca:
        return {}
    from cryptography.x509 import load_pem_x509_certificates

    found = {"sslmode": "require"}
    # libpq verifies only up to a root, and a node's contact file may name just the node's own certificate.
    chain = load_pem_x509_certificates(expanded(trust.ca).read_bytes())
    if current.named.ca or any(one.issuer == one.subject for one in chain):
        found = {"sslmode": "verify-ca", "sslrootcert": str(expanded(trust.ca))}
    if trust.cert:
        found |= {"sslcert": str(expanded(trust.cert)), "sslkey": str(expanded(trust.key or trust.cert))}
    return found


def _password_lines(hosts: Sequence[Address], superusers: str) -> list[str]:
    """The first line that matches counts. The user's own file comes last."""
    lines = [
        ":".join(re.sub(r"[:\\]", r"\\\g<0>", field) for field in (host, str(port), "*", user, password))
        for user, password in ((current.user or "*", current.password), ("postgres", superusers))
        for host, port in hosts
        if password
    ]
    with suppress(OSError):
        lines.append(os.fsdecode(expanded(os.environ.get("PGPASSFILE") or "~/.pgpass").read_bytes()))
    return lines


def _file_in_memory(lines: Sequence[str]) -> str:
    """Return its path for psql, and for the programs that psql starts."""
    # The Pythons of conda-forge lack ``os.memfd_create``.
    descriptor = ctypes.CDLL(None, use_errno=True).memfd_create(SERVICE.encode(), 0)
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    os.fchmod(descriptor, 0o600)
    os.write(descriptor, os.fsencode("".join(f"{line}\n" for line in lines)))
    return f"/proc/self/fd/{descriptor}"
