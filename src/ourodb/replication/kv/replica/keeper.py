"""The keeper, which gives the commits their times, and counts the eras. It hears of no row and no lock.

It is the leader of the first range. Its times stay below a stored *ceiling*, at which its successor starts. So they
rise whatever the clocks say. A restore replaces the table, and with it the ceiling: the keeper stores another before it
gives a time. If it dies first, the next seat's fence still tells the gateway of all commits.

A new *era* begins with each keeper, and before a gateway relies on a leader that may lack some locks. So no other
leader has given a lock or taken a write in the era in which a majority has confirmed a range's leader.

Source: the timestamp oracle of Peng and Dabek 2010, "Large-scale incremental processing".
"""

from __future__ import annotations

from functools import partial
from typing import Final

from ourodb.base import limits
from ourodb.base.ports import DiskRoom, Ports
from ourodb.errors import StoreReadOnly
from ourodb.replication.kv.messages.protocol import OWN_SPACE
from ourodb.replication.kv.messages.read_messages import (
    DONE,
    ELSEWHERE,
    NEW_ERA,
    NEW_TIME,
    Answer,
    OnAnswer,
    Tick,
)
from ourodb.replication.ranges.replica.pieces import rows_piece
from ourodb.replication.ranges.replica.queue import Change
from ourodb.replication.ranges.replica.replica import RangeReplica
from ourodb.storage.records.pieces import position_of

CEILING_KEY: Final = OWN_SPACE[:-1]
"""Before all spaces. In a restored backup, 0.3.0 would take a key of ``OWN_SPACE`` for a state, and fail."""
CEILING_POSITION: Final = position_of(CEILING_KEY)
_ERAS: Final = 1 << 61


class Keeper:
    """One leader as the keeper, for one term."""

    def __init__(self, replica: RangeReplica, table: int, ports: Ports, ceiling: bytes | None) -> None:
        """
        Args:
            ceiling: the stored value.
        """
        self._replica = replica
        self._term = replica.term
        self._merged = replica.range.merged
        self.table = table
        self._ports = ports
        self._now_us = self._ceiling_us = int.from_bytes(ceiling or b"", "big")
        self._era = self._new_era()
        self._waiting: list[tuple[Tick, OnAnswer]] | None = None
        """The ticks that need the ceiling under way; None: none is."""
        ahead_us = min(self._now_us - ports.clock.wall_us(), limits.KEEPER_CEILING_US)
        self._opens_ns = ports.clock.monotonic_ns() + 1000 * ahead_us
        """It first waits for its clock, only to keep the times from running ahead; 0: it has."""

    def is_of(self, replica: RangeReplica) -> bool:
        """Whether no other keeper can have come in between, as that of a range which this one has absorbed."""
        return (
            replica is self._replica and replica.term == self._term and replica.range.merged == self._merged
        )

    def move_to(self, table: int, ceiling: bytes | None) -> None:
        """Go on in a restored table, whose stored ceiling may lie before the times given, or after them."""
        self.table = table
        self._ceiling_us = int.from_bytes(ceiling or b"", "big")
        self._now_us = max(self._now_us, self._ceiling_us)

    def answer(self, tick: Tick, done: OnAnswer) -> None:
        """Answer a tick for which a majority has confirmed this leader."""
        if self._opens_ns and self._ports.clock.monotonic_ns() < self._opens_ns:
            done(Answer(ELSEWHERE, leader=self._replica.leader))
            return
        self._opens_ns = 0
        if tick.wishes & NEW_TIME or self._now_us > self._ceiling_us:
            self._give_later(tick, done, self._ports.clock.wall_us())
        else:
            done(self._give(tick, min(max(self._now_us, tick.heard_us), self._ceiling_us)))

    def _give_later(self, tick: Tick, done: OnAnswer, least_us: int) -> None:
        at_us = max(self._now_us, tick.heard_us, least_us)
        if self._waiting is None and self._ceiling_us - at_us <= limits.KEEPER_CEILING_US // 2:
            self._store_ceiling(at_us + limits.KEEPER_CEILING_US)
        if self._waiting is not None and at_us >= self._ceiling_us:
            self._waiting.append((tick, done))
        else:
            done(self._give(tick, at_us + 1))

    def _give(self, tick: Tick, at_us: int) -> Answer:
        assert at_us == self._now_us or self._now_us < at_us <= self._ceiling_us
        self._now_us = at_us
        if tick.wishes & NEW_ERA:
            self._era = self._new_era()
        return Answer(DONE, last_us=at_us, era=self._era)

    def _new_era(self) -> int:
        """Eras need no order, so a random name spares them an entry."""
        return 1 + self._ports.random.below(_ERAS)

    def _store_ceiling(self, ceiling_us: int) -> None:
        self._waiting = []
        piece = rows_piece(self.table, [CEILING_KEY], [ceiling_us.to_bytes(8, "big")])
        change = Change([piece], partial(self._stored, self.table, ceiling_us))
        change.space = DiskRoom.CRITICAL
        self._replica.lead(change, 0)

    def _stored(self, table: int, ceiling_us: int, error: Exception | None) -> None:
        waiting, self._waiting = self._waiting or [], None
        if error is None and table == self.table:
            self._ceiling_us = ceiling_us
        for tick, done in waiting:
            if error is None and self.is_of(self._replica):
                # On slow disks or links, the wall clock has passed every ceiling by now.
                self._give_later(tick, done, min(self._ports.clock.wall_us(), ceiling_us - 1))
            elif isinstance(error, StoreReadOnly):
                answer = self._give(tick, self._now_us)
                answer.reason = str(error)
                done(answer)
            else:
                done(Answer(ELSEWHERE))
