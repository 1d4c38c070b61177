"""What comes before PostgreSQL's first login: fetching it, building the extension, and waiting for the server."""

from __future__ import annotations

import socket
import sys
import time
from collections.abc import Collection
from contextlib import ExitStack, suppress
from importlib.util import find_spec
from pathlib import Path
from typing import Any, Final

from ourodb.base import limits
from ourodb.base.addresses import host_and_port
from ourodb.base.installer import how_to_install
from ourodb.cli.console import Bar, console
from ourodb.cli.output import agrees, say
from ourodb.client.admin import AdminClient, AdminError, NoAnswerError
from ourodb.errors import ConfigurationProblem
from ourodb.postgres.library import find_library
from ourodb.postgres.programs import MAJOR, cache_folder, fetch_programs, find_programs

START_SECONDS_MAX: Final = 120.0
LOOK_EVERY_S: Final = 0.25
BUILDING: Final = "Building OuroDB's extension of PostgreSQL, once"


def obtain_programs(named: str = "", *, yes: bool) -> Path:
    """Return the folder of PostgreSQL's programs, which are fetched if they are missing and the user agrees.

    Raises:
        ConfigurationProblem: they stay missing.
    """
    if named:
        return find_programs(named)
    with suppress(ConfigurationProblem):
        return find_programs()
    missing, way = f"PostgreSQL {MAJOR} wasn't found", f"from conda-forge into {cache_folder()}"
    if find_spec("rattler") is None:
        raise ConfigurationProblem(
            f"{missing}. To fetch it, run {how_to_install('postgres')}, and repeat this command with --yes"
        )
    if not yes and not agrees(f"{missing}. Fetch it {way}?"):
        raise ConfigurationProblem(f"{missing}. --yes fetches it {way}, and so does `ouro install-postgres`")
    say(f"Fetching PostgreSQL {MAJOR} {way}", sys.stderr)
    return fetch_programs()


def build_extension(programs: Path) -> Path:
    """As ``find_library``, and show the progress of a build."""
    bar = Bar(BUILDING, is_transient=True)
    with ExitStack() as shown:

        def show(done: int, total: int) -> None:
            bar.show(BUILDING, done, total, f"{done} of {total} files")
            if not done and sys.stderr.isatty():
                shown.enter_context(bar)
            elif not done:
                say(BUILDING, sys.stderr)

        return find_library(programs, show)


def await_server(
    client: AdminClient, hosts: Collection[str] = (), seconds: float = START_SECONDS_MAX
) -> dict[str, Any]:
    """Wait until a server takes logins, and its URL has these hosts. Return the status's key "postgres".

    Raises:
        AdminError: no node can start one, or it takes too long.
    """
    until = time.monotonic() + seconds
    status: dict[str, Any] = {}
    with console(sys.stderr).status("Waiting for PostgreSQL"):
        while time.monotonic() < until:
            with suppress(NoAnswerError):
                status = client.ask("/status")
                report: dict[str, Any] = status.get("postgres", {})
                found = report.get("candidates", ())
                serving = next((one for one in found if one["id"] == report["node"]), None)
                known = {host_and_port(one["address"])[0] for one in found}
                if serving and known.issuperset(hosts) and not _refuses(serving["address"]):
                    return report
                if found and all(one["problem"] for one in found):
                    raise AdminError(found[0]["problem"])
            time.sleep(LOOK_EVERY_S)
    causes = [text for text in status.get("warnings", ()) if "PostgreSQL" in text]
    raise AdminError("; ".join([f"no server has taken logins for {seconds:.0f} s", *causes]))


def _refuses(address: str) -> bool:
    """The status names a dead node's server for some seconds."""
    try:
        socket.create_connection(host_and_port(address), limits.POSTGRES_CONNECT_SECONDS).close()
    except OSError as error:
        return isinstance(error, ConnectionRefusedError)
    return False
