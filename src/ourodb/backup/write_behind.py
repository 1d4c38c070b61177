"""Writes large files to the disk as they grow, so that a node's fsync on the same disk never waits for much.

The kernel would keep a whole file in its cache until the fsync at its end, and the node's log would queue behind all of
it. Source: the Linux manual's sync_file_range(2).
"""

from __future__ import annotations

import ctypes
from pathlib import Path
from typing import Final

from ourodb.base.limits.backup import WRITE_BEHIND_BYTES

_WAIT_BEFORE_AND_WRITE: Final = 1 | 2

_sync_file_range: Final = ctypes.CDLL(None).sync_file_range
_sync_file_range.argtypes = (ctypes.c_int, ctypes.c_int64, ctypes.c_int64, ctypes.c_uint)


class WriteBehind:
    """Keeps one step of a file on its way to the disk. It doesn't replace the fsync at the end."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._unsent = 0

    def wrote(self, size: int) -> None:
        """After a step's bytes, wait for the step before, and start this one. Raises OSError."""
        self._unsent += size
        if self._unsent >= WRITE_BEHIND_BYTES:
            self._unsent = 0
            # The kernel reports a failed write only once to a descriptor, so the writer's own is left to its fsync.
            with self._path.open("rb", buffering=0) as file:
                _sync_file_range(file.fileno(), 0, 0, _WAIT_BEFORE_AND_WRITE)
