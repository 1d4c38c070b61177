"""Fetches all rows of a range for a replica that the log can't bring up to date.

A replica needs this when it is new, or was down while the entries that it lacks were compacted. It first deletes its
rows of the range, or rows that were deleted and purged meanwhile would come back. Then it asks another replica for all
rows, table by table, chunk by chunk, while writes go on there. Each chunk comes with the entries applied since the last
one, which are applied here too. Merging is commutative, so it doesn't matter that some rows include them already and
others haven't arrived. The source therefore keeps its log only from one chunk to the next, however long the fetch
takes. Several chunks are in flight, and are written in order (``replication.pipeline``).

Once it has all rows, and all entries that the source had applied by then, it copies their history in the same way
(``history_fetch``). Then it goes on with a log that begins at the last entry. Until then it is out of the group: it
takes no entries, neither votes nor leads, and serves no reads. The group loses nothing by that: entries are compacted
only when a majority of other replicas has them.

The fetched rows are copies, which the index of changes doesn't name (``storage.changes.entries``). But a replica that
had the range before counts among the majority that names each write, so it names the records that are later than all it
had.

A mark in the store says that the rows are incomplete. It is on disk before anything is deleted, and is removed in the
batch that writes the new log, after all rows. A replica that finds it at its start fetches again.
See "Catching up" in docs/internals/ranges.md.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from itertools import islice
from typing import Final

import structlog

from ourodb.base import limits
from ourodb.base.ports import MICROS, NodeId, Store, value_of
from ourodb.cluster.metadata.entries import EntryLog
from ourodb.cluster.raft.leadership import majority
from ourodb.cluster.raft.log import Stored
from ourodb.cluster.raft.messages import Entry, Snapshot
from ourodb.cluster.topology.ranges import Range
from ourodb.cql.schema.model import Table
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.errors import OuroError, RequestError
from ourodb.replication.pipeline import Pipeline
from ourodb.replication.range_scan import following
from ourodb.replication.ranges.replica.census import NOT_WHOLE
from ourodb.replication.ranges.replica.clearing import clear, clearings_of
from ourodb.replication.ranges.replica.context import ReplicaContext
from ourodb.replication.ranges.replica.entries import BACKDATED, State, changes_of, head_of
from ourodb.replication.ranges.replica.flushed_intents import clear_flushed, write_fetched
from ourodb.replication.ranges.replica.history_fetch import NEVER_US, HistoryFetch
from ourodb.replication.ranges.replica.pieces import FLUSHED, within, write_pieces
from ourodb.replication.ranges.replica.snapshot_messages import (
    HISTORY,
    SnapshotChunk,
    SnapshotRequest,
    decode_given,
)
from ourodb.replication.single_request import PeerReply
from ourodb.storage.changes.entries import ALL_COPIED
from ourodb.storage.engine.families import METADATA, PAST
from ourodb.storage.read.chunk import decode_chunk
from ourodb.storage.read.row import Wait
from ourodb.storage.records.keys import Slice
from ourodb.storage.records.mutation import Mutation, in_pieces
from ourodb.storage.records.record import CorruptRecord
from ourodb.storage.write.apply import apply_all
from ourodb.storage.write.copies import apply_new
from ourodb.storage.write.past import Past, past_key
from ourodb.storage.write.past_copies import write_past
from ourodb.storage.write.range_deletion import RangeDeletion

log = structlog.get_logger()

MARK: Final = b"refill/"
"""A key prefix in METADATA, before the id (u32) of a range with incomplete rows. The value (u64) is ``least``."""

TABLES_AHEAD: Final = 128
"""Requests name the next tables in runs of this many, so that they stay short."""


def mark_of(number: int) -> bytes:
    """The key of a range's mark."""
    return MARK + number.to_bytes(4, "big")


def unfinished(store: Store, number: int) -> int | None:
    """The ``least`` index of a range's unfinished fetch; None: its rows are complete."""
    found = value_of(store, METADATA, mark_of(number))
    return None if found is None else int.from_bytes(found, "big")


def mark_unfinished(store: Store, number: int) -> None:
    """Have a range's replica fetch its rows when it starts. Raises the store's errors."""
    if unfinished(store, number) is None:
        entries = EntryLog(store, number)
        entries.recover()
        store.apply(((METADATA, mark_of(number), entries.last_index.to_bytes(8, "big")),))


def finish(entries: EntryLog, range_: Range, snapshot: Snapshot, emptied_us: int, past_since_us: int) -> None:
    """Begin the log at the snapshot whose rows have been fetched, and remove the mark. Not synced.

    Args:
        emptied_us: when a table of the keyspace was last truncated or dropped. A fetch may end without that
            table's rows, so a history that wasn't fetched begins no earlier.
        past_since_us: the time from which on the history was fetched.
    Raises:
        StoreError, Overloaded: nothing was written.
    """
    term = max(entries.term, snapshot.term)
    vote = entries.vote if term == entries.term else None
    state = State.decode(snapshot.data)
    # The rows of ranges that were split off weren't fetched.
    state = state._replace(
        stamp=max(state.stamp, emptied_us), epoch_fetched=range_.since or state.epoch_fetched
    )
    snapshot = replace(snapshot, data=state.encode())
    mark = (METADATA, mark_of(range_.id), None)
    since = (METADATA, past_key(range_.id), State(min(state.stamp, past_since_us)).encode())
    entries.replace(Stored(term, vote, snapshot, ()), [mark, since])


def end_of_log(entries: EntryLog, store: Store) -> tuple[int, int]:
    """Term and index of the last entry of a replica's log; ``NOT_WHOLE`` if its rows are incomplete."""
    if entries.snapshot is None:
        entries.recover()
    if entries.snapshot is None or unfinished(store, entries.group) is not None:
        return NOT_WHOLE
    return entries.term_at(entries.last_index) or 0, entries.last_index


class SnapshotFetch:
    """One running fetch.

    Attributes:
        rows, bytes: how much was received so far.
    """

    def __init__(
        self,
        shared: ReplicaContext,
        range_: Range,
        past: Past,
        least: int,
        source: NodeId,
        done: Callable[[Snapshot, int], None],
        *,
        is_last: bool = False,
    ) -> None:
        """
        Args:
            least: the source must have applied this index, which covers every entry that this replica may have
            acknowledged.
            source: the node to ask first; 0: any.
            done: called with the snapshot that the log continues from, and the start of the fetched history. The
                rows are written but not synced, and the mark is still there.
            is_last: the range was forced onto this node, and no other has its rows: it starts empty.
        """
        self.rows = 0
        self.bytes = 0
        self._shared = shared
        self._bulk = shared.bulk
        self._pipeline = Pipeline(shared.pipelines)
        self._range = range_
        self._past = past
        self._history = HistoryFetch()
        self._least = least
        self._source = source
        self._leader = source
        self._asked = source
        """The source of the answer that is awaited or being written."""
        self._done = done
        self._is_last = is_last
        self._copied_us = ALL_COPIED
        self._run = 0
        self._after: int | None = None
        """Entries up to this index are applied; None: the source hasn't answered yet."""
        self._seen = 0
        """The chunks received may reflect entries up to this index."""
        self._tables: deque[int] = deque()
        """Incarnations of the tables still to fetch; the first is being fetched."""
        self._flushed_cursor: bytes | None = None
        """Where the flushed intents go on, which come before the tables; None: none are left to fetch."""
        self._emptied_at = 0
        """The epoch at which the rows were deleted."""
        self._batches_lost = 0
        """The store's count of lost batches when the rows were deleted."""
        self._start = range_.start
        self._slices: tuple[Slice, ...] | None = None

    def had(self, applied_us: int) -> None:
        """Note that the replica isn't new, and had applied the changes up to a timestamp."""
        self._copied_us = applied_us - limits.CHANGES_REFETCHED_US

    def begin(self) -> None:
        """Delete the range's rows here, and fetch them all."""
        self.stop()
        run, store = self._run, self._bulk.ports.store

        def on_marked(error: Exception | None) -> None:
            if run != self._run:
                return
            if self._shared.may_be_absorbed(self._range):
                self._schedule_retry(self.begin)
                return
            try:
                if error is not None:
                    raise error
                self._empty()
            except OuroError as refusal:
                log.warning(
                    "a replica can't delete its old rows yet", range=self._range.id, reason=str(refusal)
                )
                self._schedule_retry(self.begin)
                return
            if self._is_last:
                state = State(self._bulk.ports.clock.wall_us(), forced=self._range.forced)
                self._done(Snapshot(1, 1, self._range.nodes, state.encode()), NEVER_US)
            else:
                self._ask()

        try:
            store.apply(((METADATA, mark_of(self._range.id), self._least.to_bytes(8, "big")),))
        except OuroError as error:
            on_marked(error)
            return
        store.sync(on_marked)

    def stop(self) -> None:
        """Cancel the fetch."""
        self._run += 1
        self._past.incomplete.pop(self._range.id, None)
        self._pipeline.close()

    def heard(self, leader: NodeId) -> None:
        """Ask the leader from now on: the replica will follow its log, and a source keeps the entries asked for.

        The history stays with its source, since another would begin it anew. A leader that lacks some isn't asked.
        """
        if leader != self._leader and not self._history.exact_at and not self._history.is_short_at(leader):
            self._leader = self._source = leader

    def follow(self, range_: Range) -> None:
        """Adopt the range as it is now; other nodes may have replicas."""
        self._range = range_

    def _stored_tables(self) -> list[Table]:
        """The keyspace's tables, and the dropped and truncated ones that its history still has."""
        tables = [table for table, _ in self._bulk.rows.registered()] + self._bulk.rows.kept()
        return [table for table in tables if table.keyspace == self._range.keyspace]

    def _empty(self) -> None:
        bulk, range_ = self._bulk, self._range
        clearing = RangeDeletion(bulk.ports.store)
        for table in self._stored_tables():
            bulk.rows.clear(clearing, table, range_.start, range_.end)
            first, next_table = [(table.incarnation + step).to_bytes(4, "big") for step in (0, 1)]
            end = next_table if range_.end is None else first + range_.end
            for low, high in self._past.runs_of(first + range_.start, end):
                clearing.add(PAST, low, high)
        if range_.keyspace == POSTGRES_KEYSPACE:
            clear_flushed(bulk.ports.store, clearing, range_.start, range_.end)
        clearing.carry_out()
        self._history, self._past.incomplete[range_.id] = HistoryFetch(), range_.has
        self._batches_lost = bulk.rows.batches_lost
        self._after, self._seen, self._emptied_at = None, 0, self._shared.epoch()

    def _schedule_retry(self, step: Callable[[], None]) -> None:
        self._pipeline.close()
        run = self._run
        self._bulk.ports.scheduler.after(limits.REFILL_RETRY_MS, lambda: step() if run == self._run else None)

    # Requests

    def _ask(self) -> None:
        peers, range_ = self._bulk.peers, self._range
        least = max(self._least, self._after or 0)
        wanted = SnapshotRequest(range_.id, least, self._after)
        if self._history.cursor is not None and (reason := self._reason_to_skip_history()):
            log.warning("a replica goes without the history of its rows", range=range_.id, reason=reason)
            self._history.give_up()
        if self._after is not None and self._flushed_cursor is not None:
            wanted.incarnation, wanted.start = FLUSHED, self._flushed_cursor
            wanted.range_start, wanted.end = range_.start, range_.end
        elif self._after is not None and self._tables:
            wanted.incarnation = self._tables[0]
            wanted.start, wanted.end, wanted.slices = self._start, range_.end, self._slices
            wanted.next_tables = list(islice(self._tables, 1, 1 + (len(self._tables) - 1) % TABLES_AHEAD))
            wanted.range_start = range_.start
        elif self._history.cursor is not None:
            wanted.incarnation, wanted.start = HISTORY, self._history.cursor
            wanted.range_start, wanted.end = range_.start, range_.end
        others = [node for node in range_.holders if node != peers.me and peers.up.get(node)]
        if self._source not in others:
            self._source = others[0] if others else NodeId(0)
        run, pace = self._run, self._bulk.pace
        self._asked = self._source

        def heard(reply: PeerReply) -> None:
            if isinstance(reply, bytes):
                pace.add(partial(self.answered, run, wanted, reply))
            else:
                self.failed(run, reply if isinstance(reply, str) else "the source doesn't answer")

        self._pipeline.ask(self._source, wanted, heard)

    def _reason_to_skip_history(self) -> str | None:
        """Return why not to copy the history, or None. The source keeps it anyway, and clients shouldn't wait."""
        peers, nodes = self._bulk.peers, self._range.nodes
        live = [node for node in nodes if node != peers.me and peers.up.get(node)]
        if peers.me in nodes and len(live) + 1 == majority(nodes):
            return "the range needs its vote"
        return self._bulk.ports.store.read_only

    def failed(self, run: int, why: str) -> None:
        """Ask the next replica, since the source doesn't answer or refuses."""
        if run != self._run:
            return
        log.info(
            "a replica retries fetching its rows",
            range=self._range.id,
            source=self._source,
            reason=why,
        )
        others = [node for node in self._range.holders if node != self._bulk.peers.me]
        if self._source in others:
            self._source = others[(others.index(self._source) + 1) % len(others)]
        self._schedule_retry(self._ask)

    def answered(self, run: int, wanted: SnapshotRequest, body: bytes) -> None:
        """Handle the source's response."""
        if run != self._run:
            return
        given = decode_given(body)
        if given.epoch > self._shared.epoch():
            # The source may have a table that this node doesn't know yet.
            self._schedule_retry(self._ask)
            return
        if given.epoch < max(self._range.forced, self._range.grown):
            self.failed(run, "the source's replica is from before the range was forced or merged")
            return
        rows = self._bulk.rows
        asked = rows.present_or_kept(wanted.incarnation)
        if asked is not None and given.epoch < asked.table.restored_at:
            self.failed(
                run, "the source hasn't heard of the end of a restore, and takes its table for dropped"
            )
            return
        if (source := self._source_for_history(given)) != self._asked:
            self._source = source
            self._schedule_retry(self._ask)
            return
        self._seen = max(self._seen, given.applied)
        self.bytes += len(body)
        if wanted.after is None and rows.batches_lost != self._batches_lost:
            # The lost batch may have had the deletion of the old rows.
            self._schedule_retry(self.begin)
        elif wanted.after is None:
            assert given.snapshot is not None
            self._after = given.snapshot.index
            # A table that is created later gets all its rows from log entries, and a restored one has the others here.
            of_keyspace = self._stored_tables()
            if any(table.restored_at > self._emptied_at for table in of_keyspace):
                # Its loaded rows weren't deleted, and the source may have purged their tombstones.
                self.begin()
                return
            self._tables = deque(table.incarnation for table in of_keyspace)
            self._flushed_cursor = b"" if given.has_flushed else None
            self._start, self._slices = self._range.start, None
            self._ask()
        elif given.entries is None:
            log.info(
                "a replica fetches its rows anew: the source has compacted its log", range=self._range.id
            )
            self.begin()
        else:
            self._write_chunk(wanted, given, given.entries)

    def _source_for_history(self, given: SnapshotChunk) -> NodeId:
        """The source of this answer, unless it lacks history that another replica may have."""
        peers = self._bulk.peers
        kept_since_us = self._past.needed_since_us(self._bulk.ports.clock.wall_us())
        if given.past_since_us <= kept_since_us:
            return self._asked
        live = [node for node in self._range.nodes if node != peers.me and peers.up.get(node)]
        live.sort(key=lambda node: node != self._leader)
        return self._history.choose_source(self._asked, given.past_since_us, live)

    # Writing the rows

    def _write_chunk(self, wanted: SnapshotRequest, given: SnapshotChunk, entries: Sequence[Entry]) -> None:
        """Write a chunk and its entries; if that fails, request them again."""
        run, rows, writes = self._run, self._bulk.rows, self._bulk.writes
        now_s = self._bulk.now_s()
        left: deque[tuple[list[Mutation], int, int | None]] = deque()
        partitions: list[Mutation] = []
        clearings: list[Mutation] = []
        end, backdated_us = None, 0
        try:
            for entry in entries:
                if not entry.kind:
                    # A range that was split off since isn't fetched, and may have its own replica here.
                    here = within(changes_of(entry), self._range.has)
                    left.append((here, head_of(entry).stamp // MICROS, None))
                    clearings += clearings_of(entry)
                    if entry.payload[0] == BACKDATED:
                        backdated_us = head_of(entry).stamp
            if wanted.incarnation not in (0, HISTORY, FLUSHED):
                self._history.note_rows(self._asked, given)
                chunk = decode_chunk(given.rows)
                end = chunk.end
                for partition in chunk.partitions:
                    partition.stamped_at = now_s
                    self.rows += len(partition.writes)
                partitions += chunk.partitions
        except CorruptRecord as error:
            self.failed(run, f"the chunk can't be read: {error}")
            return
        batches_lost = rows.batches_lost

        def step() -> Wait | None:
            if run != self._run:
                return None
            while left or partitions:
                if not left:
                    is_present = rows.has(wanted.incarnation)
                    met = (
                        apply_new(rows, partitions, now_s, self._copied_us)
                        if is_present
                        else list(partitions)
                    )
                    pieces = in_pieces(met, limits.APPLIED_RECORDS_MAX)
                    left.extend((piece, now_s, self._copied_us) for piece in pieces)
                    partitions.clear()
                    continue
                wait = self._apply(*left[0])
                if wait is not None:
                    return wait
                left.popleft()
            clear(rows, clearings)
            write_fetched(rows.store, given.flushed, self._range.start, self._range.end)
            if backdated_us:
                self._past.spoil(backdated_us)
            write_past(rows, self._past, given.past)
            return None

        def written(error: RequestError | None) -> None:
            if run != self._run:
                return
            if error is not None or rows.batches_lost != batches_lost:
                self._history.interrupt()
                self.failed(run, f"the chunk can't be written now: {error or 'the store has lost a batch'}")
            else:
                self._on_chunk_written(wanted, given, entries, end)

        writes.run(step, written)

    def _apply(self, mutations: list[Mutation], at_s: int, copied_us: int | None) -> Wait | None:
        """Write an entry's changes or some fetched rows, except those of tables that are gone."""
        rows = self._bulk.rows
        if self._history.exact_at:
            return rows.apply_keeping_past(mutations, at_s) or write_pieces(rows, mutations, at_s)
        tables = [rows.present_or_kept(each.incarnation) for each in mutations]
        changes = [
            (table.use, each) for table, each in zip(tables, mutations, strict=True) if table is not None
        ]
        wait = apply_all(rows.store, changes, at_s, copied_us=copied_us) if changes else None
        return wait or write_pieces(rows, mutations, at_s)

    def _on_chunk_written(
        self,
        wanted: SnapshotRequest,
        given: SnapshotChunk,
        entries: Sequence[Entry],
        end: tuple[bytes, bytes | None] | None,
    ) -> None:
        if entries:
            self._after = entries[-1].index
        is_exact = given.snapshot is not None and self._after == given.snapshot.index >= self._seen
        if wanted.incarnation == HISTORY:
            self._history.advance(self._asked, given)
        elif wanted.incarnation == FLUSHED:
            self._flushed_cursor = given.flushed[-1][0] + b"\0" if given.flushed else None
        elif wanted.incarnation:
            start, slices = following(self._start, self._slices, end)
            if not start or (self._range.end is not None and start >= self._range.end):
                self._next_table()
            else:
                self._start, self._slices = start, slices
        elif is_exact and not self._history.exact_at:
            self._history.begin(given.applied)
        elif is_exact and given.snapshot is not None:
            self.stop()
            log.info(
                "a replica has fetched all its rows", range=self._range.id, rows=self.rows, bytes=self.bytes
            )
            self._done(given.snapshot, self._history.since_us)
            return
        self._ask()

    def _next_table(self) -> None:
        self._tables.popleft()
        self._start, self._slices = self._range.start, None
