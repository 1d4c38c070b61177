"""If this fails, a deleted value stays in a file of an idle store, or a large table is rewritten for one row."""

from __future__ import annotations

import resource
from contextlib import closing
from pathlib import Path
from random import Random

import pytest
from tests.durability.folders import open_store
from tests.harness.remains import files_with

from ourodb.base import limits
from ourodb.storage.engine.eraser import Eraser, Span
from ourodb.storage.engine.families import DATA, EXPIRY, HINTS, METADATA
from ourodb.testing.process import until

pytestmark = pytest.mark.slow

SECRET = Random(1).randbytes(32)


@pytest.fixture(autouse=True)
def haste(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "RECLAIM_QUIET_S", 0.02)
    monkeypatch.setattr(limits, "RECLAIM_TIME_FRACTION_MAX", 1)


@pytest.mark.parametrize("family", [DATA, METADATA, HINTS])
@pytest.mark.parametrize("size", [0, limits.RECLAIM_BYTES_MIN + 1])
@pytest.mark.parametrize("is_flushed", [False, True])
def test_a_value_leaves_all_files(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, family: int, size: int, is_flushed: bool
) -> None:
    monkeypatch.setattr(limits, "ERASE_AFTER_S", 0)
    with closing(open_store(tmp_path)) as store:
        value = SECRET + Random(2).randbytes(size)
        store.apply([(family, b"a1", value), (family, b"a2", b"stays"), (EXPIRY, b"copy", SECRET)])
        store.settle()
        if is_flushed:
            list(store.write_out())
        assert files_with(tmp_path, SECRET)
        store.apply([(family, b"a1", None), (EXPIRY, b"copy", None)])
        store.settle()
        store.note_garbage(family, b"a", b"b", len(value))
        until(lambda: not files_with(tmp_path, SECRET))
        assert store.get(family, b"a2") == b"stays"


def test_a_deleted_key_leaves_after_a_restart(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Its tombstone is in the only file, which the engine would move down as it is."""
    with closing(open_store(tmp_path)) as store:
        store.apply([(DATA, b"a0", b""), (DATA, b"a1" + SECRET, None), (DATA, b"a2", b"")])
        store.settle()
        store.note_garbage(DATA, b"a", b"b", 1)
    assert files_with(tmp_path, SECRET)
    monkeypatch.setattr(limits, "ERASE_AFTER_S", 0)
    with closing(open_store(tmp_path)):
        until(lambda: not files_with(tmp_path, SECRET))


def test_the_bounds_of_files_and_compactions_keep_no_key(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The engine would log them in hexadecimal digits. A restart writes its MANIFEST anew."""
    monkeypatch.setattr(limits, "ERASE_AFTER_S", 0)
    key, value = b"a1" + SECRET, Random(2).randbytes(limits.RECLAIM_BYTES_MIN + 1)
    with closing(open_store(tmp_path)) as store:
        for record in (value, None):
            store.apply([(DATA, key, record)])
            store.settle()
            list(store.write_out())
        store.note_garbage(DATA, key, key + b"\0", len(value))
        until(lambda: all(name.startswith("MANIFEST") for name in files_with(tmp_path, SECRET)))
    open_store(tmp_path).close()
    assert files_with(tmp_path, SECRET) + files_with(tmp_path, SECRET.hex().upper().encode()) == []


def test_a_full_disk_keeps_what_is_owed(tmp_path: Path) -> None:
    def started() -> Eraser:
        return Eraser(tmp_path, lambda *span: True, lambda: True, lambda: 0)

    eraser = started()
    eraser.note((DATA, b"a", b"b"))
    eraser.save()
    eraser.note((DATA, b"b", b"c"))
    usual = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (0, usual[1]))
    try:
        eraser.save()
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, usual)
    assert started().is_owed


def test_what_is_rewritten_and_when(tmp_path: Path) -> None:
    """Every other flush and compaction fails, and the store restarts before each step."""
    files = {b"ab": 10, b"c": limits.ERASE_BYTES_MAX + 1, b"d": limits.ERASE_BYTES_MAX, b"e": 10}
    now_s, calls = 0, 0
    done: list[tuple[object, ...]] = []

    def work(*span: object) -> bool:
        nonlocal calls
        calls += 1
        done.extend([] if calls % 2 else [span])
        return not calls % 2

    def file_bytes(span: Span) -> int:
        met = [size for tables, size in files.items() if tables[:1] < span[2] and tables[-1:] >= span[1]]
        return sum(met) if span[0] == DATA else 0

    eraser = Eraser(tmp_path, work, work, lambda: now_s)
    for table in b"abcd":
        eraser.note((DATA, bytes([table]), bytes([table + 1])))
        now_s = limits.ERASE_AFTER_S - 1
    assert not eraser.is_due
    now_s += 1
    while eraser.is_due:
        eraser.step(file_bytes)
        eraser.save()
        eraser = Eraser(tmp_path, work, work, lambda: now_s)
    assert done[0] == ()
    assert sorted(span for span in done[1:] if span[0] == DATA) == [(DATA, b"a", b"c"), (DATA, b"d", b"e")]
    assert not eraser.is_owed
