"""A node whose clock is a day off, while most others are right: it goes by theirs.

If this fails, rows expire too early or too late there, and what still counts elsewhere is purged from its copy.
"""

from __future__ import annotations

import pytest

from ourodb.cluster.gossip.common_time import CommonTime
from ourodb.cql.schema.model import EVENTUAL, GLOBAL
from ourodb.cql.wire.codes import Consistency
from ourodb.sim.client import CqlClient
from ourodb.sim.machine import Machine
from ourodb.sim.ouro import build_node
from ourodb.sim.run import SimStage
from ourodb.sim.workloads.stage import Reply, bigint, set_up_tables
from ourodb.sim.world import World

pytestmark = pytest.mark.slow

TABLE = "CREATE TABLE IF NOT EXISTS sim.locks (id bigint PRIMARY KEY, holder bigint)"
LOCKS = 20
DAY_US = 86_400 * 1_000_000
PURGES_S = 25
"""Time for two."""


@pytest.fixture(autouse=True)
def frequent_purges(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ourodb.storage.purge.upkeep.PURGE_EVERY_MS", 10_000)


class Locks:
    """Rows that are there for two hours, written through each node."""

    def __init__(self, consistency: str, wrong_by_us: int) -> None:
        self.world = World(1)
        self.machines = list(self.world.add_machines(3, build_node))
        self.world.start(self.machines)
        self.world.carry_out(set_up_tables(SimStage(self.world, consistency=consistency), [TABLE]), 20)
        self.take(0)
        self.machines[2].jump(wrong_by_us)
        self.world.run_for(1)
        self.take(LOCKS)

    def ask(self, machine: Machine, statement: str, *values: bytes, level: int = Consistency.ONE) -> Reply:
        client = CqlClient(self.world, [machine])

        def script():
            return (yield client.execute(statement, values, consistency=level))

        reply = self.world.carry_out(script(), 20)
        client.close()
        assert reply.error is None, reply.error
        return reply

    def take(self, first: int) -> None:
        for number in range(first, first + LOCKS):
            machine = self.machines[number % 3]
            statement = "INSERT INTO sim.locks (id, holder) VALUES (?, 1) IF NOT EXISTS USING TTL 7200"
            self.ask(machine, statement, bigint(number), level=Consistency.QUORUM)

    def held(self) -> list[int]:
        """How many each node sees by itself."""
        return [len(self.ask(machine, "SELECT id, holder FROM sim.locks").rows) for machine in self.machines]


@pytest.mark.parametrize("consistency", [EVENTUAL, GLOBAL])
@pytest.mark.parametrize("wrong_by_us", [DAY_US, -DAY_US], ids=["ahead", "behind"])
def test_nothing_expires_before_its_time_or_is_purged(consistency: str, wrong_by_us: int) -> None:
    locks = Locks(consistency, wrong_by_us)
    locks.world.run_for(PURGES_S)
    assert locks.held() == [2 * LOCKS] * 3
    taken = locks.ask(
        locks.machines[2],
        "INSERT INTO sim.locks (id, holder) VALUES (?, 2) IF NOT EXISTS",
        bigint(1),
        level=Consistency.QUORUM,
    )
    assert taken.cell("[applied]") == b"\x00"


@pytest.mark.parametrize("consistency", [EVENTUAL, GLOBAL])
def test_without_the_common_time_rows_are_lost(consistency: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """What holds above holds because of it."""
    monkeypatch.setattr(CommonTime, "wall_us", lambda self: self._clock.wall_us())
    locks = Locks(consistency, DAY_US)
    locks.world.run_for(PURGES_S)
    assert locks.held() != [2 * LOCKS] * 3


def test_what_expires_is_gone_everywhere_at_the_same_time() -> None:
    locks = Locks(GLOBAL, -DAY_US)
    for machine in locks.machines:
        machine.jump(7_300 * 1_000_000)
    locks.world.run_for(PURGES_S)
    assert locks.held() == [0] * 3
