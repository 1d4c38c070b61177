"""Reads of rows that this node leads: a majority only confirms that it still leads.

So a row goes from the store into the response, as on a single node. If the confirmation fails, or a transaction has an
intent in one of the partitions, the coordinator fetches each row like any other (``read_requests``).
"""

from __future__ import annotations

from collections.abc import Callable

from ourodb.base.ports import NodeId
from ourodb.errors import ReadTimeout, RequestError
from ourodb.replication.peers import RequestClass
from ourodb.replication.ranges.client.requests import RangeClient
from ourodb.replication.ranges.routes import RangeRoute

Certain = Callable[[bool, RequestError | None], None]
"""Called with True if the rows can be read here now, with False if another node is to be asked, or with an error."""


class Confirmation:
    """Confirms this node's leadership for reads of some partitions. Implements ``Operation``."""

    __slots__ = ("_client", "_done", "_level", "_positions", "_range", "_request", "is_done", "started_ms")

    def __init__(
        self, client: RangeClient, route: RangeRoute, positions: list[bytes], level: int, done: Certain
    ) -> None:
        assert route.range is not None
        self.started_ms = 0
        self.is_done = False
        self._client = client
        self._range = route.range
        self._positions = positions
        self._level = level
        self._done = done
        self._request = 0

    def start(self) -> None:
        """Ask the other replicas whether this node still leads the range."""
        client = self._client
        client.staleness.will_ask(self._range)
        self._request = client.peers.begin(RequestClass.READ, self)
        client.range_store.read_bundle(self._range.id, self._positions, self._told)

    def on_reply(self, node: NodeId, flags: int, body: bytes) -> bool:
        return self.is_done

    def on_lost(self, node: NodeId) -> bool:
        return self.is_done

    def on_tick(self, waited_ms: int) -> bool:
        return True

    def on_expired(self) -> None:
        if not self.is_done:
            self.is_done = True
            self._done(False, ReadTimeout(self._level, 0, 1, False))

    def _told(self, error: Exception | None) -> None:
        if self.is_done:
            return
        self.is_done = True
        client = self._client
        client.peers.end(self._request)
        replica = client.range_store.replicas.get(self._range.id)
        if error is not None or replica is None:
            self._done(False, None)
            return
        client.staleness.heard(self._range, self.started_ms, replica.position)
        client.staleness.show_own(self._range)
        self._done(True, None)
