"""The hybrid logical clock, which gives timestamps to writes that have none from the client.

A coordinator's timestamps only grow, whatever its clock does: each is the wall clock's time or, if that hasn't
advanced, the last timestamp plus one microsecond. Every message between nodes carries the sender's clock, and the
receiver issues only later timestamps from then on. So a write that another write caused, through any chain of nodes,
has the later timestamp.

A peer can push this clock at most ``limits.CLOCK_AHEAD_MAX_US`` ahead of the wall clock, so that one node set to
another year can't take the cluster along. For the same reason the timestamps of cells never advance it.

Source: Kulkarni et al. 2014, "Logical Physical Clocks and Consistent Snapshots in Globally Distributed Databases".
"""

from __future__ import annotations

from ourodb.base import limits
from ourodb.base.ports import Clock


class Timestamps:
    """The clock of one node, in microseconds since the Unix epoch.

    Attributes:
        refused: how many readings of peers were too far ahead.
    """

    __slots__ = ("_clock", "_last_us", "refused")

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._last_us = 0
        self.refused = 0

    def next_us(self) -> int:
        """Return a timestamp later than all that were issued or observed."""
        now_us = self._clock.wall_us()
        self._last_us = now_us if now_us > self._last_us else self._last_us + 1
        return self._last_us

    def now_us(self) -> int:
        """Read the clock for a message's header, without using up a timestamp."""
        now_us = self._clock.wall_us()
        return max(self._last_us, now_us)

    def observe(self, us: int) -> None:
        """Advance the clock to a peer's reading from a message's header."""
        if us > self._last_us:
            bound = self._clock.wall_us() + limits.CLOCK_AHEAD_MAX_US
            if us > bound:
                self.refused += 1
                us = max(bound, self._last_us)
            self._last_us = us
