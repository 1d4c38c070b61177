"""Restored rows that travel as data files: what the engine takes and refuses, kills, and real nodes."""

from __future__ import annotations

import subprocess
import time
from contextlib import closing, suppress
from functools import partial
from itertools import count
from pathlib import Path
from random import Random
from typing import Any

import msgspec
import pytest
from tests.backup.by_hand import ports_of
from tests.backup.commands import answer, back_up, home, ouro_here
from tests.backup.everything import run
from tests.durability.folders import open_store
from tests.harness import fork
from tests.harness.keyspaces import keyspace_cql
from tests.harness.mutations import START_S, TABLES, Changes, Copy
from tests.harness.remains import files_with
from tests.storage.tables import PLAIN

from ourodb.backup.contents.files import run_of
from ourodb.backup.contents.merging import chunks_of
from ourodb.backup.contents.reader import BackupReader
from ourodb.backup.load import loader, supervisor
from ourodb.backup.load.piece_builder import pieces
from ourodb.backup.load.piece_files import FileWriter, append, parts_of
from ourodb.backup.load.pieces import Piece, decode_piece, encode_piece, writing
from ourodb.base import limits
from ourodb.client.admin import AdminClient
from ourodb.errors import InvalidRequest, Overloaded
from ourodb.replication.ranges.replica.intents import INTENT_TABLES
from ourodb.storage.engine.families import DATA, EXPIRY, METADATA
from ourodb.storage.engine.rocks import RocksStore
from ourodb.storage.records.keys import TableKeys
from ourodb.testing.ring import Ring

RESERVED = 5000
ALL = [(b"", None)]
FILE_ROWS = 200


def key(incarnation: int, number: int) -> bytes:
    return incarnation.to_bytes(4, "big") + number.to_bytes(8, "big")


def file_of(folder: Path, numbers: range) -> Path:
    keys = [key(RESERVED, number) for number in numbers]
    writer = FileWriter(folder, keys)
    writer.add(keys, keys)
    writer.finish()
    return folder / writer.name


def stored(store: RocksStore, incarnation: int) -> list[bytes]:
    return [found for found, _ in store.scan(DATA, *run_of(incarnation, b"", None))]


def write(store: RocksStore, piece: Piece, folder: Path, is_wanted: Any = lambda: True) -> bool:
    steps = writing(
        ports_of(store, START_S), piece, is_wanted, ingest=partial(store.bulk.ingest, folder / piece.file)
    )
    try:
        while True:
            if callable(step := next(steps)):
                ended: list[None] = []
                step(partial(ended.append, None))
                store._scheduler.run_until(ended.__len__)
    except StopIteration as end:
        return end.value


@pytest.mark.slow
def test_files_leave_what_batches_leave(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Rows, the purge's index and the marks of all kinds of tables."""
    for name, bound in (("LOAD_BATCH_RECORDS", 3), ("LOAD_PIECE_BYTES", 200), ("PIECE_FILE_BYTES", 1_500)):
        monkeypatch.setattr(limits, name, bound)
    found, files = [], 0
    for new_file in (None, partial(FileWriter, tmp_path)):
        with closing(open_store(tmp_path / f"store-{len(found)}")) as store:
            for number, table in enumerate(TABLES.values()):
                source, changes = Copy(table), Changes(table, Random(1))
                for _ in range(25):
                    source.apply(changes.random(START_S))
                chunks = chunks_of(source.rows.store, run_of(table.incarnation, b"", None))
                for piece in pieces(chunks, table, RESERVED + number, ALL, new_file):
                    files += bool(piece.file)
                    assert write(store, decode_piece(encode_piece(piece)), tmp_path)
            found.append([list(store.scan(family, b"", b"\xff")) for family in (DATA, EXPIRY, METADATA)])
    assert files > len(TABLES)
    assert found[0] == found[1]


def test_the_engine_refuses_what_needs_a_sequence_number(tmp_path: Path) -> None:
    """Broken, the store doesn't open after a kill."""
    (tmp_path / "rubbish").write_bytes(bytes(100))
    with closing(open_store(tmp_path / "store")) as store:
        store.apply([(DATA, key(RESERVED, 25), b"")])
        store.settle()
        before = store._db.latest_sequence_number()
        taken = [store.bulk.ingest(file_of(tmp_path, range(at, at + 10))) for at in (0, 5, 20, 10)]
        assert taken == [True, False, False, True]
        assert not store.bulk.ingest(tmp_path / "rubbish")
        assert not store.bulk.ingest(tmp_path / "absent")
        assert (store._db.latest_sequence_number(), store.damaged) == (before, 0)
        assert stored(store, RESERVED) == [key(RESERVED, number) for number in (*range(20), 25)]


def test_a_file_stays_out_once_it_isnt_wanted(tmp_path: Path) -> None:
    """Broken, rows appear in a table that clients use already, behind the caches."""
    piece = Piece(RESERVED, ALL, ALL, [], False, b"\x00", 0, file_of(tmp_path, range(5)).name)
    with closing(open_store(tmp_path / "store")) as store:
        assert not write(store, piece, tmp_path, iter([True, False]).__next__)
        assert not stored(store, RESERVED)


def test_an_upload_has_no_holes_and_stays_in_its_folder(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "LOAD_PIECE_BYTES", 300)
    path, there = file_of(tmp_path, range(50)), tmp_path / "there"
    parts = list(parts_of(path))
    with pytest.raises(Overloaded):
        append(there, parts[1])
    for part in parts:
        append(there, part)
    assert (there / path.name).read_bytes() == path.read_bytes()
    for name in ("../a", "a\n", ""):
        with pytest.raises(InvalidRequest):
            append(there, msgspec.msgpack.encode([name, 0, b"rows"]))
    with pytest.raises(InvalidRequest):
        decode_piece(encode_piece(Piece(PLAIN.incarnation, ALL, ALL, [], False, b"\x00", 0, "../a")))


def load_until_killed(folder: Path) -> None:
    """Ingest files between the keys of two busy tables; print how many there are, and how many rows are synced."""
    store = open_store(folder / "store", memtable_bytes=256 << 10)
    files, rows = len(stored(store, RESERVED)) // FILE_ROWS, len(stored(store, 1))
    for step in count():
        while store.is_behind:
            time.sleep(0.001)
        with suppress(Overloaded):
            value = Random(step).randbytes(2_000)
            store.apply(
                [(DATA, key(table, rows + at), value) for table in (1, INTENT_TABLES) for at in range(10)]
            )
            store.sync_now()
            rows += 10
        if store.bulk.ingest(file_of(folder, range(files * FILE_ROWS, (files + 1) * FILE_ROWS))):
            files += 1
            print("taken", files, rows, flush=True)


@pytest.mark.slow
def test_a_store_opens_after_a_kill_among_ingests_writes_and_compactions(tmp_path: Path) -> None:
    code = f"from {__spec__.name} import *; load_until_killed(Path({str(tmp_path)!r}))"
    for wanted in (1, 15, 25):
        with subprocess.Popen([*fork.PYTHON, "-c", code], stdout=subprocess.PIPE, text=True) as child:
            try:
                lines = (line for line in child.stdout if line.startswith("taken"))
                files, rows = map(int, [next(lines) for _ in range(wanted)][-1].split()[1:])
            finally:
                child.kill()
        with closing(open_store(tmp_path / "store")) as store:
            found = stored(store, RESERVED)
            assert found == [key(RESERVED, number) for number in range(len(found))]
            assert len(found) % FILE_ROWS == 0
            assert len(found) >= files * FILE_ROWS
            assert len(stored(store, 1)) >= rows


class KilledError(Exception):
    pass


@pytest.mark.slow
@pytest.mark.parametrize("scheme", ["file://", ""])
def test_real_nodes_ingest(
    target: Ring, name: str, scheme: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The loaders on the operator's machine die within a partition, so the next ones have a file refused."""
    session, draw, refused = target.session, Random(1), []
    run(session, keyspace_cql(name, 3))
    run(session, f"CREATE TABLE {name}.rows (k int, c int, v blob, PRIMARY KEY (k, c))")
    rows = [(k, c, draw.randbytes(100_000)) for k in range(5) for c in range(17)]
    insert = session.prepare(f"INSERT INTO {name}.rows (k, c, v) VALUES (?, ?, ?) USING TTL 9000")
    for row in rows:
        session.execute(insert, row)
    back_up(target, f"{scheme}{tmp_path / 'target'}", name)
    run(session, f"DROP TABLE {name}.rows")

    def die(sent: int) -> None:
        raise KilledError

    def follow(self: supervisor._Loaders, nodes: list) -> None:
        monkeypatch.setattr(
            loader, "upload_client", partial(AdminClient, is_guarded=True, timeout_s=60, who=self._who)
        )
        for node in (node for node in nodes if node.admin and not node.is_done):
            with suppress(KilledError):
                loader.load_node(node.admin, tmp_path, die)
            loader.load_node(node.admin, tmp_path)

    only = loader._only
    monkeypatch.setattr(loader, "_only", lambda *arguments: refused.append(1) or only(*arguments))
    monkeypatch.setattr(limits, "PIECE_FILE_BYTES", 2_500_000)
    monkeypatch.setattr(supervisor._Loaders, "follow", follow)
    answer(
        ouro_here(
            "restore", f"{scheme}{tmp_path / 'target'}", "--table", f"{name}.rows", *home(target), "--json"
        )
    )
    assert sorted(map(tuple, run(session, f"SELECT k, c, v FROM {name}.rows"))) == rows
    assert bool(refused) == (not scheme)
    assert any(
        name.endswith(".sst") for node in target.nodes for name in files_with(node.data, b"SST Writer")
    )


@pytest.mark.slow
def test_two_loaders_share_a_table(
    target: Ring, name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Broken, a row at the middle is lost, or the second loader does nothing."""
    session, shares = target.session, []
    run(session, keyspace_cql(name, 3))
    run(session, f"CREATE TABLE {name}.rows (k int, c int, PRIMARY KEY (k, c))")
    rows = [(k, c) for k in range(20) for c in range(3)]
    for k, c in rows:
        run(session, f"INSERT INTO {name}.rows (k, c) VALUES ({k}, {c})")
    back_up(target, str(tmp_path / "target"), name)
    run(session, f"DROP TABLE {name}.rows")

    def follow(self: supervisor._Loaders, nodes: list) -> None:
        monkeypatch.setattr(
            loader, "upload_client", partial(AdminClient, is_guarded=True, timeout_s=60, who=self._who)
        )
        for node in (node for node in nodes if node.admin and not node.is_done):
            loader._load_halves(loader.Request(node.admin, data=str(target.folder)), tmp_path)

    def middle(self: BackupReader, table: Any, spans: Any, size_min: int) -> bytes:
        shares.append(spans)
        return TableKeys(table).position([(7).to_bytes(4, "big")])

    monkeypatch.setattr(BackupReader, "middle", middle)
    monkeypatch.setattr(supervisor._Loaders, "follow", follow)
    answer(ouro_here("restore", str(tmp_path / "target"), "--table", f"{name}.rows", *home(target), "--json"))
    assert shares
    assert sorted(map(tuple, run(session, f"SELECT k, c FROM {name}.rows"))) == rows
