"""Decides how many processes ``ouro serve`` runs where ``--cores`` names no number.

A data folder keeps the processes that it has, since each holds a share of the rows. A new folder gets one for each
core, but only if no option suggests that the operator means one node. Addresses, ports and seeds do: other nodes,
firewalls and containers then count on one member at one port. So do certificates, sizes of caches and most others.
``--cores 0`` asks for all cores in spite of them.

The default's processes have the same ports at different loopback addresses. So every driver finds them all, and the
next ports and the next addresses stay free for further nodes on the machine.
"""

from __future__ import annotations

import socket
from collections.abc import Collection, Sequence
from dataclasses import replace
from typing import Final

from ourodb import limits
from ourodb.cli.local import layout
from ourodb.config import Config
from ourodb.machine import memory_bytes, usable_cores

NEUTRAL: Final = frozenset({"data", "durability", "log_level"})
"""Options that mean the same for several processes as for one."""
PLACES: Final = frozenset({"listen", "advertise", "core_addresses"})
FURTHER_ADDRESS: Final = "127.0.70.{}"
"""Of the default's processes from the second on, by their number."""


def with_cores(config: Config, given: Collection[str]) -> Config:
    """Return the config with the number of processes, and with their addresses if they get some.

    Args:
        given: the names of the options that the operator has set.
    Raises:
        LayoutError: the data folder can't be read.
    """
    one = replace(config, cores=1)
    if layout.is_there(config.data_path):
        plan = layout.load(config.data_path)
        if not plan.is_of_cores:
            return one
        addresses = [node.address for node in plan.nodes]
        if PLACES.isdisjoint(given) and len(set(addresses)) > 1:
            # Addresses on a network aren't remembered: the logins and certificates that went with them aren't either.
            is_local = all(address.startswith("127.") for address in addresses)
            return _at(config, addresses) if is_local else one
        return replace(config, cores=len(plan.nodes))
    if not _is_new(config):
        return one
    count = chosen_count()
    if "cores" in given:
        return replace(config, cores=count)
    if count == 1 or not NEUTRAL.issuperset(given):
        return one
    addresses = [config.listen, *[FURTHER_ADDRESS.format(number) for number in range(2, count + 1)]]
    # One process reports a port that is taken, and leaves no layout behind that would bind the next attempt.
    return _at(config, addresses) if all(_is_free(config, address) for address in addresses) else one


def chosen_count() -> int:
    """Return how many processes this machine, or this container, has cores and memory for."""
    return max(min(usable_cores(), memory_bytes() // limits.CORE_MEMORY_BYTES, limits.CORES_CHOSEN_MAX), 1)


def _at(config: Config, addresses: Sequence[str]) -> Config:
    return replace(config, cores=len(addresses), core_addresses=",".join(addresses))


def _is_new(config: Config) -> bool:
    """Whether the data folder is missing or empty. A damaged store may lack any one file, and must be reported."""
    try:
        return all(path.name == "lost+found" for path in config.data_path.iterdir())
    except OSError as error:
        return isinstance(error, FileNotFoundError)


def _is_free(config: Config, address: str) -> bool:
    """Whether a node can take its ports at this address."""
    try:
        for port in (config.cql_port, config.peer_port, config.admin_port):
            socket.create_server((address, port)).close()
    except OSError:
        return False
    return True
