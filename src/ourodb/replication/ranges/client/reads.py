"""Chooses the replica that answers a read in a keyspace with leaders, and begins the request.

Above ONE the leader answers, and the short reads and the bundles that one pass of the loop brings for a range share a
message. At ONE this node's replica answers while it is fresh (``staleness``); a node without a replica asks the nearest
one.

If this node leads, a majority only confirms that it still does. So a row goes from the store into the response, as on a
single node. If the confirmation fails, or a transaction has an intent in one of the partitions, the coordinator fetches
each row like any other (``read_requests``).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from ourodb.base.ports import NodeId
from ourodb.cql.wire.codes import Consistency
from ourodb.errors import ReadTimeout, RequestError
from ourodb.replication.consistency import quorum
from ourodb.replication.peers import RequestClass
from ourodb.replication.ranges.client.batches import Batcher
from ourodb.replication.ranges.client.follower_reads import (
    NearestRequest,
    PastRequest,
    StaleReplicaRequest,
    is_left_alone,
    lacks_majority,
)
from ourodb.replication.ranges.client.read_requests import RangeFetch, ReadRequest, bundled_in, read_here
from ourodb.replication.ranges.client.requests import RangeClient
from ourodb.replication.ranges.routes import RangeRoute
from ourodb.replication.replica.reads import ReadCommand, end_of
from ourodb.replication.routes import Route

AT_ONE: Final = (Consistency.ONE, Consistency.LOCAL_ONE)
"""The levels at which a read may miss what was acknowledged a moment ago."""

BATCH_READS_MAX: Final = 256
"""A message takes no further read once it has this many requests: the leader carries them out without a pause."""

Certain = Callable[[bool, RequestError | None], None]
"""Called with True if the rows can be read here now, with False if another node is to be asked, or with an error."""


class RangeReads(Batcher[RangeFetch]):
    """Begins all reads of ranges that this node coordinates."""

    def read(self, command: ReadCommand, route: Route, level: int) -> RangeFetch:
        """Read one chunk as the level asks for.

        Raises:
            Unavailable, InvalidRequest: nothing was begun.
        """
        assert isinstance(route, RangeRoute)
        assert route.range is not None
        client, at_us = self._client, command.rows.at_us
        if level in AT_ONE and not at_us:
            return self._read_at_one(command, route, level)
        fetch = RangeFetch(command, level)
        replica = client.range_store.replicas.get(route.range.id)
        if level in AT_ONE and replica is not None and replica.has_reached(at_us):
            PastRequest(client, route, fetch, True).start()
            return fetch
        client.check(route, level, write=False)
        is_short = command.kind == RequestClass.READ and not (command.is_sliced or command.is_long)
        if at_us:
            PastRequest(client, route, fetch, False).start()
        elif (is_short or fetch.bundled) and (replica is None or not replica.leads):
            self.add(route, fetch)
        else:
            ReadRequest(client, route, (fetch,), command.kind).start()
        return fetch

    def _read_at_one(self, command: ReadCommand, route: RangeRoute, level: int) -> RangeFetch:
        client = self._client
        count = len(bundled_in(command)) or 1
        if self.reads_here(route, level, count) or self._reads_without_majority(command, route, count):
            return read_here(client, route, command)
        fetch = RangeFetch(command, level)
        has_majority = route.alive >= quorum(len(route.replicas.nodes))
        node = self._nearest(route, has_majority)
        if node:
            NearestRequest(client, route, fetch, node, has_majority).start()
        else:
            client.check(route, level, write=False)
            StaleReplicaRequest(client, route, (fetch,), command.kind).start()
        return fetch

    def reads_here(self, route: RangeRoute, level: int, count: int = 1) -> bool:
        """Whether this node's replica answers ``count`` reads that begin now."""
        client, range_ = self._client, route.range
        if level not in AT_ONE or range_ is None:
            return False
        if client.staleness.answers(range_) or is_left_alone(client, range_):
            client.staleness.reads += count
            client.staleness.show_own(range_)
            return True
        return False

    def _reads_without_majority(self, command: ReadCommand, route: RangeRoute, count: int) -> bool:
        """Whether a replica that is cut off answers, though it can't tell how old it is, or has intents in other
        partitions that no leader will resolve.
        """
        client, range_ = self._client, route.range
        assert range_ is not None
        if not lacks_majority(client, range_) or not client.staleness.has_shown(range_):
            return False
        replica = client.range_store.replicas[range_.id]
        if replica.machine.is_midway or replica.intents.hides(command.position, end_of(command), 0):
            return False
        client.staleness.reads += count
        return True

    def _nearest(self, route: RangeRoute, has_majority: bool) -> NodeId:
        """The node whose replica answers a read at ONE; 0: this node has a replica, or has to ask the leader."""
        client, range_ = self._client, route.range
        assert range_ is not None
        if (
            not route.remote
            or range_.id in client.range_store.replicas
            or not client.staleness.remembers(range_)
        ):
            return NodeId(0)
        node = route.remote[0][0]
        if has_majority:
            return NodeId(0) if node == client.leader_of(range_) else node
        # The replica may be of any age, and lack what this node acknowledged before its start.
        return node if client.staleness.shown(range_) else NodeId(0)

    def _send(self, route: RangeRoute, wanted: Sequence[RangeFetch]) -> None:
        start = count = 0
        for end, fetch in enumerate(wanted, 1):
            count += len(fetch.bundled) or 1
            if count >= BATCH_READS_MAX or end == len(wanted):
                ReadRequest(self._client, route, wanted[start:end], RequestClass.READ).start()
                start, count = end, 0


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
        client.range_store.read_bundle(self._range.id, self._positions, self._on_confirmation)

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

    def _on_confirmation(self, error: Exception | None) -> None:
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
