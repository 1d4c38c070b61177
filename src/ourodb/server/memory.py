"""Divides ``--memory-mb`` among a node's write buffers and caches.

Each process of an ``ouro serve`` gets an equal part. It sets aside what it needs anyway, and a 16th for prepared
statements. Memtables get half of the rest; of what they leave, the row cache gets a third and the block cache two. A
size that the operator has set stays, and the others share what it leaves. With PostgreSQL, the locks, intents and log
entries of large writes come first, with up to half of what the least sizes leave.

Without the option the total is half of the machine or control group. The other half is for the page cache, from which
the processes for joins, functions and backups borrow. That total is only an aim: no share falls below a small node's.
"""

from __future__ import annotations

import os
from dataclasses import replace
from typing import Any, Final

from ourodb.base import limits
from ourodb.base.machine import memory_bytes, memory_limit_bytes
from ourodb.client.local import layout
from ourodb.config import SMALL_VARIABLE, Config
from ourodb.errors import ConfigurationProblem
from ourodb.sql.engine.memory import joining_mb_within

SHARES: Final = {
    "prepared_mb": (1, 16, limits.PREPARED_MB_MIN, limits.PREPARED_BYTES_MAX >> 20),
    "memtable_mb": (limits.MEMTABLES_COUNTED, 2, limits.MEMTABLE_MB_MIN, limits.MEMTABLE_MB_MAX),
    "row_cache_mb": (1, 3, limits.FETCHED_BYTES_MAX >> 20, limits.ROW_CACHE_MB_MAX),
    "cache_mb": (1, 1, limits.BLOCK_CACHE_MB_MIN, limits.BLOCK_CACHE_MB_MAX),
}
"""By option, in the order in which they take: how often its size counts, one of how many parts of the rest it takes,
and its least and greatest size."""


def fitted(config: Config) -> Config:
    """Return the config with every size of memory set for this machine. Raises as ``divided``."""
    machine_mb = 0 if os.environ.get(SMALL_VARIABLE) else memory_bytes() >> 20
    config = replace(config, processes=max(config.processes, len(layout.cores_around(config.data_path))))
    return divided(config, machine_mb, (memory_limit_bytes() or 0) >> 20)


def divided(config: Config, machine_mb: int, limit_mb: int) -> Config:
    """Return the config with every size of memory set.

    Args:
        machine_mb: the memory of the machine or control group; 0 for a node that stays small.
        limit_mb: the control group's limit; 0 for none.
    Raises:
        ConfigurationProblem: ``memory_mb`` is too small.
    """
    part_mb = (config.memory_mb or machine_mb // 2) // config.processes
    given = {name: mb for name in (*SHARES, "joins_mb") if (mb := getattr(config, name))}
    sizes = {name: given.get(name, least) for name, (_, _, least, _) in SHARES.items()}
    spare_mb = part_mb - limits.NODE_MB - sum(SHARES[name][0] * mb for name, mb in sizes.items())
    if config.memory_mb and spare_mb < 0:
        raise ConfigurationProblem(_too_small(config, part_mb - spare_mb))
    keys = config.postgres_keys or _open_keys(part_mb or limit_mb // 2)
    if config.memory_mb and (config.postgres or config.postgres_keys):
        spare_mb -= min(keys * limits.OPEN_KEY_MEMORY_BYTES >> 20, spare_mb // 2)
    for name, (count, parts, least, most) in SHARES.items():
        if name not in given and spare_mb > 0:
            sizes[name] = min(least + spare_mb // parts // count, most)
            spare_mb -= count * (sizes[name] - least)
    small = _small(limit_mb, given)
    if config.memory_mb:
        sizes["joins_mb"] = min(max(part_mb // 4, limits.JOINS_MB_MIN), small["joins_mb"])
    else:
        sizes = {name: max(sizes.get(name, 0), mb) for name, mb in small.items()}
    sizes["postgres_keys"] = keys
    options: dict[str, Any] = sizes | given
    return replace(config, **options)


def _open_keys(part_mb: int) -> int:
    """Return the bound of an open transaction for a process with this memory; 0 MiB: it has no limit."""
    keys = part_mb * limits.OPEN_KEYS_PER_MB or limits.OPEN_KEYS_MAX
    return min(max(keys, limits.OPEN_KEYS_MIN), limits.OPEN_KEYS_MAX)


def _small(limit_mb: int, given: dict[str, int]) -> dict[str, int]:
    """Return the sizes of a small node with these options. Joins get what it leaves of a limit."""
    rows_mb = limits.ROW_CACHE_BYTES >> 20
    sizes = {
        "prepared_mb": limits.PREPARED_BYTES_MAX >> 20,
        "memtable_mb": limits.MEMTABLE_BYTES >> 20,
        "row_cache_mb": min(rows_mb, limit_mb // limits.ROW_CACHE_PARTS or rows_mb),
        "cache_mb": limits.BLOCK_CACHE_BYTES >> 20,
        "joins_mb": limits.JOINS_MB_MAX,
    } | given
    if limit_mb:
        node_mb = limits.MEMTABLES_MAX * sizes["memtable_mb"] + sizes["cache_mb"] + sizes["row_cache_mb"]
        joins_mb = joining_mb_within((limit_mb - limits.BESIDE_JOINS_MB - node_mb) << 20)
        sizes["joins_mb"] = min(max(joins_mb, limits.JOINS_MB_MIN), limits.JOINS_MB_MAX)
    return sizes


def _too_small(config: Config, needed_mb: int) -> str:
    causes = [f"--{name.replace('_', '-')} {mb}" for name in SHARES if (mb := getattr(config, name))]
    if config.processes > 1:
        causes.append(f"{config.processes} processes")
    return (
        f"--memory-mb {config.memory_mb} is too small for {' and '.join(causes) or 'a node'}:"
        f" raise it to {needed_mb * config.processes} or more{', or ask for less' if causes else ''}"
    )
