"""What takes entries or whole tables from under a follower: the retention, the share of the disk, a restore.

If this fails, a follower keeps rows that the table has lost, or scans though it has missed nothing.
"""

from __future__ import annotations

import pytest
from tests.backup.restores import Backup, Loader
from tests.query.feed.follower import LEADERS, Follower, put, ring_with

from ourodb.backup.load.requests import begin
from ourodb.base import limits

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("cause", ["retention", "disk"])
def test_only_a_sleeper_scans_once_entries_are_dropped(cause: str, monkeypatch: pytest.MonkeyPatch) -> None:
    ring = ring_with(nodes=2, factor=2)
    put(ring, {1: 1, 2: 2})
    awake, sleeper = Follower(ring, 0), Follower(ring, 1)
    sleeper.catch_up()
    sleeper.close()
    ring.done(0, "DELETE FROM ks.t WHERE k = 1")
    put(ring, {3: 3})
    awake.catch_up()
    monkeypatch.setattr(limits, "CDC_SHARE_BYTES_MIN", 0)
    indexes = [ring.node(index).change_indexes for index in range(2)]
    for each in indexes:
        if cause == "retention":
            each._retention_s = 2
        else:
            each.free_bytes = 0
    awake.until(lambda: not any(index.size for each in indexes for _, index in each))
    sleeper.open(1)
    assert (sleeper.values(), sleeper.scans) == ({2: 2, 3: 3}, 2)
    assert (awake.values(), awake.scans) == ({2: 2, 3: 3}, 1)


@pytest.mark.parametrize(
    ("keyspace", "tables"),
    [
        ("", ["t"]),
        pytest.param("", [], marks=pytest.mark.slow),
        pytest.param(LEADERS, ["t"], marks=pytest.mark.slow),
        (LEADERS, []),
    ],
    ids=["ring-table", "ring-keyspace", "leaders-table", "leaders-keyspace"],
)
def test_a_restore_replaces_the_table_under_its_followers(keyspace: str, tables: list[str]) -> None:
    """The restored rows were never written to their table, and one of them expires."""
    ring = ring_with(keyspace=keyspace)
    put(ring, {1: 1, 2: 2})
    ring.done(0, "INSERT INTO ks.t (k, v) VALUES (3, 3) USING TTL 10")
    awake, sleeper = Follower(ring, 1), Follower(ring, 2)
    ring.run_for(0.3)
    node = ring.node(0)
    backup = Backup(node, "ks", "one")
    ring.done(0, "DELETE FROM ks.t WHERE k = 1")
    put(ring, {2: 20, 4: 40})
    assert sleeper.values() == {2: 20, 3: 3, 4: 40}
    sleeper.close()
    for index in range(3):
        Loader(ring.node(index), {"one": backup})
    node.ports.scheduler.soon(lambda: begin(node, backup.request(*tables), lambda outcome: None))
    awake.until(lambda: node.view.restores.last is not None)
    assert node.view.restores.last.error == ""
    put(ring, {5: 5})
    sleeper.open(0)
    for follower in (awake, sleeper):
        assert follower.values() == {1: 1, 2: 2, 3: 3, 5: 5}
        assert (len(follower.having("op", "t")), follower.scans) == (1, 2)
    awake.until(lambda: 3 not in awake.rows and 3 not in sleeper.rows)


@pytest.mark.parametrize("at", [0, 1])
def test_no_row_is_sent_that_a_power_loss_can_take_back(at: int) -> None:
    """The write is applied between poll and read. It is lost with its entry, so nothing would name the row again."""
    ring = ring_with(nodes=2, factor=1)
    (holder,) = ring.replicas("t", 1)
    put(ring, {1: 1})
    follower = Follower(ring, at)
    follower.reads = False
    while not follower.having("scan", "begin"):
        follower.feed.more()
        ring.run_for(0.05)
    disk = ring.machines[holder].disk
    usual_us, disk.conditions.sync_us = disk.conditions.sync_us, 5_000_000
    synced = disk.settled
    ring.ask(holder, "UPDATE ks.t SET v = 2 WHERE k = 1")
    ring.run_for(0.02)
    follower.reads = True
    follower.feed.more()
    ring.run_for(1)
    follower.close()
    disk._cut_log = lambda: (synced, False)
    ring.kill(holder, with_machine=True)
    disk.conditions.sync_us = usual_us
    ring.start(holder)
    follower.open(at)
    assert ring.here(holder, "t", 1)["v"] == (1).to_bytes(4, "big")
    assert follower.values() == {1: 1}
