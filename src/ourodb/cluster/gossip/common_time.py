"""A wall clock that falls back on the members' median when the node's own clock is wrong.

Expiry, the purge of tombstones and the order of writes depend on time, and a node whose clock is a day ahead would get
all of them wrong. So a node whose clock is more than CLOCK_SKEW_WARNING_MS from the median uses the median. It keeps
that as an offset from its monotonic clock, so the fallback works from the moment its wall clock is stepped.

Two nodes that differ both use the earlier time, so nothing expires too soon.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from ourodb.base.limits import CLOCK_SKEW_WARNING_MS
from ourodb.base.ports import Clock, NodeId

NEAR_US: Final = CLOCK_SKEW_WARNING_MS * 1_000


class CommonTime:
    """One node's corrected clock. Implements ``Clock``."""

    __slots__ = ("_clock", "_has_others", "_others_us", "_since_us", "monotonic_ns")

    def __init__(self, clock: Clock) -> None:
        self.monotonic_ns = clock.monotonic_ns
        self._clock = clock
        self._has_others = False
        self._others_us: dict[NodeId, int] = {}
        """The offset of each peer's wall clock from this node's monotonic clock."""
        self._since_us: int | None = None
        """The same offset of the median clock."""

    def wall_us(self) -> int:
        """The node's own wall clock if it is near the median, else the median."""
        own_us = self._clock.wall_us()
        if self._since_us is None:
            return own_us
        common_us = self._since_us + self.monotonic_ns() // 1_000
        return own_us if -NEAR_US <= own_us - common_us <= NEAR_US else common_us

    @property
    def is_checked(self) -> bool:
        """Whether the node has heard another member's clock since it started, or there is no other member."""
        return self._since_us is not None or not self._has_others

    def heard(self, node: NodeId, ahead_us: int) -> None:
        """Record how far another node's clock is ahead of this node's own."""
        own_us = self._clock.wall_us() - self.monotonic_ns() // 1_000
        self._others_us[node] = own_us + ahead_us
        clocks = sorted([own_us, *self._others_us.values()])
        self._since_us = clocks[(len(clocks) - 1) // 2]

    def keep(self, nodes: Collection[NodeId]) -> None:
        """These are the members, this node among them; forget all others."""
        self._has_others = len(nodes) > 1
        self._others_us = {node: at_us for node, at_us in self._others_us.items() if node in nodes}
        if not self._others_us:
            self._since_us = None
