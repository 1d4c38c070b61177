"""The routes of a keyspace with leaders: one for each range in the metadata, to that range's leader."""

from __future__ import annotations

from collections.abc import Sequence

from ourodb.base.ports import NodeId
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cluster.topology.placement import Placement, ReplicaSet
from ourodb.cluster.topology.ranges import Range
from ourodb.cql.schema.model import Keyspace
from ourodb.replication.consistency import misuse, quorum, unavailable
from ourodb.replication.peers import Peers
from ourodb.replication.routes import Distance, KeyspaceRoutes, Route


class RangeRoute(Route):
    """The route to the leader of a range, which serves requests of every consistency level."""

    __slots__ = ()

    def __init__(self, routes: KeyspaceRoutes, replicas: ReplicaSet, range_: Range) -> None:
        super().__init__(routes, replicas)
        self.range = range_
        self.alone = False

    def live_nodes(self, local_only: bool = False) -> list[NodeId]:
        """Return no nodes: a follower may be behind."""
        return []

    def reads_as(self, other: Route) -> bool:
        return self is other

    def check_write(self, level: int) -> None:
        self.check(level, write=True)

    def check(self, level: int, *, write: bool) -> None:
        """Raise if the consistency level doesn't fit the request, or no majority of the replicas is up."""
        error = misuse(level, write=write)
        required = quorum(len(self.replicas.nodes))
        if error is None and self.alive < required:
            error = unavailable(level, required, self.alive)
        if error is not None:
            raise error


class RangeRoutes(KeyspaceRoutes):
    """The routes of one keyspace with leaders."""

    __slots__ = ("_led",)

    def __init__(
        self, keyspace: Keyspace, view: ClusterView, peers: Peers, data_center: str, distance: Distance
    ) -> None:
        self._led: Sequence[Range] = sorted(
            (each for each in view.ranges.values() if each.keyspace == keyspace.name),
            key=lambda each: each.start,
        )
        placement = Placement(
            [each.start for each in self._led[1:]],
            [ReplicaSet(each.nodes, view.members) for each in self._led],
            (),
        )
        super().__init__(keyspace, placement, peers, data_center, distance, epoch=view.epoch)

    def _at(self, index: int) -> Route:
        route = self._routes[index]
        if route is None:
            route = self._routes[index] = RangeRoute(self, self._sets[index], self._led[index])
        return route
