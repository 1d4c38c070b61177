"""Weighs the values that large transactions have flushed to a range, as the rows that they will become.

Without that, all rows that one transaction appends to a table would wait on the replicas of its last range. A range's
size, its split point and the test of a merge all use this one measure, or they would undo each other's work.

Only the heads of blocks are decoded, and a block counts for the range of its last key. Locks and blocks of deletions
weigh nothing, or a large ``DELETE`` would split the ranges that it empties. Single intents weigh nothing either: they
have values only if 0.5.0's format has stored them.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from ourodb.base.ports import Store
from ourodb.base.time_slices import SlicedWork
from ourodb.cluster.topology.ranges import Range
from ourodb.replication.ranges.replica.flushed_intents import FlushedIntents
from ourodb.replication.ranges.replica.replica import RangeReplica
from ourodb.replication.ranges.replica.row_intents import RowIntents
from ourodb.storage.records.keys import ROW_BYTE
from ourodb.storage.records.pieces import key_of

BLOCK_UNITS: Final = 32
"""The work of reading one block, in the units of a time slice."""


def flushed_in(replica: RangeReplica | None) -> list[FlushedIntents]:
    """Return the large transactions that may have flushed values in a replica's range."""
    if replica is None or not isinstance(replica.intents, RowIntents):
        return []
    return [each for each in replica.intents.flushed.values() if each.has_values]


def block_weights(store: Store, flushed: FlushedIntents, range_: Range) -> Iterator[tuple[bytes, int, int]]:
    """Yield for each of a transaction's blocks of values: the stored key of its last row, its rows, and their bytes."""
    table = flushed.table.to_bytes(4, "big")
    for block in flushed.values.ending_in(store, range_.start, range_.end):
        last = table + block.last + ROW_BYTE
        # A block has bare keys. A row lies under a longer encoding of its key, which is most of an index entry.
        size = block.size + block.count * (len(last) - len(key_of(last)))
        yield (last, block.count, size) if block.has_value else (last, 0, 0)


def flushed_size(store: Store, flushed: FlushedIntents, range_: Range) -> SlicedWork[tuple[int, int]]:
    """Return the rows that a transaction has flushed to a range, and their bytes.

    A huge transaction leaves many ranges that wait for their turn to be resolved, and each is measured every few
    seconds while clients write to it. So the result is kept until a block comes, or resolution advances.
    """
    state = flushed.values.widenings, flushed.values.first, range_.start, range_.end
    if flushed.weighed is None or flushed.weighed[0] != state:
        keys = size = 0
        for _, block_keys, block_bytes in block_weights(store, flushed, range_):
            keys, size = keys + block_keys, size + block_bytes
            yield BLOCK_UNITS
        flushed.weighed = state, keys, size
    return flushed.weighed[1], flushed.weighed[2]
