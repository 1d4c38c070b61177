"""Estimates the bytes that a node has yet to copy in a move.

The number of finished ranges says little: those of empty tables end at once, and those of a large table all end late.
But partitions are spread evenly over tokens, so the tokens that a table's streams have passed are a sample of the rest.
A table whose streams haven't begun counts as the mean of those that have.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass

from ourodb.storage.tokens import TOKENS


@dataclass(slots=True)
class Sample:
    """What the streams of one table have passed so far, and how many tokens they have in all."""

    bytes_copied: int = 0
    tokens_passed: int = 0
    tokens: int = 0


def tokens_before(position: bytes | None) -> int:
    """The number of tokens before a position or a bound; None is the end of all."""
    return TOKENS if position is None else int.from_bytes(position[:8].ljust(8, b"\x00"), "big")


def bytes_left(samples: Collection[Sample]) -> int | None:
    """Return the estimate for these tables; None if no stream has begun."""
    begun = [one for one in samples if one.tokens_passed]
    if not begun:
        return None
    total = sum(one.bytes_copied * one.tokens // one.tokens_passed for one in begun)
    # A stream that has passed only a few tokens could give more than gossip's numbers hold.
    return min(total * len(samples) // len(begun) - sum(one.bytes_copied for one in begun), (1 << 63) - 1)
