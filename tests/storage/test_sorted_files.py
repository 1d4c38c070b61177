"""Large pieces as data files. If this fails, a load loses rows, or clogs the engine with files."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from tests.durability.folders import open_store

from ourodb.base import limits
from ourodb.storage.engine import row_cache
from ourodb.storage.engine.families import DATA
from ourodb.storage.engine.rocks import RocksStore
from ourodb.storage.engine.rocks_setup import LOADING

pytestmark = pytest.mark.slow


@pytest.fixture
def store(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[RocksStore]:
    monkeypatch.setattr(limits, "SLOW_FILE_MS", 1 << 40)
    with closing(open_store(tmp_path)) as store:
        yield store


def keys_of(piece: int) -> list[bytes]:
    return [b"m%03d-%d" % (piece, number) for number in range(9)]


def has(store: RocksStore, piece: int) -> bool:
    keys = keys_of(piece)
    return list(store.scan(DATA, keys[0], keys[-1] + b"\0")) == [(key, key) for key in keys]


def gets_file(store: RocksStore, piece: int, size: int = limits.FILE_PIECE_BYTES_MIN) -> bool:
    keys = keys_of(piece)
    assert store.bulk.try_to_load([(keys[:4], keys[:4]), (keys[4:], keys[4:])].__iter__, size)
    assert has(store, piece)
    assert not (store.path / LOADING).is_file()
    return any(file.first == keys[0] for file in store.files())


def pieces_before_a_file(store: RocksStore) -> int:
    return next(count for count in range(99) if gets_file(store, 100 + count))


def test_only_a_large_piece_gets_a_file(store: RocksStore) -> None:
    assert not gets_file(store, 1, limits.FILE_PIECE_BYTES_MIN - 1)
    assert gets_file(store, 2)
    assert gets_file(store, 0)


@pytest.mark.parametrize("size", [limits.FILE_PIECE_BYTES_MIN - 1, limits.FILE_PIECE_BYTES_MIN])
@pytest.mark.parametrize("others", [0, row_cache.FORGOTTEN_KEYS_MAX - 3, row_cache.FORGOTTEN_KEYS_MAX - 2])
def test_a_piece_replaces_the_absent_keys_of_the_cache(store: RocksStore, size: int, others: int) -> None:
    missed, deleted, pending = keys = keys_of(1)[:3]
    store.apply([(DATA, deleted, b"old"), (DATA, pending, b"old"), (DATA, b"kept", b"row")])
    store.settle()
    store.apply([(DATA, deleted, None)])
    store.settle()
    assert not any(store.get(DATA, key) for key in [missed, *(b"%d" % number for number in range(others))])
    store.apply([(DATA, pending, None)])
    assert store.bulk.try_to_load([(keys, keys)].__iter__, size)
    assert [store.get(DATA, key) for key in (*keys, b"kept")] == [*keys, b"row"]


def test_the_small_files_have_a_bound(store: RocksStore, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "SMALL_FILES_MAX", 2)
    assert [gets_file(store, piece) for piece in range(3)] == [True, True, False]
    monkeypatch.setattr(limits, "USUAL_FILE_BYTES", sum(file.bytes for file in store.files()))
    assert [gets_file(store, piece) for piece in (3, 4)] == [True, False]


@pytest.mark.parametrize("is_flushed", [False, True])
@pytest.mark.parametrize("is_span", [False, True])
def test_no_earlier_deletion_hides_a_piece(store: RocksStore, is_span: bool, is_flushed: bool) -> None:
    if is_span:
        store.delete_range(DATA, b"m", b"m1")
    else:
        store.apply([(DATA, keys_of(1)[4], None)])
    if is_flushed:
        store.settle()
        list(store.write_out())
    assert not gets_file(store, 1)
    assert pieces_before_a_file(store) == limits.REFUSED_REST_PIECES


def test_each_refusal_in_a_row_doubles_the_rest(store: RocksStore) -> None:
    files, rests = store.bulk.sorted_files, []
    for is_taken in (False, False, False, True, False):
        files.add([([b"a"], [b"1"])], lambda _, is_taken=is_taken: is_taken)
        rests.append(next(count for count in range(99) if files.takes(limits.FILE_PIECE_BYTES_MIN, 0)))
    assert rests == [4, 8, 16, 0, 4]


def test_few_files_stay_on_the_first_level(store: RocksStore) -> None:
    assert store.bulk.try_to_load([([b"a", b"z"], [b"1", b"2"])].__iter__, limits.FILE_PIECE_BYTES_MIN)
    assert gets_file(store, 1)
    assert pieces_before_a_file(store) == limits.REST_PIECES_MAX


def test_a_flush_meanwhile_is_no_reason_to_rest(store: RocksStore) -> None:
    def ingest(path: Path) -> bool:
        store.bulk.load([b"a"], [b"1"], [])
        list(store.write_out())
        return store.bulk.ingest(path)

    files = store.bulk.sorted_files
    assert files.add([(keys_of(1), keys_of(1))], ingest)
    assert files.takes(limits.FILE_PIECE_BYTES_MIN, 0)


@pytest.mark.parametrize(("took_s", "batches"), [(0.999, 0), (1, 1), (999, limits.REST_PIECES_MAX)])
def test_a_slow_disk_gets_fewer_files(
    store: RocksStore, monkeypatch: pytest.MonkeyPatch, took_s: float, batches: int
) -> None:
    monkeypatch.setattr(limits, "SLOW_FILE_MS", 1_000)
    monkeypatch.setattr("ourodb.storage.engine.sorted_files.monotonic", iter([0, took_s, 0, 0]).__next__)
    assert gets_file(store, 1)
    assert pieces_before_a_file(store) == batches


def test_a_file_that_cannot_be_written_becomes_a_batch(store: RocksStore) -> None:
    (store.path / LOADING).mkdir()
    assert not gets_file(store, 1)


@pytest.mark.parametrize("size", [1, limits.FILE_PIECE_BYTES_MIN])
def test_a_load_replaces_a_cached_absence(store: RocksStore, size: int) -> None:
    key = keys_of(1)[4]
    assert store.get(DATA, key) is None
    assert gets_file(store, 1, size) == (size > 1)
    assert store.get(DATA, key) == key


@pytest.mark.parametrize("last", [None, b""])
def test_a_deletion_needs_the_usual_way(store: RocksStore, last: bytes | None) -> None:
    assert not store.bulk.try_to_load(
        [([b"a"], [b"1"]), ([b"b"], [last])].__iter__, limits.FILE_PIECE_BYTES_MIN
    )
    assert store.get(DATA, b"a") is None
    assert not (store.path / LOADING).exists()


def test_a_full_disk_needs_the_usual_way(store: RocksStore) -> None:
    store.check_disk(limits.DISK_FREE_BYTES_MIN - 1, 1 << 40)
    assert not store.bulk.try_to_load([(keys_of(2), keys_of(2))].__iter__, limits.FILE_PIECE_BYTES_MIN)
    assert not store.files()


def test_a_left_over_name_of_a_live_file_does_no_harm(store: RocksStore) -> None:
    assert gets_file(store, 1)
    [live] = store.path.glob("*.sst")
    os.link(live, store.path / LOADING)
    assert gets_file(store, 2)
    store.close()
    os.link(live, store.path / LOADING)
    with closing(open_store(store.path)) as again:
        assert not (store.path / LOADING).exists()
        assert [has(again, 1), has(again, 2)] == [True, True]


def test_a_checkpoint_has_the_files_before_it(store: RocksStore) -> None:
    assert gets_file(store, 1)
    store.checkpoint(store.path / "copy")
    assert gets_file(store, 2)
    with closing(open_store(store.path / "copy")) as copy:
        assert [has(copy, 1), has(copy, 2)] == [True, False]


def test_no_file_follows_a_slow_fsync(store: RocksStore) -> None:
    store._log.sync_s = limits.SLOW_FILE_MS
    assert not gets_file(store, 1)
    store.sync_now()
    assert gets_file(store, 2)
