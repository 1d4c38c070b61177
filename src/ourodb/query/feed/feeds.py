"""Opens the feeds of one node, looks after them, and reports on them."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Final

import structlog

from ourodb.base import limits
from ourodb.base.ports import MICROS, Timer
from ourodb.cql.schema.model import Table
from ourodb.cql.schema.names import CLOSED, POSTGRES_KEYSPACE, qualified
from ourodb.errors import InvalidRequest, OuroError
from ourodb.query.feed.context import Ended, FeedContext
from ourodb.query.feed.feed import Feed, Refused, time_of, without_cdc
from ourodb.query.feed.lines import shape_of
from ourodb.query.feed.outlet import Receive
from ourodb.query.feed.position import NOW, Position, decode_position

log = structlog.get_logger()

CLUSTER_BYTES: Final = 6
"""Of the cluster's id in a position."""


class Feeds:
    """The feeds that one node serves."""

    def __init__(self, context: FeedContext) -> None:
        self._context = context
        self._open: dict[Feed, None] = {}
        self._timer: Timer | None = None
        self._is_stopped = False
        self._events = 0
        """Of the feeds that have ended."""
        self._in_touch_ms = 0
        """When this node last reached half of the members or more."""

    @property
    def events(self) -> int:
        """The rows that all feeds have sent since the node's start."""
        return self._events + sum(feed.events for feed in self._open)

    def open(
        self,
        keyspace: str,
        table: str,
        since: str | None,
        receive: Receive,
        *,
        waits: bool = True,
        follower: str = "",
        lacked: Callable[[], str] = str,
    ) -> Feed:
        """Begin a feed in a later loop pass.

        Args:
            since: a position; None: it begins with a scan; ``NOW``: without one.
            receive: gets its lines, and has to call ``Feed.more`` once it has taken them.
            waits, follower, lacked: see ``Feed``.
        Raises:
            Refused: with the reason.
        """
        context = self._context
        position = self._position(self._table(keyspace, table), None if since == NOW else since)
        if self._is_stopped:
            raise Refused("this node is stopping", retry=True)
        if len(self._open) >= limits.FEEDS_MAX:
            raise Refused(f"this node serves {limits.FEEDS_MAX} feeds, and no more: ask another", retry=True)
        scans = since != NOW
        feed = Feed(
            context, position, receive, self._ended, follower, lacked, self._idle_ms, scans=scans, waits=waits
        )
        self._open[feed] = None
        context.coordinator.slicer.add(feed.running(), partial(self._failed, feed))
        if self._timer is None:
            self._in_touch_ms = context.peers.now_ms()
            self._timer = context.ports.scheduler.after(limits.FEED_LOOK_MS, self._tick)
        return feed

    def stop(self) -> None:
        """End all feeds, since the node is about to stop."""
        self._is_stopped = True
        self._end_all("this node is stopping")

    def report(self) -> list[dict[str, Any]]:
        """Describe each feed. Its lag is the age of its last mark, or its own age while it has had none."""
        now_us = self._context.now_us()
        return [
            {
                "keyspace": feed.position.keyspace,
                "table": feed.position.table,
                "follower": feed.follower,
                "mark": time_of(feed.position.mark_us) if feed.position.mark_us else None,
                "lag_s": max(now_us - (feed.position.mark_us or feed.opened_us), 0) / MICROS,
                "is_scanning": feed.position.scan is not None,
                "events": feed.events,
                "waits_for": feed.outlet.waits_for or None,
            }
            for feed in self._open
        ]

    def _table(self, keyspace: str, name: str) -> Table:
        view = self._context.view
        if keyspace == POSTGRES_KEYSPACE:
            raise Refused(CLOSED)
        table = view.schema.table(keyspace, name)
        if table is None:
            raise Refused(f"there is no table {qualified(keyspace, name)}")
        if table.view_of:
            raise Refused(
                f"{qualified(keyspace, name)} is a view: follow {qualified(keyspace, table.view_of)}"
            )
        if not table.options.cdc:
            raise without_cdc(table)
        return table

    def _position(self, table: Table, since: str | None) -> Position:
        cluster = self._context.view.cluster_id.bytes[:CLUSTER_BYTES]
        if since is None:
            return Position(cluster, table.keyspace, table.name, 0, table.incarnation, shape_of(table))
        try:
            position = decode_position(since)
        except InvalidRequest as error:
            raise Refused(str(error)) from None
        advice = "begin without a position, and get all rows again"
        if position.cluster != cluster:
            raise Refused(f"the position is of another cluster: {advice}")
        if (position.keyspace, position.table) != (table.keyspace, table.name):
            raise Refused(
                f"the position is of the table {qualified(position.keyspace, position.table)}: {advice}"
            )
        return position

    def _idle_ms(self) -> int:
        """Return the pause of an idle feed: together they poll at a bounded rate."""
        return max(limits.FEED_IDLE_MS, len(self._open) * limits.FEED_IDLE_MS_PER_FEED)

    def _tick(self) -> None:
        context, now_ms = self._context, self._context.peers.now_ms()
        if context.is_in_touch:
            self._in_touch_ms = now_ms
        elif now_ms - self._in_touch_ms >= limits.FEED_CUT_OFF_MS:
            self._end_all("this node reaches less than half of the cluster: ask another")
        for feed in list(self._open):
            feed.outlet.tick()
        self._timer = context.ports.scheduler.after(limits.FEED_LOOK_MS, self._tick) if self._open else None

    def _end_all(self, reason: str) -> None:
        for feed in list(self._open):
            feed.outlet.end(reason, retry=True)

    def _ended(self, feed: Feed) -> None:
        del self._open[feed]
        self._events += feed.events

    def _failed(self, feed: Feed, error: Exception) -> None:
        if isinstance(error, Refused):
            feed.outlet.end(str(error), retry=error.retry)
        elif not isinstance(error, Ended):
            feed.outlet.end(f"the feed has failed: {error}", retry=True)
            if not isinstance(error, OuroError):
                raise error
            position = feed.position
            log.warning(
                "a feed has failed", keyspace=position.keyspace, table=position.table, reason=str(error)
            )
