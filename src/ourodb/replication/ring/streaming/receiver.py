"""The gaining side of a move: copies its ranges during the first stage, and reports when it has them all.

Each range of each table that this node gains or merges is one *task*, which starts once the range is emptied
(``range_reset``). A task copies from the range's sources (``cluster.topology.moves``) in turn: first Paxos states, then
records, chunk by chunk. Chunks are applied like repairs: timestamps and the age of tombstones stay, and concurrent
writes are merged.

Many tasks run at a time, and share a window of bytes for each source (``replication.pipeline``). A chunk counts in the
window until it is written. So memory is bounded, and the source reads no faster than the link carries, than this node
writes, or than the configured rate. Both sides yield to clients (``pace``). Chunks wait while the engine is behind with
its flushes or compactions, since a stalled engine would refuse the writes of clients too.

A task whose request fails resumes where it was. If the source is dead, the task starts over with other sources; their
number depends on whether the displaced replica is alive. Each task records its progress in the store after the rows
that it copied, so the record is never ahead of them, and a restarted node resumes from it. The chained checksums of the
peer protocol's frames cover the data (``cluster.peer.frames``): corruption breaks the connection, and the chunk is
copied again.

When all tasks are done and fsynced, the node reports that to the metadata log. Tables created during a move need no
copying, since all their writes go to both sets.
"""

from __future__ import annotations

import struct
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Final

import msgspec
import structlog

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cluster.peer.messages import Verb
from ourodb.cluster.topology.moves import Move, MovedRange, Stage, sources_in
from ourodb.cql.schema.model import Table, recast
from ourodb.cql.schema.names import is_system_keyspace
from ourodb.errors import OuroError, RequestError
from ourodb.replication.bulk_context import BulkContext
from ourodb.replication.pipeline import Pipeline, Pipelines
from ourodb.replication.range_scan import following
from ourodb.replication.ring.paxos.acceptor import Acceptor
from ourodb.replication.ring.streaming.forecast import Sample, bytes_left, tokens_before
from ourodb.replication.ring.streaming.range_reset import MARK, RangeReset
from ourodb.replication.ring.streaming.source import Question, StreamRows, StreamStates, decode_states, encode
from ourodb.replication.single_request import PeerReply, bulk_outcome
from ourodb.storage.engine.families import METADATA
from ourodb.storage.read.chunk import decode_chunk
from ourodb.storage.records.keys import Slice
from ourodb.storage.records.record import CorruptRecord

log = structlog.get_logger()

TEXT_LENGTH_MAX: Final = 100

_NOTE_KEY: Final = struct.Struct(">QI")

Copied = Callable[[int], None]
"""Called with a move's id when this node has copied everything that it gains."""


@dataclass(slots=True)
class Progress:
    """This node's progress in a move.

    Attributes:
        move: its id; 0: nothing to copy.
        ranges, ranges_done: of all tables.
        rows, bytes: copied so far.
        waits: why it is blocked; empty if it isn't.
        skipped: see ``NodeCopied``.
    """

    move: int = 0
    ranges: int = 0
    ranges_done: int = 0
    rows: int = 0
    bytes: int = 0
    waits: str = ""
    skipped: tuple[NodeId, ...] = ()

    def text(self) -> str:
        """For gossip: ``ranges done/ranges rows bytes why it waits``; empty when there is nothing to copy."""
        if not self.move:
            return ""
        return f"{self.ranges_done}/{self.ranges} {self.rows} {self.bytes} {self.waits}"[:TEXT_LENGTH_MAX]

    @staticmethod
    def of_text(text: str) -> Progress | None:
        """Inverse of ``text``, without the move."""
        parts = text.split(" ", 3)
        done, _, ranges = parts[0].partition("/")
        if len(parts) != 4 or not all(part.isdigit() for part in (done, ranges, parts[1], parts[2])):
            return None
        return Progress(0, int(ranges), int(done), int(parts[1]), int(parts[2]), parts[3])


class _Note(msgspec.Struct, array_like=True, frozen=True):
    """A task's stored progress, for a restart; attributes as in ``_Task``."""

    is_over: bool
    sources: tuple[int, ...]
    number: int
    are_states_here: bool
    start: bytes
    rows_copied: int
    bytes_copied: int


@dataclass(slots=True, eq=False)
class _Task:
    """The copying of one range of one table.

    Attributes:
        sources: the nodes to copy from, in turn; empty while too few are up.
        number: how many of them are done.
        start: everything before this position is copied.
        slices: what remains of the partition at ``start``; None: all of it.
        are_states_here: the Paxos states are copied.
        rows_copied, bytes_copied: so far.
    """

    table: Table
    moved: MovedRange
    start: bytes
    sources: tuple[NodeId, ...] = ()
    number: int = 0
    slices: tuple[Slice, ...] | None = None
    states_start: bytes = b""
    are_states_here: bool = False
    is_over: bool = False
    rows_copied: int = 0
    bytes_copied: int = 0

    @property
    def source(self) -> NodeId:
        """The current source."""
        return self.sources[self.number]

    def begin(self, sources: tuple[NodeId, ...], number: int = 0) -> None:
        """Start over with the source of this number, followed by the later ones."""
        self.sources, self.number = sources, number
        self.start, self.slices = self.moved.start, None
        self.states_start, self.are_states_here = self.moved.start, False

    def add_to(self, sample: Sample) -> None:
        """Add the task to the sample of its table. Each source has an equal share of the work."""
        first = tokens_before(self.moved.start)
        tokens = tokens_before(self.moved.end) - first
        passed = (self.number * tokens + tokens_before(self.start) - first) // max(len(self.sources), 1)
        sample.tokens += tokens
        sample.tokens_passed += tokens if self.is_over else passed
        sample.bytes_copied += self.bytes_copied

    def key(self, move: int) -> bytes:
        """Return the key of the task's progress in METADATA."""
        return MARK + _NOTE_KEY.pack(move, self.table.incarnation) + self.moved.start

    def note(self) -> bytes:
        return encode(recast(self, _Note))

    def resume(self, note: bytes) -> None:
        """Resume from stored progress; a partly copied partition is copied again."""
        found = _decode_note(note)
        self.begin(tuple(map(NodeId, found.sources)), found.number)
        self.is_over, self.are_states_here, self.start = found.is_over, found.are_states_here, found.start
        self.rows_copied, self.bytes_copied = found.rows_copied, found.bytes_copied


_decode_note = msgspec.msgpack.Decoder(_Note).decode


@dataclass(slots=True)
class _Session:
    """The copying of one move."""

    move: Move
    tasks: list[_Task]
    waiting: list[_Task] = field(default_factory=list)
    running: dict[_Task, Pipeline] = field(default_factory=dict)
    is_told: bool = False


class StreamReceiver:
    """Copies the ranges that this node gains.

    Attributes:
        progress: for operators.
    """

    def __init__(
        self,
        bulk: BulkContext,
        acceptor: Acceptor,
        begun: Callable[[], None],
        copied: Copied,
        bytes_per_second: int,
    ) -> None:
        """
        Args:
            bytes_per_second: the rate limit; 0: none.
            begun: called when this node begins to gain ranges, before any of them is written to.
        """
        self.progress = Progress()
        self._bulk = bulk
        self._writes = bulk.writes
        self._acceptor = acceptor
        self._peers = bulk.peers
        self._scheduler = bulk.ports.scheduler
        self._reset = RangeReset(bulk, acceptor, begun, self._begin, self._wait)
        self._copied = copied
        self._pipelines = Pipelines(bulk.peers, Verb.STREAM)
        self._bytes_per_second = bytes_per_second
        self._free_ms = 0.0
        """When the rate limit allows the next chunk."""
        self._session: _Session | None = None
        self._view: ClusterView | None = None
        """The view with the move that this node copies for."""

    def view_changed(self, view: ClusterView) -> None:
        """Start or stop copying, as the move in a new view requires."""
        move, before = view.move, self._view
        if move is None or move.stage is not Stage.COPYING:
            self._end()
            if self.progress.move and move is None:
                self.progress = Progress()
        elif self._peers.me not in view.copying or self._peers.me in move.copied:
            self._end()
        else:
            self._view = self._reset.view = view
            if before is None or before.move is None or before.move.id != move.id:
                self._close()
                self.progress = Progress(move.id, len(self._tasks(view)))
                self._reset.begin(move)

    def bytes_left(self) -> int | None:
        """Estimate what this node has yet to copy of the users' tables; None if it can't tell, or copies nothing."""
        samples: defaultdict[int, Sample] = defaultdict(Sample)
        for task in () if self._session is None else self._session.tasks:
            if not is_system_keyspace(task.table.keyspace):
                task.add_to(samples[task.table.incarnation])
        return bytes_left(samples.values())

    def _end(self) -> None:
        """Stop, since this node has nothing (more) to copy."""
        self._close()
        self._view = None
        self._reset.end()

    def _close(self) -> None:
        session, self._session = self._session, None
        if session is not None:
            for pipeline in session.running.values():
                pipeline.close()

    def _begin(self) -> None:
        """Start or resume the tasks, now that the ranges are emptied."""
        view = self._view
        assert view is not None
        assert view.move is not None
        tasks = self._tasks(view)
        self.progress = Progress(view.move.id, len(tasks))
        self._resume(view.move.id, tasks)
        self._close()
        self._session = _Session(view.move, tasks, [task for task in tasks if not task.is_over])
        self._scheduler.soon(self._start_tasks)

    def _wait(self, why: str) -> None:
        self._close()
        self.progress.waits = why

    def _tasks(self, view: ClusterView) -> list[_Task]:
        me = self._peers.me
        tasks = []
        for keyspace in view.schema.keyspaces.values():
            moved = [one for one in view.moved_ranges(keyspace) if me in (*one.gaining, *one.merging)]
            for table in keyspace.tables.values():
                if table.virtual:
                    continue
                tasks += [_Task(table, one, one.start) for one in moved if one.before.nodes]
        return tasks

    def _resume(self, move: int, tasks: list[_Task]) -> None:
        """Load the tasks' progress from before a restart."""
        mark = MARK + move.to_bytes(8, "big")
        notes = dict(
            self._bulk.ports.store.scan(METADATA, mark + b"\x00", MARK + (move + 1).to_bytes(8, "big"))
        )
        for task in tasks:
            note = notes.get(task.key(move))
            if note is None:
                continue
            task.resume(note)
            if task.is_over:
                self._count(task)
            self.progress.rows += task.rows_copied
            self.progress.bytes += task.bytes_copied

    # Tasks

    def _start_tasks(self) -> None:
        session = self._session
        if session is None:
            return
        put_off = []
        while session.waiting and len(session.running) < limits.STREAMS_AT_ONCE_MAX:
            task = session.waiting.pop(0)
            sources = self._sources(session, task)
            if sources is None:
                put_off.append(task)
            elif sources:
                session.running[task] = Pipeline(self._pipelines)
                self._ask(session, task)
            else:
                task.begin(())
                task.is_over = True
                self._count(task)
        session.waiting += put_off
        if put_off and not session.running:
            self.progress.waits = f"too few replicas of {put_off[0].table.keyspace} are up to copy from"
            self._scheduler.after(limits.STREAM_RETRY_MS, self._start_tasks)
        elif not session.waiting and not session.running and not session.is_told:
            session.is_told = True
            self._writes.run(
                partial(self._note_given, session.move), partial(self._synced, session), sync=True
            )

    def _note_given(self, move: Move) -> None:
        """Mark the copied ranges as up to date, so that repair doesn't take them for an old copy."""
        view = self._view
        if view is not None and view.move is not None and view.move.id == move.id:
            now_s = self._bulk.now_s()
            for task in self._tasks(view):
                self._bulk.rows.given.note(task.table.incarnation, task.moved.start, task.moved.end, now_s)

    def _synced(self, session: _Session, error: RequestError | None) -> None:
        if error is None:
            if self._session is session:
                self._copied(session.move.id)
            return
        session.is_told = False
        self._scheduler.after(limits.STREAM_RETRY_MS, self._start_tasks)

    def _sources(self, session: _Session, task: _Task) -> tuple[NodeId, ...] | None:
        """Return the task's remaining sources: empty if no node has data, None if too few are up.

        If a remaining source has died, this chooses others and restarts the task. The displaced replica alone replaces
        several others. For system keyspaces any live replicas are enough.
        """
        peers = self._peers
        live = [node for node in task.moved.before.nodes if node == peers.me or peers.up.get(node)]
        left = task.sources[task.number :]
        if left and all(node in live for node in left):
            return left
        sources = sources_in(session.move, task.moved, peers.me, live)
        if sources is None and is_system_keyspace(task.table.keyspace):
            sources = tuple(live)
        if sources:
            task.begin(sources)
        return sources

    def _ask(self, session: _Session, task: _Task) -> None:
        if session is not self._session:
            return
        incarnation = task.table.incarnation
        question: Question
        if not task.are_states_here:
            question = StreamStates(session.move.id, incarnation, task.states_start, task.moved.end)
        else:
            question = StreamRows(session.move.id, incarnation, task.start, task.moved.end, task.slices)
        session.running[task].ask(task.source, question, partial(self._heard, session, task))

    def _heard(self, session: _Session, task: _Task, reply: PeerReply) -> None:
        """Queue a reply for writing, once the rate limit allows it."""
        answer = bulk_outcome(task.source, reply)
        if isinstance(answer, RequestError):
            self._failed(session, task, str(answer))
            return
        queue = partial(self._bulk.pace.add, partial(self._answered, session, task, answer))
        now_ms = self._bulk.ports.clock.monotonic_ns() / 1_000_000
        wait_ms = int(self._free_ms - now_ms)
        if self._bytes_per_second:
            self._free_ms = max(self._free_ms, now_ms) + len(answer) * 1000 / self._bytes_per_second
        if self._bytes_per_second and wait_ms > 0:
            self._scheduler.after(wait_ms, queue)
        else:
            queue()

    def _failed(self, session: _Session, task: _Task, why: str) -> None:
        """Retry a task later, because its request or its write failed."""
        if session is not self._session:
            return
        if why != self.progress.waits:
            log.info("a range has to be asked for again", source=task.source, reason=why)
        self.progress.waits = why
        session.running.pop(task).close()
        session.waiting.append(task)
        self._scheduler.after(limits.STREAM_RETRY_MS, self._start_tasks)

    def _answered(self, session: _Session, task: _Task, body: bytes) -> None:
        """Apply a reply: a chunk, or Paxos states."""
        if session is not self._session:
            return
        store = self._bulk.ports.store
        if getattr(store, "is_behind", False) and store.read_only is None:
            again = partial(self._answered, session, task, body)
            self._scheduler.after(limits.STREAM_BEHIND_MS, partial(self._bulk.pace.add, again))
            return
        self.progress.waits = ""
        self.progress.bytes += len(body)
        task.bytes_copied += len(body)
        try:
            if task.are_states_here:
                self._take_rows(session, task, body)
            else:
                self._take_states(session, task, body)
        except CorruptRecord as error:
            self._failed(session, task, f"node {task.source}: {error}")

    def _take_states(self, session: _Session, task: _Task, body: bytes) -> None:
        states, bound_us = decode_states(body)
        if len(states) < limits.STREAM_STATES_MAX:
            after: Callable[[], None] = lambda: setattr(task, "are_states_here", True)  # noqa: E731
        else:
            after = lambda: setattr(task, "states_start", states[-1][0] + b"\x00")  # noqa: E731
        incarnation = task.table.incarnation
        self._writes.run(
            lambda: self._acceptor.take_over(incarnation, states, bound_us),
            partial(self._written, session, task, after),
        )

    def _take_rows(self, session: _Session, task: _Task, body: bytes) -> None:
        chunk = decode_chunk(body)
        rows = sum([len(partition.writes) for partition in chunk.partitions])
        self.progress.rows += rows
        task.rows_copied += rows
        start, slices = following(task.start, task.slices, chunk.end)
        is_over = not start or (task.moved.end is not None and start >= task.moved.end)

        def after() -> None:
            task.start, task.slices = start, slices

        written = partial(self._written, session, task, after, is_over=is_over)
        self._writes.mend(chunk.partitions, self._bulk.now_s(), written, is_copy=True)

    def _written(
        self,
        session: _Session,
        task: _Task,
        after: Callable[[], None],
        error: RequestError | None,
        *,
        is_over: bool = False,
    ) -> None:
        if session is not self._session:
            return
        if error is not None and self._bulk.rows.has(task.table.incarnation):
            self._failed(
                session, task, f"this node can't write the rows from node {task.source} now: {error}"
            )
            return
        after()
        if is_over and error is None and task.number + 1 < len(task.sources):
            task.begin(task.sources, task.number + 1)
            self._note(session, task)
            session.running.pop(task).close()
            session.waiting.insert(0, task)
            self._start_tasks()
            return
        task.is_over = is_over or error is not None
        self._note(session, task)
        if not task.is_over:
            self._ask(session, task)
            return
        session.running.pop(task).close()
        self._count(task)
        self._start_tasks()

    def _count(self, task: _Task) -> None:
        """Count a finished task."""
        progress, me = self.progress, self._peers.me
        progress.ranges_done += 1
        if me in task.moved.gaining and not is_system_keyspace(task.table.keyspace):
            displaced = task.moved.displaced_by(me)
            if displaced and displaced not in (*task.sources, *progress.skipped):
                progress.skipped += (displaced,)

    def _note(self, session: _Session, task: _Task) -> None:
        """Store a task's progress after its rows, so that a crash can't keep the progress and lose the rows."""
        try:
            self._bulk.ports.store.apply(((METADATA, task.key(session.move.id), task.note()),))
        except OuroError as error:
            log.info("a copy isn't noted, and would begin again after a restart", reason=str(error))
