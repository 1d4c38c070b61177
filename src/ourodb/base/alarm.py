"""A timer that is pending at most once, for retries and for periodic work that stops when nothing is left."""

from __future__ import annotations

from collections.abc import Callable

from ourodb.base.ports import Scheduler, Timer


class Alarm:
    """Runs a callback ``delay_ms`` after ``arm``. The callback may arm it again."""

    def __init__(self, scheduler: Scheduler, delay_ms: int, callback: Callable[[], None]) -> None:
        self._scheduler = scheduler
        self.delay_ms = delay_ms
        self._callback = callback
        self._timer: Timer | None = None

    def arm(self) -> None:
        """Schedule the callback, unless it is pending."""
        if self._timer is None:
            self._timer = self._scheduler.after(self.delay_ms, self._fire)

    def cancel(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _fire(self) -> None:
        self._timer = None
        self._callback()
