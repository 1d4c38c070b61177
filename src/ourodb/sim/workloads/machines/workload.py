"""Runs open transactions in PostgreSQL's keyspace and a growing set on the ring, while the operator changes machines.

Both workloads keep their own checkers. Besides, each operation must end, and no range may ever be given two replicas on
one machine.
"""

from __future__ import annotations

from typing import Final

from ourodb.sim.faults.hand import Hand
from ourodb.sim.workloads.machines.hosts import crowded
from ourodb.sim.workloads.machines.operator import Operator
from ourodb.sim.workloads.open_transactions.applications import APPLICATIONS
from ourodb.sim.workloads.open_transactions.workload import OpenWorkload, Setting
from ourodb.sim.workloads.set import SetWorkload
from ourodb.sim.workloads.stage import KEYSPACE, Script, Stage, insist
from ourodb.sim.world import World

REPLICATION: Final = "{'class': 'NetworkTopologyStrategy', 'dc1': 3}"
CREATE_KEYSPACE: Final = f"CREATE KEYSPACE IF NOT EXISTS {KEYSPACE} WITH replication = {REPLICATION}"
RING_CLIENT: Final = 1
"""The other clients run transactions."""


class MachinesWorkload:
    """Whole machines are lost, replaced, decommissioned and removed."""

    name = "machines"

    def __init__(self, stage: Stage, world: World) -> None:
        chance = world.chance.child("setting")
        self._stage = stage
        self._operator = Operator(world)
        # The application ``spaces`` sets the clocks hours ahead at its end.
        application = chance.choice([name for name in APPLICATIONS if name != "spaces"])
        setting = Setting((application,), splits=chance.choice((2, 3)), all_serve=chance.one_in(4))
        self._transactions = OpenWorkload(stage, world, setting)
        self._ring = SetWorkload(stage)

    def set_up(self) -> Script[None]:
        yield from self._transactions.set_up()
        yield from insist(self._stage, CREATE_KEYSPACE, is_prepared=False)
        yield from self._ring.set_up()

    def run_client(self, number: int) -> Script[None]:
        yield from (self._ring if number == RING_CLIENT else self._transactions).run_client(number)

    def operate(self, hand: Hand) -> Script[None]:
        """Change the machines. The clients go on until that is over."""
        yield from self._operator.run(hand)

    def finish(self) -> Script[None]:
        yield from self._ring.finish()
        yield from self._transactions.finish()

    def problems(self) -> list[str]:
        return crowded(self._operator.view) + self._ring.problems() + self._transactions.problems()
