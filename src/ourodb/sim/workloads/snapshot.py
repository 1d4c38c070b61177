"""Each write gives all rows of a partition a new version, and no read of that partition may show two versions.

A partition has more rows than a small chunk or step (``knobs``). On the ring the writes are batches, and a read is one
page. With leaders they are also transactions, and clients also read at ONE, by pages, aggregates and an index. Each
version marks other rows for that index, and always as many.
"""

from __future__ import annotations

from typing import Final

from ourodb.cql.schema.model import GLOBAL
from ourodb.cql.wire.codes import Consistency
from ourodb.sim.checkers.snapshots import PAGED, check_snapshots
from ourodb.sim.workloads.stage import KEYSPACE, Reply, Script, Stage, execute, insist, perform, set_up_tables

ROWS: Final = 6
MARKED: Final = 2
PARTITIONS: Final = 2

TABLE: Final = f"{KEYSPACE}.states"
CREATE: Final = (
    f"CREATE TABLE IF NOT EXISTS {TABLE} (p bigint, c int, version bigint, mark bigint, PRIMARY KEY (p, c))"
)
CREATE_INDEX: Final = f"CREATE INDEX IF NOT EXISTS states_by_mark ON {TABLE} (mark)"
UPDATES: Final = " ".join(
    f"UPDATE {TABLE} SET version = ?, mark = ? WHERE p = ? AND c = {c};" for c in range(ROWS)
)
BATCH: Final = f"BEGIN UNLOGGED BATCH USING TIMESTAMP ? {UPDATES} APPLY BATCH"
LED_WRITES: Final = (f"BEGIN BATCH {UPDATES} APPLY BATCH", f"BEGIN TRANSACTION {UPDATES} COMMIT TRANSACTION")

READ: Final = f"SELECT version FROM {TABLE} WHERE p = ?"
READS: Final = (
    ("read", READ, ROWS),
    ("read in reverse", f"{READ} ORDER BY c DESC", ROWS),
    ("read by names", f"{READ} AND c IN {tuple(range(ROWS))}", ROWS),
)
"""(kind of operation, statement, how many versions it returns)."""
LED_READS: Final = (
    *READS,
    ("aggregate", f"SELECT min(version), max(version) FROM {TABLE} WHERE p = ?", 2),
    ("read by index", f"{READ} AND mark = 0", MARKED),
)


class SnapshotWorkload:
    """All clients write and read the same few partitions."""

    name = "snapshot"

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self._is_led = stage.consistency == GLOBAL
        self._version = 0

    def set_up(self) -> Script[None]:
        yield from set_up_tables(self._stage, [CREATE, CREATE_INDEX] if self._is_led else [CREATE])
        for p in range(PARTITIONS):
            yield from insist(self._stage, *self._write(p, 0))

    def run_client(self, number: int) -> Script[None]:
        stage = self._stage
        while not stage.is_over:
            p = stage.random.below(PARTITIONS)
            # Without pauses, so that reads overlap writes.
            for _ in range(3):
                if stage.random.one_in(2):
                    yield from self._read(number, p)
                else:
                    self._version += 1
                    write = stage.history.invoke(number, "write", p, self._version)
                    yield from perform(stage, write, *self._write(p, self._version))
            yield stage.sleep(stage.random.below(100) / 1000)

    def finish(self) -> Script[None]:
        for p in range(PARTITIONS):
            read = self._stage.history.invoke(0, "read", p, ROWS)
            yield from perform(self._stage, read, READ, (p,), _versions, insists=True)

    def problems(self) -> list[str]:
        return check_snapshots(self._stage.history, is_led=self._is_led)

    def _write(self, p: int, version: int) -> tuple[str, list[int]]:
        """Return the statement and its values."""
        values = [value for c in range(ROWS) for value in (version, (c + version) % (ROWS // MARKED), p)]
        if self._is_led:
            return self._stage.random.choice(LED_WRITES), values
        return BATCH, [1 + version, *values]

    def _read(self, number: int, p: int) -> Script[None]:
        stage = self._stage
        kind, statement, count = stage.random.choice(LED_READS if self._is_led else READS)
        level, page_size = Consistency.QUORUM, 0
        if self._is_led:
            level, page_size = stage.random.choice(((level, 0), (level, count // 2), (Consistency.ONE, 0)))
        read = stage.history.invoke(number, PAGED if page_size else kind, p, count)
        reply = yield from execute(
            stage.client(number), statement, (p,), consistency=level, page_size=page_size
        )
        versions = _versions(reply)
        if level == Consistency.ONE and all(version is None for version in versions):
            # The node may not have the first write yet.
            read.argument, versions = 0, []
        stage.history.complete(read, reply.outcome, versions, reply.error_name)


def _versions(reply: Reply) -> list[int | None]:
    return [version for row in reply.numbers() for version in row]
