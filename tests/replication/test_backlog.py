"""Writes above a link's rate are refused early, and no others are.

If these fail, a narrow link makes all writes time out, or a node refuses writes that its links would carry.
"""

from __future__ import annotations

from contextlib import AbstractContextManager
from unittest.mock import patch

import pytest
from tests.harness.floods import INSERT, Flooded
from tests.harness.seated import Seated, cells_of, key

from ourodb.cql.wire.codes import Consistency
from ourodb.replication.backlog import Backlog
from ourodb.replication.kv.messages import protocol

pytestmark = pytest.mark.slow

RATE = 500_000
KINDS = {"ring": "", "leaders": " AND consistency = 'global' AND leaders = ['dc1']"}
TWO_ROWS = f"BATCH {INSERT}; INSERT INTO ks.t (k) VALUES (-1); APPLY BATCH"


def clog(ring: Flooded, kind: str) -> None:
    """Fill the links until all kinds of writes time out."""
    timeout_s = 2 if kind == "ring" else 5
    ring.offer(8 * timeout_s * RATE, 0.5, size=50_000)
    ring.offer(10, timeout_s + 2, size=1)


def without_echoes() -> AbstractContextManager[object]:
    return patch.object(Backlog, "echoed")


def terms(ring: Flooded) -> list[int]:
    node = ring.node(0)
    return [node.metadata.term, *[replica.term for replica in node.range_store.replicas.values()]]


@pytest.mark.parametrize("load", [2, 10])
@pytest.mark.parametrize(("kind", "through"), [("ring", 0), ("leaders", 0), ("leaders", 1)])
def test_a_flood_is_shed_and_the_link_stays_busy(kind: str, through: int, load: int) -> None:
    ring = Flooded(KINDS[kind], 40, RATE)
    before = terms(ring)
    onset = ring.offer(load * RATE, 1, through=[through])
    draining = ring.offer(2 * RATE, 2 + load, through=[through])
    steady = ring.offer(load * RATE, 3, through=[through])
    assert ring.is_whole()
    if ring.node(through).hints.total:
        # They take up to half of the link.
        ring.offer(RATE / 2, 1, through=[through])
    calm = ring.offer(RATE / 2, 1.5, through=[through])
    assert set(ring.outcomes(draining + steady + (onset if load == 2 else []))) == {"ok", "Overloaded"}
    assert ring.outcomes(steady)["ok"] * steady[0].size > 0.8 * 3 * RATE
    assert set(ring.outcomes(calm[2:])) == {"ok"}
    assert terms(ring) == before
    ring.rest()
    assert not ring.node(through).peers.saturated
    assert any(f"The link from node {ring.id(through)} to node" in str(write.error) for write in steady)
    for write in steady:
        assert {ring.here(index, "t", write.key) is not None for index in range(3)} == {write.error is None}


@pytest.mark.parametrize("kind", KINDS)
def test_each_kind_of_write_is_refused_without_effect(kind: str) -> None:
    ring = Flooded(KINDS[kind], 40, RATE)
    clog(ring, kind)
    writes = []
    for statement in (INSERT, f"{INSERT} IF NOT EXISTS", f"BEGIN {TWO_ROWS}", f"BEGIN UNLOGGED {TWO_ROWS}"):
        writes += ring.offer(5 * RATE, 0.05, size=5_000, together=5, statement=statement)
    assert set(ring.outcomes(writes)) == {"Overloaded"}
    ring.set_rate(20 * RATE)
    ring.rest()
    assert not any(ring.here(index, "t", write.key) for write in writes for index in range(3))


@pytest.mark.parametrize("kind", KINDS)
def test_a_refused_increment_does_not_count(kind: str) -> None:
    ring = Flooded(KINDS[kind], 40, RATE)
    ring.done(0, "CREATE TABLE ks.c (k int, v blob, n counter, PRIMARY KEY (k, v))")
    clog(ring, kind)
    add = "UPDATE ks.c SET n = n + 1 WHERE k = ? AND v = ?"
    assert ring.outcomes(ring.offer(200, 0.05, size=1, together=5, statement=add)) == {"Overloaded": 10}
    ring.set_rate(20 * RATE)
    ring.rest()
    assert not ring.done(0, "SELECT n FROM ks.c", Consistency.ALL).rows


@pytest.mark.parametrize(
    ("kind", "level"),
    [("ring", Consistency.LOCAL_QUORUM), ("ring", Consistency.QUORUM), ("leaders", Consistency.QUORUM)],
)
def test_writes_that_need_no_full_link_go_on_and_reach_all_later(kind: str, level: int) -> None:
    ring = Flooded(KINDS[kind], 40, RATE)
    if level == Consistency.QUORUM:
        ring.world.network.set_link(0, 1, 40)
    writes = ring.offer(3 * RATE, 7, level)
    assert set(ring.outcomes(writes)) == {"ok"}
    assert max(each.waiting_bytes for each in ring.machines[0].process.transport.connections()) < 4 * RATE
    ring.set_rate(20 * RATE)
    ring.run_for(8)
    assert all(ring.here(2, "t", write.key) for write in writes)


@pytest.mark.parametrize("kind", KINDS)
def test_nothing_is_shed_below_the_rate_in_a_burst_or_after_a_pause(kind: str) -> None:
    ring = Flooded(KINDS[kind], 40, RATE)
    writes = ring.offer(0.9 * RATE, 2) + ring.offer(3 * RATE, 0.3) + ring.offer(RATE / 2, 2)
    for machine in ring.machines[1:]:
        machine.pause()
    writes += ring.offer(RATE / 2, 0.7)
    for machine in ring.machines[1:]:
        machine.resume()
    writes += ring.offer(0.9 * RATE, 1)
    assert set(ring.outcomes(writes)) == {"ok"}


@pytest.mark.parametrize("kind", KINDS)
def test_a_long_fat_link_takes_a_sudden_load(kind: str) -> None:
    ring = Flooded(KINDS[kind], 300, 20 * RATE)
    writes = ring.offer(RATE / 2, 1) + ring.offer(8 * RATE, 3, size=100_000)
    assert set(ring.outcomes(writes)) == {"ok"}


@pytest.mark.smoke
@pytest.mark.parametrize("kind", KINDS)
def test_shedding_ends_when_the_link_widens(kind: str) -> None:
    ring = Flooded(KINDS[kind], 40, RATE)
    narrow = ring.offer(2 * RATE, 12)
    ring.set_links(40, None)
    ring.offer(3 * RATE, 1)
    assert set(ring.outcomes(ring.offer(3 * RATE, 1))) == {"ok"}
    assert ring.outcomes(narrow)["Overloaded"]


@pytest.mark.parametrize(("kind", "in_flight"), [("ring", 40), ("leaders", 30)])
def test_a_client_that_waits_is_not_refused(kind: str, in_flight: int) -> None:
    ring = Flooded(KINDS[kind], 40, RATE)
    assert set(ring.outcomes(ring.load(in_flight, 4))) == {"ok"}


@pytest.mark.parametrize("through", [0, 1])
def test_conditions_may_wait_for_their_longer_timeout(through: int) -> None:
    ring = Flooded(KINDS["leaders"], 40, RATE)
    if through:
        ring.world.network.set_link(0, 2, 40)
    conditions = []
    for load in (2, 2, 2, 1, 1, 1):
        conditions += ring.offer(load * RATE, 1, through=[through], statement=f"{INSERT} IF NOT EXISTS")
        ring.offer(100, 0.01, size=1, through=[through])
    assert set(ring.outcomes(conditions)) == {"ok"}


@pytest.mark.parametrize("kind", KINDS)
def test_a_link_that_is_slow_for_less_than_the_timeout_refuses_no_client_that_waits(kind: str) -> None:
    ring = Flooded(KINDS[kind], 40, RATE)
    writes = ring.offer(100 * RATE, 0.05) + ring.offer(RATE, 1.4)
    ring.set_rate(20 * RATE)
    assert set(ring.outcomes(writes + ring.offer(RATE, 1))) == {"ok"}


def test_a_small_excess_times_out_only_at_first() -> None:
    ring = Flooded(KINDS["leaders"], 100, RATE // 2)
    ring.offer(0.6 * RATE, 11, size=16_384)
    assert set(ring.outcomes(ring.offer(0.6 * RATE, 9, size=16_384))) == {"ok", "Overloaded"}


def test_shedding_outlasts_a_pause_of_the_flood() -> None:
    ring = Flooded(KINDS["leaders"], 40, RATE)
    ring.offer(2 * RATE, 9)
    ring.run_for(3)
    assert set(ring.outcomes(ring.offer(5 * RATE, 1))) == {"ok", "Overloaded"}


def test_a_leader_keeps_shedding_on_links_that_differ() -> None:
    """The writes that the better link admits keep the other full. On the ring they would become hints."""
    ring = Flooded(KINDS["leaders"], 40, RATE)
    ring.world.network.set_link(0, 2, 40, RATE * 2 // 3)
    ring.offer(2 * RATE, 4)
    steady = ring.offer(2 * RATE, 8)
    assert set(ring.outcomes(steady)) == {"ok", "Overloaded"}
    assert max(write.answered_s - write.sent_s for write in steady) < 1


def test_shedding_returns_after_a_silence() -> None:
    ring = Flooded("", 40, RATE)
    clog(ring, "leaders")
    with without_echoes():
        ring.run_for(7)
    ring.run_for(3)
    assert set(ring.outcomes(ring.offer(2 * RATE, 1))) == {"Overloaded"}


def test_a_link_that_has_drained_takes_writes_though_its_echoes_were_lost() -> None:
    ring = Flooded("", 40, RATE)
    clog(ring, "ring")
    ring.set_rate(20 * RATE)
    with without_echoes():
        ring.run_for(1)
    ring.run_for(1.5)
    assert set(ring.outcomes(ring.offer(RATE, 1))) == {"ok"}


def test_the_replicas_refuse_an_increment_that_another_node_forwards() -> None:
    ring = Flooded("", 40, RATE)
    ring.done(
        0, "CREATE KEYSPACE two WITH replication = {'class': 'NetworkTopologyStrategy', 'dc2': 1, 'dc3': 1}"
    )
    ring.done(0, "CREATE TABLE two.c (k int, v blob, n counter, PRIMARY KEY (k, v))")
    for other in (1, 2):
        ring.world.network.set_link(0, other, 40)
    ring.offer(40 * RATE, 0.5, Consistency.ALL, size=50_000, through=[1, 2])
    add = "UPDATE two.c SET n = n + 1 WHERE k = ? AND v = ?"
    ring.run_for(3)
    assert set(ring.outcomes(ring.offer(100, 0.1, size=1, statement=add))) == {"Overloaded"}
    ring.set_rate(20 * RATE)
    ring.rest()
    assert not ring.done(0, "SELECT n FROM two.c", Consistency.ALL).rows


def test_commits_of_postgresql_wait_for_a_narrow_link() -> None:
    ring = Seated()
    clients = [ring.connect() for _ in range(100)]
    for other in (1, 2):
        ring.world.network.set_link(0, other, 40, RATE)
    ring.run_for(5)
    asked = [
        client.send(protocol.COMMIT, cells_of({key(at): bytes(50_000)})) for at, client in enumerate(clients)
    ]
    statuses = [client.wait(number).status for client, number in zip(clients, asked, strict=True)]
    assert set(statuses) == {protocol.OK}
