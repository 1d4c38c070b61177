"""A range's promise that its row locks last up to a commit time, so that they need no intents.

An entry of the format ``LEASING`` gives the *lease*, from its stamp on. A leader that may have lost locks raises its
stamp to the lease's end before it gives any. So each later holder reads and commits after all commits within the lease.
That holds whatever the clocks say. The leader first waits for its clock only to keep the stamps from running ahead.
"""

from __future__ import annotations

from ourodb.base import limits
from ourodb.base.ports import Clock


class LockLease:
    """What one replica knows of its range's leases.

    Attributes:
        until_us: the end of the last one that it has applied.
        promised_us: none ends later.
        lost_us: the end of the last one whose locks this leader lacks.
        is_renewing: this leader has queued the entry of the next.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self.until_us = 0
        self.promised_us = 0
        self.is_renewing = False
        self.lost_us = 0
        self._waits_until_ns = 0

    def note(self, until_us: int) -> None:
        """Note the end of a lease that may have been given."""
        self.promised_us = max(self.promised_us, until_us)

    def begin(self, stamp: int) -> None:
        self.until_us = stamp + limits.LOCK_LEASE_US

    def end_renewal(self, error: Exception | None) -> None:
        self.is_renewing = False

    def is_due(self, now_us: int) -> bool:
        """Whether it is time to renew it."""
        return not self.is_renewing and self.until_us - now_us < limits.LOCK_LEASE_US // 2

    def lose_locks(self) -> None:
        """Note that this leader lacks some locks which the leases so far cover."""
        self.lost_us = self.promised_us
        self._waits_until_ns = self._clock.monotonic_ns() + 1000 * limits.LOCK_LEASE_US
        self.is_renewing = False

    def inherit(self, parent: LockLease, *, is_neighbour: bool) -> None:
        """Take over what the leader of a split range still waits for. A range between may have taken the locks."""
        self.lost_us = parent.lost_us if is_neighbour else self.promised_us
        self._waits_until_ns = parent._waits_until_ns

    def is_too_early(self) -> bool:
        """Whether the leader should wait before it raises its stamp to ``lost_us``."""
        return self._clock.wall_us() < self.lost_us and self._clock.monotonic_ns() < self._waits_until_ns
