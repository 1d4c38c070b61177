"""How many keys the data files have between two places. If this failed, ranges would seem several times as large."""

from __future__ import annotations

from pathlib import Path

from tests.durability.folders import HandScheduler

from ourodb.storage.engine.families import DATA
from ourodb.storage.engine.rocks import RocksStore

KEYS = 10_000
PARTS = 5


def key(number: int) -> bytes:
    return b"\x00\x00\x00\x09" + number.to_bytes(4, "big")


def test_parts_of_one_file_are_as_large_as_the_file(tmp_path: Path) -> None:
    store = RocksStore(tmp_path / "data", HandScheduler())
    try:
        store.apply([(DATA, key(number), bytes(50)) for number in range(KEYS)])
        store.settle()
        for _ in store.write_out():
            pass
        bounds = [key(KEYS * part // PARTS) for part in range(PARTS)]
        ends = [*bounds[1:], key(KEYS)]
        assert store.count_stored(bounds[0], ends[-1]) == KEYS
        parts = [store.count_stored(start, end, bounds) for start, end in zip(bounds, ends, strict=True)]
        assert parts == [KEYS // PARTS] * PARTS
        assert store.count_stored(bounds[1], bounds[2]) == KEYS // 2, "nothing else is known"
    finally:
        store.close()
