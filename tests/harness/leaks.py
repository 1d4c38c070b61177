"""Finds the memory that code in C keeps."""

from __future__ import annotations

import gc
import tracemalloc
from collections.abc import Callable

MEASUREMENTS = 3


def lasting_growth(work: Callable[[], object], rounds: int) -> int:
    """Return the bytes that so many calls leave behind.

    Python counts the memory of all threads, and earlier tests leave some running, such as those of drivers. A leak
    shows in every measurement, and their work only in some. So the least counts.
    """
    growths = []
    tracemalloc.start()
    try:
        work()
        for _ in range(MEASUREMENTS):
            gc.collect(0)
            before, _ = tracemalloc.get_traced_memory()
            for _ in range(rounds):
                work()
            gc.collect(0)
            growths.append(tracemalloc.get_traced_memory()[0] - before)
    finally:
        tracemalloc.stop()
    return min(growths)
