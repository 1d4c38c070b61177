"""Takes the locks of one step, key by key in ascending order.

A lock is only in the leader's memory, so it costs no entry and no message to followers. Where a key makes the step wait
(``lock_wait``), the taker stops, and its next call goes on at that key.
"""

from __future__ import annotations

from collections.abc import Sequence

from ourodb.base import limits
from ourodb.base.ports import Later
from ourodb.replication.kv.messages import step_requests, steps
from ourodb.replication.kv.messages.protocol import (
    CONFLICTS,
    FIRST_FREE,
    IF_ABSENT,
    IF_PRESENT,
    NO_KEY_UPDATE,
    UPDATE,
)
from ourodb.replication.kv.replica.flushed_locks import mode_of_write
from ourodb.replication.kv.replica.granted_step import GrantedStep
from ourodb.replication.kv.replica.lock_wait import LockWait
from ourodb.storage.engine.families import DATA
from ourodb.storage.records.key_values import value_of
from ourodb.storage.write.pieces import dense_records


def keeps_lock(flags: int, value: bytes | None) -> bool:
    """Whether a ``LOCK`` with these flags keeps its lock on a key with this value.

    With ``IF_ABSENT`` it keeps none on a key that has a value, and with ``IF_PRESENT`` none on a key that has none.
    """
    return not flags & (IF_ABSENT if value else IF_PRESENT)


class LockTaker:
    """The progress of one step through its keys. The methods that lock raise the store's errors.

    Attributes:
        records, holders: for the ``Reply`` to a ``LOCK``, one element for each key that is done.
    """

    def __init__(self, granted: GrantedStep) -> None:
        self.records: list[bytes] = []
        self.holders: list[bytes] = []
        self._granted = granted
        self._at = 0
        """How many of the keys are done."""
        self._record_bytes = 0
        self._keeps_all = True
        self._free_count = 0
        """How many keys ``FIRST_FREE`` has locked."""

    def needs_confirmation(self) -> bool:
        """Whether a majority must confirm this leader before the reply leaves, since a key was read but not locked.

        A deposed leader may return stale values. For a locked key the commit notices that, since the next leader lacks
        the lock. Nothing would notice it for a key without a lock. ``FIRST_FREE`` (lock only the first free rows) is
        exempt once it has locked a row: for the deleted rows that it has skipped, the leader's earlier check of its
        leadership suffices, which holds until the timestamp oracle begins a new period (era).
        """
        return not self._keeps_all and not self._free_count

    def lock_and_read(self, wait: LockWait) -> bool:
        """Lock and read the remaining keys of a ``LOCK``, until all are done or the reply is full.

        Return False if a key is held by another transaction, or must be read from the disk. ``wait`` then resumes the
        step later, or has already ended it under ``NO_WAIT``.
        """
        granted = self._granted
        positions, request = granted.step.positions, granted.step.request
        mode, holder_xid = step_requests.lock_mode_of(request), step_requests.holder_xid_of(request)
        flags: int = request.flags
        number: int = request.request_number
        # A uniqueness check (``IF_ABSENT``) takes no lock on a key that has a value. But a holder in the mode
        # ``UPDATE`` may yet delete that value and so free the key, so the check waits for such a holder.
        conflicts_without_lock = 1 << UPDATE if flags & IF_ABSENT else 0
        read: Sequence[bytes | None | Later] = ()
        first = end = self._at
        are_free = wait.are_all_free(self._at)
        while self._at < len(positions) and self._record_bytes < limits.OPEN_PIECE_BYTES_MAX:
            if wait.must_pause():
                return False
            if self._at == end:
                read = self._read_ahead()
                first, end = end, end + len(read)
            record = read[self._at - first]
            if isinstance(record, Later):
                wait.fetch(self._at)
                return False
            is_kept = keeps_lock(flags, value_of(record))
            if flags & FIRST_FREE and is_kept and self._passes(wait, CONFLICTS[mode]):
                continue
            if not are_free and wait.must_wait(
                self._at, CONFLICTS[mode] if is_kept else conflicts_without_lock
            ):
                return False
            if is_kept:
                granted.table.take(granted.grant, positions[self._at], mode, number, holder_xid)
            else:
                self._keeps_all = False
            self.records.append(record or b"")
            self._record_bytes += len(record or b"")
            self._at += 1
            if flags & FIRST_FREE:
                self.holders.append(steps.NO_HOLDER)
                self._free_count += is_kept
                if self._free_count == step_requests.free_count_of(request):
                    break
        return True

    def _passes(self, wait: LockWait, conflicts: int) -> bool:
        """Skip the next key if another transaction holds a conflicting lock on it, as ``SKIP LOCKED`` does.

        Return whether the key was skipped; the reply then names its holder. A blocker that names no client's
        transaction, such as a commit under way in a compatible mode, isn't skipped but waited for.
        """
        blocker = wait.blocker(self._at, conflicts)
        if blocker is None or len(blocker[0]) != len(steps.NO_HOLDER):
            return False
        self.holders.append(blocker[0])
        self.records.append(b"")
        self._at += 1
        return True

    def _read_ahead(self) -> Sequence[bytes | None | Later]:
        """Read the stored records of the next keys in one batch.

        The reply has a size limit, and records beyond it would be read in vain. So the batch has about as many keys as
        fit into a reply, judging by the average size of the records so far. A large request first tries
        ``dense_records`` for all its keys.
        """
        granted, at = self._granted, self._at
        positions = granted.step.positions
        if not at and len(positions) >= limits.UNREAD_PIECE_KEYS_MIN:
            dense = dense_records(granted.store, granted.stored_keys(positions))
            if dense:
                return dense
        count = min(
            1 + at * limits.OPEN_PIECE_BYTES_MAX // (self._record_bytes + 1), limits.MULTI_GET_KEYS_MAX
        )
        return granted.store.get_all(DATA, granted.stored_keys(positions[at : at + count]), limits.ANY_BYTES)

    def lock_for_writes(self, wait: LockWait) -> bool:
        """Lock each key that the step writes, unless the transaction has a write lock or an intent there already.

        Return False if another transaction is in the way. ``wait`` then resumes the step later, at the same key.
        """
        granted = self._granted
        positions, request = granted.step.positions, granted.step.request
        values, own = list(request.values), granted.own_reader()
        number: int = request.request_number
        while self._at < len(positions):
            if wait.must_pause():
                return False
            position = positions[self._at]
            held = granted.grant.modes.get(position, -1)
            is_written = not values or not isinstance(values[self._at], int)
            if held < NO_KEY_UPDATE and is_written and not granted.has_intent(position):
                mode = mode_of_write(held if own is None else max(held, own.mode_at(position)))
                if wait.must_wait(self._at, CONFLICTS[mode]):
                    return False
                granted.table.take(granted.grant, position, mode, number, 0)
            self._at += 1
        return True

    def lock_for_block(self, wait: LockWait) -> bool:
        """As ``lock_for_writes``, for blocks of values. The transaction has flushed all its locks before.

        A key with a flushed write lock needs no other. The remaining keys, such as index entries, are locked in memory
        until the blocks' entry is applied. Otherwise an index build could lock one after this test, and miss its value.
        """
        granted, own = self._granted, self._granted.own_reader()
        positions = granted.step.positions
        number: int = granted.step.request.request_number
        if own is not None and not own.has_any_in(positions[self._at], positions[-1] + b"\0"):
            own = None
        if own is not None and own.holds_all(positions, NO_KEY_UPDATE):
            return True
        if own is None and wait.are_all_free(self._at):
            granted.table.take_all(granted.grant, positions[self._at :], UPDATE, number, 0)
            return True
        while self._at < len(positions):
            if wait.must_pause():
                return False
            position = positions[self._at]
            held = -1 if own is None else own.mode_at(position)
            if held < NO_KEY_UPDATE:
                if wait.must_wait(self._at, CONFLICTS[mode_of_write(held)]):
                    return False
                granted.table.take(granted.grant, position, mode_of_write(held), number, 0)
            self._at += 1
        return True
