"""Copies of a RocksDB store by links. If this fails, a backup isn't the store at one moment."""

from __future__ import annotations

import asyncio
import errno
import os
from contextlib import closing
from pathlib import Path
from random import Random
from unittest.mock import Mock

import pytest
from tests.durability.folders import open_store

from ourodb.backup.contents.files import describe
from ourodb.backup.snapshot import finish_store
from ourodb.backup.stores import ReadOnlyStore
from ourodb.backup.taking import checkpoints
from ourodb.backup.taking.checkpoints import CheckpointFolders, room_needed
from ourodb.base import limits
from ourodb.errors import Overloaded
from ourodb.server.net.loop import LoopScheduler
from ourodb.storage.engine.families import DATA, PAST
from ourodb.storage.engine.rocks import RocksStore


def content_of(folder: Path) -> list[list[tuple[bytes, bytes]]]:
    with ReadOnlyStore({file.name: folder / file.name for file in describe(folder)}, "the copy") as copy:
        return [list(copy.scan(family, b"", b"\xff")) for family in (DATA, PAST)]


def check_copies(folder: Path, count: int) -> None:
    """Copy a store so often while it flushes and compacts; each copy has to stay what the store was then."""

    async def copy() -> dict[Path, list[list[tuple[bytes, bytes]]]]:
        store = RocksStore(folder, LoopScheduler(asyncio.get_running_loop()), memtable_bytes=256 << 10)
        folders, chance, expected = CheckpointFolders(store), Random(1), {}
        try:
            while len(expected) < count:
                keys = [b"%03d" % chance.randrange(300) for _ in range(100)]
                try:
                    store.delete_range(DATA, keys[0], keys[0] + b"5")
                    store.apply(
                        [(family, key, chance.randbytes(1000)) for key in keys for family in (DATA, PAST)]
                    )
                    folders.make(name := str(len(expected)))
                except Overloaded:
                    await asyncio.sleep(0.01)
                    continue
                expected[folders.folder_of(name)] = [
                    list(store.scan(one, b"", b"\xff")) for one in (DATA, PAST)
                ]
        finally:
            store.close()
        return expected

    for copied, content in asyncio.run(copy()).items():
        assert content_of(copied) == content
        # As a snapshot: a file that the engine was still writing goes, and a node opens the rest.
        (unfinished := copied / "999999.sst").write_bytes(b"half")
        finish_store(copied)
        assert not unfinished.exists()
        with closing(open_store(copied)) as store:
            assert [list(store.scan(one, b"", b"\xff")) for one in (DATA, PAST)] == content


@pytest.mark.slow
def test_a_copy_is_the_store_as_it_was(tmp_path: Path) -> None:
    check_copies(tmp_path, 15)


@pytest.mark.slow
def test_a_disk_without_links_gets_a_copy_too(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*arguments: object) -> None:
        raise OSError(errno.EPERM, os.strerror(errno.EPERM))

    monkeypatch.setattr(checkpoints, "_copied", refuse)
    check_copies(tmp_path, 2)


def test_a_start_deletes_the_copies_and_no_folder_of_the_operator(tmp_path: Path) -> None:
    for name in ("17-1798329600000000", "17-1798329600000001.tmp", "20261226-1200"):
        (tmp_path / checkpoints.COPIES / name).mkdir(parents=True)
    CheckpointFolders(Mock(path=tmp_path))
    assert [path.name for path in (tmp_path / checkpoints.COPIES).iterdir()] == ["20261226-1200"]


def test_a_manifest_that_is_being_appended_to_is_noticed() -> None:
    whole, first = (checkpoints.HEADER.pack(0, 3, kind) + b"abc" for kind in (1, checkpoints.FIRST))
    assert checkpoints._ends_with_record(whole * 2)
    assert not any(map(checkpoints._ends_with_record, (whole + whole[:3], whole + whole[:-1], whole + first)))


def test_a_small_store_needs_little_room() -> None:
    disk, gib = 1000 << 30, 1 << 30
    assert room_needed(disk, gib, is_new=False) == 11 * gib
    assert room_needed(disk, 600 * gib, is_new=False) == 110 * gib < room_needed(disk, 600 * gib, is_new=True)
    assert room_needed(4 * gib, 0, is_new=False) == limits.DISK_FREE_BYTES_MIN
