"""Runs random writes and SELECTs on random tables, and checks every read against a model.

Each client writes sequentially to its own partitions, with explicit timestamps, and retries a write with an unknown
outcome until it is acknowledged. So their content is always known, whatever the nodes' clocks say. A client reads its
partitions whole, in slices and several at once, and sometimes those of other clients. Scans read whole tables page by
page, possibly through a different node for each page. No write starts during a scan.

The final reads fetch everything: at ONE, which may be stale ("look"), at QUORUM, at ALL, which repairs
all replicas, and at ONE again, which must now be current.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from ourodb.cql.wire.codes import Consistency
from ourodb.sim.checkers.rows import Key, Shape
from ourodb.sim.checkers.selects import ResultRow, Select
from ourodb.sim.checkers.tables import Judgement, check_tables
from ourodb.sim.history import Operation, Outcome
from ourodb.sim.workloads.stage import (
    TRIES_MAX,
    NeverDone,
    Reply,
    Script,
    Stage,
    from_bigint,
    insist,
    set_up_tables,
)
from ourodb.sim.workloads.tables import (
    KEYS_PER_CLIENT,
    Cql,
    Scribe,
    draw_scan,
    draw_select,
    draw_shape,
    key_of,
    swept,
)

TABLES: Final = 2
CONNECTIONS: Final = 3
"""Connections of each client, so that different nodes coordinate the reads of its writes."""
OTHERS: Final = 1_000
"""Client numbers from here on are extra connections of the first clients."""
SCAN_WAIT_S: Final = 2.0
"""How long a scan waits for the writes in progress."""
POLL_S: Final = 0.005
PAGE_TRIES: Final = 3

READERS_AT_THE_END: Final = 3


class TableWorkload:
    """Writes to random tables and reads them.

    Attributes:
        shapes: the tables' shapes.
    """

    name = "table"

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self.shapes = [draw_shape(stage.random, f"rows{number}") for number in range(TABLES)]
        self._scribes: dict[tuple[str, Key], Scribe] = {}
        self._writes = 0
        self._writing = 0
        self._scanning = 0
        self._pending: list[tuple[Operation, Cql]] = []
        self._refused: list[str] = []

    def set_up(self) -> Script[None]:
        yield from set_up_tables(self._stage, [shape.create() for shape in self.shapes])

    def run_client(self, number: int) -> Script[None]:
        stage, random = self._stage, self._stage.random
        for shape in self.shapes:
            for index in range(KEYS_PER_CLIENT):
                key = key_of(shape, number, index)
                self._scribes[shape.name, key] = Scribe(shape, key, random)
        while not stage.is_over:
            shape = random.choice(self.shapes)
            drawn = random.below(20)
            if drawn < 10:
                key = key_of(shape, number, random.below(KEYS_PER_CLIENT))
                yield from self._write(number, self._scribes[shape.name, key])
            elif drawn < 19:
                keys = self._keys(number, shape)
                yield from self._read(number, shape, "read", *draw_select(random, shape, keys), self._level())
            else:
                yield from self._scan(number, shape)
            yield stage.sleep((1 + random.below(20)) / 1000)

    def finish(self) -> Script[None]:
        for operation, cql in self._pending:
            yield from insist(self._stage, *cql.bound())
            self._stage.history.complete(operation, Outcome.DONE)
        yield self._stage.sleep(POLL_S)
        yield from self._read_everything("look", Consistency.ONE)
        yield from self._read_everything("read", Consistency.QUORUM)
        yield from self._read_everything("read", Consistency.ALL)
        for _ in range(READERS_AT_THE_END):
            yield from self._read_everything("read", Consistency.ONE)

    def problems(self) -> list[str]:
        return self._refused + self.judgement().problems

    def judgement(self) -> Judgement:
        return check_tables(self._stage.history, {shape.name: shape for shape in self.shapes})

    # Writing

    def _write(self, number: int, scribe: Scribe) -> Script[None]:
        stage = self._stage
        while self._scanning and not stage.is_over:
            yield stage.sleep(POLL_S)
        if stage.is_over:
            return
        self._writes += 1
        write, cql = scribe.draw(self._writes)
        level = Consistency.ALL if swept(scribe.shape) else Consistency.QUORUM
        is_bound = bool(stage.random.below(3))
        text, values = cql.bound() if is_bound else (cql.text(), [])
        operation = stage.history.invoke(number, "write", number, write)
        self._writing += 1
        while True:
            reply: Reply = yield stage.client(number).execute(
                text, values, consistency=level, is_prepared=is_bound
            )
            if reply.error is None:
                stage.history.complete(operation, Outcome.DONE)
                break
            if not reply.is_explained:
                stage.history.complete(operation, Outcome.REFUSED, None, reply.error_name)
                self._refused.append(f"a write is refused: {write}: {reply.error_name}: {reply.error}")
                break
            if stage.is_over:
                self._pending.append((operation, cql))
                break
            yield stage.sleep((10 + stage.random.below(200)) / 1000)
        self._writing -= 1

    # Reading

    def _keys(self, number: int, shape: Shape) -> list[Key]:
        """Pick the partitions to read: one or several of the client's own, or one of any client."""
        random = self._stage.random
        drawn = random.below(8)
        if drawn == 0:
            return [random.choice(self._written(shape))]
        count = 2 + random.below(2) if drawn == 1 else 1
        return [
            key_of(shape, number, index) for index in {random.below(KEYS_PER_CLIENT) for _ in range(count)}
        ]

    def _written(self, shape: Shape) -> list[Key]:
        """Return the partitions of all clients in a table."""
        return [key for name, key in self._scribes if name == shape.name]

    def _level(self) -> Consistency:
        return Consistency.QUORUM if self._stage.random.below(8) else Consistency.ALL

    def _scan(self, number: int, shape: Shape) -> Script[None]:
        stage = self._stage
        self._scanning += 1
        waited_s = 0.0
        while self._writing and waited_s < SCAN_WAIT_S:
            yield stage.sleep(POLL_S)
            waited_s += POLL_S
        # Otherwise a write acknowledged at this instant would overlap the scan.
        yield stage.sleep(POLL_S)
        if not self._writing and not stage.is_over:
            keys = self._written(shape)
            select, cql = draw_scan(stage.random, shape, lambda: stage.random.choice(keys))
            yield from self._read(number, shape, "scan", select, cql, Consistency.QUORUM)
        self._scanning -= 1

    def _read(
        self,
        number: int,
        shape: Shape,
        kind: str,
        select: Select,
        cql: Cql,
        level: int,
        page_rows: int | None = None,
    ) -> Script[None]:
        """Read all pages of a SELECT, retrying a page that fails."""
        stage, random = self._stage, self._stage.random
        is_bound = bool(random.below(3))
        text, values = cql.bound() if is_bound else (cql.text(), [])
        if page_rows is None:
            # A result sorted across partitions can't be paged.
            page_rows = 0 if select.sorts or random.below(3) == 0 else 1 + random.below(6)
        operation = stage.history.invoke(number, kind, number, select)
        rows: list[ResultRow] = []
        paging_state: bytes | None = None
        failures = 0
        while True:
            client = stage.client(number + OTHERS * random.below(CONNECTIONS))
            reply: Reply = yield client.execute(
                text,
                values,
                consistency=level,
                page_size=page_rows,
                paging_state=paging_state,
                is_prepared=is_bound,
            )
            if reply.error is not None:
                failures += 1
                if not reply.is_explained:
                    self._refused.append(f"a read is refused: {select}: {reply.error_name}: {reply.error}")
                elif failures < PAGE_TRIES:
                    continue
                stage.history.complete(operation, reply.outcome, None, reply.error_name)
                return
            if page_rows and len(reply.rows) > page_rows:
                self._refused.append(f"a page of {page_rows} has {len(reply.rows)} rows: {select}")
            rows += decoded(shape, select, reply.rows)
            paging_state = reply.paging_state
            if paging_state is None:
                break
        stage.history.complete(operation, Outcome.DONE, rows)

    def _read_everything(self, kind: str, level: int) -> Script[None]:
        """Read each table as a whole, then each of its partitions."""
        for shape in self.shapes:
            names = tuple(column.name for column in shape.columns)
            start = f"SELECT {', '.join(names)} FROM {shape.name}"
            select = Select(shape.name, names, text=f"{start} at {Consistency(level).name}")
            yield from self._insist(shape, kind, select, Cql(start), level, 50)
            for key in self._written(shape):
                cql = Cql(start)
                cql.equal(shape.partition, key, " WHERE ")
                text = f"{cql.text()} at {Consistency(level).name}"
                select = Select(shape.name, names, keys=(key,), text=text)
                yield from self._insist(shape, kind, select, cql, level, 0)

    def _insist(
        self, shape: Shape, kind: str, select: Select, cql: Cql, level: int, page_rows: int
    ) -> Script[None]:
        for _ in range(TRIES_MAX):
            before = len(self._stage.history)
            yield from self._read(0, shape, kind, select, cql, level, page_rows)
            if self._stage.history.operations[before].outcome is Outcome.DONE:
                return
            yield self._stage.sleep(0.5)
        raise NeverDone(f"{select}: {self._stage.history.operations[-1].error}")


def decoded(shape: Shape, select: Select, rows: Sequence[Sequence[bytes | None]]) -> list[ResultRow]:
    """Decode rows from their wire format."""
    columns = [
        None if name == "count" or name.startswith("writetime") else shape.column(name)
        for name in select.columns
    ]
    return [
        tuple(
            from_bigint(cell) if column is None else column.decode(cell)
            for column, cell in zip(columns, row, strict=True)
        )
        for row in rows
    ]
