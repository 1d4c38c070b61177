"""An operator who gives the workload's keyspace preferred data centres and spans, and changes them during the faults.

The keyspace is sharded by key, and the machines differ in size. Each span keeps its replicas through all changes, while
its borders and leaders are drawn anew. So no change asks for nodes that have left, and every range has the run's
replication factor.
"""

from __future__ import annotations

from collections import Counter
from math import inf, isfinite
from typing import Any, Final

from ourodb.server.admin import bodies
from ourodb.server.admin.ranges import ranges_report
from ourodb.sim.checkers.places import Pin, check_places
from ourodb.sim.client import CqlClient
from ourodb.sim.workloads.stage import KEYSPACE, Script, Stage, insist
from ourodb.sim.world import World

BORDERS: Final = (-inf, 0, 1, 2, 3, 4, 6, 9, 20, 100, inf)
"""The workloads' keys are mostly small numbers."""
TOKENS: Final = (4, 16, 16, 32)
SPANS_MAX: Final = 3
OBEYED_SECONDS_MAX: Final = 150
"""A replica that has lost its leadership often waits up to 96 seconds before it asks again."""


class Pins:
    """The ``leaders`` and ``spans`` of one run. Create it before the machines start."""

    def __init__(self, world: World, stage: Stage) -> None:
        self._world = world
        self._stage = stage
        self._chance = chance = world.chance.child("pins")
        for machine in world.machines:
            machine.tokens = chance.choice(TOKENS)
        self._keyspace = Pin(-inf, inf, self._replicas(), ())
        self._spans = [
            Pin(-inf, inf, {} if chance.one_in(4) else self._replicas(), ())
            for _ in range(chance.between(1, SPANS_MAX))
        ]
        for pin in (self._keyspace, *self._spans):
            world.pinned |= Counter(pin.replicas)

    def set_up(self) -> Script[None]:
        """Create the keyspace, before the workload would."""
        self._draw()
        replication = {"class": "NetworkTopologyStrategy", **self._keyspace.replicas}
        statement = (
            f"CREATE KEYSPACE IF NOT EXISTS {KEYSPACE} WITH replication = {replication} AND consistency = 'global'"
            f" AND sharding = {{'by': 'key', 'key': 'bigint'}} AND {self._options()}"
        )
        self._world.tell("operator", statement)
        yield from insist(self._stage, statement, is_prepared=False)

    def alter(self, times: int, seconds: float) -> Script[None]:
        """Try to change the options so often within about this time."""
        client = CqlClient(self._world, self._world.machines)
        for _ in range(times):
            yield self._world.sleep(seconds / times * self._chance.between(1, 100) / 100)
            if self._stage.is_over:
                return
            self._draw()
            self._world.tell("operator", self._alteration())
            yield client.execute(self._alteration(), (), is_prepared=False)

    def check(self) -> Script[list[str]]:
        """Repeat the last change, which a fault may have hit. Return what the healed cluster doesn't obey in time."""
        yield from insist(self._stage, self._alteration(), is_prepared=False)
        problems = ["no node reports the ranges"]
        reports: list[Any] = []
        for _ in range(OBEYED_SECONDS_MAX):
            ranges_report(
                self._world.machines[0].program.member, bodies.Ranges(keyspace=KEYSPACE), reports.append
            )
            yield self._world.sleep(1)
            if reports and not (problems := check_places(reports[-1], self._keyspace, self._spans)):
                break
        return problems

    def _replicas(self) -> dict[str, int]:
        machines = self._chance.sample(self._world.machines, self._world.factor)
        return dict(Counter(machine.data_center for machine in machines))

    def _leaders(self, pin: Pin) -> list[str]:
        centers = sorted(pin.replicas or self._keyspace.replicas)
        return self._chance.sample(centers, self._chance.between(0 if pin.replicas else 1, len(centers)))

    def _draw(self) -> None:
        chance = self._chance
        self._keyspace = self._keyspace._replace(leaders=self._leaders(self._keyspace))
        borders = sorted(chance.sample(BORDERS, len(self._spans) + 2))
        # One of the intervals stays with the keyspace.
        places = chance.sample(range(len(borders) - 1), len(self._spans))
        self._spans = [
            Pin(borders[place], borders[place + 1], span.replicas, self._leaders(span))
            for place, span in zip(places, self._spans, strict=True)
        ]

    def _options(self) -> str:
        return options_of(self._keyspace, self._spans)

    def _alteration(self) -> str:
        return f"ALTER KEYSPACE {KEYSPACE} WITH {self._options()}"


def options_of(keyspace: Pin, spans: list[Pin]) -> str:
    """The options ``leaders`` and ``spans`` in CQL, which writes these lists and maps as Python does."""
    maps = [
        {name: key for name, key in (("from", span.first), ("before", span.before)) if isfinite(key)}
        | {
            name: said
            for name, said in (("replicas", span.replicas), ("leaders", list(span.leaders)))
            if said
        }
        for span in spans
    ]
    return f"leaders = {list(keyspace.leaders)} AND spans = {maps}"
