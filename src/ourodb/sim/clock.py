"""A machine's clocks.

Its oscillator drifts by some parts per million, which affects both clocks and all timers. The wall clock also has an
offset and may jump forward or back. The monotonic clock ignores jumps, restarts when the machine boots, and never goes
back.
"""

from __future__ import annotations

from typing import Final

from ourodb.sim.loop import Loop

MILLION: Final = 1_000_000

EPOCH_US: Final = 1_767_225_600_000_000
"""Wall-clock time at the start of a run: 2026-01-01T00:00:00Z."""


class SimClock:
    """Implements ``ports.Clock``.

    Attributes:
        drift_ppm: parts per million that it runs fast; negative if it runs slow.
    """

    def __init__(self, loop: Loop, *, drift_ppm: int = 0, offset_us: int = 0, uptime_ns: int = 0) -> None:
        """``offset_us`` is the wall clock's error, ``uptime_ns`` the monotonic clock's first reading."""
        self._loop = loop
        self._mark_ns = loop.now_ns
        self._mark_local_ns = uptime_ns
        self._wall_ahead_us = EPOCH_US + offset_us + (loop.now_ns - uptime_ns) // 1000
        self.drift_ppm = drift_ppm
        self._read_at_ns = loop.now_ns
        self._reading_ns = uptime_ns
        """The monotonic clock at ``_read_at_ns``. A node reads it many times in a pass, while time stands still."""

    def monotonic_ns(self) -> int:
        now_ns = self._loop.now_ns
        if now_ns != self._read_at_ns:
            self._read_at_ns = now_ns
            elapsed_ns = now_ns - self._mark_ns
            self._reading_ns = self._mark_local_ns + elapsed_ns * (MILLION + self.drift_ppm) // MILLION
        return self._reading_ns

    def wall_us(self) -> int:
        return self._wall_ahead_us + self.monotonic_ns() // 1000

    def real_ns(self, local_ns: int) -> int:
        """Return the virtual time in which this clock advances by ``local_ns``."""
        return -(-local_ns * MILLION // (MILLION + self.drift_ppm))

    def drift(self, ppm: int) -> None:
        """Set the drift from now on."""
        self._mark_local_ns = self.monotonic_ns()
        self._mark_ns = self._loop.now_ns
        self.drift_ppm = ppm

    def jump(self, by_us: int) -> None:
        """Move the wall clock forward or back."""
        self._wall_ahead_us += by_us

    def reboot(self, uptime_ns: int) -> None:
        """Restart the monotonic clock. The wall clock is unaffected."""
        wall_us = self.wall_us()
        self._mark_ns = self._loop.now_ns
        self._mark_local_ns = self._reading_ns = uptime_ns
        self._wall_ahead_us += wall_us - self.wall_us()
