"""Sizes the bytes that bulk work keeps in flight, so that it fills a link without queueing clients behind it.

The shortest time that a request has taken is the *base*; the rest of a request's time was spent in queues, of the link
or of either node. The window doubles each round trip while there is hardly a queue, and then settles where the queue is
``WINDOW_QUEUE_MS`` long. It never falls below two chunks, so the work goes on beside any other traffic. On a link that
is too narrow even for those, the chunks shrink.

A link may get longer, which looks like a queue that no smaller window drains. So a window that has stayed at its least
for a while measures the base anew. A window starts over after a request without a reply, and after a pause.

Source: Wei, Jin, Low and Hegde 2006, "FAST TCP"; RFC 6817 (LEDBAT).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

from ourodb.base import limits
from ourodb.base.ports import NodeId


class Window:
    """The window of one kind of work on one link.

    Attributes:
        bytes: a further request may start while fewer are in flight.
        chunk_bytes: the most that one request should carry.
        in_flight: the bytes that are reserved.
    """

    def __init__(
        self, now_ms: Callable[[], int], bytes_max: Callable[[], int] = lambda: limits.WINDOW_BYTES_MAX
    ) -> None:
        self.in_flight = 0
        self._now_ms = now_ms
        self._bytes_max = bytes_max
        self._waiting: deque[Callable[[], None]] = deque()
        self._is_waking = False
        self._start_over()

    def _start_over(self) -> None:
        self.chunk_bytes = limits.WINDOW_FIRST_CHUNK_BYTES
        self.bytes = 2 * self.chunk_bytes
        self._base_ms = limits.WINDOW_BASE_MS_MAX
        self._used_ms = self._open_ms = self._full_ms = self._resized_ms = self._now_ms()
        """When it last had a request, was above its least, was half full, and changed the size of chunks."""

    @property
    def has_room(self) -> bool:
        return self.in_flight < self.bytes

    def when_room(self, start: Callable[[], None]) -> None:
        """Call ``start`` once there is room, perhaps at once. Callers take turns."""
        self._waiting.append(start)
        self._wake()

    def reserve(self, size: int) -> Reservation:
        """Count the bytes of a request that starts now. The caller has to end the reservation."""
        now_ms = self._now_ms()
        if not self.in_flight and now_ms - self._used_ms > limits.WINDOW_IDLE_MS:
            self._start_over()
        self.in_flight += size
        if 2 * self.in_flight >= self.bytes:
            self._full_ms = now_ms
        return Reservation(size, now_ms)

    def delivered(self, reservation: Reservation, size: int, waited_ms: int = 0) -> None:
        """End a reservation whose request has carried ``size`` bytes.

        Args:
            waited_ms: the part of its time that it waited in a node; smaller chunks wouldn't shorten that.
        """
        now_ms = self._now_ms()
        took_ms = now_ms - reservation.started_ms
        is_least = self.bytes <= 2 * self.chunk_bytes
        if not is_least:
            self._open_ms = now_ms
        elif now_ms - self._open_ms > limits.WINDOW_REBASE_MS:
            self._base_ms, self._open_ms = limits.WINDOW_BASE_MS_MAX, now_ms
        self._base_ms = min(self._base_ms, took_ms)
        change = adjustment(took_ms, self._base_ms)
        if change < 0:
            self.bytes += int(change * reservation.size)
        elif self._full_ms >= reservation.started_ms:
            # A window that isn't used says nothing about the link.
            self.bytes += int(change * size)
        if reservation.started_ms >= self._resized_ms:
            if is_least and took_ms - waited_ms > limits.WINDOW_CHUNK_MS_MAX:
                self._resize(self.chunk_bytes // 2)
            elif 2 * size >= self.chunk_bytes and 3 * (took_ms - waited_ms) < limits.WINDOW_CHUNK_MS_MAX:
                self._resize(self.chunk_bytes * 2)
        self.bytes = max(min(self.bytes, self._bytes_max()), 2 * self.chunk_bytes)
        self.release(reservation)

    def lost(self, reservation: Reservation) -> None:
        """End a reservation whose request has failed."""
        chunk_bytes = self.chunk_bytes
        self._start_over()
        if self._now_ms() - reservation.started_ms > limits.WINDOW_CHUNK_MS_MAX:
            self._resize(min(self.chunk_bytes, chunk_bytes // 2))
            self.bytes = 2 * self.chunk_bytes
        self.release(reservation)

    def release(self, reservation: Reservation) -> None:
        """End a reservation that says nothing about the link."""
        self.in_flight -= reservation.size
        self._used_ms = self._now_ms()
        self._wake()

    def _resize(self, size: int) -> None:
        self.chunk_bytes = max(min(size, limits.STREAM_CHUNK_BYTES_MAX), limits.WINDOW_CHUNK_BYTES_MIN)
        self._resized_ms = self._now_ms()

    def _wake(self) -> None:
        if self._is_waking:
            return
        self._is_waking = True
        try:
            while self._waiting and self.has_room:
                self._waiting.popleft()()
        finally:
            self._is_waking = False


def adjustment(took_ms: int, base_ms: int) -> float:
    """Return the share of a reply's bytes, from -1 to 1, that a window gains."""
    if 2 * (took_ms - base_ms) <= limits.WINDOW_QUEUE_MS:
        return 1.0
    return (base_ms + limits.WINDOW_QUEUE_MS - took_ms) / took_ms


class Reservation:
    """The bytes of one request in a window."""

    __slots__ = ("size", "started_ms")

    def __init__(self, size: int, started_ms: int) -> None:
        self.size = size
        self.started_ms = started_ms


class Windows:
    """The windows of one kind of work, by peer. Those in use share ``WINDOWS_BYTES_MAX``."""

    def __init__(self, now_ms: Callable[[], int]) -> None:
        self._now_ms = now_ms
        self._windows: dict[NodeId, Window] = {}

    def of(self, node: NodeId) -> Window:
        if node not in self._windows:
            self._windows[node] = Window(self._now_ms, self._share)
        return self._windows[node]

    def _share(self) -> int:
        used = sum(window.in_flight > 0 for window in self._windows.values())
        return min(limits.WINDOW_BYTES_MAX, limits.WINDOWS_BYTES_MAX // max(used, 1))
