"""Schedules Python's garbage collection, which blocks the node while it runs.

Requests leave no cycles, so there is little to find. Young objects are collected a few at a time. A full collection
runs every half a minute, but not during a large request, whose objects it would have to scan too. The objects from the
node's start are frozen, and never scanned.
"""

from __future__ import annotations

import gc
from collections.abc import Callable
from typing import Final

from ourodb.ports import Scheduler

ALLOCATIONS: Final = 20_000
"""The net allocations between two collections of the youngest generation. While a cache fills, each scans them all."""
YOUNG_COLLECTIONS: Final = 1
"""The collections of the youngest generation after which the middle one is collected."""
NEVER: Final = 1 << 30

EVERY_MS: Final = 30_000
"""The interval between full collections."""
RETRY_MS: Final = 1_000
"""The delay of a full collection while a large request runs."""
RETRIES_MAX: Final = 60


class Garbage:
    """Runs the full collections."""

    def __init__(self, scheduler: Scheduler, is_busy: Callable[[], bool]) -> None:
        """
        Args:
            is_busy: whether a large request is being carried out.
        """
        self._scheduler = scheduler
        self._is_busy = is_busy
        self._retries = 0

    def start(self) -> None:
        """Freeze all current objects, and start collecting later ones."""
        gc.set_threshold(ALLOCATIONS, YOUNG_COLLECTIONS, NEVER)
        gc.collect()
        gc.freeze()
        self._scheduler.after(EVERY_MS, self._collect)

    def _collect(self) -> None:
        if self._is_busy() and self._retries < RETRIES_MAX:
            self._retries += 1
            self._scheduler.after(RETRY_MS, self._collect)
            return
        self._retries = 0
        gc.collect()
        self._scheduler.after(EVERY_MS, self._collect)
