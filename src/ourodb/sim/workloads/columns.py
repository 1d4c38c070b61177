"""Clients read and write while columns are dropped and re-added, and fields of a type swap names.

A node that keeps using an old schema, after a pause or a partition, would write to dropped columns, return dropped
values and evaluate conditions on them. Each row is written once, by a plain statement, a conditional one or, in a
keyspace with leaders, a transaction. ``checkers.columns`` defines what reads may return.
"""

from __future__ import annotations

from typing import Final

from ourodb.cql.schema.model import GLOBAL
from ourodb.cql.types.names import parse_type
from ourodb.errors import InvalidRequest
from ourodb.sim.checkers.columns import DROP, SWAP, Found, check_columns
from ourodb.sim.history import NEVER, Operation, Outcome
from ourodb.sim.workloads.stage import KEYSPACE, Reply, Script, Stage, execute, insist, set_up_tables

SET: Final = "set<bigint>"
TABLE: Final = f"{KEYSPACE}.remade"
TABLES: Final = (
    f"CREATE TYPE IF NOT EXISTS {KEYSPACE}.pair (a bigint, b bigint)",
    f"CREATE TABLE IF NOT EXISTS {TABLE} (id bigint PRIMARY KEY, value bigint, p frozen<pair>, x bigint, s {SET})",
)
REMADE: Final = {"x": "bigint", "s": SET}
INSERT: Final = f"INSERT INTO {TABLE} (id, value, p, x, s) VALUES (?, ?, {{a: ?, b: ?}}, ?, ?)"
READ: Final = f"SELECT id, value, p.a AS a, p.b AS b, x, s FROM {TABLE} WHERE id = ?"
CONDITION: Final = f"UPDATE {TABLE} SET value = ? WHERE id = ? IF x = ?"

CHANGE_SECONDS: Final = 15.0
SLOW_NS: Final = 9_000_000_000
"""A change that took this long was acknowledged before all live nodes had applied it."""
ROWS_AT_THE_END: Final = 40

_SET: Final = parse_type(SET)


class ColumnsWorkload:
    """Reads and writes rows while their columns change."""

    name = "columns"

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self._rows = 0
        self._written: list[int] = []

    def set_up(self) -> Script[None]:
        yield from set_up_tables(self._stage, TABLES)

    def run_client(self, number: int) -> Script[None]:
        stage, random = self._stage, self._stage.random
        while not stage.is_over:
            drawn = random.below(12)
            if number == 0 and drawn < 3:
                yield from self._change(number, ("x", "s", "")[drawn])
            elif drawn < 6:
                yield from self._write(number)
            elif self._written:
                recent = self._written[-1 - random.below(min(12, len(self._written)))]
                row = recent if random.below(3) else random.choice(self._written)
                if drawn < 11:
                    yield from self._read(number, row)
                else:
                    yield from self._judge(number, row)
            yield stage.sleep(random.below(40) / 1000)

    def finish(self) -> Script[None]:
        for column, type_ in REMADE.items():
            statement = f"ALTER TABLE {TABLE} ADD IF NOT EXISTS {column} {type_}"
            yield from insist(self._stage, statement, is_prepared=False)
        for row in self._written[-ROWS_AT_THE_END:]:
            operation = self._stage.history.invoke(0, "read", row)
            reply = yield from insist(self._stage, READ, (row,))
            self._complete(operation, reply, _found(reply))

    def problems(self) -> list[str]:
        return check_columns(self._stage.history)

    def _change(self, number: int, column: str) -> Script[None]:
        """Drop a column and add it again. If ``column`` is empty, swap the fields' names instead."""
        client, history = self._stage.client(number), self._stage.history
        if not column:
            operation = history.invoke(number, SWAP, 0)
            statement = f"ALTER TYPE {KEYSPACE}.pair RENAME a TO b AND b TO a"
        else:
            operation = history.invoke(number, DROP, 0, column)
            statement = f"ALTER TABLE {TABLE} DROP IF EXISTS {column}"
        reply: Reply = yield client.execute(statement, timeout_s=CHANGE_SECONDS, is_prepared=False)
        self._complete(operation, reply)
        if operation.completed_ns - operation.invoked_ns > SLOW_NS:
            operation.outcome, operation.completed_ns = Outcome.UNKNOWN, NEVER
        while column and not self._stage.is_over:
            statement = f"ALTER TABLE {TABLE} ADD IF NOT EXISTS {column} {REMADE[column]}"
            reply = yield client.execute(statement, timeout_s=CHANGE_SECONDS, is_prepared=False)
            if reply.error is None:
                break
            yield self._stage.sleep(0.05)

    def _write(self, number: int) -> Script[None]:
        self._rows += 1
        row = self._rows
        kinds = ["insert", "insert", "insert if"]
        if self._stage.consistency == GLOBAL:
            kinds.append("transaction")
        kind = self._stage.random.choice(kinds)
        statement = {
            "insert": INSERT,
            "insert if": f"{INSERT} IF NOT EXISTS",
            "transaction": f"BEGIN TRANSACTION {INSERT}; COMMIT TRANSACTION",
        }[kind]
        operation = self._stage.history.invoke(number, kind, row)
        self._written.append(row)
        values = (row, row, row, -row, row, _SET.encode({row}))
        # A statement with markers can be run without being prepared as well.
        is_prepared = self._stage.random.below(4) > 0
        reply = yield from execute(self._stage.client(number), statement, values, is_prepared=is_prepared)
        self._complete(operation, reply)

    def _read(self, number: int, row: int) -> Script[None]:
        operation = self._stage.history.invoke(number, "read", row)
        reply = yield from execute(self._stage.client(number), READ, (row,))
        self._complete(operation, reply, _found(reply))

    def _judge(self, number: int, row: int) -> Script[None]:
        """Run an update with a condition on column x."""
        operation = self._stage.history.invoke(number, "condition", row)
        reply = yield from execute(self._stage.client(number), CONDITION, [row] * 3)
        found: Found | None = {}
        if reply.error is None and reply.rows and reply.is_applied:
            found = {"x": row}
        elif reply.error is None and "x" in reply.columns:
            found = {"x": reply.number("x")}
        self._complete(operation, reply, found)

    def _complete(self, operation: Operation, reply: Reply, result: object = None) -> None:
        outcome = reply.outcome
        if self._stage.consistency != GLOBAL:
            # With leaders epochs don't matter: a change is acknowledged only once they know it.
            operation.epochs = reply.epochs
        if isinstance(reply.error, InvalidRequest):
            # The column isn't there at the moment.
            is_known = reply.is_invalid("ndefined column", "nknown")
            outcome, result = (Outcome.DONE if is_known else Outcome.REFUSED), False
        self._stage.history.complete(operation, outcome, result, reply.error_name)


def _found(reply: Reply) -> Found | None:
    """Return the values of the reply's single row, or None."""
    if not reply.rows:
        return None
    elements = reply.cell("s")
    found: Found = {name: reply.number(name) for name in ("a", "b", "x")}
    found["s"] = None if elements is None else next(iter(_SET.decode(elements)), None)
    return found
