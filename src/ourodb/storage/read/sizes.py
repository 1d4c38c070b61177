"""Estimates the size of a table between two positions.

A small range is counted. Of a larger one only the first keys are read. If partitions are ordered by token, the rest is
assumed to be as dense; if by key, the engine supplies the number of keys.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from ourodb.base import limits
from ourodb.base.ports import Store
from ourodb.base.time_slices import SlicedWork
from ourodb.cql.types.murmur3 import TOKEN_MIN
from ourodb.storage.engine.families import DATA
from ourodb.storage.tokens import TOKENS, PositionRange, token_of

SEEK_UNITS: Final = 4
"""A seek costs as much as this many keys."""

PARTITIONS_LEAST: Final = 4
"""The fewest tokens from which the density is extrapolated."""

LARGE_ROWS_LEAST: Final = 64
"""A sample isn't ended for its bytes before it has so many keys."""


def stored_size(
    store: Store,
    table: tuple[bytes, bytes],
    positions: PositionRange,
    keys_max: int,
    stored_keys: Callable[[bytes, bytes], int],
    *,
    by_hash: bool,
) -> SlicedWork[tuple[int, int]]:
    """Estimate (keys, their bytes) of a table between two positions.

    Args:
        table: the prefix of its keys, and the first key after them.
        keys_max: the most keys to read.
        stored_keys: returns the engine's approximate number of keys between two keys.
        by_hash: positions begin with tokens.
    """
    start, end = positions
    first, last = table[0] + start, table[1] if end is None else table[0] + end
    keys = size = tokens = 0
    token, bytes_max = b"", keys_max * limits.SAMPLED_KEY_BYTES
    for key, value in store.scan(DATA, first, last):
        if keys >= keys_max or (size > bytes_max and keys >= LARGE_ROWS_LEAST):
            break
        keys += 1
        size += len(key) + len(value)
        if key[4:12] != token:
            token = key[4:12]
            tokens += 1
        if keys % limits.STEP_UNITS == 0:
            yield limits.STEP_UNITS
    else:
        yield SEEK_UNITS
        return keys, size
    yield SEEK_UNITS
    if by_hash and tokens >= PARTITIONS_LEAST:
        begin = token_of(start) if start else TOKEN_MIN
        width = (token_of(end) if end is not None else TOKENS + TOKEN_MIN) - begin
        found = keys * width // max(token_of(token) - begin, 1)
    else:
        found = max(stored_keys(first, last), keys)
    return found, found * size // keys
