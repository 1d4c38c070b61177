"""Asks the ranges for samples of their blocks (``storage.engine.block_samples``), and estimates sizes from them."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable
from functools import partial
from zlib import crc32

from ourodb.base import limits
from ourodb.base.time_slices import SlicedWork, waiting
from ourodb.replication.kv.gateway.read_requests import SeatRanges, within
from ourodb.replication.kv.gateway.timeouts import timeout_of_read
from ourodb.replication.kv.gateway.weighing import Page, Size, size_of, total
from ourodb.replication.kv.messages.read_messages import ELSEWHERE, ReadReply, Sample
from ourodb.storage.engine.block_samples import BlockSample
from ourodb.storage.records.pieces import position_of

SpansScanner = Callable[[list[bytes]], SlicedWork[Page]]
"""Reads a page of ascending spans, given the first key and the end of each."""


def ask_for_blocks(
    ranges: SeatRanges, first: bytes, end: bytes, fraction: float, seed: int
) -> SlicedWork[BlockSample]:
    """Carry out ``SAMPLE``: have the range of the key ``first`` choose a random ``fraction`` of its storage blocks.

    Return how far towards ``end`` the sample reaches, an estimate of all blocks in that part (0: unknown), and the
    chosen blocks' key bounds. The caller asks again for the rest. Raises ``Refused``.
    """
    while True:
        range_ = ranges.at(position_of(first))
        item = Sample(*within(range_, position_of(first), position_of(end)), fraction, seed)
        answer: ReadReply = yield from waiting(partial(ranges.ask, range_, item, limits.GATEWAY_READ_MS_MAX))
        if answer.outcome != ELSEWHERE:
            break
        present = ranges.at(item.start)
        if (present.id, present.since) == (range_.id, range_.since):
            raise timeout_of_read(ranges.client, present)
    keys = [_key_at(position or b"") for position in answer.values]
    bounds = [key for span in zip(keys[::2], keys[1::2], strict=True) if span[0] < span[1] for key in span]
    reached = _key_at(answer.last_key or item.end)
    return BlockSample(reached, answer.rows, bounds) if reached > first else BlockSample(end, 0, [])


def _key_at(position: bytes) -> bytes:
    """Decode a position, the escaped form in which a key is stored, back into the client's key.

    RocksDB shortens the keys that separate its blocks. For such a position the result is only a prefix of a key.
    """
    return position[1:].partition(b"\x00\x01")[0].replace(b"\x00\xff", b"\x00")


def _sample_span(ranges: SeatRanges, first: bytes, end: bytes, fraction: float) -> SlicedWork[BlockSample]:
    """Sample the storage blocks of [first, end) in all its ranges. The count is 0 if any range can't tell its blocks.

    The seed comes from the keys, so unchanged data gives the same sample, and repeated size estimates agree.
    """
    blocks, bounds = 0, []
    while first < end:
        part = yield from ask_for_blocks(ranges, first, end, fraction, crc32(first))
        if not part.blocks:
            return BlockSample(end, 0, [])
        first, blocks = part.end, blocks + part.blocks
        bounds += part.bounds
        yield limits.STEP_UNITS
    return BlockSample(end, blocks, bounds)


def estimate_size(
    ranges: SeatRanges, scan: SpansScanner, first: bytes, end: bytes
) -> SlicedWork[Size | None]:
    """Estimate the live keys and bytes in [first, end) by scanning a sample of its storage blocks, and scaling up.

    The sample has about ``SIZE_BLOCKS_MAX`` blocks, and a smaller span is read whole. Return None if the replicas can't
    tell their blocks.
    """
    blocks = (yield from _sample_span(ranges, first, end, 0)).blocks
    fraction, bounds = limits.SIZE_BLOCKS_MAX / max(blocks, limits.SIZE_BLOCKS_MAX), [first, end]
    if fraction < 1:
        _, blocks, bounds = yield from _sample_span(ranges, first, end, fraction)
    if not blocks:
        return None
    size = Size()
    while bounds:
        some = bounds[: 2 * limits.SIZE_SCAN_SPANS_MAX]
        page = yield from scan(some)
        size, reached = total([size, size_of(page)]), page.bound or some[-1]
        passed = bisect_right(bounds, reached)
        bounds[:passed] = [reached] * (passed % 2)
    return Size(round(size.keys / fraction), round(size.bytes / fraction), fraction == 1)
