"""A leader's flow control towards one follower: what it has sent, and how much more it may send.

=========  =============================================================================================================
PROBE      The leader guesses where the logs match. One message is in flight.
REPLICATE  The follower has accepted a guess. As many messages are in flight as the ``Window`` admits.
SNAPSHOT   The follower lacks compacted entries. The snapshot is in flight, and nothing else.
=========  =============================================================================================================

Source: etcd-io/raft, ``tracker``.
"""

from __future__ import annotations

from collections import deque
from typing import Final

from ourodb.base import limits
from ourodb.cluster.raft.window import Window

PROBE: Final = 0
REPLICATE: Final = 1
SNAPSHOT: Final = 2


class Progress:
    """A follower, as the leader sees it.

    Attributes:
        next: index of the first entry that hasn't been sent; always beyond ``match``.
        heard_ms: when it last answered; at first, when the leader added it.
        has_answered: until it has, it gets only small entries: a replica that fetches its rows drops all.
        match: its log matches the leader's up to here.
        told: the commit index that it has been sent and can act upon.
        attempt: grows each time the leader goes back; see ``Append.attempt``.
        in_flight: (last index, its term, bytes) of each message with entries or a snapshot that isn't acknowledged.
    """

    __slots__ = (
        "_at_beat", "_group", "_guess", "_waited_for", "_waited_ms", "_window", "attempt", "has_answered", "heard_ms",
        "in_flight", "match", "next", "state", "told",
    )  # fmt: skip

    def __init__(self, first: int, now_ms: int, window: Window, group: int) -> None:
        self.state = PROBE
        self.next = first
        self.heard_ms = now_ms
        self.has_answered = False
        self.match = 0
        self.told = 0
        self.attempt = 1
        self.in_flight: deque[tuple[int, int, int]] = deque()
        self._guess = first - 1
        self._window = window
        self._group = group
        self._at_beat = (first, 0)
        self._waited_for = 0
        self._waited_ms = now_ms
        """The oldest message in flight at the last heartbeat, and since when it has been that without a check."""

    def room(self, next_bytes: int) -> int:
        """The bytes that the next message may have, unless its only entry is larger; 0: none may be sent now.

        Args:
            next_bytes: the payload of the next entry.
        """
        in_flight = self.in_flight
        if in_flight and (self.state != REPLICATE or len(in_flight) >= limits.RAFT_UNDER_WAY_MAX):
            return 0
        if self.has_answered and self._window.admits(self._group):
            return limits.RAFT_APPEND_BYTES_MAX
        return 0 if in_flight or next_bytes > limits.RAFT_SMALL_BYTES_MAX else limits.RAFT_SMALL_BYTES_MAX

    def sent(self, index: int, term: int, size: int) -> None:
        """Record a message that brings the follower up to this entry."""
        self.in_flight.append((index, term, size))
        self.next = index + 1
        self._window.bytes += size

    def matched(self, now_ms: int, index: int, pipelines: bool) -> None:
        """Record that the follower has the log up to an index beyond ``match``."""
        self.match = index
        in_flight = self.in_flight
        while in_flight and in_flight[0][0] <= index:
            self._window.acknowledged(now_ms, in_flight.popleft()[2])
        if not in_flight:
            self.next = index + 1
            self.state = REPLICATE if pipelines else PROBE

    def is_flowing(self, since_ms: int) -> bool:
        """Whether it has got and acknowledged entries since the last heartbeat, and some were in flight after a time.

        Call it once a heartbeat.
        """
        (next_before, match_before), self._at_beat = self._at_beat, (self.next, self.match)
        is_recent = bool(self.in_flight) or self.heard_ms > since_ms
        return self.state == REPLICATE and is_recent and self.next > next_before and self.match > match_before

    def needs_check(self, now_ms: int, round_trip_ms: int) -> bool:
        """Whether the oldest message in flight is overdue; called once a heartbeat."""
        oldest = self.in_flight[0][0]
        if oldest != self._waited_for:
            self._waited_for, self._waited_ms = oldest, now_ms
            return self.state != REPLICATE
        if now_ms - self._waited_ms < 2 * round_trip_ms:
            return False
        self._waited_ms = now_ms
        return True

    def shows_loss(self, index: int, attempt: int) -> bool:
        """Whether a refusal to build on this index is news, rather than an answer from before the leader went back.

        Args:
            attempt: 0 if the refusal names none, as that of a heartbeat.
        """
        if index <= self.match:
            return False
        if attempt:
            return attempt == self.attempt
        return self.state == REPLICATE or index in (self._guess, self.next - 1)

    def go_back(self, to: int) -> None:
        """Count all that is in flight as lost, and probe from this index."""
        self.release()
        self.in_flight.clear()
        self.state = PROBE
        self.next = max(to, self.match + 1)
        self._guess = self.next - 1
        self.attempt += 1

    def release(self) -> None:
        """Leave the window to other groups, and send no more until the follower answers for what it was sent."""
        self._window.waiting.pop(self._group, None)
        if self.in_flight:
            self._window.bytes -= sum([size for _, _, size in self.in_flight])
            index, term, _ = self.in_flight[-1]
            self.in_flight = deque([(index, term, 0)])
            if self.state == REPLICATE:
                self.state = PROBE
