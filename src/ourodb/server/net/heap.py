"""Makes the C library return large freed blocks to the system, and reuse small ones on any thread.

glibc maps large blocks separately, and unmaps them when they are freed. But each time it also raises the threshold for
"large", up to 32 MiB. Messages and statements of megabytes then lie between long-lived small blocks, and their memory
is never returned: after a few at once, the node holds more than it needs for everything else. Setting the threshold
keeps it fixed. It also keeps glibc from raising the free space that it leaves at the top of the heap, so the node sets
that, too.

glibc also gives each thread an arena, and a freed block serves only that arena. The loop and the reader threads take
turns at filling the engine's block cache, so the node would hold that cache's memory twice. It keeps to one arena.

Source: mallopt(3), M_ARENA_MAX, M_MMAP_THRESHOLD and M_TRIM_THRESHOLD.
"""

from __future__ import annotations

import ctypes
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Final

LARGE_BLOCK_BYTES: Final = 1 << 20
"""Above what small requests take, whose blocks would cost more to map than to fill."""

SPARE_BYTES: Final = 8 << 20
"""Above what the responses of one loop pass take. With less, each pass returns its pages and faults them in again."""

LOAD_FACTOR: Final = 4
"""Both are so much greater during a load, whose pieces of up to 3 MiB are copied a dozen times."""

M_TRIM_THRESHOLD: Final = -1
M_MMAP_THRESHOLD: Final = -3
M_ARENA_MAX: Final = -8

SETTINGS: Final = ("MALLOC_MMAP_THRESHOLD_", "GLIBC_TUNABLES")
"""The environment variables by which the operator sets the threshold instead."""


def keep_large_blocks_apart(environment: Mapping[str, str] = os.environ, factor: int = 1) -> bool:
    """Set the threshold, and return whether that worked: only glibc has one."""
    if any(name in environment for name in SETTINGS):
        return False
    mallopt = getattr(ctypes.CDLL(None), "mallopt", None)
    if mallopt is None:
        return False
    return bool(
        mallopt(M_MMAP_THRESHOLD, factor * LARGE_BLOCK_BYTES)
        and mallopt(M_TRIM_THRESHOLD, factor * SPARE_BYTES)
    )


class LoadHeap:
    """Reuses large blocks while PostgreSQL loads: mapping each anew would take a fifth of the node's time."""

    def __init__(self) -> None:
        self._pieces = 0
        self._is_loading = False

    def follow(self, pieces: int) -> None:
        """Take the store's count of large pieces, every few seconds."""
        was_loading, self._is_loading, self._pieces = self._is_loading, pieces != self._pieces, pieces
        if self._is_loading:
            keep_large_blocks_apart(factor=LOAD_FACTOR)
        elif was_loading and keep_large_blocks_apart():
            ctypes.CDLL(None).malloc_trim(0)


def share_one_arena(environment: Mapping[str, str] = os.environ) -> None:
    """Have the threads that start from now on use the loop's arena, unless the operator has set their number."""
    is_set = "MALLOC_ARENA_MAX" in environment or "arena_max" in environment.get("GLIBC_TUNABLES", "")
    mallopt = getattr(ctypes.CDLL(None), "mallopt", None)
    if mallopt is not None and not is_set:
        mallopt(M_ARENA_MAX, 1)


def resident_bytes() -> int | None:
    """What this process has in memory; None where the system has no ``/proc``. Source: proc_pid_statm(5)."""
    try:
        return int(Path("/proc/self/statm").read_bytes().split()[1]) * os.sysconf("SC_PAGE_SIZE")
    except OSError:
        return None
