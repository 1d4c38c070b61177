"""Clients write increasing versions, and quorum reads must never go back in time.

Each key has one writer. It writes the versions 1, 2, 3, ... at QUORUM with explicit timestamps, whatever the outcome of
the previous write. All clients read at QUORUM through any node. At LOCAL_QUORUM (``sides``) reads must be monotonic
within each data centre, even for keys that another one writes.

In a keyspace with leaders, clients write and read at ONE. Then reads through each node must be monotonic, across
clients, and lag by a few seconds at most. Clients can't set timestamps there, so a writer switches to a new key after a
write with an unknown outcome.
"""

from __future__ import annotations

from typing import Final

from ourodb.cql.schema.model import EVENTUAL
from ourodb.cql.wire.codes import Consistency
from ourodb.sim.checkers.monotonic import check_monotonic, check_nearest
from ourodb.sim.history import Outcome
from ourodb.sim.workloads.sides import final_value, judged
from ourodb.sim.workloads.stage import KEYSPACE, Reply, Script, Stage, perform, set_up_tables

CREATE: Final = f"CREATE TABLE IF NOT EXISTS {KEYSPACE}.versions (id bigint PRIMARY KEY, version bigint)"
WRITE: Final = f"UPDATE {KEYSPACE}.versions USING TIMESTAMP ? SET version = ? WHERE id = ?"
PLAIN_WRITE: Final = f"UPDATE {KEYSPACE}.versions SET version = ? WHERE id = ?"
READ: Final = f"SELECT version FROM {KEYSPACE}.versions WHERE id = ?"
KEYS_OF_CLIENT: Final = 1_000
"""Distance between the first keys of two clients."""


class MonotonicWorkload:
    """Writes and reads versions. Client n writes key n or, with leaders, the keys from 1000 n on."""

    name = "monotonic"

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self._is_led = stage.consistency != EVENTUAL
        self._versions: dict[int, int] = {}

    def set_up(self) -> Script[None]:
        yield from set_up_tables(self._stage, [CREATE])

    def run_client(self, number: int) -> Script[None]:
        stage, history = self._stage, self._stage.history
        level = Consistency.ONE if self._is_led else stage.level
        mine = number * KEYS_OF_CLIENT if self._is_led else number
        self._versions[mine] = 0
        while not stage.is_over:
            if stage.random.below(3) == 0:
                version = self._versions[mine] = self._versions[mine] + 1
                operation = history.invoke(number, "write", mine, version)
                values = [version, mine]
                statement, values = (PLAIN_WRITE, values) if self._is_led else (WRITE, [values[0], *values])
                reply = yield from perform(stage, operation, statement, values, consistency=level)
                if self._is_led and reply.outcome is Outcome.UNKNOWN:
                    mine += 1
                    self._versions[mine] = 0
            else:
                key = stage.random.choice(sorted(self._versions))
                operation = history.invoke(number, "read", key)
                yield from perform(stage, operation, READ, (key,), version_of, consistency=level)
            yield stage.sleep(stage.random.below(20) / 1000)

    def finish(self) -> Script[None]:
        for key in sorted(self._versions):
            yield from final_value(self._stage, READ, key, version_of)

    def problems(self) -> list[str]:
        if self._is_led:
            return check_nearest(self._stage.history)
        return judged(self._stage, lambda seen, _: check_monotonic(seen), {})


def version_of(reply: Reply) -> int:
    """Return the version; 0 if there is none."""
    return reply.number("version") or 0
