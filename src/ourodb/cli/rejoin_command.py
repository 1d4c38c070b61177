"""Builds the command that lets a machine which has lost its disk rejoin at its old address."""

from __future__ import annotations

import os
import shlex
import shutil
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from ourodb.config import CORES_VARIABLE, Config
from ourodb.errors import AddressOfDeadMember

ASIDE: Final = 100
"""The offset from a node's usual ports to the temporary ones that it uses until it has joined."""


def advice(problem: AddressOfDeadMember, arguments: Sequence[str], config: Config) -> str:
    """What went wrong, and the whole command line by which the node joins.

    Args:
        arguments: after ``ouro serve``, as they were given.
    """
    replacing = [*arguments, "--replace", str(problem.node)]
    parent = os.environ.get(CORES_VARIABLE)
    if parent is not None:
        # Each of the machine's members is another number.
        return f"{problem}:\n    {parent} --take-back on"
    if not problem.knows_no_return:
        return f"{problem}:\n    {_command(replacing)}"
    ports = (("--peer-port", config.peer_port), ("--cql-port", config.cql_port))
    aside = [word for option, port in ports for word in (option, str(_aside(port)))]
    return (
        f"{problem}. Upgrade one of them, name it with --join, and start this node with:\n"
        f"    {_command(replacing)}\n"
        "Or let it join at other ports, and start it as usual once `ouro status` shows that it owns its share:\n"
        f"    {_command([*replacing, *aside])}"
    )


def _aside(port: int) -> int:
    return port + ASIDE if port + ASIDE < 65536 else port - ASIDE


def _command(arguments: Sequence[str]) -> str:
    """Format a ``serve`` command line for this machine; of a repeated option the last one counts."""
    return shlex.join([*program(), "serve", *arguments])


def program() -> list[str]:
    """How ``ouro`` was called."""
    called = Path(sys.argv[0])
    if called.name == "__main__.py" or not called.exists():
        return [sys.executable, "-m", "ourodb.cli"]
    found = shutil.which(called.name)
    return [called.name if found is not None and Path(found) == called else str(called)]
