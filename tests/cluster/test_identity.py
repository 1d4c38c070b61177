"""Who a node is, from one start to the next.

If this fails, increments that were acknowledged vanish when a node is restored from a snapshot.
"""

from __future__ import annotations

from pathlib import Path

import pytest
from tests.sim.talkers import talkers
from tests.storage.stores import store_of

from ourodb.cluster.identity import load_identity, mark_clean_stop, renew_counter_incarnation
from ourodb.storage.engine.families import METADATA
from ourodb.storage.engine.memory import MemoryStore
from ourodb.storage.engine.rocks import RocksStore
from ourodb.storage.engine.synced import read_synced
from ourodb.storage.records.counter import increment, merge_shards, total


class Draws:
    """Random bytes that aren't."""

    def bytes(self, count: int) -> bytes:
        return bytes(range(count))

    def below(self, bound: int) -> int:
        return bound // 2


def copy_of(store: MemoryStore) -> MemoryStore:
    return store_of(METADATA, store.scan(METADATA, b"", b"\xff" * 40))


@pytest.mark.parametrize("renews", [False, True])
def test_who_was_restored_counts_in_a_shard_of_its_own(renews: bool) -> None:
    """The snapshot doesn't know which incarnations its node had after it."""
    store = MemoryStore()
    host = load_identity(store, Draws(), 100).host_id.bytes
    snapshot = copy_of(store)
    later = load_identity(store, Draws(), 200).counter_incarnation
    if renews:
        later = renew_counter_incarnation(store, 250)
    elsewhere = increment(None, host, later, 1_000, 100)
    restored = load_identity(snapshot, Draws(), 300).counter_incarnation
    if renews:
        restored = renew_counter_incarnation(snapshot, 300)
    here = increment(None, host, restored, 2_000, 1)
    assert int.from_bytes(total(merge_shards(elsewhere, here)), "big") == 101


def test_an_incarnation_lasts_from_one_orderly_stop_to_the_next_start_and_never_comes_again() -> None:
    store = MemoryStore()
    load_identity(store, Draws(), 100)
    second = load_identity(store, Draws(), 200)
    mark_clean_stop(store)
    third = load_identity(store, Draws(), 300)
    assert third.counter_incarnation == second.counter_incarnation
    # The clock has gone back.
    assert load_identity(store, Draws(), 50).counter_incarnation > third.counter_incarnation


def test_a_power_loss_just_after_a_start_does_not_bring_back_the_clean_stop() -> None:
    """The run may have counted in its incarnation, so the next one needs another."""
    for seed in range(8):
        world, _ = talkers(seed, 1)
        machine = world.machines[0]
        assert machine.process is not None
        store = machine.process.store
        first = load_identity(store, Draws(), 100)
        mark_clean_stop(store)
        store.close()
        load_identity(store, Draws(), 200)
        machine.lose_power()
        after = load_identity(machine.disk.content, Draws(), 300)
        assert after.counter_incarnation > first.counter_incarnation


def test_a_start_syncs_the_log_of_the_engine(tmp_path: Path) -> None:
    store = RocksStore(tmp_path, None)  # type: ignore[arg-type]
    try:
        load_identity(store, Draws(), 100)
        assert read_synced(tmp_path).sequence > 0
    finally:
        store.close()
