"""``increments.c`` against ``increments.py``.

If this fails, a compiled node counts otherwise than an interpreted one, or a damaged row crashes it, or it grows.
"""

from __future__ import annotations

import sys
from contextlib import suppress
from random import Random
from typing import Any

import pytest
from tests.harness.native import twins

from ourodb.base.ports import LATER
from ourodb.storage.records.counter import increment
from ourodb.storage.records.merge import shadow
from ourodb.storage.records.record import COUNTER, LIVE, TOMBSTONE, CorruptRecord, Row, encode_row

pytestmark = pytest.mark.slow

ME = b"\x01" * 16
OWNERS = [(bytes(16), 7), (ME, 6), (ME, 7), (b"\xff" * 16, 7)]
COLUMNS = [1, 2, 300]
WRONG = [b"", bytes(4), bytes(12), b"\x80" + bytes(7)]


def time_of(draw: Random) -> int:
    return draw.randrange(-3, 6)


def count_of(draw: Random) -> int:
    return draw.choice((1, -1, draw.randrange(1 - 2**63, 2**63)))


def stored_row(draw: Random) -> bytes | None:
    row = Row(deletion=(time_of(draw), 9) if draw.random() < 0.15 else None)
    for column_id in COLUMNS:
        owners = [owner for owner in OWNERS if draw.random() < 0.8]
        shards = b"".join([increment(None, *owner, time_of(draw), count_of(draw)) for owner in owners])
        if draw.random() < 0.1:
            row.cells[column_id] = (time_of(draw), TOMBSTONE, 9, b"", 0)
        elif shards and draw.random() < 0.9:
            row.cells[column_id] = (time_of(draw), COUNTER, 0, shards, 0)
    if row.deletion is not None:
        shadow(row, row.deletion[0])
    return None if row.is_empty() or draw.random() < 0.1 else encode_row(row)


def amounts_of(draw: Random, columns: list[int]) -> bytes:
    at = time_of(draw) if draw.random() < 0.95 else 2**63 - draw.randrange(1, 3)
    cells = {each: (at, LIVE, 0, count_of(draw).to_bytes(8, "big", signed=True), 0) for each in columns}
    if draw.random() < 0.05:
        cells[columns[0]] = draw.choice([(at, TOMBSTONE, 9, b"", 0), (at, LIVE, 0, draw.choice(WRONG), 0)])
    elif draw.random() < 0.02 and len(columns) > 1:
        del cells[columns[0]]
    return encode_row(Row(cells=cells))


def arguments_of(draw: Random) -> tuple[Any, ...]:
    columns = draw.sample(COLUMNS, draw.randrange(1, 4))
    rows = {b"key%d" % key: LATER if draw.random() < 0.02 else stored_row(draw) for key in range(4)}
    keys = draw.choices([*rows], k=6)
    found = [rows[key] for key in keys[: draw.choice((3, 6, 6))]]
    shadowed = {at: time_of(draw) for at in range(6) if draw.random() < 0.2}
    signs = {column_id: draw.choice((1, -1)) for column_id in columns}
    return keys, found, [amounts_of(draw, columns) for _ in keys], shadowed, signs, ME, 7, time_of(draw)


def test_both_give_the_same_bytes() -> None:
    (python, native), draw, added = twins("ourodb.storage.write.increments"), Random(1), 0
    for _ in range(500):
        arguments = arguments_of(draw)
        expected = python.add_amounts(*arguments)
        assert native.add_amounts(*arguments) == expected
        added += len(expected[0])
    assert 1_500 < added < 2_500


def test_a_row_that_is_cut_off_is_reported() -> None:
    (_, native), draw = twins("ourodb.storage.write.increments"), Random(2)
    amounts = encode_row(Row(cells={300: (1, LIVE, 0, bytes(8), 0)}))
    for stored in filter(None, [stored_row(draw) for _ in range(20)]):
        for size in range(len(stored)):
            with pytest.raises(CorruptRecord):
                native.add_amounts([b"key"], [stored[:size]], [amounts], {}, {300: 1}, ME, 7, 1)


def test_nothing_stays_behind() -> None:
    (_, native), draw = twins("ourodb.storage.write.increments"), Random(3)
    calls = [arguments_of(draw) for _ in range(30)]
    for _, found, *_ in calls[::3]:
        found[2] = b"damaged"
    watched = [each for call in calls for some in call[:3] for each in some if isinstance(each, bytes)]

    def state_after(rounds: int) -> tuple[list[int], int]:
        for call in calls * rounds:
            with suppress(CorruptRecord):
                native.add_amounts(*call)
        return [*map(sys.getrefcount, watched)], sys.getallocatedblocks()

    (references, blocks), (references_after, blocks_after) = state_after(10), state_after(100)
    assert references_after == references
    assert blocks_after - blocks < 100
