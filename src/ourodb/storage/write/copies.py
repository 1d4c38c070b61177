"""Stores the rows of a stream without a get for each.

A chunk of a stream is a run of neighbouring keys, of which the node that gains them has few or none. One scan of the
run finds those, whatever the size of the store. Gets would ask each level's filter for each key, and in a store that
outgrows memory many of them would wait for a reader thread.
"""

from __future__ import annotations

from collections.abc import Sequence

from ourodb.base import limits
from ourodb.base.ports import Store
from ourodb.storage.changes.entries import ALL_COPIED
from ourodb.storage.engine.families import DATA
from ourodb.storage.records.mutation import Mutation
from ourodb.storage.rows import Rows
from ourodb.storage.write.apply import TableUse, apply_all


def apply_new(
    rows: Rows, chunk: Sequence[Mutation], now_s: int, copied_us: int = ALL_COPIED
) -> Sequence[Mutation]:
    """Apply as copies the partitions that need no merge, and return the others. Raises as ``Rows.apply``.

    Args:
        chunk: partitions of one table, none of them empty, with all keys in order.
        copied_us: as for ``apply_all``.
    """
    records = sum([len(partition.writes) for partition in chunk])
    if not limits.APPLIED_RECORDS_MAX < records <= limits.CHUNK_KEYS_PER_PASS:
        # A scan doesn't pay for a few, and very many take several loop passes.
        return chunk
    rows.check_open(chunk)
    first, last = chunk[0], chunk[-1]
    use = rows.known(first.incarnation).use
    start = use.incarnation + first.position + first.writes[0][0]
    end = use.incarnation + last.position + last.writes[-1][0] + b"\x00"
    stored = _few_keys(rows.store, start, end, records // 2)
    if stored is None:
        return chunk
    new: list[tuple[TableUse, Mutation]] = []
    others: list[Mutation] = []
    for partition in chunk:
        if stored and _meets(use, partition, stored):
            others.append(partition)
        else:
            new.append((use, partition))
    wait = apply_all(rows.store, new, now_s, copied_us=copied_us, are_new=True)
    assert wait is None
    return others


def _few_keys(store: Store, start: bytes, end: bytes, keys_max: int) -> set[bytes] | None:
    """Return the stored keys in [start, end); None if they are more, or their records outweigh a chunk."""
    keys: set[bytes] = set()
    room = limits.STREAM_CHUNK_BYTES_MAX
    for key, record in store.scan(DATA, start, end):
        keys.add(key)
        room -= len(record)
        if len(keys) > keys_max or room < 0:
            return None
    return keys


def _meets(use: TableUse, partition: Mutation, keys: set[bytes]) -> bool:
    prefix = use.incarnation + partition.position
    return any(prefix + suffix in keys for suffix, _ in partition.writes)
