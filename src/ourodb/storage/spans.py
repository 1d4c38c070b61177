"""Sets of positions, as lists of spans [start, end). An end of None is the end of all positions."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from ourodb.storage.tokens import FIRST_BOUND, TOKENS, PositionRange

EVERYTHING: Final[PositionRange] = (FIRST_BOUND, None)


def joined(spans: Iterable[PositionRange]) -> list[PositionRange]:
    """The same positions in the fewest spans, ascending."""
    found: list[PositionRange] = []
    for start, end in sorted(spans, key=lambda span: span[0]):
        if not found or ((last := found[-1][1]) is not None and last < start):
            found.append((start, end))
        elif last is not None and (end is None or last < end):
            found[-1] = found[-1][0], end
    return found


def uncovered(start: bytes, end: bytes | None, others: Iterable[PositionRange]) -> Iterator[PositionRange]:
    """The parts of [start, end) that are in none of the others."""
    for other_start, other_end in sorted(others, key=lambda other: other[0]):
        if end is not None and other_start >= end:
            break
        if other_end is not None and other_end <= start:
            continue
        if other_start > start:
            yield start, other_start
        if other_end is None:
            return
        start = other_end
    if end is None or start < end:
        yield start, end


def without(spans: Sequence[PositionRange], others: Sequence[PositionRange]) -> list[PositionRange]:
    """The parts of some spans that are in none of the others. Both ascend, and don't overlap."""
    if not others or spans == others:
        return [] if others else list(spans)
    starts = [start for start, _ in others]
    found: list[PositionRange] = []
    for start, end in spans:
        first, last = (
            max(bisect_right(starts, start) - 1, 0),
            None if end is None else bisect_right(starts, end),
        )
        found += uncovered(start, end, others[first:last])
    return found


def width(spans: Iterable[PositionRange]) -> float:
    """The share of all positions that the spans have, by their first eight bytes."""

    def number(bound: bytes | None) -> int:
        return TOKENS if bound is None else int.from_bytes(bound[:8].ljust(8, b"\x00"), "big")

    return sum(number(end) - number(start) for start, end in spans) / TOKENS
