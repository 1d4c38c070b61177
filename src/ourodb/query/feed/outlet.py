"""Hands a feed's lines to its follower, one piece at a time.

The feed sends the next piece only after the follower has taken the last. So a follower that doesn't read holds one
piece and one round, and is cut off in the end. While a feed has nothing to say, the last position is repeated: the
follower can tell that the node is alive, and the node that the follower is.
"""

from __future__ import annotations

from collections.abc import Callable

from ourodb.base import limits
from ourodb.base.time_slices import SlicedWork
from ourodb.query.feed.context import FeedContext, Waiter
from ourodb.query.feed.lines import line

Receive = Callable[[bytes], None]
"""Gets whole lines, and no bytes at the end."""


class Outlet:
    """The way from one feed to its follower.

    Attributes:
        position: the last one that was sent; empty before the first.
        waits_for: why the feed makes no progress, or no marks; empty while it does.
    """

    def __init__(
        self, context: FeedContext, waiter: Waiter, receive: Receive, ended: Callable[[], None]
    ) -> None:
        self.position = ""
        self.waits_for = ""
        self._peers = context.peers
        self._waiter = waiter
        self._receive = receive
        self._ended = ended
        self._is_taken = True
        self._sent_ms = self._position_ms = context.peers.now_ms()

    def more(self) -> None:
        """The follower has taken the last piece."""
        self._is_taken = True
        self._waiter.wake()

    def sending(self, lines: bytes, position: str = "") -> SlicedWork[None]:
        """Send lines, and wait until the follower has taken them. Raises as ``Waiter.until``.

        Args:
            position: the one among them, if any.
        """
        yield from self._waiter.until(lambda: self._is_taken)
        self._send(lines, position)
        yield from self._waiter.until(lambda: self._is_taken)

    def tick(self) -> None:
        """Repeat the position if it is time to, or cut off a follower that doesn't read."""
        now_ms = self._peers.now_ms()
        if not self._is_taken:
            if now_ms - self._sent_ms >= limits.FEED_UNREAD_MS_MAX:
                self.end(
                    f"the follower has read nothing for {limits.FEED_UNREAD_MS_MAX // 1000} s", retry=True
                )
        elif self.position and now_ms - self._position_ms >= limits.FEED_POSITION_MS:
            waiting = {"waiting": self.waits_for} if self.waits_for else {}
            self._send(line(position=self.position, **waiting), self.position)

    def end(self, error: str = "", *, retry: bool = False) -> None:
        """End the feed, with a line that says why if there is an error."""
        if self._waiter.is_ended:
            return
        self._waiter.end()
        self._ended()
        if error:
            self._receive(line(error=error, retry=retry))
        self._receive(b"")
        # Both refer to the feed, and the collector rarely scans objects of its age.
        self._ended, self._receive = lambda: None, lambda lines: None

    def _send(self, lines: bytes, position: str) -> None:
        self._is_taken, self._sent_ms = False, self._peers.now_ms()
        if position:
            self.position, self._position_ms = position, self._sent_ms
        self._receive(lines)
