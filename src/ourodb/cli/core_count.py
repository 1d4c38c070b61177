"""Decides how many processes ``ouro serve`` runs.

A data folder keeps the processes that it has, since each holds a share of the rows. A new one gets one for each core.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from ourodb.base import limits
from ourodb.base.machine import memory_bytes, usable_cores
from ourodb.client.local import layout
from ourodb.client.local.process import who_listens
from ourodb.config import Config

PLAIN_OPTIONS: Final = {"data", "durability", "auth", "memory_mb", "log_level"}
"""They mean the same for several processes as for one, unlike an address, a port or the size of a cache."""


def counted(**options: Any) -> Config:
    """Return the configuration with these options, and its number of processes. Raises as ``count_for``."""
    config = Config(**options)
    ports = (config.cql_port, config.peer_port, config.admin_port)
    # A start that fails on a taken port must leave the folder fit for any options.
    is_plain = options.keys() <= PLAIN_OPTIONS and not any(who_listens(config.listen, one) for one in ports)
    is_left_open = "cores" not in options and (is_plain or layout.is_there(config.data_path))
    count = (
        count_for(config.data_path, config.memory_mb) if is_left_open or config.cores == 0 else config.cores
    )
    if not is_left_open or count == 1 or options.keys() & {"listen", "advertise", "core_addresses"}:
        return replace(config, cores=count)
    # The next ports, and the next addresses of loopback, are where people start a second node.
    others = [f"127.0.70.{number}" for number in range(2, count + 1)]
    return replace(config, cores=count, core_addresses=",".join([config.listen, *others]))


def count_for(folder: Path, memory_mb: int = 0) -> int:
    """Return the number of processes for a data folder.

    Raises:
        LayoutError: the folder can't be read.
    """
    if layout.is_there(folder):
        plan = layout.load(folder)
        return len(plan.nodes) if plan.is_of_cores else 1
    if not layout.is_new(folder):
        return 1
    # A core's memory includes the page cache's half, which --memory-mb doesn't.
    room_bytes = 2 * memory_mb * limits.MIB or memory_bytes()
    return max(min(usable_cores(), room_bytes // limits.CORE_MEMORY_BYTES, limits.CORES_CHOSEN_MAX), 1)
