"""A keyspace is dropped and made again under its name, with or without leaders, while clients write to its table.

What nodes still know of the old keyspace must neither touch the rows of the new one, nor add to them. The table keeps
its name, too. Only its second column says which *generation* it is: each CREATE TABLE is sent once, and has its own. So
a statement that succeeds has met the generation that it names, even if a DROP that had timed out is applied late.
"""

from __future__ import annotations

from typing import Final

from ourodb.base import limits
from ourodb.errors import AlreadyExists
from ourodb.sim.checkers.elements import check_namesakes
from ourodb.sim.history import Operation, Outcome
from ourodb.sim.workloads.schema import CHANGE_SECONDS, CREATE_KEPT
from ourodb.sim.workloads.stage import Reply, Script, Stage, execute, insist, set_up_tables

NAME: Final = "namesake"
TABLE: Final = f"{NAME}.elements"
LEADERS: Final = " AND consistency = 'global'"
KINDS: Final = ("", "", LEADERS, LEADERS + " AND sharding = {'by': 'key', 'key': 'bigint', 'at': [0]}")
LIFE_MS_MAX: Final = 2_500


class NamesakesWorkload:
    """Client 0 renews the keyspace. The others insert unique elements, and read them all."""

    name = "namesakes"

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self._generation = 0
        self._element = 0

    def set_up(self) -> Script[None]:
        yield from set_up_tables(self._stage, [CREATE_KEPT])
        yield from self._renew()

    def run_client(self, number: int) -> Script[None]:
        stage = self._stage
        while not stage.is_over:
            if number:
                yield from self._insert(number) if stage.random.below(4) else self._read(number)
                yield stage.sleep(stage.random.below(50) / 1000)
                continue
            yield stage.sleep(stage.random.below(LIFE_MS_MAX) / 1000)
            if not stage.is_over:
                yield from self._renew()

    def finish(self) -> Script[None]:
        yield from self._insert(0)
        # By then the nodes have cleaned up after the last keyspace that was dropped.
        yield self._stage.sleep(limits.MOVE_CLEAN_MS / 1000)
        read = self._stage.history.invoke(0, "read", self._generation)
        reply = yield from insist(
            self._stage, self._select(), is_answer=lambda reply: reply.error is None or _is_conflict(reply)
        )
        self._complete(read, reply, reply.ids())

    def problems(self) -> list[str]:
        return check_namesakes(self._stage.history)

    def _renew(self) -> Script[None]:
        """Drop the keyspace and make another. Start over until all steps have succeeded."""
        stage = self._stage
        replication = f"{{'class': 'SimpleStrategy', 'replication_factor': {stage.replication_factor}}}"
        while True:
            kind = stage.random.choice(KINDS)
            self._generation += 1
            for statement in (
                f"DROP KEYSPACE IF EXISTS {NAME}",
                f"CREATE KEYSPACE {NAME} WITH replication = {replication}{kind}",
                f"CREATE TABLE {TABLE} (id bigint PRIMARY KEY, g{self._generation} bigint)",
            ):
                change = stage.history.invoke(0, "change", self._generation, statement)
                reply = yield stage.client(0).execute(statement, timeout_s=CHANGE_SECONDS, is_prepared=False)
                self._complete(change, reply, True)
                if reply.error is not None:
                    break
            if reply.error is None or stage.is_over:
                return
            yield stage.sleep(0.5)

    def _insert(self, number: int) -> Script[None]:
        """Insert one element, or two in a logged batch. Opposite numbers lie in two ranges of a sharding by key."""
        stage = self._stage
        self._element += 1
        elements = (self._element, -self._element)[: 1 + stage.random.below(2)]
        statement = f"INSERT INTO {TABLE} (id, g{self._generation}) VALUES (?, ?)"
        if len(elements) > 1:
            statement = f"BEGIN BATCH {statement}; {statement}; APPLY BATCH"
        insert = stage.history.invoke(number, "insert", self._generation, elements)
        values = [element for element in elements for _ in range(2)]
        self._complete(insert, (yield from execute(stage.client(number), statement, values)), True)

    def _read(self, number: int) -> Script[None]:
        read = self._stage.history.invoke(number, "read", self._generation)
        reply = yield self._stage.client(number).execute(self._select())
        self._complete(read, reply, reply.ids())

    def _select(self) -> str:
        return f"SELECT id, g{self._generation} FROM {TABLE}"

    def _complete(self, operation: Operation, reply: Reply, result: object) -> None:
        """Record the reply. A statement that doesn't fit the schema counts as DONE, without a result."""
        if _is_conflict(reply):
            self._stage.history.complete(operation, Outcome.DONE)
        else:
            self._stage.history.complete(operation, reply.outcome, result, reply.error_name)


def _is_conflict(reply: Reply) -> bool:
    """Whether the statement has met another generation than its own, or none."""
    return reply.is_invalid("exist", "Undefined column") or isinstance(reply.error, AlreadyExists)
