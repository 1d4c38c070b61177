"""Checks that a table, its indexes and its view always agree.

Each client changes its own rows sequentially, so it knows their content, except after a write with an unknown outcome.
It queries them by a column's value, through an index or the view, on varying nodes. No row may be missing, and none may
be found under a former value. One index and the view are created at the start, and another index during the writes.

At the end a full read at ALL repairs all replicas. Then indexes and view must return exactly those rows, even at ONE.
"""

from __future__ import annotations

from typing import Final

from ourodb.cql.schema.model import GLOBAL
from ourodb.cql.wire.codes import Consistency
from ourodb.sim.history import Outcome
from ourodb.sim.workloads.stage import KEYSPACE, Script, Stage, insist, perform, read_all, set_up_tables

TABLE: Final = f"{KEYSPACE}.items"
VIEW: Final = f"{KEYSPACE}.by_weight"
CREATE: Final = f"""
    CREATE TABLE IF NOT EXISTS {TABLE} (
        owner bigint, item bigint, colour bigint, weight bigint, PRIMARY KEY (owner, item))"""
CREATE_INDEX: Final = f"CREATE INDEX IF NOT EXISTS items_by_colour ON {TABLE} (colour)"
CREATE_VIEW: Final = f"""
    CREATE MATERIALIZED VIEW IF NOT EXISTS {VIEW} AS SELECT owner, item, colour, weight FROM {TABLE}
    WHERE weight IS NOT NULL AND owner IS NOT NULL AND item IS NOT NULL PRIMARY KEY (weight, owner, item)"""
LATE: Final = f"CREATE INDEX IF NOT EXISTS items_by_weight ON {TABLE} (weight)"

COLUMNS: Final = "SELECT owner, item, colour, weight"
BY_COLOUR: Final = f"{COLUMNS} FROM {TABLE} WHERE colour = ?"
OWN_BY_COLOUR: Final = f"{COLUMNS} FROM {TABLE} WHERE colour = ? AND owner = ?"
BY_WEIGHT: Final = f"{COLUMNS} FROM {TABLE} WHERE weight = ? ALLOW FILTERING"
"""Uses the late index, once it exists."""
IN_VIEW: Final = f"{COLUMNS} FROM {VIEW} WHERE weight = ?"

VALUES: Final = 4
"""Distinct values of each column."""
ITEMS_MAX: Final = 12
"""Rows that a client has at a time."""
CONNECTIONS: Final = 3
"""Connections of each client."""
OTHERS: Final = 1_000
"""Client numbers from here on are extra connections of the first clients."""

Found = tuple[int | None, ...]
"""A row: owner, item, colour, weight."""


class IndexedWorkload:
    """Writes rows and queries them through indexes and a view."""

    name = "indexed"

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self._is_led = stage.consistency == GLOBAL
        self._timestamp = 0
        self._next = 0
        self._problems: list[str] = []

    def set_up(self) -> Script[None]:
        yield from set_up_tables(self._stage, [CREATE, CREATE_INDEX, CREATE_VIEW])

    def run_client(self, number: int) -> Script[None]:
        stage = self._stage
        if number == 0:
            yield stage.sleep(stage.random.below(2_000) / 1000)
            yield stage.client(number).execute(LATE, is_prepared=False)
        items = _Items(number)
        while not stage.is_over:
            if items.all and stage.random.below(2):
                yield from self._look(items)
            else:
                yield from self._change(items)
            yield stage.sleep(stage.random.below(20) / 1000)

    def finish(self) -> Script[None]:
        stage = self._stage
        yield from insist(stage, LATE, is_prepared=False)
        there = (yield from read_all(stage, f"{COLUMNS} FROM {TABLE}", Consistency.ALL)).numbers()
        for level in (Consistency.ONE, Consistency.QUORUM):
            for value in range(VALUES):
                for statement, column in ((BY_COLOUR, 2), (BY_WEIGHT, 3), (IN_VIEW, 3)):
                    asked = statement.replace("?", str(value))
                    reply = yield from read_all(stage, asked, level, number=value)
                    expected = [row for row in there if row[column] == value]
                    self._compare(f"{asked}, at the end at {level.name}", expected, reply.numbers())

    def problems(self) -> list[str]:
        return self._problems

    def _change(self, items: _Items) -> Script[None]:
        """Run one write: on a new row, on an existing one, or on several."""
        random = self._stage.random
        colour, weight = random.below(VALUES), random.below(VALUES)
        values: tuple[int, ...]
        drawn = random.below(10)
        if drawn < 4 and len(items.all) < ITEMS_MAX:
            item, self._next = self._next, self._next + 1
            after: dict[int, Found | None] = {item: (items.owner, item, colour, weight)}
            text = f"INSERT INTO {TABLE} (owner, item, colour, weight) VALUES (?, ?, ?, ?){{using}}"
            values = (items.owner, item, colour, weight)
        elif not items.all:
            return
        elif drawn < 8:
            item = random.choice(list(items.all))
            _, _, old_colour, old_weight = items.all[item]
            if random.below(2):
                after = {item: (items.owner, item, colour, old_weight)}
                text = f"UPDATE {TABLE}{{using}} SET colour = ? WHERE owner = ? AND item = ?"
                values = (colour, items.owner, item)
            else:
                after = {item: (items.owner, item, old_colour, weight)}
                text = f"UPDATE {TABLE}{{using}} SET weight = ? WHERE owner = ? AND item = ?"
                values = (weight, items.owner, item)
        elif drawn == 8:
            item = random.choice(list(items.all))
            after = {item: None}
            text = f"DELETE FROM {TABLE}{{using}} WHERE owner = ? AND item = ?"
            values = (items.owner, item)
        else:
            end = sorted(items.all)[min(2, len(items.all) - 1)]
            after = {item: None for item in items.all if item < end}
            text = f"DELETE FROM {TABLE}{{using}} WHERE owner = ? AND item < ?"
            values = (items.owner, end)
        yield from self._write(items, text, values, after)

    def _write(
        self, items: _Items, text: str, values: tuple[int, ...], after: dict[int, Found | None]
    ) -> Script[None]:
        stage = self._stage
        self._timestamp += 1
        # Leaders assign their own timestamps.
        statement = text.format(using="" if self._is_led else f" USING TIMESTAMP {self._timestamp}")
        number = self._connection(items)
        operation = stage.history.invoke(number, "write", items.owner, statement)
        reply = yield from perform(stage, operation, statement, values, is_prepared=False)
        if reply.outcome is Outcome.REFUSED:
            return
        for item, row in after.items():
            items.all.pop(item, None)
            if reply.outcome is Outcome.UNKNOWN:
                items.doubtful.add(item)
            elif row is not None:
                items.all[item] = row

    def _look(self, items: _Items) -> Script[None]:
        """Query rows by a value, and check the result."""
        stage, random = self._stage, self._stage.random
        value = random.below(VALUES)
        statement, column = random.choice(((BY_COLOUR, 2), (OWN_BY_COLOUR, 2), (BY_WEIGHT, 3), (IN_VIEW, 3)))
        asked = (value, items.owner) if statement is OWN_BY_COLOUR else (value,)
        page_rows = random.below(3) * 4
        number = self._connection(items)
        operation = stage.history.invoke(number, "look", value)
        reply = yield from perform(stage, operation, statement, asked, page_size=page_rows)
        if reply.error is None:
            expected = [row for row in items.all.values() if row[column] == value]
            own = [row for row in reply.numbers() if row[0] == items.owner and row[1] not in items.doubtful]
            self._compare(f"{statement} with {asked}, page size {page_rows}", expected, own)

    def _compare(self, asked: str, expected: list[Found], found: list[Found]) -> None:
        missing = sorted(set(expected) - set(found), key=str)
        wrong = sorted(set(found) - set(expected), key=str)
        if missing or wrong:
            self._problems.append(f"{asked}: missing rows: {missing[:3]}, wrong rows: {wrong[:3]}")
        elif len(found) > len(set(found)):
            self._problems.append(f"{asked}: rows came twice")

    def _connection(self, items: _Items) -> int:
        """Pick one of the client's connections and return its number."""
        return items.owner + OTHERS * self._stage.random.below(CONNECTIONS)


class _Items:
    """The rows of one client.

    Attributes:
        owner: the client's number.
        all: its rows, by item.
        doubtful: items that had a write with an unknown outcome.
    """

    def __init__(self, owner: int) -> None:
        self.owner = owner
        self.all: dict[int, Found] = {}
        self.doubtful: set[int] = set()
