"""Nodes whose link is cut talk through a third one.

If these fail, one broken link takes ranges away from nodes that have a majority, or their messages come out of order.
"""

from __future__ import annotations

from itertools import product
from urllib.request import urlopen

import pytest
from tests.harness.keyspaces import LEADERS, keyspace_cql
from tests.harness.ring import eventually
from tests.harness.virtual_ring import HOLD, LOSE, PASS, Doorkeeper, Ring, as_int, everything_passes

from ourodb.base.ports import DATA
from ourodb.cluster.peer.messages import Verb
from ourodb.replication.detours import HEAD, Step, broken_links
from ourodb.server.admin.status import status_report
from ourodb.sim.faults.paths import between
from ourodb.testing import cluster

pytestmark = pytest.mark.slow

KEYS = (5, 15, 25)
"""One of each range."""
CUT = between([0], [1])
NUMBERED = 200
"""A verb that only these tests have."""


def with_leaders(nodes: int = 3, seed: int = 1) -> Ring:
    ring = Ring(nodes, seed=seed)
    ring.run_for(3)
    ring.done(0, keyspace_cql("ks", 3, LEADERS, "sharding = {'by': 'key', 'key': 'int', 'at': [10, 20]}"))
    ring.done(0, "CREATE TABLE ks.t (k int PRIMARY KEY, v int)")
    ring.run_for(3)
    return ring


def warnings(ring: Ring, word: str) -> list[list[str]]:
    """Those of each node that have the word."""
    reports = [status_report(ring.node(one.index)) for one in ring.machines if one.process is not None]
    return [[text for text in report["warnings"] if word in text] for report in reports]


def all_serve(ring: Ring) -> None:
    for index in [one.index for one in ring.machines if one.is_ready]:
        for key in KEYS:
            ring.done(index, f"UPDATE ks.t SET v = {index} WHERE k = {key}")
            assert as_int(ring.done(index, f"SELECT v FROM ks.t WHERE k = {key}").rows[0][0]) == index
        changes = " ".join(f"UPDATE ks.t SET v += 1 WHERE k = {key};" for key in KEYS)
        ring.done(index, f"BEGIN TRANSACTION {changes} COMMIT TRANSACTION")
        assert [as_int(row[0]) for row in ring.done(index, "SELECT v FROM ks.t").rows] == [index + 1] * 3
        ring.done(index, f"ALTER TABLE ks.t WITH comment = '{ring.world.loop.now_ns}'")


class Numbers:
    """Machine 0 counts to machine 1."""

    def __init__(self, ring: Ring) -> None:
        self.ring = ring
        self.sent = 0
        self.got: list[int] = []
        self.listen()

    def listen(self) -> None:
        self.ring.node(1).handlers.update(
            {NUMBERED: lambda link, node, request, epoch, body: self.got.append(request)}
        )

    def count(self, seconds: int) -> None:
        for _ in range(50 * seconds):
            self.ring.node(0).ports.scheduler.soon(self._send)
            self.ring.run_for(0.02)

    def _send(self) -> None:
        peers = self.ring.node(0).peers
        peers.links[self.ring.id(1)].send(DATA, peers.message(NUMBERED, b"", self.sent))
        self.sent += 1


@pytest.mark.smoke
@pytest.mark.parametrize("paths", [CUT, CUT[:1], CUT[1:]])
def test_every_node_serves_and_names_the_link(paths: list[tuple[int, int]]) -> None:
    ring = with_leaders()
    ring.world.network.cut(paths)
    ring.run_for(10)
    all_serve(ring)
    one, other, relay = map(ring.id, range(3))
    text = f"the link between node {one} and node {other} is broken: messages go through node {relay}"
    assert warnings(ring, "node") == [[text]] * 3
    ring.world.network.heal(paths)
    ring.run_for(7)
    relayed = ring.node(2).foundation.detours.relayed
    all_serve(ring)
    assert ring.node(2).foundation.detours.relayed == relayed > 0
    assert not any(warnings(ring, "node"))


def test_the_page_and_the_metrics_of_a_real_node_name_the_link() -> None:
    with cluster(nodes=3) as ring:
        first = ring.nodes[0]

        def metrics() -> str:
            with urlopen(f"http://{first.admin}/metrics", timeout=30) as response:
                return str(response.read().decode())

        ring.nodes[1].status("/faults", {"cut": [ring.nodes[2].peer], "detours": True})
        eventually(lambda: 'ouro_link_broken{member="2",peer="3"} 1' in metrics(), "the link is named")
        assert "between node 2 and node 3" in str(first.status("/overview")["attention"])
        ring.split([1], [2])
        eventually(lambda: 'ouro_link_broken{member="",peer=""} 0' in metrics(), "a split ends the detour")


@pytest.mark.parametrize("after_s", [0, 10])
def test_no_detour_crosses_a_cut_that_a_test_has_made_at_one_end(after_s: int) -> None:
    ring = with_leaders()
    ring.world.network.cut(CUT)
    ring.run_for(after_s)
    ring.node(1).foundation.detours.barred = frozenset([ring.node(1).peers.links[ring.id(0)].address])
    numbers = Numbers(ring)
    numbers.count(10)
    assert not numbers.got
    assert not any(warnings(ring, "go through"))


def test_five_nodes_each_of_which_reaches_only_two() -> None:
    ring = with_leaders(5)
    for index in range(5):
        ring.world.network.cut(between([index], [(index + 2) % 5]))
    ring.run_for(12)
    all_serve(ring)
    assert [len(texts) for texts in warnings(ring, "link")] == [5] * 5


def test_a_node_dies_and_returns_behind_a_broken_link() -> None:
    ring = with_leaders()
    ring.world.network.cut(CUT)
    ring.run_for(8)
    ring.kill(1)
    ring.run_for(2)
    assert not any(warnings(ring, "link"))
    ring.start(1)
    ring.run_for(5)
    all_serve(ring)


@pytest.mark.parametrize("away_s", [2.0, 2.3, 2.6, 2.9])
def test_a_restarted_node_needs_no_relay_once_it_is_connected(away_s: float) -> None:
    """A search may find it before the link does, and in a rolling restart the relay goes next."""
    ring = Ring()
    ring.run_for(3)
    link = ring.node(0).peers.links[ring.id(1)]
    ring.kill(1)
    ring.run_for(away_s)
    ring.world.network.set_link(0, 1, 300)
    ring.machines[1].start()
    assert ring.world.run_until(lambda: link.is_connected, 10)
    ring.run_for(0.05)
    numbers = Numbers(ring)
    ring.machines[2].pause()
    numbers.count(1)
    ring.run_for(3)
    assert numbers.got == list(range(numbers.sent))


@pytest.mark.parametrize("harm", ["kill", "lose_power", "pause"])
def test_another_relay_takes_over(harm: str) -> None:
    ring = Ring(4)
    ring.world.network.cut(CUT)
    ring.run_for(8)
    relay = broken_links(ring.node(0).gossip)[ring.id(0), ring.id(1)]
    getattr(ring.machines[ring.index(relay)], harm)()
    ring.run_for(6)
    numbers = Numbers(ring)
    numbers.count(1)
    assert numbers.got == list(range(numbers.sent))


def test_the_return_to_the_link_loses_and_swaps_nothing() -> None:
    ring = Ring()
    for index in (0, 1):
        ring.world.network.set_link(index, 2, 150)
    ring.world.network.cut(CUT)
    ring.run_for(8)
    ring.world.network.heal(CUT)
    numbers = Numbers(ring)
    numbers.count(7)
    assert numbers.got == list(range(numbers.sent))


@pytest.mark.parametrize("then", ["the link heals", "the target restarts"])
def test_what_a_relay_delivers_too_late_is_dropped(then: str) -> None:
    ring = Ring()
    ring.world.network.cut(CUT)
    ring.run_for(8)
    numbers = Numbers(ring)
    ring.fate = lambda message: HOLD if message.receiver == 1 else PASS
    numbers.count(1)
    ring.fate = everything_passes
    assert len(ring.held) >= numbers.sent
    if then == "the link heals":
        ring.world.network.heal(CUT)
    else:
        ring.kill(1)
        ring.start(1)
        numbers.listen()
    ring.run_for(6)
    ring.let_in()
    numbers.count(1)
    assert numbers.got == list(range(50, 100))


def test_a_member_that_no_relayed_message_reaches_is_no_relay() -> None:
    ring = Ring(4)
    ring.fate = lambda message: LOSE if (message.verb, message.receiver) == (Verb.RELAY, 2) else PASS
    ring.world.network.cut(CUT)
    ring.run_for(9)
    assert list(broken_links(ring.node(0).gossip).values()) == [ring.id(3)] * 2


def test_malformed_messages_begin_no_detour() -> None:
    ring = Ring()
    node = ring.node(0)
    for step, lane, origin, target in product([*Step, 99], (0, 9), (0, 1, 2, 77), (0, 1, 3, 77)):
        body = HEAD.pack(step, lane, origin, target, 1)
        for sent in (body, body[:5]):
            node.ports.scheduler.soon(lambda sent=sent: node.foundation.detours.receive(2, sent))
    ring.run_for(3)
    ring.seen.clear()
    ring.run_for(2)
    assert Verb.RELAY not in {message.verb for message in ring.seen}


@pytest.mark.parametrize("cut_off", [0, 1])
def test_a_cut_off_node_learns_of_a_replacement_from_the_replacement(cut_off: int) -> None:
    ring, other = Ring(3), 1 - cut_off
    ring.set_up("CREATE TABLE ks.t (k int PRIMARY KEY, v int)")
    dead = ring.id(2)
    ring.kill(2)
    ring.done(0, "ALTER TABLE ks.t WITH comment = 'the log has a leader'")
    ring.node(cut_off).ports.scheduler.soon(ring.node(cut_off).metadata.hand_over)
    assert ring.world.run_until(lambda: ring.node(other).metadata.leads > 0, 10)
    (newcomer,) = ring.world.add_machines(1, lambda machine, ports: Doorkeeper(ring, machine, ports))
    newcomer.replaces = dead
    newcomer.start()
    # The follower has voted for the entry, and never hears that it is committed.
    assert ring.world.run_until(lambda: len(ring.node(other).view.members) == 4, 30)
    ring.world.network.cut(CUT)
    ring.run_for(0.1)
    assert len(ring.node(cut_off).view.members) == 3
    ring.run_for(20)
    assert ring.id(3) in ring.node(cut_off).view.members
    for index in (0, 1, 3):
        ring.done(index, f"UPDATE ks.t SET v = {index} WHERE k = 1")
        assert as_int(ring.done(cut_off, "SELECT v FROM ks.t WHERE k = 1").rows[0][0]) == index
