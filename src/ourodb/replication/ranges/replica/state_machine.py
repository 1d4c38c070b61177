"""Applies a range's committed log entries to its rows, intents and history: the state machine of its Raft group.

Rows are merged as on the ring, where the newest timestamp wins, and here that is the last change in the log. So
applying an entry twice is harmless, and the applied index isn't stored.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from ourodb.base.ports import MICROS
from ourodb.cluster.raft.driver import Driver
from ourodb.cluster.raft.messages import Entry
from ourodb.cluster.topology.ranges import Range
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.replication.ranges.replica.clearing import clear, clearings_of
from ourodb.replication.ranges.replica.commit_marks import joined, mark_of
from ourodb.replication.ranges.replica.context import ReplicaContext
from ourodb.replication.ranges.replica.entries import (
    BACKDATED,
    CLEARING,
    CLOSING,
    LOCKS,
    State,
    body_of,
    changes_of,
    head_of,
)
from ourodb.replication.ranges.replica.epoch_wait import EpochWait
from ourodb.replication.ranges.replica.intents import Intents
from ourodb.replication.ranges.replica.known_moments import KnownMoments
from ourodb.replication.ranges.replica.lock_copy import LockCopy
from ourodb.replication.ranges.replica.pieces import within, write_pieces
from ourodb.replication.ranges.replica.queue import Changes
from ourodb.replication.ranges.replica.read_gate import ReadGate
from ourodb.replication.ranges.replica.startup import pending_merge, sealed_state
from ourodb.storage.engine.families import DATA
from ourodb.storage.write.past import Past, merge_known_since, split_at_range_tombstones


class StateMachine:
    """What one replica has applied. Its methods take the range's present bounds, which a split or a merge changes."""

    def __init__(
        self,
        range_: Range,
        context: ReplicaContext,
        driver: Driver,
        intents: Intents,
        past: Past,
        on_split: Callable[[], None],
        is_awaited: Callable[[bytes], bool],
    ) -> None:
        self._ports = ports = context.bulk.ports
        self._rows, self._epoch = context.bulk.rows, context.epoch
        self._driver, self._intents, self._past = driver, intents, past
        self._has_pieces = range_.keyspace == POSTGRES_KEYSPACE
        self.closed_us = 0
        """The timestamp of the last applied ``CLOSING`` entry."""
        self.epoch_wait = EpochWait(ports.scheduler, context.epoch, context.epoch_waits)
        self.read_gate = ReadGate(intents)
        self.lock_copy = LockCopy(context.bulk.peers.me, range_.id, intents)
        self.moments = KnownMoments(past)
        self.epoch_applied = 0
        """The newest metadata epoch that an applied entry names."""
        self.applied_us = 0
        """Every change up to this timestamp is applied."""
        self.is_midway = False
        """The rows may have a part of the next entry."""
        self._on_split = on_split
        """Called when the rows are complete for a range that was split off from this one."""
        self._is_awaited = is_awaited
        """Whether a position is in a range that was split off and is still to start from the rows here."""

    def apply(self, entry: Entry, range_: Range, changes: Changes) -> bool:
        """Apply an entry; False if it has to wait for the metadata log or for a row on disk."""
        head = head_of(entry)
        if head.epoch > self._epoch():
            self.epoch_wait.begin(head.epoch, self._driver.pause())
            return False
        if entry.payload[0] == BACKDATED:
            self._past.spoil(head.stamp)
        elif entry.payload[0] == CLEARING:
            clear(self._rows, clearings_of(entry))
        elif entry.payload[0] == CLOSING:
            self.closed_us = head.stamp
        elif entry.payload[0] == LOCKS:
            self.lock_copy.add(body_of(entry), entry.term, self._driver.now_ms)
        mutations = changes.made(entry.index, entry.term) or changes_of(entry)
        if head.epoch < range_.since:
            mutations = within(mutations, partial(self._may_write, range_))
        merged = self._intents.others(mutations)
        if merged and len(merged) < len(mutations):
            self._intents.mark_commits(mutations, merged, self._driver.now_ms)
        wait = self._rows.apply_keeping_past(merged, head.stamp // MICROS)
        if wait is None and self._has_pieces:
            wait = write_pieces(self._rows, mutations, head.stamp // MICROS)
        if wait is not None:
            self.is_midway = self._has_pieces or len(split_at_range_tombstones(merged)) > 1
            self._ports.store.fetch(DATA, wait.key, self._driver.pause())
            return False
        self.is_midway = False
        has_resolved = len(merged) < len(mutations) and self._intents.follow(mutations)
        if head.epoch > self.epoch_applied or head.epoch < range_.since:
            # A range that is split off starts from the store.
            self.save_intents(range_)
        elif len(merged) < len(mutations) and self._intents.should_save:
            self.save_intents(range_)
        if has_resolved:
            self.read_gate.recheck()
        self.moments.note(self.applied_us, head.stamp, merged)
        self.applied_us = max(self.applied_us, head.stamp)
        before, self.epoch_applied = self.epoch_applied, max(self.epoch_applied, head.epoch)
        if range_.since and before < head.epoch:
            self._on_split()
            self.read_gate.keep(range_)
        return True

    def save_intents(self, range_: Range) -> None:
        """Have the rows in the store include the intents and records (``Intents.save``); only while it runs."""
        self._intents.save(self._ports.store, partial(self._may_write, range_))

    def _may_write(self, range_: Range, position: bytes) -> bool:
        """Whether this log may change a position. A split-off range that has started or left follows only its own."""
        return range_.has(position) or self._is_awaited(position)

    def absorb(self, range_: Range, state: State) -> bool:
        """Take over the history and the commit mark of an absorbed range; False if its rows aren't here."""
        store = self._ports.store
        merge = pending_merge(range_, state)
        if merge is None:
            return True
        sealed = sealed_state(store, merge, state)
        if sealed is None:
            return False
        self.moments.merge(merge_known_since(store, range_.id, merge.range, sealed.stamp))
        if (mark := mark_of(sealed, self._driver.now_ms)) is not None:
            self._intents.mark = joined(self._intents.mark, mark)
        return True
