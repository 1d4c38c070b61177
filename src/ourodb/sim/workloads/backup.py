"""Clients insert and delete rows while an operator takes backups, and restores each under a new name.

Faults strike both. The healed cluster must give one more backup and restore it. Then a client reads all restored
tables.
"""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import Final
from uuid import uuid5

from ourodb.backup.load.messages import Begin, Wanted
from ourodb.backup.load.requests import begin
from ourodb.cql.schema.definitions import definition_of
from ourodb.cql.schema.model import EVENTUAL
from ourodb.errors import OuroError
from ourodb.sim.backups import Backup, Operator
from ourodb.sim.checkers.backups import check_restored
from ourodb.sim.machine import Machine
from ourodb.sim.workloads.stage import KEYSPACE, NeverDone, Script, Stage, perform, read_all, set_up_tables
from ourodb.sim.world import World

TABLE: Final = "elements"
CREATE: Final = f"CREATE TABLE IF NOT EXISTS {KEYSPACE}.{TABLE} (p bigint, id bigint, PRIMARY KEY (p, id))"
INSERT: Final = f"INSERT INTO {KEYSPACE}.{TABLE} (p, id) VALUES (?, ?)"
DELETE: Final = f"DELETE FROM {KEYSPACE}.{TABLE} WHERE p = ? AND id = ?"
PARTITIONS: Final = 12
LAST_TRIES: Final = 5


class BackupWorkload:
    """Runs the clients, and the operator beside the first."""

    name = "backup"

    def __init__(self, stage: Stage, world: World) -> None:
        self._stage = stage
        self._world = world
        self._chance = world.chance.child("backups")
        self._operator = Operator(world)
        self._inserted: list[int] = []
        self._times: dict[str, tuple[int, int]] = {}
        """When each backup began and ended, by the table into which it is restored."""
        self._problems: list[str] = []

    def set_up(self) -> Script[None]:
        yield from set_up_tables(self._stage, [CREATE])

    def run_client(self, number: int) -> Script[None]:
        stage = self._stage
        operator = self._world.spawn(self._operate()) if number == 0 else None
        # On the ring a deletion must win whatever the clocks say.
        insert = f"{INSERT} USING TIMESTAMP 1" if stage.consistency == EVENTUAL else INSERT
        while not stage.is_over:
            yield stage.sleep(stage.random.below(50) / 1000)
            kind, statement, element = "insert", insert, len(stage.history)
            if self._inserted and stage.random.one_in(3):
                kind, statement, element = "delete", DELETE, self._inserted.pop(0)
            values = element % PARTITIONS, element
            reply = yield from perform(stage, stage.history.invoke(number, kind, element), statement, values)
            if kind == "insert" and reply.error is None:
                self._inserted.append(element)
        if operator is not None:
            yield operator

    def _operate(self) -> Script[None]:
        while not self._stage.is_over:
            yield from self._back_up_and_restore()
            # The pauses grow, so that a long run has few tables.
            yield self._world.sleep(self._chance.below(300 * (len(self._times) + 1)) / 1000)

    def _any_machine(self) -> Script[Machine]:
        while not (ready := self._world.ready):
            yield self._world.sleep(0.1)
        return self._chance.choice(ready)

    def _back_up_and_restore(self) -> Script[OuroError | None]:
        world, operator = self._world, self._operator
        machine = yield from self._any_machine()
        began_ns = world.loop.now_ns
        preferred = self._chance.shuffled(list(machine.program.node.view.members))
        backup = yield from operator.take(machine, preferred=tuple(preferred))
        if isinstance(backup, OuroError):
            world.tell("operator", f"a backup fails: {backup}")
            return backup
        name = f"restored_{backup.run}"
        self._times[name] = began_ns, world.loop.now_ns
        yield from operator.end((yield from self._any_machine()), backup)
        machine = yield from self._any_machine()
        begun = yield from operator.call(
            machine, partial(begin, machine.program.member, _request(backup, name))
        )
        world.tell("operator", f"restores backup {backup.run} as {name}: {begun}")
        while any(agent.node.view.restores.run for agent in operator.equip()):
            yield world.sleep(0.1)
        return begun if isinstance(begun, OuroError) else None

    def finish(self) -> Script[None]:
        stage = self._stage
        for _ in range(LAST_TRIES):
            if (error := (yield from self._back_up_and_restore())) is None:
                break
            yield stage.sleep(2)
        else:
            raise NeverDone(f"no backup is restored: {error}")
        tables = self._world.machines[0].program.node.view.schema.keyspaces[KEYSPACE].tables
        for name, times in self._times.items():
            # A fault may have kept any restore but the last from beginning.
            if name in tables or times == max(self._times.values()):
                reply = yield from read_all(stage, f"SELECT id FROM {KEYSPACE}.{name}", stage.level)
                self._problems += check_restored(stage.history, *times, reply.ids())

    def problems(self) -> list[str]:
        return self._problems


def _request(backup: Backup, name: str) -> Begin:
    at_us = backup.cut.moment_us
    keyspace = backup.keyspace(KEYSPACE, at_us)
    table = keyspace.tables[TABLE]
    keyspace = replace(keyspace, tables={name: replace(table, name=name, id=uuid5(table.id, name))})
    wanted = Wanted(definition_of(keyspace), KEYSPACE, str(backup.run), at_us, tables={name: TABLE})
    return Begin("memory", (wanted,))
