"""The measured round trip to each peer, which timeouts follow.

Gossip and pings give the samples. They travel on the urgent lane, so a sample includes the queues of the network and
the lag of both event loops, but not the data that waits in a node to be sent.

A peer's round trip is the median of its last few samples. A question counts only if it left after the previous sample
was taken. So a pause, or a connection that had to be opened first, gives one long sample, which the median ignores.
A peer counts as near until it has given two samples, and again once it is DOWN.

The *base* round trip is a peer's shortest sample since it came up, as in TCP Vegas. It tells distance from load.
"""

from __future__ import annotations

from collections.abc import Iterable

from ourodb.base import limits
from ourodb.base.ports import NodeId


class RoundTrips:
    """The round trips from one node, in whole milliseconds up to ``ROUND_TRIP_MS_MAX``.

    Attributes:
        longest_ms: to the farthest peer.
        longest_base_ms: the same without queues.
    """

    def __init__(self) -> None:
        self.longest_ms = self.longest_base_ms = 0
        self._bases: dict[NodeId, int] = {}
        self._samples: dict[NodeId, list[int]] = {}
        self._sampled_ms: dict[NodeId, int] = {}
        self._medians: dict[NodeId, int] = {}

    def of_ms(self, node: NodeId) -> int:
        """The round trip to a node; 0 for this node, and for one that is DOWN."""
        return self._medians.get(node, 0)

    def timeout_ms(self, least_ms: int, trips: int, nodes: Iterable[NodeId] | None = None) -> int:
        """The time of so many round trips to the farthest of these nodes (None: of all), and at least ``least_ms``."""
        if nodes is None or trips * self.longest_ms <= least_ms:
            return max(least_ms, trips * self.longest_ms)
        return max([least_ms, *[trips * self.of_ms(node) for node in nodes]])

    def measured(self, node: NodeId, asked_ms: int, now_ms: int) -> None:
        """Record the answer to a question that left at ``asked_ms``; both times are monotonic."""
        if not self._sampled_ms.get(node, asked_ms) <= asked_ms <= now_ms:
            return
        self._sampled_ms[node] = now_ms
        samples = self._samples.setdefault(node, [0])
        samples.append(min(now_ms - asked_ms, limits.ROUND_TRIP_MS_MAX))
        del samples[: -limits.ROUND_TRIP_SAMPLES]
        if node not in self._bases or samples[-1] < self._bases[node]:
            self._bases[node] = samples[-1]
            self.longest_base_ms = max(self._bases.values())
        median_ms = sorted(samples)[(len(samples) - 1) // 2]
        if median_ms != self._medians.get(node):
            self._medians[node] = median_ms
            self.longest_ms = max(self._medians.values())

    def keep(self, nodes: Iterable[NodeId]) -> None:
        """Forget all peers but these."""
        for node in self._medians.keys() - set(nodes):
            self.forget(node)

    def forget(self, node: NodeId) -> None:
        """Forget a peer, so that no timeout waits for a node that was slow before it died."""
        if node in self._medians:
            del self._samples[node], self._sampled_ms[node], self._medians[node], self._bases[node]
            self.longest_ms = max(self._medians.values(), default=0)
            self.longest_base_ms = max(self._bases.values(), default=0)
