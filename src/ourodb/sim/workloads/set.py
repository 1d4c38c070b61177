"""Clients add to a grow-only set. No acknowledged element may ever be missing.

Clients insert unique elements at QUORUM, and sometimes look up an acknowledged one at QUORUM, which must find it. The
final reads fetch all elements at QUORUM and at ALL. LOCAL_QUORUM works likewise (``sides``). If clients insert at ONE
or ANY, they don't read before the end, because read repair would fill in what replicas lack.
"""

from __future__ import annotations

from typing import Final

from ourodb.sim.checkers.elements import check_set
from ourodb.sim.history import Outcome
from ourodb.sim.workloads.sides import SINGLE, final_elements, judged
from ourodb.sim.workloads.stage import KEYSPACE, Reply, Script, Stage, perform, set_up_tables

CREATE: Final = f"CREATE TABLE IF NOT EXISTS {KEYSPACE}.elements (id bigint PRIMARY KEY, writer bigint)"
INSERT: Final = f"INSERT INTO {KEYSPACE}.elements (id, writer) VALUES (?, ?)"
LOOK_UP: Final = f"SELECT id FROM {KEYSPACE}.elements WHERE id = ?"
READ_ALL: Final = f"SELECT id FROM {KEYSPACE}.elements"


class SetWorkload:
    """Inserts unique elements and looks them up.

    Attributes:
        found: the elements that each final read returned, by the read's name.
    """

    name = "set"

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self._next = 0
        self._acknowledged: list[int] = []
        self.found: dict[str, set[int]] = {}

    def set_up(self) -> Script[None]:
        yield from set_up_tables(self._stage, [CREATE])

    def run_client(self, number: int) -> Script[None]:
        stage, history, level = self._stage, self._stage.history, self._stage.level
        looks_up = level.name not in SINGLE
        # Nodes that were removed take a while until they have handed over.
        pause_ms = 20 if looks_up else 200
        while not stage.is_over:
            if looks_up and self._acknowledged and stage.random.below(4) == 0:
                element = stage.random.choice(self._acknowledged)
                operation = history.invoke(number, "look up", element)
                yield from perform(stage, operation, LOOK_UP, (element,), is_found, consistency=level)
            else:
                element, self._next = self._next, self._next + 1
                operation = history.invoke(number, "insert", element)
                values = (element, number)
                reply = yield from perform(stage, operation, INSERT, values, consistency=level)
                if reply.outcome is Outcome.DONE:
                    self._acknowledged.append(element)
            yield stage.sleep(stage.random.below(pause_ms) / 1000)

    def finish(self) -> Script[None]:
        self.found = yield from final_elements(self._stage, READ_ALL)

    def problems(self) -> list[str]:
        return judged(self._stage, check_set, self.found)


def is_found(reply: Reply) -> bool:
    return bool(reply.rows)
