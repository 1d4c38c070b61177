"""Tunes the C library's heap: it returns large freed blocks to the system, and may lie on huge pages.

glibc maps large blocks separately, and unmaps them when they are freed. But each time it also raises the threshold for
"large", up to 32 MiB. Messages and statements of megabytes then lie between long-lived small blocks, and their memory
is never returned: after a few at once, the node holds more than it needs for everything else. Setting the threshold
keeps it fixed. It also keeps glibc from raising the free space that it leaves at the top of the heap, so the node sets
that, too.

Source: mallopt(3), M_MMAP_THRESHOLD, M_TOP_PAD and M_TRIM_THRESHOLD; madvise(2).
"""

from __future__ import annotations

import ctypes
import mmap
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Final

LARGE_BLOCK_BYTES: Final = 1 << 20
"""Above what small requests take, whose blocks would cost more to map than to fill."""

SPARE_BYTES: Final = 8 << 20
"""Above what the responses of one loop pass take. With less, each pass returns its pages and faults them in again."""

GROWTH_BYTES: Final = 16 << 20
"""A heap on huge pages grows in such steps. Only the first 2 MiB of each are in use before they are marked."""

M_TRIM_THRESHOLD: Final = -1
M_TOP_PAD: Final = -2
M_MMAP_THRESHOLD: Final = -3

SETTINGS: Final = ("MALLOC_MMAP_THRESHOLD_", "GLIBC_TUNABLES")
"""The environment variables by which the operator sets the threshold instead."""


def keep_large_blocks_apart(environment: Mapping[str, str] = os.environ) -> bool:
    """Set the threshold, and return whether that worked: only glibc has one."""
    if any(name in environment for name in SETTINGS):
        return False
    mallopt = getattr(ctypes.CDLL(None), "mallopt", None)
    if mallopt is None:
        return False
    return bool(mallopt(M_MMAP_THRESHOLD, LARGE_BLOCK_BYTES) and mallopt(M_TRIM_THRESHOLD, SPARE_BYTES))


class HugeHeap:
    """Asks for huge pages wherever glibc's heap has grown. It holds the memtables, cached blocks and larger rows.

    A search through these misses the processor's cache of addresses at nearly every step on ordinary pages.
    """

    def __init__(self) -> None:
        self._libc = ctypes.PyDLL(None)
        self._libc.mallopt(M_TOP_PAD, GROWTH_BYTES)
        self._libc.mallopt(M_TRIM_THRESHOLD, GROWTH_BYTES + SPARE_BYTES)
        self._end = ctypes.c_size_t.in_dll(self._libc, "__curbrk")
        self._start = self._marked = self._end.value - self._end.value % mmap.PAGESIZE

    def end_pass(self) -> None:
        if (end := self._end.value) != self._marked:
            self._marked = end
            length = max(end - self._start, 0)
            self._libc.madvise(ctypes.c_void_p(self._start), ctypes.c_size_t(length), mmap.MADV_HUGEPAGE)


def resident_bytes() -> int | None:
    """What this process has in memory; None where the system has no ``/proc``. Source: proc_pid_statm(5)."""
    try:
        return int(Path("/proc/self/statm").read_bytes().split()[1]) * os.sysconf("SC_PAGE_SIZE")
    except OSError:
        return None
