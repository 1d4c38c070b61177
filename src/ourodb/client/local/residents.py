"""Finds the nodes whose data a folder holds, and where they listen.

The folder is a ring's (``ouro up``, ``ouro serve --cores``) or one node's. A running node publishes its addresses
(``base.contact``); those of stopped nodes come from the ring's layout.
"""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Final

from ourodb.base.contact import is_running, read_contact
from ourodb.client.local import layout
from ourodb.config import Config

USUAL: Final = Config()
FOLDERS: Final = (layout.DEFAULT_FOLDER, USUAL.data)
"""The default folders of ``ouro up`` and ``ouro serve``."""


@dataclass(frozen=True, slots=True)
class Resident:
    """One node.

    Attributes:
        is_guessed: its folder has no contact file, as on a full disk: these are the usual addresses.
    """

    data: Path
    host: str
    cql_port: int
    admin_port: int
    is_guessed: bool = False

    @property
    def admin(self) -> str:
        return f"{self.host}:{self.admin_port}"


def residents(folder: Path) -> list[Resident]:
    """Return a folder's nodes, except those that have left their cluster.

    Raises:
        LayoutError: the folder holds neither a ring nor a node, or can't be read.
    """
    if not layout.is_there(folder):
        if (contact := read_contact(folder)) is not None:
            return [Resident(folder, contact.host, contact.cql_port, contact.admin_port)]
        if layout.holds_store(folder):
            return [Resident(folder, USUAL.listen, USUAL.cql_port, USUAL.admin_port, is_guessed=True)]
    found = []
    for node in layout.load(folder).members:
        data = folder / node.name
        contact = read_contact(data) if is_running(data) else None
        ports = contact or node
        host = node.address if contact is None else contact.host
        found.append(Resident(data, host, ports.cql_port, ports.admin_port))
    return found


def folder_here() -> Path | None:
    """The folder in the working directory that a command is about if it names none; None: there is none.

    It is the ring of ``ouro up``, unless that is stopped and ``ouro serve`` runs in its own default folder.

    Raises:
        LayoutError: a folder can't be read.
    """
    folders = [Path(name) for name in FOLDERS]
    for folder in folders:
        is_known = layout.is_there(folder) or read_contact(folder) is not None
        if is_known and any(is_running(node.data) for node in residents(folder)):
            return folder
    return folders[0] if layout.is_there(folders[0]) else None
