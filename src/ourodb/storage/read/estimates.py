"""Estimates the number and size of a table's partitions per token range.

A table of up to ``ESTIMATE_KEYS_MAX`` keys is counted. A larger one is sampled at the start of each range; hashed keys
are spread evenly, so that density holds everywhere. Of a partition with many rows only the first are read, and its size
is then derived from the engine's key count for the whole table.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

from ourodb.base import limits
from ourodb.base.ports import Store
from ourodb.base.time_slices import SlicedWork
from ourodb.cql.types.murmur3 import TOKEN_MIN
from ourodb.storage.engine.families import DATA
from ourodb.storage.records.keys import TableKeys
from ourodb.storage.tokens import FIRST_BOUND, TOKENS, bound_of, token_of

SEEK_UNITS: Final = 4
"""A seek costs as much as this many keys."""

PARTITIONS_LEAST: Final = 4
"""The fewest partitions that the sample of one range should cover."""

TokenSlice = tuple[int, int]
"""(start, end]; does not wrap around: an end of ``TOKEN_MIN`` stands for the end of all tokens."""


@dataclass(slots=True)
class Estimate:
    """The sample of one range.

    Attributes:
        tokens: how many tokens it covers.
        has_all: it includes all partitions of the range.
        has_cut: only the first keys of some partition were read.
    """

    partitions: int = 0
    keys: int = 0
    bytes: int = 0
    tokens: int = 0
    has_all: bool = True
    has_cut: bool = False

    @property
    def mean_bytes(self) -> int:
        """The mean size of a partition."""
        return self.bytes // self.partitions if self.partitions else 0

    def add(self, other: Estimate) -> None:
        self.partitions += other.partitions
        self.keys += other.keys
        self.bytes += other.bytes
        self.tokens += other.tokens
        self.has_cut |= other.has_cut


def width(tokens: TokenSlice) -> int:
    """Return the number of tokens in a slice."""
    start, end = tokens
    return end - start if end != TOKEN_MIN else TOKENS + TOKEN_MIN - start


def estimate(
    store: Store,
    keys: TableKeys,
    ranges: Sequence[TokenSlice],
    held_tokens: int,
    stored_keys: Callable[[bytes, bytes], int],
    keys_max: int = limits.ESTIMATE_KEYS_MAX,
) -> SlicedWork[list[tuple[int, int]]]:
    """Return (number of partitions, mean bytes of one) for each range.

    Args:
        held_tokens: the number of tokens whose rows this node holds.
        stored_keys: returns the engine's approximate number of keys between two keys.
        keys_max: the most keys to read.
    """
    counted = []
    left = keys_max
    for tokens in ranges:
        part = yield from _sample_keys(store, keys, tokens, left, left)
        if part.has_cut or not part.has_all:
            break
        left -= part.keys
        counted.append((part.partitions, part.mean_bytes))
    else:
        return counted
    each = max(keys_max // len(ranges), PARTITIONS_LEAST)
    parts = []
    total = Estimate()
    for tokens in ranges:
        part = yield from _sample_keys(store, keys, tokens, each, each // PARTITIONS_LEAST)
        parts.append(part)
        total.add(part)
    mean_bytes = total.mean_bytes
    if total.has_cut:
        held_partitions = max(total.partitions * held_tokens // total.tokens, 1)
        held_bytes = stored_keys(keys.incarnation, keys.end) * total.bytes // total.keys
        mean_bytes = max(mean_bytes, held_bytes // held_partitions)
    return [
        (
            part.partitions if part.has_all else round(total.partitions * width(tokens) / total.tokens),
            mean_bytes,
        )
        for tokens, part in zip(ranges, parts, strict=True)
    ]


def estimate_ordered(
    store: Store,
    keys: TableKeys,
    ranges: Sequence[TokenSlice],
    held: float,
    stored_keys: Callable[[bytes, bytes], int],
    keys_max: int = limits.ESTIMATE_KEYS_MAX,
) -> SlicedWork[list[tuple[int, int]]]:
    """As ``estimate``, for a table whose partitions are ordered by key; their tokens are spread evenly.

    If partitions are so large that only the start of a few was read, their total size is right, but not their number.

    Args:
        held: the fraction of the table that this node has, in (0, 1].
        keys_max: the most keys to read.
    """
    every = (TOKEN_MIN, TOKEN_MIN)
    seen = yield from _sample_keys(store, keys, every, keys_max, keys_max // PARTITIONS_LEAST)
    partitions, mean_bytes = seen.partitions, seen.mean_bytes
    if seen.has_cut or not seen.has_all:
        stored = max(stored_keys(keys.incarnation, keys.end), seen.keys)
        if not seen.has_all:
            partitions = stored * seen.partitions // seen.keys
        mean_bytes = stored * seen.bytes // seen.keys // partitions
    return [(round(partitions / held * width(tokens) / TOKENS), mean_bytes) for tokens in ranges]


def _sample_keys(
    store: Store, keys: TableKeys, tokens: TokenSlice, keys_max: int, partition_keys_max: int
) -> SlicedWork[Estimate]:
    """Sample the first partitions of a range.

    Args:
        keys_max: no partition is started after this many keys.
        partition_keys_max: the most keys to read of one partition.
    """
    seen = Estimate(tokens=width(tokens))
    start, end = tokens
    at = keys.prefix(FIRST_BOUND if start == TOKEN_MIN else bound_of(start) or b"\xff")
    last = None if end == TOKEN_MIN else bound_of(end)
    stop = keys.end if last is None else keys.prefix(last)
    partition, partition_keys = b"", 0
    while True:
        for key, value in store.scan(DATA, at, stop):
            if not partition or not key.startswith(partition):
                if seen.keys >= keys_max:
                    if not keys.table.is_ordered:
                        seen.tokens = max(token_of(key[4:12]) - 1 - start, 1)
                    seen.has_all = False
                    return seen
                partition, partition_keys = key[: keys.position_end(key)], 0
                seen.partitions += 1
                seen.bytes += len(partition)
            elif partition_keys >= partition_keys_max:
                seen.has_cut = True
                at = partition + b"\xff"
                break
            partition_keys += 1
            seen.keys += 1
            seen.bytes += len(key) - len(partition) + len(value)
            if seen.keys % limits.STEP_UNITS == 0:
                yield limits.STEP_UNITS
        else:
            yield SEEK_UNITS
            return seen
        yield SEEK_UNITS
