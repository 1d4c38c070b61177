"""The part of a leader's lock table that open transactions use: locks in four modes, with a queue for each row.

All locks of a transaction in a range belong to one *grant*. No other grant has its name, so a transaction that names
its grant learns whether a lock has lasted. The table ends with its term, but a split, a merge and a planned change of
leader (``lock_transfer``) pass the grants on. A waiter waits only for holders whose modes conflict with its own, never
for other waiters, so an upgrade can't wait for a transaction that waits for it.

The keys of a commit's last entry have *unlogged intents*: a stamp on their locks, which ends only with these.
"""

from __future__ import annotations

import struct
from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Sequence
from itertools import islice
from typing import Final

from ourodb.base import limits
from ourodb.replication.ranges.replica.intents import Intents
from ourodb.replication.ranges.replica.row_intents import mode_of, writes

FIRST_TERM: Final = 2
"""The term of a range's first leader: every log begins with a snapshot of term 1."""

Blocker = tuple[bytes, int]
"""The transaction that a lock waits for, and its xid. An intent has no xid, and no transaction if its mode fits."""

FormerName = tuple[bytes, bytes, bytes | None]
"""The name that a grant had before a merge, and the start and the end of the positions for which it still counts."""

_NAME: Final = struct.Struct(">IIQ")
_pack_name: Final = _NAME.pack


def origin_of(name: bytes) -> tuple[int, int]:
    """Return the range and the term in which a grant got this name."""
    number, term, _ = _NAME.unpack(name)
    return number, term


class RowGrant:
    """A *grant*: the locks of one transaction in one range.

    Attributes:
        modes: the strongest mode in which it holds each position.
        intended, intended_us: the ascending positions that were given unlogged intents, and their stamp.
        request_number: the number of its latest request. Earlier ones are late, and are refused.
        named_ms: when the gateway was first told its name; -1: never, so its loss aborts nothing.
        is_writing: an entry of it is queued or in flight, so its locks stay.
        is_void: it counts as lost, and its locks are about to go.
        awaited, conflicts, wake: the position in whose queue it is, the modes that it waits for, and its callback.
        reported_xid: the last holder that the leader has named to its gateway between the polls of this wait.
    """

    def __init__(self, transaction: bytes, name: bytes) -> None:
        self.transaction = transaction
        self.name = name
        self.former_names: list[FormerName] = []
        self.modes: dict[bytes, int] = {}
        self.request_number = 0
        self.intended: list[bytes] = []
        self.intended_us = 0
        self.named_ms = -1
        self.is_writing = False
        self.is_void = False
        self.awaited = b""
        self.conflicts = self.reported_xid = 0
        self.wake: Callable[[], None] | None = None

    def had_name(self, name: bytes, position: bytes) -> bool:
        """Whether the grant had this name, before a merge, in the range of this position."""
        for former, start, end in self.former_names:
            if former == name and start <= position and (end is None or position < end):
                return True
        return False

    def names_within(self, start: bytes, end: bytes | None) -> list[FormerName]:
        """Return the present and the former names, each for no more than the positions [start, end)."""
        names: list[FormerName] = [(self.name, start, end)]
        for name, first, last in self.former_names:
            until = end if last is None else last if end is None else min(last, end)
            if until is None or max(first, start) < until:
                names.append((name, max(first, start), until))
        return names

    def intends(self, position: bytes) -> bool:
        """Whether the transaction has an unlogged intent at a position."""
        intended = self.intended
        if not intended or position not in self.modes:
            return False
        return intended[bisect_left(intended, position, 0, len(intended) - 1)] == position


class RowLock:
    """A lock, or the upgrade of one, with the number and the xid of the request that took it."""

    __slots__ = ("grant", "holder_xid", "mode", "request_number")

    def __init__(self, grant: RowGrant, mode: int, request_number: int, holder_xid: int) -> None:
        self.grant = grant
        self.mode = mode
        self.request_number = request_number
        self.holder_xid = holder_xid


_NO_LOCKS: Final[list[RowLock]] = []


class RowLocks:
    """The row locks of one range in one term.

    Attributes:
        grants: the grants, by transaction.
        intending: the grants that may have unlogged intents.
        counters: how far each sequence has counted, by position. It lasts and travels as a lock does.
        readers: the callbacks of the reads that wait for an unlogged intent.
        era: the last era in which a majority has confirmed this leader.
        losses: how often it has taken the locks of transactions that may still commit.
        is_inherited: it began with the locks of an earlier leader, or of the range that it was split from.
        given_up: the latest transactions that ``void`` has taken locks from.
        size: about the bytes that the locks take.
        closed_until_ms: until then only transactions that hold locks here get more.
        drains: how many drains wait for the holders to end (``drain``).
        changed: while the table is being copied, the positions whose locks have changed.
    """

    def __init__(self, number: int, term: int, intents: Intents) -> None:
        self.term = term
        self.grants: dict[bytes, RowGrant] = {}
        self.intending: dict[RowGrant, None] = {}
        self.counters: dict[bytes, bytes] = {}
        self.readers: list[Callable[[], None]] = []
        self.era = self.losses = self.size = 0
        self.is_inherited = False
        self.given_up: deque[bytes] = deque(maxlen=limits.LOCK_LOSSES_KEPT_MAX)
        self.closed_until_ms = 0
        self.drains = 0
        self.changed: dict[bytes, None] | None = None
        self._number = number
        self._intents = intents
        self._last = 0
        self._locks: dict[bytes, list[RowLock]] = {}
        """The locks by position. No list ever changes, so the positions of one request share theirs."""
        self._newest: list[RowLock] = []
        self._queues: dict[bytes, dict[RowGrant, None]] = {}

    def grant_of(self, transaction: bytes) -> RowGrant:
        """The transaction's grant, or a new one."""
        grant = self.grants.get(transaction)
        if grant is None:
            grant = self.grants[transaction] = RowGrant(transaction, self._new_name())
        return grant

    def _new_name(self) -> bytes:
        self._last += 1
        return _pack_name(self._number, self.term, self._last)

    def positions(self) -> list[bytes]:
        """Return the locked positions."""
        return list(self._locks)

    def locks_at(self, position: bytes) -> Sequence[RowLock]:
        """Return a position's locks, oldest first. The positions of one request mostly give the same object."""
        return self._locks.get(position) or _NO_LOCKS

    def blocker(self, grant: RowGrant, position: bytes, conflicts: int) -> Blocker | None:
        """Return another holder in one of these modes, or an intent that leaves the newest value open."""
        locks = self._locks.get(position)
        if locks is not None:
            for lock in locks:
                if conflicts >> lock.mode & 1 and lock.grant is not grant:
                    return lock.grant.transaction, lock.holder_xid
            for lock in locks:
                if lock.grant is not grant and lock.grant.intends(position):
                    return b"", 0
        return self._blocking_intent(grant, position, conflicts)

    def _blocking_intent(self, grant: RowGrant, position: bytes, conflicts: int) -> Blocker | None:
        intents = self._intents.by_position.get(position)
        if intents is not None:
            for transaction, intent in intents.items():
                if transaction != grant.transaction:
                    if conflicts >> mode_of(intent) & 1:
                        return transaction, 0
                    if writes(intent):
                        return b"", 0
        return None

    def take(self, grant: RowGrant, position: bytes, mode: int, request_number: int, holder_xid: int) -> None:
        """Lock a position that has no blocker."""
        if grant.modes.get(position, -1) < mode:
            grant.modes[position] = mode
            last = self._newest[0] if self._newest else None
            if (
                last is None
                or last.grant is not grant
                or last.request_number != request_number
                or last.mode != mode
            ):
                self._newest = [RowLock(grant, mode, request_number, holder_xid)]
            others = self._locks.get(position)
            self._locks[position] = self._newest if others is None else others + self._newest
            self.size += limits.ROW_LOCK_BYTES + len(position)
            if self.changed is not None:
                self.changed[position] = None

    def are_free(self, positions: list[bytes]) -> bool:
        """Whether no transaction has a lock in memory or a logged intent at any of these positions."""
        intents = self._intents.by_position
        if intents and not intents.keys().isdisjoint(positions):
            return False
        return not self._locks or self._locks.keys().isdisjoint(positions)

    def take_all(
        self, grant: RowGrant, positions: list[bytes], mode: int, request_number: int, holder_xid: int
    ) -> None:
        """Lock distinct positions that ``are_free``."""
        locks = [RowLock(grant, mode, request_number, holder_xid)]
        grant.modes.update(dict.fromkeys(positions, mode))
        self._locks.update(dict.fromkeys(positions, locks))
        self.size += limits.ROW_LOCK_BYTES * len(positions) + sum(map(len, positions))
        if self.changed is not None:
            self.changed.update(dict.fromkeys(positions))

    def release(self, grant: RowGrant, position: bytes, undo_from: int = 0) -> None:
        """Undo what the grant's requests from this number on have taken at a position, and let its waiters go on."""
        if grant.modes.pop(position, -1) < 0:
            return
        kept: list[RowLock] = []
        for lock in self._locks.pop(position):
            if lock.grant is not grant:
                kept.append(lock)
            elif lock.request_number < undo_from:
                kept.append(lock)
                grant.modes[position] = lock.mode
            else:
                self.size -= limits.ROW_LOCK_BYTES + len(position)
        if kept:
            self._locks[position] = kept
        if not grant.modes:
            self.intending.pop(grant, None)
        if self.changed is not None:
            self.changed[position] = None
        self.wake(position)

    def release_all(self, grant: RowGrant, positions: list[bytes], undo_from: int) -> None:
        """``release`` each of the positions. Most have a single lock and no waiter, and take a shorter way."""
        if not grant.modes:
            return
        is_plain = not undo_from and not self._queues and self.changed is None
        for position in positions:
            locks = self._locks.get(position) if is_plain else None
            if locks is not None and len(locks) == 1 and locks[0].grant is grant:
                del self._locks[position], grant.modes[position]
                self.size -= limits.ROW_LOCK_BYTES + len(position)
            else:
                self.release(grant, position, undo_from)
        if not grant.modes:
            self.intending.pop(grant, None)

    def clear(self, positions: list[bytes]) -> None:
        """Free all locks of these positions."""
        for position in positions:
            for lock in self.locks_at(position):
                self.release(lock.grant, position)

    # Unlogged intents

    def intend(self, grant: RowGrant, positions: list[bytes], at_us: int) -> None:
        """Replace a grant's unlogged intents."""
        grant.intended, grant.intended_us = positions, at_us
        self.intending[grant] = None

    def hides(self, start: bytes, end: bytes, at_us: int, reader: bytes = b"") -> bool:
        """Whether a position in [start, end) has another transaction's unlogged intent from before a moment."""
        for grant in self.intending:
            if grant.intended_us < at_us and grant.transaction != reader:
                for at in range(bisect_left(grant.intended, start), bisect_left(grant.intended, end)):
                    if grant.intended[at] in grant.modes:
                        return True
        return False

    def wake_readers(self) -> None:
        readers, self.readers = self.readers, []
        for reader in readers:
            reader()

    # Queues

    def wait(self, grant: RowGrant, position: bytes, conflicts: int, wake: Callable[[], None]) -> None:
        """Put the grant into a position's queue. If it is there already, it keeps its place."""
        if grant.awaited != position:
            self.leave(grant)
            self._queues.setdefault(position, {})[grant] = None
        grant.awaited, grant.conflicts, grant.wake = position, conflicts, wake

    def is_near_front(self, grant: RowGrant) -> bool:
        """Whether a grant is near the front of the queue in which it waits."""
        return grant in islice(self._queues[grant.awaited], limits.ROW_LOCK_FRONT_WAITERS)

    def has_waiters(self, positions: Sequence[bytes]) -> bool:
        return bool(self._queues) and not self._queues.keys().isdisjoint(positions)

    def leave(self, grant: RowGrant) -> None:
        """End the grant's wait, if it has one."""
        if grant.awaited:
            queue = self._queues[grant.awaited]
            del queue[grant]
            if not queue:
                del self._queues[grant.awaited]
            grant.awaited, grant.wake, grant.reported_xid = b"", None, 0

    def wake(self, position: bytes) -> None:
        """Let those waiters of a position go on, in their order, that have no blocker any more."""
        queue = self._queues.get(position)
        if queue is not None:
            for grant in list(queue):
                if grant.wake is not None and self.blocker(grant, position, grant.conflicts) is None:
                    grant.wake()

    # The end of grants

    def void(self, transaction: bytes) -> None:
        """Let no further entry of the transaction be made under its present grant."""
        if transaction in self.grants:
            self.grants[transaction].is_void = True
            self.given_up.append(transaction)

    def expire(self, is_alive: Callable[[bytes], bool]) -> None:
        """Void the grants of the transactions that have ended, and free some locks of void grants."""
        left = limits.ROW_LOCKS_FREED_PER_TICK_MAX
        for grant in list(self.grants.values()):
            grant.is_void = grant.is_void or not is_alive(grant.transaction)
            if grant.is_void and not grant.is_writing:
                for position in list(islice(grant.modes, left)):
                    self.release(grant, position)
                    left -= 1
                if not grant.modes:
                    del self.grants[grant.transaction]
                    self.intending.pop(grant, None)
                    self._newest = []

    def take_out(self, start: bytes) -> dict[bytes, list[RowLock]]:
        """Remove the locks and counters from a position on, and return the locks."""
        self.counters = {position: each for position, each in self.counters.items() if position < start}
        found = {position: locks for position, locks in self._locks.items() if position >= start}
        for position, locks in found.items():
            del self._locks[position]
            for lock in locks:
                lock.grant.modes.pop(position, None)
                self.size -= limits.ROW_LOCK_BYTES + len(position)
        for grant in self.intending:
            grant.intended = grant.intended[: bisect_left(grant.intended, start)]
        return found

    def split_off(self, number: int, start: bytes, intents: Intents) -> RowLocks:
        """Return the table of a range that was split off. It counts only if this node is that range's first leader."""
        table = RowLocks(number, FIRST_TERM, intents)
        table.is_inherited = True
        table.counters = {position: each for position, each in self.counters.items() if position >= start}
        for old in self.grants.values():
            grant = table.grants[old.transaction] = RowGrant(old.transaction, old.name)
            grant.request_number, grant.named_ms, grant.is_void = (
                old.request_number,
                old.named_ms,
                old.is_void,
            )
            grant.former_names = old.former_names
            if old in self.intending:
                table.intend(grant, old.intended, old.intended_us)
        for position, locks in self.take_out(start).items():
            for lock in locks:
                table.take(
                    table.grants[lock.grant.transaction],
                    position,
                    lock.mode,
                    lock.request_number,
                    lock.holder_xid,
                )
        return table

    def absorb(self, right: RowLocks, border: bytes) -> None:
        """Take over the locks of a range that has merged into this one, without their unlogged intents.

        Each of that range's grants gets a new name. Each old name counts only on its own side of the
        border, since the other side may once have had that name too, and lost its locks.
        """
        for old in right.grants.values():
            own = self.grants.get(old.transaction)
            left_names = [] if own is None else own.names_within(b"", border)
            grant = self.grant_of(old.transaction)
            grant.name, grant.former_names = self._new_name(), left_names + old.names_within(border, None)
            grant.request_number = max(grant.request_number, old.request_number)
            grant.named_ms = max(grant.named_ms, old.named_ms)
            grant.is_void = grant.is_void or old.is_void
            grant.modes.update(old.modes)
        for locks in right._locks.values():
            for lock in locks:
                lock.grant = self.grants[lock.grant.transaction]
        self._locks.update(right._locks)
        self.counters.update(right.counters)
        self.size += right.size

    @property
    def count(self) -> int:
        """The number of locked positions."""
        return len(self._locks)

    @property
    def held_since_ms(self) -> int | None:
        """Since when the oldest transaction holds locks that would abort without this table; None: none does."""
        grants = [each for each in self.grants.values() if each.modes and not each.is_void]
        return min([each.named_ms for each in grants if each.named_ms >= 0], default=None)
