"""Nodes of a keyspace with leaders are killed, stopped, cut off and told another time, its ranges split and led by
others, while clients write and read at QUORUM and at ONE.

If this fails, somebody reads what was never so, loses a payment when a machine fails, or waits long for another leader.
``OURO_SEED`` chooses the order of faults.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest
from cassandra.cluster import Session
from cassandra.policies import WhiteListRoundRobinPolicy
from tests.harness.clocks import Clocks
from tests.harness.namespaces import Network
from tests.harness.nodes import NodeProcess
from tests.harness.pace import PacedStage
from tests.harness.ring import Ring, connect_to
from tests.harness.run import (
    IS_FULL,
    KILL,
    PAUSE,
    SECOND_NS,
    TEST_SECONDS_MAX,
    Fault,
    Run,
    cut_off,
    half_cut_off,
    impatient,
    link_cut,
    seed_of_run,
)

from ourodb.base.limits import GOSSIP_ROUND_MS
from ourodb.cql.schema.model import GLOBAL
from ourodb.sim.history import Operation
from ourodb.sim.workloads.append import AppendWorkload
from ourodb.sim.workloads.counter import CounterWorkload
from ourodb.sim.workloads.deletion import DeletionWorkload
from ourodb.sim.workloads.monotonic import MonotonicWorkload
from ourodb.sim.workloads.register import RegisterWorkload
from ourodb.sim.workloads.set import SetWorkload
from ourodb.testing.stage import Client, RingStage

pytestmark = [pytest.mark.slow, pytest.mark.soak(also=True), pytest.mark.timeout(TEST_SECONDS_MAX)]

CREWS = [
    (RegisterWorkload, 8),
    (AppendWorkload, 6),
    (SetWorkload, 8),
    (CounterWorkload, 6),
    (DeletionWorkload, 6),
    (MonotonicWorkload, 8),
]
OPERATIONS_MIN = 20_000 if IS_FULL else 1_000
"""Of each of the two runs."""
STEP_S = 60
LONG_S = 30 if IS_FULL else 8


class OpenStage(PacedStage):
    """Where clients ask any node."""

    def client(self, number: int) -> Client:
        return self._player.clients[0]


class HomeStage(PacedStage):
    """Where each client keeps to one node."""

    def client(self, number: int) -> Client:
        return self._player.clients[1 + self._home(number)]

    def note_home(self, operation: Operation) -> None:
        """Say in an operation which node was asked."""
        operation.coordinator = self._home(operation.process)

    def _home(self, number: int) -> int:
        return number % (len(self._player.clients) - 1)


class LedRun(Run):
    """A run where there are leaders: they take a while to be replaced. Who reads at ONE keeps to a node."""

    consistency = GLOBAL
    fault_seconds = 7.0 if IS_FULL else 3.0
    served_after_ns = 3 * SECOND_NS

    def _more_sessions(self) -> list[Session]:
        return [
            connect_to(node, execution_profiles=impatient(WhiteListRoundRobinPolicy([node.host])))
            for node in self.ring.nodes
        ]

    def _stage(self, name: str) -> RingStage:
        if name != MonotonicWorkload.name:
            return OpenStage(self.pace, self.player, self._chance.child(name), consistency=GLOBAL)
        stage = HomeStage(self.pace, self.player, self._chance.child(name), consistency=GLOBAL)
        stage.history.on_complete = stage.note_home
        return stage


def play(ring: Ring, faults: list[Fault]) -> None:
    run = LedRun(ring, seed_of_run(), faults)
    run.play(CREWS, OPERATIONS_MIN)
    run.judge()


def lead(node: NodeProcess) -> None:
    """Let a node lead all ranges."""
    number = next(one["id"] for one in node.admin("status")["members"] if one["is_this_node"])
    for one in node.admin("ranges", {})["ranges"]:
        node.admin("lead", {"range": one["id"], "node": number})


def split(node: NodeProcess) -> None:
    """Split the range that has most keys."""
    largest = max(node.admin("ranges", {})["ranges"], key=lambda one: one["keys"])
    node.admin("split", {"range": largest["id"]})


def wrong_clock(ring: Ring, clocks: Clocks, ahead_s: int) -> Fault:
    """A node's clock makes a step, and later one back."""

    def step_to(seconds: int) -> Callable[[NodeProcess], None]:
        return lambda node: clocks.set(ring.nodes.index(node) + 1, seconds)

    return Fault(f"clock {ahead_s:+} s", step_to(ahead_s), step_to(0))


def test_killed_stopped_told_another_time_split_and_led_by_others(
    make_ring: Callable[..., Ring], tmp_path: Path
) -> None:
    faults = [
        KILL,
        PAUSE,
        Fault("long pause", NodeProcess.pause, NodeProcess.resume, LONG_S),
        Fault("split", split, lambda node: None, 2),
        Fault("lead", lead, lambda node: None, 2),
    ]
    clocks = Clocks(tmp_path)
    ring = make_ring(environment=clocks.environment, gossip_ms=GOSSIP_ROUND_MS)
    faults += [wrong_clock(ring, clocks, STEP_S), wrong_clock(ring, clocks, -STEP_S)]
    play(ring.start(), faults)


def test_cut_off(network: Callable[[int], Network], make_ring: Callable[..., Ring]) -> None:
    ring = make_ring(network=network(3), gossip_ms=GOSSIP_ROUND_MS).start()
    play(ring, [cut_off(ring), half_cut_off(ring), link_cut(ring)])
