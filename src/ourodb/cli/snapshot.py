"""``ouro snapshot`` and ``ouro snapshots``: take, list and delete snapshots.

Each node takes its own snapshot of what it holds at that moment. The nodes of a ring do so at about the same time, so a
write in flight may be in only some snapshots, just as it may be on only some nodes. Every write that a keyspace with
leaders has acknowledged earlier is in at least one of them.
"""

import sys
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated, Any, NamedTuple, Self

import typer

from ourodb.cli.admin import candidates, names
from ourodb.cli.arguments import Admins, AsJson, Data
from ourodb.cli.console import console, plain_table, size
from ourodb.cli.output import refuse, say, say_json, say_result
from ourodb.client.admin import AdminClient, AdminError, call_all
from ourodb.client.local import layout
from ourodb.client.local.ring import ring_around, shown

REQUEST_SECONDS_MAX = 3600


class Nodes(NamedTuple):
    """The nodes that a command addresses.

    Attributes:
        are_several: there could be more than one, so the output is a list that names each node.
    """

    addresses: Sequence[str]
    are_several: bool

    @classmethod
    def of(cls, admins: Sequence[str] | None, data: str | None, *, joins_ring: bool = True) -> Self:
        """Return all nodes that the operator named, otherwise all nodes of the folder.

        Args:
            joins_ring: add the nodes of the ring in ``data`` to ``admins``.
        Raises:
            AdminError: as ``candidates``.
        """
        found = candidates(admins[0] if admins else None, data)
        if not admins:
            return cls(found, data is not None or bool(names(None, None)))
        ring = candidates(None, data) if joins_ring and data is not None and names(None, data) else ()
        return cls(list(dict.fromkeys([*admins, *ring])), data is not None or len(admins) > 1)


def snapshot(
    name: Annotated[str, typer.Argument(help="Name of the snapshot.")],
    admin: Admins = None,
    data: Data = None,
    as_json: AsJson = False,
) -> int:
    """Take a snapshot of a node, or of each node of a local cluster, within its data directory."""
    nodes = Nodes.of(admin, data)
    if nodes.are_several:
        return _make_all(nodes.addresses, name, as_json=as_json)
    reply = AdminClient(nodes.addresses).ask("/snapshot", {"name": name}, timeout_s=REQUEST_SECONDS_MAX)
    if (ring := ring_around(Path(reply["path"]).parent.parent)) and layout.load(ring).is_of_cores:
        warning = f"it has only the rows of one process of ouro serve; --data {shown(ring)} takes all"
        reply = {**reply, "warnings": [*reply.get("warnings", ()), warning]}
    say_result(reply, f"snapshot {reply['name']}: {_made(reply)}", *_warnings([reply]), as_json=as_json)
    return 0


def _make_all(addresses: Sequence[str], name: str, *, as_json: bool) -> int:
    """Ask several nodes at a time; returns the exit code, 2 if one of them couldn't."""
    made = _each(addresses, "/snapshot", {"name": name})
    several = [{"admin": address, **one} for address, one in made.items()]
    lines = [f"{address}: {_made(one)}" for address, one in made.items()]
    # Programs that read the answer of a single node find the first one's.
    first = next(iter(made.values()), {})
    say_result({**first, "snapshots": several}, *lines, *_warnings(several), as_json=as_json)
    return 0 if len(made) == len(addresses) else 2


def _made(reply: Mapping[str, Any]) -> str:
    return f"{reply['files']} files, {size(reply['bytes'])}, in {shown(Path(reply['path']))}"


def _warnings(replies: Sequence[Mapping[str, Any]]) -> list[str]:
    return list(dict.fromkeys(f"! {text}" for one in replies for text in one.get("warnings", ())))


def _each(addresses: Sequence[str], path: str, body: Mapping[str, Any] | None) -> dict[str, dict[str, Any]]:
    """Send a request to several nodes in parallel, and return the responses; failures go to standard error."""
    outcomes = call_all(addresses, path, body, timeout_s=REQUEST_SECONDS_MAX)
    for address, one in outcomes.items():
        if isinstance(one, AdminError):
            sys.stderr.write(f"ouro: {address}: {one}\n")
    return {address: one for address, one in outcomes.items() if isinstance(one, dict)}


def _discard(addresses: Sequence[str], unwanted: Sequence[str], *, as_json: bool) -> int:
    """Delete snapshots on these nodes; returns exit code 2 if one may remain, or no node had one of the names."""
    code = 0
    deleted: list[dict[str, str]] = []
    for name in dict.fromkeys(unwanted):
        answers = _each(addresses, "/snapshots/delete", {"name": name})
        had = [address for address, one in answers.items() if one["deleted"]]
        deleted += [{"admin": address, "name": name} for address in had]
        if len(answers) < len(addresses):
            code = 2
        elif not had:
            code = refuse(f"ouro: there is no snapshot {name}; ouro snapshots lists them")
        if had and not as_json:
            say(f"deleted {name} at {', '.join(had)}")
    if as_json:
        say_json({"deleted": deleted})
    return code


def snapshots(
    delete: Annotated[
        list[str] | None, typer.Option(metavar="NAME", help="Delete this snapshot. May be repeated.")
    ] = None,
    admin: Admins = None,
    data: Data = None,
    as_json: AsJson = False,
) -> int:
    """List or delete the snapshots of a node, or of each node of a local cluster."""
    nodes = Nodes.of(admin, data, joins_ring=False)
    if delete:
        return _discard(nodes.addresses, delete, as_json=as_json)
    if nodes.are_several:
        answers = _each(nodes.addresses, "/snapshots", None)
        found = [
            {"admin": address, **one} for address, reply in answers.items() for one in reply["snapshots"]
        ]
        silent = len(nodes.addresses) - len(answers)
    else:
        reply = AdminClient(nodes.addresses).ask("/snapshots", timeout_s=REQUEST_SECONDS_MAX)
        found, silent = reply["snapshots"], 0
    if as_json:
        say_json({"snapshots": found})
    elif silent < len(nodes.addresses):
        _print(sorted(found, key=lambda one: one["name"]))
    return 2 if silent else 0


def _print(snapshots: Sequence[Mapping[str, Any]]) -> None:
    """One row each, and then what is wrong with some."""
    if not snapshots:
        say("no snapshots; ouro snapshot NAME makes one")
        return
    table = plain_table(
        "name", *(["node at"] if "admin" in snapshots[0] else []), "created (UTC)", "size", right=("size",)
    )
    for one in snapshots:
        created = (
            "?" if "error" in one else f"{datetime.fromtimestamp(one['created_us'] / 1_000_000, UTC):%F %T}"
        )
        table.add_row(
            one["name"], *([one["admin"]] if "admin" in one else []), created, size(one.get("bytes"))
        )
    console().print(table)
    for one in snapshots:
        if "error" in one:
            say(f"! {one['error']}")
