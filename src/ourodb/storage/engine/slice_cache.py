"""The part of the row cache that holds slices: a hit saves the engine's seek, and three calls of its iterator a row.

A *span* is a range of keys with every pair that the engine has in it, as a slice has read them. Spans that overlap or
touch are joined, so slices that begin at different rows of a partition come to share one. A write drops the span that
its key lies in. The pairs of a span never change, so a reader that has paused still sees the moment at which it began.

The oldest spans leave first, and a full cache admits only one of several, as in ``row_cache``.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import OrderedDict
from typing import Any, Final

from ourodb.base import limits
from ourodb.base.ports import Pairs

PAIR_BYTES: Final = 160
"""What CPython needs beside the bytes of key and record: two objects, their tuple, and its place in a list."""

SPAN_BYTES: Final = 384
"""What a span without pairs needs beside the bytes of its bounds."""

ADMITS_ONE_IN: Final = 16


class Span:
    """All that the engine has in [low, high).

    Attributes:
        pairs: (key, record), in order. Compiled code would copy each tuple of a declared type.
        pairs_bytes, size_bytes: the memory of the pairs, and of the whole span.
    """

    __slots__ = ("high", "low", "pairs", "pairs_bytes", "size_bytes")

    def __init__(self, low: bytes, high: bytes, pairs: list[Any], pairs_bytes: int) -> None:
        self.low = low
        self.high = high
        self.pairs = pairs
        self.pairs_bytes = pairs_bytes
        self.size_bytes = SPAN_BYTES + len(low) + len(high) + pairs_bytes

    def index_of(self, key: bytes) -> int:
        """Return how many of the pairs lie before a key."""
        return len(self.pairs) if key >= self.high else bisect_left(self.pairs, (key,))


class SliceCache:
    """A bounded set of spans of the family DATA that neither overlap nor touch.

    Attributes:
        size_bytes: the memory that they take.
    """

    __slots__ = ("_bytes_max", "_is_full", "_lows", "_passed_over", "_spans", "size_bytes")

    def __init__(self, bytes_max: int) -> None:
        self.size_bytes = 0
        self._bytes_max = bytes_max
        self._spans: OrderedDict[bytes, Span] = OrderedDict()
        """By their low bound, the oldest first."""
        self._lows: list[bytes] = []
        """In order."""
        self._is_full = False
        self._passed_over = 0

    def find(self, start: bytes, end: bytes, reverse: bool, wanted: int) -> tuple[Pairs, bytes, bytes] | None:
        """Return the first pairs of a scan, and the bounds of its rest; None unless they are all, or ``wanted``."""
        at = bisect_left(self._lows, end) if reverse else bisect_right(self._lows, start)
        if not at:
            return None
        span: Span = self._spans[self._lows[at - 1]]
        if span.high < end if reverse else span.high <= start:
            return None
        first, last = span.index_of(start), span.index_of(end)
        start, end = (start, span.low) if reverse else (span.high, end)
        if last - first < wanted and start < end:
            return None
        places = range(last - 1, first - 1, -1) if reverse else range(first, last)
        return map(span.pairs.__getitem__, places), start, end

    def admits(self) -> bool:
        """Whether a slice that wasn't found is to be kept."""
        if self._is_full:
            self._passed_over = (self._passed_over + 1) % ADMITS_ONE_IN
        return self._bytes_max > 0 and not self._passed_over

    def keep(self, low: bytes, high: bytes, pairs: list[Any]) -> None:
        """Keep all pairs that the engine has in [low, high) now. The list must not change afterwards."""
        lows, pairs_bytes = self._lows, _bytes_of(pairs)
        met: list[Span] = []
        at = bisect_right(lows, high)
        while at and self._spans[lows[at - 1]].high >= low:
            at -= 1
            met.append(self._drop(at))
        if met:
            first, last = met[-1], met[0]
            before, after = first.pairs[: first.index_of(low)], last.pairs[last.index_of(high) :]
            if len(before) + len(pairs) + len(after) <= limits.SPAN_KEYS_MAX:
                for span in met:
                    again = span.pairs[span.index_of(low) : span.index_of(high)]
                    pairs_bytes += span.pairs_bytes - _bytes_of(again)
                low, high, pairs = min(low, first.low), max(high, last.high), before + pairs + after
        span = self._spans[low] = Span(low, high, pairs, pairs_bytes)
        lows.insert(at, low)
        self.size_bytes += span.size_bytes
        self._is_full = False
        while self.size_bytes > self._bytes_max or len(lows) > limits.CACHED_SPANS_MAX:
            self._is_full = True
            self._drop(bisect_left(lows, next(iter(self._spans))))

    def forget(self, key: bytes) -> None:
        """Drop the span in which a key lies that the engine has written or deleted."""
        at = bisect_right(self._lows, key)
        if at and key < self._spans[self._lows[at - 1]].high:
            self._drop(at - 1)

    def clear(self) -> None:
        self._spans.clear()
        self._lows.clear()
        self.size_bytes = self._passed_over = 0
        self._is_full = False

    def _drop(self, at: int) -> Span:
        span: Span = self._spans.pop(self._lows.pop(at))
        self.size_bytes -= span.size_bytes
        return span


def _bytes_of(pairs: list[tuple[bytes, bytes]]) -> int:
    return sum([len(key) + len(record) for key, record in pairs]) + PAIR_BYTES * len(pairs)
