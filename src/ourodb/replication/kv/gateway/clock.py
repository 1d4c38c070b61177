"""The clock of a seat, which gives the moments of its reads and the least times of its commits.

The seat is the only writer, so its gateway hears the time of every commit. The clock is the latest of these times and
the wall clock, and never falls. A leader stamps a commit later than the clock that it carries. So a moment is after all
commits that have ended, and before all that begin later. A commit that is *in flight* meanwhile may land on either
side, and a read of its keys waits for its outcome.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable

from ourodb.base import limits


class Flight:
    """A commit without a final outcome.

    Attributes:
        keys: those that it writes, ascending.
        after_us: its time will be later.
        leased, lease_us: the modes of its locks without intents, by key, and the end of their lease.
        is_given_up: its client has left, and may look for its rows. If it takes place, the waiting readers fail: it may
            be later than their moments.
        readers: called with True when it ends, or with False when a range has held it up for too long.
    """

    __slots__ = ("after_us", "is_given_up", "key_set", "keys", "lease_us", "leased", "readers")

    def __init__(self, keys: list[bytes], after_us: int) -> None:
        self.keys = keys
        self.key_set = set(keys) if len(keys) <= limits.OPEN_PIECE_KEYS_MAX else None
        self.after_us = after_us
        self.leased: dict[bytes, int] = {}
        self.lease_us = 0
        self.is_given_up = False
        self.readers: list[Callable[[bool], None]] = []

    def has(self, key: bytes) -> bool:
        """A large commit has no set, which would take long to build."""
        if self.key_set is not None:
            return key in self.key_set
        return self.keys[bisect_left(self.keys, key, 0, len(self.keys) - 1)] == key

    def wake(self, has_ended: bool) -> None:
        while self.readers:
            self.readers.pop()(has_ended)


class SeatClock:
    """The clock, and the commits in flight.

    Attributes:
        opened_us: the seat's first moment, which is after all commits of earlier seats.
    """

    def __init__(self, wall_us: Callable[[], int]) -> None:
        self._wall_us = wall_us
        self._now_us = self.opened_us = 0
        self._flights: dict[Flight, None] = {}

    def now_us(self) -> int:
        """Take a moment."""
        self._now_us = max(self._now_us, self._wall_us())
        return self._now_us

    def hear(self, at_us: int) -> None:
        """Note the time of a commit or of a range, before a client sees what it covers."""
        self._now_us = max(self._now_us, at_us)

    def begin_commit(self, keys: list[bytes]) -> Flight:
        """Note a commit of these ascending keys, which is about to be sent."""
        flight = Flight(keys, self.now_us())
        self._flights[flight] = None
        return flight

    def end_commit(self, flight: Flight, at_us: int) -> None:
        """Note a commit's final outcome, after the read indexes have: its time, or 0 if it was aborted."""
        assert not at_us or at_us > flight.after_us, "a commit is later than the clock that it carries"
        self.hear(at_us)
        del self._flights[flight]
        flight.wake(not (flight.is_given_up and at_us > 0))

    def flight_on(self, keys: list[bytes], at_us: int) -> Flight | None:
        """Return a commit in flight that may change one of the keys up to a moment."""
        for flight in self._flights:
            if flight.after_us >= at_us:
                break
            for key in keys:
                if flight.has(key):
                    return flight
        return None

    def flight_holding(self, keys: list[bytes], conflicts: int) -> Flight | None:
        """Return a commit in flight that may have lost its lock on one of the keys, in one of these modes."""
        for flight in self._flights:
            if flight.leased and flight.lease_us <= self._now_us:
                if any(key in flight.leased and conflicts >> flight.leased[key] & 1 for key in keys):
                    return flight
        return None

    def flight_between(self, bounds: list[bytes], at_us: int) -> Flight | None:
        """The same for the keys in some spans. ``bounds`` has the first key and the end of each, ascending."""
        for flight in self._flights:
            if flight.after_us >= at_us:
                break
            place = 0
            while place < len(bounds) and (at := bisect_left(flight.keys, bounds[place])) < len(flight.keys):
                place = bisect_right(bounds, flight.keys[at], place + 1)
                if place % 2:
                    return flight
        return None
