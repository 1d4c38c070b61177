"""A range's promise that its row locks last up to a commit time, so that they need no intents.

An entry of the format ``LEASING`` gives the *lease*, from its stamp on. A leader that may have lost locks raises its
stamp to the lease's end before it gives any. So each later holder reads and commits after all commits within the lease.
That holds whatever the clocks say. The leader first waits for its clock only to keep the stamps from running ahead.
"""

from __future__ import annotations

from ourodb.base import limits


class LockLease:
    """What one replica knows of its range's leases.

    Attributes:
        until_us: the end of the last one that it has applied.
        promised_us: none ends later.
        is_renewing: this leader has queued the entry of the next.
    """

    def __init__(self) -> None:
        self.until_us = 0
        self.promised_us = 0
        self.is_renewing = False
        self._lost_us = 0
        self._waits_until_ms = 0

    def note(self, stamp: int) -> None:
        """Note that a lease may have begun at this time, or before."""
        self.promised_us = max(self.promised_us, stamp + limits.LOCK_LEASE_US)

    def begin(self, stamp: int) -> None:
        self.until_us = stamp + limits.LOCK_LEASE_US

    def end_renewal(self, error: Exception | None) -> None:
        self.is_renewing = False

    def is_due(self, now_us: int) -> bool:
        """Whether it is time to renew it."""
        return not self.is_renewing and self.until_us - now_us < limits.LOCK_LEASE_US // 2

    def lose_locks(self, now_ms: int) -> None:
        """Note that this leader lacks some locks which the leases so far cover."""
        self._lost_us, self._waits_until_ms = self.promised_us, now_ms + limits.LOCK_LEASE_US // 1000
        self.is_renewing = False

    def inherit(self, parent: LockLease) -> None:
        """Take over what the leader of a split range still has to wait for."""
        self._lost_us, self._waits_until_ms = parent._lost_us, parent._waits_until_ms

    def is_behind(self, stamp: int) -> bool:
        """Whether a leader with this stamp may not give locks."""
        return stamp < self._lost_us

    def next_stamp(self, wall_us: int, now_ms: int) -> int:
        """The stamp with which it may; 0 while it should wait."""
        return self._lost_us if wall_us >= self._lost_us or now_ms >= self._waits_until_ms else 0
