"""The ports of ``base/ports.py`` on a real event loop and the operating system's clock and randomness."""

from __future__ import annotations

import asyncio
import os
import random
import time
from collections.abc import Callable
from typing import Final

from ourodb.base.ports import Timer

RETRY_S: Final = 0.1


class SystemClock:
    """The machine's clocks."""

    __slots__ = ()

    def wall_us(self) -> int:
        return time.time_ns() // 1000

    monotonic_ns = staticmethod(time.monotonic_ns)
    """Asked often, so without a function of ours in between."""


def asleep_us() -> int:
    """Return how long the machine has been suspended since it booted."""
    # In this order, a delay between the two readings can't look like a sleep.
    return (time.clock_gettime_ns(time.CLOCK_BOOTTIME) - time.monotonic_ns()) // 1000


class SystemRandom:
    """The operating system's generator. It only seeds the numbers: they are no secrets, and drawn often."""

    __slots__ = ("_numbers",)

    def __init__(self) -> None:
        self._numbers = random.Random()

    def bytes(self, count: int) -> bytes:
        return os.urandom(count)

    def below(self, bound: int) -> int:
        # This is several times faster, and as good as even for small bounds.
        return int(self._numbers.random() * bound) if 0 < bound < 1 << 32 else self._numbers.randrange(bound)


class LoopScheduler:
    """``Scheduler`` on an asyncio loop; other threads may call only ``from_thread``."""

    __slots__ = ("_loop",)

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop

    def soon(self, callback: Callable[[], None]) -> None:
        self._loop.call_soon(callback)

    def after(self, delay_ms: int, callback: Callable[[], None]) -> Timer:
        return self._loop.call_later(delay_ms / 1000, callback)

    def from_thread(self, callback: Callable[[], None]) -> None:
        """Run the callback on the loop; safe from any thread. Does nothing once the loop is closed."""
        if not self._loop.is_closed():
            self._loop.call_soon_threadsafe(callback)


class Passes:
    """Ends a loop pass: after all input is handled, it settles the store and flushes each connection once.

    A process has one. Code that has received input, or has output, arms it. ``settle`` runs before its flushes, so
    nothing is acknowledged that the store doesn't have. An idle node pays nothing for it.

    Attributes:
        settle: called first at the end of each pass.
    """

    __slots__ = ("_armed", "_flushers", "_is_settling", "_loop", "_once", "settle")

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.settle: Callable[[], None] = lambda: None
        self._loop = loop
        self._flushers: list[Callable[[], None]] = []
        self._once: list[Callable[[], None]] = []
        self._armed = self._is_settling = False

    def add_flusher(self, flush: Callable[[], None]) -> None:
        """Call ``flush`` at the end of each armed pass, after ``settle`` and the flushers that were added before."""
        self._flushers.append(flush)

    def arm(self) -> None:
        """Schedule the end of this pass; a call from ``settle`` or a flusher schedules that of the next."""
        if not self._armed:
            self._armed = True
            self._loop.call_soon(self._end)

    def arm_flushers(self) -> None:
        """As ``arm``, for output: what ``settle`` sends needs no further pass."""
        if not self._is_settling:
            self.arm()

    def flush_once(self, flush: Callable[[], None]) -> None:
        """Call ``flush`` at the end of this pass, after the flushers."""
        self._once.append(flush)
        self.arm_flushers()

    def _end(self) -> None:
        self._armed = False
        self.answer()

    def answer(self) -> None:
        """Settle and flush. Only a callback of the loop may call it, between two requests."""
        self._is_settling = True
        try:
            self.settle()
        except BaseException:
            # What it has sent must not wait for the next input.
            self._loop.call_later(RETRY_S, self.arm)
            raise
        finally:
            self._is_settling = False
        for flush in self._flushers:
            flush()
        while self._once:
            self._once.pop(0)()
