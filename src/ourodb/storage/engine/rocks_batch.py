"""Batches of RocksDB: empty ones, and one that grows over several passes of the loop."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final

from rocksdict import WriteBatch

from ourodb.base.ports import Write

Keys = dict[tuple[int, bytes], None]
"""Each with its family."""

MADE_AT_ONCE: Final = 64


class EmptyBatches:
    """Makes batches in groups. The binding imports a module for each, which is slow unless that code has just run."""

    __slots__ = ("_made",)

    def __init__(self) -> None:
        self._made: list[Any] = []

    def take(self) -> Any:
        if not self._made:
            self._made = [WriteBatch(raw_mode=True) for _ in range(MADE_AT_ONCE)]
        return self._made.pop()


class RocksBatch:
    """Implements ``ports.Batch``: fills the engine's batch step by step, so that only its write is one piece."""

    __slots__ = ("_batch", "_handles", "_write", "keys")

    def __init__(self, write: Callable[[WriteBatch, Keys], None], handles: Sequence[Any]) -> None:
        self._write = write
        self._handles = handles
        self._batch = WriteBatch(raw_mode=True)
        self.keys: Keys = {}

    def add(self, writes: Iterable[Write]) -> None:
        put, delete, handles, keys = self._batch.put, self._batch.delete, self._handles, self.keys
        for family, key, value in writes:
            keys[family, key] = None
            if value is None:
                delete(key, handles[family])
            else:
                put(key, value, handles[family])

    def write(self) -> None:
        self._write(self._batch, self.keys)
