"""Runs Raft for the metadata log on one node, and applies the committed entries.

Only ``Consensus`` writes the log and creates views. Its ``Driver`` carries out Raft's effects strictly in order; every
effect after a ``Persist`` waits for its fsync. After each applied entry the listeners and the observer are notified.

Voters run a Raft state machine. Non-voters have the same log but no machine: they pull committed entries from other
members (``learn``, ``take_over``). They start a machine when a Raft message arrives, since the leader may be making
them voters, and drop it if it isn't. Two shortcuts rely on log matching, that an index and a term identify an entry and
all before it:

- ``learn`` appends entries that other members have applied, replacing any that conflict. A running machine is then
  recreated from disk, as after a restart.
- ``note_committed`` applies entries that are in the local log already, once another node reports them committed.

Each Raft message carries the number of recoveries from a lost majority. Messages with another number are ignored, so
abandoned voters that come back can't outvote those that went on.

If the store refuses a write (full disk, write stall), the machine stops. No later effect was carried out, so this
equals a crash before the write, and the machine restarts from disk a little later. After a failed fsync the disk's
content is unknown, and the log stops until the node is restarted.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Final, Protocol
from uuid import UUID

from ourodb.base import limits
from ourodb.base.ports import NodeId, Ports
from ourodb.cluster.metadata.entries import EntryLog
from ourodb.cluster.metadata.evolution import Outcome, apply, schema_events
from ourodb.cluster.metadata.peers import Peers
from ourodb.cluster.metadata.snapshot import decode_view, encode_view
from ourodb.cluster.metadata.view import ClusterView, blank_view
from ourodb.cluster.peer.messages import Verb
from ourodb.cluster.raft.codec import decode_message, decode_voters, encode_message, is_ordered
from ourodb.cluster.raft.driver import Driver
from ourodb.cluster.raft.effects import Apply, Confirmed, Output, Persist, Restore, Send
from ourodb.cluster.raft.log import Stored
from ourodb.cluster.raft.messages import Append, Entry, EntryKind, Snapshot
from ourodb.cluster.raft.raft import Raft, Role
from ourodb.cluster.raft.timing import Timing
from ourodb.cql.schema.changes import SchemaChangeEvent
from ourodb.errors import OuroError, Overloaded, ProtocolError, StoreDamaged, StoreError

Listener = Callable[[ClusterView, tuple[SchemaChangeEvent, ...]], None]

_RECOVERIES: Final = struct.Struct(">I")


class Observer(Protocol):
    """Callbacks for the parts that wait for entries."""

    def on_applied(self, entry: Entry, outcome: Outcome) -> None:
        """This node has applied the entry."""

    def on_restored(self) -> None:
        """A snapshot replaced the view, skipping entries."""

    def on_progress(self) -> None:
        """The epoch has grown, for now as far as it could."""

    def on_kept(self) -> None:
        """``Consensus.kept_epoch`` has grown."""

    def on_leader(self) -> None:
        """There is another leader, or none any more."""

    def on_refused(self, error: OuroError) -> None:
        """The store refused a write; what this node proposed as the only voter is not in the log."""


class Consensus:
    """One node's metadata log, and its part in Raft.

    Attributes:
        view: after the last entry applied.
        kept_epoch: the node will apply entries up to this one at its next start, even after a power failure.
        me: this node's id; 0 while it is no member.
        fault: why the log has stopped until the node is restarted.
        refusal: why the store refused the last write.
        is_forgetful: the store comes from a snapshot, so the node must not vote yet (``amnesia``).
    """

    def __init__(self, ports: Ports, host_id: UUID, peers: Peers, observer: Observer) -> None:
        self._ports = ports
        self._host_id = host_id
        self._peers = peers
        self.round_trips = peers.round_trips
        self._sent_large: dict[NodeId, bool] = {}
        """Whether the last entries or snapshot for each follower took the lane of large messages."""
        self._observer = observer
        self._listeners: list[Listener] = []
        self.log = EntryLog(ports.store)
        ports.store.follow_batches(self.log.batch_ended)
        self.view = blank_view()
        self.kept_epoch = 0
        self.me = NodeId(0)
        self.fault: OuroError | None = None
        self.refusal: OuroError | None = None
        self.is_forgetful = False
        self._hint = NodeId(0)
        self._heard_leader: tuple[NodeId, int] = (NodeId(0), 0)
        self._told_epoch = 0
        self._is_keeping = False
        self._checkpoint: ClusterView | None = None
        self._driver = Driver(
            ports, self._write, self._send, self._show, self._drained, self._on_refused, overlaps=False
        )

    # What others read

    def applied_epoch(self) -> int:
        return self.view.epoch

    @property
    def now_ms(self) -> int:
        return self._driver.now_ms

    @property
    def wall_us(self) -> int:
        """Microseconds since 1970; may jump."""
        return self._ports.clock.wall_us()

    @property
    def wall_ms(self) -> int:
        """Milliseconds since 1970, for people; may jump."""
        return self._ports.clock.wall_us() // 1000

    @property
    def is_leader(self) -> bool:
        return self._raft is not None and self._raft.role is Role.LEADER

    @property
    def hears_leader(self) -> bool:
        """Whether a leader replicates to this node."""
        return self._raft is not None and bool(self._raft.leader)

    @property
    def leader(self) -> NodeId:
        """The leader, as far as this node knows; 0 if unknown."""
        if self._raft is not None and self._raft.leader:
            return self._raft.leader
        return self._hint if self._hint in self.view.members else NodeId(0)

    @property
    def voters(self) -> tuple[NodeId, ...]:
        """By the newest entry of this node's log that names them, committed or not."""
        if self._raft is not None:
            return self._raft.voters
        return self._last_voters(self.view.epoch, self.view.voters)

    @property
    def term(self) -> int:
        return self.log.term if self._raft is None else self._raft.term

    @property
    def is_idle(self) -> bool:
        """Whether nothing waits for the disk."""
        return self._driver.is_idle

    def is_live(self, node: NodeId) -> bool:
        """Whether a node is this one, or the failure detector holds it to be alive."""
        return node == self.me or self._peers.is_up(node)

    def hint_leader(self, node: NodeId) -> None:
        """Another node named the leader; use that until Raft knows better."""
        if node != self.me:
            self._hint = node

    def listen(self, listener: Listener) -> None:
        """Call ``listener`` with each view that differs from the one before in more than its epoch."""
        self._listeners.append(listener)

    # The beginning and the end

    def recover(self) -> ClusterView:
        """Read the log from disk and apply its committed entries. Raft doesn't run before ``start``.

        Raises:
            StoreDamaged: entries are missing, can't be read or can't be applied.
        """
        self.log.recover()
        snapshot = self.log.snapshot
        if snapshot is None:
            return self.view
        view = decode_view(snapshot.data)
        # A sole voter decides by writing: all that is on its disk is committed.
        alone = self._last_voters(snapshot.index, snapshot.voters) == (self._id_in(view),)
        last = self.log.last_index if alone else self.log.applied
        for entry in self.log.between(view.epoch, last):
            view, _ = apply(view, entry)
        self._checkpoint = None
        self._make_current(view)
        self._told_epoch = view.epoch
        return self.view

    def start(self) -> None:
        """Start Raft, if this node is a voter."""
        if self._votes:
            self._driver.start(self._new_machine())
        self._keep()

    def remember(self, *, skipped_terms: int) -> None:
        """Vote again after a restore.

        Args:
            skipped_terms: how many terms to skip, because they may have existed and no node remembers them.
        """
        self.is_forgetful = False
        if skipped_terms and not self._is_stopped:
            self._driver.feed(Output([Persist(self.log.term + skipped_terms, None, None, (), None)]))
        else:
            self.start()

    def stop(self) -> None:
        """Carry out nothing more."""
        self._driver.stop()

    def begin(self, stored: Stored, view: ClusterView) -> None:
        """Put a log in place of the one on disk, make its view the current one, and start.

        Raises:
            StoreError, Overloaded: it couldn't be written.
        """
        self._driver.halt()
        if self.refusal is not None:
            self._driver.restart(self._recover, limits.METADATA_RESUME_MS)
        self.log.replace(stored)
        self._checkpoint = None
        self._ports.store.settle()
        before = self.view
        self._make_current(view)
        self._tell(before, schema_events(before.schema, view.schema))
        self._told_epoch = view.epoch
        self._observer.on_restored()
        self.start()

    # Events

    def step(self, sender: NodeId, body: bytes) -> None:
        """Handle a Raft message from a member.

        Raises:
            ProtocolError: it can't be read.
        """
        if len(body) < _RECOVERIES.size:
            raise ProtocolError("a message of consensus is cut short")
        (recoveries,) = _RECOVERIES.unpack_from(body)
        message = decode_message(body[_RECOVERIES.size :])
        if recoveries != self.view.recoveries or not self.me or self._is_stopped or self._driver.is_clogged:
            return
        if self.is_forgetful:
            return
        raft = self._driver.raft = self._raft or self._new_machine()
        self._driver.feed(raft.step(self.now_ms, sender, message))

    def propose(self, payload: bytes, *, is_level: bool = False) -> bool:
        """Append a command, if this node leads and has room for it; ``Observer.on_applied`` tells what became of it.

        Args:
            is_level: it raises the feature level. A log that isn't migrated takes no other command (``levels``).
        """
        if not (is_level or self.view.is_migrated):
            return False
        if self._raft is None or self._is_stopped or self._driver.is_clogged:
            return False
        index, output = self._raft.propose(self.now_ms, payload)
        self._driver.feed(output)
        return index is not None

    def change_voters(self, voters: tuple[NodeId, ...]) -> bool:
        """Append the voters that are to be, if this node leads and no other such change is under way."""
        if self._raft is None or self._is_stopped:
            return False
        index, output = self._raft.change_voters(self.now_ms, voters)
        self._driver.feed(output)
        return index is not None

    def hand_over(self) -> None:
        """If this node leads, transfer the leadership to a live voter, so that its stop needs no election."""
        live = [voter for voter in self.voters if voter != self.me and self._peers.is_up(voter)]
        if self._raft is not None and self.is_leader and live and not self._is_stopped:
            self._driver.feed(self._raft.transfer(self.now_ms, live[0]))

    def note_committed(self, index: int, term: int) -> None:
        """Another node has applied the entry at ``index``; if the local log has it, apply up to there."""
        if index > self.view.epoch and self.log.term_at(index) == term and not self._is_stopped:
            self._driver.feed(Output([Apply(tuple(self.log.between(self.view.epoch, index)))]))

    def learn(self, entries: Sequence[Entry]) -> None:
        """Append and apply pulled entries. They have no gaps, and begin at or before this node's next epoch."""
        if not entries or self._is_stopped or not self.is_idle:
            return
        new = [entry for entry in entries if self.log.term_at(entry.index) != entry.term]
        new = [entry for entry in new if entry.index > self.view.epoch]
        last = entries[-1]
        if not new:
            self.note_committed(last.index, last.term)
            return
        if self.hears_leader or new[0].index > self.log.last_index + 1:
            return
        self._driver.raft = None
        term, vote = self._term_with(last.term)
        cut = new[0].index if new[0].index <= self.log.last_index else None
        committed = (*self.log.between(self.view.epoch, new[0].index - 1), *new)
        self._driver.feed(Output([Persist(term, vote, cut, tuple(new), None), Apply(committed)]))

    def take_over(self, snapshot: Snapshot) -> None:
        """Adopt another member's snapshot, because this node's log ends too early or predates a recovery.

        Raises:
            StoreDamaged: it can't be read.
        """
        view = decode_view(snapshot.data)
        ours = (self.view.recoveries, self.view.epoch)
        if (view.recoveries, view.epoch) <= ours or self._is_stopped or not self.is_idle:
            return
        if view.cluster_id != self.view.cluster_id:
            raise StoreDamaged("a view of another cluster")
        if self.log.term_at(snapshot.index) == snapshot.term:
            self.note_committed(snapshot.index, snapshot.term)
            return
        if self.hears_leader and view.recoveries == self.view.recoveries:
            return
        self._driver.raft = None
        term, vote = self._term_with(snapshot.term)
        self._driver.feed(Output([Persist(term, vote, 0, (), snapshot), Restore(snapshot)]))

    def snapshot(self) -> Snapshot:
        """The current view as a snapshot, for a node that entries can't bring up to date."""
        view, stored = self.view, self.log.snapshot
        if stored is not None and stored.index > view.epoch:
            # Another member's snapshot has replaced the log, and becomes the view once it is on disk.
            return stored
        term = self.log.term_at(view.epoch)
        assert term is not None, "what was applied is in the log"
        return Snapshot(view.epoch, term, view.voters, encode_view(view))

    # The machine

    @property
    def _raft(self) -> Raft | None:
        return self._driver.raft

    @property
    def _is_stopped(self) -> bool:
        return self.fault is not None or self.refusal is not None

    @property
    def _votes(self) -> bool:
        """Whether this node is a voter, or will be one until its removal is committed, and remembers its votes."""
        if self.is_forgetful or not self.me:
            return False
        return self.me in self.voters or self.me in self.view.voters

    def _id_in(self, view: ClusterView) -> NodeId:
        member = view.member_of_host(self._host_id)
        return NodeId(0) if member is None else member.id

    def _last_voters(self, index: int, voters: tuple[NodeId, ...]) -> tuple[NodeId, ...]:
        """Who votes by what is on disk, given the voters as of ``index``."""
        for entry in reversed(self.log.between(index, self.log.last_index)):
            if entry.kind is EntryKind.VOTERS:
                return decode_voters(entry.payload)
        return voters

    def _term_with(self, term: int) -> tuple[int, NodeId | None]:
        """Term and vote for a log that has an entry of ``term``."""
        return (self.log.term, self.log.vote) if self.log.term >= term else (term, None)

    def _new_machine(self) -> Raft:
        return Raft(
            self.me, self.log.stored, self._ports.random, Timing(round_trips=self.round_trips), self.now_ms
        )

    def _write(self, effect: Persist) -> None:
        self.log.write(effect)

    def _send(self, effect: Send) -> None:
        to, message = effect.to, effect.message
        body = _RECOVERIES.pack(self.view.recoveries) + encode_message(message)
        follows_large = False
        if is_ordered(message):
            if isinstance(message, Append) and not message.entries:
                follows_large = self._sent_large.get(to, False)
            else:
                self._sent_large[to] = len(body) > limits.METADATA_URGENT_BYTES_MAX
        self._peers.send(to, Verb.RAFT, body, follows_large=follows_large)

    def _show(self, effect: Apply | Restore | Confirmed) -> None:
        if isinstance(effect, Apply):
            self._apply(effect.entries)
        elif isinstance(effect, Restore):
            self._restore(decode_view(effect.snapshot.data))

    def _drained(self) -> None:
        """Report progress; once all is on disk, start or drop the machine as this node's vote asks, and compact."""
        if self.view.epoch != self._told_epoch:
            self._told_epoch = self.view.epoch
            self._observer.on_progress()
            self._keep()
        if not self.is_idle or self._is_stopped:
            return
        if self._raft is None and self._votes:
            self._driver.start(self._new_machine())
        elif self._raft is not None and not self._votes and self._raft.role is not Role.LEADER:
            self._driver.raft = None
        leader = (self.leader, self.term)
        if leader != self._heard_leader:
            self._heard_leader = leader
            self._observer.on_leader()
        self._compact()

    def _on_refused(self, error: Exception) -> None:
        """Halt after a failed write, as if the node had crashed before it; retry if the store is only overloaded."""
        if not isinstance(error, Overloaded):
            self._break(error)
            return
        self._driver.halt()
        self._driver.restart(self._recover, limits.METADATA_RESUME_MS)
        if self.refusal is None:
            self.refusal = error
            self._observer.on_refused(error)

    def _break(self, error: Exception) -> None:
        self._driver.halt()
        self.refusal = None
        self.fault = StoreError(
            f"The cluster's metadata may or may not have changed: writing or applying it failed ({error}). Restart the"
            " node."
        )
        self._observer.on_refused(self.fault)

    def _recover(self) -> None:
        """Start again from the log on disk, after a refusal."""
        self.log.recover()
        self.refusal = None
        self._checkpoint = None
        self.start()

    def _keep(self) -> None:
        """Make the applied epoch durable, so that it is known as committed after a power failure."""
        epoch, run = self.view.epoch, self._driver.run
        if self.kept_epoch >= epoch or self._is_keeping or self._is_stopped:
            return
        if self.voters == (self.me,):
            # For a sole voter, being on disk is being committed.
            self._on_kept(epoch)
            return
        if self.log.applied < epoch:
            try:
                self.log.mark_applied(epoch)
            except OuroError as error:
                self._on_refused(error)
                return
        self._is_keeping = True
        self._ports.store.sync(lambda error: self._on_mark_synced(run, epoch, error))

    def _on_mark_synced(self, run: int, epoch: int, error: Exception | None) -> None:
        self._is_keeping = False
        if error is not None and run == self._driver.run:
            self._on_refused(error)
            return
        if error is None:
            self._on_kept(epoch)
        self._keep()

    def _on_kept(self, epoch: int) -> None:
        if epoch > self.kept_epoch:
            self.kept_epoch = epoch
            self._observer.on_kept()

    # Views

    def _apply(self, entries: Iterable[Entry]) -> None:
        due = [entry for entry in entries if entry.index > self.view.epoch]
        if not due:
            return
        # It says what consensus would tell again: see ``entries``.
        with suppress(OuroError):
            self.log.mark_applied(due[-1].index)
        run = self._driver.run
        for entry in due:
            before = self.view
            view, outcome = apply(before, entry)
            self._make_current(view)
            self._tell(before, outcome.events)
            self._observer.on_applied(entry, outcome)
            if run != self._driver.run:
                return

    def _restore(self, view: ClusterView) -> None:
        before = self.view
        if (view.recoveries, view.epoch) <= (before.recoveries, before.epoch):
            return
        with suppress(OuroError):
            self.log.mark_applied(view.epoch)
        self._checkpoint = None
        self._make_current(view)
        self._tell(before, schema_events(before.schema, view.schema))
        self._observer.on_restored()

    def _make_current(self, view: ClusterView) -> None:
        if view.members is not self.view.members:
            self.me = self._id_in(view)
        self.view = view

    def _tell(self, before: ClusterView, events: tuple[SchemaChangeEvent, ...]) -> None:
        after = self.view
        if replace(before, epoch=after.epoch, recent=after.recent) == after:
            return
        for listener in self._listeners:
            try:
                listener(after, events)
            except Exception as error:
                # The others hear of the view all the same, the log goes on, and the loop hears of the mistake.
                self._ports.scheduler.soon(partial(_raise, error))

    def _compact(self) -> None:
        """From time to time the view is written whole, and the entries that led to it are dropped.

        Always a view of some time ago, so that those who lag a little get entries rather than the whole.
        """
        view, mark = self.view, self._checkpoint
        if mark is None:
            self._checkpoint = view
            return
        if view.epoch - mark.epoch < limits.METADATA_ENTRIES_PER_SNAPSHOT:
            return
        snapshot = self.log.snapshot
        assert snapshot is not None
        self._checkpoint = view
        if mark.epoch <= snapshot.index or (self._raft is not None and self._raft.commit < mark.epoch):
            return
        data = encode_view(mark)
        if len(data) > limits.RAFT_SNAPSHOT_BYTES_MAX:
            return
        if self._raft is not None:
            self._driver.feed(self._raft.compact(mark.epoch, data))
            return
        term = self.log.term_at(mark.epoch)
        assert term is not None
        made = Snapshot(mark.epoch, term, mark.voters, data)
        self._driver.feed(Output([Persist(self.log.term, self.log.vote, None, (), made)]))


def _raise(error: Exception) -> None:
    raise error
