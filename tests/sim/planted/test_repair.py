"""Mistakes planted in how copies on the ring compare themselves, and in when deletions go, that have to be found.

If this fails, it is blind to rows that come back, and a clean run with nodes that are away for long says little.
"""

from __future__ import annotations

from collections.abc import Callable

import pytest
from tests.harness.hours import WINDOW_S, shorten
from tests.sim.planted.hunt import Mistake, hunt

from ourodb.base.ports import NodeId
from ourodb.base.time_slices import SlicedWork
from ourodb.config import Config
from ourodb.replication.ring.repair import comparison
from ourodb.replication.ring.repair.comparison import Comparisons, Unit
from ourodb.sim import ouro
from ourodb.sim.faults.hand import Hand, Script
from ourodb.sim.faults.kinds import FAULTS
from ourodb.sim.machine import Machine
from ourodb.sim.tasks import S, sleep
from ourodb.sim.workloads import deletion
from ourodb.storage.purge import purge
from ourodb.storage.records.mutation import Mutation


def hastily(config_of: Callable[[Machine], Config]) -> Callable[[Machine], Config]:
    """Configures nodes that compare their copies all the time, and keep hints for a moment."""

    def hasty(machine: Machine) -> Config:
        machine.hint_window_s, machine.repair_every_s = WINDOW_S, 2
        return config_of(machine)

    return hasty


def where_nodes_are_away_for_long(patch: pytest.MonkeyPatch) -> None:
    """They miss more than hints bring them, and deletions go as soon as they may."""

    def die(hand: Hand) -> Script:
        victim = hand.take_victim()
        if victim is not None:
            victim.kill()
            yield sleep(hand.world.loop, hand.chance.between(1, 4 * WINDOW_S) * S)
            victim.start()
            hand.release(victim)

    patch.setattr(ouro, "config_of", hastily(ouro.config_of))
    patch.setitem(FAULTS, "kill", die)
    shorten(patch.setattr)
    table = f"{deletion.CREATE} WITH gc_grace_seconds = {WINDOW_S} AND tombstone_gc = {{'mode': 'repair'}}"
    patch.setattr(deletion, "CREATE", table)


def deletions_that_wait_for_nobody(patch: pytest.MonkeyPatch) -> None:
    """As in Cassandra: gc grace after they came they go, whoever lacks them."""
    patch.setattr(purge._Visit, "_is_held_back", lambda self, second: False)


def ranges_that_count_as_resting(patch: pytest.MonkeyPatch) -> None:
    """Nothing is read of them, though there were writes since they were compared."""
    compare = Comparisons.comparing

    def comparing_nothing(self: Comparisons, unit: Unit, moved: int, *, reads_all: bool) -> SlicedWork[None]:
        return compare(self, unit, moved, reads_all=False)

    patch.setattr(comparison, "_are_resting", lambda known, now_s: True)
    patch.setattr(Comparisons, "comparing", comparing_nothing)


def differences_that_nobody_has_to_acknowledge(patch: pytest.MonkeyPatch) -> None:
    """A range counts as compared though a replica wasn't given what it lacks."""

    def giving(self: Comparisons, node: NodeId, mutations: list[Mutation]) -> SlicedWork[None]:
        yield 1

    patch.setattr(Comparisons, "_giving", giving)


@pytest.mark.parametrize(
    "mistake",
    [
        deletions_that_wait_for_nobody,
        ranges_that_count_as_resting,
        differences_that_nobody_has_to_acknowledge,
    ],
)
def test_mistakes_are_found(mistake: Mistake) -> None:
    hunt(
        mistake,
        ("a deleted element", "replicas differ"),
        "deletion",
        ("kill", "partition"),
        circumstances=where_nodes_are_away_for_long,
        seconds=20,
        # Deletions arrive at different times, and then mean nothing at different times.
        quiet_seconds=3 * WINDOW_S,
        clients=2,
        gap_ms_max=3_000,
        leisure=36,
        first=1,
    )
