"""``ouro demo --postgres``: the demo at the prompt of a stock psql.

The prompt's commands are variables of psql, and each reads a script in the demo's folder. Those that act on nodes run
this module as a program. A connection ends with its server, so after ``:kill`` psql connects again.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from ourodb.base.addresses import format_address, postgres_url
from ourodb.base.children import child_command
from ourodb.cli.admin import client_of
from ourodb.cli.demo.cluster import add_under_load, kill_under_load, serving_cluster, start_all
from ourodb.cli.demo.load import Load
from ourodb.cli.demo.nodes import NODES_MAX
from ourodb.cli.demo.sql_shop import TOUR
from ourodb.cli.output import refuse, say
from ourodb.cli.postgres_setup import build_extension, obtain_programs
from ourodb.cli.ring_options import config_of
from ourodb.cli.status import status
from ourodb.cli.up import UpError
from ourodb.client.admin import AdminError
from ourodb.client.local.layout import LayoutError
from ourodb.client.local.ring import LocalRing, data_option

LOAD_SECONDS: Final = 5.0

STARTED: Final = """\
Three nodes are up, after {seconds:.1f} s. They and their data vanish when you leave.
Each runs PostgreSQL, and reads and writes the same products, orders and accounts.
"""
WELCOME: Final = """\
  In a browser      http://{admin}/ as postgres, with the password {password}
  Another terminal  ouro psql{data}
  For drivers       {url}

This is psql. Type any SQL, or:

  :next      run the next step of the tour
  :load      let customers buy on all servers, and look for each sale
  :add       add a machine under that load
  :kill      kill this session's node under that load, and connect to another
  :status    see which nodes are up
  :restart   start the killed node again
  \\q         leave
"""
END: Final = "The tour is over. For a cluster that stays: ouro up --postgres"


def demo_at_psql(*, yes: bool) -> int:
    """Run the demo until psql ends, and return its exit code."""
    build_extension(obtain_programs(yes=yes))
    started_s = time.monotonic()
    with serving_cluster() as ring:
        print(STARTED.format(seconds=time.monotonic() - started_s))
        return prompt(ring)


def prompt(ring: LocalRing) -> int:
    """Say how to reach the cluster, and run psql with the demo's commands; return psql's exit code."""
    for name, script in _scripts():
        (ring.folder / f"{name}.sql").write_text(f"{script}\n")
    config = config_of(ring.plan.options)
    hosts = [format_address(node.address, config.postgres) for node in ring.nodes]
    url = postgres_url(hosts, login=f"postgres:{config.postgres_password}", load_balance_hosts="random")
    # PostgreSQL's password closes the admin port too, so the browser needs a user of the cluster.
    login = {"name": "postgres", "password": config.postgres_password}
    client_of(None, str(ring.folder)).change("/user", login)
    print(
        WELCOME.format(admin=ring.nodes[-1].admin, data=data_option(ring.folder), url=url, **login),
        flush=True,
    )
    variables = {
        "PSQLRC": f"{ring.folder}/start.sql",
        "PSQL_HISTORY": os.devnull,
        "OURODB_DEMO": str(ring.folder),
        "OURODB_PYTHON": sys.executable,
    }
    # Ctrl-C is for psql, which would inherit SIG_IGN.
    signal.signal(signal.SIGINT, lambda *_: None)
    psql = child_command(["psql", f"--data={ring.folder}"], signal.SIGHUP)
    code = subprocess.run(psql, env=os.environ | variables, check=False).returncode
    return code if code >= 0 else 128 - code


def _scripts() -> Iterator[tuple[str, str]]:
    """Yield each script with its name. Paths come from the environment, so none needs quoting."""

    def bind(variable: str, script: object) -> str:
        return rf"\set {variable} '\\i :demo/{script}.sql'"

    for name in COMMANDS:
        run = rf'\! "$OURODB_PYTHON" -P -m {__name__} {name} "$OURODB_DEMO"'
        yield name, f"\\setenv OURODB_HOST :HOST\n{run}\n\\connect" if name == "kill" else run
    offers = [*(rf"\echo 'Type :next to {what}.'" for what, _ in TOUR), rf"\echo '{END}'"]
    bindings = [bind("next", 0), *(bind(name, name) for name in COMMANDS)]
    yield "start", "\n".join([r"\getenv demo OURODB_DEMO", *bindings, offers[0]])
    for at, (_, text) in enumerate(TOUR):
        lines = [bind("next", at + 1), r"\set ECHO queries", text, r"\set ECHO none", offers[at + 1]]
        yield str(at), "\n".join(lines)
    yield str(len(TOUR)), offers[-1]


def _load(ring: LocalRing) -> None:
    with (load := Load(ring)).running():
        load.await_sales(LOAD_SECONDS)
        status(keys=True, data=str(ring.folder))
        print()


def _add(ring: LocalRing) -> None:
    if not all(map(ring.pid, ring.nodes)):
        say("A node is dead. Type :restart first.")
    elif len(ring.nodes) >= NODES_MAX:
        say(f"{NODES_MAX} nodes are enough for one machine.")
    else:
        add_under_load(ring)


def _kill(ring: LocalRing) -> None:
    if not all(map(ring.pid, ring.nodes)):
        say("A node is dead already, and one copy of three would be no majority. Type :restart first.")
        return
    node = next((one for one in ring.nodes if one.address == os.environ.get("OURODB_HOST")), ring.nodes[0])
    kill_under_load(ring, node)
    say("psql connects to one of them, as an application's pool would.")


def _restart(ring: LocalRing) -> None:
    start_all(ring)
    say("All nodes are up, and serve. A node that was down gets the writes that it missed.")


def _status(ring: LocalRing) -> None:
    status(data=str(ring.folder))


COMMANDS: Final = {"load": _load, "add": _add, "kill": _kill, "restart": _restart, "status": _status}


def main() -> int:
    name, folder = sys.argv[1:]
    try:
        COMMANDS[name](LocalRing.load(Path(folder)))
    except (AdminError, LayoutError, UpError) as error:
        return refuse(f":{name}: {error}")
    except KeyboardInterrupt:
        return 130
    return 0


if __name__ == "__main__":
    sys.exit(main())
