"""Snapshots and scans of the memory store show what it had when they began.

If this fails, reads through indexes go wrong in the simulator that are right on RocksDB.
"""

from __future__ import annotations

from random import Random

from ourodb.storage.engine.memory import MemoryStore

KEYS = [bytes([number]) for number in range(8)]


def test_each_of_many_snapshots_keeps_its_moment() -> None:
    draw, store = Random(1), MemoryStore()
    kept = []
    for step in range(300):
        family, key = draw.randrange(2), draw.choice(KEYS)
        if draw.randrange(3):
            pairs = list(store.scan(0, b"", b"\xff"))
            kept.append((store.frozen(), store.scan(0, b"", b"\xff"), pairs))
        if draw.randrange(8):
            store.apply([(family, key, draw.choice([None, b"%d" % step, b"%d" % step]))])
        else:
            store.delete_range(family, key, draw.choice(KEYS))
        if len(kept) > 5:
            frozen, scan, pairs = kept.pop(draw.randrange(len(kept)))
            assert list(scan) == pairs
            assert list(frozen.scan(0, b"", b"\xff", reverse=True)) == pairs[::-1]
            assert [frozen.get(0, key) for key in KEYS] == [*map(dict(pairs).get, KEYS)]
