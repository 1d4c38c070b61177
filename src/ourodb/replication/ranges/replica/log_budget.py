"""The memory budget of a node's range logs, which are held in memory as well as on disk.

A log keeps entries for the replicas that lack them, so one that is down for long would make it grow without end. Past a
bound the older half is compacted, and a replica that lacks any of it fetches the rows themselves. That is expensive, so
the leader waits up to twice the bound for replicas that answer.

Logs that are each within their bound may still exceed the node's total. Then the largest are compacted first. While
that doesn't help, since most entries aren't committed yet, a range has one entry in flight at a time.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.cluster.raft.window import Window


@dataclass(slots=True)
class LogBudget:
    """The limits on one node's range logs, and their total size.

    Attributes:
        entries_max, bytes_max: what one log keeps for replicas that don't answer.
        total_bytes_max: of all logs.
        bytes: their current total.
        crowded: called when the total exceeds its limit; set by ``RangeStore``.
        windows: the bytes of all logs that are in flight to each follower.
    """

    entries_max: int = limits.RANGE_LOG_ENTRIES_MAX
    bytes_max: int = limits.RANGE_LOG_BYTES_MAX
    total_bytes_max: int = limits.RANGE_LOGS_BYTES_MAX
    bytes: int = 0
    crowded: Callable[[], None] = field(default=lambda: None)
    windows: dict[NodeId, Window] = field(default_factory=dict)

    @property
    def is_full(self) -> bool:
        return self.bytes > self.total_bytes_max

    def hold(self, by: int) -> None:
        """Add so many bytes to the total; negative to release them."""
        self.bytes += by
        if by > 0 and self.is_full:
            self.crowded()
