"""The index of changes, as a feed asks a node for it. Broken, a follower misses a change and isn't told."""

from __future__ import annotations

from types import SimpleNamespace

import msgspec
import pytest
from tests.durability.folders import HandScheduler
from tests.harness.virtual_ring import Ring
from tests.storage.tables import PLAIN

from ourodb.base import limits
from ourodb.base.ports import value_of
from ourodb.cluster import identity
from ourodb.errors import StoreError
from ourodb.replication.change_messages import Changes, ChangesRead
from ourodb.sim.trace import Kind
from ourodb.sim.workloads.stage import bigint
from ourodb.storage.changes.entries import ALL_COPIED
from ourodb.storage.changes.names import (
    PARTITION_DELETED,
    RANGE_DELETED,
    ROW_CHANGED,
    STATIC_CHANGED,
    Cursor,
    expiry_bound,
)
from ourodb.storage.changes.table_index import ChangeIndex, Note
from ourodb.storage.engine.families import EXPIRY, METADATA
from ourodb.storage.engine.rocks import RocksStore
from ourodb.storage.purge.purge import purge
from ourodb.storage.records.mutation import Mutation, MutationBuilder
from ourodb.storage.records.record import UniformShape
from ourodb.storage.rows import Rows

COLUMNS = "(p int, c int, s int STATIC, v int, w int, tags set<int>, PRIMARY KEY (p, c))"


class Reader:
    """Reads the index of ``ks.t`` on the only node of a ring."""

    def __init__(self, options: str = "WITH cdc = true", columns: str = COLUMNS, keyspace: str = "") -> None:
        self.ring = Ring(1)
        replication = "{'class': 'SimpleStrategy', 'replication_factor': 1}"
        self.do(f"CREATE KEYSPACE ks WITH replication = {replication} {keyspace}")
        self.do(f"CREATE TABLE ks.t {columns} {options}")
        self.cursor = Cursor(0, 0, expiry_bound(0))

    @property
    def node(self):
        return self.ring.node(0)

    @property
    def rows(self):
        return self.node.rows.of(self.node.view.schema.table("ks", "t"))

    @property
    def index(self) -> ChangeIndex:
        return self.node.change_indexes.get(self.rows.table.incarnation)

    @property
    def now_s(self) -> int:
        return self.node.ports.clock.wall_us() // 1_000_000

    def do(self, *statements: str) -> None:
        for statement in statements:
            self.ring.done(0, statement)

    def inside(self, action) -> None:
        self.ring.machines[0].process.post(Kind.CALLED, lambda _: (action(), self.node.ports.arm()), None)
        self.ring.run_for(0.1)

    def ask(self, ahead_s: int = 0, most: int = 100) -> Changes:
        answers = []
        read = ChangesRead(self.rows.table.incarnation, self.cursor, self.now_s + ahead_s, most)
        self.inside(lambda: self.node.change_server.ask(self.node.peers.me, read, answers.append))
        (answer,) = answers
        self.cursor = answer.reached or self.cursor
        return answer

    def names(self, ahead_s: int = 0, most: int = 100) -> list[tuple]:
        """The next changes as (p, kind), with c for a row. There must be no gap."""
        answer, keys = self.ask(ahead_s, most), self.rows.keys
        assert answer.reached is not None
        assert not answer.has_gap
        return [
            (
                int.from_bytes(keys.partition_values(position)[0]),
                kind,
                *map(int.from_bytes, keys.canonical_clustering(start) if kind == ROW_CHANGED else ()),
            )
            for position, kind, start, _ in answer.changes
        ]

    def restart(self, meanwhile=lambda machine: None) -> None:
        self.ring.machines[0].lose_power()
        meanwhile(self.ring.machines[0])
        self.ring.start(0)

    def stored(self) -> list[bytes]:
        return [key for key, _ in self.node.ports.store.scan(EXPIRY, b"\xf0", b"\xff")]


@pytest.mark.parametrize("keyspace", ["", "AND consistency = 'global'"], ids=["ring", "leaders"])
def test_each_kind_of_write_is_named(keyspace):
    reader = Reader(keyspace=keyspace)
    reader.do(
        "INSERT INTO ks.t (p, c, v) VALUES (1, 1, 1)",
        "UPDATE ks.t SET tags = tags + {1, 2} WHERE p = 2 AND c = 2",
        "UPDATE ks.t SET s = 1 WHERE p = 3",
        "DELETE FROM ks.t WHERE p = 4 AND c = 4",
        "DELETE FROM ks.t WHERE p = 5 AND c > 5",
        "DELETE FROM ks.t WHERE p = 6",
        "INSERT INTO ks.t (p, c, v) VALUES (7, 7, 1) IF NOT EXISTS",
    )
    assert reader.names() == [
        (1, ROW_CHANGED, 1),
        (2, ROW_CHANGED, 2),
        (3, STATIC_CHANGED),
        (4, ROW_CHANGED, 4),
        (5, RANGE_DELETED),
        (6, PARTITION_DELETED),
        (7, ROW_CHANGED, 7),
    ]
    assert reader.names() == []


def test_a_write_that_changes_nothing_is_named_and_a_copy_is_not():
    reader = Reader()
    for _ in range(2):
        reader.do("INSERT INTO ks.t (p, c, v) VALUES (1, 1, 1) USING TIMESTAMP 5")
        assert reader.names() == [(1, ROW_CHANGED, 1)]

    def copy(p: int, timestamp: int, copied_us: int) -> None:
        keys = reader.rows.keys
        builder = MutationBuilder(keys, keys.position([p.to_bytes(4)]), timestamp, reader.now_s)
        builder.row(((1).to_bytes(4),)).marker(50)
        reader.inside(
            lambda: reader.node.rows.apply_many([builder.build()], reader.now_s, copied_us=copied_us)
        )

    copy(2, 10, ALL_COPIED)
    copy(3, 10, 10)
    copy(4, 11, 10)
    assert reader.names() == [(4, ROW_CHANGED, 1)]
    assert sorted(reader.names(ahead_s=50)) == [(p, ROW_CHANGED, 1) for p in (2, 3, 4)]


def test_increments_are_named_also_in_bundles():
    reader = Reader(columns="(p int PRIMARY KEY, n counter)")
    text = "UPDATE ks.t SET n = n + ? WHERE p = ?"
    for keys in ([9], range(5), range(5)):
        asked = [reader.ring.ask(0, text, values=[bigint(1), p.to_bytes(4)], is_prepared=True) for p in keys]
        assert not any(reader.ring.reply(promise).error for promise in asked)
        assert sorted(reader.names()) == [(p, ROW_CHANGED) for p in keys]


def test_each_expiry_is_named_once_it_is_asked_for():
    reader = Reader()
    reader.do(
        "UPDATE ks.t USING TTL 100 SET v = 1 WHERE p = 1 AND c = 1",
        "UPDATE ks.t USING TTL 200 SET w = 1 WHERE p = 1 AND c = 1",
        "UPDATE ks.t USING TTL 300 SET tags = tags + {1} WHERE p = 1 AND c = 1",
        "UPDATE ks.t USING TTL 400 SET s = 1 WHERE p = 1",
    )
    reader.ask()
    assert reader.names(ahead_s=90) == []
    assert [reader.names(ahead_s) for ahead_s in (100, 200, 300)] == [[(1, ROW_CHANGED, 1)]] * 3
    assert reader.names(ahead_s=400) == [(1, STATIC_CHANGED)]
    assert reader.names(ahead_s=500) == []


def test_a_renewed_ttl_leaves_one_expiry():
    reader = Reader()
    for ttl in range(100, 110):
        reader.do(f"INSERT INTO ks.t (p, c, v) VALUES (1, 1, 1) USING TTL {ttl}")
    assert sum(key[0] == 0xF1 for key in reader.stored()) == 1


def test_answers_come_in_pages_that_lose_nothing():
    reader = Reader()
    rows = " ".join(f"INSERT INTO ks.t (p, c) VALUES (1, {c}) USING TTL 50;" for c in range(7))
    reader.do(f"BEGIN UNLOGGED BATCH {rows} APPLY BATCH")
    for ahead_s in (0, 50):
        pages = [reader.ask(ahead_s, most=4) for _ in range(4)]
        assert len({change for page in pages for change in page.changes}) == 7
        assert (pages[0].has_more, pages[-1].has_more) == (True, False)


def test_cdc_that_is_switched_on_begins_with_a_gap_and_the_expiries_of_the_rows(monkeypatch):
    monkeypatch.setattr(limits, "STEP_UNITS", 2)
    reader = Reader(options="")
    reader.do(*[f"INSERT INTO ks.t (p, c) VALUES ({p}, 1) USING TTL 100" for p in range(5)])
    assert reader.ask().reached is None
    assert not reader.stored()
    for _ in range(2):
        reader.do("ALTER TABLE ks.t WITH cdc = true")
        reader.ring.run_for(0.1)
        assert reader.ask().has_gap
        assert sorted(reader.names(ahead_s=100)) == [(p, ROW_CHANGED, 1) for p in range(5)]
        reader.cursor = reader.cursor._replace(expiry=expiry_bound(0))
        reader.do("ALTER TABLE ks.t WITH cdc = false")
        assert reader.ask().reached is None
        assert not reader.stored()


def test_the_purge_names_the_rows_that_it_removes_under_a_deletion():
    reader = Reader()
    reader.do(*[f"INSERT INTO ks.t (p, c, tags) VALUES ({p}, {c}, {{1}})" for p in (1, 2) for c in (1, 2)])
    reader.do("DELETE FROM ks.t WHERE p = 1", "DELETE FROM ks.t WHERE p = 2 AND c > 1")
    reader.ask()
    reader.inside(lambda: list(purge(reader.node.rows, reader.now_s + 7200)))
    assert sorted(reader.names()) == [(1, ROW_CHANGED, 1), (1, ROW_CHANGED, 2), (2, ROW_CHANGED, 2)]


def test_a_cursor_outlasts_a_power_loss_and_a_clock_that_goes_back():
    reader = Reader()
    for p in range(3):
        reader.do(f"INSERT INTO ks.t (p, c) VALUES ({p}, 1)")
        assert reader.names() == [(p, ROW_CHANGED, 1)]
        reader.restart(lambda machine: machine.jump(-3_600_000_000))


def an_older_release_runs(machine) -> None:
    content = machine.disk.content
    stored = msgspec.msgpack.decode(value_of(content, METADATA, identity.KEY))
    del stored["keeps_marks"]
    content.apply([(METADATA, identity.KEY, msgspec.msgpack.encode(stored))])


def it_is_restored(machine) -> None:
    build = machine.build

    def restored(machine, ports):
        program = build(machine, ports)
        program.node.is_restored = True
        return program

    machine.build = restored


@pytest.mark.parametrize("meanwhile", [an_older_release_runs, it_is_restored])
def test_a_store_with_an_unknown_past_has_a_gap(meanwhile):
    reader = Reader()
    reader.do("INSERT INTO ks.t (p, c) VALUES (1, 1) USING TTL 500")
    reader.ask()
    reader.restart(meanwhile)
    reader.ring.run_for(0.1)
    assert reader.ask().has_gap
    assert reader.names(ahead_s=500) == [(1, ROW_CHANGED, 1)]


@pytest.mark.parametrize("statement", ["TRUNCATE ks.t", "DROP TABLE ks.t"])
def test_the_index_goes_with_its_rows(statement):
    reader = Reader()
    reader.do("INSERT INTO ks.t (p, c) VALUES (1, 1) USING TTL 500", statement)
    reader.ring.run_for(0.1)
    assert not reader.stored()


@pytest.mark.parametrize("ttl", [0, 5], ids=["write", "expiry"])
def test_old_entries_go_and_only_a_reader_that_lacks_them_has_a_gap(ttl):
    reader = Reader()
    reader.node.change_indexes._retention_s = 24
    reader.ask()
    sleeper = reader.cursor
    reader.do(f"INSERT INTO ks.t (p, c) VALUES (1, 1) USING TTL {ttl}")
    reader.ask()
    sleeper = reader.cursor if ttl else sleeper
    reader.ask(ahead_s=ttl)
    reader.ring.run_for(20)
    reader.do("INSERT INTO ks.t (p, c) VALUES (2, 1)")
    reader.ring.run_for(15)
    assert len(reader.stored()) == 1
    reader.restart()
    assert reader.names() == [(2, ROW_CHANGED, 1)]
    reader.cursor = sleeper
    assert reader.ask().has_gap


def test_the_largest_index_gives_way_when_the_disk_is_short(monkeypatch):
    monkeypatch.setattr(limits, "CDC_SHARE_BYTES_MIN", 0)
    reader = Reader()
    reader.do(f"CREATE TABLE ks.large {COLUMNS} WITH cdc = true", "INSERT INTO ks.t (p, c) VALUES (1, 1)")
    rows = " ".join(f"INSERT INTO ks.large (p, c) VALUES (1, {c});" for c in range(100))
    reader.do(f"BEGIN UNLOGGED BATCH {rows} APPLY BATCH")
    indexes = reader.node.change_indexes
    indexes.free_bytes = 10_000
    reader.ring.run_for(3)
    sizes = [index.size for _, index in indexes]
    assert 0 < sum(sizes) <= (10_000 + sum(sizes)) // 8
    assert 10 < len(reader.stored()) < 50
    assert indexes.dropped_early == 1
    assert reader.names() == [(1, ROW_CHANGED, 1)]


@pytest.mark.slow
def test_rocksdb_keeps_stamps_and_drops_entries(tmp_path):
    def opened(note: Note | None):
        store = RocksStore(tmp_path, HandScheduler())
        store.check_disk(1 << 40, 1 << 40)
        store.sync = lambda done: (store.sync_now(), done(None))
        rows = Rows(store).register(PLAIN)
        clock = SimpleNamespace(wall_us=lambda: 1 << 50)
        index = ChangeIndex(rows, clock, note or Note(1), is_new=note is None)
        rows.use.changes = index.entries
        return store, rows, index

    def write(numbers: range) -> list[bytes]:
        record = UniformShape([1]).record(1, b"\0\0\0\1x")
        positions = [b"%04d" % number for number in numbers]
        for position in positions:
            assert rows.apply(Mutation(PLAIN.incarnation, position, [(b"\x40a", record)]), 0) is None
        index.sync(lambda error: None)
        return positions

    store, rows, index = opened(None)
    write(range(10))
    _, cursor, _ = index.read(Cursor(0, 0, b""), index.entries.last, 0, 100)
    index.shorten_to(0)
    assert not list(store.scan(EXPIRY, b"\xf0", b"\xff"))
    store.close()
    store, rows, index = opened(index.note)
    positions = write(range(10, 20))
    store.close()
    store, rows, index = opened(index.note)
    changes, _, has_more = index.read(cursor, index.entries.last, 0, 100)
    store.close()
    assert ([change.position for change in changes], has_more) == (positions, False)
    assert not index.has_gap(cursor)


def test_an_index_that_could_not_begin_begins_later_with_a_gap(monkeypatch):
    reader = Reader(options="")
    store = reader.node.ports.store
    scan = store.scan

    def failing(scanned, *bounds, **options):
        if scanned == EXPIRY:
            raise StoreError("the disk can't be read")
        return scan(scanned, *bounds, **options)

    with monkeypatch.context() as patch:
        patch.setattr(store, "scan", failing)
        reader.do("ALTER TABLE ks.t WITH cdc = true")
    assert reader.index is None
    reader.do("INSERT INTO ks.t (p, c, v) VALUES (1, 1, 1)")
    assert reader.ring.world.run_until(lambda: reader.index is not None, 30)
    reader.ring.run_for(1)
    assert reader.ask().has_gap
    reader.do("INSERT INTO ks.t (p, c, v) VALUES (2, 2, 2)")
    assert reader.names() == [(2, ROW_CHANGED, 2)]
