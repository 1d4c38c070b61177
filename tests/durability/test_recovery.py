"""If this fails, a power cut keeps a node down, or a node serves although one of its logs has lost synced writes.

Real stores are written to, flushed, restarted and copied as a crash leaves them. The judge is the list of their
batches: a store that opens must have a prefix of it in all families, with every batch that was synced.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from random import Random

import pytest
from rocksdict import SstFileWriter
from structlog.testing import capture_logs
from tests.durability.folders import copy, flip, logs, open_store, sync

from ourodb.backup.taking.checkpoints import copy_store
from ourodb.base import limits
from ourodb.base.ports import Write
from ourodb.errors import StoreDamaged
from ourodb.storage.engine.families import DATA, HINTS, METADATA, PAST
from ourodb.storage.engine.log_format import FULL, HEADER, checksum
from ourodb.storage.engine.rocks import RocksStore
from ourodb.storage.engine.rocks_setup import compact_options, options_of_rows
from ourodb.storage.engine.synced import SYNCED, read_synced
from ourodb.testing.process import until

pytestmark = pytest.mark.slow

PAGE = 4096
FAMILIES = DATA, METADATA, HINTS, PAST
PAST_MEMTABLE_BYTES = 256 << 10
SEEDS = [*range(8), *(pytest.param(seed, marks=pytest.mark.soak) for seed in range(8, 100))]
TEARS = ["lost", "zeroed", "holes", "reordered", "garbage"]


class History:
    """A store, and what was done to it.

    Attributes:
        synced: how many of ``batches`` are on disk.
        synced_bytes: how much of each log is.
        unflushed: the logs that each family needs.
    """

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.draw = Random(0)
        self.batches: list[list[Write]] = []
        self.synced = 0
        self.synced_bytes: dict[str, int] = {}
        self.unflushed: dict[int, set[str]] = {}
        self.store = self._open()

    def _open(self) -> RocksStore:
        store = open_store(self.folder / "store", memtable_bytes=PAST_MEMTABLE_BYTES * limits.PAST_MEMTABLES)
        for column in store._columns:
            # A compaction would change the files under a copy.
            column.set_options({"disable_auto_compactions": "true"})
        until(lambda: not store.is_compacting)
        return store

    def write(self, *families: int, size: int = 0) -> None:
        value = self.draw.randbytes(size or self.draw.choice([10, 300, 5_000, 40_000]))
        self.batches.append([(family, b"k%04d" % len(self.batches), value) for family in families])
        self.store.apply(self.batches[-1])
        self.store.settle()
        for family in families:
            self.unflushed.setdefault(family, set()).add(logs(self.store.path)[-1].name)

    def switch_log(self) -> None:
        """Have the engine begin a log without a flush or an fsync: PAST flushes several memtables at once."""
        self.write(PAST, size=2 * PAST_MEMTABLE_BYTES)
        self.write(DATA)

    def sync(self) -> None:
        self.store.sync_now()
        self.synced = len(self.batches)
        self.synced_bytes = {name: (self.store.path / name).stat().st_size for name in self.needed()}

    def flush(self, family: int) -> None:
        self.store._columns[family].flush()
        self.unflushed.pop(family, None)

    def needed(self) -> list[str]:
        """The logs with writes, from the oldest on that a family needs."""
        oldest = min(map(min, self.unflushed.values()), default="none")
        return [log.name for log in logs(self.store.path) if log.name >= oldest and log.stat().st_size]

    def crash(self) -> Path:
        return copy(self.store.path, self.folder / "crashed")

    def restart(self, folder: Path | None) -> None:
        """Go on with a copy of the store, or after a clean stop."""
        self.store.close()
        if folder is not None:
            copy(folder, self.store.path)
        self.store, self.unflushed = self._open(), {}

    def play(self, seed: int) -> None:
        self.draw = draw = Random(seed)
        for step in range(draw.randrange(2, 14)):
            self.write(*draw.sample(FAMILIES[:3], draw.randint(1, 2)))
            action = draw.choice(
                [*["flush"] * 7, "switch", "switch", "stop", "kill", "snapshot", "checkpoint"]
            )
            saved = self.folder / f"saved-{step}"
            if action == "flush":
                self.flush(draw.choice(FAMILIES))
            elif action == "switch":
                self.flush(PAST)
                self.switch_log()
            elif action in ("stop", "kill"):
                self.restart(self.crash() if action == "kill" else None)
            else:
                (copy_store if action == "snapshot" else RocksStore.checkpoint)(self.store, saved)
                self.restart(saved)
            self.sync()

    def check(self, folder: Path) -> int:
        """Open a copy, and return how many batches it has."""
        with closing(open_store(folder)) as store:
            found = {(family, *pair) for family in FAMILIES for pair in store.scan(family, b"k", b"l")}
        count = len({key for _, key, _ in found})
        assert count >= self.synced
        is_prefix = found == {write for batch in self.batches[:count] for write in batch}
        assert is_prefix
        return count


@pytest.fixture
def history(tmp_path: Path) -> Iterator[History]:
    history = History(tmp_path)
    yield history
    history.store.close()


def tear(path: Path, synced_bytes: int, how: str, draw: Random) -> None:
    """Damage some of the pages behind an offset."""
    content = path.read_bytes()
    starts = [synced_bytes, *range((synced_bytes // PAGE + 1) * PAGE, len(content), PAGE)]
    pages = [content[start : (start // PAGE + 1) * PAGE] for start in starts]
    first = draw.randrange(len(pages))
    if how == "lost":
        del pages[first:]
    elif how == "reordered":
        pages[first:] = draw.sample(pages[first:], len(pages) - first)
    else:
        for at in range(first, len(pages)):
            if at == first or how == "zeroed" or draw.random() < 0.3:
                pages[at] = (draw.randbytes if how == "garbage" else bytes)(len(pages[at]))
    path.write_bytes(content[:synced_bytes] + b"".join(pages))


def assert_refused(folder: Path) -> None:
    before = {path: hash(path.read_bytes()) for path in folder.iterdir()}
    with pytest.raises(StoreDamaged, match=r"--replace.*ouro restore"):
        open_store(folder).close()
    assert {path: hash(path.read_bytes()) for path in folder.iterdir()} == before


def manifest_of(folder: Path) -> Path:
    return folder / (folder / "CURRENT").read_text().strip()


@pytest.mark.parametrize("seed", SEEDS)
def test_any_damage_behind_the_last_sync_is_a_torn_tail(history: History, seed: int) -> None:
    history.play(seed)
    old_mark = (history.store.path / SYNCED).read_bytes()
    history.write(DATA)
    history.sync()
    for step in range(6):
        history.write(DATA, HINTS)
        if step == 2 and seed % 2:
            history.switch_log()
    counts = []
    for how in TEARS:
        folder = history.crash()
        for name in history.needed():
            tear(folder / name, history.synced_bytes.get(name, 0), how, history.draw)
        mark = (folder / SYNCED).read_bytes()
        (folder / SYNCED).write_bytes(history.draw.choice([mark, mark, old_mark, b"", bytes(len(mark))]))
        counts.append(history.check(folder))
    assert history.check(folder) == counts[-1] < len(history.batches)


@pytest.mark.parametrize("seed", SEEDS)
def test_any_loss_in_a_needed_log_is_refused(history: History, seed: int) -> None:
    history.play(seed)
    history.write(DATA, HINTS)
    history.switch_log()
    history.sync()
    if seed % 2:
        # The data files then have the last synced write, though not all earlier ones.
        history.flush(DATA)
    needed = history.needed()
    assert len(needed) > 1
    for names in [needed, *([name] for name in needed)]:
        for how in ("deleted", "emptied", "lost", "holes"):
            folder = history.crash()
            for name in names:
                if how == "deleted":
                    (folder / name).unlink()
                elif how == "emptied":
                    os.truncate(folder / name, 0)
                else:
                    tear(folder / name, 0, how, history.draw)
            assert_refused(folder)
    history.check(history.crash())


def test_the_cut_bytes_are_kept_and_reported(history: History) -> None:
    history.write(DATA)
    history.sync()
    history.write(DATA, size=20_000)
    log = logs(history.crash())[-1]
    flip(log, log.stat().st_size - 1)
    tail = log.read_bytes()[history.synced_bytes[log.name] :]
    with capture_logs() as events:
        assert history.check(log.parent) == history.check(log.parent) == 1
    (warning,) = [event for event in events if event["log_level"] == "warning"]
    assert Path(warning["kept_in"]).read_bytes() == tail


def test_a_flush_counts_as_a_sync(history: History) -> None:
    history.write(DATA, HINTS)
    history.flush(DATA)
    log = history.crash() / history.needed()[0]
    os.truncate(log, log.stat().st_size - 1)
    assert_refused(log.parent)


def test_no_log_is_needed_after_a_clean_stop(history: History) -> None:
    for _ in range(2):
        history.store.close()
        for log in logs(history.store.path):
            log.unlink()
        history.restart(None)
        history.write(DATA, HINTS)
        history.flush(DATA)
        assert history.check(history.crash()) == len(history.batches)


def test_a_full_manifest_neither_hides_a_loss_nor_feigns_one(
    history: History, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "ENGINE_MANIFEST_BYTES_MAX", 1)
    history.restart(None)
    for family in (DATA, DATA, DATA, HINTS, DATA):
        history.write(DATA, HINTS)
        history.sync()
        history.flush(family)
        history.check(history.crash())
        folder = history.crash()
        (folder / history.needed()[0]).unlink()
        assert_refused(folder)


@pytest.mark.parametrize("how", ["lost", "zeroed", "garbage"])
def test_a_manifest_is_torn_only_while_the_replaced_logs_are_there(history: History, how: str) -> None:
    history.restart(None)
    history.write(DATA)
    history.sync()
    before = copy(history.store.path, history.folder / "before")
    history.flush(DATA)
    folder, log = history.crash(), logs(before)[-1]
    tear(manifest_of(folder), manifest_of(before).stat().st_size + 20, how, history.draw)
    (folder / log.name).unlink(missing_ok=True)
    assert_refused(folder)
    log.rename(folder / log.name)
    history.check(folder)


def test_a_manifest_that_has_lost_a_compaction_is_refused(history: History) -> None:
    history.write(DATA)
    history.restart(None)
    old = set(history.store.path.glob("*.sst"))
    history.store._columns[DATA].compact_range(b"", b"z", compact_options(is_forced=True))
    until(lambda: not all(map(Path.exists, old)))
    manifest = manifest_of(history.crash())
    flip(manifest, read_synced(manifest.parent).manifest_bytes)
    for _ in range(2):
        with pytest.raises(StoreDamaged, match="--replace"):
            open_store(manifest.parent)


def test_the_record_of_a_sync_reaches_the_disk(history: History, monkeypatch: pytest.MonkeyPatch) -> None:
    on_disk = []
    monkeypatch.setattr(limits, "SYNCED_LAG_S", 0.01)
    monkeypatch.setattr(os, "fsync", lambda _: on_disk.append(read_synced(history.store.path).sequence))
    history.write(DATA)
    sync(history.store)
    until(lambda: history.store._db.latest_sequence_number() in on_disk)


def test_a_manifest_that_has_lost_an_ingestion_is_refused(history: History) -> None:
    writer = SstFileWriter(options_of_rows(is_compressed=False))
    writer.open(str(history.folder / "rows"))
    writer[b"a"] = b"only here"
    writer.finish()
    assert history.store.bulk.ingest(history.folder / "rows")
    manifest = manifest_of(history.crash())
    os.truncate(manifest, manifest.stat().st_size - 1)
    assert_refused(manifest.parent)
    # As an older release leaves it.
    os.truncate(history.crash() / SYNCED, 8)
    flip(manifest, manifest.stat().st_size - 10)
    with pytest.raises(StoreDamaged):
        open_store(manifest.parent)


@pytest.mark.parametrize("size", [0, 40])
@pytest.mark.parametrize("pattern", ["rocksdict-config.json", "OPTIONS-*", "IDENTITY", SYNCED])
def test_other_torn_files_keep_no_store_closed(history: History, pattern: str, size: int) -> None:
    history.write(DATA)
    history.sync()
    folder = history.crash()
    for path in [*folder.glob(pattern), folder / "RECLAIM", folder / "ERASE"]:
        path.write_bytes(bytes(size))
    history.check(folder)


def test_a_first_start_that_was_interrupted_can_be_repeated(tmp_path: Path) -> None:
    """The engine writes two MANIFESTs when it creates a store. A full disk between the two has left these files."""
    edit = b"\x81@$0d66ad9d-3717-478d-b2d8-e0884dc01333\x02\x00\x03\x02\x04\x00"
    header = HEADER.pack(checksum(bytes([FULL]) + edit), len(edit), FULL)
    (tmp_path / "MANIFEST-000001").write_bytes(header + edit)
    (tmp_path / "CURRENT").write_text("MANIFEST-000001\n")
    for name in ("000004.log", "MANIFEST-000005"):
        (tmp_path / name).touch()
    for expected in (None, b"value"):
        with closing(open_store(tmp_path)) as store:
            assert store.get(DATA, b"key") == expected
            store.apply([(DATA, b"key", b"value")])
