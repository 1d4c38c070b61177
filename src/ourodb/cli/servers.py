"""``ouro servers``: shows or restarts the nodes' PostgreSQL servers. Other commands wait for servers here."""

import sys
import time
from collections.abc import Mapping
from typing import Annotated, Any, Final

import typer
from rich.text import Text

from ourodb.cli.admin import client_of
from ourodb.cli.arguments import Admin, AsJson, Data, Wait
from ourodb.cli.console import console
from ourodb.cli.output import refuse, say, say_result
from ourodb.client.admin import POLL_SECONDS, AdminClient
from ourodb.config import NO_SINGLE_SERVER

SECONDS_MAX: Final = 300
GRACE_SECONDS: Final = 10
"""How long a command waits for a node that is down, or whose server has failed to start."""
NOT_STARTED: Final = "no new server has started; ouro status says why"


def servers(
    choice: Annotated[
        str | None,
        typer.Argument(metavar="[all]", help="Wait until every server takes logins.", show_default=False),
    ] = None,
    restart: Annotated[
        bool,
        typer.Option(
            "--restart",
            help="Restart the servers one at a time, to apply settings such as max_connections.",
        ),
    ] = False,
    wait: Wait = True,
    admin: Admin = None,
    data: Data = None,
    as_json: AsJson = False,
) -> int:
    """Show or restart the PostgreSQL servers."""
    if choice is not None and choice.lower() != "all":
        return refuse(
            f"ouro servers: {NO_SINGLE_SERVER if choice.lower() == 'one' else 'its only argument is all'}"
        )
    if restart and (choice is not None or not wait):
        return refuse("ouro servers: --restart goes without all and --no-wait")
    client = client_of(admin, data)
    if restart and (failure := _restart_in_turn(client)):
        return refuse(f"ouro servers: {failure}", 1)
    if choice is None:
        report = client.poll("/servers")
    else:
        report = client.change("/servers", {"all_serve": True})
        if wait and (report := await_servers(client))["missing"]:
            return refuse(f"ouro servers: {_format_report(report)}", 1)
    say_result(report, _format_report(report), as_json=as_json)
    return 0


def _restart_in_turn(client: AdminClient) -> str:
    """Restart each server once the one before it takes logins again. Return why that has stopped early, if it has."""
    report = await_servers(client)
    if report["missing"] or not report["serving"]:
        return (
            f"nothing was restarted, since {causes(report) or 'no node serves PostgreSQL'}."
            " `ouro handover NODE` restarts a single server"
        )
    for node in report["serving"]:
        say(f"Restarting PostgreSQL on node {node}", sys.stderr)
        if failure := await_handover(client, client.change("/handover", {"node": node})):
            return f"{failure}. No further server was restarted"
    return ""


def await_servers(client: AdminClient) -> Any:
    """Return the report once no server is missing, or once none of the missing ones is likely to come."""
    began_s = time.monotonic()
    with console(sys.stderr).status("PostgreSQL starts") as progress:
        while (report := client.poll("/servers"))["missing"]:
            if time.monotonic() - began_s > (GRACE_SECONDS if report["is_settled"] else SECONDS_MAX):
                break
            progress.update(Text(f"PostgreSQL serves on {len(report['serving'])} so far; {causes(report)}"))
            time.sleep(POLL_SECONDS)
    return report


def await_handover(client: AdminClient, answer: Mapping[str, Any]) -> str:
    """Wait until the node that has given this answer has a later server that takes logins. Return why not, if not."""
    after, node = answer["server"], answer["node"]
    began_s = time.monotonic()
    with console().status(f"PostgreSQL restarts on node {node}"):
        while (waited_s := time.monotonic() - began_s) < SECONDS_MAX:
            report = client.poll("/servers")
            for one in report["servers"]:
                if one["node"] == node:
                    return "" if one["server"] > after else NOT_STARTED
            for one in report["missing"]:
                if one["node"] == node and not one["is_starting"] and waited_s > GRACE_SECONDS:
                    return f"node {node} {one['cause']}"
            time.sleep(POLL_SECONDS)
    return NOT_STARTED


def causes(report: Mapping[str, Any]) -> str:
    return "; ".join(f"node {one['node']} {one['cause']}" for one in report["missing"])


def _format_report(report: Mapping[str, Any]) -> str:
    nodes = ", ".join(f"node {node}" for node in report["serving"]) or "no node yet"
    text = f"PostgreSQL serves on {nodes}"
    return f"{text}; {causes(report)}" if report["missing"] else text
