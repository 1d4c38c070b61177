"""``ouro handover``: moves PostgreSQL's server to another node, or restarts it."""

import time
from typing import Annotated, Final

import typer

from ourodb.cli.admin import client_of, names, number_of
from ourodb.cli.arguments import Admin, AsJson, Data, Wait
from ourodb.cli.console import console
from ourodb.cli.output import refuse, say_result
from ourodb.client.admin import POLL_SECONDS, AdminClient

SECONDS_MAX: Final = 300


def handover(
    node: Annotated[
        str | None,
        typer.Argument(
            help="Number, address or name. The present node restarts it.", show_default="any other"
        ),
    ] = None,
    wait: Wait = True,
    admin: Admin = None,
    data: Data = None,
    as_json: AsJson = False,
) -> int:
    """Move PostgreSQL to another node; commits in flight end first, and clients connect again."""
    client = client_of(admin, data)
    asked = {} if node is None else {"node": number_of(client, node, names(admin, data))}
    answer = client.change("/handover", asked)
    heir = answer["node"]
    if wait and (serving := _await_server(client, answer["server"], heir)) != heir:
        instead = (
            f"node {serving} has taken over instead of node {heir}"
            if serving
            else "no new server has started"
        )
        return refuse(f"ouro handover: {instead}; ouro status says why", 1)
    say_result(answer, f"PostgreSQL {'serves' if wait else 'will start'} on node {heir}", as_json=as_json)
    return 0


def _await_server(client: AdminClient, after: int, heir: int) -> int:
    """Return the node of a later server, once that takes logins; 0 if the old one stays, or none comes."""
    until_s = time.monotonic() + SECONDS_MAX
    with console().status("PostgreSQL ends its commits") as progress:
        while time.monotonic() < until_s:
            report = client.poll("/handover")
            if report["serves"] and report["server"] >= after:
                return int(report["node"]) if report["server"] > after else 0
            if report["server"] > after:
                progress.update(f"PostgreSQL starts on node {report['node'] or heir}")
            time.sleep(POLL_SECONDS)
    return 0
