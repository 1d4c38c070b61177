"""Keeps the row locks of one node's leaders within their share of its memory, by having them flushed to disk.

Many transactions can fill that room although none is large enough to flush by itself, and a leadership brings its locks
unasked. A request that waited for others to make room could close a cycle which no deadlock detector sees. So no
request waits for that, and the node takes these measures as its room fills:

1. From three quarters on, it asks the gateways to flush the largest holders, which may be idle or wait for a row.
2. From seven eighths on, a transaction with locks to flush gets no more until it has flushed them.
3. Once the room is full, it refuses batches. The backend then locks row by row, so rule 2 soon applies to it.

Any other lock is granted. Beyond its room, the node thus grants each connection ``FLUSHED_LOCKS_MIN`` locks, and those
of its last two requests. See "A full lock table" in docs/internals/large-transactions.md.
"""

from __future__ import annotations

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cluster.topology.placement import NOBODY
from ourodb.replication.kv.messages import steps
from ourodb.replication.kv.messages.protocol import FIRST_FREE, NO_WAIT
from ourodb.replication.kv.messages.step_requests import free_count_of
from ourodb.replication.ranges.replica.row_locks import RowLocks
from ourodb.replication.ranges.store import RangeStore
from ourodb.replication.ranges.transactions.notices import FlushRequest, Notices
from ourodb.replication.ranges.write_messages import RowRequest


def node_of(view: ClusterView, transaction: bytes) -> NodeId:
    """Return the node that coordinates a transaction, or ``NOBODY`` if its server's seat (registration) has ended."""
    seat = view.seats.get(steps.seat_of(transaction))
    return NOBODY if seat is None else seat.node


def largest_holders(counts: dict[bytes, int]) -> list[bytes]:
    """Choose the transactions that are to move their locks to disk, given how many locks each has in memory.

    A transaction with fewer than ``FLUSHED_LOCKS_MIN`` isn't worth a flush. Of the others, each with at least half
    their average is chosen. So the chosen transactions together hold at least half of the locks that are worth a flush.
    """
    worthwhile = {each: count for each, count in counts.items() if count >= limits.FLUSHED_LOCKS_MIN}
    total = sum(worthwhile.values())
    return [each for each, count in worthwhile.items() if 2 * count * len(worthwhile) >= total]


class LockRoom:
    """The memory budget for the row locks of one node.

    Attributes:
        size: the size of all lock tables at the last tick, plus what requests have added since.
        flushes: how often this node's gateways have flushed a transaction to make room, on any node.
    """

    def __init__(self, store: RangeStore, notices: Notices, keys_max: int) -> None:
        self.size = self.flushes = 0
        self._store = store
        self._notices = notices
        self._keys_max = keys_max
        self._next_request_ms = 0

    @property
    def keys_max(self) -> int:
        """How many keys one transaction may keep locked in this node's memory."""
        return self._keys_max or limits.OPEN_KEYS_MAX

    @property
    def size_max(self) -> int:
        return limits.ROW_LOCKS_BYTES_MAX * self.keys_max // limits.OPEN_KEYS_MAX

    def is_short(self, size: int) -> bool:
        """Whether locks of this many bytes fill three quarters of the budget, so that some should move to disk."""
        return 4 * size >= 3 * self.size_max

    def refuses(self, lock: RowRequest) -> bool:
        """Whether to refuse a ``LOCK`` with ``CROWDED``, since the node's memory for locks is nearly full.

        From seven eighths of the budget on, a transaction that could move its locks to disk (``CAN_FLUSH``) must do
        that first. Once the budget is used up, batches are refused too, and the backend then locks row by row.
        """
        size, most = self.size, self.size_max
        if size < most - most // 8:
            return False
        flags: int = lock.flags
        locks_one = len(lock.keys) == 1 or (bool(flags & FIRST_FREE) and free_count_of(lock) == 1)
        is_batch = bool(flags & NO_WAIT) and not locks_one
        return bool(flags & steps.CAN_FLUSH) or (is_batch and size >= most)

    def check(self, tables: list[RowLocks], now_ms: int) -> None:
        """Measure the node's lock tables. If memory is short, ask the largest holders to move their locks to disk."""
        self.size = sum([table.size for table in tables])
        if now_ms >= self._next_request_ms and self.is_short(self.size):
            self._next_request_ms = now_ms + limits.FLUSH_REQUEST_MS
            self._request_flushes(tables)

    def _request_flushes(self, tables: list[RowLocks]) -> None:
        counts: dict[bytes, int] = {}
        for table in tables:
            for transaction, grant in table.grants.items():
                if not grant.is_void:
                    counts[transaction] = counts.get(transaction, 0) + len(grant.modes)
        for transaction in largest_holders(counts):
            self._notices.send(node_of(self._store.view, transaction), FlushRequest(transaction))
