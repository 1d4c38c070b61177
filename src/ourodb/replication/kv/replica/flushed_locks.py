"""Checks a locking step against the locks that large transactions have flushed from memory to the disk.

Such locks stay on the disk after their transaction has ended. So a step that meets one *pushes* the holder: it asks for
the holder's status, and has the intents removed or resolved if the holder has ended. A push never aborts a holder.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from ourodb.base import limits
from ourodb.base.ports import Store
from ourodb.errors import OuroError
from ourodb.replication.kv.messages.protocol import NO_KEY_UPDATE, UPDATE
from ourodb.replication.kv.messages.steps import TransactionStatus
from ourodb.replication.kv.replica.intent_resolver import IntentResolver
from ourodb.replication.kv.replica.leader_step import LeaderStep, intents_of
from ourodb.replication.ranges.replica.flushed_intents import (
    FlushedIntents,
    IntentReader,
    locks_of,
    may_have_any,
)
from ourodb.replication.ranges.replica.row_locks import Blocker


def mode_of_write(held: int) -> int:
    """Return the mode in which a write locks its key, if the transaction holds the key in this mode; -1: not at all."""
    return UPDATE if held < 0 else max(held, NO_KEY_UPDATE)


class FlushedLocks:
    """Finds the flushed intents that one step has to wait for, and pushes their transactions."""

    def __init__(self, step: LeaderStep, store: Store, resolver: IntentResolver) -> None:
        self._step = step
        self._store = store
        self._resolver = resolver
        self._flushed = intents_of(step.replica).flushed
        self._open: list[FlushedIntents] = []
        """The transactions that this step's pushes have found open. Their values don't block a compatible lock."""
        self._blocking: FlushedIntents | None = None
        self._is_pushing = False
        self._within: list[IntentReader] = []
        """The other transactions that may have flushed intents in the step's span, as of the log entry ``_applied``."""
        self._applied = -1

    def blocker(self, position: bytes, conflicts: int) -> Blocker | None:
        """Return the flushed (on-disk) intent of another transaction that keeps the step from locking a position.

        The result is the holder's transaction and xid for a conflicting lock, or None if nothing is in the way. It is
        ``(b"", 0)`` if the step only has to wait for the row's newest value, or if the intent can't be read.
        """
        for reader in self._candidates():
            if reader.flushed.name in self._flushed:
                blocker = self._blocker_in(reader, position, conflicts)
                if blocker is not None:
                    self._blocking = reader.flushed
                    return blocker
        return None

    def are_elsewhere(self) -> bool:
        """Whether no other transaction has a flushed intent between the first and the last of the step's many keys."""
        return not self._candidates()

    def has_searched_enough(self) -> bool:
        """Whether the step has read so many blocks since ``begin_turn`` that it should let other requests go first."""
        return any(reader.has_searched_enough for reader in self._within)

    def begin_turn(self) -> None:
        """Take new readers, which have searched nothing yet."""
        self._within = [IntentReader(self._store, reader.flushed) for reader in self._within]

    def _candidates(self) -> list[IntentReader]:
        """Return readers for the other large transactions that may have flushed (on-disk) intents on the step's keys.

        Each key costs one lookup for each candidate, although parallel workers mostly lock separate spans. So a step
        with many keys first narrows the list to the transactions with any intent between its first and last key. That
        list is kept until the replica applies another log entry, which may add intents.
        """
        applied: int = self._step.replica.applied
        if applied != self._applied:
            others = [each for each in self._flushed.values() if each.transaction != self._step.transaction]
            positions = self._step.positions
            if len(positions) >= limits.UNREAD_PIECE_KEYS_MIN:
                start, end = positions[0], positions[-1] + b"\0"
                others = [each for each in others if may_have_any(self._store, each, start, end)]
            self._applied, self._within = applied, [IntentReader(self._store, each) for each in others]
        return self._within

    def _blocker_in(self, reader: IntentReader, position: bytes, conflicts: int) -> Blocker | None:
        flushed = reader.flushed
        try:
            is_written = reader.has_write_at(position)
            # The locks of a committed transaction count no longer, although they stay until its values are resolved.
            intents = [] if flushed.commit_us else reader.intents_at(position)
        except OuroError:
            return b"", 0
        held = -1
        for intent in intents:
            for mode, _, holder_xid in locks_of(intent):
                if conflicts >> mode & 1:
                    return flushed.transaction, holder_xid
                held = max(held, mode)
        if not is_written:
            return None
        if flushed.commit_us:
            return b"", 0
        # A value in a block has no lock of its own.
        if conflicts >> mode_of_write(held) & 1:
            return flushed.transaction, 0
        return None if flushed in self._open else (b"", 0)

    def push(self, at: int, retry: Callable[[], None]) -> None:
        """Ask for the status of the transaction whose flushed (on-disk) intent has last blocked the step.

        If that transaction is known to have committed, resolve its intents on the step's keys from index ``at`` on.
        ``retry`` is called if the result may let the step go on. A step has one such push under way at a time.
        """
        flushed, self._blocking = self._blocking, None
        if flushed is not None and not self._is_pushing:
            self._is_pushing = True
            find = partial(flushed.batch_at, self._store, self._step.positions[at:])
            self._resolver.push(self._step.replica, flushed, find, partial(self._on_pushed, flushed, retry))

    def _on_pushed(
        self, flushed: FlushedIntents, retry: Callable[[], None], status: TransactionStatus
    ) -> None:
        self._is_pushing = False
        if status == TransactionStatus.OPEN and flushed not in self._open:
            self._open.append(flushed)
            retry()
        elif status == TransactionStatus.COMMITTED or flushed.name not in self._flushed:
            retry()
