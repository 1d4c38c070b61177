"""Clients read, write and compare-and-set registers. The history of every key must be linearizable.

All operations are serial: reads use SERIAL, and a write is a conditional update whose condition always holds. In a
keyspace with leaders, plain writes and reads at QUORUM are enough. Clients move on to new keys after a while, so that
each history stays short enough to check.
"""

from __future__ import annotations

from itertools import count
from typing import Final

from ourodb.cql.schema.model import EVENTUAL
from ourodb.cql.wire.codes import Consistency
from ourodb.sim.checkers.linearizability import check_registers
from ourodb.sim.history import Outcome
from ourodb.sim.workloads.stage import KEYSPACE, Reply, Script, Stage, perform, set_up_tables

CREATE: Final = f"CREATE TABLE IF NOT EXISTS {KEYSPACE}.registers (id bigint PRIMARY KEY, value bigint)"
READ: Final = f"SELECT value FROM {KEYSPACE}.registers WHERE id = ?"
WRITE: Final = f"UPDATE {KEYSPACE}.registers SET value = ? WHERE id = ? IF value != ?"
PLAIN_WRITE: Final = f"UPDATE {KEYSPACE}.registers SET value = ? WHERE id = ?"
COMPARE_AND_SET: Final = f"UPDATE {KEYSPACE}.registers SET value = ? WHERE id = ? IF value = ?"

NO_VALUE: Final = -1
"""A value that is never written."""
KEYS: Final = 3
OPERATIONS_PER_KEY: Final = 120


class RegisterWorkload:
    """Reads, writes and compare-and-sets registers."""

    name = "register"

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self._is_led = stage.consistency != EVENTUAL
        self._level = Consistency.QUORUM if self._is_led else Consistency.SERIAL
        self._values = count(1)
        self._started = 0
        self._seen: dict[int, int | None] = {}
        """The value that a client last saw for each key. Compare-and-sets expect it."""

    def set_up(self) -> Script[None]:
        yield from set_up_tables(self._stage, [CREATE])

    def run_client(self, number: int) -> Script[None]:
        stage = self._stage
        while not stage.is_over:
            self._started += 1
            generation = self._started // (KEYS * OPERATIONS_PER_KEY)
            key = generation * KEYS + stage.random.below(KEYS)
            drawn = stage.random.below(10)
            if drawn < 4:
                yield from self._read(number, key)
            elif drawn < 7:
                yield from self._write(number, key)
            else:
                yield from self._compare_and_set(number, key)
            yield stage.sleep(stage.random.below(30) / 1000)

    def finish(self) -> Script[None]:
        """Read every key once more. These reads must succeed."""
        for key in sorted(self._seen):
            yield from self._read(0, key, insists=True)

    def problems(self) -> list[str]:
        return check_registers(self._stage.history)

    def _read(self, number: int, key: int, *, insists: bool = False) -> Script[None]:
        stage = self._stage
        read = stage.history.invoke(number, "read", key)
        yield from perform(stage, read, READ, (key,), value_of, insists=insists, consistency=self._level)
        if read.outcome is Outcome.DONE:
            self._seen[key] = read.result

    def _write(self, number: int, key: int) -> Script[None]:
        value = next(self._values)
        operation = self._stage.history.invoke(number, "write", key, value)
        statement, values = (PLAIN_WRITE, [value, key]) if self._is_led else (WRITE, [value, key, NO_VALUE])
        reply = yield from perform(self._stage, operation, statement, values)
        if reply.outcome is Outcome.DONE:
            assert self._is_led or reply.is_applied, reply
            self._seen[key] = value

    def _compare_and_set(self, number: int, key: int) -> Script[None]:
        expected, value = self._seen.get(key), next(self._values)
        operation = self._stage.history.invoke(number, "cas", key, (expected, value))
        values = (value, key, expected)
        reply = yield from perform(self._stage, operation, COMPARE_AND_SET, values, _compared)
        if reply.outcome is Outcome.DONE:
            self._seen[key] = value if reply.is_applied else value_of(reply)


def value_of(reply: Reply) -> int | None:
    return reply.number("value")


def _compared(reply: Reply) -> tuple[bool, int | None] | None:
    """Return the result of a compare-and-set: (whether it was applied, the value found instead)."""
    return (reply.is_applied, value_of(reply)) if reply.error is None else None
