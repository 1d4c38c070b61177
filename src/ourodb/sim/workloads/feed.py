"""Clients change two tables in every way, while a follower of each reads its change feed (``sim.follower``).

Each mark must be true when it is given, and in the end the followers must have exactly the tables. An operator
truncates a table, switches its ``cdc`` off and on, drops a column, and lets the nodes do what they would in the next
hours: purge, and drop old changes. This workload needs the simulator's nodes, and no seed draws it.

On the ring the statements carry timestamps that grow, so a later one wins whatever the clocks say. Conditions have
partitions of their own there, as they take their timestamps from Paxos.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial
from itertools import count
from typing import Any, Final

from ourodb.base.ports import MICROS
from ourodb.cql.schema.model import GLOBAL
from ourodb.cql.types.names import parse_type
from ourodb.cql.wire.codes import Consistency
from ourodb.errors import OuroError
from ourodb.sim.checkers.feed import Columns, Effect, Key, check_counted_marks, check_end, check_marks
from ourodb.sim.follower import Follower
from ourodb.sim.history import History, Operation
from ourodb.sim.tasks import MS, S
from ourodb.sim.trace import Kind
from ourodb.sim.workloads.stage import (
    KEYSPACE,
    SPARE,
    NeverDone,
    Script,
    Stage,
    Values,
    from_bigint,
    insist,
    perform,
    read_all,
    set_up_tables,
)
from ourodb.sim.world import World
from ourodb.storage.purge.expiry import HOUR_S
from ourodb.storage.purge.purge import purge

ROWS: Final = f"{KEYSPACE}.followed"
COUNTS: Final = f"{KEYSPACE}.counted"
COLUMNS: Final = "p bigint, c bigint, s bigint STATIC, v bigint, w bigint, doomed bigint, tags set<bigint>"
CREATE: Final = (
    f"CREATE TABLE IF NOT EXISTS {ROWS} ({COLUMNS}, PRIMARY KEY (p, c))",
    f"CREATE TABLE IF NOT EXISTS {COUNTS} (p bigint PRIMARY KEY, n counter) WITH cdc = true",
)
TAGS: Final = parse_type("set<bigint>")

PARTITIONS: Final = 16
CLUSTERINGS: Final = 4
COUNTERS: Final = 8
CONDITIONAL: Final = range(100, 104)
STILL: Final = range(200, 206)
"""Partitions that are written once, before ``cdc`` is on."""
FADING: Final = range(300, 303)
"""The same, with a TTL."""
FADING_S: Final = 4
DOOMED: Final = 400
"""A partition whose row has only the column ``doomed``, which the operator may drop."""

TTL_S_MAX: Final = 3
BEAT_MS: Final = 50
"""Clients begin their statements on a beat, so that those of one connection may form a bundle."""
PAUSE_MS_PER_CLIENT: Final = 60
"""The longest pause, for each client that there is: together they make about 25 statements a second."""
OPERATOR: Final = 1_000
"""The number of the operator's client."""
OPERATOR_PAUSE_MS_MAX: Final = 3_000
WAIT_SECONDS_MAX: Final = 140
"""For expiries and marks at the end. A clock may have been a minute ahead."""


class FeedWorkload:
    """The cell of a row is ``v``, that of a partition ``s``; the other columns are compared only at the end."""

    name = "feed"

    def __init__(self, stage: Stage, world: World) -> None:
        self._stage = stage
        self._world = world
        self._is_led = stage.consistency == GLOBAL
        self._rows = Follower(world, "followed", ("v", "s"))
        self._counts = Follower(world, "counted", ("n",))
        self._effects: dict[Key, list[Effect]] = {}
        self._amounts: dict[Key, list[Effect]] = {}
        self._of_operator = History(lambda: world.loop.now_ns)
        """These operations don't count towards the share that has to succeed."""
        self._numbers = count(1)
        self._clients = 0
        self._expired_us = 0
        """By then every TTL has run out."""
        self._has_lost_names = False
        self._is_operating = self._is_finished = False
        self._problems: list[str] = []

    def set_up(self) -> Script[None]:
        stage = self._stage
        yield from set_up_tables(stage, CREATE)
        for p in (*STILL, *FADING):
            ttl, number = FADING_S if p in FADING else 0, next(self._numbers)
            operation = self._of_operator.invoke(OPERATOR, "insert", p)
            self._note(operation, [(p, 0)], number, ttl)
            text = f"INSERT INTO {ROWS} (p, c, v) VALUES (?, 0, ?) {self._using(ttl)}"
            values = [p, number, *self._timestamp(number)]
            reply = yield from insist(stage, text, values, consistency=Consistency.ALL)
            self._of_operator.complete(operation, reply.outcome)
        self._note_ttl(FADING_S)
        text = f"UPDATE {ROWS} {self._using(0)} SET doomed = 1 WHERE p = {DOOMED} AND c = 0"
        yield from insist(stage, text, self._timestamp(next(self._numbers)), consistency=Consistency.ALL)
        yield from insist(stage, f"ALTER TABLE {ROWS} WITH cdc = true", is_prepared=False)
        for follower in (self._rows, self._counts):
            self._world.spawn(follower.run(lambda: self._is_finished))
        self._world.spawn(self._operate())

    # Clients

    def run_client(self, number: int) -> Script[None]:
        stage = self._stage
        self._clients += 1
        steps: list[Callable[[int, int, int], Script[None]]] = [
            *[self._insert] * 5,
            *[self._count] * 3,
            *[self._write_two] * 2,
            self._update_others,
            self._update_static,
            self._update_if,
            self._delete,
            self._delete,
        ]
        while not stage.is_over:
            step = stage.random.choice(steps)
            yield from step(number, stage.random.below(PARTITIONS), stage.random.below(CLUSTERINGS))
            yield stage.sleep(stage.random.below(PAUSE_MS_PER_CLIENT * self._clients) / 1000)
            yield self._world.sleep((BEAT_MS * MS - self._world.loop.now_ns % (BEAT_MS * MS)) / S)

    def _insert(self, client: int, p: int, c: int) -> Script[None]:
        number, ttl = next(self._numbers), self._drawn_ttl(5)
        operation = self._begin(client, "insert", [(p, c)], number, ttl)
        text = f"INSERT INTO {ROWS} (p, c, v) VALUES (?, ?, ?) {self._using(ttl)}"
        yield from self._perform(operation, text, [p, c, number, *self._timestamp(number)], ttl)

    def _update_others(self, client: int, p: int, c: int) -> Script[None]:
        """Give the row a cell or an element that may expire at a time of its own."""
        number, ttl = next(self._numbers), self._drawn_ttl(2)
        changes: dict[str, int | bytes] = {"w = ?": number, "tags = tags + ?": TAGS.encode([number % 4])}
        change, value = self._stage.random.choice(list(changes.items()))
        operation = self._stage.history.invoke(client, "update", p)
        text = f"UPDATE {ROWS} {self._using(ttl)} SET {change} WHERE p = ? AND c = ?"
        yield from self._perform(operation, text, [*self._timestamp(number), value, p, c], ttl)

    def _update_static(self, client: int, p: int, c: int) -> Script[None]:
        number, ttl = next(self._numbers), self._drawn_ttl(4)
        operation = self._begin(client, "update", [(p, None)], number, ttl)
        text = f"UPDATE {ROWS} {self._using(ttl)} SET s = ? WHERE p = ?"
        yield from self._perform(operation, text, [*self._timestamp(number), number, p], ttl)

    def _update_if(self, client: int, p: int, c: int) -> Script[None]:
        """The condition always holds."""
        number, p = next(self._numbers), CONDITIONAL[p % len(CONDITIONAL)]
        operation = self._begin(client, "condition", [(p, c)], number)
        text = f"UPDATE {ROWS} SET v = ? WHERE p = ? AND c = ? IF v != 0"
        yield from self._perform(operation, text, [number, p, c])

    def _write_two(self, client: int, p: int, c: int) -> Script[None]:
        """Write rows of two partitions: in a transaction, or on the ring in a logged batch."""
        number, other = next(self._numbers), (p + 1 + self._stage.random.below(PARTITIONS - 1)) % PARTITIONS
        operation = self._begin(client, "two", [(p, c), (other, c)], number)
        one = f"UPDATE {ROWS} {self._using(0)} SET v = ? WHERE p = ? AND c = ?;"
        text = f"BEGIN BATCH {one} {one} APPLY BATCH"
        if self._is_led:
            text = f"BEGIN TRANSACTION {one} {one} COMMIT TRANSACTION"
        values = [value for each in (p, other) for value in (*self._timestamp(number), number, each, c)]
        yield from self._perform(operation, text, values)

    def _delete(self, client: int, p: int, c: int) -> Script[None]:
        """Delete a row, a range of rows or a partition."""
        choices: Sequence[tuple[str, Sequence[int | None]]] = (
            ("AND c = ?", (c,)),
            ("AND c >= ?", range(c, CLUSTERINGS)),
            ("AND c <= ?", range(c + 1)),
            ("", (None, *range(CLUSTERINGS))),
        )
        where, hit = self._stage.random.choice(choices)
        number = next(self._numbers)
        operation = self._begin(client, "delete", [(p, each) for each in hit], None)
        values = [*self._timestamp(number), p, *([c] if where else [])]
        yield from self._perform(
            operation, f"DELETE FROM {ROWS} {self._using(0)} WHERE p = ? {where}", values
        )

    def _count(self, client: int, p: int, c: int) -> Script[None]:
        p %= COUNTERS
        operation = self._stage.history.invoke(client, "add", p, c + 1)
        self._amounts.setdefault((p, None), []).append(Effect(operation, c + 1))
        text = f"UPDATE {COUNTS} SET n = n + ? WHERE p = ?"
        yield from self._perform(operation, text, [c + 1, p])

    def _drawn_ttl(self, one_in: int) -> int:
        random = self._stage.random
        return random.between(1, TTL_S_MAX) if random.one_in(one_in) else 0

    def _using(self, ttl: int) -> str:
        parts = ([f"TTL {ttl}"] if ttl else []) + ([] if self._is_led else ["TIMESTAMP ?"])
        return f"USING {' AND '.join(parts)}" if parts else ""

    def _timestamp(self, number: int) -> list[int]:
        return [] if self._is_led else [number]

    def _begin(self, client: int, kind: str, keys: list[Key], value: int | None, ttl: int = 0) -> Operation:
        operation = self._stage.history.invoke(client, kind, keys[0][0], (keys, value, ttl))
        self._note(operation, keys, value, ttl)
        return operation

    def _note(self, operation: Operation, keys: Iterable[Key], value: int | None, ttl: int = 0) -> None:
        for key in keys:
            self._effects.setdefault(key, []).append(Effect(operation, value, expires=bool(ttl)))

    def _perform(self, operation: Operation, text: str, values: Values, ttl: int = 0) -> Script[None]:
        self._note_ttl(ttl)
        yield from perform(self._stage, operation, text, values)
        self._note_ttl(ttl)

    def _note_ttl(self, ttl: int) -> None:
        if ttl:
            clocks = [node.peers.timestamps.now_us() for node in self._nodes()]
            self._expired_us = max([self._expired_us, *(now_us + (ttl + 1) * MICROS for now_us in clocks)])

    def _nodes(self) -> list[Any]:
        return [machine.program.member for machine in self._world.ready]

    # The operator

    def _actions(self) -> list[Callable[[], Script[None]]]:
        """Return what the operator does in this run."""
        actions = [self._truncate, self._switch_off_and_on, self._drop_changes, self._drop_column]
        if not self._is_led:
            # The replicas of a range are compared key by key, and one that has fetched its rows would purge more.
            actions += [self._purge] * 2
        return [action for action in actions if self._stage.random.one_in(3)]

    def _operate(self) -> Script[None]:
        chance, chosen = self._world.chance.child("operator of feeds"), self._actions()
        while chosen:
            yield self._world.sleep(chance.below(OPERATOR_PAUSE_MS_MAX) / 1000)
            if self._stage.is_over:
                return
            self._is_operating = True
            yield from chance.choice(chosen)()
            self._is_operating = False

    def _truncate(self) -> Script[None]:
        operation = self._of_operator.invoke(OPERATOR, "truncate", 0)
        partitions = (*range(PARTITIONS), *CONDITIONAL, *STILL, *FADING)
        self._note(operation, [(p, c) for p in partitions for c in (None, *range(CLUSTERINGS))], None)
        self._world.tell("operator", "truncates")
        reply = yield self._stage.client(OPERATOR).execute(f"TRUNCATE {ROWS}", is_prepared=False)
        self._of_operator.complete(operation, reply.outcome)

    def _switch_off_and_on(self) -> Script[None]:
        self._has_lost_names = True
        for state in ("false", "true"):
            self._world.tell("operator", f"sets cdc = {state}")
            text = f"ALTER TABLE {ROWS} WITH cdc = {state}"
            yield self._stage.client(OPERATOR).execute(text, is_prepared=False)
            yield self._world.sleep(0.5)

    def _drop_column(self) -> Script[None]:
        self._has_lost_names = True
        self._world.tell("operator", "drops a column")
        text = f"ALTER TABLE {ROWS} DROP IF EXISTS doomed"
        yield self._stage.client(OPERATOR).execute(text, is_prepared=False)

    def _drop_changes(self) -> Script[None]:
        """Let some nodes drop all their changes, as for lack of room."""

        def drop(node: Any) -> None:
            if self._stage.random.one_in(2):
                self._world.tell("operator", f"has node {node.peers.me} drop its changes")
                for _, index in node.change_indexes:
                    index.shorten_to(0)

        self._has_lost_names = True
        yield from self._on_each_node(drop)

    def _purge(self) -> Script[None]:
        def visit(node: Any) -> None:
            now_s = node.ports.clock.wall_us() // MICROS
            # An unchecked clock may be ahead; as of the earliest one nothing expires too soon.
            now_s = min([now_s, *(other.ports.clock.wall_us() // MICROS for other in self._nodes())])
            with suppress(OuroError):
                for _ in purge(node.rows, now_s, due_by_s=now_s + HOUR_S):
                    pass
            node.ports.arm()

        self._world.tell("operator", "has all nodes purge")
        yield from self._on_each_node(visit)

    def _on_each_node(self, action: Callable[[Any], None]) -> Script[None]:
        for machine in self._world.machines:
            if machine.is_ready and machine.process is not None:
                machine.process.post(Kind.CALLED, action, machine.program.member)
        yield self._world.sleep(0.01)

    # The end

    def finish(self) -> Script[None]:
        stage, followers = self._stage, (self._rows, self._counts)
        for follower in followers:
            follower.is_restless = False
        yield from self._until("the operator doesn't finish", lambda: not self._is_operating)
        yield from insist(stage, f"ALTER TABLE {ROWS} WITH cdc = true", is_prepared=False)
        yield from self._until("TTLs don't run out, or batches aren't replayed", self._is_at_rest)
        if self._has_lost_names or self._world.gone:
            # An unacknowledged write may be on one replica, and in no index. A read spreads it.
            yield from self._tables()
        # The first mark needs no answer of the slowest node.
        for _ in range(2):
            yield from self._until_marked(self._world.loop.now_ns)
        followed = [follower.rows() for follower in followers]
        self._is_finished = True
        tables = yield from self._tables()
        for follower, rows, table in zip(followers, followed, tables, strict=True):
            unspared = {
                key: {name: row[name] for name in row if name not in (SPARE, "doomed")}
                for key, row in rows.items()
            }
            self._problems += check_end(follower.table, unspared, table)

    def _is_at_rest(self) -> bool:
        return all(
            node.ports.clock.wall_us() > self._expired_us and not node.batches.waiting
            for node in self._nodes()
        )

    def _until_marked(self, moment_ns: int) -> Script[None]:
        for follower in (self._rows, self._counts):
            yield from self._until(
                f"the follower of {follower.table} gets no mark", partial(follower.is_past, moment_ns)
            )

    def _until(self, failure: str, holds: Callable[[], bool]) -> Script[None]:
        if not (yield from self._world.poll(holds, WAIT_SECONDS_MAX, 0.1)):
            raise NeverDone(failure)

    def _tables(self) -> Script[list[dict[Key, Columns]]]:
        """Read both tables at ALL, and return their rows as events have them."""
        rows: dict[Key, Columns] = {}
        found = yield from read_all(self._stage, f"SELECT p, c, s, v, w, tags FROM {ROWS}", Consistency.ALL)
        for *numbers, tags in found.rows:
            p, c, s, v, w = map(from_bigint, numbers)
            assert p is not None
            if s is not None:
                rows[p, None] = {"p": p, "s": s}
            if c is not None:
                elements = None if tags is None else sorted(TAGS.decode(tags))
                rows[p, c] = {"p": p, "c": c, "v": v, "w": w, "tags": elements}
        found = yield from read_all(self._stage, f"SELECT p, n FROM {COUNTS}", Consistency.ALL)
        return [rows, {(p or 0, None): {"p": p, "n": n} for p, n in found.numbers()}]

    def problems(self) -> list[str]:
        problems = check_marks(self._rows.marks, self._effects)
        problems += check_counted_marks(self._counts.marks, self._amounts)
        if not self._is_led and not self._world.gone:
            # Replicas that catch up, and nodes that leave, may name any row.
            problems += [
                f"{key} came as a change, although no client wrote it"
                for key in self._rows.changed
                if key[0] in STILL
            ]
        return problems + self._problems
