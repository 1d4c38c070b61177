"""Finds out at a leader why a transaction has lost a lock.

The transaction learns of the loss only with its next step, perhaps minutes later, when its grant is long gone. So the
node remembers whose locks it has freed. For any other loss, it goes by the grant's name, which has the range and the
term in which the lock was given.
"""

from __future__ import annotations

from ourodb.base import limits
from ourodb.replication.kv.messages import steps
from ourodb.replication.kv.messages.steps import Reply, failure
from ourodb.replication.kv.replica.lock_room import node_of
from ourodb.replication.ranges.replica import transaction_events as causes
from ourodb.replication.ranges.replica.replica import RangeReplica
from ourodb.replication.ranges.replica.row_locks import FIRST_TERM, RowLocks, origin_of
from ourodb.replication.ranges.store import RangeStore


class LockLosses:
    """What one node's leaders know of lost locks."""

    def __init__(self, store: RangeStore) -> None:
        self._store = store
        self._expired: dict[bytes, None] = {}
        """The latest transactions whose locks were freed for lack of heartbeats."""

    def note_expiry(self, transaction: bytes, now_ms: int) -> None:
        if transaction in self._expired:
            return
        self._expired[transaction] = None
        if len(self._expired) > limits.LOCK_LOSSES_KEPT_MAX:
            del self._expired[next(iter(self._expired))]
        server = node_of(self._store.view, transaction)
        self._store.events.expiries.note(causes.NO_HEARTBEAT, now_ms, server_node=server)

    def explain(self, replica: RangeReplica, table: RowLocks, transaction: bytes, name: bytes) -> Reply:
        """Return a ``LOST`` reply that tells the user why the transaction has lost a lock.

        ``name`` is the id of the set of locks that had it. That id shows in which range and term the lock was given.
        """
        node, number = replica.me, replica.range.id
        given_in, term = origin_of(name)
        if transaction in self._expired:
            text = f"Node {node} got no heartbeat from this server for {limits.OPEN_LEASE_MS // 1000} s."
            return failure(steps.LOST, causes.NO_HEARTBEAT, text)
        if transaction in table.given_up:
            text = f"Another leader took this server for dead, and had range {number} abort the transaction."
            return failure(steps.LOST, causes.TAKEN_FOR_DEAD, text)
        if given_in != number and given_in not in self._store.view.ranges:
            text = (
                f"Range {given_in} has merged into range {number}, whose leader, node {node}, lacks the lock."
            )
            return failure(steps.LOST, causes.LOST_EARLIER, text)
        # A range soon returns to its preferred leader after an election, and does pass its locks on then. So an
        # inherited table doesn't show that it goes back to the term in which this lock was given.
        lockless_term = replica.machine.lock_copy.lockless_term
        if table.is_inherited and lockless_term > (term if given_in == number else FIRST_TERM):
            text = (
                f"Range {number} elected a leader in term {lockless_term}, "
                "and the leader before it did not pass its locks on."
            )
            return failure(steps.LOST, causes.LEADER_CHANGED, text)
        if table.is_inherited or (given_in, term) == (number, table.term):
            text = f"Node {node} leads range {number}, and doesn't know why the lock was freed. See the nodes' logs."
            return failure(steps.LOST, causes.LOST_EARLIER, text)
        text = f"Node {node} was elected to lead range {number}, and the leader before it did not pass its locks on."
        return failure(steps.LOST, causes.LEADER_CHANGED, text)
