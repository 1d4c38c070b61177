"""Bounds the bytes of entries that all groups of a node have in flight to another node.

The window holds what the follower's node has lately acknowledged in one round trip plus ``RAFT_QUEUE_MS``, and
``RAFT_WINDOW_BYTES_MIN`` on top. So it grows each round trip until the link is full, and then keeps a short queue in
front of it. A follower's backlog waits in the logs, and not in the lane that clients' requests share.

Groups that find the window full take turns, with one message each.
"""

from __future__ import annotations

from collections.abc import Callable

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.cluster.raft.timing import Timing


class Window:
    """The window to one node.

    Attributes:
        bytes: in flight; the last message may exceed the window.
        waiting: the groups that have more to send, in the order of their turns.
    """

    __slots__ = ("_acknowledged", "_node", "_since_ms", "_size", "_timing", "bytes", "waiting")

    def __init__(self, node: NodeId, timing: Timing, now_ms: int) -> None:
        self.bytes = 0
        self.waiting: dict[int, None] = {}
        self._node = node
        self._timing = timing
        self._size = limits.RAFT_WINDOW_BYTES_MIN
        self._acknowledged = 0
        self._since_ms = now_ms

    def admits(self, group: int) -> bool:
        """Whether a group may send a message now; if not, it waits for its turn."""
        waiting = self.waiting
        if self.bytes >= self._size or (waiting and next(iter(waiting)) != group):
            waiting[group] = None
            return False
        if waiting:
            del waiting[group]
        return True

    def acknowledged(self, now_ms: int, size: int) -> None:
        """Free so many bytes, and adapt the window."""
        self.bytes -= size
        self._acknowledged += size
        rated = self._acknowledged
        elapsed_ms = now_ms - self._since_ms
        if elapsed_ms >= limits.RAFT_QUEUE_MS:
            period_ms = limits.RAFT_QUEUE_MS + self._timing.round_trip_ms(self._node)
            if elapsed_ms >= period_ms:
                rated = rated * period_ms // elapsed_ms
                self._size = self._acknowledged = 0
                self._since_ms = now_ms
        # The link would idle for a round trip after each message that fills the window alone.
        rated = max(rated, size)
        if rated + limits.RAFT_WINDOW_BYTES_MIN > self._size:
            self._size = min(rated + limits.RAFT_WINDOW_BYTES_MIN, limits.RAFT_WINDOW_BYTES_MAX)

    def give_turns(self, replicate: Callable[[int], None]) -> None:
        """Have waiting groups send (``Raft.replicate``) while there is room; due after each message of the node."""
        while self.waiting and self.bytes < self._size:
            group, before = next(iter(self.waiting)), self.bytes
            replicate(group)
            if self.bytes == before:
                self.waiting.pop(group, None)
