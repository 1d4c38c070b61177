"""The leader's part of a replica: it proposes the waiting changes, and confirms its leadership for the waiting reads.

It batches the changes that arrive while its disk is busy into one entry, and gives each a timestamp later than all
before it (``storage.records.shift``). A change that depends on a read waits until no other change of its partitions is
in flight. A linearizable read waits until a majority has confirmed the leader, as in Raft's ReadIndex.
"""

from __future__ import annotations

from collections.abc import Callable

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.cluster.metadata.entries import EntryLog
from ourodb.cluster.raft.driver import Driver
from ourodb.cluster.raft.raft import Role
from ourodb.cluster.topology.ranges import Range
from ourodb.replication.ranges.replica.confirmations import Confirmations
from ourodb.replication.ranges.replica.context import ReplicaContext
from ourodb.replication.ranges.replica.entries import Head
from ourodb.replication.ranges.replica.locks import Locks
from ourodb.replication.ranges.replica.log_retention import LogRetention
from ourodb.replication.ranges.replica.queue import Change, Changes, entry_of
from ourodb.storage.write.past import Past


class Proposer:
    """One replica's queues, and the end of its log. A follower tracks that too, since it may lead next."""

    def __init__(
        self,
        context: ReplicaContext,
        driver: Driver,
        log: EntryLog,
        retention: LogRetention,
        locks: Locks,
        past: Past,
        arm: Callable[[], None],
    ) -> None:
        self._ports, self._epoch, self._full_disks = context.bulk.ports, context.epoch, context.full_disks
        self._driver, self._log, self._retention = driver, log, retention
        self._locks, self._past, self._arm = locks, past, arm
        self.changes = Changes(self._locks)
        self.reads = Confirmations()
        self.stamp = 0
        """The timestamp of the last change in the log."""
        self.scanned_us = 0
        """The end of the latest change scan here. The next scan begins there, so new changes get later timestamps."""
        self.epoch_noted = 0
        """The newest metadata epoch that an entry names. No later entry names an older one."""
        self.frozen_term = 0
        """The term in which this leader serves nothing, since the next one may start from a copy of its locks."""

    @property
    def leader(self) -> NodeId:
        """The leader that this replica knows of; 0: none."""
        raft = self._driver.raft
        return NodeId(0) if raft is None or not raft.leader else raft.leader

    @property
    def leads(self) -> bool:
        return self._driver.raft is not None and self._driver.raft.role is Role.LEADER

    def confirm(self, range_: Range, epoch_applied: int) -> None:
        raft = self._driver.raft
        # A node may restart with a view from before a seal that its log has.
        if raft is None or range_.sealed or epoch_applied > self._epoch():
            self.reads.wait_for(0, None, self.leader)
            return
        number, output = raft.confirm(self._driver.now_ms)
        self.reads.wait_for(raft.term, number, self.leader)
        self._driver.feed(output)

    def propose(self, range_: Range, applied: int) -> None:
        """Propose the waiting changes as one entry, unless the last one is still being written or applied."""
        raft = self._driver.raft
        if range_.sealed:
            self.refuse()
        if self.leads and range_.since > self.epoch_noted and not self.changes:
            # An empty entry marks the split or the seal: only those before it may touch the rows that leave.
            self.changes.add(Change((), lambda error: None))
        if (
            not self.changes
            or not self._driver.is_idle
            or (self.leads and self._retention.is_crowded(applied))
        ):
            return
        if raft is None or not self.leads:
            self.refuse()
            return
        if self._log.term_at(applied) != raft.term:
            # Entries of earlier terms may change the same partitions, or have intents on them. ``recheck`` arms the
            # replica again until they are applied.
            return
        if self.frozen_term == raft.term:
            # Even a change without an entry may void a grant, which the next leader would revive.
            return
        if self.epoch_noted > self._epoch():
            # The previous leader knew a newer metadata epoch, which may have split the range.
            self._ports.scheduler.after(limits.METADATA_TICK_MS, self._arm)
            return
        self._locks.follow(raft.term)
        chosen = self.changes.choose()
        if chosen:
            chosen = self._full_disks.admit(chosen, raft.voters)
            if not chosen:
                self._arm()
        self._locks.await_freed(self._ports.scheduler, self._arm)
        if chosen:
            now_us = self._past.timeline.timestamp_at(self._ports.clock.wall_us())
            stamp = max(now_us, self.stamp + 1, self._past.schema_us + 1, self.scanned_us + 1)
            payload, stamp, made = entry_of(chosen, Head(raft.least_match, stamp, self._epoch()))
            index, output = raft.propose(self._driver.now_ms, payload)
            if index is None:
                # Too much is uncommitted, or the leadership is being transferred. The next event retries.
                self.changes.put_back(chosen)
                return
            self.stamp = stamp
            self.changes.propose(index, raft.term, chosen, made, self.leader)
            self._driver.feed(output)

    def refuse(self, concerns: Callable[[Change], bool] = lambda change: True) -> None:
        """Fail all waiting reads, and the matching changes that aren't proposed yet, with ``NotLeading``."""
        self.changes.refuse(self.leader, concerns)
        self.reads.refuse(self.leader)

    def recheck(self, term: int) -> None:
        """Fail the requests of a leadership that has ended, or else arm the next proposal."""
        if (self.reads.asked or self.changes) and not self.leads:
            self.refuse()
        elif self.reads.asked and self.reads.asked[0][0] != term:
            self.reads.refuse_oldest(self.leader)
        elif self.changes and self._driver.is_idle:
            self._arm()
