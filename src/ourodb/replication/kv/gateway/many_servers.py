"""The ``ServingMode`` of a cluster in which every node runs a PostgreSQL server.

Other gateways commit too, and this gateway's clock doesn't hear their times. So only the timestamp oracle's answer is a
moment. That answer also brings the *head* of the catalog's log, and the invalidations of the other servers' commits.
An extra gateway asks for no invalidations, since only its server's first gateway gives moments.

Work that a lone gateway does for all nodes at once would grow with the square of the cluster if every gateway did it.
Heartbeats and the deletion of records therefore take turns here. Table locks, DDL and the like are in ``servers``.
"""

from __future__ import annotations

from collections.abc import Callable, Collection

from ourodb.base import limits
from ourodb.base.time_slices import SlicedWork, waiting
from ourodb.cluster.gossip import features
from ourodb.cluster.topology.ranges import Range
from ourodb.replication.kv.gateway.quorum_checks import QuorumCheck, QuorumChecks
from ourodb.replication.kv.gateway.read_requests import SeatRanges
from ourodb.replication.kv.gateway.serving_mode import NO_MOMENT_YET
from ourodb.replication.kv.gateway.timestamp_proxies import invalidations_for
from ourodb.replication.kv.messages import steps
from ourodb.replication.kv.messages.invalidations import Allowance, InvalidationLog, Span
from ourodb.replication.kv.messages.protocol import HEAD_AND_ERA
from ourodb.replication.kv.messages.read_messages import OnReadReply, ReadReply
from ourodb.storage.records.record import greatest_timestamp


class ManyServers:
    """Implements ``ServingMode``.

    Attributes:
        moment_us: the latest time that the oracle has given to this gateway.
        head: the last entry of the catalog's log as of that time.
        on_head: called when the head has risen.
    """

    def __init__(self, ranges: SeatRanges) -> None:
        self.moment_us = NO_MOMENT_YET
        self.head = 0
        self.on_head: Callable[[], None] | None = None
        self._seat = ranges.seat
        self._is_extra = ranges.is_extra
        self._clock = ranges.clock
        self._store = ranges.client.range_store
        self._peers = ranges.client.peers
        self._quorum_checks = QuorumChecks(ranges)
        self._invalidations = InvalidationLog(0)
        self._on_invalidation: Callable[[bytes], None] | None = None
        self._allowance, self._renewed_s = Allowance(1, 1), -1

    # Timestamp requests

    def begin_quorum_check(self, range_: Range) -> QuorumCheck | None:
        return self._quorum_checks.begin(range_)

    def invalidations_since_us(self) -> int:
        return 0 if self._is_extra else self.moment_us

    def note_timestamp(self, timestamp: ReadReply) -> None:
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
            # the caches. A restore or a single server's commit may have outdated those values without sending any
            # invalidation. So ignore them, and begin the log at this timestamp.
            self._invalidations = InvalidationLog(timestamp.last_us)
            return
        for at_us, invalidation in invalidations_for(timestamp, self._seat, self.moment_us):
            self._invalidations.add(at_us, 0, invalidation)
            if self._on_invalidation is not None:
                self._on_invalidation(invalidation)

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

    # Moments

    def lacks_moment(self, wanted_us: int) -> bool:
        return wanted_us > self.moment_us

    def choose_moment(self, timestamp: ReadReply, proposed_us: int | None) -> int:
        return timestamp.last_us

    def describe_moment(self, at_us: int, cached_us: int | None) -> tuple[int, list[bytes]]:
        """Answer a request for a snapshot: the timestamp, the catalog version and era, and cache invalidations.

        The timestamp is the gateway's latest from the oracle, and not ``at_us``, since the catalog version and the
        invalidations since ``cached_us`` are as of that latest one. An era is the period for which one check of a range
        leader's leadership holds. Reads carry it, so that a deposed leader can't answer them.
        """
        cells = [HEAD_AND_ERA.pack(self.head, self._clock.era)]
        if cached_us is not None:
            for committed_us, invalidation in self._invalidations.since(cached_us, self._seat):
                cells += [committed_us.to_bytes(8, "big"), invalidation]
        return self.moment_us, cells

    # Locks

    def can_lock_first_free(self) -> bool:
        return self._peers.supports(features.FIRST_FREE_LOCKS)

    def is_foreign(self, transaction: bytes) -> bool:
        return bool(transaction) and steps.seat_of(transaction) != self._seat

    def next_entry(self) -> int:
        return self.head + 1

    def commit_time_of(self, record: bytes) -> int:
        return greatest_timestamp(record)

    def moment_of_lock(self, newest_us: int) -> int:
        return newest_us

    def head_covering(self, at_us: int) -> int | None:
        return self.head if at_us <= self.moment_us else None

    def nodes_per_heartbeat(self, nodes: int, new_transactions: int) -> int:
        """Return how many nodes get the next heartbeat, which lists the gateway's open transactions. Nodes take turns.

        Each node's turn must come before its lease on this gateway's locks expires. And a leader keeps an ended
        transaction's lock set (grant) until a heartbeat, so a gateway with many new transactions tells more nodes.
        """
        for_leases = -(-nodes // limits.HEARTBEAT_TURNS_MAX)
        for_grants = new_transactions // limits.HEARTBEAT_TRANSACTIONS
        return min(nodes, max(limits.HEARTBEAT_NODES_MIN, for_leases, for_grants))

    # Commits

    def take_invalidation(self, keys: list[bytes], spaces: Collection[bytes], flushed: list[Span]) -> bytes:
        return self._present_allowance().take_invalidation(keys, spaces, flushed)

    def take_values(self, size: int) -> bool:
        return self._present_allowance().take_values(size)

    def _present_allowance(self) -> Allowance:
        now_s = self._peers.now_ms() // 1000
        if now_s != self._renewed_s:
            seats = self._store.view.seats
            servers = sum(not seat.server for seat in seats.values())
            self._allowance, self._renewed_s = Allowance(max(len(seats), 1), max(servers, 1)), now_s
        return self._allowance

    def timestamp_for_leaders(self, timestamp: ReadReply) -> ReadReply | None:
        return timestamp

    def ranges_per_deletion(self, records: int) -> int:
        """Return in how many ranges one round deletes needless commit records, if ``records`` of them are waiting.

        Each deletion costs its range a log entry. So only a few ranges take their turn in a round, while the others'
        records gather into larger batches. A longer backlog gets more ranges.
        """
        return max(limits.FORGET_RANGES_MIN, records // limits.FORGET_RECORDS)

    # Spaces

    def maker_suffix(self) -> bytes:
        """Return this gateway's seat number, for the stored ``BUILDING`` state of a table or index that it loads.

        Other gateways then don't clean up the unfinished load until this seat (the gateway's registration) is fenced,
        which means that it can't commit any more.
        """
        return self._seat.to_bytes(8, "big")

    def follow_writes(
        self, listener: Callable[[bytes], None], ask_oracle: Callable[[OnReadReply], None]
    ) -> SlicedWork[None]:
        self._on_invalidation = listener
        yield from waiting(ask_oracle)
