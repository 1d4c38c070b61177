"""Keeps a range's log going on full disks, so that it serves reads, schema changes and deletions.

A replica writes its log and applies committed entries from the reserve (``storage.engine.reserve``). So new rows have
to be stopped before they enter a log:

- The leader refuses a change unless it and a majority have the space for it. It hands the range over if a majority of
  others has more space.
- A follower takes all entries while its space is ``LOW``, since deletions may come behind them. With less it stops at
  the first new rows, and lags. But it goes on if the range needs it for a majority: the leader then refuses new rows,
  and an entry that can't commit would hold up all later ones.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from itertools import takewhile

import msgspec

from ourodb.base.ports import DiskRoom, NodeId, Store
from ourodb.cluster.raft.leadership import majority
from ourodb.cluster.raft.messages import Append, Entry, EntryKind
from ourodb.errors import StoreReadOnly
from ourodb.replication.peers import Peers
from ourodb.replication.ranges.replica.entries import changes_of
from ourodb.replication.ranges.replica.locks import Purpose
from ourodb.replication.ranges.replica.queue import Change
from ourodb.storage.engine.reserve import space_needed


class FullDisks:
    """Decides what one node's replicas accept while disks are full."""

    def __init__(self, store: Store, peers: Peers) -> None:
        self._store = store
        self._peers = peers

    @property
    def is_full_here(self) -> bool:
        """Whether this node refuses new rows, and so shouldn't ask to lead."""
        return self._store.read_only is not None

    def nodes(self) -> list[NodeId]:
        """Return the live nodes that need room, and can still delete."""
        live = [self._peers.me, *filter(self._peers.up.get, self._peers.full_disks)]
        return [node for node in live if DiskRoom.NONE < self._space(node) < DiskRoom.AMPLE]

    def admit(self, changes: list[Change], voters: Sequence[NodeId]) -> list[Change]:
        """Return the changes that a leader may propose, and fail the others."""
        if self._store.read_only is None and not self._peers.full_disks:
            return changes
        own, most = self._store.space, self._space_of_majority(voters, voters)
        admitted = []
        for change in changes:
            # A transaction that is decided has to end, or its intents would hold up reads.
            is_decided = change.holder is not None and change.holder.purpose is Purpose.SETTLE
            needed = DiskRoom.NONE if is_decided else change.space or space_needed(change.mutations)
            if needed > own:
                change.tell(StoreReadOnly(f"node {self._peers.me} is read-only: {self._store.read_only}"))
            elif most is not None and needed > most:
                full = ", ".join(f"node {node}" for node in voters if node in self._peers.full_disks)
                change.tell(StoreReadOnly(f"too many replicas are read-only; make room on {full}"))
            else:
                admitted.append(change)
        return admitted

    def trim(self, append: Append, voters: Sequence[NodeId], last_index: int) -> Append:
        """Return a leader's message without the entries for which this follower has no space."""
        own = self._store.space
        if own >= DiskRoom.LOW:
            return append
        if self._space_of_majority(self._others(voters), voters) is not DiskRoom.AMPLE:
            return append

        def fits(entry: Entry) -> bool:
            is_new = entry.index > last_index and entry.kind is EntryKind.COMMAND
            return not is_new or space_needed(changes_of(entry)) <= own

        return msgspec.structs.replace(append, entries=tuple(takewhile(fits, append.entries)))

    def successor(self, voters: Sequence[NodeId], lag: Callable[[NodeId], int | None]) -> NodeId | None:
        """Return the follower to which a leader with a full disk hands over; None if that wouldn't help."""
        others = self._others(voters)
        most = self._space_of_majority(others, voters)
        if most is None or most <= self._store.space:
            return None
        roomy = [node for node in others if self._peers.up.get(node) and self._space(node) >= most]
        return min(roomy, key=lambda node: lag(node) or 0)

    def _others(self, voters: Sequence[NodeId]) -> list[NodeId]:
        return [node for node in voters if node != self._peers.me]

    def _space(self, node: NodeId) -> DiskRoom:
        return (
            self._store.space if node == self._peers.me else self._peers.full_disks.get(node, DiskRoom.AMPLE)
        )

    def _space_of_majority(self, among: Iterable[NodeId], voters: Sequence[NodeId]) -> DiskRoom | None:
        """The most space that a majority of the voters has among these nodes; None if too few are up."""
        spaces = sorted([self._space(node) for node in among if self._peers.up.get(node)], reverse=True)
        count = majority(tuple(voters))
        return spaces[count - 1] if len(spaces) >= count else None
