"""Rows as of a moment, against copies of what there was.

If this fails, a query over many partitions sees some of them before a payment and others after it, or what somebody has
deleted comes back wrong.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from random import Random

import pytest
from tests.durability.folders import open_store, write
from tests.harness.variants import sampled

from ourodb.base.ports import MICROS, Write
from ourodb.storage.engine.families import DATA, PAST
from ourodb.storage.engine.memory import MemoryStore
from ourodb.storage.write.past import STEPS_MAX, Past

KEYS = [b"k", b"k\x01", b"ka", b"k\xff", b"l\x00", b"m\x40a", b"m\x40a\x01\x00\x02x", b"m\x40ab"]
BOUNDS = [b"", b"k", b"k\x00", b"k\x01", b"ka\x00", b"l", b"l\x00\x00", b"m", b"m\x40a\x00", b"m\xff", b"z"]
START_US = 1_700_000_000 * MICROS


class Rows:
    """Rows that are changed now and then, with a copy of each moment."""

    def __init__(self, random: Random, kept_s: int) -> None:
        self.store = MemoryStore()
        self.past = Past(self.store, 7, kept_s)
        self.moments: list[tuple[int, dict[bytes, bytes]]] = [(START_US, {})]
        self._random = random

    def change(self, by_us: int) -> None:
        at_us, rows = self.moments[-1][0] + by_us, dict(self.moments[-1][1])
        writes: list[Write] = []
        for key in self._random.sample(KEYS, self._random.randrange(1, 4)):
            value = None if self._random.random() < 0.3 else bytes([self._random.randrange(256)])
            writes += [self.past.before(key, rows.get(key), at_us), (DATA, key, value)]
            rows.pop(key, None)
            if value is not None:
                rows[key] = value
        self.store.apply(writes)
        self.moments.append((at_us, rows))


@pytest.mark.parametrize("kept_s", [80, 8_000])
@pytest.mark.parametrize("seed", sampled(range(4), usual=[0]))
@pytest.mark.slow
def test_each_moment_is_as_it_was(seed: int, kept_s: int) -> None:
    """In many periods, and with many changes of a key in one."""
    random = Random(seed)
    rows = Rows(random, kept_s)
    for _ in range(40):
        rows.change(random.choice([1, MICROS, 12 * MICROS]))
    # A node that was started again finds what is kept.
    past = Past(rows.store, 7, kept_s)
    for at_us, there in rows.moments:
        store = past.at(at_us)
        for key in KEYS:
            assert store.get(DATA, key) == there.get(key)
        for start in BOUNDS:
            for end in BOUNDS:
                wanted = [(key, there[key]) for key in sorted(there) if start <= key < end]
                assert list(store.scan(DATA, start, end)) == wanted
                assert list(store.scan(DATA, start, end, reverse=True)) == wanted[::-1]


class CountingStore(MemoryStore):
    """Counts what is looked at."""

    looked_at = 0

    def scan(
        self, family: int, start: bytes, end: bytes, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        for pair in super().scan(family, start, end, reverse=reverse):
            self.looked_at += 1
            yield pair


@pytest.mark.parametrize("reverse", [False, True])
def test_changes_from_before_the_moment_cost_little(reverse: bool) -> None:
    store = CountingStore()
    past = Past(store, 7, 8_000)
    keys = [b"%04d" % key for key in range(50)]
    for change in range(200):
        for key in keys:
            store.apply([past.before(key, b"old", START_US + change), (DATA, key, b"new")])
    then = past.at(START_US + 198)
    first = next(then.scan(DATA, b"", b"\xff", reverse=reverse))
    assert first == (keys[-1 if reverse else 0], b"old")
    assert store.looked_at < 3 * STEPS_MAX, "it looks no further than it has to"
    store.looked_at = 0
    assert [value for _, value in then.scan(DATA, b"", b"\xff", reverse=reverse)] == [b"old"] * len(keys)
    assert store.looked_at < 3 * STEPS_MAX * len(keys)


def test_old_values_go_after_their_time() -> None:
    rows = Rows(Random(1), kept_s=80)
    other = Past(rows.store, 8, 80)
    rows.store.apply([other.before(b"k", b"v", START_US)])
    for _ in range(50):
        rows.change(10 * MICROS)
    now_us = rows.moments[-1][0]
    rows.past.forget(now_us)
    kept = list(rows.store.scan(PAST, b"\x00\x00\x00\x07", b"\x00\x00\x00\x08"))
    assert kept
    assert len(kept) < 50
    for at_us, there in rows.moments:
        if at_us >= now_us - 80 * MICROS:
            assert dict(rows.past.at(at_us).scan(DATA, b"", b"\xff")) == there
    rows.past.forget(now_us + 100 * MICROS)
    rows.past.drop()
    assert [key[:4] for key, _ in rows.store.scan(PAST, b"", b"\xff")] == [b"\x00\x00\x00\x08"]


@pytest.mark.slow
@pytest.mark.parametrize("attempt", range(4))
def test_the_room_of_old_values_is_given_back(tmp_path: Path, attempt: int) -> None:
    """The last write fills enough memtables for a flush, which may or may not have begun when the room is asked for."""
    store = open_store(tmp_path / "store", memtable_bytes=1 << 20)
    past = Past(store, 7, 80)
    random = Random(1)
    for first in range(0, 40_000, 1_000):
        keys = range(first, first + 1_000)
        write(store, [past.before(b"%d" % key, random.randbytes(200), START_US) for key in keys])
    assert bytes_of(tmp_path) > 4_000_000
    past.forget(START_US + 100 * MICROS)
    # Compactions run at a low priority, so on a busy machine they wait long for a processor.
    until = time.monotonic() + 240
    while (size := bytes_of(tmp_path)) > 100_000:
        assert time.monotonic() < until, f"{size} bytes are left"
        time.sleep(0.05)
    assert next(store.scan(PAST, b"", b"\xff"), None) is None
    store.close()


def bytes_of(folder: Path) -> int:
    """Of the data files, which come and go meanwhile."""
    size = 0
    for file in folder.rglob("*.sst"):
        with suppress(FileNotFoundError):
            size += file.stat().st_size
    return size
