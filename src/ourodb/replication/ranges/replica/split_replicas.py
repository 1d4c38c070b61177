"""Starts the replica of a range that was split off, from its parent's rows on this node.

Every node splits by itself: the new replica starts once the parent's replica here has applied all entries before the
split. From then on the new range has its own log, and the parent must not apply its old entries to those rows again, as
it would after a restart: a row deleted since would come back once its tombstone is purged.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

import structlog

from ourodb.base.ports import NodeId
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cluster.raft.messages import TimeoutNow
from ourodb.errors import OuroError
from ourodb.replication.ranges.replica.replica import RangeReplica
from ourodb.storage.write.past import known_since

log = structlog.get_logger()


def start_from_parent(replica: RangeReplica, rest: RangeReplica | None) -> None:
    """Start a range that was split off, from the rows that its parent's replica has applied on this node.

    Args:
        rest: the parent's replica; None: this node no longer has one.
    """
    if rest is None or rest.epoch_fetched >= replica.range.born:
        replica.lifecycle.fetch_rows(0, NodeId(0))
        return
    known_since(replica.ports.store, replica.range.id, rest.machine.moments.since_us)
    replica.intents.mark = rest.intents.mark
    replica.closed_us = rest.closed_us
    replica.lifecycle.join_group(rest.proposer.stamp)
    if rest.leads and replica.driver.raft is not None:
        if (row_locks := rest.row_locks) is not None:
            replica.locks.rows = row_locks.split_off(replica.range.id, replica.range.start, replica.intents)
        replica.driver.feed(replica.driver.raft.step(replica.driver.now_ms, replica.me, TimeoutNow(1)))


class SplitReplicas:
    """The unborn replicas of one node."""

    def __init__(self, replicas: Mapping[int, RangeReplica], born: Callable[[], None]) -> None:
        """
        Args:
            replicas: the replicas here, by range id.
            born: called when a replica has started.
        """
        self._replicas = replicas
        self._born = born
        self._parts: dict[int, list[tuple[bytes, int]]] = {}
        """Start position and id of the ranges that were split off from each range."""

    def view_changed(self, view: ClusterView) -> None:
        """Take the ranges' parents from a new view."""
        self._parts.clear()
        for each in view.ranges.values():
            if each.parent:
                self._parts.setdefault(each.parent, []).append((each.start, each.id))

    def start_ready(self) -> None:
        """Start the unborn replicas whose parents are ready."""
        numbers = sorted(number for parts in self._parts.values() for _, number in parts)
        for replica in [one for one in map(self._replicas.get, numbers) if one is not None and one.is_unborn]:
            rest = self._replicas.get(replica.range.parent)
            if rest is None or (rest.can_give and rest.machine.epoch_applied >= replica.range.born):
                try:
                    start_from_parent(replica, rest)
                except OuroError as error:
                    # Its rows stay as they are, and the next call tries again.
                    log.warning(
                        "the replica of a new range can't start yet",
                        range=replica.range.id,
                        reason=str(error),
                    )
                    continue
                self._born()

    def awaits(self, number: int, position: bytes) -> bool:
        """Whether a position is in a range that was split off from this one and hasn't started here yet."""
        # A parent keeps its start, so a range that was split off later starts earlier.
        _, part = max((each for each in self._parts.get(number, ()) if each[0] <= position), default=(b"", 0))
        replica = self._replicas.get(part)
        if replica is None or not replica.lifecycle.awaits_rest:
            return False
        # That range may have been split in turn.
        return replica.range.has(position) or self.awaits(part, position)
