"""Preferred data centres and spans on nodes that are 150 ms apart, on virtual time.

If these failed, clients would wait for distant nodes although their rows were to be near, and no report would say why.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import permutations
from math import inf
from typing import Any

import pytest
from rich.console import Console
from tests.backup.restores import Backup, Loader
from tests.harness.virtual_ring import Ring, as_int

from ourodb.backup.load.requests import begin
from ourodb.cli.ranges import rendered
from ourodb.cli.status import format_locations
from ourodb.replication.ranges.placement import load_balancer
from ourodb.server.admin import bodies
from ourodb.server.admin.locations import locations_report
from ourodb.server.admin.ranges import lead, ranges_report, warnings_of_ranges
from ourodb.sim.checkers.places import Pin, check_places
from ourodb.sim.network import Latency
from ourodb.sim.pins import options_of

pytestmark = pytest.mark.slow

IN_1 = Pin(-inf, inf, {"dc1": 2, "dc2": 1}, ["dc1"])
IN_2 = Pin(10, 20, {"dc2": 2, "dc1": 1}, ["dc2"])


class Distant(Ring):
    """Machine i is in data centre i % centers + 1; ``ks.t`` is sharded by key."""

    def __init__(
        self, nodes: int, centers: int, keyspace: Pin, *spans: Pin, round_trip_ms: int = 150
    ) -> None:
        super().__init__(nodes, data_centers=centers)
        for one, other in permutations(self.machines, 2):
            if one.data_center != other.data_center:
                self.world.network.set_latency(one.index, other.index, Latency(round_trip_ms * 500, 100))
        replication = {"class": "NetworkTopologyStrategy", **keyspace.replicas}
        self.done(
            0,
            f"CREATE KEYSPACE ks WITH replication = {replication} AND consistency = 'global'"
            f" AND sharding = {{'key': 'int', 'at': [1, 2, 3]}} AND {options_of(keyspace, list(spans))}",
        )
        self.done(0, "CREATE TABLE ks.t (k int PRIMARY KEY, v int)")
        self.obeys(keyspace, *spans)

    def answer(self, route: Callable[..., None], asked: object) -> Any:
        node, answers = self._any(), []
        node.ports.scheduler.soon(lambda: route(node, asked, answers.append))
        assert self.world.run_until(lambda: bool(answers), 30)
        return answers[0]

    def obeys(self, keyspace: Pin, *spans: Pin, name: str = "ks") -> None:
        for _ in range(20):
            self.run_for(1)
            problems = check_places(self.answer(ranges_report, bodies.Ranges(keyspace=name)), keyspace, spans)
            if not problems:
                break
        assert not problems

    def leading(self) -> set[int]:
        """The machines that lead a range now."""
        ready = [machine.index for machine in self.machines if machine.is_ready]
        return {
            index
            for index in ready
            if any(one.leads for one in self.node(index).range_store.replicas.values())
        }

    def took_ms(self, index: int, statement: str) -> float:
        begun_ns = self.world.loop.now_ns
        self.done(index, statement)
        return (self.world.loop.now_ns - begun_ns) / 1e6


@pytest.mark.parametrize("is_altered", [False, True])
def test_a_write_near_its_leader_and_majority_takes_no_distant_round_trip(is_altered: bool) -> None:
    ring = Distant(6, 2, IN_1) if is_altered else Distant(6, 2, IN_1, IN_2)
    for index in range(6):
        ring.done(index, f"INSERT INTO ks.t (k, v) VALUES ({11 + index}, 7)")
    ring.done(0, f"ALTER KEYSPACE ks WITH {options_of(IN_1, [IN_2])}")
    ring.obeys(IN_1, IN_2)
    ring.run_for(5)
    for index in range(6):
        near, far = ((10, 19), 20) if index % 2 else ((9, 20), 10)
        writes = [f"UPDATE ks.t SET v = 1 WHERE k = {key}" for key in near]
        batch = f"BEGIN BATCH {'; '.join(writes)} APPLY BATCH"
        for statement in (*writes, f"{writes[0]} IF v = 1", batch, f"SELECT * FROM ks.t WHERE k = {near[1]}"):
            assert ring.took_ms(index, statement) < 75, (index, statement)
        assert ring.took_ms(index, f"UPDATE ks.t SET v = 1 WHERE k = {far}") > 150
    assert len(ring.done(0, "SELECT * FROM ks.t WHERE k > 10 AND k < 19").rows) == 6
    assert warnings_of_ranges(ring.node(0)) == []
    told = format_locations({"locations": locations_report(ring.node(0))})
    assert told == ["Keyspace ks prefers leaders in dc1, and pins 1 span of keys"]


def test_one_statement_moves_a_keyspace_and_many_spans_while_clients_write() -> None:
    ring = Distant(4, 2, Pin(-inf, inf, {"dc1": 2}, ["dc1"]))
    pin = Pin(-inf, inf, {"dc2": 2}, ["dc2"])
    spans = [IN_1._replace(first=key, before=key + 1) for key in range(4, 24, 2)]
    replication = {"class": "NetworkTopologyStrategy", **pin.replicas}
    ring.done(0, f"ALTER KEYSPACE ks WITH replication = {replication} AND {options_of(pin, spans)}")
    for count in range(100):
        ring.done(count % 4, f"UPDATE ks.t SET v = {count // 25} WHERE k = {count % 25}")
        ring.run_for(0.1)
    ring.obeys(pin, *spans)
    for key in range(25):
        assert as_int(ring.done(1, f"SELECT v FROM ks.t WHERE k = {key}").rows[0][0]) == 3


@pytest.mark.smoke
def test_leaders_fall_back_along_the_list_and_return() -> None:
    pin = Pin(-inf, inf, {"dc1": 2, "dc2": 2, "dc3": 1}, ["dc1", "dc3"])
    ring = Distant(5, 3, pin)
    for victim, successor in ((0, 3), (3, 2)):
        ring.run_for(3)
        for key in range(4):
            ring.done(victim, f"UPDATE ks.t SET v = 1 WHERE k = {key}")
        ring.run_for(0.2)
        ring.machines[victim].lose_power()
        leaders = set()
        for _ in range(60):
            ring.run_for(0.1)
            leaders |= ring.leading()
        assert leaders == {successor}
    assert ring.world.run_until(ring.is_whole, 30)
    ring.done(1, "UPDATE ks.t SET v = 1 WHERE k = 1")
    why = "no leader in dc1, whose replicas are down; the leaders return with them"
    assert warnings_of_ranges(ring.node(1)) == [f"keyspace ks: 4 of 4 ranges: {why}"]
    console = Console(width=120, record=True)
    console.print(rendered(ring.answer(ranges_report, bodies.Ranges()), 120))
    shown = " ".join(console.export_text().split())
    assert f"ranges 1, 2, 3, 4: {why}" in shown
    assert "dc3 dc1, dc3 dc1: 2, dc2: 2, dc3: 1" in shown
    # One node of the place takes all ranges, also those whose preferred leader is still down.
    ring.start(3)
    ring.obeys(pin)
    ring.start(0)
    assert ring.world.run_until(lambda: ring.leading() == {0, 3}, 15)


def test_idle_ranges_follow_a_new_list_whose_first_place_is_down() -> None:
    pin = Pin(-inf, inf, {"dc1": 1, "dc2": 1, "dc3": 1}, ["dc1"])
    ring = Distant(3, 3, pin)
    ring.kill(2)
    ring.run_for(10)
    ring.done(0, "ALTER KEYSPACE ks WITH leaders = ['dc3', 'dc2']")
    assert ring.world.run_until(lambda: ring.leading() == {1}, 10)


def test_a_lone_node_splits_at_borders_and_says_what_it_lacks() -> None:
    pin = Pin(-inf, inf, {"dc1": 1}, [])
    ring = Distant(1, 1, pin)
    ring.done(0, "ALTER KEYSPACE ks WITH spans = [{'from': 10, 'before': 20, 'replicas': {'dc1': 2}}]")
    ring.run_for(5)
    (warning,) = warnings_of_ranges(ring.node(0))
    assert warning.startswith("keyspace ks: 1 of 6 ranges: 1 of 2 replicas in dc1, which has too few nodes")


@pytest.mark.parametrize(
    ("round_trip_ms", "leaders", "leading"), [(150, [], {0, 2}), (2, [], {0, 1, 2}), (2, ["dc1"], {0, 2})]
)
def test_load_goes_only_to_near_nodes_in_the_preferred_place(
    monkeypatch: pytest.MonkeyPatch, round_trip_ms: int, leaders: list[str], leading: set[int]
) -> None:
    monkeypatch.setattr(load_balancer, "BUSY", 2)
    ring = Distant(3, 2, IN_1._replace(leaders=leaders), round_trip_ms=round_trip_ms)
    for number in range(1, 5):
        assert ring.answer(lead, bodies.Lead(range=number, node=ring.id(0)))["leads"]
    for count in range(240):
        ring.done(0, f"SELECT * FROM ks.t WHERE k = {count % 4}")
        ring.run_for(0.2)
    assert ring.leading() == leading


def test_a_restored_keyspace_lies_where_the_original_did() -> None:
    ring = Distant(
        4, 2, IN_1._replace(replicas={"dc1": 2}), span := IN_2._replace(replicas={"dc1": 2, "dc2": 1})
    )
    for key in (5, 15):
        ring.done(0, f"INSERT INTO ks.t (k, v) VALUES ({key}, 1)")
    ring.run_for(1)
    backups = {"first": Backup(ring.node(0), "ks", "first")}
    for index in range(4):
        Loader(ring.node(index), backups)
    ring.answer(begin, backups["first"].request(name="again"))
    assert ring.world.run_until(lambda: ring.node(0).view.restores.run is None, 30)
    ring.obeys(IN_1._replace(replicas={"dc1": 2}), span, name="again")
    assert len(ring.done(0, "SELECT * FROM again.t").rows) == 2
