"""Holds a node's range replicas, and routes other nodes' messages to them.

COPY       u32 range | [u32 ``Lifecycle.forced``, if the highest bit of the range is set] | a message of consensus
COPIES     see ``census``
SUCCEED    u32 range; see ``preferred_leader``
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

import structlog

from ourodb.base import limits
from ourodb.base.alarm import Alarm
from ourodb.base.ports import DATA, URGENT, Link, NodeId, Timer
from ourodb.base.timeline import Timeline
from ourodb.cluster.metadata.history import retention_s
from ourodb.cluster.metadata.view import ClusterView, blank_view
from ourodb.cluster.peer.messages import Verb
from ourodb.cluster.raft.codec import decode_message, encode_message, is_ordered
from ourodb.cluster.raft.messages import Message, TimeoutNow
from ourodb.cluster.topology.ranges import Range
from ourodb.cql.schema.difference import changed, difference
from ourodb.cql.schema.model import HISTORY_SECONDS, Table
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.errors import OuroError, ProtocolError
from ourodb.replication.bulk_context import BulkContext
from ourodb.replication.messages import Aborted, NotLeading
from ourodb.replication.pipeline import Pipelines
from ourodb.replication.ranges.placement.auto_merge import AutoMerge
from ourodb.replication.ranges.placement.auto_split import AutoSplit
from ourodb.replication.ranges.placement.leftovers import Leftovers
from ourodb.replication.ranges.placement.load import Loads
from ourodb.replication.ranges.placement.load_balancer import LoadBalancer
from ourodb.replication.ranges.placement.preferred_leader import PreferredLeader, has_claim
from ourodb.replication.ranges.placement.range_merge import MergeContext
from ourodb.replication.ranges.placement.replica_changes import ReplicaChanges, Submit
from ourodb.replication.ranges.placement.sampled_keys import SampledKeys
from ourodb.replication.ranges.placement.sizes import RangeSizes
from ourodb.replication.ranges.replica.amnesia import Memory
from ourodb.replication.ranges.replica.bounds import follow_bounds
from ourodb.replication.ranges.replica.census import (
    MEASURED,
    OF_LOADS,
    CopyState,
    States,
    encode_states,
    ranges_asked,
    take_census,
)
from ourodb.replication.ranges.replica.contention import Contention
from ourodb.replication.ranges.replica.context import ReplicaContext
from ourodb.replication.ranges.replica.full_disks import FullDisks
from ourodb.replication.ranges.replica.handover import drain, hand_over
from ourodb.replication.ranges.replica.intents import (
    INTENT_TABLES,
    Intents,
    intent_table_keys,
    make_intent_table,
)
from ourodb.replication.ranges.replica.lifecycle import ReplicaState
from ourodb.replication.ranges.replica.log_retention import LogBudget
from ourodb.replication.ranges.replica.pacing import PacedReplicas
from ourodb.replication.ranges.replica.queue import Change, OnCommitted
from ourodb.replication.ranges.replica.quiescence import Quiescence
from ourodb.replication.ranges.replica.replica import RangeReplica
from ourodb.replication.ranges.replica.row_intents import RowIntents
from ourodb.replication.ranges.replica.row_locks import RowLocks
from ourodb.replication.ranges.replica.scrub import Scrub
from ourodb.replication.ranges.replica.seals import Seals
from ourodb.replication.ranges.replica.snapshot_fetch import mark_unfinished
from ourodb.replication.ranges.replica.snapshot_source import SnapshotSource
from ourodb.replication.ranges.replica.split_replicas import SplitReplicas
from ourodb.replication.ranges.replica.thrift import Thrift
from ourodb.replication.ranges.replica.truncated import Truncated
from ourodb.replication.ranges.safe_point import SafePoint
from ourodb.replication.replica.replica import Handler, Replica
from ourodb.storage.spans import uncovered
from ourodb.storage.tokens import FIRST_BOUND, PositionRange
from ourodb.storage.write.past import Past

log = structlog.get_logger()

_RANGE: Final = struct.Struct(">I")
_FORCED_RANGE: Final = struct.Struct(">II")
_IS_FORCED: Final = 1 << 31

TICK_MS: Final = 1_000
"""The interval of the periodic work: load, leadership, splits, moves, scrubbing."""

STARTED_AT_ONCE: Final = 16
"""Replicas started in one loop pass."""

MOVING_TICK_MS: Final = 100
"""The interval between steps of a replica change."""


def _rank_as_successor(replica: RangeReplica, node: NodeId) -> tuple[bool, bool, int]:
    """Sort a follower after the others if this leader's transfer to it has failed, or if it is catching up."""
    last = replica.lock_transfer
    has_failed = last is not None and (last.term, last.successor) == (replica.term, node)
    return has_failed, (replica.group.lag(node) or 0) > limits.SUCCESSOR_LAG_MAX, replica.group.rank(node)


class RangeStore:
    """The replicas of one node: starts and stops them as the metadata says, and routes messages to them.

    Attributes:
        replicas: the replicas, by range id.
        seats: the numbers of the seats in the view.
        loads: the replicas' request rates.
        quiescence: tracks the idle replicas.
        seals: the replicas that are about to merge into their neighbours.
        auto_merge: begins merges.
        memory: whether the store was restored from a snapshot.
        contention: partitions that requests had to wait for.
        events: what has gone wrong with PostgreSQL's transactions.
        scrub: compares the rows here with those of other replicas.
        sampled: the keys that requests name, from which the load balancer takes split points.
        load_balancer: spreads the requests over the nodes.
        safe_point: how far back PostgreSQL's snapshots need the history.
        is_past_held: no old values or truncated tables expire, since a backup is about to copy the store.
        is_time_settled: if not, the node has only its own clock, by which nothing may expire.
        timeline_for_names: see ``ClockWatch.timeline``.
        on_locks_adopted: called with the row locks that a replica has taken over from the leader before it.
    """

    def __init__(
        self,
        view: ClusterView,
        bulk: BulkContext,
        replica: Replica,
        stored_keys: Callable[..., int],
        epoch: Callable[[], int],
        logs: LogBudget,
        truncated: Truncated,
        submit: Submit,
        is_restored: bool,
    ) -> None:
        """
        Args:
            stored_keys: estimates how many keys the store has between two keys.
            epoch: returns the applied epoch of the metadata log, entries that changed nothing included.
        """
        ports, rows, peers = bulk.ports, bulk.rows, bulk.peers
        self.replicas: dict[int, RangeReplica] = {}
        self.is_past_held = False
        self.is_time_settled: Callable[[], bool] = lambda: True
        self.timeline_for_names: Callable[[int], Timeline] = lambda heard_us: self._view.timeline
        self.safe_point = SafePoint(ports)
        self.on_locks_adopted: Callable[[RowLocks], None] = lambda table: None
        self.logs = logs
        self._truncated = truncated
        self._is_shortening = False
        self._ticks = 0
        logs.crowded = self._on_logs_full
        self._ports = ports
        self._rows = rows
        self._peers = peers
        self._replica = replica
        self._armed: dict[RangeReplica, None] = {}
        self._ending: list[Callable[[], None]] = []
        self._is_ending = False
        self._thrift = Thrift(ports.scheduler)
        self._view = view
        self.seats = view.standing_seats()
        self.applied_epoch = epoch
        self.loads = Loads(ports.clock, self.replicas)
        self._sizes = RangeSizes(self.replicas, ports.store, replica.slicer, stored_keys)
        self._leftovers = Leftovers(ports.store, rows, ports.scheduler, lambda: self._held.values())
        self._split_replicas = SplitReplicas(
            self.replicas, lambda: ports.scheduler.soon(self._deliver_early_messages)
        )
        self._auto_split = AutoSplit(
            self.replicas, lambda: self._view, ports.store, replica.slicer, self._sizes, submit
        )
        self.seals = Seals(self.replicas, ports, submit)
        merges = MergeContext(lambda: self._view, self._census, submit, ports.scheduler)
        self.auto_merge = AutoMerge(self.replicas, self.loads, merges, peers.now_ms)
        self._replica_changes = ReplicaChanges(self.replicas, peers, submit)
        self.sampled = SampledKeys()
        self.load_balancer = LoadBalancer(
            self.replicas, lambda: self._view, peers, self.loads, self.sampled, submit
        )
        self._preferred_leader = PreferredLeader(self.replicas, peers, self._ask_to_lead)
        self.full_disks = FullDisks(ports.store, peers)
        self._is_leaving = False
        self._paced_handovers = PacedReplicas(self.replicas, ports.scheduler, self._hand_to_successor)
        self._next_step = Alarm(ports.scheduler, MOVING_TICK_MS, self._advance_replica_changes)
        self._starting: dict[int, RangeReplica] = {}
        """Replicas to be started in the next loop passes."""
        self._is_starting = False
        self._timer: Timer | None = None
        self._early: dict[int, list[tuple[NodeId, int, Message]]] = {}
        """The last few Raft messages for each range whose replica hasn't started here yet."""
        self.memory = Memory(is_lost=is_restored)
        self.contention = Contention(peers.now_ms)
        pipelines = Pipelines(peers, Verb.REFILL)
        self._context = ReplicaContext(
            bulk,
            epoch,
            logs,
            self.full_disks,
            self.contention,
            pipelines,
            self.memory,
            self._may_be_absorbed,
            self._on_locks_adopted,
        )
        self.events = self._context.events
        self.quiescence = Quiescence(self.replicas, peers, ports)
        self._on_caught_up: Callable[[], None] | None = None
        self._followed = blank_view()
        """The view that the replicas, intent tables and histories follow."""
        self._held: dict[int, Range] = {}
        """The ranges of which this node has a replica, or is to get one."""
        self._intent_tables: dict[str, Table] = {}
        """The table of intents and transaction records of each keyspace with leaders."""
        self._pasts: dict[str, Past] = {}
        """The history of the rows of each keyspace with leaders."""
        self._snapshot_source = SnapshotSource(bulk, self.replicas.get, self._pasts, epoch)
        self.scrub = Scrub(bulk, self.replicas, lambda: self._view)
        ports.store.follow_batches(self._on_batch_ended)

    @property
    def view(self) -> ClusterView:
        """The view of the cluster that the replicas follow."""
        return self._view

    @property
    def applied(self) -> int:
        """The entries that all replicas here have applied."""
        return sum(replica.applied for replica in self.replicas.values())

    def handlers(self) -> dict[int, Handler]:
        """The message handlers, by verb."""
        return {
            Verb.COPY: self._on_copy,
            Verb.COPIES: self._on_question,
            Verb.SUCCEED: self._on_successor,
            **self._snapshot_source.handlers(),
            **self.quiescence.handlers(),
            **self.scrub.handlers(),
        }

    def view_changed(self, view: ClusterView) -> None:
        """Start the replicas that a new view gives this node, and stop those that it takes away."""
        self._view, self.seats = view, view.standing_seats()
        me, before, self._followed = self._peers.me, self._followed, view
        ended, begun = difference(before.ranges.values(), view.ranges.values())
        held = {each.id: each for each in begun if me in each.holders}
        if any(each.parent for each in (*ended, *begun)):
            self._split_replicas.view_changed(view)
        self._follow_intent_tables(before, view, ended, begun)
        self._held.update(held)
        for number in [each.id for each in ended if each.id in self._held and each.id not in held]:
            del self._held[number]
            self.replicas.pop(number).lifecycle.stop()
        self._leftovers.view_changed(view, self._held)
        for number, each in held.items():
            self._leftovers.hold(each, view.epoch, held.values())
            if number not in self.replicas:
                self.replicas[number] = self._starting[number] = RangeReplica(
                    each,
                    self._context,
                    (RowIntents if each.keyspace == POSTGRES_KEYSPACE else Intents)(
                        self._intent_tables[each.keyspace]
                    ),
                    self._pasts[each.keyspace],
                    self._send,
                    self._arm,
                    self.quiescence.changed,
                    self._split_replicas.start_ready,
                    partial(self._split_replicas.awaits, number),
                )
                self.loads.begin(number)
            else:
                self._follow_range(self.replicas[number], each)
        old, new, _, _ = changed(before.schema, view.schema)
        rules = [[(one.name, one.leaders, one.spans) for one in side if one.is_pinned] for side in (old, new)]
        are_kept = before.members is view.members and rules[0] == rules[1]
        self._follow_ranks(view, list(held if are_kept else self._held))
        for wait in list(self._context.epoch_waits):
            wait.check()
        if any(each.sealed for each in (*ended, *begun)):
            self.seals.view_changed(view)
        if not self._is_starting:
            self._start_some()
        self._split_replicas.start_ready()
        self._deliver_early_messages()
        if self._timer is None and (self.replicas or self._truncated.incarnations):
            # The rows of a table may be gone without a note of it.
            self._truncated.forget(self._pasts)
            self._timer = self._ports.scheduler.after(TICK_MS, self._tick)

    def _follow_ranks(self, view: ClusterView, numbers: list[int]) -> None:
        """Rank the nodes of each range by the data centres that it prefers for its leader."""
        sites, me, keyspaces = view.sites(), self._peers.me, view.schema.keyspaces
        for number in numbers:
            replica = self.replicas[number]
            range_ = replica.range
            leaders = view.rule_of(range_).leaders if keyspaces[range_.keyspace].is_pinned else ()
            ranks = sites.ranks(range_.holders, leaders) if leaders else {}
            if ranks != replica.group.ranks:
                replica.group.set_ranks(ranks, me)
                if (
                    replica.leader
                    and has_claim(replica, me)
                    and not self._peers.up.get(range_.final_replicas[0])
                ):
                    self._preferred_leader.ask_now(number)

    def _follow_intent_tables(
        self, before: ClusterView, view: ClusterView, ended: list[Range], begun: list[Range]
    ) -> None:
        """Keep a table of intents and a history for each keyspace with leaders."""
        firsts = {each.keyspace: each.id for each in begun if each.start == FIRST_BOUND}
        for name in [each.keyspace for each in ended if each.start == FIRST_BOUND]:
            # In a snapshot of the metadata, a new keyspace may have the name already. It has other ranges.
            if self._intent_tables[name].incarnation - INTENT_TABLES != firsts.get(name):
                # A failed store takes the deletion of the rows, and refuses only that of a small note.
                with suppress(OuroError):
                    self._rows.drop(self._intent_tables.pop(name).incarnation)
                with suppress(OuroError):
                    self._pasts.pop(name).drop()
        for name, first in firsts.items():
            if name not in self._intent_tables:
                intent_table = self._intent_tables[name] = make_intent_table(name, first)
                self._rows.register(intent_table, intent_table_keys(intent_table))
                self._pasts[name] = Past(self._ports.store, intent_table.incarnation, HISTORY_SECONDS)
        for past in self._pasts.values():
            past.timeline = view.timeline
        _, keyspaces, _, tables = changed(before.schema, view.schema)
        # A schedule of backups sets the retention of all.
        is_for_all = before.backups.schedule != view.backups.schedule
        names = [each.name for each in keyspaces] + sorted(view.histories.keys() - before.histories.keys())
        for name in list(self._pasts) if is_for_all else [name for name in names if name in self._pasts]:
            past, history = self._pasts[name], view.histories.get(name)
            past.keep(retention_s(view, view.schema.keyspaces[name]))
            if history is not None:
                past.schema_us, past.emptied_us = history.changed_us, history.emptied_us
        self._rows.follow_pasts(self._pasts, tables)
        if POSTGRES_KEYSPACE in names:
            self._follow_safe_point()

    def _follow_safe_point(self) -> None:
        if POSTGRES_KEYSPACE in self._pasts:
            self.safe_point.hold_back(self._pasts[POSTGRES_KEYSPACE], self._view)

    def timestamp_us(self) -> int:
        """Return the timestamp for the present time."""
        return self._view.timeline.timestamp_at(self._ports.clock.wall_us())

    def last_change_us(self) -> int:
        """Return the latest timestamp in this node's replicas."""
        return max([replica.last_us for replica in self.replicas.values()], default=0)

    def held_since_us(self) -> int:
        """Return the earliest moment that a snapshot of PostgreSQL may need."""
        if self._timer is None:
            # A node that has had no replica doesn't tick.
            self._follow_safe_point()
        return self.safe_point.held_us

    def has_full_disk(self, keyspace: str) -> bool:
        """Whether a live node with a replica of a keyspace needs room."""
        ranges = self._view.ranges.values()
        return any(
            node in one.holders
            for node in self.full_disks.nodes()
            for one in ranges
            if one.keyspace == keyspace
        )

    def intent_table_of(self, keyspace: str) -> int:
        """The incarnation of a keyspace's intent table."""
        return self._intent_tables[keyspace].incarnation

    def _start_some(self) -> None:
        """Start a few replicas: a thousand at once would block the loop."""
        for number in list(self._starting)[:STARTED_AT_ONCE]:
            replica = self._starting.pop(number)
            if self.replicas.get(number) is replica:
                replica.lifecycle.begin()
        self._is_starting = bool(self._starting)
        if self._is_starting and len(self.replicas) > limits.UNPACED_REPLICAS_MAX:
            self._ports.scheduler.after(limits.PACED_REPLICAS_MS, self._start_more)
        elif self._is_starting:
            self._ports.scheduler.soon(self._start_more)

    def awaits_paced_start(self, number: int) -> bool:
        """Whether a replica waits for its turn to start, on a node with so many that this may take seconds."""
        return number in self._starting and len(self.replicas) > limits.UNPACED_REPLICAS_MAX

    def _start_more(self) -> None:
        if self._is_leaving:
            return
        self._start_some()
        self._split_replicas.start_ready()
        self._deliver_early_messages()

    def _deliver_early_messages(self) -> None:
        """Deliver the buffered Raft messages of replicas that have started since."""
        for number in list(self._early):
            if number in self.replicas and not self._is_to_begin(number):
                for sender, forced, message in self._early.pop(number):
                    if forced == self.replicas[number].lifecycle.forced:
                        self.replicas[number].step(sender, message)
            elif number not in self._view.ranges and number < self._view.next_range:
                del self._early[number]

    def _is_to_begin(self, number: int) -> bool:
        """Whether this node's replica of a range is about to start."""
        return self.replicas[number].lifecycle.state in (ReplicaState.NEW, ReplicaState.UNBORN)

    def _may_be_absorbed(self, range_: Range) -> bool:
        """Whether a replica to the left of a range is ahead of the view, or has yet to read its log.

        The node may have restarted with a view from before a merge. A fetch would then replace newer rows.
        """
        epoch = self.applied_epoch()
        return any(
            left.lifecycle.state is ReplicaState.NEW
            or max(left.machine.epoch_applied, left.epoch_fetched) > epoch
            for left in self.replicas.values()
            if left.range.keyspace == range_.keyspace and left.range.start < range_.start
        )

    def _on_locks_adopted(self, table: RowLocks) -> None:
        self.on_locks_adopted(table)

    def _follow_range(self, replica: RangeReplica, range_: Range) -> None:
        """Hand a replica its range as the metadata has it now."""
        before = replica.range
        replica.follow(range_)
        follow_bounds(replica, before)
        if before.sealed and not range_.sealed:
            # The next merge may fail, too, and each holds up the range's clients.
            self.loads.warm(range_.id)
        if range_.final_replicas[0] == self._peers.me != before.final_replicas[0]:
            self._preferred_leader.ask_now(range_.id)
        if range_.target_replicas and not before.target_replicas:
            self._next_step.arm()

    def fetch_anew(self, view: ClusterView, keyspace: str, gaps: Sequence[PositionRange]) -> None:
        """Have the replicas that lack the rows of some positions fetch theirs. Raises the store's errors.

        Args:
            view: the next one that the replicas follow.
        """
        numbers = [
            one.id
            for one in view.ranges.values()
            # An only replica has no source, and would never serve its other tables again.
            if one.keyspace == keyspace and self._peers.me in one.holders and one.nodes != (self._peers.me,)
            if list(uncovered(one.start, one.end, gaps)) != [(one.start, one.end)]
        ]
        for number in numbers:
            if number in self.replicas:
                self.replicas[number].lifecycle.lacks_rows()
        for number in numbers:
            mark_unfinished(self._ports.store, number)

    def split_past(self, size: int) -> None:
        """Split the ranges that this node leads when they exceed this many bytes."""
        self._auto_split.bytes_max = self.auto_merge.split_bytes = size

    def when_caught_up(self, done: Callable[[], None]) -> None:
        """Call ``done`` once every replica has recovered from a restore; the node knows all ranges by now."""
        self.memory.is_lost = False
        self._on_caught_up = done
        self._check_amnesia()

    def _check_amnesia(self) -> None:
        done = self._on_caught_up
        if done is not None and all(replica.lifecycle.remembers for replica in self.replicas.values()):
            self._on_caught_up = None
            self.memory.announce_recovery()
            done()

    def settle(self) -> None:
        """End the loop pass: run its callbacks, then settle the armed replicas."""
        if not (self._ending or self._armed):
            return
        ending, self._ending = self._ending, []
        self._is_ending = True
        try:
            for callback in ending:
                callback()
        finally:
            self._is_ending = False
        armed, self._armed = self._armed, {}
        for replica in armed:
            replica.settle()
            self._thrift.watch(replica.group)

    def hand_over(self) -> None:
        """Transfer the leadership of all ranges to other nodes, since this one is about to stop."""
        self._is_leaving = True
        for replica in self.replicas.values():
            if not self._paced_handovers.defer(replica):
                self._hand_to_successor(replica)

    def _hand_to_successor(self, replica: RangeReplica) -> None:
        live = [node for node in replica.voters if node != self._peers.me and self._peers.up.get(node)]
        if live:
            hand_over(replica, min(live, key=partial(_rank_as_successor, replica)))

    @property
    def is_draining(self) -> bool:
        """Whether a leader copies its row locks, or waits for their holders or its turn, before it hands over."""
        return bool(self._paced_handovers.waiting) or any(
            each.is_transferring or (each.row_locks is not None and each.row_locks.drains > 0)
            for each in self.replicas.values()
        )

    @property
    def has_locks_to_carry(self) -> bool:
        """Whether a leader here has row locks that another ``hand_over`` could save, or may be about to get some."""
        return any(
            each.carries_locks and (each.has_lock_holders or not each.is_current)
            for each in self.replicas.values()
        )

    def stop(self) -> None:
        """Stop all replicas and the periodic work."""
        self._is_leaving = True
        if self._timer is not None:
            self._timer.cancel()
        self._paced_handovers.waiting.clear()
        self.quiescence.stop()
        self.seals.stop()
        for replica in self.replicas.values():
            replica.lifecycle.stop()

    def _tick(self) -> None:
        # This runs without any replica, too: history and truncated tables have to expire.
        self._timer = self._ports.scheduler.after(TICK_MS, self._tick)
        stirred = self.quiescence.take_awake()
        self.loads.tick(stirred)
        self._follow_safe_point()
        if not self.is_past_held and self.is_time_settled():
            for past in self._pasts.values():
                # If the store refuses writes, the next call tries again.
                with suppress(OuroError):
                    past.forget(self._ports.clock.wall_us())
            self._truncated.forget(self._pasts)
        self._save_space()
        self._check_amnesia()
        self._split_replicas.start_ready()
        for replica in [self.replicas[number] for number in stirred if number in self.replicas]:
            if replica.lacks_split:
                self._arm(replica)
            if replica.rests_at is None and (not replica.leader or self._peers.me not in replica.voters):
                replica.wake()
        if not self._is_leaving:
            self._preferred_leader.tick(stirred)
            self._auto_split.tick(stirred)
            self.auto_merge.tick()
            self.load_balancer.tick()
            self.scrub.tick()
            if self._replica_changes.is_needed:
                self._next_step.arm()

    def _save_space(self) -> None:
        """Compact idle and old logs, which may hold deleted rows; on a full disk, let other nodes lead."""
        is_full, is_up = self._ports.store.read_only is not None, self._peers.up.get
        self._ticks += 1
        for replica in list(self.replicas.values()):
            holders = replica.range.holders
            # An only replica never rests, and keeps its log for no other.
            is_idle = replica.rests_at is not None or len(holders) == 1
            if replica.log_bytes > limits.RESTING_LOG_BYTES_MAX and is_idle and all(map(is_up, holders)):
                replica.shorten()
            if not is_full and not (self._ticks + replica.range.id) % limits.RANGE_LOG_AGING_TICKS:
                replica.age()
            if replica.archive.extent.size:
                replica.trim_archive()
            if (
                is_full
                and replica.leads
                and (to := self.full_disks.successor(replica.voters, replica.group.lag))
            ):
                log.warning("the leader hands over, since its disk is full", range=replica.range.id, node=to)
                hand_over(replica, to)

    def _advance_replica_changes(self) -> None:
        """Take the next step of the replica changes in progress."""
        if not self._is_leaving:
            self._replica_changes.step()
            if self._replica_changes.is_needed:
                self._next_step.arm()

    def _on_batch_ended(self, error: OuroError | None) -> None:
        if error is not None:
            for replica in self.replicas.values():
                replica.lifecycle.lost(error)

    def _on_logs_full(self) -> None:
        """Schedule the compaction of the largest logs, since all together are too large."""
        if not self._is_shortening:
            self._is_shortening = True
            self._ports.scheduler.soon(self._shorten)

    def _shorten(self) -> None:
        self._is_shortening = False
        for replica in sorted(self.replicas.values(), key=lambda replica: replica.log_bytes, reverse=True):
            if not self.logs.is_full:
                break
            replica.shorten()

    def at_end(self, callback: Callable[[], None]) -> None:
        """Run a callback at the end of this loop pass, before the replicas are settled."""
        self._ports.arm()
        self._ending.append(callback)

    def _arm(self, replica: RangeReplica) -> None:
        if not self._armed and not self._is_ending:
            self._ports.arm()
        self._armed[replica] = None

    # Raft messages and leadership transfers

    def _send(self, node: NodeId, number: int, message: Message) -> None:
        link = self._peers.links.get(node)
        if link is not None:
            forced = self.replicas[number].lifecycle.forced
            head = _FORCED_RANGE.pack(number | _IS_FORCED, forced) if forced else _RANGE.pack(number)
            body = head + encode_message(message)
            lane = DATA if is_ordered(message) else URGENT
            link.send(lane, self._peers.message(Verb.COPY, body))

    def _on_copy(self, link: Link, node: NodeId, request: int, epoch: int, body: bytes) -> None:
        number, forced, start = self._read_head(_RANGE, body)[0], 0, _RANGE.size
        if number & _IS_FORCED:
            number ^= _IS_FORCED
            forced, start = self._read_head(_FORCED_RANGE, body)[1], _FORCED_RANGE.size
        message = decode_message(body[start:])
        replica = self.replicas.get(number)
        if replica is not None and not self._is_to_begin(number):
            if forced == replica.lifecycle.forced and not self._declines(replica, message):
                replica.step(node, message)
        elif replica is not None or epoch > self._view.epoch:
            self._early[number] = [*self._early.get(number, [])[-8:], (node, forced, message)]
        window = self.logs.windows.get(node)
        if window is not None and window.waiting:
            window.give_turns(self._replicate)

    def _declines(self, replica: RangeReplica, message: Message) -> bool:
        """Whether this node is about to stop, and the message would make it a leader with row locks to lose."""
        return (
            self._is_leaving
            and isinstance(message, TimeoutNow)
            and replica.range.keyspace == POSTGRES_KEYSPACE
        )

    def _replicate(self, number: int) -> None:
        replica = self.replicas.get(number)
        if replica is not None:
            replica.replicate()

    def _ask_to_lead(self, leader: NodeId, number: int) -> None:
        self._peers.send(leader, DATA, Verb.SUCCEED, _RANGE.pack(number))

    def _on_successor(self, link: Link, node: NodeId, request: int, epoch: int, body: bytes) -> None:
        (number,) = self._read_head(_RANGE, body)
        replica = self.replicas.get(number)
        if replica is None or not replica.leads:
            return
        # The sender may have learnt before this node that it is the preferred leader.
        nodes = replica.range.final_replicas
        is_first = has_claim(replica, node) or (node in nodes and epoch > self._view.epoch)
        if is_first and node in replica.voters and self._preferred_leader.may_follow(number, node):
            if replica.carries_locks:
                self._yield_to(replica, node)
            else:
                drain(replica, partial(self._yield_to, replica, node), insists=False)

    def _yield_to(self, replica: RangeReplica, node: NodeId) -> None:
        log.info("the leader hands over to the preferred leader", range=replica.range.id, node=node)
        hand_over(replica, node)

    # Status

    def states(
        self, done: Callable[[Sequence[CopyState]], None], *, are_measured: bool, ranges: Sequence[int] = ()
    ) -> None:
        """Report the state of each replica of this node.

        Args:
            done: called at once, or later if sizes are to be measured.
            ranges: report only on these. To measure them begins a merge of the last one, so its row locks move first.
        """
        # A range that another node leads is measured there.
        measured = [
            number for number, replica in self._among(ranges) if replica.leader in (0, self._peers.me)
        ]

        def tell(sizes: Mapping[int, tuple[int, int]]) -> None:
            states = []
            for number, replica in self._among(ranges):
                keys, size = sizes.get(number, (None, None))
                rate = round(self.loads.per_second(number), 2)
                found = self.scrub.unequal.get(number)
                unequal = () if found is None else found.nodes
                voters = replica.range.nodes if replica.is_unborn else replica.voters
                states.append(
                    CopyState(
                        number,
                        replica.leader,
                        replica.term,
                        replica.applied,
                        keys,
                        size,
                        rate,
                        unequal,
                        replica.last,
                        voters,
                        is_cold=self.loads.is_cold(number),
                        prepared=self.seals.prepared(number),
                    )
                )
            done(states)

        def gather_locks(sizes: Mapping[int, tuple[int, int]]) -> None:
            if ranges and ranges[-1] in self.replicas:
                self.seals.gather_locks(ranges[0], ranges[-1], partial(tell, sizes))
            else:
                tell(sizes)

        if are_measured:
            self._sizes.measure(self._view, measured, gather_locks)
        else:
            tell({})

    def _among(self, ranges: Sequence[int]) -> list[tuple[int, RangeReplica]]:
        numbers = list(ranges) or list(self.replicas)
        return [(number, self.replicas[number]) for number in numbers if number in self.replicas]

    def _census(
        self,
        nodes: Sequence[NodeId],
        ranges: Sequence[int],
        are_measured: bool,
        done: Callable[[States], None],
    ) -> None:
        """``take_census`` for nodes that may include this one."""
        me = self._peers.me

        def add_own(theirs: States) -> None:
            self.states(lambda own: done({**theirs, me: own}), are_measured=are_measured, ranges=ranges)

        others = [node for node in nodes if node != me]
        take_census(
            self._peers, others, add_own if me in nodes else done, are_measured=are_measured, ranges=ranges
        )

    def _on_question(self, link: Link, node: NodeId, request: int, epoch: int, body: bytes) -> None:
        def reply(states: Sequence[CopyState]) -> None:
            self._peers.reply(link, Verb.COPIES, request, encode_states(states))

        kind = int.from_bytes(body[:1], "big")
        if kind == OF_LOADS:
            reply(self.load_balancer.report(node))
        else:
            self.states(reply, are_measured=kind == MEASURED, ranges=ranges_asked(body))

    # Reads and writes

    def is_outdated(self, number: int, epoch: int) -> bool:
        """Whether a request made as of an epoch may name rows that have left the range, or were redefined."""
        replica = self.replicas.get(number)
        if replica is None:
            return False
        fence = self._replica.fence
        return epoch < replica.range.since or (
            fence is not None and epoch < fence.epoch and fence.is_redefined(replica.range.keyspace, epoch)
        )

    def lead(self, replica: RangeReplica, change: Change, position: bytes) -> None:
        """Queue a client's change.

        Args:
            position: the position of its first partition, for the load balancer; empty: it has none.
        """
        if position:
            self.sampled.note(replica.range.id, position)
        replica.lead(change)

    def count(self, replica: RangeReplica, position: bytes) -> None:
        """Add a request that needs no log entry to a leader's load."""
        replica.requests += 1
        self.sampled.note(replica.range.id, position)

    def read(self, number: int, position: bytes, end: bytes | None, at_us: int, done: OnCommitted) -> None:
        """Call ``done`` when the rows of [position, end) can be read here (``RangeReplica.read``, ``reach``)."""
        replica = self.replicas.get(number)
        if replica is None:
            done(NotLeading(0))
            return
        self.sampled.note(number, position)

        def on_confirmed(error: Exception | None) -> None:
            if error is None:
                replica.read_gate.when(position, end, at_us, done)
            else:
                done(error)

        if at_us:
            replica.reach(at_us, on_confirmed)
        else:
            replica.read(on_confirmed)

    def read_bundle(self, number: int, positions: Sequence[bytes], done: OnCommitted) -> None:
        """``read`` for the partitions of a bundle's reads; see ``admit_bundle``."""
        replica = self.replicas.get(number)
        if replica is None:
            done(NotLeading(0))
        else:
            replica.read(partial(self.admit_bundle, replica, positions, done), 0)

    def admit_bundle(
        self, replica: RangeReplica, positions: Sequence[bytes], done: OnCommitted, error: Exception | None
    ) -> None:
        """Let a bundle's reads go on, now that the leadership is confirmed; or pass on the ``error`` why it isn't.

        If one of them would have to wait for an intent, ``done`` gets ``Aborted``, and each is read alone.
        """
        if error is None and replica.intents.hides_any(positions):
            error = Aborted("a partition of the bundle has an intent")
        if error is None:
            self.count_bundle(replica, positions)
        done(error)

    def count_bundle(self, replica: RangeReplica, positions: Sequence[bytes]) -> None:
        """Count and sample the requests of a bundle once it is served. Those of a refused one come again, alone."""
        replica.requests += len(positions)
        for position in positions:
            if not self.sampled.note(replica.range.id, position):
                break

    def leader_of(self, number: int) -> NodeId:
        """The leader of a range, as far as this node's replica knows; 0: unknown, or no replica is here."""
        replica = self.replicas.get(number)
        return NodeId(0) if replica is None else replica.leader

    def _read_head(self, head: struct.Struct, body: bytes) -> tuple[int, ...]:
        try:
            return head.unpack_from(body)
        except struct.error:
            raise ProtocolError("a message about a range is cut short") from None
