"""Stores with given contents."""

from __future__ import annotations

from collections.abc import Iterable

from ourodb.storage.engine.memory import MemoryStore


def store_of(family: int, pairs: Iterable[tuple[bytes, bytes]]) -> MemoryStore:
    """Return a store in memory that begins with these keys and values."""
    store = MemoryStore()
    store.apply([(family, key, value) for key, value in pairs])
    return store
