"""Production nodes whose copies on the ring differ: they compare themselves, and are equal again.

If this fails, a replica that was away for long lacks rows for ever, or brings back what was deleted.
"""

from __future__ import annotations

from collections.abc import Callable
from random import Random

import pytest
from tests.harness.hours import WINDOW_S
from tests.harness.mutations import Changes
from tests.harness.virtual_ring import Ring as DrivenRing
from tests.replication.ring.repair.copies import TABLES, Ring
from tests.sim.planted.circumstances import hastily, where_nodes_are_away_for_long

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.cql.types.native import INT
from ourodb.cql.wire.codes import Consistency
from ourodb.replication.ring.repair import comparison
from ourodb.replication.ring.repair.messages import Ready
from ourodb.replication.ring.repair.repairs import Wish
from ourodb.server.admin.repair import warnings_of_copies
from ourodb.sim import ouro
from ourodb.sim.machine import Machine
from ourodb.sim.ouro import differences
from ourodb.storage.engine.families import DATA
from ourodb.storage.records.keys import ROW_BYTE, TableKeys
from ourodb.storage.records.record import LIVE, Row, encode_row

pytestmark = pytest.mark.slow


@pytest.fixture
def small_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "COMPARED_ROWS_MAX", 3)


@pytest.mark.smoke
@pytest.mark.parametrize("name", TABLES)
def test_whatever_the_copies_hold_they_are_equal_afterwards(name: str, small_parts: None) -> None:
    ring = Ring(name)
    draw = Random(name)
    changes = Changes(ring.table(name), draw, partitions=3)
    refused: list[object] = []
    differing = 0
    for _ in range(6):
        for _ in range(draw.randrange(1, 40)):
            mutation = changes.random(ring.now_s())
            for node in draw.sample(ring.nodes, draw.randrange(1, 4)):
                node.writes.write(mutation, ring.now_s(), refused.append)
        ring.world.run_for(1)
        assert not any(refused)
        differing += len(differences(ring.world))
        ring.compare()
        assert differences(ring.world) == []
    assert differing


def record(number: int, timestamp: int) -> bytes:
    """Of a row that was inserted."""
    value = Random(number).randbytes(150 + timestamp)
    return encode_row(Row((timestamp, LIVE, 0, 0), None, {1: (timestamp, LIVE, 0, value, 0)}))


def test_of_lost_and_outdated_rows_each_travels_once() -> None:
    ring = Ring("plain")
    keys = TableKeys(ring.table("plain"))
    rows = {}
    for number in range(2_000):
        position = keys.position((INT.encode(number),))
        rows[keys.incarnation + position + ROW_BYTE + keys.clustering((INT.encode(1),))] = number
    for node in ring.nodes:
        node.ports.store.apply([(DATA, key, record(number, 9)) for key, number in rows.items()])
    draw = Random(1)
    lost, outdated = (draw.sample([*rows], len(rows) * 3 // 10) for _ in range(2))
    ring.nodes[1].ports.store.apply([(DATA, key, None) for key in lost])
    ring.nodes[2].ports.store.apply([(DATA, key, record(rows[key], 8)) for key in outdated])
    ring.compare()
    for node in ring.nodes:
        stored = dict(node.ports.store.scan(DATA, keys.incarnation, keys.end))
        assert stored == {key: record(number, 9) for key, number in rows.items()}
    differed = sum(len(key) + len(record(rows[key], 9)) for key in (*lost, *outdated))
    assert 0 < sum(node.repairs.tally.bytes for node in ring.nodes) <= 1.2 * differed


def test_what_rests_is_read_again_only_if_somebody_asks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ouro, "config_of", hastily(ouro.config_of))
    ring = Ring("plain")
    changes = Changes(ring.table("plain"), Random(1))
    for node in ring.nodes:
        node.writes.write(changes.random(ring.now_s()), ring.now_s(), lambda error: None)

    def read() -> int:
        return sum(node.repairs.tally.rows for node in ring.nodes)

    ring.world.run_for(2 * limits.COMPARED_SKEW_S)
    before = read()
    assert before > 0
    ring.world.run_for(40)
    assert read() == before
    assert all(node.repairs.compared_s > ring.now_s() - 20 for node in ring.nodes)
    ring.compare()
    assert read() > before


@pytest.mark.parametrize("end", [Machine.kill, Machine.lose_power])
def test_whoever_stops_in_the_middle_does_no_harm(end: Callable[[Machine], None], small_parts: None) -> None:
    ring = Ring("plain")
    draw = Random(1)
    changes = Changes(ring.table("plain"), draw, partitions=30)
    for _ in range(25):
        for _ in range(8):
            mutation = changes.random(ring.now_s())
            for node in draw.sample(ring.nodes, 2):
                node.writes.write(mutation, ring.now_s(), lambda error: None)
        ring.world.run_for(0.3)
        wish = Wish(ring.now_s() + 1)
        for node in ring.nodes:
            node.repairs.ask(wish)
        ring.world.run_for(draw.random() / 5)
        victim = draw.choice(ring.machines)
        end(victim)
        ring.world.run_for(0.2)
        victim.start()
        assert ring.world.run_until(lambda: all(machine.is_ready for machine in ring.machines), 20)
    assert ring.world.run_until(lambda: all(all(node.peers.up.values()) for node in ring.nodes), 60)
    ring.compare()
    assert differences(ring.world) == []


def test_deletions_wait_for_a_node_that_is_away_for_long(monkeypatch: pytest.MonkeyPatch) -> None:
    where_nodes_are_away_for_long(monkeypatch)
    ring = DrivenRing()
    ring.set_up(f"CREATE TABLE ks.t (k int PRIMARY KEY, v int) WITH gc_grace_seconds = {WINDOW_S}")
    for key in range(20):
        ring.done(0, f"INSERT INTO ks.t (k, v) VALUES ({key}, 1)", Consistency.ALL)

    def stored() -> list[int]:
        """How many keys of rows each running node has."""
        running = [machine.program.member for machine in ring.machines if machine.is_ready]
        keys = TableKeys(running[0].view.schema.keyspaces["ks"].tables["t"])
        return [len([*node.ports.store.scan(DATA, keys.incarnation, keys.end)]) for node in running]

    away = ring.machines[2]
    id_away = ring.id(2)
    away.kill()
    assert ring.world.run_until(lambda: not ring.node(0).peers.up[id_away], 30)
    for key in range(20):
        ring.done(0, f"DELETE FROM ks.t WHERE k = {key}")
    ring.done(0, "INSERT INTO ks.t (k, v) VALUES (20, 1)")
    ring.run_for(15 * WINDOW_S)
    assert stored() == [21, 21]
    assert any(f"node {id_away} was away" in text for text in warnings_of_copies(ring.node(0)))

    away.start()
    assert ring.world.run_until(lambda: stored() == [1, 1, 1], 60)
    for index in range(3):
        assert len(ring.done(index, "SELECT k FROM ks.t", Consistency.ONE).rows) == 1
    assert ring.world.run_until(lambda: not warnings_of_copies(ring.node(0)), 30)


def test_a_write_in_the_second_of_a_comparison_is_read_the_next_time() -> None:
    """A replica saw it when another range of the table was compared, just after this one."""
    began_s = 86_400 * 3
    for written_s, rests in ((began_s, False), (began_s - 2 * limits.COMPARED_SKEW_S, True)):
        ready = Ready(life=1, now_s=began_s, given_s=began_s, compared_s=began_s, written_s=written_s)
        assert comparison._are_resting({NodeId(1): ready, NodeId(2): ready}, began_s) == rests
