"""The timestamps of an import's writes. They grow over all its runs, even if the clock is set back.

A run stores a bound before it passes the last one, and the next run begins above it. Timestamps are two apart, because
a write that replaces a collection deletes the old elements one microsecond earlier.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Final

RESERVED_US: Final = 1_000_000


class Timestamps:
    """Attributes:
    last_us: no timestamp so far was greater.
    """

    def __init__(self, last_us: int = 0, store: Callable[[int], None] = lambda _: None) -> None:
        self.last_us = self._bound_us = last_us
        self._store = store

    def next(self) -> int:
        now_us = time.time_ns() // 1000
        self.last_us = stamp_us = max(self.last_us + 2, now_us)
        if stamp_us > self._bound_us:
            self._bound_us = max(now_us + RESERVED_US, stamp_us + RESERVED_US // 10)
            self._store(self._bound_us)
        return stamp_us

    def several(self, count: int) -> range:
        first_us = self.next()
        self.last_us += 2 * count
        # This stores a bound above all of them.
        self.next()
        return range(first_us, first_us + 2 * count, 2)

    def pass_beyond(self, stamp_us: int) -> None:
        """Another process of this import has used this timestamp."""
        self.last_us = max(self.last_us, stamp_us)

    def ahead_s(self) -> float:
        """For so long, a write of an application would lose against those of the import."""
        return max(self.last_us / 1e6 - time.time(), 0.0)
