"""An open transaction at its gateway: the locks that it holds, by savepoint, and its way to the commit.

It names the grant of a key in every later request about that key, so it never takes a lost lock again. After a rollback
to a savepoint it sends nothing until the leaders have undone those locks.

If a leader or the gateway is short of room (``replica.lock_room``), the gateway flushes the transaction's locks without
the client's knowledge. The client's requests may come at any point of such a flush, and their steps wait for its end.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Collection
from functools import partial
from typing import Final

from ourodb.base import limits
from ourodb.base.alarm import Alarm
from ourodb.base.ports import NodeId
from ourodb.replication.kv.gateway.commit import Attempts, Commit, Commits
from ourodb.replication.kv.gateway.failures import answer_failure, answer_too_large
from ourodb.replication.kv.gateway.flushes import Flushes
from ourodb.replication.kv.gateway.leaders import Leaders, TransactionHandle
from ourodb.replication.kv.gateway.load_sender import LoadSender
from ourodb.replication.kv.gateway.oracle_client import OracleClient
from ourodb.replication.kv.gateway.read_requests import SeatRanges
from ourodb.replication.kv.gateway.sequences import Sequences
from ourodb.replication.kv.gateway.step_sender import ReplyToClient, StepSender, ignore
from ourodb.replication.kv.messages import protocol, steps
from ourodb.replication.kv.messages.invalidations import Span
from ourodb.replication.kv.messages.protocol import ClientStatus, LockMode
from ourodb.replication.kv.messages.server_messages import ENDING, HOLDING, HolderAnswer
from ourodb.replication.kv.messages.steps import Reply
from ourodb.replication.kv.replica.lock_room import largest_holders
from ourodb.replication.kv.replica.lock_server import LockServer
from ourodb.replication.kv.replica.lock_taker import keeps_lock
from ourodb.replication.ranges.transactions.notices import FlushRequest
from ourodb.storage.records.key_values import value_of
from ourodb.storage.records.record import greatest_timestamp

_FORBID_COMMIT: Final = (steps.WAITING, steps.AGAIN, steps.LOST, steps.DEPOSED)
"""A LOCK that ends with one of these statuses aborts the whole transaction. Any other failure undoes only that LOCK."""


class Transactions:
    """The open transactions of one seat.

    Attributes:
        large: those that have had enough locks for a flush, by their ids.
    """

    def __init__(self, server: LockServer, ranges: SeatRanges, oracle: OracleClient) -> None:
        self.leaders = Leaders(server, ranges, oracle)
        self._commits = Commits(self.leaders, ranges.end_seat)
        self._room = server.room
        self.sequences = Sequences(self.leaders)
        self.large: dict[bytes, Transaction] = {}
        self._alarm = Alarm(ranges.client.scheduler, limits.FLUSH_REQUEST_MS, self._check_room)
        server.notices.listeners[FlushRequest] = self._on_flush_request

    def begin(self) -> Transaction:
        """Return a new transaction, which costs nothing until it locks or writes."""
        return Transaction(self._commits, self)

    def note_large(self, transaction: Transaction) -> None:
        self.large[transaction.id] = transaction
        self._alarm.arm()

    def _on_flush_request(self, sender: NodeId, request: FlushRequest) -> None:
        transaction = self.large.get(request.transaction)
        if transaction is not None:
            transaction.make_room()

    def _check_room(self) -> None:
        """Have the transactions with the most locks flush them to disk, if this gateway is short of room.

        Leaders ask for a flush when their own memory fills. But the gateway keeps a copy of every locked key of all
        ranges, so it may run out of room while each leader still has enough.
        """
        if self._room.is_short(sum([each.size for each in self.large.values()])):
            for holder in largest_holders({each.id: each.new_locks for each in self.large.values()}):
                self.large[holder].make_room()
        if self.large:
            self._alarm.arm()


class PendingLock:
    """A LOCK without an answer.

    Attributes:
        is_batch: the client can do without these locks, and ask for one after the other.
        first_request: the number of its first request.
        reported_xid: the last holder that the client has heard.
        holder, since_us, asked_ms: the transaction that it waits for, since when, and when its gateway was last asked.
        confirmed_request: the last request before a holder's gateway confirmed it; 0 until then.
        newest_us: the latest commit time among the values.
        unheard_us: the same among those whose leaders don't know that the gateway has their head and their era.
    """

    def __init__(
        self, keys: list[bytes], mode: LockMode, flags: int, savepoint: int, answer: ReplyToClient
    ) -> None:
        self.keys = keys
        self.mode = mode
        self.flags = flags
        self.is_batch = len(keys) > 1 and bool(flags & protocol.NO_WAIT)
        self.savepoint = savepoint
        self.answer = answer
        self.values: dict[bytes, bytes | None] = {}
        self.first_request = self.confirmed_request = self.reported_xid = self.size = 0
        self.holder = b""
        self.since_us = self.asked_ms = self.newest_us = self.unheard_us = 0
        self.has_asked = False


class Transaction:
    """One transaction. It takes one ``lock``, ``flush`` or ``commit`` at a time, and may answer at once.

    Attributes:
        passed: the keys that its last lock has passed under ``FIRST_FREE``, each with its holder.
    """

    def __init__(self, commits: Commits, transactions: Transactions) -> None:
        self._commits = commits
        self._transactions = transactions
        self._leaders = leaders = commits.leaders
        self._clock = leaders.clock
        self._room = leaders.room
        self.attempts = Attempts()
        self.passed: dict[bytes, bytes] = {}
        self._handle: TransactionHandle | None = None
        self._modes: dict[bytes, int] = {}
        self._key_bytes = 0
        self._kept_locks = 0
        """How many locks the last flush for room had to leave in memory."""
        self._taken: list[tuple[int, int, bytes, int]] = []
        """The savepoint, the request's number, the key and the earlier mode, or -1, of each lock and upgrade.
        Keys with flushed values stay.
        """
        self._locking: tuple[PendingLock, StepSender] | None = None
        self._last_lock_from = 0
        """The number of the first request of the client's last LOCK."""
        self._next: Callable[[], None] | None = None
        """The request that waits until the leaders have answered an unlock or a flush."""
        self._failure: Reply | None = None
        self._flushes: Flushes | None = None
        self._has_ended = False

    @property
    def id(self) -> bytes:
        """The transaction's id; empty until it locks or writes."""
        return b"" if self._handle is None else self._handle.id

    @property
    def pending(self) -> PendingLock | None:
        return None if self._locking is None else self._locking[0]

    @property
    def next_request(self) -> int:
        return 1 if self._handle is None else self._handle.request_number + 1

    @property
    def size(self) -> int:
        """An estimate of the bytes that the transaction's locks take in the gateway's memory."""
        return limits.ROW_LOCK_BYTES * len(self._modes) + self._key_bytes

    @property
    def new_locks(self) -> int:
        """How many locks the transaction has in memory, apart from those that its last flush had to leave there."""
        return len(self._modes) - self._kept_locks

    def _is_occupied(self) -> bool:
        """Whether an unlock or a flush is under way, for which the client's next request has to wait."""
        is_flushing = self._flushes is not None and self._flushes.is_flushing
        return is_flushing or (self._handle is not None and self._handle.unlocking > 0)

    def _ensure_handle(self) -> TransactionHandle:
        if self._handle is None:
            self._handle = self._leaders.open()
        return self._handle

    # Locking

    def lock(
        self,
        keys: list[bytes],
        mode: LockMode,
        flags: int,
        savepoint: int,
        holder_xid: int,
        answer: ReplyToClient,
        free_count: int = 1,
        continues_last: bool = False,
    ) -> None:
        """Lock keys (``protocol.LOCK``). After ``ABORTED`` the transaction can't commit.

        Args:
            free_count: how many keys to lock under ``FIRST_FREE``.
            continues_last: this call and the last one serve one request of the client. Their locks count as those of
                one LOCK, so a failure or ``give_back`` undoes the locks of both.
        """
        assert self._locking is None, "a transaction takes one lock at a time"
        if self._failure is not None:
            answer_failure(answer, self._failure)
        elif self._is_occupied():
            self._next = partial(
                self.lock, keys, mode, flags, savepoint, holder_xid, answer, free_count, continues_last
            )
        elif not keys:
            answer(protocol.OK, 0, [])
        else:
            handle, pending = self._ensure_handle(), PendingLock(keys, mode, flags, savepoint, answer)
            sender = StepSender(
                self._leaders, handle, steps.LOCK, sorted(keys), partial(self._on_lock_reply, pending)
            )
            sender.mode, sender.flags, sender.holder_xid = mode, flags, holder_xid
            sender.free_count = free_count
            self._kept_locks = min(self._kept_locks, len(self._modes))
            if self._can_make_room():
                sender.flags |= steps.CAN_FLUSH
            sender.on_piece = partial(self._on_piece_reply, pending)
            self.passed = {}
            if not continues_last:
                self._last_lock_from = handle.request_number + 1
            pending.first_request, self._locking = self._last_lock_from, (pending, sender)
            sender.send_more()

    def _on_piece_reply(self, pending: PendingLock, keys: list[bytes], reply: Reply) -> None:
        if reply.status == steps.WAITING:
            self._on_lock_wait(pending, reply)
            return
        if reply.status == steps.CROWDED:
            self._on_crowded(pending)
            return
        pending.holder = b""
        for at, holder in enumerate(reply.holders):
            if holder != steps.NO_HOLDER:
                self.passed[keys[at]] = holder
        for at, record in enumerate(reply.records):
            if record:
                at_us = greatest_timestamp(record)
                pending.newest_us = max(pending.newest_us, at_us)
                if at_us > reply.unchanged_us:
                    pending.unheard_us = max(pending.unheard_us, at_us)
            value = pending.values[keys[at]] = value_of(record)
            pending.size += len(value or b"")
            if keeps_lock(pending.flags, value):
                self._note_lock(pending, keys[at], reply.detail)
        if len(self._modes) >= limits.FLUSHED_LOCKS_MIN:
            self._transactions.note_large(self)
        if (
            len(self._modes) > self._room.keys_max
            or max(self._key_bytes, pending.size) > limits.OPEN_LOCKED_BYTES_MAX
        ):
            self._undo(pending.first_request)
            if pending.is_batch:
                pending.answer(protocol.BUSY, 0, [])
            else:
                answer_too_large(pending.answer, self._room.keys_max)

    def _note_lock(self, pending: PendingLock, key: bytes, grant: bytes) -> None:
        before = self._modes.get(key, -1)
        if before < 0:
            self._ensure_handle().grants[key] = grant
            self._key_bytes += len(key)
        if before < pending.mode:
            self._modes[key] = pending.mode
            self._taken.append((pending.savepoint, pending.first_request, key, before))

    def _on_lock_wait(self, pending: PendingLock, reply: Reply) -> None:
        """Handle a leader's report that the lock is held: answer ``BUSY`` under ``NO_WAIT``, or else ``WAITING``.

        A holder of this gateway may have ended already, without its leaders knowing yet. That wait will end by itself,
        so the client hears nothing of it.
        """
        if reply.detail != pending.holder:
            pending.holder, pending.asked_ms = reply.detail, 0
            pending.since_us = self._clock.wall_us()
        holders = self._leaders.holders
        is_foreign = holders.is_foreign(reply.detail)
        if is_foreign and (pending.flags & protocol.NO_WAIT or holders.is_far(reply.detail)):
            self._on_remote_lock_wait(pending)
        elif not is_foreign and not self._leaders.is_undecided(reply.detail):
            return
        elif pending.flags & protocol.NO_WAIT:
            if not self._leaders.is_unlocking(reply.detail):
                self._answer_busy(pending)
        elif reply.holder_xid and reply.holder_xid != pending.reported_xid:
            pending.reported_xid = reply.holder_xid
            pending.answer(protocol.WAITING, reply.holder_xid, [])

    def _on_remote_lock_wait(self, pending: PendingLock) -> None:
        holders, now_ms = self._leaders.holders, self._leaders.peers.now_ms()
        if not pending.flags & protocol.NO_WAIT:
            pending.reported_xid = 0
            pending.answer(protocol.WAITING, 0, [])
            if holders.on_wait is not None:
                holders.on_wait()
        elif holders.is_down(pending.holder) or 0 < pending.confirmed_request < self.next_request - 1:
            self._answer_busy(pending)
        elif not pending.asked_ms or now_ms - pending.asked_ms >= limits.HOLDER_QUESTION_MS:
            pending.asked_ms, pending.has_asked = now_ms, True
            holders.ask(pending.holder, partial(self._on_holder_state, pending))

    def _on_holder_state(self, pending: PendingLock, answer: HolderAnswer) -> None:
        if answer.state == HOLDING and (pending.is_batch or not answer.has_unlocked):
            self._answer_busy(pending)
        elif answer.state == HOLDING:
            pending.confirmed_request = pending.confirmed_request or self.next_request - 1
        elif answer.state == ENDING:
            # The holder is releasing locks, but perhaps only those of a savepoint, and may keep this row. So ask its
            # gateway again as soon as the leader next reports the wait.
            pending.asked_ms = 0

    def _answer_busy(self, pending: PendingLock) -> None:
        if pending is not self.pending:
            return
        # For a single key, the leader has just reported it held, so there is nothing to undo. With several keys, or
        # after a question to the holder's gateway, a request may have got a lock or may yet get one, and an unlock must
        # follow.
        if len(pending.keys) == 1 and not pending.has_asked:
            self._stop_locking()
        else:
            self._undo(pending.first_request)
        pending.answer(protocol.BUSY, 0, [])

    def fail(self, reply: Reply) -> None:
        """Doom the transaction: its later locks, flushes and commit all fail with this reply."""
        self._failure = reply

    def end_deadlock(self) -> None:
        """Fail the waiting LOCK with a deadlock error, since this transaction was chosen as the victim."""
        assert self._locking is not None
        self._on_lock_reply(self._locking[0], Reply(steps.DEADLOCKED))

    def _on_lock_reply(self, pending: PendingLock, reply: Reply) -> None:
        if reply.status == steps.DONE:
            if pending.flags & protocol.FIRST_FREE:
                self._unlock_passed(pending)
            self._locking = None
            self._ensure_handle().locked_bytes += pending.size
            cells = [pending.values.get(key) for key in pending.keys]
            head = self._leaders.oracle.moments.head_covering(pending.unheard_us)
            if head is not None and pending.flags & protocol.WITH_HEAD:
                cells.append(head.to_bytes(8, "big"))
            pending.answer(protocol.OK, pending.newest_us, cells)
            return
        if reply.status in _FORBID_COMMIT:
            self._failure = reply
        self._undo(pending.first_request)
        answer_failure(pending.answer, reply)

    def _unlock_passed(self, pending: PendingLock) -> None:
        """After a ``SKIP LOCKED`` request that was sent more than once, unlock all keys but those that it returned.

        The leader locks the first free keys. A try whose reply was lost may have locked other keys than the retry did,
        and the transaction would hold those locks without knowing.
        """
        passed = [key for key in pending.keys if not pending.values.get(key)]
        if passed and self._locking is not None and self._locking[1].has_repeated:
            self._send_unlock(passed, pending.first_request)

    def _stop_locking(self) -> list[bytes]:
        """Give up the LOCK under way, and return its keys."""
        locking, self._locking = self._locking, None
        if locking is None:
            return []
        locking[1].stop()
        return locking[0].keys

    # Unlocking

    def unlock(self, savepoint: int) -> None:
        """Release the locks taken under this savepoint and later ones; 0 rolls the whole transaction back.

        A LOCK under way is cancelled, and gets no answer. Once the commit has begun, this does nothing.
        """
        if self._has_ended or self._handle is None:
            return
        self._next = None
        if not savepoint:
            self._roll_back(self._handle)
            return
        undo_from = (
            self._handle.request_number + 1 if self._locking is None else self._locking[0].first_request
        )
        for taken in reversed(self._taken):
            if taken[0] < savepoint:
                break
            undo_from = taken[1]
        self._undo(undo_from)
        if self._flushes is not None:
            self._flushes.note_rollback(savepoint)
            self._undo_flushed()

    def give_back(self, keys: list[bytes]) -> None:
        """Release what the most recent LOCK has taken on these keys. Locks from earlier requests stay.

        That LOCK must have locked at least one key, or an earlier LOCK would be taken for it.
        """
        if self._taken and not self._has_ended:
            self._undo(self._taken[-1][1], set(keys))

    def undo_last_lock(self, keys: list[bytes]) -> None:
        """Like ``give_back``, but for the very last LOCK, also if that has failed or has locked nothing."""
        self._undo(self._last_lock_from, set(keys))

    def _undo_flushed(self) -> None:
        """Begin a pending savepoint rollback of the locks on disk, unless an unlock is in flight; its reply retries."""
        handle = self._ensure_handle()
        if self._flushes is not None and self._flushes.owes_rollback and not handle.unlocking:
            handle.unlocking += 1
            self._flushes.after_flush(partial(self._flushes.roll_back, self._on_unlock_reply))

    def _forget(self, key: bytes) -> None:
        del self._modes[key], self._ensure_handle().grants[key]
        self._key_bytes -= len(key)

    def _undo(self, undo_from: int, only: set[bytes] | None = None) -> None:
        """Cancel the LOCK under way, and undo the locks and upgrades of request ``undo_from`` and all later ones.

        With ``only``, the finished requests' locks are undone just for those keys.
        """
        keys = dict.fromkeys(self._stop_locking())
        kept = []
        while self._taken and self._taken[-1][1] >= undo_from:
            _, _, key, before = taken = self._taken.pop()
            if key not in self._modes:
                continue
            if only is not None and key not in only:
                kept.append(taken)
                continue
            keys[key], self._modes[key] = None, before
            if before < 0:
                self._forget(key)
        self._taken += reversed(kept)
        if keys:
            self._send_unlock(sorted(keys), undo_from)

    def _send_unlock(self, keys: list[bytes], undo_from: int) -> None:
        self._ensure_handle().unlocking += 1
        sender = StepSender(self._leaders, self._ensure_handle(), steps.UNLOCK, keys, self._on_unlock_reply)
        sender.undo_from = undo_from
        if self._flushes is None:
            sender.send_more()
        else:
            self._flushes.after_flush(sender.unpause)

    def _on_unlock_reply(self, reply: Reply) -> None:
        assert self._ensure_handle().unlocking > 0
        self._ensure_handle().unlocking -= 1
        self._ensure_handle().has_unlocked = True
        if reply.status != steps.DONE:
            self._failure = reply
        self._undo_flushed()
        self._begin_next()

    def _begin_next(self) -> None:
        waiting, self._next = self._next, None
        if waiting is not None:
            waiting()

    def _roll_back(self, handle: TransactionHandle) -> None:
        """Abort the transaction. Send an unlock at once if its keys fit into one batch.

        More locks are left to the gateway's next heartbeat: it no longer lists the transaction, so the leaders free
        them all.
        """
        self._has_ended = handle.is_decided = True
        self._transactions.large.pop(handle.id, None)
        keys = [*self._stop_locking(), *self._modes]
        if self._flushes is not None:
            self._flushes.stop()
            keys = [*keys[: limits.OPEN_PIECE_KEYS_MAX - 1], self._flushes.status_key]
        if 0 < len(keys) <= limits.OPEN_PIECE_KEYS_MAX:
            StepSender(self._leaders, handle, steps.UNLOCK, sorted(keys), ignore).send_more()
        self._leaders.end(handle)

    # Making room

    def _can_make_room(self) -> bool:
        """Whether the transaction can now free memory by flushing its locks to the replicas' disks.

        A flush costs log entries, so it needs enough new locks. A transaction that has flushed values is about to
        commit, which frees its locks anyway.
        """
        return (
            self.new_locks >= limits.FLUSHED_LOCKS_MIN
            and self._failure is None
            and not self._is_occupied()
            and not self.flushed_spaces
        )

    def _on_crowded(self, pending: PendingLock) -> None:
        """Handle a leader's refusal of a LOCK for lack of memory.

        If possible, flush the transaction's earlier locks to disk. Otherwise answer an optional batch with ``BUSY``, so
        that the client locks its rows one by one. In any other case the sender simply retries the request.
        """
        assert self._locking is not None
        sender = self._locking[1]
        if sender.flags & steps.CAN_FLUSH:
            sender.flags &= ~steps.CAN_FLUSH
            self.make_room()
        elif pending.is_batch and not sender.is_paused:
            self._answer_busy(pending)

    def make_room(self) -> None:
        """Free memory by flushing the transaction's locks to the replicas' disks, if that is possible now.

        A skipped flush needn't be remembered, since a node that stays short of memory asks again.
        """
        if not self._can_make_room():
            return
        if self._locking is None:
            self._flush_for_room()
        else:
            # A leader serves only a transaction's latest request. A flush would cancel the waiting LOCK there, and the
            # LOCK's retry would cancel the flush. So pause the LOCK, and flush when it has no request in flight.
            self._locking[1].pause(self._flush_for_room)

    def _flush_for_room(self) -> None:
        pending, kept = self.pending, self._revocable_keys()
        keys = sorted([key for key in self._modes if key not in kept and not protocol.is_catalog_key(key)])
        self._kept_locks = len(self._modes) - len(keys)
        if not keys:
            self._resume_locking()
            return
        if pending is not None:
            # The LOCK is paused during the flush, so its holder may end unnoticed. Forget that holder, or the deadlock
            # detector could find a cycle through a wait that is over.
            pending.holder = b""
        flushes = self._flushes = self._flushes or Flushes(self._leaders, self._ensure_handle())
        self._hand_over_savepoints(flushes, kept)
        # Once the keys are out of ``_modes``, a rollback treats their locks as flushed. They stay in the handle's
        # ``grants`` until the flush ends, since it sends those ids for the leaders to check that no lock was lost.
        for key in keys:
            del self._modes[key]
            self._key_bytes -= len(key)
        self._room.flushes += 1
        flushes.send(keys, [], partial(self._on_room_made, keys))

    def _revocable_keys(self) -> set[bytes]:
        """Return the keys that a flush must leave in memory: those of the LOCK under way, and of the last one before.

        The client may still release individual keys of these requests, which is possible only for a lock in memory.
        """
        pending, last_request = self.pending, 0
        keys: set[bytes] = set() if pending is None else set(pending.keys)
        for _, request, key, _ in reversed(self._taken):
            if request < last_request:
                break
            if pending is None or request < pending.first_request:
                last_request = request
            keys.add(key)
        return keys

    def _on_room_made(self, keys: list[bytes], reply: Reply) -> None:
        grants, pending = self._ensure_handle().grants, self.pending
        for key in keys:
            del grants[key]
        if reply.status != steps.DONE:
            self._failure = reply
            if pending is not None:
                self._on_lock_reply(pending, reply)
        self._resume_locking()
        self._begin_next()

    def _resume_locking(self) -> None:
        if self._locking is not None:
            self._locking[1].flags &= ~steps.CAN_FLUSH
            self._locking[1].unpause()

    # Writing

    @property
    def has_flushed(self) -> bool:
        return self._flushes is not None

    @property
    def flushed_spaces(self) -> list[bytes]:
        """The key prefixes of the tables and indexes in which the transaction has flushed values to the replicas."""
        return [] if self._flushes is None else self._flushes.written.spaces

    @property
    def flushed_spans(self) -> list[Span]:
        """A bounded number of ascending key spans around the values that the transaction has flushed."""
        return [] if self._flushes is None else self._flushes.written.spans()

    def flush(self, keys: list[bytes], values: list[bytes | None], answer: ReplyToClient) -> None:
        """Carry out ``protocol.FLUSH``: store these writes on the replicas' disks as intents, ahead of the commit.

        The keys ascend. If none are given, move all the transaction's locks to disk instead, except those on catalog
        keys.
        """
        handle = self._ensure_handle()
        if self._failure is not None:
            answer_failure(answer, self._failure)
        elif self._is_occupied():
            self._next = partial(self.flush, keys, values, answer)
        elif values and not all(map(protocol.is_catalog_key, self._modes)):
            # A block names no grants, so its leader can't tell whether the transaction has lost the lock on one of its
            # keys. A flush of the remaining locks does notice that, and afterwards no lock can be lost.
            self.flush([], [], partial(self._on_last_locks_flushed, keys, values, answer))
        elif keys := keys or sorted([key for key in self._modes if not protocol.is_catalog_key(key)]):
            flushes = self._flushes = self._flushes or Flushes(self._leaders, handle)
            if not values:
                self._hand_over_savepoints(flushes, set())
            flushes.send(keys, values, partial(self._on_flush_reply, [] if values else keys, answer))
        else:
            answer(protocol.OK, 0, [])

    def _on_last_locks_flushed(
        self,
        keys: list[bytes],
        values: list[bytes | None],
        answer: ReplyToClient,
        status: ClientStatus,
        at_us: int,
        cells: list[bytes | None],
    ) -> None:
        if status == protocol.OK:
            self.flush(keys, values, answer)
        else:
            answer(status, at_us, cells)

    def _hand_over_savepoints(self, flushes: Flushes, kept: set[bytes]) -> None:
        """Before a flush of locks, move their savepoint bookkeeping from ``_taken`` to ``flushes``.

        Locks on the catalog and on the ``kept`` keys remain in memory, and so in ``_taken``. But ``flushes`` learns the
        savepoints of the kept locks too: it accepts savepoints only in ascending order, so it couldn't add them when a
        later flush takes those locks.
        """
        before, self._taken, noted = self._taken, [], -1
        for taken in before:
            is_of_catalog = protocol.is_catalog_key(taken[2])
            if is_of_catalog or taken[2] in kept:
                self._taken.append(taken)
            if not is_of_catalog and taken[0] != noted:
                noted = taken[0]
                flushes.note_lock(noted, taken[1])

    def _on_flush_reply(self, unlocked: list[bytes], answer: ReplyToClient, reply: Reply) -> None:
        if reply.status != steps.DONE:
            self._failure = reply
            answer_failure(answer, reply)
            return
        for key in unlocked:
            if key in self._modes:
                self._forget(key)
        answer(protocol.OK, 0, [])

    def commit(
        self,
        keys: list[bytes],
        values: list[bytes | None],
        answer: ReplyToClient,
        spaces: Collection[bytes] = (),
    ) -> None:
        """Write the values of ascending keys, all or none, and end the transaction. The answer is final.

        Args:
            spaces: the key prefixes of the tables and indexes that the transaction creates or drops.
        """
        assert self._locking is None, "a commit follows the answer to the last lock"
        self._has_ended = True
        self._transactions.large.pop(self.id, None)
        if self._failure is not None:
            self._roll_back(self._ensure_handle())
            answer_failure(answer, self._failure)
        elif self._is_occupied():
            self._next = partial(self.commit, keys, values, answer, spaces)
        elif keys or self._modes or self._flushes is not None:
            anchor, flushed = self._anchor(), self.flushed_spans
            if self._flushes is not None:
                anchor = self._flushes.status_key
                if keys or spaces or flushed:
                    at = bisect_left(keys, anchor)
                    keys, values = [*keys[:at], anchor, *keys[at:]], [*values[:at], b"\1", *values[at:]]
            self._ensure_handle().invalidation = self._leaders.allowance().take_invalidation(
                keys, spaces, flushed
            )
            self.attempts.tells_values = not spaces and not flushed
            Commit(self._commits, self._ensure_handle(), anchor, keys, values, answer, self.attempts).begin()
        else:
            if self._handle is not None:
                self._leaders.end(self._handle)
            answer(protocol.OK, self._clock.now_us(), [])

    def _anchor(self) -> bytes:
        """Choose the commit's anchor (Percolator's primary key) among the locked keys; empty if there are none.

        The anchor's lock is released first, so a contended row is the best choice. That is most likely the last row
        locked for an ordinary ``UPDATE``. Without a recent one, take the last locked key.
        """
        for taken in reversed(self._taken[-limits.OPEN_PIECE_KEYS_MAX :]):
            if self._modes.get(taken[2]) == protocol.NO_KEY_UPDATE:
                return taken[2]
        return next((taken[2] for taken in reversed(self._taken) if taken[2] in self._modes), b"")

    def load(self, piece: bytes, answer: ReplyToClient) -> None:
        """Bulk-write a batch of encoded keys and values at once, outside any commit. No transaction may lock its keys.

        After the answer ``OK``, no delayed duplicate of the requests can still be applied.
        """
        LoadSender(self._leaders, piece, answer).send_more()
