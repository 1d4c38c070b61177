"""The steps that migrate a store.

If these fail, an earlier release opens a store that this one has written to, a hold breaks its promise of a rollback,
or a node that is killed during its first start trusts what it must not.
"""

from __future__ import annotations

import asyncio

import msgspec
import pytest
from tests.cluster.test_identity import Draws
from tests.durability.folders import HandScheduler

from ourodb.cluster.identity import KEY, load_identity
from ourodb.config import Config
from ourodb.errors import ConfigurationProblem
from ourodb.node.migrations.steps import Stage, Stored, check_hold, migrate
from ourodb.server.daemon import Daemon
from ourodb.storage.engine.families import CHANGE_INDEX, FORMAT_KEY, METADATA, TABLE_USE
from ourodb.storage.engine.memory import MemoryStore
from ourodb.storage.engine.rocks import RocksStore

MARK, NOTE = TABLE_USE + bytes(4), CHANGE_INDEX + bytes(4)
OF_RELEASE_1 = [
    (METADATA, FORMAT_KEY, b"1"),
    (
        METADATA,
        KEY,
        msgspec.msgpack.encode(
            {"host_id": bytes(16), "tokens": [], "counter_incarnation": 1, "paging_key": b""}
        ),
    ),
    (METADATA, MARK, b"\x01 and the rest"),
    (METADATA, NOTE, b"a note"),
]


class Killed(Exception):
    pass


class Mortal(MemoryStore):
    """Notes its writes and syncs, and takes only so many writes."""

    def __init__(self, writes):
        super().__init__()
        super().apply(writes)
        self.events = []
        self.writes_left = None

    def apply(self, writes):
        if self.writes_left == 0:
            raise Killed
        self.writes_left = self.writes_left and self.writes_left - 1
        writes = list(writes)
        self.events.append(writes)
        super().apply(writes)

    def sync_now(self):
        self.events.append("sync")


def start(store):
    migrate(Stage.OPENED, Stored(store))
    load_identity(store, Draws(), 100)


@pytest.mark.parametrize("found", [b"1", b"2", b"3", b"4", b"5"])
def test_the_format_is_on_disk_before_any_other_write(found):
    store = Mortal([*OF_RELEASE_1, (METADATA, FORMAT_KEY, found)])
    start(store)
    assert store.events[:2] == [[(METADATA, FORMAT_KEY, b"6")], "sync"]


@pytest.mark.parametrize("writes", range(4))
def test_a_start_after_a_kill_at_any_write_finishes_the_steps(writes):
    store = Mortal(OF_RELEASE_1)
    store.writes_left = writes
    with pytest.raises(Killed):
        start(store)
    store.writes_left = None
    start(store)
    assert [store.get(METADATA, key) for key in (FORMAT_KEY, MARK, NOTE)] == [b"6", b"\x01", b""]


def test_marks_of_tables_are_voided_only_once_an_older_release_has_run():
    """It has written rows that the marks don't tell of, and a write that doesn't read would replace them."""
    store = Mortal(OF_RELEASE_1)
    start(store)
    store.apply(OF_RELEASE_1[2:])
    start(store)
    assert [store.get(METADATA, key) for key in (MARK, NOTE)] == [b"\x01 and the rest", b"a note"]
    store.apply(OF_RELEASE_1[1:2])
    start(store)
    assert [store.get(METADATA, key) for key in (MARK, NOTE)] == [b"\x01", b""]


@pytest.mark.parametrize("found", [None, b"6"])
def test_a_hold_accepts_what_needs_no_migration(found):
    assert check_hold(found) is None


@pytest.mark.slow
def test_a_new_store_needs_no_migration(tmp_path):
    store = RocksStore(tmp_path, HandScheduler())
    assert store.get(METADATA, FORMAT_KEY) == b"6"
    store.close()


@pytest.mark.slow
def test_a_hold_refuses_an_older_store_and_changes_no_file(tmp_path):
    store = RocksStore(tmp_path, HandScheduler())
    store.apply([(METADATA, FORMAT_KEY, b"5")])
    store.close()

    def files():
        return {path: path.read_bytes() for path in tmp_path.rglob("*") if path.is_file()}

    async def serve():
        config = Config(data=str(tmp_path), listen="127.0.0.1", cql_port=0, admin_port=0, upgrade="hold")
        Daemon(config, asyncio.get_running_loop())

    before = files()
    with pytest.raises(
        ConfigurationProblem, match=r"can't be rolled back.*copy of the stopped.*without the hold"
    ):
        asyncio.run(serve())
    assert files() == before
