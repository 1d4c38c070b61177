"""Narrows a replica when its range splits, and widens it when the range absorbs its neighbour."""

from __future__ import annotations

from functools import partial

from ourodb.base.ports import NodeId
from ourodb.cluster.topology.ranges import Range
from ourodb.replication.ranges.replica.replica import RangeReplica


def follow_bounds(replica: RangeReplica, before: Range) -> None:
    """Carry out the split or merge by which the replica's range differs from ``before``, if any."""
    range_ = replica.range
    if range_.merged != before.merged and before.end is not None and replica.can_give:
        replica.lifecycle.begin_with(partial(_widen, replica, before.end))
    if range_.since != before.since:
        # The coordinators retry these at the half that has the partitions now.
        replica.proposer.refuse(
            lambda change: change.is_of_range or not all(map(range_.has, change.positions))
        )
        replica.arm(replica)


def _widen(replica: RangeReplica, border: bytes) -> None:
    """Take over the rows from a position on, since the range has absorbed its neighbour."""
    if not replica.absorb_neighbour():
        replica.lifecycle.fetch_anew(NodeId(0))
        return
    # Such locks are from before a split, and the other range has ignored them.
    replica.locks.drop_from(border)
    if replica.merging_locks is not None and replica.merging_locks[0] is replica.row_locks:
        replica.merging_locks[0].absorb(replica.merging_locks[1], border)
    if replica.range.has(border):
        replica.intents.adopt(replica.ports.store, border, replica.range.end)
