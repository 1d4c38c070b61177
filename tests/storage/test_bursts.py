"""If these fail, compactions slow a burst of writes, or files pile up under readers, a restore or a filling disk."""

from __future__ import annotations

from contextlib import closing

import pytest
from tests.durability.folders import HandScheduler
from tests.harness.ring import eventually

from ourodb.base import limits
from ourodb.storage.engine.families import DATA
from ourodb.storage.engine.reserve import reserve_bytes
from ourodb.storage.engine.rocks import RocksStore

DISK_BYTES = 1 << 40
KEYS = [number.to_bytes(8) for number in range(limits.BURST_WRITES_MIN)]
READS_MAX = len(KEYS) // limits.BURST_WRITES_PER_READ


@pytest.fixture
def store(tmp_path):
    with closing(RocksStore(tmp_path, HandScheduler())) as opened:
        yield opened


def files(store):
    return int(store._columns[DATA].property_value("rocksdb.num-files-at-level0"))


def write(store, keys=KEYS, free_bytes=DISK_BYTES):
    store.apply([(DATA, key, b"value") for key in keys])
    store.settle()
    list(store.write_out())
    store.check_disk(free_bytes, DISK_BYTES)


def pile_up(store, count=limits.LOAD_LEVEL0_FILES_MAX):
    for _ in range(count):
        write(store)
    assert files(store) == count
    assert store.bursts.is_holding


def miss(store, count):
    for number in range(count):
        store.get(DATA, b"none %d" % number)


ENDS = {
    "few writes": lambda store: write(store, KEYS[1:]),
    "gets": lambda store: (miss(store, READS_MAX + 1), write(store)),
    "scans": lambda store: ([store.scan(DATA, b"a", b"b") for _ in range(READS_MAX + 1)], write(store)),
    "a restore": lambda store: (store.is_behind, write(store)),
    "little room": lambda store: write(store, free_bytes=reserve_bytes(DISK_BYTES) + (1 << 30)),
}


@pytest.mark.parametrize("end", ENDS)
def test_files_wait_until_the_burst_ends(store, end):
    pile_up(store)
    ENDS[end](store)
    eventually(lambda: not files(store), "they are compacted")


def test_cached_reads_and_a_few_others_end_no_burst_but_too_many_files_do(store):
    pile_up(store, limits.BURST_FILES_MAX - 2)
    miss(store, READS_MAX)
    assert all(store.get(DATA, key) for key in KEYS)
    write(store)
    assert store.bursts.is_holding
    write(store)
    eventually(lambda: not files(store), "they are compacted")


def test_a_burst_begins_before_the_next_look_at_the_disk(store):
    for _ in range(3):
        write(store, KEYS[:2])
    for keys, holds in (KEYS[1:], False), (KEYS[:1], True):
        store.apply([(DATA, key, b"value") for key in keys])
        store.settle()
        assert store.bursts.is_holding is holds
    list(store.write_out())
    write(store)
    assert files(store) == 5


def test_writes_that_take_turns_with_reads_begin_no_burst(store):
    ENDS["gets"](store)
    store.apply([(DATA, key, b"value") for key in KEYS])
    store.settle()
    assert not store.bursts.is_holding


def test_a_restart_ends_a_burst(store, tmp_path):
    pile_up(store)
    store.close()
    with closing(RocksStore(tmp_path, HandScheduler())) as again:
        eventually(lambda: not files(again), "they are compacted")
        assert [key for key, _ in again.scan(DATA, b"", b"\xff")] == KEYS
