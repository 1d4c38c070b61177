"""What a gateway has last heard from the timestamp oracle, from which it gives *moments*: the timestamps of snapshots.

Other gateways commit too, and this gateway's clock doesn't hear their times. So only the oracle's answer is a moment.
That answer also brings the *head* of the catalog's log, and the invalidations of the other servers' commits. An extra
gateway asks for no invalidations, since only its server's first gateway gives moments.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from ourodb.replication.kv.gateway.read_requests import SeatRanges
from ourodb.replication.kv.gateway.timestamp_proxies import invalidations_for
from ourodb.replication.kv.messages.invalidations import InvalidationLog
from ourodb.replication.kv.messages.protocol import HEAD_AND_ERA
from ourodb.replication.kv.messages.read_messages import ReadReply

NO_MOMENT_YET: Final = 1
"""``invalidations_since_us`` before a gateway's first timestamp. With 0, that request would get no invalidations."""


class Moments:
    """One gateway's latest timestamp, and what has come with it.

    Attributes:
        moment_us: the latest time that the oracle has given to this gateway.
        head: the last entry of the catalog's log as of that time.
        on_head: called when the head has risen.
        on_invalidation: called with each invalidation of another server's commit.
    """

    def __init__(self, ranges: SeatRanges) -> None:
        self.moment_us = NO_MOMENT_YET
        self.head = 0
        self.on_head: Callable[[], None] | None = None
        self.on_invalidation: Callable[[bytes], None] | None = None
        self._seat = ranges.seat
        self._is_extra = ranges.is_extra
        self._clock = ranges.clock
        self._invalidations = InvalidationLog(0)

    def invalidations_since_us(self) -> int:
        """Return the time after which this gateway asks for other servers' cache invalidations; 0: it doesn't."""
        return 0 if self._is_extra else self.moment_us

    def note_timestamp(self, timestamp: ReadReply) -> None:
        """Take in a successful answer of the oracle, before the requests that wait for it get it."""
        assert timestamp.last_us >= self.moment_us or self._is_extra, "the oracle's times rise"
        # While this request was in flight, an extra gateway (a further one of a running server) may have got a later
        # timestamp from its client (``adopt_timestamp``). It then keeps the era (the period for which one check of
        # leadership holds) that came with that one, since this answer's may be older.
        if not self._is_extra or timestamp.last_us > self.moment_us:
            self._clock.era = timestamp.era
        self._note_invalidations(timestamp)
        has_risen, self.head = timestamp.head > self.head, timestamp.head
        self.moment_us = max(self.moment_us, timestamp.last_us)
        if has_risen and self.on_head is not None:
            self.on_head()

    def _note_invalidations(self, timestamp: ReadReply) -> None:
        if self.moment_us == NO_MOMENT_YET:
            # This is the gateway's first timestamp. The oracle may still remember older invalidations, with values for
            # the caches. A restore may have outdated those values without sending any invalidation. So ignore them, and
            # begin the log at this timestamp.
            self._invalidations = InvalidationLog(timestamp.last_us)
            return
        for at_us, invalidation in invalidations_for(timestamp, self._seat, self.moment_us):
            self._invalidations.add(at_us, 0, invalidation)
            if self.on_invalidation is not None:
                self.on_invalidation(invalidation)

    def adopt_timestamp(self, moment_us: int, era: int) -> None:
        """Let an extra gateway take over a snapshot timestamp and era that its server got from the first gateway.

        An extra gateway is a further one of a running server, on another node. The client is about to read at that
        timestamp. The read must carry an era (the period for which one check of leadership holds) that is at least as
        recent, or a deposed leader could answer it. Eras are random numbers and can't be compared, so the gateway takes
        the era only if its timestamp is later than the gateway's own.
        """
        if self._is_extra and moment_us > self.moment_us:
            self._clock.hear(moment_us)
            self.moment_us, self._clock.era = moment_us, era

    def describe(self, cached_us: int | None) -> tuple[int, list[bytes]]:
        """Answer a request for a snapshot: the timestamp, the catalog version and era, and cache invalidations.

        The timestamp is the gateway's latest from the oracle, even if an earlier one would do, since the catalog
        version and the invalidations since ``cached_us`` are as of that one. An era is the period for which one check
        of a range leader's leadership holds. Reads carry it, so that a deposed leader can't answer them.
        """
        cells = [HEAD_AND_ERA.pack(self.head, self._clock.era)]
        if cached_us is not None:
            for committed_us, invalidation in self._invalidations.since(cached_us, self._seat):
                cells += [committed_us.to_bytes(8, "big"), invalidation]
        return self.moment_us, cells

    def head_covering(self, at_us: int) -> int | None:
        """Return a catalog version (head) that includes all DDL committed up to ``at_us``.

        Return None if the gateway's last timestamp is older than that, so that only the oracle can tell.
        """
        return self.head if at_us <= self.moment_us else None
