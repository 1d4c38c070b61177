"""If this fails, a quiet range's log keeps deleted values for ever, or loses what a replica still needs."""

from __future__ import annotations

import pytest
from tests.harness.keyspaces import LEADERS, keyspace_cql
from tests.harness.virtual_ring import LOSE, PASS, Ring, everything_passes

from ourodb.base import limits
from ourodb.cluster.raft.messages import TimeoutNow
from ourodb.replication.ranges.replica.handover import hand_over
from ourodb.sim.__main__ import judged
from ourodb.sim.profiles import drawn
from ourodb.storage.engine.families import DATA, LOG

pytestmark = pytest.mark.slow

AGE_S = 5


@pytest.fixture
def ring(monkeypatch: pytest.MonkeyPatch) -> Ring:
    monkeypatch.setattr(limits, "RANGE_LOG_AGING_TICKS", AGE_S)
    ring = Ring(3)
    ring.done(0, keyspace_cql("ks", 3, LEADERS))
    ring.done(0, "CREATE TABLE ks.t (k int PRIMARY KEY, v text)")
    ring.run_for(3)
    return ring


def is_logged(ring: Ring, index: int) -> bool:
    return any(b"a secret" in entry for _, entry in ring.node(index).ports.store.scan(LOG, b"", b"\xff"))


def test_old_entries_go_and_the_range_restarts_without_them(ring: Ring) -> None:
    ring.done(0, "INSERT INTO ks.t (k, v) VALUES (1, 'a secret')")
    ring.run_for(0.2)
    assert all(is_logged(ring, index) for index in range(3))
    replicas = ring.node(0).range_store.replicas.values()
    stamps = [replica.last_us for replica in replicas]
    ring.run_for(2 * AGE_S + 1)
    assert [replica.last_us for replica in replicas] == stamps
    assert not any(is_logged(ring, index) for index in range(3))
    for index in range(3):
        ring.kill(index, with_machine=True)
    for index in range(3):
        ring.start(index)
    ring.run_for(10)
    ring.done(0, "UPDATE ks.t SET v = 'new' WHERE k = 1 IF v = 'a secret'")
    ring.run_for(2)
    assert [ring.here(index, "t", 1)["v"] for index in range(3)] == [b"new"] * 3


def test_a_range_with_few_writes_loses_them_too_and_then_rests(ring: Ring) -> None:
    ring.done(0, "INSERT INTO ks.t (k, v) VALUES (1, 'a secret')")
    for _ in range(AGE_S + 2):
        ring.done(0, "DELETE FROM ks.t WHERE k = 1")
        ring.run_for(1)
    assert not any(is_logged(ring, index) for index in range(3))
    ring.run_for(2 * AGE_S)
    replicas = ring.node(0).range_store.replicas.values()
    applied = [replica.applied for replica in replicas]
    ring.run_for(3 * AGE_S)
    assert [replica.applied for replica in replicas] == applied


def test_they_stay_while_a_replica_is_down(ring: Ring) -> None:
    ring.kill(2)
    ring.run_for(5)
    ring.done(0, "INSERT INTO ks.t (k, v) VALUES (1, 'a secret')")
    ring.run_for(3 * AGE_S)
    assert all(is_logged(ring, index) for index in range(2))
    ring.start(2)
    ring.run_for(4 * AGE_S)
    assert ring.here(2, "t", 1)["v"] == b"a secret"
    assert not any(is_logged(ring, index) for index in range(3))


def test_a_leader_whose_empty_entry_was_replaced_adds_another(
    ring: Ring, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "RANGE_LOG_AGING_TICKS", 1 << 40)
    ring.done(0, "INSERT INTO ks.t (k, v) VALUES (1, 'a secret')")
    ring.run_for(1)
    replicas = [
        next(
            one
            for one in ring.node(index).range_store.replicas.values()
            if one.range.has(ring.position("t", 1))
        )
        for index in range(3)
    ]
    first = next(index for index in range(3) if replicas[index].leads)
    ring.fate = lambda message: LOSE if first in (message.sender, message.receiver) else PASS
    replicas[first].age()
    other = replicas[first - 1]
    other.step(ring.id(first), TimeoutNow(other._raft.term))
    assert ring.world.run_until(lambda: other.leads and not replicas[first].leads, 30)
    ring.fate = everything_passes
    ring.run_for(5)
    hand_over(other, ring.id(first))
    ring.run_for(5)
    assert replicas[first].leads
    monkeypatch.setattr(limits, "RANGE_LOG_AGING_TICKS", AGE_S)
    ring.run_for(3 * AGE_S)
    assert not any(is_logged(ring, index) for index in range(3))


def test_an_intent_that_was_saved_is_reported_to_the_eraser(
    ring: Ring, monkeypatch: pytest.MonkeyPatch
) -> None:
    store, replicas = ring.node(0).ports.store, ring.node(0).range_store.replicas.values()
    reports = []

    def find_saved() -> list[bytes]:
        for replica in replicas:
            replica.machine.save_intents(replica.range)
        return [key for key, record in store.scan(DATA, b"", b"\xff") if b"a secret" in record]

    inserts = " ".join(f"INSERT INTO ks.t (k, v) VALUES ({key}, 'a secret');" for key in range(20))
    ring.ask(0, f"BEGIN TRANSACTION {inserts} COMMIT TRANSACTION")
    assert ring.world.run_until(lambda: bool(find_saved()), 5)
    saved = set(find_saved())
    monkeypatch.setattr(type(store), "note_garbage", lambda *report: reports.append(report))
    ring.run_for(3 * AGE_S)
    key = min(saved - set(find_saved()))
    assert any((by, family) == (store, DATA) and start <= key < end for by, family, start, end, _ in reports)


@pytest.mark.parametrize("workload", ["transaction", "open"])
def test_logs_that_age_all_the_time_break_no_simulation(
    monkeypatch: pytest.MonkeyPatch, workload: str
) -> None:
    monkeypatch.setattr(limits, "RANGE_LOG_AGING_TICKS", 1)
    assert judged(drawn(3, workloads=[workload], consistency="global")).problems == []
