"""``ouro decommission``, ``remove`` and ``heal`` take nodes or machines out of the cluster; ``cancel`` stops it."""

import sys
import textwrap
import time
from collections.abc import Collection, Sequence
from typing import Annotated, Any

import typer

from ourodb.cli.admin import client_of, names, numbers_of
from ourodb.cli.arguments import Admin, AsJson, Data, Wait
from ourodb.cli.console import Bar
from ourodb.cli.move_bar import MoveBar
from ourodb.cli.output import nodes_are, refuse, say_result
from ourodb.client.admin import POLL_SECONDS, AdminClient, AdminError, NoAnswerError

IDLE_SECONDS_MAX = 15.0
"""Without a move for this long, the removal counts as rolled back; an uncommitted change fails sooner."""
IN_DOUBT = " is in doubt: "
"""In the answer of a node that can't tell whether the metadata log has taken its request."""
LINGER_SECONDS_MAX = 120.0
"""How long a command waits for a cancelled newcomer to give its ranges up."""


def decommission(
    node: Annotated[
        list[str] | None,
        typer.Argument(
            help="A machine's host name or address, for all its nodes; or one node's number, HOST:PORT or name.",
            show_default="the node at --admin, or the machine in --data",
        ),
    ] = None,
    force: Annotated[
        bool, typer.Option("--force", help="Go ahead even if a machine then holds two replicas of a row.")
    ] = False,
    admin: Admin = None,
    data: Data = None,
    wait: Wait = True,
    as_json: AsJson = False,
) -> int:
    """Move a live machine's or node's rows to the others, and take it out of the cluster."""
    client, named = client_of(admin, data), names(admin, data)
    numbers = numbers_of(client, node or (), named)
    if not node and named and all(name.startswith("core") for name in named.values()):
        numbers = [one["id"] for one in client.ask("/status")["members"] if one["address"] in named]
    return leave(client, numbers, is_dead=False, wait=wait, as_json=as_json, is_forced=force)


def remove(
    node: Annotated[
        list[str],
        typer.Argument(
            help="Host names or addresses of machines that are down, or numbers or names of nodes."
        ),
    ],
    force: Annotated[
        bool,
        typer.Option(
            "--force",
            help="Remove them even if that loses rows or recent writes, leaves two replicas of a row on one machine, or"
            " cancels a replacement.",
        ),
    ] = False,
    admin: Admin = None,
    data: Data = None,
    wait: Wait = True,
    as_json: AsJson = False,
) -> int:
    """Remove machines or nodes that are gone for good; their rows are copied from the replicas that remain."""
    client = client_of(admin, data)
    numbers = numbers_of(client, node, names(admin, data))
    return leave(client, numbers, is_dead=True, wait=wait, as_json=as_json, is_forced=force)


def cancel(
    node: Annotated[
        list[str], typer.Argument(help="Host names or addresses of machines, or numbers of nodes.")
    ],
    admin: Admin = None,
    data: Data = None,
    as_json: AsJson = False,
) -> int:
    """Cancel the joining, replacement, decommission or removal of machines or nodes."""
    client = client_of(admin, data)
    answer = client.change("/cancel", {"nodes": numbers_of(client, node, names(admin, data))})
    lines = ["cancelled"]
    if staying := answer["staying"]:
        lines.append(f"{nodes_are(staying)} still in the cluster")
    if newcomers := answer["newcomers"]:
        lines.append(f"{nodes_are(newcomers)} leaving again, and can join only with an empty data directory")
    say_result(answer, "; ".join(lines), as_json=as_json)
    return 0


def leave(
    client: AdminClient,
    nodes: Sequence[int],
    *,
    is_dead: bool,
    wait: bool,
    as_json: bool,
    is_forced: bool = False,
) -> int:
    """Make nodes leave, and wait until they have; returns the exit code.

    Args:
        nodes: their numbers; empty means the node that gets the request.
        is_dead: they are down, and won't come back.
        is_forced: even if data is lost.
    Raises:
        AdminError: no node responds, or a node can't leave.
    """
    if not nodes and len(client.addresses) > 1:
        raise AdminError(
            "which node is to leave? Say its number (ouro status shows them), or name it with --admin HOST:PORT"
        )
    path = "/remove" if is_dead else "/decommission"
    asked: dict[str, Any] = {"force": True} if is_forced else {}
    if nodes:
        asked["nodes"] = nodes
    own = [] if is_dead else _asked_leaver(client, nodes)
    try:
        answer = client.change(path, asked)
    except AdminError as error:
        # A node without rows leaves at once. The members then refuse it, so it never hears that its request succeeded.
        if not (own and wait and (not error.status or IN_DOUBT in str(error))):
            raise
        answer = {"node": own[0]}
    _warn(answer.get("awaits", ()), nodes)
    for loss in answer.get("losses", ()):
        sys.stderr.write(textwrap.fill(f"ouro: {loss}", 80, subsequent_indent="  ") + "\n")
    numbers = nodes or [answer["node"]]
    if cancelled := answer.get("cancelled", ()):
        sys.stderr.write(f"ouro: the replacement is cancelled, and {nodes_are(cancelled)} leaving again\n")
    stayed = watch(client, numbers, is_asked=bool(own), cancelled=cancelled) if wait else []
    for going in numbers:
        if not wait:
            text = f"node {going} is leaving; ouro status shows how far it is"
        elif going in stayed:
            text = f"node {going} stays; ouro operations or ouro status says why"
        else:
            text = f"node {going} is no member any more"
        say_result({"node": going, "is_gone": wait and going not in stayed}, text, as_json=as_json)
    return 1 if stayed else 0


def _asked_leaver(client: AdminClient, nodes: Sequence[int]) -> list[int]:
    """Return the node that answers, if the client has only nodes to ask that are to leave; else nothing."""
    if len(client.addresses) > max(len(nodes), 1):
        return []
    members = client.ask("/status")["members"]
    return [one["id"] for one in members if one["is_this_node"] and (not nodes or one["id"] in nodes)]


def _warn(awaited: Sequence[int], nodes: Sequence[int]) -> None:
    """Warn that other nodes are down too, so that the move will be rolled back unless they return soon."""
    if awaited:
        together = " ".join(map(str, sorted({*nodes, *awaited})))
        sys.stderr.write(
            f"ouro: {nodes_are(awaited)} down, too, and the move is undone in half a minute unless all are up by then."
            f" What is gone for good is removed together: ouro remove {together}\n"
        )


def watch(
    client: AdminClient, nodes: Sequence[int], *, is_asked: bool = False, cancelled: Collection[int] = ()
) -> list[int]:
    """Show progress until the nodes are gone. Return those that stay: their move failed, or ranges still need them.

    Args:
        is_asked: only leaving nodes are being polled, so their silence means that they have left.
        cancelled: newcomers, which linger only until their ranges have left them.
    Raises:
        AdminError: no node responds for a while, so the outcome is unknown.
    """
    if not nodes:
        return []
    has_begun = False
    idle_since = time.monotonic()
    who = f"node {nodes[0]}" if len(nodes) == 1 else f"the move of nodes {', '.join(map(str, nodes))}"
    with Bar(f"{who} waits for its turn") as bar:
        progress = MoveBar(bar)
        while True:
            try:
                report = client.poll("/status", may_end=is_asked)
            except AdminError as error:
                if is_asked and isinstance(error, NoAnswerError):
                    return []
                raise AdminError(f"whether node {nodes[0]} has left can't be told: {error}") from error
            members = [one for one in report["members"] if one["id"] in nodes]
            is_asked = len(client.addresses) <= len(nodes) and any(one.get("is_this_node") for one in members)
            move: dict[str, Any] | None = report["move"]
            is_moving = any(one["movement"] is not None and not one.get("lingers") for one in members)
            has_begun |= is_moving
            if is_moving or move is not None:
                idle_since = time.monotonic()
            idle_s = time.monotonic() - idle_since
            is_awaited = idle_s < LINGER_SECONDS_MAX and any(one["id"] in cancelled for one in members)
            may_begin = (
                not has_begun
                and idle_s <= IDLE_SECONDS_MAX
                and any(not one.get("lingers") for one in members)
            )
            if not (is_moving or is_awaited or may_begin):
                return [one["id"] for one in members]
            if move is not None and not {*nodes}.isdisjoint(move["nodes"]):
                progress.show(move)
            time.sleep(POLL_SECONDS)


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
    stayed = watch(client, healed)
    lines = _healed(report, is_over=wait and not stayed) if now else _healing_status(report)
    say_result(report, *lines, as_json=as_json)
    is_refused = now and report["obstacles"] and not report["nodes"]
    return 1 if stayed or is_refused else 0


def _healing_status(report: dict[str, Any]) -> list[str]:
    after = report["heal_after_s"]
    if report["is_paused"]:
        first = "healing is paused (ouro heal --resume)"
    elif after:
        first = f"a node that has been down for {after:,} s is given up, and its ranges get new replicas"
    else:
        first = "this node never gives up a node that is down (--heal-after 0)"
    return [first, *(node["text"] for node in report["nodes"])]


def _healed(report: dict[str, Any], *, is_over: bool) -> list[str]:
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
