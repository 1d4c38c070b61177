"""Finds a process's limits of memory and cores, and tells the kernel which process to kill first when memory runs out.

Control groups limit containers and services to less than the machine has. A group's limit also applies to all groups
below it, and includes their page cache.

Source: Linux, ``Documentation/admin-guide/cgroup-v2.rst`` and ``cgroup-v1/memory.rst``, ``scheduler/sched-bwc.rst``;
``proc(5)``.
"""

from __future__ import annotations

import os
import resource
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path, PurePosixPath
from typing import Final

ROOT: Final = Path("/")
LIMITS: Final = {"cgroup2": ("memory.max", "memory.high"), "cgroup": ("memory.limit_in_bytes",)}
"""The files of a group that limit its memory, by the type of the file system."""
QUOTAS: Final = {"cgroup2": ("cpu.max",), "cgroup": ("cpu.cfs_quota_us", "cpu.cfs_period_us")}
"""The files that together say how much processor time a group gets, and in which period."""
FIRST_TO_END: Final = 1000
"""The greatest ``oom_score_adj``."""


def memory_bytes() -> int:
    """Return the memory that this process shares with the rest of its container, service or machine."""
    return memory_limit_bytes() or _installed_bytes()


def memory_limit_bytes(root: Path = ROOT) -> int | None:
    """Return the lowest limit of this process's control groups; None if none is below the machine's memory.

    Args:
        root: the folder that contains ``proc`` and ``sys``.
    """
    limits = []
    for kind, group in _groups(root, "memory"):
        for name in LIMITS[kind]:
            # No limit is "max" in version 2, and a huge number in version 1.
            with suppress(OSError, ValueError):
                limits.append(int((group / name).read_text()))
    return min((limit for limit in limits if limit < _installed_bytes()), default=None)


def usable_cores(root: Path = ROOT) -> int:
    """Return how many cores this process can keep busy, by its affinity and its control groups; at least 1."""
    cores = len(os.sched_getaffinity(0))
    for kind, group in _groups(root, "cpu"):
        # No limit is "max" in version 2, and -1 in version 1.
        with suppress(OSError, ValueError):
            quota, period = map(int, " ".join((group / name).read_text() for name in QUOTAS[kind]).split())
            if quota > 0:
                cores = min(cores, max(quota // period, 1))
    return cores


def end_first(pid: int) -> None:
    """Make the kernel kill this helper process before its node when memory runs out; the node starts another."""
    with suppress(OSError):
        Path(f"/proc/{pid}/oom_score_adj").write_text(str(FIRST_TO_END))


def _installed_bytes() -> int:
    return os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")


def _groups(root: Path, controller: str) -> Iterator[tuple[str, Path]]:
    """Yield this process's control groups and their mounted ancestors, as (type of file system, folder)."""
    try:
        memberships = os.fsdecode((root / "proc/self/cgroup").read_bytes()).splitlines()
        mounts = os.fsdecode((root / "proc/self/mountinfo").read_bytes()).splitlines()
    except OSError:
        return
    groups = {}
    for line in memberships:
        _, controllers, path = line.split(":", 2)
        if not controllers or controller in controllers.split(","):
            groups["cgroup" if controllers else "cgroup2"] = PurePosixPath(path)
    for line in mounts:
        mount, _, system = line.partition(" - ")
        kind = system.partition(" ")[0]
        if kind not in groups:
            continue
        # A container may see only its own part of the tree: ``top`` is the group that is mounted.
        top, place = mount.split(" ")[3:5]
        below = groups[kind].relative_to(top) if groups[kind].is_relative_to(top) else PurePosixPath()
        for group in (below, *below.parents):
            yield kind, root / place.lstrip("/") / group


def raise_file_limit() -> None:
    """Raise the limit of open files to the hard limit: each connection needs one."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft < hard:
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
