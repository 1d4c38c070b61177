"""``ouro servers``: shows or chooses whether one node runs PostgreSQL, or all."""

import time
from enum import StrEnum
from typing import Annotated, Any

import typer

from ourodb.cli.admin import client_of
from ourodb.cli.arguments import Admin, AsJson, Data, Wait
from ourodb.cli.console import console
from ourodb.cli.handover import SECONDS_MAX
from ourodb.cli.output import refuse, say_result
from ourodb.client.admin import POLL_SECONDS, AdminClient


class Choice(StrEnum):
    ALL = "all"
    ONE = "one"


def servers(
    choice: Annotated[
        Choice | None,
        typer.Argument(
            help="A change ends all connections once.", case_sensitive=False, show_default="no change"
        ),
    ] = None,
    wait: Wait = True,
    admin: Admin = None,
    data: Data = None,
    as_json: AsJson = False,
) -> int:
    """Show or choose whether all nodes with --postgres serve it, or one."""
    client = client_of(admin, data)
    if choice is None:
        report = client.poll("/servers")
    else:
        report = client.change("/servers", {"all_serve": choice is Choice.ALL})
        if wait and not (report := _await_servers(client))["is_settled"]:
            return refuse("ouro servers: not all servers have started; ouro status says why", 1)
    nodes = ", ".join(f"node {node}" for node in report["serving"]) or "no node yet"
    text = f"{'All nodes are' if report['all_serve'] else 'One node is'} to serve PostgreSQL. It serves on {nodes}"
    say_result(report, text, as_json=as_json)
    return 0


def _await_servers(client: AdminClient) -> Any:
    until_s = time.monotonic() + SECONDS_MAX
    with console().status("PostgreSQL starts") as progress:
        while not (report := client.poll("/servers"))["is_settled"] and time.monotonic() < until_s:
            progress.update(f"PostgreSQL starts, and serves on {len(report['serving'])} so far")
            time.sleep(POLL_SECONDS)
    return report
