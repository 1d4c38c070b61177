"""Prepares a node's replicas of a sealed range and of its left neighbour for their merge, and bounds the seal's time.

The node is *prepared* once all of this holds:

- Both replicas have applied an entry with the seal's epoch. The sealed range's log has no changes after it.
- The left log has reached the last timestamp of the sealed one. So its later changes are newer than all rows of both,
  and than all moments as of which they were read.
- No range that was split off still waits for the rows of one of the two.
- Both logs are compacted up to there, and that is on disk. So the store has the sealed rows, intents and records.
  And a restart applies no entry from before an earlier split to them, which could bring deleted rows back.
- If it leads the sealed range and transactions hold row locks there, it leads the left one too, which takes them over.
  Otherwise it cancels the merge. ``placement.range_merge`` has the whole protocol.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial

from ourodb.base import limits
from ourodb.base.ports import Ports
from ourodb.cluster.metadata.commands import CancelMerge
from ourodb.cluster.metadata.merges import left_of
from ourodb.cluster.metadata.view import ClusterView
from ourodb.replication.ranges.replica.handover import drain, hand_over
from ourodb.replication.ranges.replica.replica import RangeReplica


@dataclass(slots=True)
class _Seal:
    """This node's part in one merge.

    Attributes:
        left, right: the ids of the ranges.
        epoch: ``Range.sealed``.
        indexes: the indexes up to which the two logs are to be compacted; empty while a replica is behind.
        is_waiting: it waits for an entry of the left log, or for the disk.
    """

    left: int
    right: int
    epoch: int
    indexes: tuple[int, ...] = ()
    is_waiting: bool = False
    is_prepared: bool = False
    is_overdue: bool = False


class Seals:
    """The sealed replicas of one node; true while there are any."""

    def __init__(
        self,
        replicas: Mapping[int, RangeReplica],
        ports: Ports,
        submit: Callable[[CancelMerge, Callable[[object], None]], None],
    ) -> None:
        self._replicas = replicas
        self._ports = ports
        self._submit = submit
        self._seals: dict[int, _Seal] = {}

    def __bool__(self) -> bool:
        return bool(self._seals)

    def view_changed(self, view: ClusterView) -> None:
        """Begin to prepare for new seals; the replicas follow this view already."""
        before, self._seals = self._seals, {}
        for right in [replica.range for replica in self._replicas.values() if replica.range.sealed]:
            seal = before.get(right.id)
            if seal is None or seal.epoch != right.sealed:
                left = left_of(view, right)
                assert left is not None
                seal = _Seal(left.id, right.id, right.sealed)
                self._ports.scheduler.soon(partial(self._poll, seal))
                self._ports.scheduler.after(limits.MERGE_SEALED_MS_MAX, partial(self._cancel, seal))
            self._seals[right.id] = seal
        for seal in before.values():
            if self._seals.get(seal.right) is not seal and (replica := self._replicas.get(seal.left)):
                replica.is_absorbing, replica.merging_locks = False, None
        for seal in self._seals.values():
            if replica := self._replicas.get(seal.left):
                replica.is_absorbing = True

    def gather_locks(self, left_id: int, right_id: int, then: Callable[[], None]) -> None:
        """Before a seal, bring the right range's row locks to the left range's leader, if this node has them."""
        left, right = self._replicas.get(left_id), self._replicas[right_id]
        if not right.carries_locks:
            drain(right, then)
        elif left is None or left.leads or not left.leader or {*left.range.nodes} != {*right.range.nodes}:
            then()
        elif right.has_lock_holders or (right.row_locks is not None and right.row_locks.counters):
            hand_over(right, left.leader)
            self._await_leader(right, then, limits.LOCK_TRANSFER_TIMEOUT_MS)
        else:
            drain(right, then)

    def _await_leader(self, right: RangeReplica, then: Callable[[], None], left_ms: int) -> None:
        if right.is_transferring or (not right.leader and left_ms > 0):
            left_ms -= 0 if right.is_transferring else limits.MERGE_POLL_MS
            self._ports.scheduler.after(
                limits.MERGE_POLL_MS, partial(self._await_leader, right, then, left_ms)
            )
        else:
            then()

    def prepared(self, number: int) -> int:
        """The epoch of a range's seal, if this node is prepared for its merge; else 0."""
        seal = self._seals.get(number)
        return seal.epoch if seal is not None and seal.is_prepared and self._running(seal) else 0

    @property
    def overdue(self) -> list[int]:
        """The sealed ranges whose merges this node tries to cancel."""
        return [number for number, seal in self._seals.items() if seal.is_overdue]

    def stop(self) -> None:
        """End the polls."""
        self._seals.clear()

    def _cancel(self, seal: _Seal) -> None:
        """Try to cancel an overdue merge, since the node that began it may be dead."""

        def again(outcome: object) -> None:
            self._ports.scheduler.after(limits.REFILL_RETRY_MS, partial(self._cancel, seal))

        if self._seals.get(seal.right) is seal:
            seal.is_overdue = True
            self._submit(CancelMerge(seal.right, seal.epoch), again)

    def _running(self, seal: _Seal) -> tuple[RangeReplica, RangeReplica] | None:
        """The two replicas, if the rows of each are exactly those of an entry after the seal."""
        left, right = self._replicas.get(seal.left), self._replicas.get(seal.right)
        if (
            left is None
            or right is None
            or min(left.machine.epoch_applied, right.machine.epoch_applied) < seal.epoch
        ):
            return None
        return (left, right) if left.moment_us and right.moment_us else None

    def _poll(self, seal: _Seal) -> None:
        if self._seals.get(seal.right) is not seal or seal.is_prepared:
            return
        self._ports.scheduler.after(limits.MERGE_POLL_MS, partial(self._poll, seal))
        both = self._running(seal)
        if both is None or seal.is_waiting or not self._has_reached(seal, *both) or self._is_awaited(seal):
            return
        if not self._keeps_locks(*both):
            seal.is_waiting = True
            self._cancel(seal)
            return
        seal.indexes = seal.indexes or tuple(replica.applied for replica in both)
        if all(replica.compact(index) for replica, index in zip(both, seal.indexes, strict=True)):
            seal.is_waiting = True
            self._ports.store.sync(partial(self._on_synced, seal))

    def _keeps_locks(self, left: RangeReplica, right: RangeReplica) -> bool:
        """Note the row locks that the left leader will take over; return False if the merge would lose some.

        No merge ends before this node is prepared. So if the left term lasts, no other leader has served these rows.
        """
        if not right.carries_locks or right.row_locks is None:
            return True
        if left.is_current:
            left.merging_locks = left.begin_row_locks(), right.row_locks
        return left.is_current or not right.has_lock_holders

    def _has_reached(self, seal: _Seal, left: RangeReplica, right: RangeReplica) -> bool:
        """Whether the left log has reached the sealed one's time. If not, its leader advances it."""

        def on_advanced(error: Exception | None) -> None:
            seal.is_waiting = False

        if left.applied_us < right.applied_us and left.leads:
            seal.is_waiting = True
            left.advance(right.applied_us, on_advanced)
        return left.applied_us >= right.applied_us

    def _is_awaited(self, seal: _Seal) -> bool:
        parts = [each for each in self._replicas.values() if each.range.parent in (seal.left, seal.right)]
        return any(each.is_whole and not each.can_give for each in parts)

    def _on_synced(self, seal: _Seal, error: Exception | None) -> None:
        seal.is_waiting = False
        seal.is_prepared = error is None and self._running(seal) is not None
