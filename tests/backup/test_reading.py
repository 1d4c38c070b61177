"""The reader of a backup against the stores that it was copied from, with only the needed files in the target."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from concurrent.futures import wait
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from random import Random
from unittest.mock import Mock

import fsspec
import msgspec
import pytest
from tests.backup.by_hand import KEYSPACE, PAST_NUMBER, backup_of, flush, scan, view_of
from tests.durability.folders import open_store
from tests.harness.mutations import START_S
from tests.harness.variants import sampled
from tests.storage.tables import KEY_VALUE, PLAIN, WIDE

from ourodb.backup import stores
from ourodb.backup.contents import reader as reading
from ourodb.backup.contents.files import describe, run_of
from ourodb.backup.contents.reader import BackupReader
from ourodb.backup.manifest import Backup, Span
from ourodb.backup.targets.target import Target
from ourodb.base import limits
from ourodb.base.ports import MICROS
from ourodb.cql.schema.model import Table
from ourodb.errors import InvalidRequest, StoreDamaged
from ourodb.storage.engine.families import DATA, PAST
from ourodb.storage.engine.rocks import RocksStore
from ourodb.storage.records.keys import TableKeys
from ourodb.storage.records.mutation import MutationBuilder
from ourodb.storage.rows import Rows
from ourodb.storage.write.past import Past

pytestmark = pytest.mark.slow

TABLES = (PLAIN, KEY_VALUE, WIDE)
START_US = START_S * MICROS
KEPT_S = 80
"""Periods of ten seconds."""

Records = list[tuple[bytes, bytes]]


@dataclass
class Source:
    """A checkpoint with many small files on several levels, and what its store held at some moments."""

    folder: Path
    held: dict[int, Records]

    @property
    def moment_us(self) -> int:
        return list(self.held)[-2]

    def records(self, table: Table, start: bytes, end: bytes | None, at_us: int) -> Records:
        low, high = run_of(table.incarnation, start, end)
        return [(key[4:], record) for key, record in self.held[at_us] if low <= key < high]


def compact(store: RocksStore) -> None:
    for family in (DATA, PAST):
        store._columns[family].compact_range(None, None)


def source_of(folder: Path, seed: int) -> Source:
    draw, held, now_us = Random(seed), {}, START_US
    with closing(open_store(folder / "store")) as store:
        for family in (DATA, PAST):
            store._columns[family].set_options(
                {"target_file_size_base": "8192", "disable_auto_compactions": "true"}
            )
        rows, past = Rows(store), Past(store, PAST_NUMBER, KEPT_S)
        for table in TABLES:
            rows.register(table)
        rows.follow_past(KEYSPACE, past)
        for step in range(6):
            for _ in range(150):
                now_us += 40_000
                assert rows.apply_keeping_past([change(draw, now_us)], now_us // MICROS) is None
            held[now_us] = list(store.scan(DATA, b"", b"\xff"))
            if step == 0:
                # A range has moved away, and its files learn of that only from a later one.
                flush(store)
                store.delete_range(DATA, *run_of(KEY_VALUE.incarnation, b"\x40", b"\x80"))
                held[now_us] = list(store.scan(DATA, b"", b"\xff"))
            if step % 2 == 0:
                flush(store)
            if step == seed % 4 + 1:
                compact(store)
        store.checkpoint(folder / "copy")
    return Source(folder / "copy", held)


def change(draw: Random, now_us: int):
    table = draw.choice(TABLES)
    keys, number = TableKeys(table), draw.randrange(120).to_bytes(4, "big")
    position = keys.position([number] * len(table.partition_key))
    builder = MutationBuilder(keys, position, now_us, now_us // MICROS)
    values = [draw.randrange(3).to_bytes(4, "big") for _ in table.clustering]
    if draw.random() < 0.1:
        builder.delete_partition()
    elif draw.random() < 0.2 and values:
        builder.delete_range(*keys.slice(lower=values[0]))
    else:
        builder.row(values).cell(table.columns["v"], draw.randbytes(600))
    return builder.build()


@pytest.fixture(scope="module")
def source(tmp_path_factory: pytest.TempPathFactory) -> Source:
    return source_of(tmp_path_factory.mktemp("source"), 3)


@pytest.fixture
def remote(request: pytest.FixtureRequest) -> Iterator[Target]:
    yield Target("memory://reading")
    fsspec.filesystem("memory").rm("/reading", recursive=True)


@pytest.fixture(autouse=True)
def small_windows(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "READ_WINDOW_BYTES", 40_000)
    monkeypatch.setattr(limits, "READ_CACHE_BYTES", 20_000)
    monkeypatch.setattr(limits, "LOAD_BATCH_RECORDS", 7)


def whole(source: Source, target: Target, *, has_leaders: bool = False, since_us: int = 0) -> Backup:
    view = view_of(TABLES, has_leaders=has_leaders)
    return backup_of(target, view, source.moment_us, [(source.folder, [Span(KEYSPACE, since_us=since_us)])])


def compare(source: Source, folder: Path, draw: Random) -> int:
    """Read a random span from a backup of only that; return how many files of rows the backup could leave out."""
    start, end = sorted(draw.randbytes(8) for _ in range(2))
    spans = [draw.choice([(start, end), (b"", start), (end, None)])]
    moments = [at_us for at_us in source.held if at_us <= source.moment_us][draw.randrange(3) :]
    target, view = Target(str(folder)), view_of(TABLES, has_leaders=True)
    copy = source.folder, [Span(KEYSPACE, *span, since_us=moments[0]) for span in spans]
    backup = backup_of(target, view, source.moment_us, [copy])
    with BackupReader(target, backup) as reader:
        for table in TABLES:
            at_us = draw.choice(moments)
            found = list(scan(reader, KEYSPACE, table, *spans[0], at_us))
            assert found == source.records(table, *spans[0], at_us)
    return sum(file.family == "data" and not file.object for file in backup.cut.copies[0].files)


def test_any_span_as_of_any_moment(source: Source, tmp_path: Path) -> None:
    """Broken, a backup lacks a file, or a restore brings rows of another moment."""
    assert sum(compare(source, tmp_path / str(seed), Random(seed)) for seed in range(3))


@pytest.mark.parametrize("seed", sampled(range(8), usual=[0]))
def test_any_span_of_any_store(seed: int, tmp_path: Path) -> None:
    source = source_of(tmp_path, seed)
    assert sum(compare(source, tmp_path / str(one), Random(100 * seed + one)) for one in range(4))


def test_the_middle_of_a_table_lies_between_partitions(source: Source, tmp_path: Path) -> None:
    """Broken, two loaders share a partition, or one has all the work."""
    target, moment_us = Target(str(tmp_path)), list(source.held)[-1]
    with BackupReader(target, whole(source, target)) as reader:
        for table in TABLES:
            middle, keys = reader.middle(table, [(b"", None)], 0), TableKeys(table)
            whole_keys = [keys.incarnation + key for key, _ in source.records(table, b"", None, moment_us)]
            assert not any(key[4 : keys.position_end(key)] < middle <= key[4:] for key in whole_keys)
            assert 0.1 < len(source.records(table, b"", middle, moment_us)) / len(whole_keys) < 0.9
            assert reader.middle(table, [(b"", None)], 1 << 20) is None


def test_a_remote_target_needs_little_disk(source: Source, remote: Target, tmp_path: Path) -> None:
    """Broken, a restore fills the node's disk with the backup, or leaves it there."""
    backup, found, sizes = whole(source, remote), [], []
    with BackupReader(remote, backup, tmp_path) as reader:
        for table in TABLES:
            for chunk in reader.chunks(KEYSPACE, table, [(b"", None)]):
                found += [(table.incarnation.to_bytes(4, "big") + key, record) for key, record in chunk]
                wait(reader._objects._coming.values())
                sizes.append(sum(path.stat().st_size for path in tmp_path.glob("*/*") if path.is_file()))
    assert found == list(source.held.values())[-1]
    assert 0 < max(sizes) < 0.8 * backup.size
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("kind", ["data", "past", ""])
def test_a_flipped_bit_is_refused(source: Source, tmp_path: Path, kind: str) -> None:
    """With the object's name, and before any row that may depend on it."""
    target = Target(str(tmp_path))
    backup = whole(source, target, has_leaders=True)
    files = [file for file in backup.objects.values() if file.family == kind and file.size]
    damaged = max(files, key=lambda file: file.name)
    content = bytearray(target.get(damaged.object))
    content[len(content) // 2] ^= 4
    (tmp_path / damaged.object).write_bytes(content)
    with BackupReader(target, backup) as reader, pytest.raises(StoreDamaged, match=damaged.object):
        next(scan(reader, KEYSPACE, KEY_VALUE))


def test_a_former_keyspace_is_rebuilt_once_for_all_its_tables(
    source: Source, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    rebuilding = Mock(side_effect=lambda view, name, at_us: view.schema.keyspaces[name])
    monkeypatch.setattr(reading, "keyspace_at", rebuilding)
    target = Target(str(tmp_path))
    with BackupReader(target, whole(source, target, has_leaders=True)) as reader:
        for table in TABLES:
            assert reader.table(KEYSPACE, f"t{table.incarnation}", START_US).incarnation == table.incarnation
    assert rebuilding.call_count == 1


def test_what_is_absent_is_never_no_rows(source: Source, tmp_path: Path) -> None:
    target = Target(str(tmp_path))
    since_us = list(source.held)[2]
    view = view_of(TABLES, has_leaders=True)
    spans = [Span(KEYSPACE, b"", b"\x20", since_us)]
    backup = backup_of(target, view, source.moment_us, [(source.folder, spans)])
    with BackupReader(target, backup) as reader:
        for end, at_us in ((None, 0), (b"\x20", since_us - 1), (b"\x20", source.moment_us + 1)):
            with pytest.raises(InvalidRequest, match=r"ks\.t"):
                next(scan(reader, KEYSPACE, PLAIN, b"", end, at_us))
    (copy,) = backup.cut.copies
    claiming = msgspec.structs.replace(copy, spans=(Span(KEYSPACE),))
    cut = msgspec.structs.replace(backup.cut, copies=(claiming,))
    reader = BackupReader(target, msgspec.structs.replace(backup, cut=cut))
    with reader, pytest.raises(StoreDamaged, match="lacks its file"):
        [list(scan(reader, KEYSPACE, table)) for table in TABLES]
    shutil.rmtree(tmp_path / "objects")
    with BackupReader(target, backup) as reader, pytest.raises(StoreDamaged, match="lacks objects/"):
        list(scan(reader, KEYSPACE, PLAIN, b"", b"\x20"))


def test_files_are_left_out_wherever_the_manifest_ends(source: Source, tmp_path: Path) -> None:
    """Broken, a backup can't be opened if the engine's list of files ends close to the end of a block."""
    files = describe(source.folder)
    without = [file for file in files if file.family == "past"]
    paths = {file.name: source.folder / file.name for file in files if file not in without}
    (name,) = [name for name in paths if name.startswith("MANIFEST")]
    content = paths[name].read_bytes()
    for room in (0, 3, 7, 12):
        # The engine skips a record whose tag has bit 13; its length follows.
        size = -(len(content) + room + stores.HEADER.size + 6) % stores.BLOCK_BYTES
        record = (
            b"\xff\x7f" + bytes([size & 127 | 128, size >> 7 & 127 | 128, size >> 14 | 128, 0]) + bytes(size)
        )
        head = stores.HEADER.pack(stores.checksum(b"\x01" + record), len(record), 1)
        paths[name] = tmp_path / name
        paths[name].write_bytes(content + head + record)
        with stores.ReadOnlyStore(paths, "it", without=without) as store:
            assert not list(store.scan(PAST, b"", b"\xff"))
            assert list(store.scan(DATA, b"", b"\xff")) == list(source.held.values())[-1]


def test_copies_of_the_ring_are_merged_where_they_overlap(tmp_path: Path) -> None:
    """Each copy has stale rows beyond its spans, too."""
    keys, view = TableKeys(KEY_VALUE), view_of(TABLES, has_leaders=False)
    positions = sorted(keys.position([b"%d" % number]) for number in range(30))
    bounds = [(b"", positions[20]), (positions[10], None)]
    copies = []
    for node, span in enumerate(bounds):
        with closing(open_store(tmp_path / f"store{node}")) as store:
            rows = Rows(store).register(KEY_VALUE)
            for at, position in enumerate(positions):
                builder = MutationBuilder(keys, position, 1 + (at + node) % 2, START_S)
                builder.row([]).cell(KEY_VALUE.columns["v"], b"%d" % node)
                rows.apply(builder.build(), START_S)
        # The engine lists its families in another way when it opens a store again.
        with closing(open_store(tmp_path / f"store{node}")) as store:
            store.checkpoint(tmp_path / f"copy{node}")
        copies.append((tmp_path / f"copy{node}", [Span(KEYSPACE, *span)]))
    target = Target(str(tmp_path / "target"))
    with BackupReader(target, backup_of(target, view, START_US, copies)) as reader:
        writers = b"".join(record[-1:] for _, record in scan(reader, KEYSPACE, KEY_VALUE))
    assert writers == b"0" * 10 + b"10" * 5 + b"1" * 10
