"""Workloads in which the first client takes one cut after the other, and judges the rows that each has."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from tests.backup.cuts import PARTITIONS, earliest_us, rows_in
from tests.harness.hours import WINDOW_S

from ourodb.errors import OuroError
from ourodb.sim.backups import Backup, Operator
from ourodb.sim.faults.paths import between
from ourodb.sim.history import Outcome
from ourodb.sim.machine import Machine
from ourodb.sim.run import SimStage
from ourodb.sim.trace import Kind
from ourodb.sim.workloads.stage import KEYSPACE, NeverDone, Script, bigint, insist, perform, set_up_tables

BALANCE: Final = 1_000
MOMENTS: Final = 3
"""Earlier ones that are read from each cut."""
LAST_TRIES: Final = 3
AWAY_S: Final = 3 * WINDOW_S
SLOW_FLUSH_MS: Final = 24_000


def _table(name: str, columns: str) -> str:
    return (
        f"CREATE TABLE IF NOT EXISTS {KEYSPACE}.{name} (p bigint, id bigint, {columns}, PRIMARY KEY (p, id))"
    )


class Runner:
    """Takes the cuts of a workload.

    Attributes:
        taken: each cut, with the virtual times at which its run began and it was there.
    """

    def __init__(self, stage: SimStage) -> None:
        self.taken: list[tuple[Backup, int, int]] = []
        self.problems: list[str] = []
        self.world = stage._world
        self.cluster = Operator(self.world)
        self.chance = self.world.chance.child("runner")
        # Mostly a copy follows at once; sometimes much happens before it.
        self.cluster.flush_ms = lambda machine: self.chance.choice((0, 0, 0, 40, 800))
        self._stage = stage

    def run(self) -> Script[None]:
        while not self._stage.is_over:
            yield from self.take()
            yield self.world.sleep(self.chance.below(200) / 1000)

    def take(self, first: Sequence[Machine] = ()) -> Script[Backup | OuroError | None]:
        """Take a cut that prefers any nodes, or these before all others."""
        ready = [machine for machine in self.world.machines if machine.is_ready]
        if not ready:
            return None
        order = [*first, *self.chance.shuffled(ready)]
        preferred = tuple(dict.fromkeys(machine.program.node.peers.me for machine in order))
        began_ns = self.world.loop.now_ns
        taken = yield from self.cluster.take(self.chance.choice(ready), preferred=preferred)
        if isinstance(taken, Backup):
            self.taken.append((taken, began_ns, self.world.loop.now_ns))
        return taken

    def until_all_are_up(self) -> Script[None]:
        while not all(
            one.is_ready and all(one.program.node.peers.up.values()) for one in self.world.machines
        ):
            yield self.world.sleep(0.005)

    def finish(self) -> Script[None]:
        """A healed cluster has to give a cut, and to keep nothing after its run."""
        for _ in range(LAST_TRIES):
            taken = yield from self.take()
            if isinstance(taken, Backup):
                break
        else:
            raise NeverDone(f"no cut: {taken}")
        yield from self.cluster.end(self.world.machines[0], taken)
        yield self.world.sleep(1)
        self.problems += [
            f"node {agent.node.peers.me} keeps a copy, or doesn't purge"
            for agent in self.cluster.equip()
            if agent.kept or agent.node.upkeep.is_purge_held or agent.node.range_store.is_past_held
        ]


class Transfers:
    """Transactions move money and note it. At each moment of a cut the notes explain all balances."""

    name = "cuts of transfers"

    def __init__(self, stage: SimStage) -> None:
        self.runner = Runner(stage)
        self._stage = stage
        self._count = 0

    def set_up(self) -> Script[None]:
        notes = _table("notes", "n bigint, payer bigint, payee bigint")
        yield from set_up_tables(self._stage, (_table("accounts", "n bigint, balance bigint"), notes))
        opened = " ".join(
            f"INSERT INTO {KEYSPACE}.accounts (p, id, n, balance) VALUES ({n}, 0, {n}, {BALANCE});"
            for n in range(PARTITIONS)
        )
        yield from insist(
            self._stage, f"BEGIN TRANSACTION {opened} COMMIT TRANSACTION", (), is_prepared=False
        )
        self._opened_us = max(machine.clock.wall_us() for machine in self.runner.world.machines) + 10_000

    def run_client(self, number: int) -> Script[None]:
        stage = self._stage
        if number == 0:
            yield from self.runner.run()
        statement = f"""BEGIN TRANSACTION
            UPDATE {KEYSPACE}.accounts SET balance -= 1 WHERE p = ? AND id = 0;
            UPDATE {KEYSPACE}.accounts SET balance += 1 WHERE p = ? AND id = 0;
            INSERT INTO {KEYSPACE}.notes (p, id, n, payer, payee) VALUES (?, ?, ?, ?, ?);
        COMMIT TRANSACTION"""
        while not stage.is_over:
            payer, payee = stage.random.sample(range(PARTITIONS), 2)
            n = self._count = self._count + 1
            values = [bigint(value) for value in (payer, payee, n % PARTITIONS, n, n, payer, payee)]
            yield from perform(stage, stage.history.invoke(number, "transfer", n), statement, values)
            yield stage.sleep(stage.random.below(100) / 1000)

    def finish(self) -> Script[None]:
        yield from self.runner.finish()

    def problems(self) -> list[str]:
        found = [
            problem for taken, began_ns, _ in self.runner.taken for problem in self._judge(taken, began_ns)
        ]
        return found[:5] + self.runner.problems

    def _judge(self, taken: Backup, began_ns: int) -> Iterator[str]:
        moment_us = taken.cut.moment_us
        since_us = min(max(earliest_us(taken, KEYSPACE), self._opened_us), moment_us)
        earlier = [self.runner.chance.between(since_us, moment_us) for _ in range(MOMENTS - 1)]
        for at_us in (since_us, *earlier, moment_us):
            notes = rows_in(taken, KEYSPACE, "notes", at_us)
            balances = dict.fromkeys(range(PARTITIONS), BALANCE)
            for note in notes:
                balances[note["payer"]] -= 1
                balances[note["payee"]] += 1
            if balances != {row["n"]: row["balance"] for row in rows_in(taken, KEYSPACE, "accounts", at_us)}:
                yield f"run {taken.run} has half a transfer {moment_us - at_us} us before its moment"
        lacked = _acknowledged(self._stage, "transfer", began_ns) - {note["n"] for note in notes}
        if lacked:
            yield f"run {taken.run} lacks acknowledged transfers: {sorted(lacked)[:5]}"


class Refetches(Transfers):
    """Replicas fetch their rows anew just before they would be copied, as after a scrub or a long lag."""

    name = "cuts of refetches"

    def __init__(self, stage: SimStage) -> None:
        super().__init__(stage)
        self.runner.cluster.flush_ms = self._flush_ms

    def _flush_ms(self, machine: Machine) -> int:
        replicas = machine.program.member.range_store.replicas.values()
        followers = [replica for replica in replicas if replica.leader and not replica.leads]
        if followers and not self._stage.is_over and self.runner.chance.one_in(4):
            replica = self.runner.chance.choice(followers)
            machine.process.post(Kind.RECEIVE, replica.lifecycle.fetch_anew, replica.leader)
        return 600


class Writes:
    """Clients insert rows on the ring, and delete some. A cut has all that was acknowledged before its run."""

    name = "cuts of writes"
    STOCK = 40
    OPTIONS = ""

    def __init__(self, stage: SimStage) -> None:
        self.runner = Runner(stage)
        self._stage = stage
        self._count = 0
        self._there: list[int] = []

    def set_up(self) -> Script[None]:
        yield from self.runner.until_all_are_up()
        yield from set_up_tables(self._stage, (_table("rows", "n bigint") + self.OPTIONS,))
        for _ in range(self.STOCK):
            yield from self._put(1)

    def run_client(self, number: int) -> Script[None]:
        stage = self._stage
        if number == 0:
            yield from self._take_cuts()
        while not stage.is_over:
            yield from self._delete(number) if self._there and stage.random.one_in(2) else self._put(number)
            yield stage.sleep(stage.random.below(100) / 1000)

    def _take_cuts(self) -> Script[None]:
        yield from self.runner.run()

    def _put(self, number: int) -> Script[None]:
        n = self._count = self._count + 1
        statement = f"INSERT INTO {KEYSPACE}.rows (p, id, n) VALUES (?, ?, ?) USING TIMESTAMP 1"
        if (yield from self._do(number, "put", n, statement, (n % PARTITIONS, n, n))):
            self._there.append(n)

    def _delete(self, number: int) -> Script[None]:
        n = self._there.pop(0)
        statement = f"DELETE FROM {KEYSPACE}.rows WHERE p = ? AND id = ?"
        yield from self._do(number, "delete", n, statement, (n % PARTITIONS, n))

    def _do(self, number: int, kind: str, n: int, statement: str, values: tuple[int, ...]) -> Script[bool]:
        stage = self._stage
        operation = stage.history.invoke(number, kind, n)
        reply = yield from perform(
            stage, operation, statement, list(map(bigint, values)), consistency=stage.level
        )
        return reply.error is None

    def finish(self) -> Script[None]:
        yield from self.runner.finish()

    def problems(self) -> list[str]:
        stage, found = self._stage, []
        for taken, began_ns, ended_ns in self.runner.taken:
            rows = {row["n"] for row in rows_in(taken, KEYSPACE, "rows")}
            doomed = {one.key for one in stage.history if one.kind == "delete" and one.invoked_ns < ended_ns}
            if lacked := _acknowledged(stage, "put", began_ns) - doomed - rows:
                found.append(f"run {taken.run} lacks acknowledged rows: {sorted(lacked)[:5]}")
            if back := _acknowledged(stage, "delete", began_ns) & rows:
                found.append(f"run {taken.run} has deleted rows: {sorted(back)[:5]}")
        return found[:5] + self.runner.problems


class Absences(Writes):
    """A node misses deletions, and is copied as soon as it is back. The other nodes are copied much later.

    It is made for circumstances in which hints and tombstones last seconds.
    """

    name = "cuts after absences"
    OPTIONS = f" WITH gc_grace_seconds = {WINDOW_S} AND tombstone_gc = {{'mode': 'repair'}}"

    def _take_cuts(self) -> Script[None]:
        runner = self.runner
        away = runner.chance.choice(runner.world.machines)
        runner.cluster.flush_ms = lambda machine: 0 if machine is away else SLOW_FLUSH_MS
        away.kill()
        yield runner.world.sleep(AWAY_S)
        away.start()
        yield from runner.until_all_are_up()
        yield from runner.take([away])
        runner.cluster.flush_ms = lambda machine: 0


class Outages(Writes):
    """The data centres are apart for longer than hints last. A cut follows at once, and prefers one of them."""

    name = "cuts after outages"
    STOCK = 0

    def _take_cuts(self) -> Script[None]:
        runner, world = self.runner, self.runner.world
        near = [machine for machine in world.machines if machine.data_center == "dc1"]
        far = [machine for machine in world.machines if machine not in near]
        paths = between([machine.index for machine in near], [machine.index for machine in far])
        world.network.cut(paths)
        yield world.sleep(AWAY_S)
        world.network.heal(paths)
        runner.cluster.flush_ms = lambda machine: 0
        yield from runner.take(near)


def _acknowledged(stage: SimStage, kind: str, before_ns: int) -> set[int]:
    return {
        one.key
        for one in stage.history
        if one.kind == kind and one.outcome is Outcome.DONE and one.completed_ns < before_ns
    }
