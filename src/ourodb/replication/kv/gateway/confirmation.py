"""Confirms that no later seat has opened, so that a deposed gateway gives no stale answer.

A later seat opens only once every range has logged it, so the word of any one range is enough. One confirmation is in
flight at a time, for all requests that arrived before it was sent.
"""

from __future__ import annotations

from collections.abc import Callable

from ourodb.base import limits
from ourodb.cluster.topology.ranges import Range
from ourodb.replication.kv.gateway.read_requests import SeatRanges
from ourodb.replication.kv.messages.read_messages import DONE, Answer, Confirm

OnConfirmed = Callable[[bool], None]
"""Called with False if no range has answered in time."""


class SeatConfirmation:
    """The requests of one gateway that wait for a confirmation."""

    def __init__(self, ranges: SeatRanges) -> None:
        self._ranges = ranges
        self._client = ranges.client
        self._waiting: list[OnConfirmed] = []
        self._asking: list[OnConfirmed] = []
        self._asked_ms = 0
        self._turn = 0
        """The place of the range to ask among all."""

    def confirm(self, done: OnConfirmed) -> None:
        if not self._waiting and not self._asking:
            self._client.range_store.at_end(self._begin)
        self._waiting.append(done)

    def _begin(self) -> None:
        self._asking, self._waiting = self._waiting, []
        self._asked_ms = self._client.peers.now_ms()
        self._ranges.ask(self._nearest(), Confirm(), limits.GATEWAY_PATIENCE_MS, self._answered)

    def _nearest(self) -> Range:
        """Prefer a range that this node leads, which saves a round trip."""
        ranges, store = self._ranges.all(), self._client.range_store
        for step in range(len(ranges)):
            range_ = ranges[(self._turn + step) % len(ranges)]
            if store.leader_of(range_.id) == self._client.peers.me and not range_.sealed:
                self._turn += step
                break
        return ranges[self._turn % len(ranges)]

    def _next(self) -> Range:
        """Pass over the ranges that lack their majority."""
        ranges = self._ranges.all()
        for _ in range(len(ranges) + 1):
            self._turn += 1
            if not self._client.is_away(ranges[self._turn % len(ranges)]):
                break
        return ranges[self._turn % len(ranges)]

    def _answered(self, answer: Answer) -> None:
        is_confirmed = answer.outcome == DONE
        if not is_confirmed and self._client.peers.now_ms() - self._asked_ms < limits.GATEWAY_READ_MS_MAX:
            self._asking += self._waiting
            self._waiting = []
            self._ranges.ask(self._next(), Confirm(), limits.GATEWAY_PATIENCE_MS, self._answered)
            return
        asking, self._asking = self._asking, []
        if self._waiting:
            self._client.range_store.at_end(self._begin)
        for done in asking:
            done(is_confirmed)
