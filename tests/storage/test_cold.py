"""Keys that aren't in memory. Broken, a read gives what was overwritten or never there, or waits for ever."""

from __future__ import annotations

import itertools
import random
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.durability.folders import HandScheduler, data_files, sync
from tests.storage.tables import PLAIN

from ourodb.base import limits
from ourodb.base.ports import LATER, Later
from ourodb.cql.types.native import INT
from ourodb.errors import StoreDamaged
from ourodb.storage.engine.families import DATA
from ourodb.storage.engine.rocks import RocksStore
from ourodb.storage.records.mutation import Mutation, MutationBuilder
from ourodb.storage.rows import Rows

CACHE_BYTES = 64 << 10
KEYS = [b"key-%03d" % number for number in range(200)]
NOW = 1_700_000_000


class ColdStore:
    """A store on disk that was just opened, with hardly any cache."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.scheduler = HandScheduler()
        self.open()

    def open(self) -> None:
        self.store = RocksStore(self.path, self.scheduler, cache_bytes=CACHE_BYTES)
        self.store.reads.always_cold = True
        self.store.check_disk(1 << 40, 1 << 40)

    def put(self, values: dict[bytes, bytes]) -> None:
        self.store.apply([(DATA, key, value) for key, value in values.items()])
        sync(self.store)

    def write_out(self) -> None:
        """Into data files: no longer in memory."""
        self.store._columns[DATA].flush()

    def restart(self) -> None:
        self.store.close()
        self.open()

    def fetch(self, key: bytes) -> bytes | None | Exception:
        heard: list[bytes | None | Exception] = []
        self.store.fetch(DATA, key, heard.append)
        self.scheduler.run_until(lambda: bool(heard))
        return heard[0]


@pytest.fixture
def cold(tmp_path: Path) -> Iterator[ColdStore]:
    store = ColdStore(tmp_path / "store")
    yield store
    store.store.close()


def test_a_value_that_no_cache_holds_is_there_once_it_was_fetched(cold: ColdStore) -> None:
    large = random.Random(1).randbytes(3 << 20)
    cold.put({b"large": large, b"small": b"value"})
    cold.restart()
    assert cold.store.get(DATA, b"large") is LATER
    assert cold.fetch(b"large") == large
    assert cold.store.get(DATA, b"large") == large
    assert cold.store.reads.laters == 1


def test_many_keys_are_there_once_all_were_fetched(cold: ColdStore) -> None:
    """More than fit into the cache."""
    draw = random.Random(2)
    values = {key: draw.randbytes(9_000) for key in KEYS}
    cold.put(values)
    cold.restart()
    for key in KEYS:
        assert cold.fetch(key) == values[key]
    assert {key: cold.store.get(DATA, key) for key in KEYS} == values


@pytest.mark.slow
def test_a_key_has_its_value_or_comes_later(cold: ColdStore) -> None:
    """Over restarts with data files, indexes and filters in every state between memory and disk."""
    draw = random.Random(8)
    values: dict[bytes, bytes] = {}
    answered = later = 0
    for _ in range(20):
        for key in draw.sample(KEYS, len(KEYS)):
            found = cold.store.get(DATA, key)
            if found is not LATER:
                answered += 1
                assert found == values.get(key)
                continue
            later += 1
            if later % 10 == 0:
                assert cold.fetch(key) == values.get(key)
        changed = {key: draw.randbytes(draw.choice([1, 100, 3_000])) for key in draw.sample(KEYS, 30)}
        values.update(changed)
        cold.put(changed)
        if draw.random() < 0.5:
            cold.write_out()
        if draw.random() < 0.7:
            cold.restart()
    assert answered
    assert later


def test_what_is_kept_is_bounded(cold: ColdStore) -> None:
    draw = random.Random(3)
    value = draw.randbytes(1 << 20)
    count = limits.FETCHED_BYTES_MAX // len(value) + 3
    cold.put({KEYS[number]: value for number in range(count)})
    cold.restart()
    for key in KEYS[:count]:
        cold.fetch(key)
    assert KEYS[count - 1] in cold.store._cache.records
    assert KEYS[0] not in cold.store._cache.records
    assert cold.store.get(DATA, KEYS[0]) == value


def test_fetches_end_in_their_order_and_damage_fails_only_its_own(cold: ColdStore) -> None:
    draw = random.Random(9)
    values = {key: draw.randbytes(9_000) for key in KEYS}
    cold.put(values)
    cold.store.close()
    file = data_files(cold.path)[0]
    content = file.read_bytes()
    damaged = KEYS[150]
    file.write_bytes(content.replace(values[damaged][100:200], bytes(100)))
    cold.open()
    heard: list[bytes | None | Exception] = []
    for key in KEYS:
        cold.store.fetch(DATA, key, heard.append)
    cold.scheduler.run_until(lambda: len(heard) == len(KEYS))
    assert isinstance(heard.pop(KEYS.index(damaged)), StoreDamaged)
    assert heard == [values[key] for key in KEYS if key != damaged]
    assert cold.store.damaged == 1


def test_a_large_store_reads_directly_until_that_is_slow_and_tries_again_later(cold: ColdStore) -> None:
    draw = random.Random(10)
    values = {key: draw.randbytes(9_000) for key in KEYS}
    cold.put(values)
    cold.restart()
    store = cold.store
    store.reads.always_cold = False

    def slow_get(key: bytes) -> bytes:
        time.sleep(2 * limits.DIRECT_CREDIT_NS_MAX / 1e9)
        return values[key]

    store.reads._gets[DATA] = slow_get
    for key in KEYS[:2]:
        assert store.get(DATA, key) == values[key]
        assert all(store.get(DATA, KEYS[-1]) is LATER for _ in range(limits.WARY_GETS))


@pytest.mark.parametrize(
    ("warm_bytes", "took_ns", "is_cold"),
    [(0, 1_000_000_000, True), (0, limits.DIRECT_GET_NS, False), (1 << 30, 1_000_000_000, False)],
    ids=["slow", "quick", "small"],
)
def test_a_slow_batch_turns_a_store_that_would_fit_into_memory_to_its_readers(
    cold: ColdStore, monkeypatch: pytest.MonkeyPatch, warm_bytes: int, took_ns: int, is_cold: bool
) -> None:
    values = {key: random.Random(key).randbytes(4_000) for key in KEYS}
    cold.put(values)
    cold.restart()
    store, first, others = cold.store, KEYS[:50], KEYS[100:]
    store.reads.always_cold = False
    store.check_disk(1 << 40, 1 << 40)
    monkeypatch.setattr(limits, "WARM_FILES_BYTES_MAX", warm_bytes)
    monkeypatch.setattr(time, "perf_counter_ns", itertools.count(0, took_ns).__next__)
    assert store.get_all(DATA, first, limits.ANY_BYTES) == [values[key] for key in first]
    store.check_disk(1 << 40, 1 << 40)
    assert (LATER in store.get_all(DATA, others, limits.ANY_BYTES)) == is_cold
    monkeypatch.setattr(time, "perf_counter_ns", lambda: 100 * limits.COLD_NS)
    store.check_disk(1 << 40, 1 << 40)
    assert store.get_all(DATA, others, limits.ANY_BYTES) == [values[key] for key in others]


def test_large_pieces_are_read_in_batches_and_after_a_slow_one_are_read_ahead(
    cold: ColdStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    def read(keys: list[bytes], took_ns: int) -> int:
        """Return how often the piece has had to wait."""
        monkeypatch.setattr(time, "perf_counter_ns", itertools.count(0, took_ns).__next__)
        records: list[bytes | None] = []
        waits = 0
        while not store.get_for_piece(keys, records):
            cold.fetch(keys[-1])
            records, waits = [], waits + 1
            # What the threads have read is outdated by now.
            values[keys[0]] = b"%d" % took_ns
            cold.put({keys[0]: values[keys[0]]})
        assert records == [values.get(key) for key in keys]
        return waits

    values = {key: key for key in KEYS[::2]}
    cold.put(values)
    cold.restart()
    store, slow_ns, quick_ns = cold.store, 1_000_000_000, limits.DIRECT_GET_NS
    store.reads.always_cold = False
    monkeypatch.setattr(limits, "WARM_FILES_BYTES_MAX", 0)
    assert store.reads.may_be_cold
    assert read(KEYS, quick_ns) == 0
    assert [read(KEYS[at:], slow_ns) for at in (1, 2, 2)] == [1, 1, 0]
    assert [read(KEYS[at:], quick_ns) for at in (3, 4)] == [1, 0]
    assert store.reads.laters == 0


@pytest.mark.parametrize("reverse", [False, True])
def test_slow_seeks_hold_up_the_store_until_the_pass_ends(
    cold: ColdStore, monkeypatch: pytest.MonkeyPatch, reverse: bool
) -> None:
    store = cold.store
    cold.put({b"key": b"value"})
    for scan in (store.scan, store.frozen().scan):
        for took_ns, is_held_up in ((limits.DIRECT_GET_NS, False), (limits.SEEKS_NS_MAX // 50, True)):
            monkeypatch.setattr(time, "perf_counter_ns", itertools.count(0, took_ns).__next__)
            assert not store.is_held_up
            for _ in range(300):
                assert list(scan(DATA, b"a", b"z", reverse=reverse)) == [(b"key", b"value")]
            assert store.is_held_up == is_held_up
            store.settle()


def test_a_missing_key_is_missing(cold: ColdStore) -> None:
    cold.put(dict.fromkeys(KEYS[::2], b"value"))
    cold.restart()
    for key in KEYS[1::2]:
        if isinstance(cold.store.get(DATA, key), Later):
            assert cold.fetch(key) is None
        assert cold.store.get(DATA, key) is None


def overwrite(cold: ColdStore, how: str, new: bytes) -> bytes | None:
    """Returns what the key has now."""
    expected = new if how in ("put", "batch") else None
    if how == "delete range":
        cold.store.delete_range(DATA, b"a", b"z")
    elif how == "batch":
        batch = cold.store.batch()
        batch.add([(DATA, b"key", expected)])
        batch.write()
    else:
        cold.store.apply([(DATA, b"key", expected)])
    return expected


@pytest.mark.parametrize("settled", [False, True])
@pytest.mark.parametrize("how", ["put", "batch", "delete", "delete range"])
def test_a_write_overtakes_what_is_being_fetched(cold: ColdStore, how: str, settled: bool) -> None:
    """The reader thread has the old value, and it isn't delivered yet."""
    old, new = random.Random(4).randbytes(3 << 20), random.Random(5).randbytes(3 << 20)
    cold.put({b"key": old})
    cold.restart()
    heard: list[bytes | None | Exception] = []
    for count in (1, 2):
        cold.store.fetch(DATA, b"key", heard.append)
        cold.scheduler.wait_for_handed(count)
    expected = overwrite(cold, how, new)
    if settled:
        sync(cold.store)
        cold.write_out()
    cold.scheduler.run_until(lambda: len(heard) == 2)
    found = cold.store.get(DATA, b"key")
    if found is LATER:
        assert cold.fetch(b"key") == expected
        found = cold.store.get(DATA, b"key")
    assert found == expected


@pytest.mark.parametrize("how", ["put", "batch", "delete", "delete range"])
def test_a_write_overtakes_what_was_fetched(cold: ColdStore, how: str) -> None:
    old, new = random.Random(6).randbytes(3 << 20), random.Random(7).randbytes(3 << 20)
    cold.put({b"key": old})
    cold.restart()
    assert cold.fetch(b"key") == old
    expected = overwrite(cold, how, new)
    sync(cold.store)
    cold.write_out()
    found = cold.store.get(DATA, b"key")
    if found is LATER:
        assert cold.fetch(b"key") == expected
        found = cold.store.get(DATA, b"key")
    assert found == expected


def test_a_batch_of_cold_rows_waits_a_few_times_only(cold: ColdStore) -> None:
    """Once for each row would read the batch anew for each."""
    rows = Rows(cold.store).register(PLAIN)

    def mutation(number: int, timestamp: int, name: str) -> Mutation:
        builder = MutationBuilder(rows.keys, rows.keys.position([INT.encode(number)]), timestamp, NOW)
        row = builder.row([INT.encode(number)])
        row.cell(PLAIN.columns[name], INT.encode(number))
        built = builder.build()
        assert built is not None
        return built

    count = 5 * limits.FETCHES_AT_ONCE_MAX
    for number in range(count):
        assert rows.apply(mutation(number, 10, "v"), NOW) is None
    cold.restart()
    everything = Rows(cold.store)
    rows = everything.register(PLAIN)
    batch = [mutation(number, 20, "w") for number in range(count)]
    waits = 0
    while (wait := everything.apply_many(batch, NOW)) is not None:
        cold.fetch(wait.key)
        waits += 1
    assert 1 <= waits <= 2 * count // limits.FETCHES_AT_ONCE_MAX
    for number in range(count):
        at, key = rows.keys.position([INT.encode(number)]), rows.keys.clustering([INT.encode(number)])
        row = rows.get_row(at, key, NOW)
        assert row is not None
        assert set(row.cells) == {1, 2}  # type: ignore[union-attr]
