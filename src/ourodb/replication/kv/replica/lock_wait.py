"""Lets a step wait at the leader: for the holder of a lock, for a row that isn't in memory, or for its next turn.

A transaction has one waiting step at a time in a range. A request expires sooner than many locks are freed, so the
leader answers ``WAITING`` now and then, and the gateway asks again. The new step ends the wait of the one before, and
keeps the transaction's place in the row's queue. A freed lock passes to its next waiter at once.
"""

from __future__ import annotations

from collections.abc import Callable

from ourodb.base import limits
from ourodb.base.ports import Later, Scheduler
from ourodb.replication.kv.messages import steps
from ourodb.replication.kv.messages.protocol import NO_WAIT
from ourodb.replication.kv.messages.steps import Reply
from ourodb.replication.kv.replica.flushed_locks import FlushedLocks
from ourodb.replication.kv.replica.granted_step import GrantedStep
from ourodb.replication.kv.replica.intent_resolver import IntentResolver
from ourodb.replication.ranges.replica.row_locks import Blocker, RowGrant
from ourodb.storage.engine.families import DATA
from ourodb.storage.write.apply import wait_for


class LockWait:
    """The waits of one step."""

    def __init__(
        self,
        granted: GrantedStep,
        resolver: IntentResolver,
        scheduler: Scheduler,
        waiting: dict[RowGrant, LockWait],
        resume: Callable[[LockWait], None],
    ) -> None:
        """
        Args:
            waiting: the steps of this node that wait for a lock or for the disk.
            resume: tries the step again. It gets this object as its argument, so that the step need not refer to it:
                that would be a reference cycle for each step, which only the garbage collector could free.
        """
        self._granted = granted
        self._step = granted.step
        self._grant = granted.grant
        self._table = granted.table
        self._resolver = resolver
        self._scheduler = scheduler
        self._waiting = waiting
        self._resume = resume
        self._flushed_locks: FlushedLocks | None = None
        self._began_ms = granted.step.replica.locks.now_ms()
        self._at = 0
        """The index of the key that the step has last tried to lock."""
        self._seen_xid = 0
        """The xid of the holder at the last tick."""

    def displace_earlier(self) -> None:
        """Refuse the same transaction's earlier step that still waits in this range, since this step replaces it.

        The transaction keeps its place in the row's queue, so a gateway that repeats its request loses no turn.
        """
        earlier = self._waiting.pop(self._grant, None)
        if earlier is not None:
            earlier._step.refuse()

    def stop(self) -> None:
        self._waiting.pop(self._grant, None)
        self._table.leave(self._grant)

    def end(self, reply: Reply) -> None:
        self.stop()
        self._step.reply(reply)

    def _retry(self) -> None:
        if self._flushed_locks is not None:
            self._flushed_locks.begin_turn()
        self._resume(self)

    def _is_waiting(self) -> bool:
        return self._waiting.get(self._grant) is self

    # Holders

    def blocker(self, at: int, conflicts: int) -> Blocker | None:
        """Return the lock or intent that keeps the step from locking its key with this index; None if there is none.

        If the blocker may belong to a transaction that has already ended, this also starts its cleanup.
        """
        position, self._at = self._step.positions[at], at
        blocker = self._find_blocker(position, conflicts)
        if blocker is not None and position in self._granted.intents.by_position:
            # The intent's transaction may have committed already: the leader holds resolutions back, to log them
            # together with its next entry. Log them now, so that this step doesn't wait for that delay.
            self._step.replica.deferred.flush()
        return blocker

    def _find_blocker(self, position: bytes, conflicts: int) -> Blocker | None:
        blocker = self._table.blocker(self._grant, position, conflicts)
        if blocker is None and self._granted.intents.flushed:
            blocker = self._flushed().blocker(position, conflicts)
            if blocker is not None:
                # A large transaction's locks are on the disk, and stay there after it has ended. So ask whether the
                # holder is still open, and have its locks removed if it isn't.
                self._flushed().push(self._at, self._on_pushed)
        return blocker

    def _flushed(self) -> FlushedLocks:
        if self._flushed_locks is None:
            self._flushed_locks = FlushedLocks(self._step, self._granted.store, self._resolver)
        return self._flushed_locks

    def are_all_free(self, at: int) -> bool:
        """Whether a test of the step's keys from this index on, all at once, shows that none of them has a blocker.

        After False the caller must test each key: some are locked, perhaps in modes that fit, or they are too few.
        """
        positions = self._step.positions
        if len(positions) - at < limits.UNREAD_PIECE_KEYS_MIN or not self._table.are_free(positions[at:]):
            return False
        return not self._granted.intents.flushed or self._flushed().are_elsewhere()

    def must_pause(self) -> bool:
        """Whether the step has searched so many blocks of flushed intents that other requests go first.

        If so, the caller must stop, and is called again in the next pass of the event loop.
        """
        if self._flushed_locks is None or not self._flushed_locks.has_searched_enough():
            return False
        self._table.leave(self._grant)
        self._waiting[self._grant] = self
        self._scheduler.soon(self._on_paused)
        return True

    def _on_paused(self) -> None:
        if self._is_waiting():
            self._retry()

    def _on_pushed(self) -> None:
        if self._grant.awaited and self._is_waiting():
            self._retry()

    def must_wait(self, at: int, conflicts: int) -> bool:
        """Whether another transaction keeps the step from locking the key with this index.

        If so, the caller must stop: the step has joined the key's queue, or under ``NO_WAIT`` has been answered.
        """
        blocker = self.blocker(at, conflicts)
        if blocker is None:
            return False
        if self._is_busy(blocker):
            self.end(_waiting_for(blocker, is_final=True))
        else:
            self._waiting[self._grant] = self
            self._table.wait(self._grant, self._step.positions[at], conflicts, self._retry)
        return True

    def _is_busy(self, blocker: Blocker) -> bool:
        """Whether the step has ``NO_WAIT`` and meets a conflicting lock, so that it is answered instead of queued.

        A blocker without a transaction id is no conflicting lock, but a write whose outcome must be known before the
        row's newest value can be read. Even a ``NO_WAIT`` step waits for that.
        """
        return bool(self._step.request.flags & NO_WAIT and blocker[0])

    def tick(self, now_ms: int) -> None:
        """Look at a waiting step periodically: retry it, or tell its gateway which transaction it waits for.

        A request expires sooner than many locks are freed. So after ``ROW_LOCK_POLL_MS`` the step gets a final
        ``WAITING``, and the gateway sends a new request.

        Before that, the backend needs the holder's xid to find deadlocks, but each new xid wakes the backend twice. So
        the leader names only a holder that it has seen at two ticks in a row, and a further holder only to waiters near
        the queue's front. The waiters in a queue that moves quickly hear nothing.
        """
        grant, waited_ms = self._grant, now_ms - self._began_ms
        if not grant.awaited or not self._is_waiting():
            return
        blocker = self._find_blocker(grant.awaited, grant.conflicts)
        if blocker is None or self._is_busy(blocker) or not self._granted.is_still_valid():
            self._retry()
        elif waited_ms >= limits.ROW_LOCK_POLL_MS:
            self._step.reply(_waiting_for(blocker, is_final=True))
        elif blocker[1] != self._seen_xid:
            self._seen_xid = blocker[1]
        elif blocker[1] != grant.reported_xid and (
            not grant.reported_xid or self._table.is_near_front(grant)
        ):
            grant.reported_xid = blocker[1]
            self._step.reply(_waiting_for(blocker, is_final=False))

    # The disk

    def fetch(self, at: int) -> None:
        """Suspend the step until the row with this index has been read from the disk, together with the next few."""
        store = self._granted.store
        keys = self._granted.stored_keys(self._step.positions[at : at + limits.FETCHES_AT_ONCE_MAX])
        cold = [key for key in keys[1:] if isinstance(store.get(DATA, key), Later)]
        self._table.leave(self._grant)
        self._waiting[self._grant] = self
        store.fetch(DATA, wait_for(store, dict.fromkeys([*cold, keys[0]])).key, self._on_disk_read)

    def _on_disk_read(self, value: object) -> None:
        if not self._is_waiting():
            return
        if isinstance(value, Exception):
            self.end(Reply(steps.BROKEN, str(value).encode()))
        else:
            self._retry()


def _waiting_for(blocker: Blocker, *, is_final: bool) -> Reply:
    reply = Reply(steps.WAITING, blocker[0])
    reply.holder_xid, reply.is_final = blocker[1], is_final
    return reply
