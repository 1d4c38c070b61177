"""Restores in the simulator: backups in memory, a loader in each node, and a workload that restores under faults."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import Final

from tests.backup.by_hand import FileInMemory, ingest

from ourodb.backup.contents.merging import Chunk, chunks_of
from ourodb.backup.load.messages import Begin, Wanted
from ourodb.backup.load.piece_builder import NewFile, pieces
from ourodb.backup.load.pieces import Piece
from ourodb.backup.load.receiver import Restorer
from ourodb.backup.load.requests import begin
from ourodb.base.ports import Ports
from ourodb.cluster.metadata.restore_state import Restore
from ourodb.cql.schema.definitions import definition_of, only_tables
from ourodb.cql.schema.model import Keyspace
from ourodb.cql.wire.codes import Consistency
from ourodb.node.member import Member
from ourodb.sim.history import Outcome
from ourodb.sim.machine import Machine
from ourodb.sim.ouro import build_node
from ourodb.sim.program import Program
from ourodb.sim.run import NO_PROOF, SimStage
from ourodb.sim.workloads.stage import (
    KEYSPACE,
    Reply,
    Script,
    bigint,
    from_bigint,
    insist,
    perform,
    read_all,
    set_up_tables,
)
from ourodb.storage.engine.families import DATA
from ourodb.storage.engine.memory import MemoryStore
from ourodb.storage.spans import EVERYTHING


class Backup:
    """A keyspace as one node has it, which must hold all its rows."""

    def __init__(self, node: Member, keyspace: str, name: str) -> None:
        self.name = name
        self.at_us = node.ports.clock.wall_us()
        self.keyspace: Keyspace = node.view.schema.keyspaces[keyspace]
        self._store = MemoryStore()
        self._store.apply([(DATA, *pair) for pair in node.rows.store.scan(DATA, b"", b"\xff" * 5)])

    def request(self, *tables: str, name: str | None = None, replace: bool = True) -> Begin:
        """To restore these tables; without any, the whole keyspace."""
        keyspace = only_tables(self.keyspace, tables) if tables else self.keyspace
        wanted = Wanted(definition_of(keyspace, name), keyspace.name, self.name, self.at_us, not tables)
        return Begin("memory", (wanted,), replace=replace)

    def pieces(
        self, name: str, incarnation: int, spans: tuple = (EVERYTHING,), new_file: NewFile | None = None
    ) -> Iterator[Piece]:
        table = self.keyspace.tables[name]
        base, following = ((table.incarnation + more).to_bytes(4, "big") for more in (0, 1))

        def chunks() -> Iterator[Chunk]:
            for start, end in spans:
                yield from chunks_of(self._store, (base + start, following if end is None else base + end))

        return pieces(chunks(), table, incarnation, spans, new_file)


class Loader:
    """Sends a node one piece at each of its looks, and each piece again much later, even after the end.

    Attributes:
        is_paused: it sends nothing.
        has_files: large pieces have files, unless the node has just refused a piece.
    """

    has_files = False

    def __init__(self, node: Member, backups: dict[str, Backup], *, is_paused: bool = False) -> None:
        self.restorer = Restorer(node, "", self._go_on)
        self.is_paused = is_paused
        self._node = node
        self._backups = backups
        self._left: Iterator[Piece] = iter(())
        self._is_busy = False
        self._files: dict[str, list] = {}
        self._was_refused = False

    def _go_on(self, run: Restore | None) -> None:
        if run is None or self._is_busy or self.is_paused:
            return
        piece = next(self._left, None)
        for missing in self.restorer.work().tables[:1] if piece is None else ():
            self._left = self._backups[missing.backup].pieces(
                missing.table,
                missing.incarnation,
                missing.spans,
                partial(FileInMemory, self._files) if self.has_files and not self._was_refused else None,
            )
            self._was_refused = False
            piece = next(self._left)
        if piece is not None:
            self._is_busy = True
            take = partial(
                self.restorer.take,
                ingest=partial(ingest, self._node.ports.store, self._files.get(piece.file)),
            )
            take(piece, self._taken)
            self._node.ports.scheduler.after(2_500, lambda: take(piece, lambda outcome: None))

    def _taken(self, outcome: object) -> None:
        self._is_busy = False
        if outcome is not True:
            self._left, self._was_refused = iter(()), outcome is False


IDS: Final = range(16)
ROWS: Final = [(id, at) for id in IDS for at in range(2)]
BACKUPS: Final = 5
NOTES: Final = f"{KEYSPACE}.notes"
READ: Final = f"SELECT id, at, value FROM {NOTES}"
MARK: Final = f"UPDATE {NOTES} SET mark = 1 WHERE id = ? AND at = ?"
ADD: Final = f"INSERT INTO {KEYSPACE}.others (id) VALUES (?)"


def build(machine: Machine, ports: Ports) -> Program:
    """A node with a loader, for ``RestoresWorkload``."""
    program = build_node(machine, ports)
    before = program.on_member

    def on_member() -> None:
        before()
        program.loader = Loader(program.member, vars(machine.world).setdefault("backups", {}))

    program.on_member = on_member
    return program


class RestoresWorkload:
    """An operator restores one backup of a table after the other in its place, and cancels every third restore.

    All rows of backup n have the value n. The live table begins with 0, written later and over deletions. Meanwhile
    clients read the table at ONE and at QUORUM, mark its rows, and add rows to another table.
    """

    name = "restores"

    def __init__(self, stage: SimStage) -> None:
        self._stage = stage
        self._world = stage._world
        self._backups: dict[str, Backup] = vars(self._world).setdefault("backups", {})
        self._begun = 0
        self._ends: dict[int, bool] = {0: True}
        """Whether the restore of each backup succeeded, once that is known."""
        self._reserved: dict[int, range] = {}
        self._seen: set[int] = set()
        self._marked: list[tuple[int, tuple[int, int]]] = []
        self._added: list[int] = []
        self._problems: list[str] = []

    def set_up(self) -> Script[None]:
        columns = "id bigint, at bigint, value bigint, mark bigint, PRIMARY KEY (id, at)"
        others = f"CREATE TABLE IF NOT EXISTS {KEYSPACE}.others (id bigint PRIMARY KEY)"
        yield from set_up_tables(self._stage, [f"CREATE TABLE IF NOT EXISTS {NOTES} ({columns})", others])
        for value in range(1, BACKUPS + 1):
            yield from self._fill(value)
            self._backups[str(value)] = Backup(self._nodes()[0], KEYSPACE, str(value))
        yield from self._all(f"DELETE FROM {NOTES} WHERE id IN ({', '.join(map(str, IDS))})")
        yield from self._fill(0)

    def _fill(self, value: int) -> Script[None]:
        inserts = [f"INSERT INTO {NOTES} (id, at, value) VALUES ({id}, {at}, {value});" for id, at in ROWS]
        yield from self._all(f"BEGIN UNLOGGED BATCH {' '.join(inserts)} APPLY BATCH")

    def _all(self, statement: str) -> Script[None]:
        yield from insist(self._stage, statement, (), consistency=Consistency.ALL, is_prepared=False)
        yield self._stage.sleep(0.3)

    def _nodes(self) -> list[Member]:
        return [machine.program.member for machine in self._world.machines if machine.is_ready]

    def run_client(self, number: int) -> Script[None]:
        stage = self._stage
        while not stage.is_over:
            if number == 0:
                self._operate(may_begin=True)
            elif number % 2:
                yield from self._read(number, stage.random.choice([Consistency.ONE, Consistency.QUORUM]))
            else:
                yield from self._write(number)
            yield stage.sleep(stage.random.below(150) / 1000)

    def _operate(self, *, may_begin: bool) -> None:
        """Take the operator's next step at any node. A backup is restored at most once, so its value names a table."""
        machines = [machine for machine in self._world.machines if machine.is_ready]
        if not machines:
            return
        program = self._stage.random.choice(machines).program
        node, soon = program.member, program.node.ports.scheduler.soon
        run, last = node.view.restores.run, node.view.restores.last
        if last is not None:
            self._ends[int(last.keyspaces[0].backup)] = not last.error
        if run is not None:
            number = int(run.keyspaces[0].backup)
            self._reserved[number] = run.reserved
            if number % 3 == 2 and run.loaded:
                soon(lambda: program.loader.restorer.cancel(run.id, "", lambda outcome: None))
        elif may_begin and self._begun < BACKUPS and self._stage.random.below(12) == 0:
            if self._begun in self._ends:
                self._begun += 1
                self._ask(node, soon)
            elif int(last.keyspaces[0].backup if last else 0) == self._begun - 1:
                self._ask(node, soon)

    def _ask(self, node: Member, soon: Callable[[Callable[[], None]], None]) -> None:
        request = self._backups[str(self._begun)].request("notes")
        soon(lambda: begin(node, request, lambda outcome: None))

    def _read(self, number: int, level: int) -> Script[None]:
        operation = self._stage.history.invoke(number, "read", 0)
        reply = yield from perform(self._stage, operation, READ, consistency=level)
        if reply.error is None:
            self._seen.add(self._value_of(reply.rows, f"a read at {Consistency(level).name}"))

    def _value_of(self, rows: list[list[bytes | None]], what: str) -> int:
        values = {from_bigint(row[2]) for row in rows}
        if len(rows) != len(ROWS) or len(values) != 1:
            self._problems.append(f"{what} finds {len(rows)} of {len(ROWS)} rows, with the values {values}")
        return values.pop() or 0 if values else 0

    def _write(self, number: int) -> Script[None]:
        stage = self._stage
        row, element = stage.random.choice(ROWS), stage.random.below(1 << 40)
        committed = max((node.view.epoch for node in self._nodes()), default=0)
        reply: Reply = yield from perform(
            stage, stage.history.invoke(number, "mark", row[0]), MARK, [*map(bigint, row)]
        )
        if reply.outcome is Outcome.DONE:
            self._marked.append((min(reply.epochs[0], committed), row))
        reply = yield from perform(
            stage, stage.history.invoke(number, "add", element), ADD, [bigint(element)]
        )
        if reply.outcome is Outcome.DONE:
            self._added.append(element)

    def finish(self) -> Script[None]:
        for _ in range(300):
            self._operate(may_begin=False)
            if all(node.view.restores.run is None for node in self._nodes()):
                break
            yield self._world.sleep(0.2)
        else:
            state = self._world.machines[0].program.loader.restorer.state()
            self._problems.append(f"the restore doesn't end: {state}")
        if not self._begun:
            self._problems.append(f"{NO_PROOF}: no restore has begun")
        yield self._world.sleep(3)
        self._operate(may_begin=False)
        yield from self._check_rows()
        self._check_cancelled()

    def _check_rows(self) -> Script[None]:
        statement = f"SELECT id, at, value, mark FROM {NOTES}"
        rows = (yield from read_all(self._stage, statement, consistency=Consistency.QUORUM)).rows
        restored = max(number for number, has_succeeded in self._ends.items() if has_succeeded)
        if (value := self._value_of(rows, "the last read")) != restored:
            self._problems.append(f"backup {restored} was restored, and the table has the value {value}")
        since = self._nodes()[0].view.schema.table(KEYSPACE, "notes").restored_at
        marked = {(from_bigint(row[0]), from_bigint(row[1])) for row in rows if row[3] is not None}
        if lost := {row for epoch, row in self._marked if epoch >= since} - marked:
            self._problems.append(f"writes after the end of the restore are lost: {sorted(lost)}")
        others = yield from read_all(self._stage, f"SELECT id FROM {KEYSPACE}.others", Consistency.QUORUM)
        if lost := set(self._added) - others.ids():
            self._problems.append(f"another table has lost {len(lost)} rows")

    def _check_cancelled(self) -> None:
        for number in [number for number, has_succeeded in self._ends.items() if not has_succeeded]:
            if number in self._seen:
                self._problems.append(f"a client has read backup {number}, whose restore was cancelled")
            reserved = self._reserved[number]
            start, end = (bound.to_bytes(4, "big") for bound in (reserved.start, reserved.stop))
            for node in self._nodes():
                if any(node.rows.store.scan(DATA, start, end)):
                    self._problems.append(f"node {node.peers.me} has rows of a cancelled restore")

    def problems(self) -> list[str]:
        return self._problems
