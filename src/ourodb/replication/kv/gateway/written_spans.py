"""A bounded number of key spans around the writes that a large transaction has flushed, for its invalidation.

The gateway forgets flushed keys, but the commit must still remove them from every server's cache. So it keeps spans
that cover them. A span may cover further keys, which only costs misses. To keep such keys few, the spans leave out the
widest gaps between the written keys: a transaction that deletes a table's oldest rows and appends new ones doesn't
invalidate the rows between. A gap's width is the difference of the keys around it, read as numbers.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator

from ourodb.base import limits
from ourodb.replication.kv.messages.invalidations import Span, end_of
from ourodb.replication.kv.messages.protocol import SPACE_BYTES


class WrittenSpans:
    """The spans of one transaction. Its tables and indexes (spaces) have equal shares, and at least one span each."""

    def __init__(self) -> None:
        self._by_space: dict[bytes, list[Span]] = {}

    @property
    def spaces(self) -> list[bytes]:
        return list(self._by_space)

    def spans(self) -> list[Span]:
        """Return ascending spans that cover every added key. None reaches into another space."""
        share = self._share()
        return [span for space in sorted(self._by_space) for span in _joined(self._by_space[space], share)]

    def add(self, keys: list[bytes]) -> None:
        """Cover these ascending keys too."""
        at = 0
        while at < len(keys):
            space = keys[at][:SPACE_BYTES]
            end = bisect_left(keys, end_of(space), at + 1)
            earlier = self._by_space.setdefault(space, [])
            share = self._share()
            self._by_space[space] = _joined([*earlier, *_spans_around(keys[at:end], share)], share)
            at = end

    def _share(self) -> int:
        return max(limits.INVALIDATION_SPANS_MAX // max(len(self._by_space), 1), 1)


def _number(key: bytes) -> int:
    return int.from_bytes(
        key[: limits.INVALIDATION_BOUND_BYTES].ljust(limits.INVALIDATION_BOUND_BYTES, b"\0"), "big"
    )


def _spans_around(keys: list[bytes], count: int) -> Iterator[Span]:
    """Yield at most ``count`` spans around ascending keys, with one binary search for each.

    No span is wider than its part of the keys' whole width, so every wider gap lies between two spans.
    """
    width = (_number(keys[-1]) - _number(keys[0])) // count
    at = 0
    while at < len(keys):
        end = bisect_right(keys, _number(keys[at]) + width, at + 1, key=_number)
        yield _span_from(keys[at], keys[end - 1])
        at = end


def _span_from(first: bytes, last: bytes) -> Span:
    """Return a span that includes both keys. Long keys are cut short, in the direction that widens the span."""
    length = limits.INVALIDATION_BOUND_BYTES
    return first[:length], last + b"\0" if len(last) < length else end_of(last[:length])


def _joined(spans: list[Span], count: int) -> list[Span]:
    """Return at most ``count`` ascending spans that cover the given ones, by closing the narrowest gaps."""
    apart: list[Span] = []
    for first, end in sorted(spans):
        if apart and first <= apart[-1][1]:
            apart[-1] = apart[-1][0], max(apart[-1][1], end)
        else:
            apart.append((first, end))
    gaps = sorted([(_number(apart[at][0]) - _number(apart[at - 1][1]), at) for at in range(1, len(apart))])
    starts = [0, *sorted([at for _, at in gaps[max(len(apart) - count, 0) :]])]
    ends = [*starts[1:], len(apart)]
    return [(apart[start][0], apart[end - 1][1]) for start, end in zip(starts, ends, strict=True)]
