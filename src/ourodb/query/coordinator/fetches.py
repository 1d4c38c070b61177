"""Begins the read of one chunk, in either kind of keyspace: from replicas of the ring, or from a range's leader."""

from __future__ import annotations

from typing import TypeAlias

from ourodb.replication.fetch import Fetch
from ourodb.replication.fetch_context import FetchContext
from ourodb.replication.ranges.client.read_requests import RangeFetch
from ourodb.replication.ranges.client.reads import AT_ONE, RangeReads
from ourodb.replication.replica.reads import ReadCommand
from ourodb.replication.routes import Route

AnyFetch: TypeAlias = Fetch | RangeFetch


class Fetches(FetchContext):
    """What all fetches of a node share.

    Attributes:
        ranges: reads keyspaces with leaders; the node sets it once it has its replicas.
    """

    __slots__ = ("ranges",)

    ranges: RangeReads

    def may_ask_for_totals(self, route: Route, level: int) -> bool:
        """Whether one replica's reply decides, even if the fetch starts over with more replicas."""
        return route.range is not None or level in AT_ONE

    def begin(self, command: ReadCommand, route: Route, level: int) -> AnyFetch:
        """Ask the nodes that the level calls for.

        Raises:
            Unavailable, InvalidRequest, Overloaded: no node was asked.
        """
        if route.range is not None:
            return self.ranges.read(command, route, level)
        return Fetch(self, command, route, level, route.read_nodes(level)).start()
