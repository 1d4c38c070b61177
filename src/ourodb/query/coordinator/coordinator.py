"""Routes a bound statement to its replicas or its leader.

``Coordinator`` caches each keyspace's routes for the current view of the cluster and the current live nodes. An
operation that has waited gets them anew from ``routing``. Keyspaces with LocalStrategy aren't replicated: they live on
this node.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from ourodb.base import limits
from ourodb.base.ports import MICROS, Clock, NodeId, Store
from ourodb.base.time_slices import SlicedWork
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cluster.topology.moves import Stage
from ourodb.cql.schema.keyspaces import LOCAL
from ourodb.cql.wire.codes import Consistency
from ourodb.errors import InvalidRequest, StoreError, WriteTimeout
from ourodb.query.coordinator.fetches import AnyFetch, Fetches
from ourodb.replication.latency import Latencies
from ourodb.replication.peers import Peers
from ourodb.replication.ranges.client.reads import AT_ONE, Certain, Confirmation, RangeReads
from ourodb.replication.ranges.client.requests import RangeClient
from ourodb.replication.ranges.client.writes import RangeWrites
from ourodb.replication.ranges.routes import RangeRoute, RangeRoutes
from ourodb.replication.replica.reads import KeysCommand, ReadCommand, rows_command
from ourodb.replication.replica.writes import OnWritten, Writes
from ourodb.replication.ring.hints import Hints
from ourodb.replication.ring.write import (
    Over,
    WriteContext,
    WriteGroup,
    WriteOperation,
    write_together,
    writing_all,
)
from ourodb.replication.routes import KeyspaceRoutes, Route, Routing
from ourodb.storage.records.mutation import Mutation
from ourodb.storage.rows import TableRows
from ourodb.storage.tokens import FIRST_BOUND


class Coordinator:
    """The coordinating side of one node.

    Attributes:
        routing: where rows are now.
        range_client: sends the requests of keyspaces with leaders.
        range_writes: sends their writes.
        fetches, writing: what all reads and all writes share.
        slicer: runs large requests in time slices.
    """

    def __init__(
        self,
        view: ClusterView,
        peers: Peers,
        store: Store,
        writes: Writes,
        hints: Hints,
        clock: Clock,
        latencies: Latencies,
    ) -> None:
        self.peers = peers
        self.routing = Routing(self.routes)
        self.writing = WriteContext(peers, self.routing, writes, hints, clock)
        self.fetches = Fetches(
            peers, self.routing, store, writes, clock, latencies.speculate_after_ms, latencies.observe_us
        )
        self.range_client: RangeClient
        self.range_writes: RangeWrites
        self.slicer = writes.slicer
        peers.caught_up(view.epoch)
        self._view = view
        self._writes = writes
        self._clock = clock
        self._latencies = latencies
        self._routes: dict[str, KeyspaceRoutes] = {}
        hints.hand_on = self.hand_on
        hints.is_for = self._is_for

    def attach(self, range_client: RangeClient) -> RangeReads:
        """Send requests for keyspaces with leaders through this client. Returns what begins their reads."""
        self.range_client = range_client
        self.range_writes = RangeWrites(range_client)
        self.fetches.ranges = RangeReads(range_client)
        return self.fetches.ranges

    # The cluster as it is now

    @property
    def cluster(self) -> ClusterView:
        """The view of the cluster that the routes are built from."""
        return self._view

    def view_changed(self, view: ClusterView) -> None:
        """Adopt a new view from the metadata log, and discard the routes."""
        self._view = view
        self._routes.clear()
        self.peers.caught_up(view.epoch)

    def reachability_changed(self) -> None:
        """Discard the routes, because a node went up or down or the order by latency may have changed."""
        self._routes.clear()

    def routes(self, keyspace: str) -> KeyspaceRoutes:
        """The routes of a keyspace that exists."""
        routes = self._routes.get(keyspace)
        if routes is None:
            view, me = self._view, self.peers.me
            found = view.schema.keyspaces.get(keyspace)
            if found is None:
                raise InvalidRequest(f"Keyspace {keyspace} does not exist")
            if found.has_leaders:
                here = view.members[me].data_center
                routes = self._routes[keyspace] = RangeRoutes(found, view, self.peers, here, self._distance)
                return routes
            after = None
            if found.replication.strategy == LOCAL:
                placement = view.ring.local(me)
            else:
                placement, after = view.placements(found)
            member = view.members[me]
            routes = self._routes[keyspace] = KeyspaceRoutes(
                found,
                placement,
                self.peers,
                member.data_center,
                self._distance,
                after,
                None if view.move is None else replace(found, replication=view.move.replication_after(found)),
                reads_after=view.move is not None and view.move.stage is Stage.SWITCHED,
                epoch=view.epoch,
            )
        return routes

    def _distance(self, node: NodeId) -> float:
        """Return a node's latency; nodes of other data centres count as farther than any local one."""
        member, other = self._view.members[self.peers.me], self._view.members[node]
        latency = self._latencies.of_us(node)
        return latency if member.data_center == other.data_center else latency + 1e9

    # Writes

    def orders_by_arrival(self, keyspace: str) -> bool:
        """Whether of two writes the later to arrive wins, whatever their timestamps."""
        found = self._view.schema.keyspaces.get(keyspace)
        return found is not None and found.has_leaders

    def write(self, keyspace: str, mutation: Mutation, level: int, now_s: int, done: OnWritten) -> None:
        """Write one partition.

        Args:
            now_s: this node's time, seconds.
        Raises:
            Unavailable, InvalidRequest, Overloaded: nothing was written.
        """
        route = self.route_of(keyspace, mutation.position)
        if isinstance(route, RangeRoute):
            self.range_writes.write(route, (mutation,), level, done)
            return
        need = route.write_need(level)
        if route.alone:
            again = partial(self.write, keyspace, mutation, level, now_s, done)
            self._writes.write(mutation, now_s, done, again)
            return
        self.peers.check_room()
        if self.peers.saturated:
            route.check_links(level)
        WriteOperation(self.writing, mutation, route, need, "SIMPLE", done).start(now_s)

    def write_together(
        self, route: Route, mutations: list[Mutation], level: int, now_s: int, done: OnWritten
    ) -> None:
        """Write unrelated mutations of one table that have the same route. Raises as ``write``.

        After an error other than ``WriteTimeout`` it does no harm to write them again.
        """
        if len(mutations) == 1:
            self.write(route.keyspace.name, mutations[0], level, now_s, done)
        elif isinstance(route, RangeRoute):
            self.range_writes.write_bundle(route, mutations, level, done)
        else:
            if self.peers.saturated:
                route.check_links(level)
            write_together(self.writing, mutations, route, level, now_s, done)

    def writing_all(
        self,
        changes: Sequence[tuple[str, Mutation]],
        level: int,
        write_type: str,
        now_s: int,
        done: OnWritten,
    ) -> SlicedWork[None]:
        """Write several partitions, of (keyspace, mutation), in slices. Raises as ``write``."""
        self.peers.check_room()
        routes: list[Route] = []
        for start in range(0, len(changes), limits.SLICE_UNITS_MAX):
            if start:
                yield limits.STEP_UNITS
            step = changes[start : start + limits.SLICE_UNITS_MAX]
            routes += [self.routes(keyspace).find(mutation.position) for keyspace, mutation in step]
        mutations = [mutation for _, mutation in changes]
        if self.peers.saturated:
            for route in dict.fromkeys(routes):
                if route.range is None:
                    route.check_links(level)
        led = [isinstance(route, RangeRoute) for route in routes]
        if any(led):
            by_range: dict[RangeRoute, list[Mutation]] = {}
            for mutation, route in zip(mutations, routes, strict=True):
                route.check_write(level)
                if isinstance(route, RangeRoute):
                    by_range.setdefault(route, []).append(mutation)
            if all(led):
                self.range_writes.write_independently(by_range, level, done)
                return
            together = WriteGroup(2, done, WriteTimeout(level, 0, 1, write_type), may_repeat=False)
            self.range_writes.write_independently(by_range, level, together)
            mutations = [mutation for mutation, is_led in zip(mutations, led, strict=True) if not is_led]
            routes = [route for route, is_led in zip(routes, led, strict=True) if not is_led]
            done = together
        yield from writing_all(self.writing, mutations, routes, level, write_type, now_s, done)

    def spread(self, keyspace: str, done: OnWritten) -> None:
        """Call ``done`` once no leader reads or writes by the keyspace's former schema. Raises as ``write``."""
        routes = self.routes(keyspace)
        found = [route for _, _, route in routes.between(FIRST_BOUND, None)]
        led = [route for route in found if isinstance(route, RangeRoute)]
        if led:
            self.range_writes.spread(led, Consistency.QUORUM, done)
        else:
            done(None)

    def check_write(self, keyspace: str, positions: Sequence[bytes], level: int) -> None:
        """Raise the error that a write of these partitions at this level would get, if any."""
        routes = self.routes(keyspace)
        for position in positions:
            routes.find(position).check_write(level)

    def hand_on(self, mutation: Mutation, written_at_us: int, over: Over) -> None:
        """Write a hint to the partition's current replicas, because its node has left or is losing the partition.

        Raises:
            UnknownIncarnation: its table is gone.
            StoreError: this node doesn't know its table yet.
        """
        if self._view.is_to_come(mutation.incarnation):
            raise StoreError("its table isn't known here yet")
        table = self._writes.rows.known(mutation.incarnation).table
        route = self.routes(table.keyspace).find(mutation.position)
        need = route.write_need(Consistency.ANY)
        operation = WriteOperation(
            self.writing, mutation, route, need, "SIMPLE", lambda error: None, over, written_at_us
        )
        operation.start(self._clock.wall_us() // MICROS)

    def _is_for(self, node: NodeId, mutation: Mutation) -> bool:
        """Whether a hint still goes to this node: it is a replica of the partition, and the partition isn't moving."""
        table = self._writes.rows.known(mutation.incarnation).table
        route = self.routes(table.keyspace).find(mutation.position)
        return route.other is None and node in route.replicas.nodes

    # Reads

    def is_answered_here(self, route: Route, level: int, count: int = 1) -> bool:
        """Whether this node alone answers ``count`` reads of single partitions at this level.

        Raises:
            Unavailable, InvalidRequest: the level can't be met, or isn't allowed.
        """
        if isinstance(route, RangeRoute):
            return self.fetches.ranges.reads_here(route, level, count)
        return route.read_nodes(level) == (self.peers.me,)

    def fetch(self, command: ReadCommand, route: Route, level: int) -> AnyFetch:
        """Read records of one partition. Raises as ``is_answered_here``."""
        self.peers.check_room()
        return self.fetches.begin(command, route, level)

    def fetch_together(
        self, rows: TableRows, positions: list[bytes], keys: list[bytes], now_s: int, route: Route, level: int
    ) -> AnyFetch:
        """Read the rows of a bundle, given by position and whole key. The chunk may be bare. Raises as ``fetch``."""
        if route.range is None:
            return self.fetch(KeysCommand(rows, keys, now_s), route, level)
        return self.fetch(rows_command(rows, positions, keys, now_s), route, level)

    def can_confirm(self, route: Route, level: int) -> bool:
        """Whether this node's own rows answer a read once other nodes have confirmed it: this node leads them."""
        if route.range is None or level in AT_ONE:
            return False
        replica = self.range_client.range_store.replicas.get(route.range.id)
        return replica is not None and replica.leads

    def confirm(self, route: Route, positions: list[bytes], level: int, done: Certain) -> None:
        """Tell ``done`` once the partitions can be read from this node's store. Raises as ``fetch``."""
        assert isinstance(route, RangeRoute)
        self.range_client.check(route, level, write=False)
        self.peers.check_room()
        Confirmation(self.range_client, route, positions, level, done).start()

    def route_of(self, keyspace: str, position: bytes) -> Route:
        return self.routes(keyspace).find(position)


def read_level_of(level: int) -> int:
    """Return the level for the read before a write: the write's own, or ONE for ANY.

    Source: ``UpdateStatement`` with list operations; Cassandra reads at the statement's level.
    """
    return Consistency.ONE if level == Consistency.ANY else level
