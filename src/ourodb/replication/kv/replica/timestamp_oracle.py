"""The timestamp oracle, which puts all commits in one order although the machines' clocks disagree.

It works as Percolator's does, but is no separate service: it is the leader of the first range. Its times stay below a
stored *ceiling*, at which its successor starts. So they rise whatever the clocks say. A restore replaces the table, and
with it the ceiling: the oracle stores another before it gives a time. If it dies first, the next seat's fence still
tells the gateway of all commits.

An *era* is the period for which one check of leadership holds. A new one begins with each oracle, and before a gateway
relies on a leader that may lack some locks. So no other leader has given a lock or taken a write in the era in which a
majority has confirmed a range's leader.

It also gives the moments. It keeps each commit's *invalidation* in memory, and a request's answer has those that the
gateway lacks. It leads the range of the catalog's *head*, so the head's commit takes its time here.
Later timestamp requests wait for that one entry, and name the new head.

Source: the timestamp oracle of Peng and Dabek 2010, "Large-scale incremental processing".
See docs/internals/commit.md for the departures from it.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from ourodb.base import limits
from ourodb.base.ports import DiskRoom, Later, Ports
from ourodb.cql.schema.names import POSTGRES_KEYSPACE, POSTGRES_TABLE
from ourodb.errors import StoreReadOnly
from ourodb.replication.kv.messages.invalidations import InvalidationLog
from ourodb.replication.kv.messages.protocol import HEAD_KEY, OWN_SPACE
from ourodb.replication.kv.messages.read_messages import (
    ASKS_VOTER,
    DEPOSED,
    DONE,
    ELSEWHERE,
    NEW_ERA,
    NEW_TIME,
    OnReadReply,
    ReadReply,
    TimestampRequest,
)
from ourodb.replication.ranges.replica.pieces import rows_piece
from ourodb.replication.ranges.replica.queue import Change
from ourodb.replication.ranges.replica.replica import RangeReplica
from ourodb.replication.ranges.store import RangeStore
from ourodb.storage.engine.families import DATA
from ourodb.storage.records.key_values import value_of
from ourodb.storage.records.keys import ROW_BYTE
from ourodb.storage.records.pieces import position_of

CEILING_KEY: Final = OWN_SPACE[:-1]
"""The ceiling's key. It precedes ``OWN_SPACE``, where 0.3.0 would take it for a state in a restored backup."""
CEILING_POSITION: Final = position_of(CEILING_KEY)
_ERAS: Final = 1 << 61


class TimestampOracle:
    """The timestamp oracle's state in the memory of the first range's leader, for one Raft term."""

    def __init__(
        self, store: RangeStore, replica: RangeReplica, ports: Ports, table: int, ceiling_us: int, head: int
    ) -> None:
        self._store = store
        self._replica = replica
        self._term = replica.term
        self._merged = replica.range.merged
        self.table = table
        self._ports = ports
        self._now_us = self._ceiling_us = ceiling_us
        self._head = head
        self._era = self._new_era()
        self._invalidations = InvalidationLog(ceiling_us)
        self._waiting: list[tuple[int, TimestampRequest, OnReadReply]] | None = None
        """The timestamp requests that wait for a new ceiling, with their seats; None if none is being stored."""
        self._held: list[tuple[int, TimestampRequest, OnReadReply]] | None = None
        """The requests that wait for the commit of the catalog's head; None if none is under way."""
        ahead_us = min(self._now_us - store.timestamp_us(), limits.ORACLE_CEILING_US)
        self._opens_ns = ports.clock.monotonic_ns() + 1000 * ahead_us
        """When a new oracle starts to answer, so that its times don't run ahead of the clocks; 0 once it has."""

    def is_of(self, replica: RangeReplica) -> bool:
        """Whether this oracle is still valid for a replica: the same replica, the same term, and no merge since.

        Otherwise another oracle may have given timestamps in between, such as the leader of a range that was absorbed.
        """
        return (
            replica is self._replica and replica.term == self._term and replica.range.merged == self._merged
        )

    def move_to(self, table: int, ceiling_us: int, head: int) -> None:
        """Switch to the table that a restore has put in place, with its stored ceiling and its catalog version.

        The ceiling (the stored upper bound of timestamps) comes from the backup. It may be below or above the
        timestamps given so far, so the oracle goes on from the later of the two, and time never runs backwards.
        """
        self.table, self._ceiling_us, self._head = table, ceiling_us, head
        self._now_us = max(self._now_us, ceiling_us)

    def answer(self, seat: int, request: TimestampRequest, done: OnReadReply) -> None:
        """Answer a timestamp request. Any check that this node still leads the oracle's range is left to the caller.

        A commit needs a new timestamp. A snapshot can usually have the latest one again, which needs no log entry.
        """
        if self._opens_ns and self._ports.clock.monotonic_ns() < self._opens_ns:
            done(ReadReply(ELSEWHERE, leader=self._replica.leader))
            return
        self._opens_ns = 0
        if request.flags & NEW_TIME or self._now_us > self._ceiling_us or self._lags(request):
            self._issue_new_time(seat, request, done, self._store.timestamp_us())
        else:
            has_values = bool(request.invalidation) or any(each[1] for each in request.forwarded)
            at_us = max(self._now_us + has_values, request.heard_us)
            self._issue(seat, request, done, min(at_us, self._ceiling_us))

    def _lags(self, request: TimestampRequest) -> bool:
        """Whether the request wants a snapshot timestamp, and the oracle's time is too far behind the wall clock.

        Without commits the oracle's time stands still. Replicas keep old versions only for a limited time, so a
        snapshot that old would soon be unreadable. The oracle then issues a new timestamp instead.
        """
        return (
            request.since_us > 0 and self._store.timestamp_us() - self._ceiling_us > limits.MOMENT_LAG_US_MAX
        )

    def _issue_new_time(self, seat: int, request: TimestampRequest, done: OnReadReply, least_us: int) -> None:
        at_us = max(self._now_us, request.heard_us, least_us)
        if self._waiting is None and self._ceiling_us - at_us <= limits.ORACLE_CEILING_US // 2:
            self._store_ceiling(at_us + limits.ORACLE_CEILING_US)
        if self._waiting is not None and at_us >= self._ceiling_us:
            self._waiting.append((seat, request, done))
        else:
            self._issue(seat, request, done, at_us + 1)

    def _issue(
        self, seat: int, request: TimestampRequest, done: OnReadReply, at_us: int, refusal: str = ""
    ) -> None:
        assert at_us == self._now_us or self._now_us < at_us <= self._ceiling_us
        if self._held is not None:
            self._held.append((seat, request, done))
            return
        # The asking server's seat (its registration) may have ended while the request waited here. The other servers
        # then no longer respect its table locks, so it must get no timestamp.
        if seat not in self._store.seats and self._store.view.seat_has_ended(seat):
            done(ReadReply(DEPOSED))
            return
        # Keep the written keys for the other servers' caches only under a new timestamp. If none is issued, nothing
        # commits: the request either brings only values of earlier commits, which caches can do without, or is refused.
        if request.invalidation and at_us > self._now_us:
            self._invalidations.add(
                at_us, self._writer(self._store.view.server_of(seat)), request.invalidation
            )
        ended_seats = self._take_forwarded(request, at_us) if request.forwarded else ()
        self._now_us = at_us
        if request.flags & NEW_ERA:
            self._era = self._new_era()
        answer = ReadReply(DONE, last_us=at_us, reason=refusal, era=self._era, head=self._head)
        if request.flags & ASKS_VOTER:
            answer.term = self._term
        if request.forwarded:
            answer.ended_seats = ended_seats
            answer.invalidations, answer.writers = self._invalidations.with_writers(request.since_us)
        elif request.since_us:
            answer.invalidations = self._invalidations.since(request.since_us, seat)
        done(answer)

    def _take_forwarded(self, request: TimestampRequest, at_us: int) -> tuple[int, ...]:
        """Handle the other servers' requests that a timestamp proxy has joined to its own.

        Keep their invalidations (the keys that their commits write) for the other caches. Return the seats (servers'
        registrations) among them that have ended, to which the proxy must not pass the timestamp.
        """
        ended: list[int] = []
        for seat, invalidation in request.forwarded:
            if self._store.view.seat_has_ended(seat):
                ended.append(seat)
            elif invalidation and at_us > self._now_us:
                self._invalidations.add(at_us, self._writer(seat), invalidation)
        return tuple(ended)

    def _writer(self, seat: int) -> int:
        """Return the server that needs no invalidation for a commit, since its backends keep its cache current.

        In a standby cluster there is none: the replayer commits under a server's seat, but never touches its cache.
        """
        return seat if self._store.view.standby is None else 0

    def hold(self) -> None:
        """Hold all timestamp requests back until ``release``, while DDL commits at the timestamp just given.

        Each answer names the catalog's version as of its timestamp, which is unknown until that commit has an outcome.
        """
        assert self._held is None
        self._held = []

    def release(self, head: bytes | None) -> None:
        """Answer the requests that were held back during a commit of DDL.

        ``head`` is the catalog's new version, or None if that commit has failed.
        """
        held, self._held = self._held or [], None
        if head is not None:
            self._head = int.from_bytes(head, "big")
        for seat, request, done in held:
            if self.is_of(self._replica):
                self.answer(seat, request, done)
            else:
                done(ReadReply(ELSEWHERE))

    def _new_era(self) -> int:
        """Return a random nonzero id for a new era, the period for which one check of a range's leadership holds.

        Eras are only compared for equality. A counter would have to be stored in the log, and a random id need not be.
        """
        return 1 + self._ports.random.below(_ERAS)

    def _store_ceiling(self, ceiling_us: int) -> None:
        self._waiting = []
        piece = rows_piece(self.table, [CEILING_KEY], [ceiling_us.to_bytes(8, "big")])
        change = Change([piece], partial(self._on_ceiling_stored, self.table, ceiling_us))
        change.space = DiskRoom.CRITICAL
        self._replica.lead(change, 0)

    def _on_ceiling_stored(self, table: int, ceiling_us: int, error: Exception | None) -> None:
        waiting, self._waiting = self._waiting or [], None
        if error is None and table == self.table:
            self._ceiling_us = ceiling_us
        for seat, request, done in waiting:
            if error is None and self.is_of(self._replica):
                # The ceiling is the stored upper bound of timestamps. With slow disks or links, the wall clock passes
                # each new ceiling before it is stored. A request that insisted on the wall clock's time would wait for
                # one ceiling after another, so stay below this one.
                self._issue_new_time(seat, request, done, min(self._store.timestamp_us(), ceiling_us - 1))
            elif isinstance(error, StoreReadOnly):
                self._issue(seat, request, done, self._now_us, str(error))
            else:
                done(ReadReply(ELSEWHERE))


class OracleHost:
    """Holds one node's timestamp oracle, for as long as the node leads the first range."""

    def __init__(self, store: RangeStore, ports: Ports) -> None:
        self._store = store
        self._ports = ports
        self._oracle: TimestampOracle | None = None

    def _table(self) -> int:
        return self._store.view.schema.keyspaces[POSTGRES_KEYSPACE].tables[POSTGRES_TABLE].incarnation

    def present(self, replica: RangeReplica) -> TimestampOracle | None:
        oracle = self._oracle
        return (
            oracle if oracle is not None and oracle.is_of(replica) and oracle.table == self._table() else None
        )

    def begin(
        self, replica: RangeReplica, fetched: Callable[[bytes | Exception | None], None]
    ) -> TimestampOracle | None:
        """Start the oracle at this leader from the stored ceiling and catalog version, and return it.

        The ceiling is the stored upper bound of all timestamps given out. An oracle that is still valid is instead
        moved to a restored table. If a value must first be read from the disk, return None, and call ``fetched`` once
        it has been read. Raises the store's errors.
        """
        table, stored = self._table(), []
        for key in (CEILING_KEY, HEAD_KEY):
            stored_key = table.to_bytes(4, "big") + position_of(key) + ROW_BYTE
            record = self._ports.store.get(DATA, stored_key)
            if isinstance(record, Later):
                self._ports.store.fetch(DATA, stored_key, fetched)
                return None
            stored.append(int.from_bytes(value_of(record) or b"", "big"))
        if self._oracle is not None and self._oracle.is_of(replica):
            self._oracle.move_to(table, stored[0], stored[1])
        else:
            self._oracle = TimestampOracle(self._store, replica, self._ports, table, stored[0], stored[1])
        return self._oracle
