"""Adds the increments of a bundle to the stored rows of counters.

``increments.c`` is the same module in C, for compiled installations. This one is its fallback and its oracle. Where a
row has the node's shards already, the one in C changes them in a copy of its bytes; it leaves other rows to ``merge``.
"""

from __future__ import annotations

from ourodb.ports import Later
from ourodb.storage.counter import increment
from ourodb.storage.merge import merge
from ourodb.storage.record import COUNTER, NEVER, Row, decode_row, encode_row, is_plain, uniform_cells
from ourodb.storage.resolve import live_shards

_AMOUNT_BYTES = 8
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
        amounts: for each key a row record whose cells hold the amounts.
        shadowed: by index, the timestamp of the deletion above a row that has one.
        signs: 1 or -1 for each cell, by column id.
    Returns:
        For each increment the row of the new shards, for the other replicas; and the rows to store, by key.
    """
    added: list[bytes] = []
    merged: dict[bytes, bytes] = {}
    for at, (key, stored, record) in enumerate(zip(keys, found, amounts, strict=False)):
        stored = merged.get(key, stored)
        cells = uniform_cells(record) if is_plain(record) else {}
        if isinstance(stored, Later) or len(cells) != len(signs):
            break
        known = {} if stored is None else live_shards(decode_row(stored), shadowed.get(at, NEVER))
        row = Row()
        for column_id, (value, timestamp, _, _) in cells.items():
            amount, clock = int.from_bytes(value, "big", signed=True), max(wall_us, timestamp)
            if len(value) != _AMOUNT_BYTES or amount == _WITHOUT_NEGATION:
                return added, merged
            shard = increment(known.get(column_id), node, incarnation, clock, signs[column_id] * amount)
            row.cells[column_id] = (timestamp, COUNTER, 0, shard, 0)
        added.append(encode_row(row))
        merged[key] = added[-1] if stored is None else merge(stored, added[-1])
    return added, merged
