"""Finds unused loopback addresses and ports for a test ring, and creates temporary folders that don't pile up.

All of 127.0.0.0/8 is this machine, so every ring gets a random network of its own, where its nodes use the usual ports.

A folder's name identifies the process that created it. If that process was killed and left its folder behind, the next
ring removes it.
"""

from __future__ import annotations

import os
import random
import shutil
import socket
import tempfile
from collections.abc import Sequence
from ipaddress import IPv4Address
from pathlib import Path
from typing import Final

from ourodb.client.local.process import started_at
from ourodb.config import DEFAULT_POSTGRES_PORT

PREFIX: Final = "ouro-testing-"
PORTS: Final = (9042, 7000, 7070)
TRIES: Final = 50


class NoPlaceError(Exception):
    """There are no free addresses, or no way to use them."""


def free_network(nodes: int) -> tuple[str, tuple[int, int, int]]:
    """Return the first of ``nodes`` consecutive addresses, and ports that are free on all of them.

    Raises:
        NoPlaceError: none were found.
    """
    # Not the seeded generator of a test that wants to be repeatable: two processes would draw the same.
    chance = random.SystemRandom()
    for number in range(TRIES):
        first = IPv4Address("127.1.0.0") + 256 * chance.randrange(256 * 254) + 1
        # Something that listens on all addresses takes a port from all of them.
        ports = (PORTS[0] + 10 * number, PORTS[1] + 10 * number, PORTS[2] + 10 * number)
        if all(is_free(str(first + node), port) for node in range(nodes) for port in ports):
            return str(first), ports
    raise NoPlaceError("no loopback addresses with free ports were found")


def free_postgres_port(addresses: Sequence[str]) -> int:
    """Return a port that is free on all these addresses. Raises as ``free_network``."""
    for port in range(DEFAULT_POSTGRES_PORT, DEFAULT_POSTGRES_PORT + TRIES):
        if all(is_free(address, port) for address in addresses):
            return port
    raise NoPlaceError("no free port for PostgreSQL was found")


def is_free(address: str, port: int) -> bool:
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((address, port))
            probe.listen(1)
        except OSError:
            return False
    return True


def new_folder() -> Path:
    """Create a temporary folder, and remove those that dead processes left behind."""
    parent = Path(tempfile.gettempdir())
    for folder in parent.glob(f"{PREFIX}*"):
        if _is_abandoned(folder):
            shutil.rmtree(folder, ignore_errors=True)
    own = f"{PREFIX}{os.getpid()}-{started_at(os.getpid())}-{_pid_namespace()}-"
    return Path(tempfile.mkdtemp(prefix=own, dir=parent))


def _pid_namespace() -> str:
    """Containers may share a temporary folder. One can't see another's processes, and must not take them for dead."""
    return f"{Path('/proc/self/ns/pid').stat().st_ino & 0xFFFF:x}"


def _is_abandoned(folder: Path) -> bool:
    pid, _, rest = folder.name.removeprefix(PREFIX).partition("-")
    ticks, _, rest = rest.partition("-")
    namespace, has_namespace, _ = rest.partition("-")
    if not pid.isdigit() or not ticks.isdigit() or (has_namespace and namespace != _pid_namespace()):
        return False
    try:
        return folder.stat().st_uid == os.getuid() and started_at(int(pid)) != int(ticks)
    except OSError:
        return False
