"""Finds the position that splits a range into halves of equal size.

A large range is only sampled, since a bulk load fills it as fast as a scan reads it: by its tokens if it is sharded by
hash, and otherwise by the blocks of its data files.
"""

from __future__ import annotations

import struct
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import islice
from typing import Any, Final

from ourodb.base import limits
from ourodb.base.checksum import crc32
from ourodb.base.ports import Store
from ourodb.base.time_slices import SlicedWork
from ourodb.cluster.topology.ranges import Range
from ourodb.cql.schema.model import KEY, Keyspace
from ourodb.cql.types.base import CqlType
from ourodb.cql.types.names import native_type
from ourodb.replication.ranges.placement.flushed_sizes import BLOCK_UNITS, block_weights
from ourodb.replication.ranges.replica.flushed_intents import FlushedIntents
from ourodb.storage.engine.block_samples import sample_blocks
from ourodb.storage.engine.families import DATA
from ourodb.storage.engine.rocks_setup import BLOCK_BYTES
from ourodb.storage.records.keys import TableKeys
from ourodb.storage.tokens import TOKENS

MARKS: Final = 256
"""A table's keys are summed in at least this many pieces; the split point is as exact as one piece."""

SAMPLED_TOKENS: Final = 64
"""Partitions that are read in each of ``MARKS`` equal parts of a range's tokens."""

SAMPLED_BLOCKS: Final = 1024
"""The blocks that are read of a table with more than twice as many."""

BLOCK_KEYS_MAX: Final = 1024
"""More keys than a block of a data file has. The rest are a memtable's, and would distort the sample."""

KEYS_PER_UNIT: Final = 8
"""Weighing a key is cheap, and a slice has to weigh more keys than a bulk load adds in a loop pass."""

_TOKEN: Final = struct.Struct(">Q")


def middle(
    store: Store, keyspace: Keyspace, range_: Range, flushed: Sequence[FlushedIntents] = ()
) -> SlicedWork[tuple[bytes | None, int]]:
    """Return where a range's second half begins, and its size in bytes, with the values of ``flushed`` transactions.

    The position is None if the range can't be split: all rows are of one partition, or, in a keyspace that is sharded
    by key, of partitions whose keys begin with the same value.
    """
    sizes: Counter[bytes] = Counter()
    for table in keyspace.tables.values():
        if not table.virtual:
            keys = TableKeys(table)
            last = keys.end if range_.end is None else keys.prefix(range_.end)
            if key_type(keyspace) is None:
                weights = _sample(store, keys.incarnation, range_, last)
            else:
                weights = _scan(store, keys.prefix(range_.start), last)
            marks = yield from _marks(keyspace, keys.incarnation, weights)
            for bound, size in marks:
                sizes[bound] += size
    for each in flushed:
        blocks = ((last, size) for last, _, size in block_weights(store, each, range_))
        marks = yield from _marks(keyspace, each.table.to_bytes(4, "big"), blocks, are_blocks=True)
        for bound, size in marks:
            if size:
                sizes[bound] += size
    # Both halves have to have rows.
    return halving(sizes, after=min(sizes, default=b"")), sizes.total()


def _scan(store: Any, start: bytes, end: bytes) -> Iterator[tuple[bytes, int]]:
    """Yield keys with their bytes. Where most rows are in data files, a few blocks stand for all."""
    files = getattr(store, "file_scans", None)
    blocks = sample_blocks(files, start, end, 0, 0).blocks if files else 0
    if files and blocks > 2 * max(SAMPLED_BLOCKS, store.in_memory().bytes // BLOCK_BYTES):
        factor = blocks // SAMPLED_BLOCKS
        while start < end and (sample := sample_blocks(files, start, end, 1 / factor, crc32(start))).blocks:
            for low, high in zip(sample.bounds[::2], sample.bounds[1::2], strict=True):
                for key, value in islice(store.scan(DATA, low, high), BLOCK_KEYS_MAX):
                    yield key, factor * (len(key) + len(value))
            start = sample.end
    if start < end:
        for key, value in store.scan(DATA, start, end):
            yield key, len(key) + len(value)


def _sample(store: Store, incarnation: bytes, range_: Range, last: bytes) -> Iterator[tuple[bytes, int]]:
    """Yield keys with their bytes. A part's first unread key stands for its rest, which is taken to be as dense."""
    low, high = _token(range_.start), TOKENS if range_.end is None else _token(range_.end)
    width = (high - low) // MARKS + 1
    start = end = tokens = size = 0
    before = -1
    pairs = store.scan(DATA, incarnation + range_.start, last)
    while (pair := next(pairs, None)) is not None:
        key, value = pair
        token = _token(key[len(incarnation) :])
        if token >= end:
            start = token - (token - low) % width
            end, tokens, size = min(start + width, high), 0, 0
        tokens += token != before
        before = token
        if tokens <= SAMPLED_TOKENS:
            size += len(key) + len(value)
            yield key, len(key) + len(value)
            continue
        yield key, size * (end - token) // (token - start)
        if end == high:
            return
        pairs = store.scan(DATA, incarnation + _TOKEN.pack(end), last)


def _token(position: bytes) -> int:
    """The token that a position or a bound begins with, counted from the least."""
    return int.from_bytes(position[: _TOKEN.size], "big")


def _marks(
    keyspace: Keyspace, incarnation: bytes, weights: Iterator[tuple[bytes, int]], *, are_blocks: bool = False
) -> SlicedWork[list[tuple[bytes, int]]]:
    """Cut a table's keys into a few hundred pieces; return the range bound at each one's first key, and its bytes.

    Args:
        are_blocks: each key stands for a block of flushed intents, which takes far longer to read than a row.
    """
    marks: list[tuple[bytes, int]] = []
    step = size = 0
    first = b""
    for count, (key, weight) in enumerate(weights, 1):
        first = first or key
        size += weight
        if size > step:
            marks.append((bound_at(keyspace, first[len(incarnation) :]), size))
            size, first = 0, b""
            if len(marks) == 2 * MARKS:
                marks = [
                    (one[0], one[1] + next_[1]) for one, next_ in zip(marks[::2], marks[1::2], strict=True)
                ]
                step = max(2 * step, marks[0][1])
        if are_blocks:
            yield BLOCK_UNITS
        elif count % limits.STEP_UNITS == 0:
            yield max(limits.STEP_UNITS // KEYS_PER_UNIT, 1)
    if first:
        marks.append((bound_at(keyspace, first[len(incarnation) :]), size))
    return marks


def halving(weights: Counter[bytes], after: bytes) -> bytes | None:
    """Return the bound above ``after`` that comes nearest to having half of the weight before it."""
    total, before = weights.total(), 0
    found: list[tuple[int, bytes]] = []
    for bound in sorted(weights):
        if bound > after:
            found.append((abs(2 * before - total), bound))
        before += weights[bound]
    return min(found)[1] if found else None


def bound_at(keyspace: Keyspace, position: bytes) -> bytes:
    """The range bound at a partition: its token, or the first value of its key."""
    type_ = key_type(keyspace)
    return position[: _TOKEN.size if type_ is None else type_.decode_ordered(position, 0)[1]]


def key_type(keyspace: Keyspace) -> CqlType | None:
    """The type of the column that a keyspace is sharded by; None: it is sharded by hash."""
    sharding = keyspace.sharding
    return native_type(sharding.key) if sharding is not None and sharding.by == KEY else None
