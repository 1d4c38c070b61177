"""Clients insert elements and delete them. A deleted element must never reappear.

Both statements carry explicit timestamps, so the deletion wins whatever the nodes' clocks say. In a keyspace with
leaders the leader orders writes instead. There an insert with an unknown outcome may still commit later, so its element
isn't deleted.

Clients work at QUORUM, or at LOCAL_QUORUM (``sides``).
"""

from __future__ import annotations

from typing import Final

from ourodb.cql.schema.model import GLOBAL
from ourodb.sim.checkers.elements import check_deletions
from ourodb.sim.history import Outcome
from ourodb.sim.workloads.set import is_found
from ourodb.sim.workloads.sides import final_elements, judged
from ourodb.sim.workloads.stage import KEYSPACE, Script, Stage, perform, set_up_tables

CREATE: Final = f"CREATE TABLE IF NOT EXISTS {KEYSPACE}.deleted (id bigint PRIMARY KEY, value bigint)"
INSERT: Final = f"INSERT INTO {KEYSPACE}.deleted (id, value) VALUES (?, ?) USING TIMESTAMP 1"
DELETE: Final = f"DELETE FROM {KEYSPACE}.deleted USING TIMESTAMP 2 WHERE id = ?"
LED_INSERT: Final = f"INSERT INTO {KEYSPACE}.deleted (id, value) VALUES (?, ?)"
LED_DELETE: Final = f"DELETE FROM {KEYSPACE}.deleted WHERE id = ?"
LOOK_UP: Final = f"SELECT id FROM {KEYSPACE}.deleted WHERE id = ?"
READ_ALL: Final = f"SELECT id FROM {KEYSPACE}.deleted"

REMEMBERED: Final = 200
"""Clients look for resurrected elements among this many latest deletions."""


class DeletionWorkload:
    """Inserts each element once and deletes it from the same client. No read may see it after the acknowledgement.

    Attributes:
        found: the elements that each final read returned, by the read's name.
    """

    name = "deletion"

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self._next = 0
        self._deleted: list[int] = []
        self.found: dict[str, set[int]] = {}

    def set_up(self) -> Script[None]:
        yield from set_up_tables(self._stage, [CREATE])

    def run_client(self, number: int) -> Script[None]:
        stage, history, level = self._stage, self._stage.history, self._stage.level
        is_led = stage.consistency == GLOBAL
        insert, delete = (LED_INSERT, LED_DELETE) if is_led else (INSERT, DELETE)
        inserted: list[int] = []
        while not stage.is_over:
            drawn = stage.random.below(3)
            if drawn == 0 or not inserted:
                element, self._next = self._next, self._next + 1
                operation = history.invoke(number, "put", element)
                values = (element, number)
                reply = yield from perform(stage, operation, insert, values, consistency=level)
                if reply.outcome is Outcome.DONE or not is_led:
                    inserted.append(element)
            elif drawn == 1:
                element = inserted.pop(stage.random.below(len(inserted)))
                operation = history.invoke(number, "delete", element)
                reply = yield from perform(stage, operation, delete, (element,), consistency=level)
                if reply.outcome is Outcome.DONE:
                    self._deleted.append(element)
            else:
                recent = self._deleted[-REMEMBERED:]
                element = stage.random.choice(recent) if recent else inserted[0]
                operation = history.invoke(number, "look for", element)
                yield from perform(stage, operation, LOOK_UP, (element,), is_found, consistency=level)
            yield stage.sleep(stage.random.below(20) / 1000)

    def finish(self) -> Script[None]:
        self.found = yield from final_elements(self._stage, READ_ALL)

    def problems(self) -> list[str]:
        return judged(self._stage, check_deletions, self.found)
