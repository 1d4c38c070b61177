"""The cache of slices. Broken, a slice lacks a row, has one that was overwritten or deleted, or sees two moments."""

from __future__ import annotations

import random
from itertools import islice
from pathlib import Path

import pytest
from tests.storage.refusing import on_disk
from tests.storage.stores import store_of

from ourodb.base import limits
from ourodb.base.ports import Write
from ourodb.errors import Overloaded
from ourodb.storage.engine.families import DATA
from ourodb.storage.engine.memory import MemoryStore
from ourodb.storage.engine.row_cache import RowCache
from ourodb.storage.engine.slice_cache import ADMITS_ONE_IN, SliceCache

KEYS = sorted(b"%02d%b" % (number, end) for number in range(30) for end in (b"", b"\x00"))
BYTES_MAX = 1 << 20


def span(number: int, rows: int = 10) -> tuple[bytes, bytes, list[tuple[bytes, bytes]]]:
    low = b"%06d" % number
    return low, low + b"\xff", [(b"%b%04d" % (low, row), bytes(100)) for row in range(rows)]


@pytest.mark.slow
@pytest.mark.parametrize("keys_max", [8, limits.SPAN_KEYS_MAX])
def test_slices_follow_every_kind_of_write_and_keep_their_moment(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, keys_max: int
) -> None:
    monkeypatch.setattr(limits, "SPAN_KEYS_MAX", keys_max)
    monkeypatch.setattr(limits, "CACHED_SLICE_BYTES_MAX", 500)
    draw, model, hits = random.Random(keys_max), MemoryStore(), 0
    with on_disk(tmp_path, limits.ROW_CACHE_BYTES) as (store, refuse, _):
        paused = []

        def read(expected: MemoryStore) -> None:
            nonlocal hits
            start, end = sorted(draw.choices(KEYS, k=2))
            reverse, wanted = draw.random() < 0.5, draw.choice([1, 3, 9, 5_000])
            hits += store._cache.slices.find(start, end, reverse, wanted) is not None
            pairs = store.scan_slice(start, end, reverse, wanted)
            whole, taken = list(expected.scan(DATA, start, end, reverse=reverse)), draw.randrange(12)
            assert list(islice(pairs, taken)) == whole[:taken]
            paused.append((pairs, whole[taken:]))

        for turn in range(400):
            values = [None, b"%d" % turn, b"%d" % turn, bytes(draw.randrange(200))]
            writes: list[Write] = [(DATA, key, draw.choice(values)) for key in draw.sample(KEYS, 2)]
            match draw.choice(["pass"] * 8 + ["batch"] * 4 + ["lost", "lost", "range"]):
                case "pass":
                    store.apply(writes)
                    model.apply(writes)
                case "batch":
                    batch = store.batch()
                    batch.add(writes)
                    read(model)
                    batch.write()
                    model.apply(writes)
                    del batch
                case "lost":
                    refuse(True)
                    store.apply(writes)
                    meanwhile = store_of(DATA, model.scan(DATA, b"", b"\xff"))
                    meanwhile.apply(writes)
                    read(meanwhile)
                    with pytest.raises(Overloaded):
                        store.settle()
                    refuse(False)
                case _:
                    at = draw.randrange(len(KEYS) - 3)
                    store.delete_range(DATA, KEYS[at], KEYS[at + 3])
                    model.delete_range(DATA, KEYS[at], KEYS[at + 3])
            while paused:
                assert list(paused[-1][0]) == paused.pop()[1]
            for _ in range(6):
                read(model)
        paused.clear()
    assert hits > 300


def test_slices_that_overlap_or_touch_serve_one_that_nobody_has_read() -> None:
    cache = SliceCache(BYTES_MAX)
    pairs = [(key, b"") for key in KEYS]
    for first, last in ((0, 10), (20, 30), (5, 20)):
        assert cache.find(KEYS[2], KEYS[28], False, 100) is None
        cache.keep(KEYS[first], KEYS[last], pairs[first:last])
    found = cache.find(KEYS[2], KEYS[28], False, 100)
    assert found is not None
    assert list(found[0]) == pairs[2:28]
    at_once = SliceCache(BYTES_MAX)
    at_once.keep(KEYS[0], KEYS[30], pairs[:30])
    assert cache.size_bytes == at_once.size_bytes


def test_slices_and_records_share_one_bound() -> None:
    bytes_max = limits.FETCHED_BYTES_MAX + 2 * BYTES_MAX
    cache = RowCache(bytes_max)
    for number in range(2_000):
        cache.offer(b"%d" % number, bytes(10_000))
    for number in range(1_000):
        cache.keep_slice(*span(number))
        assert cache.size_bytes + cache.slices.size_bytes <= bytes_max
    assert BYTES_MAX // 2 < cache.slices.size_bytes <= BYTES_MAX
    assert sum(cache.slices.admits() for _ in range(10 * ADMITS_ONE_IN)) == 10
    assert cache.slices.find(*span(0)[:2], False, 1) is None
    cache.follow({span(number)[0]: None for number in range(1_000)})
    assert cache.slices.size_bytes == 0


def test_its_spans_are_bounded() -> None:
    cache = SliceCache(1 << 40)
    for number in range(limits.CACHED_SPANS_MAX + 1):
        cache.keep(*span(number, 0))
    assert [cache.find(*span(number)[:2], False, 1) is None for number in (0, 1)] == [True, False]
