"""Carries out a step under its transaction's grant (its set of locks in this range), at the leader.

Each such step goes the same way. The leader checks the request against the grant (``granted_step``), and takes the
locks that the step needs (``lock_taker``), perhaps after waits (``lock_wait``). It then answers, or first writes a log
entry (``entry_writer``). This module says which of these each kind of step needs.
"""

from __future__ import annotations

from typing import Final

from ourodb.base.ports import Scheduler
from ourodb.errors import OuroError
from ourodb.replication.kv.messages import step_requests, steps
from ourodb.replication.kv.messages.steps import Reply
from ourodb.replication.kv.replica import step_entries
from ourodb.replication.kv.replica.entry_writer import EntryWriter
from ourodb.replication.kv.replica.granted_step import GrantedStep
from ourodb.replication.kv.replica.intent_resolver import IntentResolver
from ourodb.replication.kv.replica.lock_losses import LockLosses
from ourodb.replication.kv.replica.lock_taker import LockTaker
from ourodb.replication.kv.replica.lock_wait import LockWait
from ourodb.replication.kv.replica.resolution import resolve
from ourodb.replication.kv.replica.timestamp_oracle import OracleHost
from ourodb.replication.ranges.replica.row_locks import RowGrant

_NAMING_GRANTS: Final = (steps.LOCK, steps.HOLD, steps.INTEND)
"""The steps whose locks stay in memory. Their reply has the grant's name, by which later steps refer to the locks."""
_LOCKING_WRITES: Final = (steps.HOLD, steps.INTEND, steps.PREPARE, steps.FLUSH)
"""The steps that lock the written keys which the transaction doesn't hold yet."""


class LockingStep:
    """One step under a grant, from its arrival to its reply or its entry."""

    def __init__(self, granted: GrantedStep, oracle_host: OracleHost) -> None:
        self._granted = granted
        self._step = granted.step
        self._oracle_host = oracle_host
        self._taker = LockTaker(granted)

    def begin(
        self,
        resolver: IntentResolver,
        scheduler: Scheduler,
        waiting: dict[RowGrant, LockWait],
        losses: LockLosses,
    ) -> None:
        """Start the step, unless it is outdated, or its transaction has lost a lock or has a log entry in flight.

        Args:
            waiting: the steps of this node that wait for a lock or for the disk.
        """
        granted, step, grant = self._granted, self._step, self._granted.grant
        if grant.is_writing or grant.is_void or granted.is_late() or granted.names_other_leader():
            step.refuse()
            return
        grant.request_number = step.request.request_number
        wait = LockWait(granted, resolver, scheduler, waiting, self._advance)
        wait.displace_earlier()
        if granted.has_lost():
            wait.end(losses.explain(step.replica, granted.table, step.transaction, granted.lost_name))
            return
        if step.kind == steps.FLUSH:
            resolver.catch_up(step.replica, max(len(step.blocks), 1))
        self._advance(wait)

    def _advance(self, wait: LockWait) -> None:
        """Take the remaining locks, and then carry the step out.

        If a key makes the step wait, this returns, and ``wait`` calls it again when the wait is over.
        """
        if not self._granted.is_still_valid() or self._is_shut_out():
            wait.stop()
            self._step.refuse()
            return
        try:
            has_all_locks = self._take_locks(wait)
        except OuroError as error:
            wait.end(Reply(steps.BROKEN, str(error).encode()))
            return
        if has_all_locks:
            wait.stop()
            self._carry_out()

    def _is_shut_out(self) -> bool:
        """Whether the step must be refused because its range admits no new lock holders at present.

        A range *drains* by waiting for the present holders to end, which would never happen if new ones kept coming. A
        transaction counts as new if it has no lock here, or if no reply has told its gateway of a lock yet.
        """
        grant = self._granted.grant
        return (
            self._step.kind in _NAMING_GRANTS
            and (not grant.modes or grant.named_ms < 0)
            and self._granted.table.closed_until_ms > self._step.replica.locks.now_ms()
        )

    def _take_locks(self, wait: LockWait) -> bool:
        if self._step.kind == steps.LOCK:
            return self._taker.lock_and_read(wait)
        if self._step.blocks:
            return self._taker.lock_for_block(wait)
        return self._step.kind not in _LOCKING_WRITES or self._taker.lock_for_writes(wait)

    def _carry_out(self) -> None:
        granted, step, kind = self._granted, self._step, self._step.kind
        if kind in (steps.LOCK, steps.HOLD):
            self._name_grant()
        elif kind == steps.INTEND:
            granted.table.intend(granted.grant, step.positions, step.request.at_us)
            self._name_grant()
        elif kind == steps.COMMIT:
            EntryWriter(granted).commit(self._oracle_host)
        elif kind == steps.PREPARE:
            EntryWriter(granted).write(step_entries.prepare_entry)
        elif kind == steps.UNLOCK:
            granted.release(step_requests.undo_from_of(step.request))
            step.succeed()
        elif kind == steps.RELEASE:
            self._release_locks_and_intents()
        elif kind == steps.CONFIRM:
            step.confirm(step.succeed)
        elif kind == steps.ASK:
            step.confirm(self._reply_with_outcome)
        elif kind == steps.LOAD:
            EntryWriter(granted).write(step_entries.load_entry)
        elif kind == steps.FLUSH:
            EntryWriter(granted).write(step_entries.flush_entry)
        else:
            assert kind == steps.ROLL_BACK, kind
            EntryWriter(granted).roll_back()

    def _name_grant(self) -> None:
        grant = self._granted.grant
        if grant.named_ms < 0:
            grant.named_ms = self._step.replica.locks.now_ms()
        if self._taker.needs_confirmation() or self._lacks_era():
            self._step.confirm(self._on_leadership_confirmed)
        else:
            self._reply_with_grant()

    def _lacks_era(self) -> bool:
        """Whether a majority must confirm this leader before it answers, since it hasn't done so in the request's era.

        An era is the period for which one such confirmation holds. The timestamp oracle begins a new era before a
        gateway relies on a new leader. So a leader that meets another era than the one of its last confirmation may
        have been deposed. A request with the era 0 asks for no check.
        """
        era: int = self._step.request.era
        return era not in (0, self._granted.table.era)

    def _on_leadership_confirmed(self) -> None:
        self._granted.table.era = self._step.request.era
        self._reply_with_grant()

    def _reply_with_grant(self) -> None:
        self._step.succeed(self._granted.grant.name, self._taker.records, self._taker.holders)

    def _release_locks_and_intents(self) -> None:
        self._granted.release(0)
        if self._step.transaction in self._granted.intents.transactions:
            resolve(self._step)
        else:
            self._step.succeed()

    def _reply_with_outcome(self) -> None:
        record = self._granted.intents.records.get(self._step.transaction)
        self._step.reply(Reply(steps.DONE, b"", 0 if record is None else record.at_us))
