"""Records request rates and latency over the last hour, so that a newly opened admin page can show them.

The node's own figures come from its tallies. Those of other nodes are sampled from gossip (``query.session.rate``), so
the ring's totals are estimates and cost no extra message.
"""

from __future__ import annotations

from collections import deque
from typing import Any, Final

from ourodb.base.observe.metrics import Tally
from ourodb.base.ports import MS_NS
from ourodb.node.member import Member
from ourodb.server.admin.metrics import quantile_ms, tallies_of

SAMPLE_MS: Final = 2_000
SAMPLES_PER_POINT: Final = 15
POINT_MS: Final = SAMPLE_MS * SAMPLES_PER_POINT
HOUR_MS: Final = 3_600_000


class LastHour:
    """One node's history, from the creation of this object; the node must be a member by then."""

    def __init__(self, node: Member) -> None:
        self._node = node
        self._points: deque[tuple[int, dict[str, float | None]]] = deque(maxlen=HOUR_MS // POINT_MS)
        """Each point with its end time, by the monotonic clock."""
        self._samples: list[tuple[int, int]] = []
        """Since the last point: requests a second of all other nodes, and the microseconds that these took together."""
        self._counted = self._count()
        self._counted_ms = node.peers.now_ms()
        node.ports.scheduler.after(SAMPLE_MS, self._sample)

    def report(self) -> dict[str, Any]:
        """Return the points, oldest first; each covers the ``point_s`` seconds that ended ``ago_s`` ago."""
        now_ms = self._node.peers.now_ms()
        return {
            "point_s": POINT_MS // 1_000,
            "points": [
                {"ago_s": (now_ms - at_ms) // 1_000, **point}
                for at_ms, point in self._points
                if now_ms - at_ms <= HOUR_MS
            ],
        }

    def _sample(self) -> None:
        node = self._node
        node.ports.scheduler.after(SAMPLE_MS, self._sample)
        me, up = node.peers.me, node.peers.up
        requests = taken_us = 0
        for id, state in node.gossip.states.items():
            if id != me and up.get(id) and (rate := state.requests_per_s):
                requests += rate
                taken_us += rate * state.answer_us
        self._samples.append((requests, taken_us))
        if len(self._samples) == SAMPLES_PER_POINT:
            self._end_point()

    def _end_point(self) -> None:
        now_ms, counted = self._node.peers.now_ms(), self._count()
        seconds = (now_ms - self._counted_ms) / 1_000
        counts = [now - before for now, before in zip(counted.counts, self._counted.counts, strict=True)]
        own = sum(counts) / seconds
        requests = own + sum(rate for rate, _ in self._samples) / len(self._samples)
        taken_ms = (counted.total_ns - self._counted.total_ns) / MS_NS / seconds
        taken_ms += sum(taken_us for _, taken_us in self._samples) / 1_000 / len(self._samples)
        point = {
            "ring_requests_per_s": round(requests, 2),
            "ring_mean_ms": round(taken_ms / requests, 3) if requests else None,
            "node_requests_per_s": round(own, 2),
            "node_p99_ms": round(quantile_ms(counts, 0.99), 3) if own else None,
        }
        self._points.append((now_ms, point))
        self._counted, self._counted_ms, self._samples = counted, now_ms, []

    def _count(self) -> Tally:
        """Return the sum of all the node's tallies since its start."""
        whole = self._node.request_rate.of_postgres()
        for tally in tallies_of(self._node).values():
            whole.take(tally)
        return whole
