"""Moves the bytes of many files: several at a time, with low priority, counted, and no faster than a rate."""

from __future__ import annotations

import ctypes
import os
import platform
import threading
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from typing import Final, TypeVar

from ourodb.errors import OuroError

Item = TypeVar("Item")

NICE: Final = 15
_IOPRIO_SET: Final = {"x86_64": 251, "aarch64": 30}
"""The number of the system call, which the C library doesn't wrap."""
_LOWEST_BEST_EFFORT: Final = 2 << 13 | 7
"""Not the idle class: on a busy disk a backup would never end. Source: the Linux manual's ioprio_set(2)."""
STOP_SECONDS_MAX: Final = 2.0
"""How long stopped threads get to delete their unfinished files."""


class Stopped(OuroError):
    """The transfer was stopped."""


class Meter:
    """Counts the bytes of a transfer. Any thread may read it, and stop the transfer.

    Attributes:
        stage: what is being done with the bytes.
    """

    def __init__(self, rate: int = 0) -> None:
        """
        Args:
            rate: bytes a second that ``paced`` lets pass; 0: any number.
        """
        self.stage = ""
        self.done = self.total = 0
        self._rate = rate
        self._free_s = 0.0
        self._lock = threading.Lock()
        self._stop = threading.Event()

    def begin(self, stage: str, total: int) -> None:
        self.stage, self.done, self.total = stage, 0, total

    def stop(self) -> None:
        self._stop.set()

    def counted(self, chunks: Iterable[bytes]) -> Iterator[bytes]:
        """Pass chunks on. Raises Stopped."""
        for chunk in chunks:
            self.pause(0)
            yield chunk
            with self._lock:
                self.done += len(chunk)

    def paced(self, chunks: Iterable[bytes]) -> Iterator[bytes]:
        """As ``counted``, and all threads together keep to the rate."""
        for chunk in self.counted(chunks):
            self._keep_to_rate(len(chunk))
            yield chunk

    def count(self, size: int) -> None:
        """As ``paced``, for bytes that the caller has read by itself."""
        with self._lock:
            self.done += size
        self.pause(0)
        self._keep_to_rate(size)

    def _keep_to_rate(self, size: int) -> None:
        if self._rate:
            with self._lock:
                now_s = time.monotonic()
                self._free_s = max(self._free_s, now_s) + size / self._rate
                wait_s = self._free_s - now_s
            self.pause(wait_s)

    def pause(self, seconds: float) -> None:
        """Sleep. Raises Stopped."""
        if self._stop.wait(seconds):
            raise Stopped("it was stopped")


def in_parallel(
    work: Callable[[Item], object],
    items: Iterable[Item],
    threads: int,
    stop: Callable[[], None],
    watch: Callable[[], None] | None = None,
) -> None:
    """Do the work for each item on threads of low priority, and raise the first error.

    Args:
        stop: makes the work under way end soon; called after an error, and after Ctrl-C.
        watch: called on this thread, several times a second.
    """
    waiting = deque(items)
    errors: list[BaseException] = []
    changed = threading.Event()
    ended: list[None] = []

    def serve() -> None:
        _give_way()
        try:
            for item in _taken(waiting):
                work(item)
        except BaseException as error:
            errors.append(error)
        ended.append(None)
        changed.set()

    # Daemons: a read that hangs must not hold up the end of the process.
    workers = [threading.Thread(target=serve, daemon=True) for _ in range(min(threads, len(waiting)))]
    try:
        # A signal may come when the first are at work already. They must end before the caller deletes their files.
        for worker in workers:
            worker.start()
        while len(ended) < len(workers) and not errors:
            if watch is not None:
                watch()
            changed.wait(0.2)
            changed.clear()
        if errors:
            raise errors[0]
    except BaseException:
        waiting.clear()
        stop()
        until_s = time.monotonic() + STOP_SECONDS_MAX
        for worker in filter(threading.Thread.is_alive, workers):
            worker.join(max(until_s - time.monotonic(), 0))
        raise


def _taken(waiting: deque[Item]) -> Iterator[Item]:
    with suppress(IndexError):
        while True:
            yield waiting.popleft()


def _give_way() -> None:
    """Give this thread a low priority for the processor and the disk; on Linux each thread has its own."""
    with suppress(OSError):
        os.setpriority(os.PRIO_PROCESS, threading.get_native_id(), max(os.nice(0), NICE))
    if number := _IOPRIO_SET.get(platform.machine()):
        ctypes.CDLL(None).syscall(number, 1, 0, _LOWEST_BEST_EFFORT)
