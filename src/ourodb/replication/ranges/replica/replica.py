"""One node's replica of a range: a member of the range's Raft group, and the rows that the log amounts to.

It connects its Raft driver to the ``proposer`` and the ``state_machine``. Splits and
merges are in ``bounds`` and ``split_replicas``, and planned changes of leader in ``handover``.

Entries that all replicas have are compacted away; those that one lacks are kept up to a bound. Past it that replica
leaves the group and fetches the rows themselves. ``lifecycle`` starts, halts and recovers a replica.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Protocol

from ourodb.base import limits
from ourodb.base.ports import DiskRoom, NodeId
from ourodb.cluster.metadata.entries import EntryLog
from ourodb.cluster.raft.driver import Driver
from ourodb.cluster.raft.effects import Apply, Confirmed, Persist, Restore, Send
from ourodb.cluster.raft.log import Stored
from ourodb.cluster.raft.messages import (
    Append,
    Entry,
    EntryKind,
    InstallSnapshot,
    Message,
    Snapshot,
    TimeoutNow,
)
from ourodb.cluster.raft.raft import Raft, Role
from ourodb.cluster.raft.timing import Timing
from ourodb.cluster.topology.ranges import Range
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.errors import OuroError
from ourodb.replication.messages import NotKept
from ourodb.replication.ranges.replica.census import UNBORN
from ourodb.replication.ranges.replica.commit_marks import mark_of, with_mark
from ourodb.replication.ranges.replica.context import ReplicaContext
from ourodb.replication.ranges.replica.deferred_changes import DeferredChanges
from ourodb.replication.ranges.replica.entries import CLOSING, Head, State, encode_changes, head_of
from ourodb.replication.ranges.replica.group import Group
from ourodb.replication.ranges.replica.intents import Intents
from ourodb.replication.ranges.replica.lifecycle import Lifecycle, ReplicaState
from ourodb.replication.ranges.replica.locks import Locks
from ourodb.replication.ranges.replica.log_archive import LogArchive
from ourodb.replication.ranges.replica.log_retention import LogRetention
from ourodb.replication.ranges.replica.proposer import Proposer
from ourodb.replication.ranges.replica.queue import Change, OnCommitted
from ourodb.replication.ranges.replica.row_locks import RowLocks
from ourodb.replication.ranges.replica.scrub_slices import AtIndex
from ourodb.replication.ranges.replica.snapshot_fetch import end_of_log
from ourodb.replication.ranges.replica.startup import state_of
from ourodb.replication.ranges.replica.state_machine import StateMachine
from ourodb.storage.write.past import Past, known_since


class Transfer(Protocol):
    """What a replica knows of its ``LockTransfer``."""

    successor: NodeId
    term: int
    is_active: bool


class RangeReplica:
    """A replica. ``RangeStore`` owns it, and calls ``settle`` at the end of each loop pass in which it was armed."""

    def __init__(
        self,
        range_: Range,
        context: ReplicaContext,
        intents: Intents,
        past: Past,
        send: Callable[[NodeId, int, Message], None],
        arm: Callable[[RangeReplica], None],
        rest_changed: Callable[[RangeReplica], None],
        on_split: Callable[[], None],
        is_awaited: Callable[[bytes], bool],
    ) -> None:
        """
        Args:
            send: sends a Raft message to the range's replica on another node.
        """
        ports, peers, logs = context.bulk.ports, context.bulk.peers, context.logs
        self.range = range_
        self.me = peers.me
        self.ports = ports
        self._epoch = context.epoch
        self._send = send
        self.arm = arm
        self.context = context
        self._peers = peers
        self._rest_changed = rest_changed
        self.at_index = AtIndex()
        self.full_disks = context.full_disks
        self.rests_at: tuple[int, int] | None = None
        """Term and last index while the range rests; None while it is awake."""
        self.began_ms = 0
        self._log = EntryLog(ports.store, range_.id)
        self._retention = LogRetention(self._log, logs)
        self.archive = LogArchive(self._log, logs, ports, range_.keyspace == POSTGRES_KEYSPACE)
        self.timing = Timing(round_trips=peers.round_trips)
        self.driver = Driver(
            ports,
            self._persist,
            self._send_message,
            self._on_raft_effect,
            self._on_driver_idle,
            self._restart_after_error,
            overlaps=True,
        )
        self.group = Group(self.driver)
        self.intents = intents
        self.has_pieces = range_.keyspace == POSTGRES_KEYSPACE
        self._past = past
        self.locks = Locks(intents, lambda: self._now_ms, partial(context.contention.note, range_.keyspace))
        self.lock_transfer: Transfer | None = None
        """The last attempt to hand the range over with its row locks."""
        self.is_absorbing = False
        """The right neighbour is sealed, to merge into this range."""
        self.merging_locks: tuple[RowLocks, RowLocks] | None = None
        """The row locks of this range and of that neighbour, if this node led both as it prepared for the merge."""
        self.closed_us = 0
        """The timestamp of the last ``CLOSING`` entry in the log."""
        recheck = partial(arm, self)
        self.machine = StateMachine(range_, context, self.driver, intents, past, on_split, is_awaited)
        self.proposer = Proposer(context, self.driver, self._log, self._retention, self.locks, past, recheck)
        self.read_gate, self.changes = self.machine.read_gate, self.proposer.changes
        self.deferred = DeferredChanges(self.changes, ports.scheduler, recheck)
        self.epoch_fetched = 0
        """The rows were fetched without the ranges that were split off up to this epoch."""
        self.lifecycle = Lifecycle(
            context,
            self.driver,
            self._log,
            past,
            self.machine,
            lambda: self.range,
            self._start_raft,
            self._stop_raft,
        )
        self.applied = 0
        """Index of the last applied entry."""
        self._position = (-1, 0)
        """The cached ``position``."""
        self.requests = 0
        """Counts the requests that this replica got as the leader."""

    # Status

    @property
    def leader(self) -> NodeId:
        """The leader that this replica knows of; 0: none."""
        return self.proposer.leader

    @property
    def applied_us(self) -> int:
        return self.machine.applied_us

    @property
    def leads(self) -> bool:
        return self._raft is not None and self._raft.role is Role.LEADER

    @property
    def position(self) -> tuple[int, int]:
        """Index and term of the last applied entry."""
        if self._position[0] != self.applied:
            self._position = self.applied, self._log.term_at(self.applied) or 0
        return self._position

    @property
    def voters(self) -> tuple[NodeId, ...]:
        """The newest voters in the log, committed or not."""
        return () if self._raft is None else self._raft.voters

    @property
    def is_whole(self) -> bool:
        """Whether the rows are complete as of some moment; if not, they are being fetched."""
        return self.lifecycle.state is not ReplicaState.FETCHING

    @property
    def is_unborn(self) -> bool:
        """Whether the range was split off, and waits for its parent's replica here to apply the split."""
        return self.lifecycle.state is ReplicaState.UNBORN

    @property
    def hangs(self) -> bool:
        """Whether an fsync is overdue; until it ends, this replica proposes nothing."""
        return self.driver.hangs

    @property
    def log_bytes(self) -> int:
        """The size of the payloads that the log keeps."""
        return self._retention.bytes

    @property
    def term(self) -> int:
        return self._log.term if self._raft is None else self._raft.term

    @property
    def last(self) -> tuple[int, int]:
        """Term and index of the last entry of the log; ``UNBORN`` or ``NOT_WHOLE`` without one."""
        return UNBORN if self.is_unborn else end_of_log(self._log, self.ports.store)

    # Joining and leaving the group

    def _start_raft(self, stamp: int | None) -> None:
        """Load the state that the log implies, and start the Raft machine (``Lifecycle.join_group``)."""
        is_new = self._log.snapshot is None
        if is_new:
            # Every replica starts from the same log.
            data = self._encoded(State(stamp or 0, forced=self.range.forced))
            self._log.replace(Stored(1, None, Snapshot(1, 1, self.range.nodes, data), ()))
        snapshot = self._log.snapshot
        assert snapshot is not None
        self.applied = snapshot.index
        self._position = (-1, 0)
        state = State.decode(snapshot.data)
        self.proposer.stamp, self.machine.epoch_applied, self.epoch_fetched, self.lifecycle.forced = state[:4]
        self.intents.mark = mark_of(state, self._now_ms) or self.intents.mark
        self.proposer.epoch_noted = self.machine.epoch_applied
        self.intents.load(self.ports.store, self.range)
        self.machine.applied_us = 0
        self.at_index.replayed = self._log.last_index
        self._retention.weigh()
        self.archive.open()
        for entry in self._log.between(snapshot.index, self._log.last_index):
            self._note_entry(entry)
        self.machine.moments.since_us = known_since(
            self.ports.store, self.range.id, 0 if is_new else self.proposer.stamp
        )
        self.absorb_neighbour()
        self.began_ms = self._now_ms
        raft = Raft(
            self.me,
            self._log.stored,
            self.ports.random,
            self.timing,
            self._now_ms,
            overlaps=True,
            may_rest=True,
            is_thrifty=self.has_pieces,
            turn=self.group.turn,
            windows=self.context.logs.windows,
            winners=self.context.logs.winners,
            group=self.range.id,
            archive=self.archive,
            needs_all=self.lifecycle.has_forgotten
            or (stamp is not None and self.context.memory.is_everyones(self.range, self.me)),
        )
        self.lifecycle.enter(ReplicaState.RUNNING)
        self.driver.start(raft)
        if is_new and self.range.nodes[0] == self.me and not self.range.parent and self._raft is raft:
            # The preferred leader of a new range campaigns at once.
            self.driver.feed(raft.step(self._now_ms, self.me, TimeoutNow(1)))

    def follow(self, range_: Range) -> None:
        """Adopt the range as the metadata has it now, and restart the replica or its fetch if that requires it."""
        before, self.range = self.range, range_
        self.lifecycle.on_range_changed(before)

    def absorb_neighbour(self) -> bool:
        """Take over the state of a range that has merged into this one; False: its rows are missing here."""
        return self.machine.absorb(self.range, state_of(self._log))

    def _stop_raft(self) -> None:
        """Stop the Raft machine, and fail the requests that wait."""
        self.driver.stop()
        self.machine.epoch_wait.cancel()
        self.at_index.stop()
        self._retention.hold(-self._retention.bytes)
        self.archive.close()
        self._check_quiescence()
        self.changes.forget_proposed()
        self.machine.lock_copy.discard()
        self.proposer.refuse()
        self.read_gate.refuse()

    def _restart_after_error(self, error: Exception) -> None:
        self.lifecycle.restart_after_error(error)

    # Quiescence

    def wake(self) -> None:
        """End the group's quiescence, or look for a leader (``Raft.wake``)."""
        if self._raft is not None:
            self.driver.feed(self._raft.wake(self._now_ms, self.range.holders))

    def _check_quiescence(self) -> None:
        rests_at = None if self._raft is None else self._raft.rests_at
        if rests_at != self.rests_at:
            self.rests_at = rests_at
            self._rest_changed(self)

    # Serving rows to replicas that fetch them

    @property
    def can_give(self) -> bool:
        """Whether the replica runs, so that its rows reflect all applied entries."""
        return self.lifecycle.state is ReplicaState.RUNNING

    def snapshot(self) -> Snapshot:
        """Return a Raft snapshot as of the last applied entry."""
        assert self._raft is not None
        return self._raft.snapshot_at(self.applied, self._snapshot_data)

    @property
    def _snapshot_data(self) -> bytes:
        """The data of a snapshot as of the last applied entry."""
        epochs = (self.machine.epoch_applied, self.epoch_fetched) if self._keeps_epochs() else (0, 0)
        return self._encoded(State(self.proposer.stamp, *epochs, self.lifecycle.forced))

    def _keeps_epochs(self) -> bool:
        """Whether a split, or the fence of a seat, has to outlast its entry."""
        return bool(self.range.since) or self.has_pieces

    def _encoded(self, state: State) -> bytes:
        return with_mark(state, self.intents.mark).encode()

    def applied_after(self, index: int, bytes_max: int, to: NodeId) -> tuple[Entry, ...] | None:
        """Return applied entries after ``index`` for a replica that fetches rows; None: they are gone."""
        if self._raft is None:
            return None
        if index < self._retention.start and self.archive.term_at(index) is not None:
            return tuple(self.archive.read(index + 1, self._retention.start, bytes_max)) or None
        return self._retention.give(to, index, bytes_max, self._raft, self.applied, self._now_ms)

    # Messages and requests

    def step(self, sender: NodeId, message: Message) -> None:
        """Handle a Raft message of another replica."""
        raft = self._raft
        if raft is None:
            if isinstance(message, Append | InstallSnapshot):
                self.lifecycle.on_leader_heard(sender)
            return
        if self.driver.is_clogged:
            return
        if isinstance(message, InstallSnapshot) and raft.lacks(message):
            self.lifecycle.fetch_rows(message.snapshot.index, sender)
            return
        if isinstance(message, Append) and message.entries:
            message = self._retention.trim(message, self.applied)
            message = self.full_disks.trim(message, raft.voters, self._log.last_index)
        self.driver.feed(raft.step(self._now_ms, sender, message))

    def lead(self, change: Change, count: int = 1) -> None:
        """Queue a change, to be proposed at the end of this loop pass or once there is room.

        Args:
            count: the requests that it adds to the range's load.
        """
        self.requests += count
        self.deferred.flush()
        self.changes.add(change)
        self.arm(self)

    def release(self, transaction: bytes) -> None:
        """Release the locks of a transaction that has no entry in flight here."""
        self.locks.drop(transaction)
        self.arm(self)

    def read(self, done: OnCommitted, count: int = 1) -> None:
        """Call ``done`` once all writes acknowledged so far can be read here, or with ``NotLeading``.

        Args:
            count: the requests that it adds to the range's load.
        """
        self.requests += count
        self.proposer.reads.arrived.append(done)
        self.arm(self)

    def settle(self) -> None:
        """Confirm the reads and propose the changes that this loop pass brought."""
        if self.proposer.reads.arrived:
            self.proposer.confirm(self.range, self.machine.epoch_applied)
        self.proposer.propose(self.range, self.applied)

    def replicate(self) -> None:
        """Send the entries that have waited for a turn (``Window.give_turns``)."""
        if self._raft is not None:
            self.driver.feed(self._raft.replicate(self._now_ms))

    def learn_committed(self, index: int, term: int) -> None:
        """Commit up to an entry that a response of the leader named (``Raft.learn_committed``)."""
        if self._raft is not None and index > self._raft.commit:
            self.driver.feed(self._raft.learn_committed(self._now_ms, index, term))

    # For transactions

    @property
    def is_current(self) -> bool:
        """Whether this replica leads, and has applied all entries of earlier terms."""
        return self.leads and self._log.term_at(self.applied) == self.term

    @property
    def may_grant(self) -> bool:
        """Whether this replica leads, has the newest rows, and knows the range's bounds, as for a proposal."""
        return (
            self.can_give
            and self.is_current
            and not self.range.sealed
            and self.proposer.epoch_noted <= self._epoch()
            and (not self.proposer.frozen_term or self.proposer.frozen_term != self.term)
        )

    @property
    def row_locks(self) -> RowLocks | None:
        """The row locks of this replica's present leadership; None if it has no table."""
        table = self.locks.rows
        return table if table is not None and self.leads and table.term == self.term else None

    @property
    def has_lock_holders(self) -> bool:
        """Whether a transaction would abort if this leader's row locks were lost."""
        table = self.row_locks
        return table is not None and table.held_since_ms is not None

    @property
    def carries_locks(self) -> bool:
        """Whether this replica leads, and can pass its row locks on through its log."""
        return self.has_pieces and self.leads and not self.hangs and self.ports.store.space > DiskRoom.NONE

    @property
    def is_transferring(self) -> bool:
        """Whether a ``LockTransfer`` is under way."""
        return self.lock_transfer is not None and self.lock_transfer.is_active

    def begin_row_locks(self) -> RowLocks:
        """Return this leader's table of row locks, which may be new."""
        table = self.locks.rows = self.row_locks or RowLocks(self.range.id, self.term, self.intents)
        return table

    @property
    def last_us(self) -> int:
        """The timestamp of the last change in the log, or a later one; the next change follows it."""
        return self.proposer.stamp

    @property
    def moment_us(self) -> int:
        """The moment that the rows are as of, apart from partitions with intents; 0: unknown.

        After a restart the rows are ahead of the entries that are applied again.
        """
        is_exact = self.can_give and not self.machine.is_midway and self.applied >= self.at_index.replayed
        return self.applied_us if is_exact and self.applied_us >= self.machine.moments.since_us else 0

    @property
    def reached_us(self) -> int:
        """The time up to which all changes are applied or have intents. A commit may predate earlier entries."""
        return min(self.machine.closed_us, self.applied_us) if self.has_pieces else self.applied_us

    def has_reached(self, at_us: int) -> bool:
        """Whether the rows as of a moment can be read here: all changes up to it are applied, and history kept."""
        return self.machine.moments.has(at_us, self.applied_us) and self.reached_us >= at_us and self.can_give

    @property
    def past_since_us(self) -> int:
        """The earliest moment as of which the rows here are a state that the range had."""
        return max(self.machine.moments.since_us, self._past.forgotten_us, self._past.spoiled_us)

    def reach(self, at_us: int, done: OnCommitted) -> None:
        """Call ``done`` once all changes up to a moment are applied here, and no new one can get an earlier timestamp.

        ``NotKept``: the history of that moment is gone. ``NotLeading``: only the leader can advance the log to it.
        """
        if not self.machine.moments.has(at_us, self.applied_us):
            done(NotKept("what the rows were then isn't known here"))
        elif self.has_reached(at_us):
            done(None)
        else:
            self.advance(at_us, done)

    def advance(self, at_us: int, done: OnCommitted) -> None:
        """Commit an empty entry at or after a moment. Every replica that applies it has all changes up to it."""
        change = Change((), done, least_us=at_us)
        change.closes = self.has_pieces
        self.lead(change)

    @property
    def is_settled(self) -> bool:
        """Whether the range has no unresolved intents, and no entry is applied in part."""
        return not self.intents.by_position and not self.machine.is_midway

    @property
    def lacks_split(self) -> bool:
        """Whether this replica leads, and no entry names the epoch of the range's last split or seal yet."""
        return self.leads and self.range.since > self.proposer.epoch_noted

    @property
    def may_split(self) -> bool:
        """Whether this replica leads, and no move, split or merge of the range is in progress."""
        return self.leads and not (self.range.target_replicas or self.range.sealed or self.lacks_split)

    # What the driver calls

    @property
    def _raft(self) -> Raft | None:
        return self.driver.raft

    @property
    def _now_ms(self) -> int:
        return self.driver.now_ms

    def _persist(self, effect: Persist) -> None:
        if effect.snapshot is not None:
            self.machine.save_intents(self.range)
            self.archive.write_compaction(effect)
        else:
            self._log.write(effect)
        if effect.truncate_from is not None or effect.snapshot is not None:
            self._retention.weigh()
        else:
            self._retention.hold(sum([len(entry.payload) for entry in effect.entries]))
        for entry in effect.entries:
            self._note_entry(entry)

    def _send_message(self, effect: Send) -> None:
        self._send(effect.to, self.range.id, effect.message)

    def _on_raft_effect(self, effect: Apply | Restore | Confirmed) -> None:
        """Apply entries, or let confirmed reads go on. No ``Restore`` comes: ``step`` fetches the rows instead."""
        try:
            if isinstance(effect, Apply):
                self._apply(deque(effect.entries))
            elif isinstance(effect, Confirmed):
                self.proposer.reads.confirmed(effect.round)
        except OuroError as error:
            self._restart_after_error(error)

    def _on_driver_idle(self) -> None:
        """Fail the requests of a leadership that has ended, arm the next proposal, and compact the log."""
        raft = self._raft
        if raft is None:
            return
        self.proposer.recheck(raft.term)
        if self.can_give:
            self._compact_up_to(raft, self._retention.needless(raft, self.applied, self._now_ms))
        self._check_quiescence()

    def _note_entry(self, entry: Entry) -> None:
        """Remember the timestamp, epoch and floor of a new entry: the next leader continues from them."""
        if entry.kind is EntryKind.COMMAND:
            head = head_of(entry)
            self.proposer.stamp = max(self.proposer.stamp, head.stamp)
            self.proposer.epoch_noted = max(self.proposer.epoch_noted, head.epoch)
            self._retention.floor = max(self._retention.floor, head.floor)
            self.archive.floor = max(self.archive.floor, head.floor)
            if entry.payload[0] == CLOSING:
                self.closed_us = max(self.closed_us, head.stamp)

    # Rows

    def _apply(self, entries: deque[Entry]) -> None:
        """Apply committed entries to the rows; if one has to wait, so do those after it."""
        size = 0
        while entries:
            entry = entries[0]
            is_long = self.has_pieces and size > limits.APPLIED_PIECES_BYTES_MAX
            if is_long:
                self.ports.scheduler.soon(partial(self.driver.pause(), None))
            if is_long or (
                entry.kind is EntryKind.COMMAND and not self.machine.apply(entry, self.range, self.changes)
            ):
                self.driver.put_back(Apply(tuple(entries)))
                return
            size += len(entries.popleft().payload)
            self.applied = max(self.applied, entry.index)
            if entry.kind is EntryKind.NOOP:
                self._adopt_locks(entry.term)
            self.changes.end(entry.index, entry.term, self.leader)
            if entry.index == self.at_index.awaited:
                self.at_index.reached(entry.term)

    def _adopt_locks(self, term: int) -> None:
        """At the first entry of a term, give its leader the row locks that the one before has logged."""
        table = self.machine.lock_copy.end(term, self._now_ms, has_won=self.leads and term == self.term)
        if table is not None:
            self.locks.rows = table
            self.context.on_locks_adopted(table)

    def shorten(self) -> None:
        """Compact the older half of the log, since the node's logs together are too large."""
        raft = self._raft
        if raft is not None and self.can_give:
            self._compact_up_to(raft, self._retention.older_half(raft, self.applied, self._now_ms))

    def age(self) -> None:
        """Compact all that the replicas are known to have, and tell them of the rest."""
        raft = self._raft
        if raft is not None and self.may_grant and self.may_split and self._retention.is_floor_behind(raft):
            empty = encode_changes(Head(raft.least_match, self.proposer.stamp, self.proposer.epoch_noted), ())
            self.driver.feed(raft.propose(self._now_ms, empty)[1])
        if raft is not None and self.can_give:
            self._compact_up_to(raft, self._retention.shared(raft, self.applied, self._now_ms))

    def trim_archive(self) -> None:
        """Delete the archived entries that no replica needs. In an idle range the leader first has to say which."""
        raft, archive = self._raft, self.archive
        if raft is not None and archive.floor < archive.extent.last <= raft.least_match:
            self.age()
        archive.trim()

    def compact(self, index: int) -> bool:
        """Compact the log up to an applied entry, unless a follower lacks it; return whether the log begins there."""
        raft = self._raft
        if raft is not None and index <= self.applied and (not self.leads or raft.least_match >= index):
            self.archive.floor = max(self.archive.floor, index)
            self.archive.released = max(self.archive.released, index)
            self._compact_up_to(raft, index)
            self.archive.trim()
        is_archived = bool(self.archive.extent.size) and self.archive.extent.base < index
        return self.can_give and self._retention.start >= index and not is_archived

    def _compact_up_to(self, raft: Raft, index: int) -> None:
        if index > self._retention.start:
            self.driver.feed(raft.compact(index, self._snapshot_data, trailing_max=0))
