"""Merges of ranges beside parallel transactions, backups, restores and spans, and on full disks.

If this fails, a merge tears or repeats a transaction, leaves its locks behind, or needs free space.
"""

from __future__ import annotations

from itertools import combinations

import pytest
from tests.backup.restores import Backup, Loader
from tests.replication.ranges.placement.neighbours import FAR, LEFT, RIGHT, Neighbours
from tests.replication.ranges.placement.test_locations import IN_1, IN_2, Distant

from ourodb.backup.load.requests import begin
from ourodb.base import limits
from ourodb.base.ports import DiskRoom
from ourodb.cluster.metadata.commands import BeginBackup, EndBackup
from ourodb.errors import InvalidRequest
from ourodb.server.admin import bodies
from ourodb.server.admin.ranges import merge

pytestmark = pytest.mark.slow

KEYS = (LEFT, RIGHT, FAR)


@pytest.mark.parametrize("delay_ms", range(0, 120, 20))
def test_parallel_transactions_commit_once_across_a_merge(
    delay_ms: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "CHAIN_RANGES_MAX", 1)
    ring = Neighbours()
    for one, other in combinations(range(3), 2):
        ring.world.network.set_link(one, other, 30)
    updates = " ".join(f"UPDATE ks.t SET v = v + 1 WHERE k = {key};" for key in KEYS)
    asked = [ring.ask(index, f"BEGIN TRANSACTION {updates} COMMIT TRANSACTION") for index in range(3)]
    ring.run_for(delay_ms / 1000)
    ring.merge()
    assert [ring.reply(each).error for each in asked] == [None] * 3
    ring.run_for(3)
    assert not any(ring.replica(index, key).locks for index in range(3) for key in KEYS)
    ring.check_copies({key: key + 3 for key in KEYS})


@pytest.mark.parametrize("space", [DiskRoom.LOW, DiskRoom.CRITICAL])
def test_ranges_merge_on_full_disks(space: DiskRoom) -> None:
    ring = Neighbours()
    for machine in ring.machines:
        machine.disk.conditions.space = space
    ring.run_for(2)
    ring.merge()
    assert all(ring.replica(index, RIGHT).can_give for index in range(3))
    ring.check_copies({key: key for key in KEYS})


def test_a_backup_cancels_a_merge_and_refuses_the_next() -> None:
    ring = Neighbours()
    told, now_us = ring.begin_merge(), ring.node(0).ports.clock.wall_us()
    assert ring.world.run_until(lambda: bool(ring.range_of(RIGHT).sealed), 5)
    ring.submit(BeginBackup("/backups", now_us, ring.id(0)))
    ring.until(lambda: bool(told))
    assert "during a backup" in str(told[0])
    assert not ring.range_of(RIGHT).sealed
    with pytest.raises(InvalidRequest, match="during a backup"):
        ring.merge()
    ring.submit(EndBackup(ring.node(0).view.backups.run.id, now_us, "name", now_us))
    ring.merge()


def test_ranges_merge_only_after_a_restore() -> None:
    ring = Neighbours(1, 1)
    node = ring.node(0)
    backup = Backup(node, "ks", "first")
    ring.write(0, RIGHT, 5)
    Loader(node, {"first": backup})
    begin(node, backup.request("t"), lambda _: None)
    assert ring.world.run_until(lambda: node.view.restores.run is not None, 5)
    with pytest.raises(InvalidRequest, match="during a restore"):
        ring.merge()
    ring.until(lambda: node.view.restores.run is None)
    ring.merge()
    ring.check_copies({key: key for key in KEYS})


def test_the_borders_of_a_span_stay() -> None:
    ring = Distant(4, 2, IN_1, IN_2, round_trip_ms=2)
    *_, before, inside, after = sorted(ring.node(0).view.ranges.values(), key=lambda one: one.start)
    for one in inside, after:
        with pytest.raises(InvalidRequest, match="a span of keyspace ks begins or ends"):
            ring.node(0).range_store.auto_merge.merge(one.id, lambda _: None)
    if not ring.answer(merge, bodies.Merge(range=before.id))["is_merged"]:
        assert ring.world.run_until(lambda: not ring.node(0).view.ranges[before.id].target_replicas, 30)
        assert ring.answer(merge, bodies.Merge(range=before.id))["is_merged"]
    ring.obeys(IN_1, IN_2)
