"""Threads that read cold keys, so that the loop doesn't wait for the disk.

``rocksdict`` holds the GIL throughout the get of one key, and releases it for the get of a list. So a thread always
asks for a list, and takes several waiting keys at once: it has to get the GIL back only once for all of them. Several
threads keep several reads at the disk. The loop gets the results in the order in which it asked.

Source: RocksDict, ``src/rdict.rs``: ``Rdict::get`` and ``get_batch_inner``.
"""

from __future__ import annotations

import queue
import threading
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from ourodb.base import limits

OnRead = Callable[[bytes | None | Exception], None]


@dataclass(slots=True)
class _Read:
    key: bytes
    done: OnRead
    is_over: bool = False
    result: bytes | None | Exception = None


class Readers:
    """The reader threads of one family."""

    def __init__(self, column: Any, from_thread: Callable[[Callable[[], None]], None]) -> None:
        """Start the threads.

        Args:
            column: the engine's family.
            from_thread: runs a callback on the loop.
        """
        self._column = column
        self._from_thread = from_thread
        self._wanted: queue.SimpleQueue[_Read | None] = queue.SimpleQueue()
        self._undelivered: deque[_Read] = deque()
        self._threads = [
            threading.Thread(target=self._work, name="ouro-reader", daemon=True)
            for _ in range(limits.READER_THREADS)
        ]
        for thread in self._threads:
            thread.start()

    def read(self, key: bytes, done: OnRead) -> None:
        """Call ``done`` on the loop with the key's value, or with the engine's exception."""
        read = _Read(key, done)
        self._undelivered.append(read)
        self._wanted.put(read)

    def close(self) -> None:
        """End the threads, and let go of the engine."""
        for _ in self._threads:
            self._wanted.put(None)
        for thread in self._threads:
            thread.join()
        self._column = None

    def _work(self) -> None:
        at_once = 1
        while (size := self._read_waiting(at_once)) is not None:
            # Large values come one at a time, since nothing else bounds the memory that a list of them takes.
            at_once = 1 if size > limits.READ_AT_ONCE_BYTES else min(2 * at_once, limits.READ_AT_ONCE_MAX)
            self._from_thread(self._deliver)

    def _read_waiting(self, at_once: int) -> int | None:
        """Wait for a key, and read it with up to so many. Returns the bytes read, or None once it is time to end."""
        read = self._wanted.get()
        if read is None:
            return None
        reads = [read]
        with suppress(queue.Empty):
            while len(reads) < at_once:
                if (read := self._wanted.get_nowait()) is None:
                    self._wanted.put(None)
                    break
                reads.append(read)
        self._read(reads)
        return sum(len(read.result) for read in reads if isinstance(read.result, bytes))

    def _read(self, reads: list[_Read]) -> None:
        try:
            results = self._column.get([read.key for read in reads])
        except Exception as error:
            if len(reads) > 1:
                # The error is that of one key, and the others may be sound.
                for read in reads:
                    self._read([read])
                return
            results = [error]
        for read, result in zip(reads, results, strict=True):
            read.result = result
            read.is_over = True

    def _deliver(self) -> None:
        undelivered = self._undelivered
        try:
            while undelivered and undelivered[0].is_over:
                read = undelivered.popleft()
                read.done(read.result)
        except BaseException:
            # A callback's failure must not leave the reads after it waiting.
            self._from_thread(self._deliver)
            raise
