"""Adds the increments of a bundle to the stored rows of counters.

``increments.c`` is the same module in C, for compiled installations. This one is its fallback and its oracle. Where a
row has the node's shards already, the one in C changes them in a copy of its bytes; it leaves other rows to ``merge``.
"""

from __future__ import annotations

import struct

from ourodb.base.ports import Later
from ourodb.storage.read.resolve import live_shards
from ourodb.storage.records.counter import increment
from ourodb.storage.records.merge import merge
from ourodb.storage.records.record import NEVER, UniformShape, decode_row, greatest_timestamp, is_plain

_WITHOUT_NEGATION = -(1 << 63)


def add_amounts(
    keys: list[bytes],
    found: list[bytes | None | Later],
    amounts: list[bytes],
    shadowed: dict[int, int],
    signs: dict[int, int],
    node: bytes,
    incarnation: int,
    wall_us: int,
    /,
) -> tuple[list[bytes], dict[bytes, bytes]]:
    """Add to a node's shards, up to the first row that isn't in memory or has an amount that is wrong or unset.

    Args:
        found: what the store has under the first keys. A key may come several times.
        amounts: for each key a row record whose cells hold the amounts, of eight bytes or none.
        shadowed: by index, the timestamp of the deletion above a row that has one.
        signs: 1 or -1 for each cell, by column id.
    Returns:
        For each increment the row of the new shards, for the other replicas; and the rows to store, by key.
    """
    column_ids = sorted(signs)
    shape = UniformShape(column_ids)
    layout = struct.Struct(f">{shape.values_offset}x" + "4xq" * len(signs))
    added: list[bytes] = []
    merged: dict[bytes, bytes] = {}
    for at, key in enumerate(keys[: len(found)]):
        stored, record = merged.get(key, found[at]), amounts[at]
        numbers = layout.unpack(record) if is_plain(record) and len(record) == layout.size else None
        if isinstance(stored, Later) or numbers is None or _WITHOUT_NEGATION in numbers:
            break
        known = {} if stored is None else live_shards(decode_row(stored), shadowed.get(at, NEVER))
        timestamp = greatest_timestamp(record)
        shards = [
            increment(known.get(each), node, incarnation, max(wall_us, timestamp), signs[each] * numbers[nth])
            for nth, each in enumerate(column_ids)
        ]
        added.append(shape.counters_record(timestamp, shards))
        merged[key] = added[-1] if stored is None else merge(stored, added[-1])
    return added, merged
