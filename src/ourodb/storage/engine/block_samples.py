"""Chooses a random sample of the blocks in a span of keys, without reading any of them.

Keys are skewed, so random keys make no fair sample. But each data file's index has a *fence key* for every block, and
``unflushed`` keeps some for the memtables. Together these cut the span into blocks that are all small. Each key lies in
exactly one, so every row has the same chance, whatever old versions and tombstones the files hold.

This is two-stage sampling. It first chooses among the *groups* of blocks that the indexes' upper levels
name, and reads the lower levels only for these.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from itertools import compress, count, pairwise
from math import ceil
from typing import NamedTuple

from xxhash import xxh3_64_intdigest

from ourodb.base import limits
from ourodb.storage.engine.file_scans import FileScans


class BlockSample(NamedTuple):
    """The sample of a span's first part.

    Attributes:
        end: where that part ends.
        blocks: an estimate of all blocks in it, or 0 if they are unknown.
        bounds: the first key and the end of each chosen block, ascending.
    """

    end: bytes
    blocks: int
    bounds: list[bytes]


def sample_blocks(files: FileScans, start: bytes, end: bytes, fraction: float, seed: int) -> BlockSample:
    """Choose each block of [start, end) with a probability. With 0, only count them."""
    draws = (xxh3_64_intdigest(b"%d %d" % (seed, number)) / 2**64 for number in count())
    # A compaction may have deleted a file since it was listed.
    for _ in range(2):
        try:
            return _sample(files, start, end, fraction, draws)
        except OSError, ValueError:
            files.is_outdated = True
    return BlockSample(end, 0, [])


def _sample(
    files: FileScans, start: bytes, end: bytes, fraction: float, draws: Iterator[float]
) -> BlockSample:
    readers, unflushed = files.readers_in(start, end), files.unflushed.fences_in(start, end)
    upper = [key for reader in readers for key in reader.upper_fences(start, end)]
    groups = _cut(start, upper + unflushed[limits.SAMPLE_GROUP_BLOCKS :: limits.SAMPLE_GROUP_BLOCKS], end)
    share = min(max(fraction * limits.SAMPLE_GROUP_PARTS, limits.SAMPLE_GROUPS_MIN / len(groups)), 1)
    del groups[ceil(limits.SAMPLE_GROUPS_MAX / share) :]
    blocks: list[tuple[bytes, bytes]] = []
    for low, high in compress(groups, _choices(share, draws)):
        lower = [key for reader in files.readers_in(low, high) for key in reader.fences(low, high)]
        blocks += _cut(
            low, lower + unflushed[bisect_right(unflushed, low) : bisect_left(unflushed, high)], high
        )
    chosen = compress(blocks, _choices(fraction / share, draws))
    return BlockSample(groups[-1][1], ceil(len(blocks) / share), [key for block in chosen for key in block])


def _cut(start: bytes, fences: list[bytes], end: bytes) -> list[tuple[bytes, bytes]]:
    return list(pairwise([start, *sorted(dict.fromkeys(fences)), end]))


def _choices(share: float, draws: Iterator[float]) -> Iterator[bool]:
    """Choose each item with this probability, one at a random place in each zone of ``1 / share`` items.

    Equal distances would fail where large and small items alternate, as under two files with the same keys. This is
    Chromy's sequential method.
    """
    place, zone_has_one = 0.0, False
    while True:
        before, place = place, place + share
        if place < 1:
            is_chosen = not zone_has_one and next(draws) * (1 - before) < share
            zone_has_one |= is_chosen
        else:
            place -= 1
            is_chosen = not zone_has_one or next(draws) * before < place
            zone_has_one &= is_chosen
        yield is_chosen
