"""Clients append unique elements to lists and read the whole lists.

Some lists get plain updates and reads at QUORUM. The others get conditional updates whose condition always holds, and
reads at SERIAL. ``checkers.lists`` states the guarantees of each. Clients move on to new lists after a while, so that
lists stay short.
"""

from __future__ import annotations

from typing import Final

from ourodb.cql.wire.codes import Consistency
from ourodb.sim.checkers.lists import check_lists
from ourodb.sim.history import Outcome
from ourodb.sim.workloads.stage import KEYSPACE, LIST, Reply, Script, Stage, from_list, perform, set_up_tables

CREATE: Final = (
    f"CREATE TABLE IF NOT EXISTS {KEYSPACE}.lists (id bigint PRIMARY KEY, last bigint, elements list<bigint>)"
)
APPEND: Final = f"UPDATE {KEYSPACE}.lists SET elements = elements + ? WHERE id = ?"
SERIAL_APPEND: Final = (
    f"UPDATE {KEYSPACE}.lists SET elements = elements + ?, last = ? WHERE id = ? IF last != ?"
)
READ: Final = f"SELECT elements FROM {KEYSPACE}.lists WHERE id = ?"

NOBODY: Final = -1
"""An element that is never appended."""
LISTS: Final = 4
"""Lists in use at a time. Every second one is serial."""
APPENDS_PER_LIST: Final = 40


class AppendWorkload:
    """Appends to lists and reads them."""

    name = "append"

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self._elements = 0
        self._keys: dict[int, None] = {}

    def set_up(self) -> Script[None]:
        yield from set_up_tables(self._stage, [CREATE])

    def run_client(self, number: int) -> Script[None]:
        stage = self._stage
        while not stage.is_over:
            generation = self._elements // (LISTS * APPENDS_PER_LIST)
            key = generation * LISTS + stage.random.below(LISTS)
            self._keys[key] = None
            if stage.random.below(3):
                yield from self._append(number, key)
            else:
                yield from self._read(number, key, level_of(key))
            yield stage.sleep(stage.random.below(30) / 1000)

    def finish(self) -> Script[None]:
        for key in sorted(self._keys):
            # A serial read completes unfinished updates; a plain read must then see them too.
            for level in (level_of(key), Consistency.ALL):
                yield from self._read(0, key, level, insists=True)

    def problems(self) -> list[str]:
        history = self._stage.history
        return check_lists(history) + check_lists(history, is_total=True)

    def _append(self, number: int, key: int) -> Script[None]:
        self._elements += 1
        element = self._elements
        added = LIST.encode([element])
        statement, values = (
            (SERIAL_APPEND, (added, element, key, NOBODY)) if is_serial(key) else (APPEND, (added, key))
        )
        operation = self._stage.history.invoke(number, kind_of("append", key), key, element)
        reply = yield from perform(self._stage, operation, statement, values)
        if reply.outcome is Outcome.DONE and is_serial(key):
            assert reply.is_applied, reply

    def _read(self, number: int, key: int, level: Consistency, *, insists: bool = False) -> Script[None]:
        read = self._stage.history.invoke(number, kind_of("read", key), key)
        yield from perform(self._stage, read, READ, (key,), _elements, insists=insists, consistency=level)


def _elements(reply: Reply) -> tuple[int, ...]:
    return from_list(reply.cell("elements")) if reply.rows else ()


def level_of(key: int) -> Consistency:
    return Consistency.SERIAL if is_serial(key) else Consistency.QUORUM


def is_serial(key: int) -> bool:
    """Whether a list gets conditional appends."""
    return key % 2 == 1


def kind_of(kind: str, key: int) -> str:
    return f"serial {kind}" if is_serial(key) else kind
