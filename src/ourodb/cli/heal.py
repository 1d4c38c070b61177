"""``ouro heal``: shows and controls the automatic removal of dead nodes."""

from typing import Annotated, Any

import typer

from ourodb.cli.admin import client_of
from ourodb.cli.arguments import Admin, AsJson, Data, Wait
from ourodb.cli.output import nodes_are, refuse, say_result
from ourodb.cli.removal import watch


def heal(
    pause: Annotated[bool, typer.Option("--pause", help="Stop removing dead nodes until --resume.")] = False,
    resume: Annotated[bool, typer.Option("--resume", help="End a --pause.")] = False,
    now: Annotated[
        bool, typer.Option("--now", help="Remove the nodes that are down now, even a whole rack.")
    ] = False,
    admin: Admin = None,
    data: Data = None,
    wait: Wait = True,
    as_json: AsJson = False,
) -> int:
    """Show or control the automatic removal of nodes that stay down."""
    flags = {"pause": pause, "resume": resume, "now": now}
    asked = {name: True for name in flags if flags[name]}
    if len(asked) > 1:
        return refuse("ouro heal: one of --pause, --resume and --now")
    client = client_of(admin, data)
    report = client.change("/heal", asked or None)
    healed = report["nodes"] if now and wait else []
    stayed = [node for node in healed if not watch(client, node)]
    lines = _now(report, is_over=wait and not stayed) if now else _standing(report)
    say_result(report, *lines, as_json=as_json)
    is_refused = now and report["obstacles"] and not report["nodes"]
    return 1 if stayed or is_refused else 0


def _standing(report: dict[str, Any]) -> list[str]:
    after = report["heal_after_s"]
    if report["is_paused"]:
        first = "healing is paused (ouro heal --resume)"
    elif after:
        first = f"a node that has been down for {after:,} s is given up, and its ranges get new replicas"
    else:
        first = "this node never gives up a node that is down (--heal-after 0)"
    return [first, *(node["text"] for node in report["nodes"])]


def _now(report: dict[str, Any], *, is_over: bool) -> list[str]:
    nodes, obstacles = report["nodes"], report["obstacles"]
    lines = []
    if nodes:
        whose = "its" if len(nodes) == 1 else "their"
        if is_over:
            lines.append(f"{nodes_are(nodes)} no member any more; {whose} ranges have other replicas")
        else:
            lines.append(f"{nodes_are(nodes)} given up; ouro operations shows how far it is")
    refused = [f"node {node} isn't healed: {obstacle}" for node, obstacle in obstacles.items()]
    return refused + lines or ["no node is down"]
