"""Data files with many keys, or large values. Broken, each key that is looked up costs reading the file's whole filter
and index, or a large value that lies beside it.
"""

from __future__ import annotations

import random
from pathlib import Path

import pytest
from tests.durability.folders import HandScheduler

from ourodb.errors import Overloaded
from ourodb.storage.engine.families import DATA
from ourodb.storage.engine.rocks import RocksStore
from ourodb.storage.engine.rocks_setup import BLOCK_BYTES

KEYS = 1_000_000
AT_ONCE = 20_000
LOOKED_UP = 500
CACHE_BYTES = 2 << 20
NEIGHBOURS = 50
LARGE_BYTES = 2 << 20


@pytest.mark.slow
def test_a_key_costs_a_few_blocks_however_many_keys_its_file_has(tmp_path: Path) -> None:
    store = RocksStore(tmp_path, HandScheduler())
    for first in range(0, KEYS, AT_ONCE):
        store.apply([(DATA, key(number), b"%d" % number) for number in range(first, first + AT_ONCE)])
        _settle(store)
    store._columns[DATA].compact_range(None, None)
    store.close()

    store = RocksStore(tmp_path, HandScheduler(), cache_bytes=CACHE_BYTES)
    before = bytes_read()
    for number in range(0, KEYS, KEYS // LOOKED_UP):
        assert store.get(DATA, key(number)) == b"%d" % number
        assert store.get(DATA, key(number) + b"\x00") is None
    assert bytes_read() - before < LOOKED_UP * 4 * BLOCK_BYTES
    store.close()


def test_a_large_value_is_read_once_for_the_small_ones_beside_it(tmp_path: Path) -> None:
    store = RocksStore(tmp_path, HandScheduler())
    large = random.Random(1).randbytes(LARGE_BYTES)
    store.apply(
        [(DATA, key(number), b"small") for number in range(NEIGHBOURS)] + [(DATA, key(NEIGHBOURS), large)]
    )
    _settle(store)
    store._columns[DATA].compact_range(None, None)
    store.close()

    store = RocksStore(tmp_path, HandScheduler(), cache_bytes=4 * LARGE_BYTES)
    before = bytes_read()
    for number in range(NEIGHBOURS):
        assert store.get(DATA, key(number)) == b"small"
    assert bytes_read() - before < 2 * LARGE_BYTES
    store.close()


def key(number: int) -> bytes:
    return number.to_bytes(8, "big")


def bytes_read() -> int:
    """By this process, files in the page cache included."""
    return int(Path("/proc/self/io").read_text().split()[1])


def _settle(store: RocksStore) -> None:
    """Memory may be written out more slowly than this fills it."""
    while True:
        try:
            store._write_pending()
        except Overloaded:
            continue
        return
