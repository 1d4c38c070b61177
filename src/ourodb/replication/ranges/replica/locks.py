"""The leader's locks on the partitions of one range.

Locks are in memory and end with the leadership. Each grant has a number that the transaction has to name, so a late
request finds no lock. A transaction's intents (``intents``) are durable, and hold a partition as well.

A lock expires unless its coordinator renews the lease, but not while an entry of that transaction is in flight.
Open transactions have their locks in ``Locks.rows``.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import IntEnum
from typing import Final

from ourodb.base import limits
from ourodb.base.ports import Scheduler
from ourodb.replication.ranges.replica.intents import Intents
from ourodb.replication.ranges.replica.row_locks import RowLocks

GONE_MS: Final = 10_000
"""The least time for which a leader refuses a transaction that has had its turn here, or was given up."""

ENDLESS: Final = 1 << 62


class Purpose(IntEnum):
    """What a transaction wants of a range."""

    TAKE = 0
    """Lock its partitions, once no other transaction holds them."""
    WRITE = 1
    """Commit changes if it still has the locks, and release them."""
    SETTLE = 2
    """Resolve its intents: commit them, or remove them."""
    GIVE_UP = 3
    """Confirm that it has no lock, and no entry in flight."""
    EVALUATE = 6
    """Read its partitions and change them, once no transaction holds them."""
    GRANTED = 7
    """Commit changes under row locks, which the change checks by itself."""


class Holder:
    """The transaction behind a change, and what it wants. The one that takes the locks stands for them in the table.

    Attributes:
        grant: the number of its locks; 0: it has none.
        until_ms: when they expire, unless the lease lasts longer.
        lease_ms: returns when a transaction's lease ends.
        age: when a parallel transaction began, and its id. The lesser one is older.
        wound: asks the coordinator of a parallel transaction to give the locks up; None once it has been asked.
        is_blind: it is a parallel transaction that reads nothing here.
        has_earlier_locks: it is a chain that holds partitions of other ranges.
    """

    __slots__ = (
        "age",
        "grant",
        "has_earlier_locks",
        "is_blind",
        "lease_ms",
        "positions",
        "purpose",
        "transaction",
        "until_ms",
        "wound",
    )

    def __init__(
        self, transaction: bytes, purpose: Purpose, grant: int = 0, positions: frozenset[bytes] = frozenset()
    ) -> None:
        self.transaction = transaction
        self.purpose = purpose
        self.grant = grant
        self.positions = positions
        self.until_ms = 0
        self.lease_ms: Callable[[bytes], int] | None = None
        self.age: tuple[int, bytes] | None = None
        self.wound: Callable[[], None] | None = None
        self.has_earlier_locks = self.is_blind = False


class Locks:
    """The lock table of one range; true while some partitions are held.

    Attributes:
        freed_ms: when, at the latest, a lock that a request waits for is released; ``ENDLESS``: unknown.
        on_wait: called with a partition for which a request begins to wait.
        tentative: by transaction, the locks of parallel transactions that may still wait in other ranges.
        rows: the locks of open transactions; None until one asks.
    """

    def __init__(self, intents: Intents, now_ms: Callable[[], int], on_wait: Callable[[bytes], None]) -> None:
        self.freed_ms = ENDLESS
        self.on_wait = on_wait
        self.tentative: dict[bytes, Holder] = {}
        self.rows: RowLocks | None = None
        self._intents = intents
        self.now_ms = now_ms
        self._holders: dict[bytes, Holder] = {}
        """The holders, by position."""
        self._grants: dict[bytes, Holder] = {}
        """The holders, by transaction."""
        self._gone: set[bytes] = set()
        self._gone_before: set[bytes] = set()
        """The transactions that were retired since ``_gone_since_ms``, and in the period before."""
        self._gone_since_ms = 0
        self._last = 0
        self._term = 0
        self._is_awaiting = False

    def __bool__(self) -> bool:
        return bool(self._holders or self._intents.by_position)

    @property
    def row_count(self) -> int:
        """The number of the row locks and intents."""
        return len(self._intents.by_position) + (0 if self.rows is None else self.rows.count)

    @property
    def are_many(self) -> bool:
        """Whether large open transactions are under way here."""
        return self.row_count >= limits.MANY_LOCKS_MIN

    def follow(self, term: int) -> None:
        """Drop the locks of other terms, since this node leads in this one."""
        if term != self._term:
            self._term = term
            self._holders.clear()
            self._grants.clear()
            self.tentative.clear()

    def first_held(self, positions: frozenset[bytes], transaction: bytes) -> bytes:
        """The first of these partitions that another transaction holds; empty: none. Drops the expired locks of all."""
        first = b""
        for position in positions:
            if self._is_locked(position, transaction) or self._intents.blocks(position, transaction):
                first = min(first or position, position)
        return first

    def first_locked(self, positions: frozenset[bytes], transaction: bytes) -> bytes:
        """As ``first_held``, without regard to intents."""
        return min(
            [position for position in positions if self._is_locked(position, transaction)], default=b""
        )

    def _is_locked(self, position: bytes, transaction: bytes) -> bool:
        lock = self._holders.get(position)
        if lock is None or lock.transaction == transaction:
            return False
        if lock.until_ms <= self.now_ms():
            lock.until_ms = 0 if lock.lease_ms is None else lock.lease_ms(lock.transaction)
            if lock.until_ms <= self.now_ms():
                self.drop(lock.transaction)
                return False
        self.freed_ms = min(self.freed_ms, lock.until_ms)
        return True

    def await_freed(self, scheduler: Scheduler, recheck: Callable[[], None]) -> None:
        """Call ``recheck`` when a lock that a request waits for is too old."""
        until_ms, self.freed_ms = self.freed_ms, ENDLESS
        if until_ms == ENDLESS or self._is_awaiting:
            return
        self._is_awaiting = True

        def wake() -> None:
            self._is_awaiting = False
            recheck()

        scheduler.after(max(until_ms - self.now_ms(), 1), wake)

    def take(self, holder: Holder) -> None:
        """Lock these partitions for a transaction, and give the holder the number of the grant."""
        lock = self._grants.setdefault(holder.transaction, holder)
        if lock is holder:
            self._last += 1
            # The number includes the term, so no other leader accepts it.
            holder.grant = self._term << 32 | self._last
        else:
            holder.grant = lock.grant
            lock.positions |= holder.positions
        lock.until_ms = self.now_ms() + limits.TRANSACTION_LEASE_MS
        if lock.age is not None:
            self.tentative[lock.transaction] = lock
        for position in holder.positions:
            self._holders[position] = lock

    def has(self, holder: Holder) -> bool:
        """Whether the transaction still has its grant, and the grant covers these partitions."""
        lock = self._grants.get(holder.transaction)
        return lock is not None and lock.grant == holder.grant and holder.positions <= lock.positions

    def has_any(self, transaction: bytes) -> bool:
        return transaction in self._grants or (self.rows is not None and transaction in self.rows.grants)

    def has_lost(self, holder: Holder) -> bool:
        """Whether the transaction comes too late for what it wants."""
        if holder.purpose is Purpose.TAKE:
            return self.is_gone(holder.transaction)
        return holder.purpose is Purpose.WRITE and not self.has(holder)

    def keep(self, transaction: bytes) -> None:
        """Keep a transaction's locks from expiring, since an entry of it is in flight."""
        lock = self._grants.get(transaction)
        if lock is not None:
            lock.until_ms = ENDLESS

    def give_up(self, transaction: bytes) -> None:
        """Release a transaction's locks, and refuse it from now on."""
        self.drop(transaction)
        self.retire(transaction)
        if self.rows is not None:
            self.rows.void(transaction)

    def retire(self, transaction: bytes) -> None:
        """Refuse a transaction any further turn."""
        now_ms = self.now_ms()
        if now_ms - self._gone_since_ms > GONE_MS:
            self._gone, self._gone_before, self._gone_since_ms = set(), self._gone, now_ms
        self._gone.add(transaction)

    def is_gone(self, transaction: bytes) -> bool:
        """Whether a transaction was retired."""
        return transaction in self._gone or transaction in self._gone_before

    def drop_from(self, start: bytes) -> None:
        """Release the locks of the transactions that hold a partition at or after a position."""
        for lock in [lock for position, lock in self._holders.items() if position >= start]:
            self.drop(lock.transaction)
        if self.rows is not None:
            self.rows.take_out(start)

    def drop(self, transaction: bytes) -> None:
        """Release a transaction's locks."""
        lock = self._grants.pop(transaction, None)
        if lock is not None:
            self.tentative.pop(transaction, None)
            for position in lock.positions:
                if self._holders.get(position) is lock:
                    del self._holders[position]
