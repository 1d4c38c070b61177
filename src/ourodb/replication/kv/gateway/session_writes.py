"""Carries out the verbs of a session's transaction: its locks, its read set, its loads, its flushes and its commit.

The first such request begins the ``transaction``. It ends with a commit, a full ``UNLOCK``, or the connection.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Final

from ourodb.base import limits
from ourodb.base.time_slices import SlicedWork, drive
from ourodb.replication.kv.gateway.commit import Attempts
from ourodb.replication.kv.gateway.connection import Connection
from ourodb.replication.kv.gateway.context import SessionContext
from ourodb.replication.kv.gateway.failures import answer_failure
from ourodb.replication.kv.gateway.loading import Loader
from ourodb.replication.kv.gateway.read_sets import ReadSet, checking_early
from ourodb.replication.kv.gateway.replayed_spaces import few_prefixes, note_ends, replayed_fates_of
from ourodb.replication.kv.gateway.requests import (
    HEADER_BYTES,
    SHUTDOWN,
    Refused,
    Request,
    bounds_of,
    fates_of,
    flushed_writes_of,
    keys_of,
    loaded_space_of,
    locked_of,
    piece_of,
    slices_of,
    unknown_request,
    writes_of,
)
from ourodb.replication.kv.gateway.skip_locked import FirstFreeLock
from ourodb.replication.kv.gateway.spaces import state_key
from ourodb.replication.kv.gateway.step_sender import ReplyToClient
from ourodb.replication.kv.gateway.transaction import Transaction
from ourodb.replication.kv.messages import steps
from ourodb.replication.kv.messages.protocol import (
    COMMIT,
    COUNTERS_KEY,
    EARLY,
    FIRST_FREE,
    HEAD_KEY,
    IF_PRESENT,
    LOAD,
    LOCK_MODES,
    NO_WAIT,
    OK,
    STOPPING,
    WAITING,
    XID_BITS,
    ClientStatus,
    LockMode,
)
from ourodb.replication.kv.messages.steps import Reply, failure
from ourodb.replication.ranges.replica.transaction_events import STALE_SNAPSHOT

AFTER_ALL_SAVEPOINTS: Final = 1 << 32
CLIENT_LEFT: Final = "a connection has closed with a commit in flight"


def _lock(
    transaction: Transaction,
    mode: LockMode,
    flags: int,
    savepoint: int,
    xid: int,
    keys: list[bytes],
    done: ReplyToClient,
    free_count: int,
    continues_last: bool,
) -> None:
    transaction.lock(keys, mode, flags, savepoint, xid, done, free_count, continues_last)


class SessionWrites:
    """One session's present transaction, and the methods for its verbs."""

    def __init__(self, context: SessionContext, connection: Connection, loader: Loader) -> None:
        self._context = context
        self._ranges = context.ranges
        self._connection = connection
        self._loader = loader
        self._transaction: Transaction | None = None
        self._attempts: Attempts | None = None
        """The attempts of the commit in progress."""
        self._may_commit = False
        """A commit with writes is in flight. Of a replayer's commits, only those with DDL count."""
        self.is_replayer = False

    def present_transaction(self) -> Transaction | None:
        return self._transaction

    def _open(self) -> Transaction:
        if self._transaction is None:
            self._transaction = self._context.transactions.begin()
        return self._transaction

    def _end_transaction(self) -> None:
        transaction, self._transaction = self._transaction, None
        if transaction is not None:
            transaction.unlock(0)
        self._loader.end()

    def close(self) -> None:
        """End the transaction, since its client has left.

        The client's table locks inside PostgreSQL are gone, so a commit still in flight could take effect after other
        sessions have taken conflicting locks. Only barring this gateway from all commits stops that one, so the gateway
        gives up its seat (registration). During a bulk load or any other commit, the transaction ends when that request
        finishes. Otherwise the cleaner could delete a new table while rows are still being written to it.
        """
        if self._may_commit:
            self._ranges.end_seat(CLIENT_LEFT)
        elif self._connection.verb not in (LOAD, COMMIT):
            self._end_transaction()

    # Locks

    def lock(self, request: Request) -> None:
        mode, savepoint = LockMode(request.mode), request.count
        free_count, xid = divmod(request.moment, 1 << XID_BITS)
        if mode not in LOCK_MODES:
            raise unknown_request(request)
        keys, transaction = locked_of(request.cells()), self._open()
        if not request.flags & FIRST_FREE:
            transaction.lock(keys, mode, request.flags, savepoint, xid, self._on_lock_answer)
            return
        leaders, is_awaited = self._context.transactions.leaders, partial(self._connection.awaits, request)
        if not keys or keys != sorted(keys):
            raise Refused("a lock of the first free keys needs ascending keys")
        lock = partial(_lock, transaction, mode, request.flags | NO_WAIT | IF_PRESENT, savepoint, xid)
        FirstFreeLock(
            leaders, transaction, keys, free_count or 1, lock, self._on_lock_answer, is_awaited
        ).begin()

    def _on_lock_answer(self, status: ClientStatus, moment: int, cells: Sequence[bytes | None]) -> None:
        if status == WAITING:
            self._connection.reply_interim(WAITING, moment)
        else:
            self._connection.reply(status, moment, cells)

    def cancel_lock(self) -> None:
        """Give up the ``LOCK`` in progress, but keep all earlier locks.

        That is the effect of a rollback to a savepoint number above all real ones.
        """
        self._open().unlock(AFTER_ALL_SAVEPOINTS)

    def unlock(self, request: Request) -> None:
        keys, savepoint = keys_of(request.cells()), request.count
        self._connection.end_without_answer()
        if keys:
            self._open().give_back(keys)
        elif not savepoint:
            self._end_transaction()
        elif self._transaction is not None:
            self._transaction.unlock(savepoint)

    # The read set

    def note_reads(self, request: Request) -> None:
        """Carry out ``READ_SET``: keep the key spans that a serializable transaction has read, for validation.

        Only a request with ``EARLY``, which also checks them now, has an answer. So a bad request is reported by making
        the commit fail.
        """
        transaction = self._open()
        try:
            transaction.attempts.reads = self._read_set_of(request, transaction.attempts.reads)
        except Refused as refusal:
            transaction.attempts.reads = None
            transaction.fail(
                failure(steps.OUTDATED, STALE_SNAPSHOT, f"Its reads could not be checked: {refusal}.")
            )
        reads = transaction.attempts.reads
        if not request.flags & EARLY:
            self._connection.end_without_answer()
        elif reads is None:
            self._connection.reply(OK, 0, ())
        else:
            is_wanted = partial(self._connection.awaits, request)
            drive(checking_early(reads, transaction.id, is_wanted), partial(self._on_early_check, request))

    def _read_set_of(self, request: Request, earlier: ReadSet | None) -> ReadSet:
        bounds, at_us = bounds_of(request.cells()), request.moment
        for first in bounds[::2]:
            self._context.spaces.check_moment(first, at_us)
        return ReadSet(self._ranges, bounds, at_us, earlier)

    def _on_early_check(self, request: Request, reply: Reply) -> None:
        if not self._connection.awaits(request):
            return
        if reply.status == steps.DONE:
            self._connection.reply(OK, 0, ())
        else:
            answer_failure(self._connection.reply, reply)

    # Loads and flushes

    def load(self, request: Request) -> None:
        done = partial(self._end_load, loaded_space_of(request))
        if request.size == HEADER_BYTES:
            done(OK, 0, ())
            return
        try:
            self._loader.load(piece_of(request), done)
        except Refused as refusal:
            done(refusal.status, 0, refusal.cells())

    def _end_load(
        self, space: bytes | None, status: ClientStatus, at_us: int, cells: Sequence[bytes | None]
    ) -> None:
        if status != OK:
            self._loader.spoil(space)
        if self._connection.is_closed:
            self._end_transaction()
        self._connection.reply(status, at_us, cells)

    def flush(self, request: Request) -> None:
        if request.flags & NO_WAIT:
            transaction = self._open()
            bounds = [bound for span in transaction.flushed_spans for bound in span]
            self._connection.reply(OK, int(transaction.has_flushed), bounds)
            return
        try:
            keys, values = flushed_writes_of(request, self.is_replayer)
        except Refused as refusal:
            # The client won't send these writes again, even if it catches the error. A later commit would lack them, so
            # doom the transaction.
            self._open().fail(Reply(steps.BROKEN, str(refusal).encode()))
            raise
        self._open().flush(keys, values, self._connection.reply)

    # The commit

    def commit(self, request: Request) -> None:
        if self.is_replayer:
            self._ranges.clock.hear(request.moment)
        if len(request.data) > limits.GATEWAY_DECODED_BYTES_MAX:
            self._context.slicer.add(self._decode_large_commit(request), self._on_decode_failed)
            return
        try:
            cells, space_count = request.cells(), request.count
            keys, values = writes_of(cells[2 * space_count :], self.is_replayer)
            self._commit(self._fates_of(cells, space_count), keys, values)
        except Refused as refusal:
            self._end_commit(refusal.status, 0, refusal.cells())

    def _fates_of(self, cells: list[bytes | None], count: int) -> dict[bytes, bytes]:
        return replayed_fates_of(cells, count) if self.is_replayer else fates_of(cells, count)

    def give_up_commit(self) -> None:
        """Abort the commit in progress, if that is still possible.

        A large commit may still be being decoded, and ``_attempts`` is None then. The mark goes on the open
        transaction, where the commit will find it.
        """
        (self._attempts or self._open().attempts).is_given_up = True

    def _decode_large_commit(self, request: Request) -> SlicedWork[None]:
        """Decode a large ``COMMIT`` request in slices, with other work in between, and then begin the commit.

        Decoding it at once would block the event loop. This node's Raft leaders could then be voted out, and the row
        locks in their memory would be lost.
        """
        space_count = request.count
        slices = slices_of(request.data, space_count)
        fates = self._fates_of(next(slices), space_count)
        keys: list[bytes] = []
        values: list[bytes | None] = []
        for cells in slices:
            next_keys, next_values = writes_of(cells, self.is_replayer)
            if keys and keys[-1] >= next_keys[0]:
                raise Refused("the keys of a commit don't ascend")
            keys += next_keys
            values += next_values
            yield limits.STEP_UNITS
        if self._connection.is_closed:
            self._end_transaction()
        else:
            self._commit(fates, keys, values)

    def _on_decode_failed(self, error: Exception) -> None:
        if not isinstance(error, Refused):
            self._ranges.end_seat(f"a commit has failed: {error!r}")
            raise error
        self._end_commit(error.status, 0, error.cells())

    def _commit(self, fates: dict[bytes, bytes], keys: list[bytes], values: list[bytes | None]) -> None:
        """Begin to commit the client's writes, plus the state keys of the tables and indexes that it creates or drops.

        ``fates`` says which of the two happens to each of these. Raises ``Refused``.
        """
        if self._ranges.is_draining and keys[:1] != [COUNTERS_KEY]:
            raise Refused(SHUTDOWN, STOPPING)
        if self.is_replayer:
            self._commit_replayed(fates, keys, values)
            return
        states = self._loader.states_of(fates) if fates else {}
        if states:
            stored = [space for space in states if states[space] or space in self._loader.building]
            # Insert the state keys so that all keys stay ascending. They sort before every client key except
            # ``HEAD_KEY``, the catalog's version, which a commit of DDL has as its first key.
            at = int(keys[:1] == [HEAD_KEY])
            keys[at:at] = [state_key(space) for space in stored]
            values[at:at] = [states[space] for space in stored]
        if keys and keys[0] == HEAD_KEY:
            self._context.servers.log.begin_entry(keys, values, states)
        transaction, self._transaction = self._open(), None
        flushed = transaction.flushed_spaces
        self._may_commit, self._attempts = bool(keys or flushed), transaction.attempts
        transaction.commit(keys, values, partial(self._on_commit_answer, keys, states, flushed), states)

    def _on_commit_answer(
        self,
        keys: list[bytes],
        states: dict[bytes, bytes | None],
        flushed: list[bytes],
        status: ClientStatus,
        at_us: int,
        cells: Sequence[bytes | None],
    ) -> None:
        self._may_commit, self._attempts = False, None
        if status == OK:
            self._context.sizes.note(keys, [*states, *flushed])
        if status == OK and states:
            self._loader.committed(states, at_us)
        self._end_commit(status, at_us, cells)

    def _commit_replayed(
        self, fates: dict[bytes, bytes], keys: list[bytes], values: list[bytes | None]
    ) -> None:
        """Begin the commit of a standby's replayer, whose writes already have the states and the entries' headers.

        A replayer has table locks only for DDL. Any other commit may go on without it, so its end spares the seat.
        """
        transaction, self._transaction = self._open(), None
        self._may_commit, self._attempts = keys[:1] == [HEAD_KEY], transaction.attempts
        done = partial(self._on_replayed, keys, fates, transaction.flushed_spaces)
        transaction.commit(keys, values, done, few_prefixes(fates))

    def _on_replayed(
        self,
        keys: list[bytes],
        fates: dict[bytes, bytes],
        flushed: list[bytes],
        status: ClientStatus,
        at_us: int,
        cells: Sequence[bytes | None],
    ) -> None:
        if status == OK:
            note_ends(self._context.spaces, fates, at_us)
        self._on_commit_answer(keys, {}, [*fates, *flushed], status, at_us, cells)

    def _end_commit(self, status: ClientStatus, at_us: int, cells: Sequence[bytes | None]) -> None:
        """Answer a ``COMMIT``, which ends the transaction whatever its outcome."""
        self._context.counters.commits += status == OK
        self._context.counters.aborts += status != OK
        self._end_transaction()
        self._connection.reply(status, at_us, cells)
