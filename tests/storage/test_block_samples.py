"""Samples of blocks. If this fails, ANALYZE misjudges a table whose keys are skewed, deleted or not yet in a file."""

from __future__ import annotations

import os
from bisect import bisect_left
from contextlib import closing
from pathlib import Path
from random import Random

import pytest
from tests.storage.test_file_scans import flush, key_at, look, opened, stored, write

from ourodb.base import limits
from ourodb.storage.engine.block_samples import sample_blocks
from ourodb.storage.engine.rocks import RocksStore

START, END = key_at(0), key_at(10**9)


def sampled_bounds(store: RocksStore, fraction: float, chance: Random) -> list[bytes]:
    start, bounds = START, []
    while start < END:
        sample = sample_blocks(store.file_scans, start, END, fraction, chance.getrandbits(32))
        start, bounds = sample.end, bounds + sample.bounds
    assert bounds == sorted(bounds)
    return bounds


def share_within(keys: list[bytes], bounds: list[bytes]) -> float:
    places = [bisect_left(keys, bound) for bound in bounds]
    return (sum(places[1::2]) - sum(places[::2])) / len(keys)


def test_every_kind_of_row_has_the_same_chance(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "SAMPLE_GROUPS_MAX", 3)
    sparse, dense = range(0, 10**8, 10**4), range(5 * 10**7, 5 * 10**7 + 30_000)
    rewritten, unflushed = dense[:10_000], range(2 * 10**8, 2 * 10**8 + 10_000)
    with closing(opened(tmp_path)) as store:
        for numbers in sparse, dense, rewritten:
            write(store, numbers, bytes(500))
            flush(store)
        look(store)
        write(store, sparse[::2], None)
        write(store, unflushed)
        chance = Random(1)
        whole, large = (sampled_bounds(store, fraction, chance) for fraction in (1, 0.25))
        small = [sampled_bounds(store, 0.01, chance) for _ in range(60)]
    for numbers in sparse[1::2], dense, rewritten, unflushed:
        keys = list(map(key_at, numbers))
        assert (share_within(keys, whole), share_within(keys, large)) == (1, pytest.approx(0.25, rel=0.2))
        assert sum(share_within(keys, bounds) for bounds in small) == pytest.approx(0.6, rel=0.3)


def test_blocks_and_groups_of_alternating_sizes_spoil_no_sample(tmp_path: Path) -> None:
    numbers = range(24_000)
    with closing(opened(tmp_path)) as store:
        write(store, numbers, bytes(1000))
        flush(store)
        write(store, numbers[1:2000], bytes(1000))
        flush(store)
        look(store)
        blocks, chance = len(sampled_bounds(store, 1, Random(0))) / 2, Random(1)
        keys = list(map(key_at, numbers[:2000]))
        for seed in range(10):
            assert sample_blocks(store.file_scans, START, END, 0, seed).blocks == pytest.approx(
                blocks, rel=0.3
            )
            assert share_within(keys, sampled_bounds(store, 0.25, chance)) == pytest.approx(0.25, rel=0.25)


def test_a_group_costs_no_read_in_the_files_beside_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    files, reads, pread = 20, [], os.pread
    with closing(opened(tmp_path)) as store:
        for first in range(0, 500 * files, 500):
            keys = list(map(key_at, range(first, first + 500)))
            store.bulk.sorted_files.add([(keys, [bytes(1000)] * len(keys))], store.bulk.ingest)
        assert len(store.file_scans.readers_in(START, END)) == files
        monkeypatch.setattr(os, "pread", lambda *given: reads.append(given) or pread(*given))
        sampled_bounds(store, 1, Random(0))
    assert files <= len(reads) <= 4 * files


def test_the_blocks_of_an_unreadable_file_are_unknown(tmp_path: Path) -> None:
    with closing(opened(tmp_path)) as store:
        path = stored(store)
        path.write_bytes(path.read_bytes()[:-8] + bytes(8))
        assert sample_blocks(store.file_scans, START, END, 0.5, 1) == (END, 0, [])
