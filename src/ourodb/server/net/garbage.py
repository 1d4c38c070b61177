"""Schedules Python's garbage collection, which blocks the node for as long as it scans.

Requests and plans leave no cycles, so there is little to find, and much that stays: a full cache of statements has
millions of objects. So a collection *freezes* its survivors once they are many, and later ones skip them. A frozen
object is still freed with its last reference. Only a frozen cycle stays, such as the routes of a former schema, until
the node scans all of its heap: a small one now and then, a large one once it has grown far beyond the caches.
"""

from __future__ import annotations

import gc
import math
import sys
from collections.abc import Callable
from time import monotonic
from typing import Final

from ourodb.base.ports import Scheduler

ALLOCATIONS: Final = 20_000
"""The net allocations between two collections of the youngest generation. While a cache fills, each scans them all."""
YOUNG_COLLECTIONS: Final = 1
"""The collections of the youngest generation after which the middle one is collected."""
NEVER: Final = 1 << 30

LOOK_S: Final = 0.5
LOOK_PLANS: Final = 50
"""A busy node counts its young objects after so many seconds or new plans. Python counts only their net growth, and a
full cache has none.
"""
YOUNG_MAX: Final = 8_000
"""Above what the requests in flight have."""
SCANNED_MAX: Final = 20_000
"""With more old objects a collection is due, and freezes its survivors."""
CACHED_BLOCKS: Final = 6_000_000
"""Above the blocks of Python's allocator that full caches take."""
SMALL_HEAP_BLOCKS: Final = 1_000_000
THAW_AFTER_S: Final = 900
"""A smaller heap is scanned so long after the first freeze since its last scan. Half as many blocks take 0.1 s."""
LOCK_BLOCKS: Final = 16
"""Above those of a row lock or an intent, at its replica and its gateway."""

EVERY_MS: Final = 30_000
"""The interval between collections on a node that doesn't grow."""
RETRY_MS: Final = 1_000
"""The delay of such a collection while a large request runs."""
RETRIES_MAX: Final = 60


def count(*generations: int) -> int:
    """Count the objects of these generations.

    No bytecode may run while a list of them exists. Another thread could then go on building a tuple, which fails
    with SystemError if anything else refers to it.
    """
    return sum(map(len, map(gc.get_objects, generations)))


class Garbage:
    """Runs the collections of old objects."""

    def __init__(
        self,
        scheduler: Scheduler,
        is_busy: Callable[[], bool],
        planned: Callable[[], int] = lambda: 0,
        locks: Callable[[], int] = lambda: 0,
    ) -> None:
        """
        Args:
            is_busy: whether a large request is being carried out.
            planned: counts the statements that were compiled.
            locks: counts the row locks and intents. They go by themselves, and a scan of a million costs an election.
        """
        self._scheduler = scheduler
        self._is_busy = is_busy
        self._retries = 0
        self._planned = planned
        self._locks = locks
        self._look_plans = 0
        self._look_s = 0.0
        self._promotions = 0
        self._blocks_max = 0
        self._thaw_s = math.inf

    def start(self) -> None:
        """Freeze all current objects, and start collecting later ones."""
        gc.set_threshold(ALLOCATIONS, YOUNG_COLLECTIONS, NEVER)
        self._collect_and_freeze()
        self._scheduler.after(EVERY_MS, self._collect)

    def end_pass(self) -> None:
        """Keep the objects that a collection scans few."""
        if monotonic() < self._look_s and self._planned() < self._look_plans:
            return
        # One collection in a pass: the objects that this one promotes are counted in the next.
        if not self._has_promoted() and count(0, 1) > YOUNG_MAX:
            gc.collect(1)
            return
        if self._has_promoted() and count(2) > SCANNED_MAX:
            gc.collect()
            if count(2) > SCANNED_MAX // 2:
                gc.freeze()
                self._thaw_s = min(self._thaw_s, monotonic() + THAW_AFTER_S)
        self._promotions = gc.get_count()[2]
        self._look_s, self._look_plans = monotonic() + LOOK_S, self._planned() + LOOK_PLANS

    def _has_promoted(self) -> bool:
        return gc.get_count()[2] != self._promotions

    def _collect(self) -> None:
        if self._is_busy() and self._retries < RETRIES_MAX:
            self._retries += 1
            self._scheduler.after(RETRY_MS, self._collect)
            return
        self._retries = 0
        blocks = sys.getallocatedblocks()
        is_due = blocks < SMALL_HEAP_BLOCKS and monotonic() >= self._thaw_s
        if is_due or blocks > self._blocks_max + LOCK_BLOCKS * self._locks():
            gc.unfreeze()
            self._collect_and_freeze()
        else:
            gc.collect()
            self._promotions = -1
        self._scheduler.after(EVERY_MS, self._collect)

    def _collect_and_freeze(self) -> None:
        gc.collect()
        gc.freeze()
        self._blocks_max = 2 * sys.getallocatedblocks() + CACHED_BLOCKS
        self._thaw_s = math.inf
