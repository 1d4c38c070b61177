"""Raft's timeouts, which grow with the measured round trips. Safety never depends on them."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Protocol

from ourodb.base import limits
from ourodb.base.ports import NodeId


class Distances(Protocol):
    """See ``gossip.round_trips.RoundTrips``."""

    def of_ms(self, node: NodeId) -> int: ...

    def timeout_ms(self, least_ms: int, trips: int, nodes: Iterable[NodeId]) -> int: ...


@dataclass(frozen=True, slots=True)
class Timing:
    """Raft's timeouts, in milliseconds.

    Attributes:
        election_ms: among near machines, a follower without a leader campaigns after a random time in [1, 2) times
            this.
        heartbeat_ms: less than half of it.
        round_trips: to the other machines; None: all are near.
    """

    election_ms: int = limits.RAFT_ELECTION_MS
    heartbeat_ms: int = limits.RAFT_HEARTBEAT_MS
    round_trips: Distances | None = None

    def __post_init__(self) -> None:
        assert 0 < 2 * self.heartbeat_ms < self.election_ms

    def round_trip_ms(self, node: NodeId) -> int:
        return 0 if self.round_trips is None else self.round_trips.of_ms(node)

    def election_among_ms(self, nodes: Iterable[NodeId]) -> int:
        """The election timeout of a machine that waits for these."""
        if self.round_trips is None:
            return self.election_ms
        return self.round_trips.timeout_ms(self.election_ms, limits.RAFT_ELECTION_ROUND_TRIPS, nodes)
