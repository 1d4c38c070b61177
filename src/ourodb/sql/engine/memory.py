"""Has the kernel enforce a memory limit on the SQL process.

DuckDB bounds its buffers, but not the texts and lists that functions create: ``repeat('x', 2000000000)`` is one
statement. Past the limit an allocation fails, and so does its statement.

Source: Linux, ``getrlimit(2)``: since 4.7 RLIMIT_DATA counts all memory that is private and can be written.
"""

from __future__ import annotations

import resource
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

PROCESS_BYTES: Final = 320 << 20
"""For Python, the libraries, stacks of threads, and results on their way."""


READERS: Final = 4
"""The fetched rows of all statements together may take this multiple of the memory for joins."""


def joining_mb_within(room_bytes: int) -> int:
    """Return the largest ``joins_mb`` that keeps the process within ``room_bytes``."""
    return (room_bytes - PROCESS_BYTES) // (1 + READERS) >> 20


class Memory:
    """The process's memory limit, which grows and shrinks with the running statements."""

    def __init__(self, joining_bytes: int) -> None:
        """
        Args:
            joining_bytes: for all that DuckDB does.
        """
        self._lock = threading.Lock()
        self._least = PROCESS_BYTES + joining_bytes
        self._reading_most = READERS * joining_bytes
        self._reading = 0
        self._most = resource.getrlimit(resource.RLIMIT_DATA)[1]
        self._grow(0)

    @contextmanager
    def more(self, bytes_: int) -> Iterator[None]:
        """Raise the limit by this many bytes for the duration of the block."""
        self._grow(bytes_)
        try:
            yield
        finally:
            self._grow(-bytes_)

    def _grow(self, bytes_: int) -> None:
        with self._lock:
            self._reading += bytes_
            most = self._most
            wanted = self._least + min(self._reading, self._reading_most)
            wanted = wanted if most == resource.RLIM_INFINITY else min(wanted, most)
            resource.setrlimit(resource.RLIMIT_DATA, (wanted, most))
