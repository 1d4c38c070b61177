"""Samples the partitions that busy ranges' requests go to, and finds the split point that halves a range's load."""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Iterable
from functools import partial
from typing import Final

from ourodb.base import limits
from ourodb.cluster.metadata.shards import border_of, key_at
from ourodb.cql.schema.model import Keyspace
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.replication.ranges.placement.split_point import bound_at, halving
from ourodb.storage.records.key_values import SPACE_BYTES

SAMPLE_SECONDS: Final = 5
SAMPLE_SECONDS_MIN: Final = 3
SECOND_KEYS_MAX: Final = 128
SECOND_BYTES_MAX: Final = 16 * limits.KIB
RISING_KEYS_MIN: Final = 32

PART_LEAST: Final = 0.1
"""The least share of the requests on each side for a split to be worth it."""
TABLES_PART_LEAST: Final = 0.2
"""With this share on each side, a border between PostgreSQL's relations is preferred to an exact half."""
SPLIT_LASTS_SECONDS_MIN: Final = 60
"""A split isn't worth it if the requests of its left side would reach the right one sooner."""


class _Sample:
    def __init__(self) -> None:
        self.seconds: deque[list[bytes]] = deque(maxlen=SAMPLE_SECONDS)
        self.room = 0

    def begin_second(self) -> None:
        self.seconds.append([])
        self.room = SECOND_BYTES_MAX


class SampledKeys:
    """The first requests that each busy range has got in each of the last seconds.

    A sample of one moment couldn't tell rising keys from others: it would name the same open transactions' keys again
    and again.
    """

    def __init__(self) -> None:
        self._samples: dict[int, _Sample] = {}

    def tick(self, numbers: Iterable[int]) -> None:
        """Sample these ranges for the next second, and forget all others."""
        self._samples = {number: self._samples.get(number) or _Sample() for number in numbers}
        for sample in self._samples.values():
            sample.begin_second()

    def wants(self, number: int) -> bool:
        """Whether a range's sample has room in this second."""
        return number in self._samples and self._samples[number].room > 0

    def note(self, number: int, position: bytes) -> bool:
        """Add a request's position; False if the range needs no more."""
        if not self.wants(number):
            return False
        sample = self._samples[number]
        sample.seconds[-1].append(position)
        sample.room -= max(len(position), SECOND_BYTES_MAX // SECOND_KEYS_MAX)
        return True

    def positions(self, number: int) -> list[bytes]:
        """Return a range's positions in the order of their requests; none before it has been sampled for a while."""
        sample = self._samples.get(number)
        if sample is None or len(sample.seconds) < SAMPLE_SECONDS_MIN:
            return []
        return [position for second in sample.seconds for position in second]


def bound_between(keyspace: Keyspace, start: bytes, positions: list[bytes]) -> bytes | None:
    """Return where to split a range that begins at ``start`` so that both sides get about as many requests."""
    is_postgres = keyspace.name == POSTGRES_KEYSPACE
    if is_postgres and (at := _confirmed(_space_start, start, positions, TABLES_PART_LEAST)):
        return at
    at = _confirmed(partial(bound_at, keyspace), start, positions, PART_LEAST)
    return None if at is None or (is_postgres and _is_soon_passed(at, positions)) else at


def _is_soon_passed(at: bytes, positions: list[bytes]) -> bool:
    """Whether the requests before a bound are about to cross it, as a queue's head follows its tail.

    Keys are read as numbers to get their pace. So the rising keys of two tenants, which never meet, are still divided.
    """
    half = len(positions) // 2
    later = sorted([position for position in positions[half:] if position < at])
    # The bound may lie among the tail's earlier keys, so only as many of the lowest are compared.
    earlier = sorted(positions[:half])[: len(later)]
    middle = len(earlier) // 2
    if later[int(len(later) * PART_LEAST)] <= earlier[middle]:
        return False
    keys = [key_at(position) for position in (earlier[middle], later[middle], at)]
    width = max(map(len, keys))
    before, now, bound = [int.from_bytes(key.ljust(width, b"\0"), "big") for key in keys]
    # The two medians are half a sample apart.
    return (bound - now) * SAMPLE_SECONDS < 2 * (now - before) * SPLIT_LASTS_SECONDS_MIN


def space_of(position: bytes) -> bytes:
    return key_at(position)[:SPACE_BYTES]


def _space_start(position: bytes) -> bytes:
    return border_of(space_of(position))


def _confirmed(
    bound_of: Callable[[bytes], bytes], start: bytes, positions: list[bytes], least_part: float
) -> bytes | None:
    """Find a bound by the first half of a sample, which the second half has to confirm.

    With ever rising keys all requests would go to the new range, which would be split again and again.
    """
    bounds = [max(bound_of(position), start) for position in positions]
    half = len(bounds) // 2
    at = halving(Counter(bounds[:half]), after=min(bounds, default=start))
    if at is None:
        return None
    later = sum(bound < at for bound in bounds[half:])
    return at if least_part <= later / (len(bounds) - half) <= 1 - least_part else None


def rising_position(positions: list[bytes]) -> bytes | None:
    """Return a recent position, if most later requests lie beyond the earlier ones, in either direction."""
    half = len(positions) // 2
    if len({*positions}) < RISING_KEYS_MIN:
        return None
    earlier, later = sorted(positions[:half]), sorted(positions[half:])
    edge = int(half * PART_LEAST)
    low, high, median = earlier[edge], earlier[half - 1 - edge], later[len(later) // 2]
    return None if low <= median <= high else median
