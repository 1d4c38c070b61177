"""Clients add to counters and read them. Every read must include all acknowledged additions, and none that wasn't sent.

An addition that timed out may count or not, but never twice. Clients work at QUORUM, or at LOCAL_QUORUM (``sides``).
The final reads use that level, then ALL.
"""

from __future__ import annotations

from typing import Final

from ourodb.sim.checkers.counters import check_counter_reads, check_counters
from ourodb.sim.workloads.sides import final_value, judged
from ourodb.sim.workloads.stage import KEYSPACE, Reply, Script, Stage, perform, set_up_tables

CREATE: Final = f"CREATE TABLE IF NOT EXISTS {KEYSPACE}.counters (id bigint PRIMARY KEY, total counter)"
ADD: Final = f"UPDATE {KEYSPACE}.counters SET total = total + ? WHERE id = ?"
READ: Final = f"SELECT total FROM {KEYSPACE}.counters WHERE id = ?"
KEYS: Final = 5
READ_ONE_IN: Final = 4
"""One in this many operations is a read."""


class CounterWorkload:
    """Adds to counters and reads them.

    Attributes:
        totals: the final values at ALL, by key.
    """

    name = "counter"

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self.totals: dict[int, int] = {}

    def set_up(self) -> Script[None]:
        yield from set_up_tables(self._stage, [CREATE])

    def run_client(self, number: int) -> Script[None]:
        stage, history, level = self._stage, self._stage.history, self._stage.level
        while not stage.is_over:
            key = stage.random.below(KEYS)
            if stage.random.below(READ_ONE_IN):
                delta = stage.random.below(7) - 2
                operation = history.invoke(number, "add", key, delta)
                yield from perform(stage, operation, ADD, (delta, key), consistency=level)
            else:
                operation = history.invoke(number, "read", key)
                yield from perform(stage, operation, READ, (key,), _total, consistency=level)
            yield stage.sleep(stage.random.below(20) / 1000)

    def finish(self) -> Script[None]:
        for key in range(KEYS):
            self.totals[key] = yield from final_value(self._stage, READ, key, _total)

    def problems(self) -> list[str]:
        reads = judged(self._stage, lambda seen, _: check_counter_reads(seen), {})
        return reads + check_counters(self._stage.history, self.totals)


def _total(reply: Reply) -> int:
    """Return the counter's value; 0 if it has none."""
    return reply.number("total") or 0
