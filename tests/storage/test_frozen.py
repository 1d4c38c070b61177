"""A store on disk stays as it was for whoever froze it, whatever is written and however many scans there are at once.

If this fails, an index names rows that a read then sees with later values.
"""

from __future__ import annotations

from pathlib import Path
from random import Random

from tests.durability.folders import HandScheduler

from ourodb.storage.engine.families import DATA
from ourodb.storage.engine.memory import MemoryStore
from ourodb.storage.engine.rocks import RocksStore
from ourodb.storage.read.frozen import FIRST_READING, READINGS_MAX, Readings


def test_scans_on_disk_that_take_turns(tmp_path: Path) -> None:
    draw = Random(3)
    store = RocksStore(tmp_path / "data", HandScheduler())
    expected: dict[bytes, bytes] = {}
    for number in range(200):
        expected[b"%03d" % draw.randrange(999)] = b"%d" % number
    store.apply([(DATA, key, value) for key, value in expected.items()])
    frozen = store.frozen()
    scans = []
    for _ in range(40):
        low, high = sorted(b"%03d" % draw.randrange(999) for _ in range(2))
        reverse = draw.random() < 0.5
        inside = sorted(((k, v) for k, v in expected.items() if low <= k < high), reverse=reverse)
        scans.append((frozen.scan(DATA, low, high, reverse=reverse), inside))
    while scans:
        store.apply([(DATA, b"%03d" % draw.randrange(999), draw.choice([None, b"new"]))])
        store.settle()
        at = draw.randrange(len(scans))
        scan, inside = scans[at]
        pair = next(scan, None)
        assert pair == (inside.pop(0) if inside else None)
        if pair is None:
            del scans[at]
    key = next(iter(expected))
    assert frozen.get(DATA, key) == expected[key]
    assert frozen.get(DATA, b"none") is None
    # The engine keeps its folder for as long as something of it is frozen.
    store.close()
    RocksStore(tmp_path / "data", HandScheduler()).close()


def test_what_a_reading_sees_goes_when_nobody_asks_for_it() -> None:
    store = MemoryStore()
    readings = Readings(store)

    def seen(number: int) -> bytes | None:
        return readings.of(FIRST_READING + number).get(DATA, b"key")

    assert seen(1) is None
    store.apply([(DATA, b"key", b"new")])
    assert seen(1) is None
    readings.age()
    assert seen(1) is None
    readings.age()
    readings.age()
    assert seen(1) == b"new"
    store.apply([(DATA, b"key", b"newer")])
    for number in range(2, READINGS_MAX + 3):
        seen(number)
    assert seen(1) == b"newer"
