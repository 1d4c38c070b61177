"""``ouro demo --postgres``: the demo at the prompt of a stock psql.

The prompt's commands are variables of psql, and each reads a script in the demo's folder. Those that act on nodes run
this module as a program. A connection ends with its server, so ``:kill`` waits for the next one and connects again.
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
from ourodb.cli.console import console
from ourodb.cli.demo.cleanup import temporary_folder
from ourodb.cli.demo.nodes import await_detection, free_layout
from ourodb.cli.demo.sql_shop import SETUP, TOUR
from ourodb.cli.output import refuse, say
from ourodb.cli.postgres_setup import START_SECONDS_MAX, await_server, build_extension, obtain_programs
from ourodb.cli.ring_options import config_of
from ourodb.cli.status import status
from ourodb.cli.up import DOWN_SECONDS_MAX, UpError, bring_up
from ourodb.client.admin import POLL_SECONDS, AdminClient, AdminError
from ourodb.client.local.layout import LayoutError
from ourodb.client.local.ring import LocalRing, data_option

SETUP_TRIES: Final = 3

WELCOME: Final = """\
Three nodes are up, after {seconds:.1f} s. They and their data vanish when you leave.
Node {serving} runs PostgreSQL, and all three keep products, orders and accounts.

  In a browser      http://{admin}/
  Another terminal  ouro psql{data}
  For drivers       {url}

This is psql. Type any SQL, or:

  :next      run the next step of the tour
  :kill      kill the node that runs PostgreSQL, and connect to the next
  :status    see which nodes are up
  :restart   start the killed node again
  \\q         leave
"""
END: Final = "The tour is over. For a cluster that stays: ouro up --postgres"


def demo_at_psql(*, yes: bool) -> int:
    """Run the demo until psql ends, and return its exit code."""
    # These belong to another database.
    for name in [name for name in os.environ if name.startswith("PG")]:
        del os.environ[name]
    build_extension(obtain_programs(yes=yes))
    started_s = time.monotonic()
    with free_layout(postgres=True) as plan, temporary_folder() as folder:
        ring = LocalRing(folder, plan)
        bring_up(ring)
        serving = await_server(client_of(None, str(folder)), len(ring.nodes))["node"]
        psql = child_command(["psql", f"--data={folder}"], signal.SIGHUP)
        _fill_shop(psql)
        for name, script in _scripts():
            (folder / f"{name}.sql").write_text(f"{script}\n")
        config = config_of(plan.options)
        hosts = [format_address(node.address, config.postgres) for node in ring.nodes]
        welcome = WELCOME.format(
            seconds=time.monotonic() - started_s,
            serving=serving,
            admin=ring.nodes[-1].admin,
            data=data_option(folder),
            url=postgres_url(hosts, login=f"postgres:{config.postgres_password}"),
        )
        print(welcome, flush=True)
        variables = {
            "PSQLRC": f"{folder}/start.sql",
            "PSQL_HISTORY": os.devnull,
            "OURODB_DEMO": str(folder),
            "OURODB_PYTHON": sys.executable,
        }
        # Ctrl-C is for psql, which would inherit SIG_IGN.
        signal.signal(signal.SIGINT, lambda *_: None)
        code = subprocess.run(psql, env=os.environ | variables, check=False).returncode
        return code if code >= 0 else 128 - code


def _fill_shop(psql: list[str]) -> None:
    with console().status("Filling the shop"):
        for _ in range(SETUP_TRIES):
            done = subprocess.run(
                [*psql, "-Xc", SETUP], input="", capture_output=True, text=True, check=False
            )
            if not done.returncode:
                return
    raise UpError(f"the shop can't be created: {done.stderr.strip()}")


def _scripts() -> Iterator[tuple[str, str]]:
    """Yield each script with its name. Paths come from the environment, so none needs quoting."""

    def bind(variable: str, script: object) -> str:
        return rf"\set {variable} '\\i :demo/{script}.sql'"

    for name in COMMANDS:
        run = rf'\! "$OURODB_PYTHON" -P -m {__name__} {name} "$OURODB_DEMO"'
        yield name, f"{run}\n\\connect" if name == "kill" else run
    offers = [*(rf"\echo 'Type :next to {what}.'" for what, _ in TOUR), rf"\echo '{END}'"]
    bindings = [bind("next", 0), *(bind(name, name) for name in COMMANDS)]
    yield "start", "\n".join([r"\getenv demo OURODB_DEMO", *bindings, offers[0]])
    for at, (_, text) in enumerate(TOUR):
        lines = [bind("next", at + 1), r"\set ECHO queries", text, r"\set ECHO none", offers[at + 1]]
        yield str(at), "\n".join(lines)
    yield str(len(TOUR)), offers[-1]


def _kill(ring: LocalRing) -> None:
    if not all(map(ring.pid, ring.nodes)):
        say("A node is dead already, and one alone would be no majority. Type :restart first.")
        return
    client = client_of(None, str(ring.folder))
    _await_copies(client, len(ring.nodes))
    serving = await_server(client)["node"]
    (node,) = (one for one in ring.nodes if ring.number(one) == serving)
    killed_s = time.monotonic()
    ring.stop([node], kill=True, timeout_s=DOWN_SECONDS_MAX)
    say(f"Killed node {serving} with SIGKILL, and its PostgreSQL with it.")
    await_detection(node, [one for one in ring.nodes if one != node])
    heir = await_server(client)["node"]
    say(
        f"Node {heir} has taken over after {time.monotonic() - killed_s:.1f} s, with every commit."
        " psql connects again, as an application's pool would."
    )


def _await_copies(client: AdminClient, count: int) -> None:
    """A new cluster's metadata log and ranges may begin on fewer nodes than a takeover needs."""
    until = time.monotonic() + START_SECONDS_MAX
    with console().status("Waiting until all nodes have their copies"):
        while not _has_copies(client, count):
            if time.monotonic() > until:
                raise UpError("not all nodes have their copies yet, so none was killed; see :status")
            time.sleep(POLL_SECONDS)


def _has_copies(client: AdminClient, count: int) -> bool:
    return len(client.ask("/metadata")["voters"]) == count and all(
        len(one["copies"]) == count and not one["moves_to"] for one in client.ask("/ranges")["ranges"]
    )


def _restart(ring: LocalRing) -> None:
    bring_up(ring)
    say("All nodes are up. A node that was down gets the writes that it missed.")


def _status(ring: LocalRing) -> None:
    status(data=str(ring.folder))


COMMANDS: Final = {"kill": _kill, "restart": _restart, "status": _status}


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
