"""Puts glibc's heap on huge pages once it is large.

Memtables and caches lie there. A write touches dozens of their pages, and each costs a miss of the processor's TLB.

The kernel gives huge pages at once only to addresses that were advised before their first use, and advice doesn't
extend to the heap's growth. So the heap grows in long steps, which take no memory until they are used. glibc then also
cuts large blocks from the heap, and these stay until the next trim.

Source: Linux, ``admin-guide/mm/transhuge.rst``; mallopt(3), M_TOP_PAD; proc_pid_stat(5).
"""

from __future__ import annotations

import ctypes
import mmap
import resource
from pathlib import Path
from typing import Final

LARGE_BYTES: Final = 256 << 20
"""A heap of this size is large, and grows by as much."""
USUAL_STEP_BYTES: Final = 128 << 10
"""glibc's default."""
CACHES_MB_MIN: Final = 2048
"""A node with smaller caches has no memory to spare between two trims."""

M_TOP_PAD: Final = -2
_START_BRK: Final = 44
"""Among the fields behind the name of the process."""
_STRICT_OVERCOMMIT: Final = 2


class HugeHeap:
    """The advice for the heap of this process."""

    def __init__(self, libc: ctypes.CDLL, start: int) -> None:
        self._libc = libc
        self._libc.sbrk.restype = ctypes.c_size_t
        self._start = start + -start % mmap.PAGESIZE
        self._is_advised = False

    @classmethod
    def find(cls, caches_mb: int) -> HugeHeap | None:
        """None if the node is small, advice is useless, glibc is missing, or unused addresses count as memory."""
        bounds = {resource.getrlimit(limit)[0] for limit in (resource.RLIMIT_AS, resource.RLIMIT_DATA)}
        libc = ctypes.CDLL(None)
        if caches_mb < CACHES_MB_MIN or bounds != {resource.RLIM_INFINITY} or not hasattr(libc, "mallopt"):
            return None
        try:
            start = int(Path("/proc/self/stat").read_bytes().rpartition(b")")[2].split()[_START_BRK])
            needs_advice = "[madvise]" in Path("/sys/kernel/mm/transparent_hugepage/enabled").read_text()
            is_strict = int(Path("/proc/sys/vm/overcommit_memory").read_text()) == _STRICT_OVERCOMMIT
        except OSError:
            return None
        return cls(libc, start) if start and needs_advice and not is_strict else None

    def advise(self) -> bool:
        """Advise all that the heap has now, and return whether it is large enough for that."""
        if self._size_bytes() >= LARGE_BYTES:
            self._set(LARGE_BYTES, mmap.MADV_HUGEPAGE)
            self._is_advised = True
        return self._is_advised

    def revoke(self) -> None:
        """Call it before a trim, or the kernel would fill the holes again. Huge pages that are in use stay."""
        if self._is_advised:
            self._set(USUAL_STEP_BYTES, mmap.MADV_NOHUGEPAGE)
            self._is_advised = False

    def _set(self, step_bytes: int, advice: int) -> None:
        self._libc.mallopt(M_TOP_PAD, step_bytes)
        self._libc.madvise(ctypes.c_void_p(self._start), ctypes.c_size_t(self._size_bytes()), advice)

    def _size_bytes(self) -> int:
        end: int = self._libc.sbrk(ctypes.c_ssize_t(0))
        return max(end - self._start, 0)
