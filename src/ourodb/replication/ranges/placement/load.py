"""Measures the load of a node's replicas: requests a second of each range, and the latency of commits."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from ourodb.base import limits
from ourodb.base.ports import MS_NS, Clock
from ourodb.replication.ranges.replica.queue import OnCommitted
from ourodb.replication.ranges.replica.replica import RangeReplica

WEIGHT: Final = 0.25
"""The weight of the last second in a range's request rate, which so adapts within a few seconds."""
TIMED_WEIGHT: Final = 1 / 16
"""The weight of the last timed change in the mean latency."""

TIMED_NS_MAX: Final = 10_000 * MS_NS


class Loads:
    """The load of one node's replicas.

    Attributes:
        entries: log entries of all ranges that the node has applied since it started.
        commit_ms: moving mean of the time from when a change reaches its leader until it is applied there.
        other_requests, other_per_second: what the node answers as a timestamp proxy, or to confirm a leader.
    """

    def __init__(self, clock: Clock, replicas: Mapping[int, RangeReplica]) -> None:
        self.entries = 0
        self.commit_ms = self.other_per_second = 0.0
        self.other_requests = self._others_seen = 0
        self._clock = clock
        self._replicas = replicas
        self._seen: dict[int, tuple[int, int, float]] = {}
        """By range: the request count, the applied index, and the requests a second."""
        self._begun: dict[int, tuple[tuple[int, int], int]] = {}
        """By range: its term and its bounds' epoch, and when they were first seen. Earlier rates no longer count."""
        self._busy: dict[int, None] = {}
        """Ranges whose request rate is above zero."""
        self._looked_ns = clock.monotonic_ns()
        self._all_warm_ns = self._looked_ns
        self._warm_ns: dict[int, int] = {}
        """By range: when it was last busy, or new."""
        self._timed_since_ns: int | None = None
        """When the change that is being timed arrived; None: none is."""

    def begin(self, number: int) -> None:
        """Begin to count for a new replica."""
        # The other replicas know how cold a range is that moves here.
        is_moving = bool(self._replicas[number].range.target_replicas)
        self._warm_ns[number] = self._all_warm_ns if is_moving else self._clock.monotonic_ns()
        self._seen[number] = 0, self._replicas[number].applied, 0.0

    def per_second(self, number: int) -> float:
        """The requests a second that this node gets as the leader of a range."""
        return self._seen.get(number, (0, 0, 0.0))[2]

    def busy(self) -> dict[int, float]:
        """The requests a second of the ranges that have any."""
        return {number: self.per_second(number) for number in self._busy}

    def is_cold(self, number: int) -> bool:
        """Whether this node has seen few requests for a range for so long that it may merge."""
        warm_ns = max(self._warm_ns[number], self._all_warm_ns)
        return self._clock.monotonic_ns() - warm_ns >= limits.MERGE_COLD_MS * MS_NS

    def warm(self, number: int) -> None:
        """Keep a range from merging by itself for as long as a busy one takes to get cold."""
        self._warm_ns[number] = self._clock.monotonic_ns()

    def warm_all(self) -> None:
        """Keep all of this node's ranges from merging by themselves for a while."""
        self._all_warm_ns = self._clock.monotonic_ns()

    def tick(self, stirred: Iterable[int]) -> None:
        """Update the rates; called about once a second.

        Args:
            stirred: ranges whose replicas here were active since the last call.
        """
        now_ns = self._clock.monotonic_ns()
        seconds = max(now_ns - self._looked_ns, MS_NS) / 1_000_000_000
        self._looked_ns = now_ns
        others, self._others_seen = self.other_requests - self._others_seen, self.other_requests
        self.other_per_second += (others / seconds - self.other_per_second) * WEIGHT
        if self._timed_since_ns is not None and now_ns - self._timed_since_ns > TIMED_NS_MAX:
            # The callback of a change whose outcome stays unknown is never called.
            self._timed_since_ns = None
        before, self._busy = self._busy, {}
        for number in dict.fromkeys((*before, *stirred)):
            replica = self._replicas.get(number)
            if replica is None:
                continue
            requests, applied, rate = self._seen[number]
            weight = self._weight(replica, now_ns)
            if replica.requests != requests:
                rate += ((replica.requests - requests) / seconds - rate) * weight
            elif rate:
                rate = rate * (1 - weight) if rate > 0.01 else 0.0
            if rate:
                self._busy[number] = None
            # The requests of a sealed range are mostly retries.
            if rate >= limits.MERGE_COLD_PER_S and not replica.range.sealed:
                self._warm_ns[number] = now_ns
            # A replica that restarts applies some entries again.
            self.entries += max(replica.applied - applied, 0)
            self._seen[number] = replica.requests, max(replica.applied, applied), rate
        if len(self._seen) > len(self._replicas):
            self._seen = {number: self._seen[number] for number in self._replicas}
            self._warm_ns = {number: self._warm_ns[number] for number in self._replicas}
            self._begun = {number: each for number, each in self._begun.items() if number in self._replicas}

    def _weight(self, replica: RangeReplica, now_ns: int) -> float:
        """After a split or a change of leader, the rate is the plain mean since then, so the balancer needn't wait."""
        state, begun = (replica.term, replica.range.since), self._begun.get(replica.range.id)
        if begun is None or begun[0] != state:
            begun = self._begun[replica.range.id] = state, now_ns
        # The first second may predate the change in part, so the next one replaces it.
        return max(WEIGHT, 1 / max((now_ns - begun[1]) / 1_000_000_000, 1))

    def timed(self, done: OnCommitted) -> OnCommitted:
        """Wrap a change's callback to time it. Only one change is timed at a time, so the others cost nothing."""
        if self._timed_since_ns is not None:
            return done
        begun_ns = self._timed_since_ns = self._clock.monotonic_ns()

        def on_committed(error: Exception | None) -> None:
            if self._timed_since_ns == begun_ns:
                self._timed_since_ns = None
            if error is None:
                took_ms = (self._clock.monotonic_ns() - begun_ns) / MS_NS
                self.commit_ms += (took_ms - self.commit_ms) * (TIMED_WEIGHT if self.commit_ms else 1)
            done(error)

        return on_committed
