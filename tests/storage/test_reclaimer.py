"""If this fails, deleted data stays on the disk of a quiet node, or a full store takes the wrong writes."""

from __future__ import annotations

from contextlib import closing, suppress
from pathlib import Path
from random import Random

import pytest
from tests.durability.folders import open_store

from ourodb.base import limits
from ourodb.base.ports import DiskRoom
from ourodb.errors import StoreReadOnly
from ourodb.storage.engine.families import DATA, HINTS, LOG, METADATA, PAXOS
from ourodb.storage.engine.rocks import RocksStore
from ourodb.storage.engine.rocks_setup import RECLAIM
from ourodb.testing.process import until

pytestmark = pytest.mark.slow

MIB = 1 << 20


def fill(store: RocksStore, family: int, mib: int) -> None:
    for number in range(mib):
        store.apply([(family, b"a%02d" % number, Random(number).randbytes(MIB))])
    store.apply([(family, b"b", b"stays")])
    store.settle()


def used_mib(path: Path) -> int:
    while True:
        with suppress(FileNotFoundError):
            return sum(file.stat().st_size for file in path.iterdir()) // MIB


@pytest.mark.parametrize("family", [DATA, HINTS])
def test_a_deleted_span_leaves_the_files_and_the_logs(tmp_path: Path, family: int) -> None:
    with closing(open_store(tmp_path)) as store:
        fill(store, family, 6)
        store.delete_range(family, b"a", b"b")
        until(lambda: used_mib(tmp_path) == 0)
        assert store.get(family, b"b") == b"stays"


def test_little_garbage_outlasts_a_restart_and_goes_when_the_disk_is_full(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "RECLAIM_QUIET_S", 0.05)
    with closing(open_store(tmp_path)) as store:
        fill(store, DATA, 16)
    with closing(open_store(tmp_path)) as store:
        store.apply([(DATA, b"a%02d" % number, None) for number in range(3)])
        store.note_garbage(DATA, b"a", b"b", 3 * MIB)
    with closing(open_store(tmp_path)) as store:
        assert used_mib(tmp_path) == 16
        store.check_disk(300 * MIB, 1000 * MIB)
        until(lambda: used_mib(tmp_path) == 13)


@pytest.mark.parametrize("is_full", [False, True])
def test_a_range_s_log_flushes_the_rows_only_on_a_full_disk(tmp_path: Path, is_full: bool) -> None:
    with closing(open_store(tmp_path)) as store:
        store.apply([(DATA, b"row", b"1")])
        fill(store, LOG, 6)
        store.check_disk((300 if is_full else 900) * MIB, 1000 * MIB)
        store.delete_range(LOG, b"a", b"b")
        no_spans = b"\x90"
        until(lambda: (tmp_path / RECLAIM).exists() and (tmp_path / RECLAIM).read_bytes() == no_spans)
        assert any(file.first == b"row" for file in store.files()) == is_full


def test_the_stages_of_the_reserve(tmp_path: Path) -> None:
    stages = {
        511: DiskRoom.LOW,
        256: DiskRoom.LOW,
        255: DiskRoom.SCARCE,
        64: DiskRoom.SCARCE,
        63: DiskRoom.CRITICAL,
        639: DiskRoom.LOW,
    }
    with closing(open_store(tmp_path)) as store:
        for free_mib, space in stages.items():
            store.check_disk(free_mib * MIB, 1000 * MIB)
            assert store.space is space
            store.apply([(METADATA, b"note", b""), (DATA, b"row", None)])
            store.apply_from_reserve([(DATA, b"row", b"1")])
            for write in ((DATA, b"row", b"2"), (METADATA, PAXOS, b"2")):
                with pytest.raises(StoreReadOnly):
                    store.apply([(DATA, b"row", None), write])
            assert store.get(DATA, b"row") == b"1"
        for free_mib in (640, 512):
            store.check_disk(free_mib * MIB, 1000 * MIB)
            assert (store.space, store.read_only) == (DiskRoom.AMPLE, None)
