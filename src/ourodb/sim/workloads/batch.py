"""Clients write logged batches across partitions. Each batch must end up wholly present or absent.

If a coordinator dies in the middle of a batch, a node that holds its batch log entry replays it once it is old enough.
The workload waits for that at the end. Clients work at QUORUM, or at LOCAL_QUORUM (``sides``).
"""

from __future__ import annotations

from collections import Counter
from typing import Final

from ourodb.sim.checkers.elements import check_batches
from ourodb.sim.workloads.sides import final_reads, judged
from ourodb.sim.workloads.stage import KEYSPACE, Script, Stage, perform, read_all, set_up_tables

CREATE: Final = f"CREATE TABLE IF NOT EXISTS {KEYSPACE}.batched (id bigint PRIMARY KEY, number bigint)"
INSERT: Final = f"INSERT INTO {KEYSPACE}.batched (id, number) VALUES (?, ?);"
PARTS: Final = 3
BATCH: Final = f"BEGIN BATCH {INSERT * PARTS} APPLY BATCH"
READ_ALL: Final = f"SELECT id, number FROM {KEYSPACE}.batched"

REPLAY_SECONDS_MAX: Final = 60
"""After the last fault, all batches must be whole within this."""


class BatchWorkload:
    """Writes logged batches of rows in different partitions.

    Attributes:
        found: for each final read by name, the number of rows that it returned of each batch.
    """

    name = "batch"

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self._next = 0
        self.found: dict[str, dict[int, int]] = {}

    def set_up(self) -> Script[None]:
        yield from set_up_tables(self._stage, [CREATE])

    def run_client(self, number: int) -> Script[None]:
        stage = self._stage
        while not stage.is_over:
            batch, self._next = self._next, self._next + 1
            operation = stage.history.invoke(number, "batch", batch)
            values = [value for part in range(PARTS) for value in (batch * PARTS + part, batch)]
            yield from perform(stage, operation, BATCH, values, consistency=stage.level)
            yield stage.sleep(stage.random.below(40) / 1000)

    def finish(self) -> Script[None]:
        """Repeat the final reads until all partial batches have been replayed."""
        for _ in range(REPLAY_SECONDS_MAX):
            # A scan isn't atomic: it may overlap the replay of a batch.
            for side, level, name in final_reads(self._stage):
                reply = yield from read_all(self._stage, READ_ALL, level, side)
                self.found[name] = Counter(map(_batch_of, reply.numbers()))
            if not self.problems():
                break
            yield self._stage.sleep(1.0)

    def problems(self) -> list[str]:
        return judged(self._stage, lambda seen, found: check_batches(seen, found, PARTS), self.found)


def _batch_of(row: tuple[int | None, ...]) -> int:
    _, batch = row
    assert batch is not None, row
    return batch
