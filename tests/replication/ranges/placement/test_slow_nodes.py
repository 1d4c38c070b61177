"""A slow node hands its ranges over, and gets them back.

If these fail, clients wait for one bad machine, or leaders wander through a cluster that is only busy or far apart.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from itertools import combinations
from statistics import median

import pytest
from tests.harness.variants import sampled
from tests.harness.virtual_ring import Ring
from tests.replication.test_detours import KEYS, warnings, with_leaders

from ourodb.cql.wire.codes import Consistency
from ourodb.replication.ranges.placement.slow_nodes import PROBE
from ourodb.sim.client import CqlClient
from ourodb.sim.network import Latency

pytestmark = pytest.mark.slow

Mend = Callable[[], object]


def throttle(ring: Ring, index: int, paused_s: float = 0.7, running_s: float = 0.1) -> Mend:
    lasts = [True]

    def script() -> Iterator[object]:
        while lasts:
            ring.machines[index].pause()
            yield ring.world.sleep(paused_s)
            ring.machines[index].resume()
            yield ring.world.sleep(running_s)

    ring.world.spawn(script())
    return lasts.clear


def slow_disk(ring: Ring, index: int) -> Mend:
    conditions = ring.machines[index].disk.conditions
    usual_us, conditions.sync_us = conditions.sync_us, 80_000
    return partial(setattr, conditions, "sync_us", usual_us)


def links(ring: Ring, index: int, round_trip_ms: int = 1, bytes_per_s: int | None = None) -> Mend:
    for other in ring.machines:
        if other.index != index:
            ring.world.network.set_link(index, other.index, round_trip_ms, bytes_per_s)
    return partial(links, ring, index)


narrow = partial(links, bytes_per_s=44_000)


class Load:
    """Clients of machine 1 write to each range. Machine 0 leads one of them, and the metadata log."""

    def __init__(self, nodes: int = 3, seed: int = 1, row_bytes: int = 4_000) -> None:
        self.ring = ring = with_leaders(nodes, seed)
        ring.done(0, "ALTER TABLE ks.t ADD b blob")
        for pair in combinations(range(nodes), 2):
            ring.world.network.set_link(*pair, 1)
        self._latencies: dict[int, list[int]] = {key: [] for key in KEYS}
        for key in KEYS:
            ring.world.spawn(self._write(key, bytes(row_bytes)))
        self.usual_ns = self.latency_ns()
        assert ring.id(0) in self.leaders()

    def _write(self, key: int, value: bytes) -> Iterator[object]:
        world = self.ring.world
        client = CqlClient(world, [self.ring.machines[1]], moves=False)
        while True:
            began_ns = world.loop.now_ns
            yield client.execute(
                f"UPDATE ks.t SET b = ? WHERE k = {key}", [value], consistency=Consistency.QUORUM
            )
            self._latencies[key].append(world.loop.now_ns - began_ns)
            yield world.sleep(0.25)

    def latency_ns(self) -> float:
        """The median of the slowest range in the next seconds of virtual time."""
        self._latencies = {key: [] for key in KEYS}
        self.ring.run_for(4)
        return max(map(median, self._latencies.values()))

    def leaders(self) -> list[int]:
        return [replica.leader for replica in self.ring.node(1).range_store.replicas.values()]

    def terms(self) -> list[int]:
        return [replica.term for replica in self.ring.node(1).range_store.replicas.values()]


HARMS = {
    "long pauses": throttle,
    "a quota": partial(throttle, paused_s=0.09, running_s=0.01),
    "disk": slow_disk,
    "narrow links": narrow,
}


@pytest.mark.smoke
@pytest.mark.parametrize("harm", HARMS)
def test_a_slow_node_hands_over_until_it_is_well(harm: str) -> None:
    load = Load()
    ring, leaders = load.ring, load.leaders()
    mend = HARMS[harm](ring, 0)
    ring.run_for(15)
    assert ring.id(0) not in [*load.leaders(), ring.node(1).metadata.leader]
    assert load.latency_ns() <= 2 * load.usual_ns
    for (text,) in warnings(ring, "slow"):
        assert text.startswith(f"node {ring.id(0)} is slow")
        assert ("disk" in text) == (harm == "disk")
    terms = load.terms()
    ring.run_for(25)
    assert load.terms() == terms
    mend()
    assert ring.world.run_until(lambda: load.leaders() == leaders, 40)
    assert not any(warnings(ring, "slow"))


def busy(ring: Ring) -> None:
    ring.node(0).foundation.slow_nodes.work = lambda: (ring.world.loop.now_ns, 0)
    throttle(ring, 0, 0.09, 0.01)


def equal_disks_and_late_neighbours(ring: Ring) -> None:
    """The neighbours may put their whole wait down to their loops. Their disks need not be quicker for that."""

    def script() -> Iterator[object]:
        while True:
            ring.node(1).peers.congestion.late_ms = ring.node(2).peers.congestion.late_ms = 45
            yield ring.world.sleep(0.005)

    for index in range(3):
        slow_disk(ring, index)
    ring.world.spawn(script())


def of_an_older_release(ring: Ring) -> None:
    """Machine 2 sends no probes and takes them for pings, so the throttled machine has only one witness."""
    node = ring.node(2)
    node.foundation.slow_nodes.stop()
    node.foundation.slow_nodes.tick = lambda *arguments: None
    node.foundation.slow_nodes.heard = lambda link, peer, flags, body: node.foundation.pings.heard(
        link, peer, flags, PROBE, body
    )
    throttle(ring, 0)


HARMLESS: dict[str, Callable[[Ring], object]] = {
    "one is far": lambda ring: links(ring, 0, 300),
    "one is of an older release": of_an_older_release,
    "one is busy": busy,
    "one pauses once": lambda ring: throttle(ring, 0, 2.5, 100),
    "all are throttled": lambda ring: [throttle(ring, index, 0.1 + index / 70, 0.03) for index in range(3)],
    "all disks are slow": lambda ring: [slow_disk(ring, index) for index in range(3)],
    "all disks are slow, and the other loops late": equal_disks_and_late_neighbours,
    "all links are narrow": lambda ring: [narrow(ring, index) for index in range(3)],
    "one link is narrow": lambda ring: ring.world.network.set_link(0, 1, 1, 44_000),
}


@pytest.mark.parametrize("case", HARMLESS)
def test_no_false_alarm(case: str) -> None:
    ring = Load().ring
    HARMLESS[case](ring)
    for _ in range(4):
        ring.run_for(5)
        assert not any(warnings(ring, "slow"))


@pytest.mark.parametrize("bytes_per_s", sampled([44_000, 250_000, 400_000, 600_000], usual=[44_000, 400_000]))
def test_a_leader_that_fills_equal_links_stays(bytes_per_s: int) -> None:
    ring = with_leaders()
    ring.done(0, "ALTER TABLE ks.t ADD b blob")
    for index in range(3):
        links(ring, index, 1, bytes_per_s)
    leaders = [replica.leader for replica in ring.node(0).range_store.replicas.values()]
    statement = f"UPDATE ks.t SET b = ? WHERE k = {KEYS[leaders.index(ring.id(0))]}"

    def write() -> Iterator[object]:
        client = CqlClient(ring.world, [ring.machines[0]], moves=False)
        while True:
            yield client.execute(statement, [bytes(bytes_per_s // 4)], consistency=Consistency.QUORUM)

    ring.world.spawn(write())
    assert not ring.world.run_until(lambda: bool(ring.node(1).peers.slow), 30)


def test_a_node_that_its_own_location_finds_quick_is_not_slow() -> None:
    ring = with_leaders(5)
    for other in (1, 2, 3):
        ring.world.network.set_latency(0, other, Latency(20_000, 200_000))
    for index in range(5):
        # They were never near.
        ring.node(index).foundation.slow_nodes.stop()
    assert not ring.world.run_until(lambda: bool(ring.node(1).peers.slow), 30)
