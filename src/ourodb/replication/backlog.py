"""Measures the bytes that wait for a link, so that a node refuses the writes that would time out behind them.

They wait in the node, in both kernels and in routers, so only the peer can tell how far it has read. A busy DATA lane
carries a *beacon* now and then: a PING with the number of bytes sent before it, which the peer echoes on the
URGENT lane. An idle lane has none.

**The rate.** While beacons queue behind each other, the pace of their echoes is the link's rate. The link is
*saturated* once that has lasted for ``BACKLOG_QUEUE_MS``. Until then a write only tests that ``Peers.saturated`` is
empty.

**Shedding** begins when a new write would wait for most of its timeout, even at the best recent rate. That alone proves
little: TCP's slow start or a busy peer look like a narrow link, and then catch up. So the backlog must also keep
rising, which it doesn't under clients that wait for their responses, or bytes must have waited for the whole timeout.
Each timeout is judged apart, so writes with a longer one go on while they succeed.

From then on the link is *full* whenever it has more than a round trip plus ``BACKLOG_QUEUE_MS`` of bytes: enough to
keep it busy, and so little that a request and its reply can cross several such links. That ends once it hasn't been
full for a while, or if other traffic keeps it full without making writes time out.

- On the ring, a coordinator refuses a write whose level needs a full link (``Route.check_links``). For other writes it
  stores a hint in place of the message.
- With leaders, a coordinator refuses a write if its link to the leader is full. The leader refuses it if a majority
  needs a full link (``ranges.transactions.full_links``).

All that arrives in a flood's first half second is admitted, and the link has to carry it before any new write.

Source: Cardwell et al. 2016, "BBR: Congestion-Based Congestion Control"; Maurer 2015, "Fail at Scale".
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from itertools import pairwise
from typing import Final

from ourodb.base import limits
from ourodb.base.ports import DATA, DivertibleLink, NodeId, Scheduler
from ourodb.cluster.peer.messages import Verb
from ourodb.cluster.raft.window import Window
from ourodb.errors import Overloaded
from ourodb.replication.peers import Peers, RequestClass

BEACON: Final = 2
"""The request number of such a PING."""
TOGETHER_MS: Final = limits.BACKLOG_BEACON_MS // 2


class Backlog:
    """The DATA lane to one peer. Implements ``SaturatedLink``."""

    def __init__(
        self,
        node: NodeId,
        link: DivertibleLink,
        peers: Peers,
        scheduler: Scheduler,
        windows: Mapping[NodeId, Window],
    ) -> None:
        self.link = link
        self._node = node
        self._peers = peers
        self._scheduler = scheduler
        self._windows = windows
        self._beacons: deque[tuple[int, int]] = deque(maxlen=limits.BACKLOG_BEACONS_MAX)
        """(bytes sent before it, its time) of those without an echo."""
        self._read_bytes = self._checked_bytes = link.sent_bytes
        self._echoed_ms = self._checked_ms = peers.now_ms()
        self._logged: deque[tuple[int, int]] = deque(maxlen=limits.BACKLOG_BEACONS_MAX)
        """Like beacons, for the end of the leaders' logs: (bytes that the peer must read to get there, the time)."""
        self._rates: deque[float] = deque(maxlen=limits.BACKLOG_PERIODS)
        """Bytes a millisecond in the last periods."""
        self._sizes: dict[bool, list[tuple[int, int]]] = {}
        """(the backlog, the time) at the ends of the last periods with writes; with the leaders' logs, and without."""
        self._sheds_until_ms: dict[RequestClass, int] = {}
        self._justified_ms: dict[RequestClass, int] = {}
        """When a class that is shed last got a write through, or found overdue bytes."""
        self._forget()
        self._watch()

    def _forget(self) -> None:
        self._peers.saturated.pop(self._node, None)
        self._logged.clear()
        self._rates.clear()
        self._sizes.clear()
        self._sheds_until_ms.clear()
        self._queued_ms: int | None = None
        """Since when each echo has left a queue behind."""
        self._rate = 0.0
        """The better of the last period and the present one."""
        self._period_bytes = self._period_ms = 0

    def reset(self) -> None:
        """Start over, since beacons or their echoes may be lost."""
        self._beacons.clear()
        self._forget()

    def tick(self) -> None:
        """Forget a rate that no echo has confirmed lately; called every round."""
        if self._queued_ms is None:
            return
        if self._peers.now_ms() - self._echoed_ms > limits.BACKLOG_SHEDDING_MS:
            self._forget()
        elif self._beacons:
            # Their echoes may be lost, and refused writes bring no new ones.
            self._send_beacon()

    # Measuring

    def _watch(self) -> None:
        if self._peers.links.get(self._node) is self.link:
            self.link.when_sent(self._checked_bytes + limits.BACKLOG_BEACON_BYTES, self._check)

    def _check(self) -> None:
        """Send a beacon, unless the lane is nearly idle."""
        now_ms, sent = self._peers.now_ms(), self.link.sent_bytes
        is_watched = bool(self._beacons) or self._queued_ms is not None
        is_busy = is_watched or now_ms - self._checked_ms < limits.BACKLOG_IDLE_MS
        self._checked_bytes, self._checked_ms = sent, now_ms
        if not is_busy:
            self._watch()
            return
        self._send_beacon()
        is_quick = not is_watched and self._peers.round_trips.of_ms(self._node) < limits.BACKLOG_BEACON_MS
        # A long queue gets fewer, so that none is forgotten before its echo.
        pause_ms = max(limits.BACKLOG_BEACON_MS, len(self._beacons) // 4)
        self._scheduler.after(limits.BACKLOG_PERIOD_MS if is_quick else pause_ms, self._watch)

    def _send_beacon(self) -> None:
        sent = self.link.sent_bytes
        if self._peers.send(self._node, DATA, Verb.PING, sent.to_bytes(8, "big"), BEACON):
            self._beacons.append((sent, self._peers.now_ms()))

    def echoed(self, read_bytes: int) -> None:
        """Handle the echo of a beacon."""
        beacons, now_ms = self._beacons, self._peers.now_ms()
        while beacons and beacons[0][0] < read_bytes:
            beacons.popleft()
        if not beacons or beacons[0][0] != read_bytes:
            return
        trip_ms = self._peers.round_trips.of_ms(self._node)
        due_ms = beacons.popleft()[1] + trip_ms
        # Echoes that come with the first one are of bytes that have crossed before it.
        if self._queued_ms is not None and now_ms > self._queued_ms + TOGETHER_MS:
            self._measure(read_bytes - self._read_bytes, now_ms - max(due_ms, self._echoed_ms), trip_ms)
        self._read_bytes, self._echoed_ms = read_bytes, now_ms
        window = self._windows.get(self._node)
        is_stalled = window is not None and bool(window.waiting)
        is_queued = bool(beacons) and beacons[0][1] + trip_ms < now_ms
        while self._logged and self._logged[0][0] <= read_bytes:
            self._logged.popleft()
        if not (is_queued or is_stalled or self._sheds_at(now_ms)):
            self._forget()
        elif self._queued_ms is None:
            self._queued_ms = now_ms
        elif now_ms - self._queued_ms >= limits.BACKLOG_QUEUE_MS:
            self._peers.saturated[self._node] = self

    def _measure(self, size: int, busy_ms: int, trip_ms: int) -> None:
        """Count bytes that took the link so long."""
        least_ms = max(trip_ms, limits.BACKLOG_PERIOD_MS)
        if self._sheds_at(self._echoed_ms):
            # Now a calm rate matters more than an early one.
            least_ms += limits.BACKLOG_QUEUE_MS
        # Echoes come together after a large frame or a lost packet, and all belong to the wait before them.
        if self._period_ms >= least_ms and busy_ms > TOGETHER_MS:
            self._rates.append(self._period_bytes / self._period_ms)
            self._period_bytes = self._period_ms = 0
        self._period_bytes += size
        self._period_ms += max(busy_ms, 0)
        rate = self._period_bytes / max(self._period_ms, least_ms)
        self._rate = max(rate, self._rates[-1]) if self._rates else rate

    # Shedding

    def _sheds_at(self, at_ms: int) -> bool:
        return any(at_ms < until_ms for until_ms in self._sheds_until_ms.values())

    def is_full(self, kind: RequestClass = RequestClass.WRITE, uncommitted_bytes: int = 0) -> bool:
        peers, window = self._peers, self._windows.get(self._node)
        # A follower that catches up keeps Raft's window full, and must not shut out all other writes.
        size = self.link.sent_bytes - self._read_bytes - (0 if window is None else window.bytes)
        size = max(size, 0) + uncommitted_bytes - limits.BACKLOG_BEACON_BYTES
        now_ms, trip_ms = peers.now_ms(), peers.round_trips.of_ms(self._node)
        sizes = self._sizes.setdefault(uncommitted_bytes > 0, [])
        if not sizes or now_ms - sizes[-1][1] >= max(trip_ms // 2, limits.BACKLOG_PERIOD_MS):
            carried = int(self._rate * (now_ms - self._echoed_ms))
            sizes[:] = *sizes[-limits.BACKLOG_PERIODS :], (size - carried, now_ms)
        if size <= self._rate * (trip_ms + limits.BACKLOG_QUEUE_MS):
            self._justified_ms[kind] = now_ms
            return False
        since_ms = self._beacons[0][1] if self._beacons else now_ms
        if uncommitted_bytes:
            if not self._logged or now_ms - self._logged[-1][1] >= limits.BACKLOG_PERIOD_MS:
                self._logged.append((self._read_bytes + size, now_ms))
            since_ms = min(since_ms, self._logged[0][1])
        timeout_ms = peers.timeout_ms(kind)
        is_overdue = now_ms - since_ms > timeout_ms
        if is_overdue:
            self._justified_ms[kind] = now_ms
        if now_ms < self._sheds_until_ms.get(kind, now_ms):
            is_full = now_ms - self._justified_ms[kind] <= timeout_ms
        else:
            rate = max([self._rate, *self._rates])
            if size > rate * (timeout_ms - trip_ms - 2 * limits.BACKLOG_QUEUE_MS) and _is_rising(sizes, rate):
                is_full, self._justified_ms[kind] = True, now_ms
            else:
                is_full = is_overdue and size > rate * timeout_ms
        if is_full:
            self._sheds_until_ms[kind] = now_ms + trip_ms + limits.BACKLOG_SHEDDING_MS
        return is_full

    def admitted(self, kind: RequestClass) -> None:
        self._justified_ms[kind] = self._peers.now_ms()

    def refusal(self) -> Overloaded:
        return Overloaded(
            f"The link from node {self._peers.me} to node {self._node} ({self.link.address[0]}) is full at about"
            f" {self._rate / 125:.1f} Mbit/s; nothing was written. Write less, or try again later"
        )


def _is_rising(sizes: list[tuple[int, int]], rate: float) -> bool:
    """Whether a backlog has risen in each of its last periods, and in all by half of what the link has carried."""
    if len(sizes) <= limits.BACKLOG_PERIODS or any(later[0] <= one[0] for one, later in pairwise(sizes)):
        return False
    return sizes[-1][0] - sizes[0][0] > rate * (sizes[-1][1] - sizes[0][1]) / 2
