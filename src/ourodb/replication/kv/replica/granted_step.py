"""A step together with its *grant*, which is its transaction's set of locks in one range.

Requests get lost, doubled and delayed, and leaders change. So before a leader takes a lock or builds an entry for a
step, it asks two questions: is this still the transaction's latest request, and have the locks that it names lasted?
"""

from __future__ import annotations

from typing import Final

from ourodb.base.ports import Store
from ourodb.cql.schema.names import POSTGRES_TABLE
from ourodb.errors import OuroError
from ourodb.replication.kv.messages import step_requests, steps
from ourodb.replication.kv.replica.leader_step import LeaderStep, intents_of
from ourodb.replication.ranges.replica.flushed_intents import FlushedIntents, IntentReader, flush_number_of
from ourodb.replication.ranges.replica.row_locks import RowLocks
from ourodb.storage.records.keys import ROW_BYTE

_FOR_ONE_LEADER: Final = (steps.LOCK, steps.INTEND, steps.LOAD)
"""The steps whose requests name the only leader that may carry them out."""


class GrantedStep:
    """One step with its transaction's locks and its range's intents, as locking, waiting and writing all need them.

    Attributes:
        table: the range's lock table, which has the ``grant``.
        intents: the range's logged and flushed intents.
        incarnation: the number that precedes all stored keys of the keyspace's only table.
        lost_name: after ``has_lost`` has found a lock missing, the grant's name that the request gave for it.
    """

    def __init__(self, step: LeaderStep, table: RowLocks, store: Store) -> None:
        self.step = step
        self.table = table
        self.store = store
        self.grant = table.grant_of(step.transaction)
        self.intents = intents_of(step.replica)
        keyspace = step.store.view.schema.keyspaces[step.replica.range.keyspace]
        self.incarnation: int = keyspace.tables[POSTGRES_TABLE].incarnation
        self.lost_name = b""

    def is_still_valid(self) -> bool:
        return self.step.is_still_valid() and not self.grant.is_void

    def is_late(self) -> bool:
        """Whether this leader has already seen a later request of the same transaction.

        That request may have been an unlock, so this delayed step must not take its locks after all.
        """
        return self.step.request.request_number < self.grant.request_number

    def names_other_leader(self) -> bool:
        """Whether a request was addressed to the leader of another term, or to the range with other bounds.

        Such a request may be a delayed copy that the transaction has since cancelled. Only the addressed leader has
        seen the later requests, so ``is_late`` can't tell here, and the step must be refused.

        A load names its leader too. Its grant may have passed to a leader that doesn't know up to when change scans
        have read, and that could give the rows a time which no later scan covers.
        """
        request, replica = self.step.request, self.step.replica
        names_one = self.step.kind in _FOR_ONE_LEADER
        return names_one and (request.term != replica.term or request.since != replica.range.since)

    def has_lost(self) -> bool:
        """Whether the transaction has lost a lock that its request claims to hold. If so, this sets ``lost_name``.

        For each key, the request has the name of the grant (the set of locks) under which the key was locked. No name
        is used twice, so a lock under the same name has been held without a gap. A lock that has become an intent is in
        the log, and has lasted although the lock table lacks it.
        """
        step, grant = self.step, self.grant
        own = self.own_reader() if step.kind == steps.FLUSH else None
        for at, name in enumerate(step.request.grants):
            if not name:
                continue
            position = step.positions[at]
            is_held = position in grant.modes and (name == grant.name or grant.had_name(name, position))
            if not is_held and not self.has_intent(position) and not self._has_flushed(own, position):
                self.lost_name = name
                return True
        return False

    def has_intent(self, position: bytes) -> bool:
        """Whether the step's transaction has a logged intent at a position."""
        return self.intents.find(position, self.step.transaction) is not None

    def own_flushed(self) -> FlushedIntents | None:
        for flushed in self.intents.flushed.values():
            if flushed.transaction == self.step.transaction:
                return flushed
        return None

    def own_reader(self) -> IntentReader | None:
        """Return a reader of the transaction's flushed intents; None if it has none here."""
        own = self.own_flushed() if self.intents.flushed else None
        return None if own is None else IntentReader(self.store, own)

    def _has_flushed(self, own: IntentReader | None, position: bytes) -> bool:
        """Whether the step is a repeated ``FLUSH`` whose first copy has already moved this key's lock to the disk.

        The lock is then missing from memory, but not lost. The intent of an earlier flush doesn't count: the
        transaction may have upgraded the lock in memory since, and lost that upgrade.
        """
        try:
            intents = [] if own is None else own.intents_at(position)
        except OuroError:
            return False
        number = step_requests.number_of_flush(self.step.request)
        return any(flush_number_of(intent) >= number for intent in intents)

    def release(self, undo_from: int) -> None:
        """Release the locks on the step's keys that the transaction's requests from number ``undo_from`` on took.

        0 releases them all. Unlogged intents end with their locks, so the reads that wait for such intents try again.
        """
        self.table.release_all(self.grant, self.step.positions, undo_from)
        if self.grant.intended:
            self.table.wake_readers()

    def stored_keys(self, positions: list[bytes]) -> list[bytes]:
        """Return the store's key for the row at each position."""
        prefix = self.incarnation.to_bytes(4, "big")
        return [prefix + position + ROW_BYTE for position in positions]
