"""If this fails, a restart under load copies whole ranges, or the entries that are kept for it fill a disk."""

from __future__ import annotations

import pytest
from tests.harness.seated import Seated, key
from tests.harness.virtual_ring import LOSE, PASS, everything_passes

from ourodb.base import limits
from ourodb.cluster.metadata import range_placement
from ourodb.cluster.metadata.commands import PlaceRanges
from ourodb.cluster.peer.messages import Verb
from ourodb.replication.ranges.replica.log_archive import LogArchive
from ourodb.sim.equal import unequal_copies
from ourodb.storage.engine.families import LOG

pytestmark = pytest.mark.slow

ENTRIES_MAX = 8
FIRST, LAST = key(0), key(999)


def short_logs(nodes=3):
    ring = Seated(nodes)
    ring.move(FIRST, 0, 1, 2)
    ring.run_for(1)
    for index, machine in enumerate(ring.machines):
        machine.range_entries_max = ring.node(index).foundation.range_logs.entries_max = ENTRIES_MAX
    ring.seen.clear()
    return ring


def write(ring, count=60):
    client = ring.connect()
    for number in range(count):
        client.commit({key(number): b"missed %d" % number, LAST: b"%d" % number})


def archived(ring, index, at=FIRST):
    """The entries before the snapshot that a store really has."""
    log = ring.replica(index, at)._log
    return list(ring.node(index).ports.store.scan(LOG, log.key(0), log.key(log.snapshot.index + 1)))


def has_fetched(ring):
    """Let the replicas become equal, and their archives empty."""
    ring.run_for(8)
    for at in (FIRST, LAST):
        assert len({ring.replica(index, at).applied for index in range(3)}) == 1
        assert [archived(ring, index, at) for index in range(3)] == [[]] * 3
    assert unequal_copies(map(ring.node, range(3))) == []
    assert not any(ring.node(index).foundation.range_logs.archived_bytes for index in range(3))
    return any(message.verb == Verb.REFILL for message in ring.seen)


def nothing(ring):
    pass


def a_restarted_follower_leads(ring):
    ring.kill(1, with_machine=True)
    ring.start(1)
    ring.lead(FIRST, 1)


def a_split(ring):
    ring.split(key(30))


@pytest.mark.parametrize("meanwhile", [nothing, a_restarted_follower_leads, a_split])
def test_a_replica_gets_only_what_it_has_missed(meanwhile):
    ring = short_logs()
    write(ring, 20)
    ring.kill(2)
    write(ring)
    meanwhile(ring)
    write(ring)
    assert len(archived(ring, 0)) > 10 * ENTRIES_MAX > 4 * len(ring.replica(0, FIRST)._log.stored.entries)
    ring.start(2)
    assert not has_fetched(ring)


def test_a_former_leaders_uncommitted_entries_are_replaced():
    ring = short_logs()
    ring.lead(FIRST, 2)
    write(ring, 5)
    former = ring.replica(2, FIRST)
    ring.fate = lambda message: LOSE if 2 in (message.sender, message.receiver) else PASS
    for _ in range(6):
        ring.soon(2, lambda: former.advance(0, lambda error: None))
        ring.run_for(0.05)
    assert former.last[1] > ring.replica(0, FIRST).last[1] + 3
    ring.kill(2)
    ring.fate = everything_passes
    write(ring)
    ring.lead(FIRST, 1 if ring.replica(0, FIRST).leads else 0)
    ring.start(2)
    assert not has_fetched(ring)


@pytest.mark.parametrize("bound", ["archive_bytes_max", "archives_bytes_max"])
def test_past_a_bound_the_oldest_go_and_the_rows_are_fetched(bound):
    ring = short_logs()
    for index in range(2):
        setattr(ring.node(index).foundation.range_logs, bound, 3_000)
    ring.kill(2)
    write(ring)
    ring.run_for(2)
    assert all(1_000 < sum(len(entry) for _, entry in archived(ring, index)) <= 3_000 for index in range(2))
    ring.start(2)
    assert has_fetched(ring)


def test_a_gap_is_not_sent():
    ring = short_logs()
    ring.kill(2)
    write(ring)
    for index in range(2):
        ring.node(index).ports.store.apply([(LOG, archived(ring, index)[20][0], None)])
    ring.start(2)
    assert has_fetched(ring)


def test_an_archive_that_an_older_release_has_not_continued_is_deleted(monkeypatch):
    ring = short_logs()
    ring.kill(2)
    write(ring)
    with monkeypatch.context() as older:
        older.setattr(LogArchive, "write_compaction", lambda self, persist: self._log.write(persist))
        write(ring, 20)
        assert archived(ring, 1)
        ring.kill(1)
    ring.start(1)
    ring.run_for(1)
    assert len(archived(ring, 1)) <= ENTRIES_MAX


def test_a_range_that_moves_away_leaves_no_entry(monkeypatch):
    monkeypatch.setattr(range_placement.RangePlacer, "_plan", lambda *_: None)
    ring = short_logs(4)
    ring.run_for(limits.REFILL_KEPT_MS / 1000)
    target = tuple(map(ring.id, (0, 3, 2)))
    ring.kill(2)
    write(ring)
    log = ring.replica(1, FIRST)._log
    assert archived(ring, 1)
    ring.submit(PlaceRanges(((log.group, target),)))
    ring.until(lambda: not list(ring.node(1).ports.store.scan(LOG, log.key(0), log.key(1 << 60))))
