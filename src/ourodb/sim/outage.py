"""An outage of days after a run: replicas diverge, hints expire, tombstones outlive gc grace, and repair must mend it.

A run lasts seconds and keeps a majority up, so hints bring each replica all that it missed. Here every node is a
replica of a new table. Each is cut off from all others, and a client at each writes at ONE: each replica of a row gets
the row, a deletion of it, or nothing. Then all nodes stop, and start again days later. One may lose its power during
the repair that follows.

Once the repair is recorded as done, the nodes may purge the tombstones. So each replica alone must then show exactly
the rows that some replica got and none deleted.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import permutations, product
from typing import Final

from ourodb.base.ports import MICROS
from ourodb.cql.wire.codes import Consistency
from ourodb.node.member import Member
from ourodb.replication.ring.repair.requests import Wish
from ourodb.sim import ouro
from ourodb.sim.client import CqlClient
from ourodb.sim.machine import Machine
from ourodb.sim.run import Inspect, Plan
from ourodb.sim.tasks import gather
from ourodb.sim.workloads.stage import KEYSPACE, Reply, Script, Stage, insist
from ourodb.sim.world import World

OUTAGE: Final = "outage"
"""The name of its keyspace and of its table."""
TABLE: Final = f"{OUTAGE}.{OUTAGE}"
CREATE: Final = f"CREATE TABLE IF NOT EXISTS {TABLE} (p bigint, c bigint, v bigint, PRIMARY KEY (p, c))"
WRITE: Final = f"UPDATE {TABLE} USING TIMESTAMP 1 SET v = 1 WHERE p = {{p}} AND c = {{c}}"
DELETE_PARTITION: Final = f"DELETE FROM {TABLE} USING TIMESTAMP 2 WHERE p = {{p}}"
DELETIONS: Final = (
    DELETE_PARTITION,
    f"{DELETE_PARTITION} AND c = {{c}}",
    f"{DELETE_PARTITION} AND c >= {{c}} AND c < {{c}} + 1",
    f"DELETE v FROM {TABLE} USING TIMESTAMP 2 WHERE p = {{p}} AND c = {{c}}",
    f"UPDATE {TABLE} USING TIMESTAMP 2 AND TTL 60 SET v = 2 WHERE p = {{p}} AND c = {{c}}",
)

PARTITIONS: Final = 10
ROWS: Final = 4
"""Of each partition."""
DAY_US: Final = 86_400 * MICROS
WAIT_SECONDS_MAX: Final = 150
POLL_S: Final = 0.05


def inspection(plan: Plan) -> Inspect:
    """Return ``ouro.inspect``, followed by the plan's outage if it has one."""

    def inspect(world: World, stage: Stage) -> Script[list[str]]:
        problems = yield from ouro.inspect(world, stage)
        if problems or not plan.outage_days or len(world.machines) == 1:
            return problems
        return (yield from Outage(world, stage).run(plan.outage_days))

    return inspect


class Outage:
    """One outage of a healed cluster."""

    def __init__(self, world: World, stage: Stage) -> None:
        self._stage = stage
        self._world = world
        self._chance = world.chance.child("outage")
        self._paths = [(one.index, other.index) for one, other in permutations(world.machines, 2)]
        self._deleted: set[tuple[int, int]] = set()

    def run(self, days: int) -> Script[list[str]]:
        """Return the rows that are wrong on some replica afterwards."""
        world = self._world
        yield from self._set_up()
        world.network.cut(self._paths)
        yield gather([world.spawn(self._diverge(*one)) for one in self._draw_writes().items()])
        restart_s = yield from self._pass_days(days)
        yield from self._repair(restart_s)
        # A replica that is cut off answers from its own rows.
        world.network.cut(self._paths)
        checks = [world.spawn(self._check(machine)) for machine in world.machines]
        yield gather(checks)
        return [problem for check in checks for problem in check.value]

    def _set_up(self) -> Script[None]:
        factor = len(self._world.machines)
        self._world.tell("world", "an outage begins")
        replication = f"{{'class': 'SimpleStrategy', 'replication_factor': {factor}}}"
        for statement in (
            # Its repair would take longer than the whole run.
            f"DROP KEYSPACE IF EXISTS {KEYSPACE}",
            f"CREATE KEYSPACE IF NOT EXISTS {OUTAGE} WITH replication = {replication}",
            CREATE,
        ):
            yield from insist(self._stage, statement, is_prepared=False)
        yield from self._until(self._is_whole, "the nodes don't agree")

    def _draw_writes(self) -> dict[Machine, list[str]]:
        """Return the statements of each machine. Few get a row or its deletion, so that these meet late."""
        chance, machines = self._chance, self._world.machines
        statements: dict[Machine, list[str]] = {machine: [] for machine in machines}
        for p, c in product(range(PARTITIONS), range(ROWS)):
            deleting, *others = chance.shuffled(machines)
            for machine in others[: chance.choice((1, 1, 2))]:
                statements[machine].append(WRITE.format(p=p, c=c))
            deletion = DELETIONS[p % len(DELETIONS)]
            is_whole = deletion == DELETE_PARTITION
            if c == 0 or not (is_whole or chance.one_in(3)):
                statements[deleting].append(deletion.format(p=p, c=c))
                self._deleted.update(product([p], range(ROWS) if is_whole else [c]))
        return statements

    def _diverge(self, machine: Machine, statements: list[str]) -> Script[None]:
        client = CqlClient(self._world, [machine], moves=False)
        for statement in statements:
            yield from self._execute(client, statement)

    def _pass_days(self, days: int) -> Script[int]:
        """Restart all nodes with a later time, and return it. Repair needs all clocks to agree."""
        machines = self._world.machines
        for machine in machines:
            machine.stop()
        yield from self._until(lambda: all(one.process is None for one in machines), "the nodes don't stop")
        later_us = machines[0].clock.wall_us() + days * DAY_US
        for machine in machines:
            # This also ends the connections, whose buffers would deliver the writes once the network heals.
            machine.lose_power()
            machine.jump(later_us - machine.clock.wall_us())
        self._world.network.heal(self._paths)
        for machine in machines:
            machine.start()
        yield from self._until(self._is_whole, "the nodes don't come back")
        return later_us // MICROS

    def _repair(self, restart_s: int) -> Script[None]:
        """Wait for the first repair. A second one would hide what the first has left."""
        world = self._world
        for node in ouro.nodes(world).values():
            node.repairs.ask(Wish(restart_s))
        if self._chance.one_in(4):
            yield world.sleep(self._chance.below(50) / 1000)
            victim = self._chance.choice(world.machines)
            victim.lose_power()
            victim.start()
            yield from self._until(self._is_whole, f"{victim.name} doesn't come back")
        yield from self._until(
            lambda: all(_compared_s(one) >= restart_s for one in world.machines), "repair doesn't end"
        )

    def _check(self, machine: Machine) -> Script[list[str]]:
        client = CqlClient(self._world, [machine], moves=False)
        problems = []
        for p in range(PARTITIONS):
            reply = yield from self._execute(client, f"SELECT c FROM {TABLE} WHERE p = {p}")
            found = reply.ids()
            for c in range(ROWS):
                if (c in found) == ((p, c) in self._deleted):
                    wrong = "has a deleted row" if c in found else "lacks a row"
                    problems.append(f"after an outage and a repair {machine.name} {wrong}: p = {p}, c = {c}")
        return problems

    def _execute(self, client: CqlClient, statement: str) -> Script[Reply]:
        return insist(self._stage, statement, client=client, consistency=Consistency.ONE, is_prepared=False)

    def _is_whole(self) -> bool:
        return self._world.ready == self._world.machines and not ouro.disagreements(self._world)

    def _until(self, condition: Callable[[], bool], failure: str) -> Script[None]:
        if not (yield from self._world.poll(condition, WAIT_SECONDS_MAX, POLL_S)):
            raise TimeoutError(f"in an outage, {failure} within {WAIT_SECONDS_MAX} s")


def _compared_s(machine: Machine) -> int:
    """Return the time as of which a machine has recorded the whole table as compared."""
    node: Member = machine.program.member
    table = node.view.schema.keyspaces[OUTAGE].tables[OUTAGE]
    return node.rows.compared.least_since(table.incarnation, b"", None)
