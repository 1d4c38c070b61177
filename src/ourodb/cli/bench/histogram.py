"""A latency histogram with logarithmic buckets: any number of values in a fixed number of counters.

A bucket's width is 1/128 of its values (2**7 buckets for each doubling), so every percentile is accurate to 0.8 %, from
a nanosecond to over an hour. Histograms can be added: each process keeps its own, and the parent merges them.

Source: Gil Tene's HdrHistogram; the correction is its ``copyCorrectedForCoordinatedOmission``.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from operator import add
from typing import Final

_BITS: Final = 7
_EXACT: Final = 1 << _BITS + 1
VALUE_MAX: Final = (1 << 42) - 1
"""The largest value that the buckets resolve, in nanoseconds: 73 minutes."""
BUCKETS: Final = ((42 - _BITS - 1) << _BITS) + _EXACT


def bucket_of(value: int) -> int:
    """The bucket of a value between 0 and ``VALUE_MAX``."""
    shift = value.bit_length() - _BITS - 1
    return value if shift <= 0 else (shift << _BITS) + (value >> shift)


def bounds_of(bucket: int) -> tuple[int, int]:
    """Least and greatest value of a bucket."""
    if bucket < _EXACT:
        return bucket, bucket
    shift = (bucket >> _BITS) - 1
    least = (bucket - (shift << _BITS)) << shift
    return least, least + (1 << shift) - 1


@dataclass(slots=True)
class Histogram:
    """Counts of values, in nanoseconds.

    Attributes:
        counts: by bucket.
        total: number of values.
        greatest: the greatest of them, exactly.
    """

    counts: list[int] = field(default_factory=lambda: [0] * BUCKETS, repr=False)
    total: int = 0
    greatest: int = 0

    def record(self, value: int, count: int = 1) -> None:
        """Count a value so many times, clamped to the histogram's range."""
        if value > self.greatest:
            self.greatest = value
        if value > VALUE_MAX:
            value = VALUE_MAX
        elif value < 0:
            value = 0
        shift = value.bit_length() - _BITS - 1
        self.counts[value if shift <= 0 else (shift << _BITS) + (value >> shift)] += count
        self.total += count

    def add(self, other: Histogram) -> None:
        """Add the counts of another histogram."""
        self.counts = list(map(add, self.counts, other.counts))
        self.total += other.total
        self.greatest = max(self.greatest, other.greatest)

    def percentile(self, percent: float) -> int:
        """The least value that ``percent`` of all values don't exceed, rounded up to its bucket's end; 0 when empty."""
        rank = max(-int(-percent * self.total // 100), 1)
        seen = 0
        for bucket, count in enumerate(self.counts):
            seen += count
            if seen >= rank:
                return min(bounds_of(bucket)[1], self.greatest)
        return self.greatest

    def mean(self) -> float:
        """Arithmetic mean, to the buckets' precision; 0 when empty."""
        total = sum(count * sum(bounds_of(bucket)) / 2 for bucket, count in enumerate(self.counts) if count)
        return total / self.total if self.total else 0.0

    def corrected(self, interval: int) -> Histogram:
        """Return a copy with the values that a closed loop omitted.

        Args:
            interval: nanoseconds between two requests of a stream when nothing stalls.
        """
        result = Histogram()
        result.add(self)
        if interval <= 0:
            return result
        for bucket, count in enumerate(self.counts):
            value = min(bounds_of(bucket)[1], self.greatest)
            if count and value >= 2 * interval:
                result._add_omitted(value, interval, count)
        return result

    def _add_omitted(self, value: int, interval: int, count: int) -> None:
        """Count value - interval, value - 2 interval, ... down to interval, bucket by bucket."""
        steps_max = value // interval - 1
        step = 1
        while step <= steps_max:
            bucket = bucket_of(min(value - step * interval, VALUE_MAX))
            last = min((value - bounds_of(bucket)[0]) // interval, steps_max)
            last = max(last, step)
            self.counts[bucket] += count * (last - step + 1)
            self.total += count * (last - step + 1)
            step = last + 1
