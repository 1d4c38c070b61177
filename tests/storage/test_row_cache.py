"""The cache of records. Broken, a read gives what was overwritten, deleted or refused, or the node's memory grows."""

from __future__ import annotations

import random
from pathlib import Path

import pytest
from tests.durability.folders import open_store
from tests.storage.refusing import on_disk

from ourodb.base import limits
from ourodb.base.ports import Store, Write
from ourodb.errors import Overloaded
from ourodb.storage.engine.families import DATA, METADATA
from ourodb.storage.engine.memory import MemoryStore
from ourodb.storage.engine.row_cache import ADMITS_ONE_IN, ENTRY_BYTES, RowCache

KEYS = [b"%02d" % number for number in range(30)]
BYTES_MAX = 1 << 20


def test_reads_follow_every_kind_of_write_and_no_lost_batch(tmp_path: Path) -> None:
    draw = random.Random(1)
    values = [None, b"", b"short", b"another", bytes(limits.CACHED_RECORD_BYTES_MAX + 1)]
    model = MemoryStore()
    with on_disk(tmp_path) as (store, refuse, _):

        def check(expected: Store) -> None:
            for family in (DATA, METADATA):
                keys = draw.sample(KEYS, 10)
                assert store.get_all(family, keys, 1 << 30) == [expected.get(family, key) for key in keys]
                assert store.get(family, keys[0]) == expected.get(family, keys[0])

        for _ in range(400):
            writes: list[Write] = [
                (draw.choice((DATA, METADATA)), key, draw.choice(values)) for key in draw.sample(KEYS, 5)
            ]
            match draw.choice(["pass", "pass", "lost", "batch", "range"]):
                case "pass":
                    store.apply(writes)
                    model.apply(writes)
                    check(model)
                    store.settle()
                case "lost":
                    store.apply(writes)
                    store.get_all(DATA, KEYS, 1 << 30)
                    refuse(True)
                    with pytest.raises(Overloaded):
                        store.settle()
                    refuse(False)
                case "batch":
                    batch = store.batch()
                    batch.add(writes)
                    check(model)
                    batch.write()
                    model.apply(writes)
                    del batch
                case _:
                    start, end = sorted(draw.sample(KEYS, 2))
                    store.delete_range(writes[0][0], start, end)
                    model.delete_range(writes[0][0], start, end)
            check(model)


def test_many_keys_are_read_until_their_values_are_enough(tmp_path: Path) -> None:
    on_disk = open_store(tmp_path)
    for store in (on_disk, MemoryStore()):
        store.apply([(DATA, key, bytes(10)) for key in KEYS])
        for _ in ("waiting", "written", "cached"):
            assert store.get_all(DATA, KEYS, 0) == [bytes(10)]
            assert store.get_all(DATA, [b"none", *KEYS], 20) == [None] + [bytes(10)] * 3
            store.settle()
    on_disk.close()


def test_its_memory_is_bounded_whether_keys_come_or_records_grow() -> None:
    draw = random.Random(2)
    cache = RowCache(BYTES_MAX)
    for number in range(20_000):
        cache.offer(b"%d" % number, draw.choice([None, bytes(draw.randrange(500))]))
        if number % 1_000 == 0:
            cache.follow({key: draw.choice([None, bytes(5_000)]) for key in list(cache.records)[::9]})
        assert cache.size_bytes <= BYTES_MAX
    assert cache.size_bytes > BYTES_MAX // 2
    assert cache.size_bytes == sum(
        ENTRY_BYTES + len(key) + len(record or b"") for key, record in cache.records.items()
    )


@pytest.mark.slow
def test_its_keys_are_bounded() -> None:
    cache = RowCache(1 << 40)
    for number in range(limits.CACHED_RECORDS_MAX + 1):
        cache.offer(b"%d" % number, None)
    assert limits.CACHED_RECORDS_MAX // 2 < len(cache.records) <= limits.CACHED_RECORDS_MAX


def test_a_key_that_is_read_often_gets_into_a_full_cache() -> None:
    cache = RowCache(BYTES_MAX)
    for number in range(2_000):
        cache.offer(b"%d" % number, bytes(1_000))
    hot = [b"hot-%d" % number for number in range(20)]
    for key in hot * 10 * ADMITS_ONE_IN:
        if key not in cache.records:
            cache.offer(key, bytes(1_000))
    assert all(key in cache.records for key in hot)


def test_large_written_rows_fill_spare_room_and_push_nothing_out() -> None:
    cache, record = RowCache(BYTES_MAX), bytes(limits.CACHED_WRITE_BYTES_MAX + 1)
    cache.follow({b"first": record, b"too long": bytes(limits.CACHED_RECORD_BYTES_MAX + 1)})
    assert list(cache.records) == [b"first"]
    cache.follow({b"%d" % number: record for number in range(BYTES_MAX // len(record))})
    held = list(cache.records)
    cache.follow({b"late %d" % number: record for number in range(10 * ADMITS_ONE_IN)})
    assert list(cache.records) == held


def test_cleared_records_are_freed_faster_than_new_ones_come_but_not_at_once() -> None:
    cache = RowCache(BYTES_MAX)
    cache.follow({b"%d" % number: bytes(100) for number in range(1_000)})
    cleared = cache.records
    cache.clear()
    cache.keep(b"new", bytes(50_000))
    assert list(cache.records) == [b"new"]
    assert 0 < len(cleared) < 1_000 - 50_000 // (100 + ENTRY_BYTES)
    cache.keep(b"large", bytes(300_000))
    assert not cleared
