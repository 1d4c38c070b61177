"""Cuts of a simulated cluster: nodes that copy their simulated disks, and the rows that these copies have."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import pairwise
from typing import Any, Final

from ourodb.backup.calls import Calls
from ourodb.backup.contents.files import past_of, run_of
from ourodb.backup.contents.merging import chunks_of, merged
from ourodb.backup.manifest import Cut
from ourodb.backup.taking.copies import STEP_MS, Copies
from ourodb.backup.taking.cut import CutRequest, Cuts
from ourodb.base.ports import MICROS
from ourodb.cluster.metadata.commands import BeginBackup, EndBackup
from ourodb.cluster.metadata.history import keyspace_at
from ourodb.cluster.metadata.snapshot import decode_view
from ourodb.errors import OuroError, Overloaded
from ourodb.node.member import Member
from ourodb.sim.machine import Machine
from ourodb.sim.tasks import Promise
from ourodb.sim.trace import Kind
from ourodb.sim.workloads.stage import Script, bigint, from_bigint
from ourodb.sim.world import World
from ourodb.storage.engine.families import DATA, METADATA, PAST
from ourodb.storage.engine.memory import MemoryStore
from ourodb.storage.records.keys import TableKeys
from ourodb.storage.rows import Rows

PARTITIONS: Final = 12
"""Tables of these tests have the key (p bigint, id bigint), with p below this, and other columns of bigint."""


class Side:
    """What the daemon adds to a member for backups. Implements ``copies.Checkpoints``.

    Attributes:
        kept: the names of the copies that it hasn't deleted.
        lack: what it says of its disk.
    """

    def __init__(self, cluster: Cluster, machine: Machine, node: Member) -> None:
        self.node = node
        self.kept: list[str] = []
        self.lack = ""
        self._cluster = cluster
        self._machine = machine
        calls = Calls(node.peers)
        node.serve(calls)
        self.copies = Copies(node, calls, self, machine.name)
        self.cuts = Cuts(node, calls)

    def write_out(self) -> Iterator[None]:
        return iter([None] * (self._cluster.flush_ms(self._machine) // STEP_MS))

    def make(self, name: str) -> None:
        self._cluster.before_copy(self._machine)
        copy = MemoryStore()
        for family in (DATA, METADATA, PAST):
            pairs = self.node.ports.store.scan(family, b"", b"\xff" * 9)
            copy.apply([(family, key, value) for key, value in pairs])
        self.kept.append(name)
        self._cluster.stores[int(name.partition("-")[0]), self.node.peers.me] = copy

    def delete(self, name: str) -> None:
        self.kept = [other for other in self.kept if other != name]

    def lack_of_room(self, *, is_new: bool) -> str:
        return self.lack


@dataclass
class Taken:
    """A cut with its copies, by node."""

    run: int
    cut: Cut
    stores: dict[int, MemoryStore]

    def since_us(self, keyspace: str) -> int:
        """The earliest moment that it claims to have."""
        spans = [
            span.since_us for copy in self.cut.copies for span in copy.spans if span.keyspace == keyspace
        ]
        return min(max(*spans, decode_view(self.cut.view).histories[keyspace].since_us), self.cut.moment_us)

    def rows(self, keyspace: str, name: str, at_us: int = 0) -> list[dict[str, int | None]]:
        """The live rows of a table, without their keys; with leaders as of a moment, by default the cut's."""
        view, at_us = decode_view(self.cut.view), at_us or self.cut.moment_us
        past = past_of(view, keyspace)
        table = (
            view.schema.keyspaces[keyspace] if past is None else keyspace_at(view, keyspace, at_us)
        ).tables[name]
        held = [
            (copy.node, span) for copy in self.cut.copies for span in copy.spans if span.keyspace == keyspace
        ]
        bounds = sorted({b"", *(bound for _, span in held for bound in (span.start, span.end) if bound)})
        runs = []
        for start, end in pairwise([*bounds, None]):
            nodes = [
                node for node, span in held if span.start <= start and (span.end is None or start < span.end)
            ]
            assert nodes, f"no copy has the positions from {start.hex()}"
            run = run_of(table.incarnation, start, end)
            runs.append([chunks_of(self.stores[node], run, past, at_us) for node in nodes])
        keys, store = TableKeys(table), MemoryStore()
        for chunk in merged(runs, keys):
            store.apply([(DATA, keys.incarnation + key, record) for key, record in chunk])
        stored = Rows(store).register(table)
        return [
            {one.name: from_bigint(cells[one.id][0]) for one in table.by_id.values() if one.id in cells}
            for partition in range(PARTITIONS)
            for row in stored.read(keys.position((bigint(partition),)), at_us // MICROS)
            if (cells := getattr(row, "cells", None))
        ]


class Cluster:
    """The nodes of a world as a runner sees them.

    Attributes:
        flush_ms: how long a machine takes for the flush before its copy.
        before_copy: called just before a machine makes its copy; may raise as a checkpoint does.
        stores: the last copy that was made, by run and node.
    """

    def __init__(self, world: World) -> None:
        self.world = world
        self.flush_ms: Callable[[Machine], int] = lambda machine: 0
        self.before_copy: Callable[[Machine], None] = lambda machine: None
        self.stores: dict[tuple[int, int], MemoryStore] = {}
        self._sides: dict[Machine, Side] = {}

    def side(self, machine: Machine) -> Side:
        """That of a machine's running member."""
        node = machine.program.member
        if machine not in self._sides or self._sides[machine].node is not node:
            self._sides[machine] = Side(self, machine, node)
        return self._sides[machine]

    def equip(self) -> list[Side]:
        """Give all running members their sides."""
        return [self.side(machine) for machine in self.world.machines if machine.is_ready]

    def begin(self, machine: Machine) -> Script[int | OuroError]:
        """Begin a run, and return its id."""
        node = machine.program.member
        command = BeginBackup("/backups", node.ports.clock.wall_us(), node.peers.me)
        applied = yield from self._call(machine, lambda done: node.metadata.submit_member(command, done))
        if isinstance(applied, OuroError):
            return applied
        return Overloaded("it has ended") if applied.view.backups.run is None else applied.view.backups.run.id

    def take(self, machine: Machine, **request: Any) -> Script[Taken | OuroError]:
        """Begin a run, and have a machine's node take its cut."""
        cuts = self.side(machine).cuts
        run = yield from self.begin(machine)
        if isinstance(run, OuroError):
            return run
        if not machine.is_ready or self.side(machine).cuts is not cuts:
            return Overloaded("it has died")
        cut = yield from self._call(machine, lambda done: cuts.take(CutRequest(run, **request), done))
        if isinstance(cut, OuroError):
            return cut
        return Taken(run, cut, {copy.node: self.stores[run, copy.node] for copy in cut.copies})

    def end(self, machine: Machine, taken: Taken) -> Script[object]:
        node = machine.program.member
        command = EndBackup(taken.run, node.ports.clock.wall_us(), "name", taken.cut.moment_us)
        return (yield from self._call(machine, lambda done: node.metadata.submit_member(command, done)))

    def _call(self, machine: Machine, act: Callable[[Callable[[Any], None]], None]) -> Script[Any]:
        """Act in a pass of the machine's process, and wait for the outcome or the process's death."""
        outcome: Promise[Any] = Promise()
        process = machine.process
        process.post(Kind.RECEIVE, act, outcome.keep)
        while not outcome.is_kept and machine.process is process:
            self.equip()
            yield self.world.sleep(0.02)
        return outcome.value if outcome.is_kept else Overloaded("it has died")
