"""A gateway's clock: the latest of the wall clock and all times that it has heard. It never falls.

Each timestamp request brings it to the timestamp oracle (``oracle_client``). Other gateways commit too, so a reading of
this clock is no snapshot: those come from the oracle (``moments``).
"""

from __future__ import annotations

from collections.abc import Callable


class SeatClock:
    """The clock of one gateway.

    Attributes:
        era: the era of the last timestamp request; 0: none has named one.
    """

    def __init__(self, wall_us: Callable[[], int], timestamp_us: Callable[[], int]) -> None:
        """
        Args:
            timestamp_us: returns the present time on the scale of commit timestamps, which differs from the wall
                clock's after the clocks were stepped (``base.timeline``).
        """
        self.wall_us = wall_us
        self._timestamp_us = timestamp_us
        self._now_us = self.era = 0

    def now_us(self) -> int:
        """Return the present time, which never falls."""
        self._now_us = max(self._now_us, self._timestamp_us())
        return self._now_us

    def hear(self, at_us: int) -> None:
        """Advance the clock to a timestamp from a leader or the oracle.

        Call it before a client sees data of that time, so that the client's next snapshot includes that data.
        """
        self._now_us = max(self._now_us, at_us)
