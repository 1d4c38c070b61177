"""Finds the nodes that ``--admin`` and ``--data`` mean.

A command asks the node that ``--admin`` names; otherwise a node of the folder that ``--data`` names or that the working
directory contains; and only without such a folder, the node at the default address. In a ring it asks the first node
that runs and responds, so ``ouro status`` still works when the first node has died.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from ourodb.base.contact import is_running
from ourodb.client.admin import AdminClient, AdminError, NoAnswerError, call, split
from ourodb.client.credentials import current
from ourodb.client.local.layout import LayoutError, is_there, load
from ourodb.client.local.residents import Resident, folder_here, residents
from ourodb.client.local.ring import how_to_start, shown
from ourodb.config import expanded

DEFAULT_ADMIN: Final = "127.0.0.1:7070"


def client_of(admin: str | None, data: str | None) -> AdminClient:
    """Return a client of the ``candidates``."""
    return AdminClient(candidates(admin, data))


def candidates(admin: str | None, data: str | None) -> Sequence[str]:
    """Return the admin addresses to try, in order.

    Args:
        admin: the operator's ``--admin HOST:PORT``.
        data: the operator's ``--data``, the folder of a ring or a node on this machine.
    Raises:
        AdminError: the address is malformed, or as ``meant``.
    """
    if admin is not None:
        split(admin)
        beside(data)
        return [admin]
    return [node.admin for node in meant(data)] or [DEFAULT_ADMIN]


def meant(data: str | None) -> list[Resident]:
    """Return the local nodes that a command without an address refers to; empty if there is no such folder.

    The command uses their secret and TLS settings from now on. If it found the folder by itself, it prints which.

    Args:
        data: as for ``candidates``.
    Raises:
        AdminError: the folder holds no node, or none that runs.
    """
    try:
        folder = _folder(data)
        nodes = [] if folder is None else residents(folder)
        current.turn_to(folder, nodes)
        if folder is None:
            return []
        what = f"the {'ring' if is_there(folder) else 'node'} in {shown(folder)}"
        if not any(is_running(node.data) for node in nodes):
            raise NoAnswerError(f"{what} doesn't run; start it: {how_to_start(folder)}")
    except (LayoutError, OSError) as error:
        raise AdminError(str(error)) from error
    if nodes[0].is_guessed:
        _check_guess(nodes[0])
    if data is None:
        tell_which(what)
    return nodes


def beside(data: str | None) -> list[Resident]:
    """Return the folder's nodes for a command that names an address; it only uses their secret and TLS."""
    try:
        folder = _folder(data)
        nodes = [] if folder is None else residents(folder)
    except LayoutError, OSError:
        nodes = []
    current.turn_to(None if data is None else expanded(data), nodes, is_bound=False)
    return nodes


def _folder(data: str | None) -> Path | None:
    return folder_here() if data is None else expanded(data)


def _check_guess(node: Resident) -> None:
    """Raises AdminError unless the node of that folder is the one that answers at the usual address."""
    try:
        if call(node.admin, "/status").get("data") == str(node.data.resolve()):
            return
    except NoAnswerError:
        pass
    raise AdminError(f"the node in {shown(node.data)} doesn't say where it listens; add --admin HOST:PORT")


def tell_which(what: str) -> None:
    """Print a note on standard error, unless that is the same pipe or file as standard output."""
    try:
        is_mixed = not sys.stderr.isatty() and os.path.sameopenfile(sys.stdout.fileno(), sys.stderr.fileno())
    except OSError:
        is_mixed = False
    if not is_mixed:
        sys.stderr.write(f"({what})\n")


def names(admin: str | None, data: str | None) -> Mapping[str, str]:
    """Return the folder names of a local ring's nodes, by their peer addresses.

    Args:
        admin, data: as for ``candidates``.
    """
    try:
        folder = None if admin is not None else _folder(data)
        if folder is None or not is_there(folder):
            return {}
        return {node.peer: node.name for node in load(folder).nodes}
    except LayoutError, OSError:
        return {}


def numbers_of(client: AdminClient, nodes: Sequence[str], named: Mapping[str, str]) -> list[int]:
    """Resolve nodes and machines to members. A host name, or an address without a port, means all its processes.

    Args and errors are as for ``number_of``.
    """
    members = [] if all(node.isdecimal() for node in nodes) else client.ask("/status")["members"]
    numbers: list[int] = []
    for node in nodes:
        is_one = node.isdecimal() or node in named.values()
        found = [
            one for one in members if not is_one and node in (one["host"], _without_port(one["address"]))
        ]
        if len({one["host"] for one in found}) == 1:
            numbers += [one["id"] for one in found]
        else:
            numbers.append(number_of(client, node, named))
    return list(dict.fromkeys(numbers))


def _without_port(address: str) -> str:
    """Return a member's address without its port, which is 0 once a successor has taken it."""
    return address.rpartition(":")[0]


def number_of(client: AdminClient, node: str, named: Mapping[str, str]) -> int:
    """Resolve a node's number, address or name to its number in the cluster.

    Args:
        named: see ``names``.
    Raises:
        AdminError: no node responds, or there is no such node.
    """
    if node.isdecimal():
        return int(node)
    found = [
        member["id"]
        for member in client.ask("/status")["members"]
        if node in (named.get(member["address"]), member["address"], member["cql"])
        or node == _without_port(member["address"])
    ]
    if len(found) != 1:
        what = f"{len(found)} nodes are at {node}" if found else f"there is no node '{node}'"
        raise AdminError(f"{what}; name it by its number, which ouro status shows")
    return int(found[0])
