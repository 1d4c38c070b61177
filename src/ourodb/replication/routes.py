"""From a position to its replicas: which of them are up, and how many must answer.

A ``Route`` holds this for one replica set of one keyspace at one moment; a request finds its route with one bisection
and one list lookup. Routes are built on first use and discarded together when the ring, a keyspace, the live nodes or
their order by latency change. So the hot path never counts live nodes.

The coordinator asks the nearest first: itself, then its own data centre by observed latency, then the others.

While a range moves (``cluster.topology.moves``), its route has two replica sets: reads go to one, and writes go to
both. A write has to meet its level in each set separately.

A request carries the epoch of its route, so that a replica with newer metadata can refuse it. A route is therefore
valid only until its user waits for something; after a wait, get the current one from ``Routing``.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from ourodb.base.ports import Link, NodeId
from ourodb.cluster.topology.moves import overlaid
from ourodb.cluster.topology.placement import Placement, ReplicaSet
from ourodb.cluster.topology.ranges import Range
from ourodb.cql.schema.model import Keyspace
from ourodb.cql.wire.codes import Consistency
from ourodb.errors import InvalidRequest, RequestError
from ourodb.replication.consistency import (
    LOCAL_LEVELS,
    knows_data_centers,
    misuse,
    quorum,
    quorums,
    replicas,
    required,
    unavailable,
)
from ourodb.replication.peers import Peers
from ourodb.storage.records.mutation import Mutation

Distance = Callable[[NodeId], float]
"""Returns a live member's distance, for comparison only; smaller is nearer."""


class Need:
    """What one consistency level requires on one route.

    Attributes:
        level: wire code.
        required: acknowledgements.
        counted: the nodes whose acknowledgements count (LOCAL_*); None: all.
        each: acknowledgements per data centre (EACH_QUORUM), else None.
        both: the requirement for each of the two sets of a moving range; else None.
    """

    __slots__ = ("both", "counted", "each", "level", "required")

    def __init__(
        self,
        level: int,
        required: int,
        counted: frozenset[NodeId] | None = None,
        each: Mapping[str, int] | None = None,
        both: tuple[Need, Need] | None = None,
    ) -> None:
        self.level = level
        self.required = required
        self.counted = counted
        self.each = each
        self.both = both

    def counts(self, node: NodeId) -> bool:
        """Whether the node's acknowledgement counts."""
        return self.counted is None or node in self.counted

    def is_met(self, acked: Sequence[NodeId], data_centers: Mapping[NodeId, str]) -> bool:
        """Whether acknowledgements of these nodes are enough."""
        if self.both is not None:
            return self.both[0].is_met(acked, data_centers) and self.both[1].is_met(acked, data_centers)
        if self.counted is None and self.each is None:
            return len(acked) >= self.required
        return self.received(acked, data_centers) >= self.required

    def received(self, acked: Sequence[NodeId], data_centers: Mapping[NodeId, str]) -> int:
        """How many of these acknowledgements count; of a data centre no more than its quorum."""
        if self.counted is not None:
            acked = [node for node in acked if node in self.counted]
        if self.each is None:
            return len(acked)
        places = [data_centers[node] for node in acked]
        return sum([min(places.count(name), wanted) for name, wanted in self.each.items()])


@dataclass(frozen=True, slots=True)
class Electorate:
    """The replicas that vote on conditional statements.

    Attributes:
        live: replicas that are up, nearest first.
        required: a quorum of the replication factor.
    """

    live: Sequence[NodeId]
    required: int


class Route:
    """How to reach one replica set, or the two sets of a moving range.

    Attributes:
        epoch: the metadata epoch of the route. Requests carry it, and a replica that knows better refuses them.
        replicas: the set that reads go to.
        other: the second set that writes go to; usually None.
        node_sets: the nodes of both, without their order.
        other_keyspace: the keyspace's definition for the second set.
        keyspace: its definition for reads.
        local: this node is in one of the sets.
        reads_here: this node is in the set that reads go to, so it has the complete range.
        alone: this node is the only replica.
        alike: the first route that was made to the same nodes, if that is another one.
        remote: the other live replicas of both sets with their links, nearest first.
        down: replicas of both sets that the failure detector considers down.
        data_centers: the data centre of each replica.
        range: the range whose leader gets the requests (``replication.ranges.routes``); None on the ring, which has no
            leaders.
    """

    __slots__ = (
        "_electorates",
        "_needs",
        "_reads",
        "_routes",
        "alike",
        "alone",
        "data_centers",
        "down",
        "epoch",
        "keyspace",
        "local",
        "node_sets",
        "other",
        "other_keyspace",
        "range",
        "reads_here",
        "remote",
        "replicas",
    )

    def __init__(self, routes: KeyspaceRoutes, replicas: ReplicaSet, other: ReplicaSet | None = None) -> None:
        peers, me = routes.peers, routes.peers.me
        self._routes = routes
        self.range: Range | None = None
        self.alike: Route | None = None
        self.epoch = routes.epoch
        self.keyspace = routes.keyspace
        self.other_keyspace = routes.other_keyspace
        self.replicas = replicas
        self.other = other
        nodes = replicas.nodes
        self.node_sets = frozenset(nodes), frozenset(() if other is None else other.nodes)
        self.data_centers = {node: name for name, held in replicas.by_dc.items() for node in held}
        if other is not None:
            nodes = (*nodes, *(node for node in other.nodes if node not in nodes))
            self.data_centers |= {node: name for name, held in other.by_dc.items() for node in held}
        self.local = me in nodes
        self.reads_here = me in replicas.nodes
        self.alone = nodes == (me,)
        up, links = peers.up, peers.links
        live = [node for node in nodes if node != me and up.get(node) and node in links]
        live.sort(key=routes.distance)
        self.remote: tuple[tuple[NodeId, Link], ...] = tuple((node, links[node]) for node in live)
        self.down = tuple(node for node in nodes if node != me and node not in live)
        # Errors that are raised again and again begin with an empty traceback each time, or it would grow.
        self._needs: dict[int, Need | RequestError] = {}
        self._reads: dict[int, tuple[NodeId, ...] | RequestError] = {}
        self._electorates: dict[bool, tuple[Electorate, ...]] = {}

    def has_nodes_of(self, other: Route) -> bool:
        """Whether both routes lead to the same nodes."""
        return self.node_sets == other.node_sets

    @property
    def alive(self) -> int:
        return len(self.remote) + self.local

    def live_nodes(self, local_only: bool = False) -> list[NodeId]:
        """Live replicas that reads go to, nearest first.

        Args:
            local_only: of this node's data centre.
        """
        return self._live(self.replicas, local_only)

    def electorates(self, local_only: bool = False) -> tuple[Electorate, ...]:
        """Return the electorate of the read set, and of the second set if there is one. Each decides separately.

        Args:
            local_only: only this node's data centre.
        """
        found = self._electorates.get(local_only)
        if found is None:
            found = (self._electorate(self.replicas, self.keyspace, local_only),)
            if self.other is not None:
                found += (self._electorate(self.other, self.other_keyspace, local_only),)
            self._electorates[local_only] = found
        return found

    def local_electorates(self) -> tuple[Electorate, ...]:
        """Return the electorate of each data centre that has a factor of its own, in both sets."""
        found = []
        for set_, keyspace in ((self.replicas, self.keyspace), (self.other, self.other_keyspace)):
            if set_ is not None and knows_data_centers(keyspace):
                live = self._live(set_, False)
                for name, nodes in set_.by_dc.items():
                    if nodes:
                        voters = [node for node in live if node in nodes]
                        found.append(Electorate(voters, quorum(replicas(keyspace, name))))
        return tuple(found)

    def _electorate(self, set_: ReplicaSet, keyspace: Keyspace, local_only: bool) -> Electorate:
        factor = replicas(keyspace, self._routes.data_center if local_only else None)
        return Electorate(self._live(set_, local_only), quorum(factor))

    def _live(self, replicas: ReplicaSet, local_only: bool) -> list[NodeId]:
        me = self._routes.peers.me
        nodes = [me] if me in replicas.nodes else []
        nodes += [node for node, _ in self.remote if self.other is None or node in replicas.nodes]
        if local_only:
            here = self._routes.data_center
            nodes = [node for node in nodes if self.data_centers[node] == here]
        return nodes

    def next_without(self, nodes: Sequence[NodeId], level: int) -> list[NodeId]:
        """Return the further replicas that need the data of ``nodes`` for the level to hold in the read set after the
        move. Replicas that serve reads now are preferred.

        Raises:
            Unavailable: too few of them are up.
        """
        if self.other is None or self._routes.reads_after:
            return []
        both = self.write_need(level).both
        assert both is not None
        need = both[1]
        have = [node for node in nodes if need.counts(node)]
        live = [node for node in self._live(self.other, False) if need.counts(node) and node not in nodes]
        live.sort(key=lambda node: node not in self.replicas.nodes)
        if need.each is None:
            return _first(live, need.required - len(have), level)
        chosen = []
        for name, count in need.each.items():
            missing = count - sum(self.data_centers[node] == name for node in have)
            chosen += _first([node for node in live if self.data_centers[node] == name], missing, level)
        return chosen

    def reads_as(self, other: Route) -> bool:
        """Whether reads on both routes go to the same nodes."""
        return self.other is other.other is None and (
            self is other or sorted(self.replicas.nodes) == sorted(other.replicas.nodes)
        )

    def check_write(self, level: int) -> None:
        """Raise the error that a write at this level would get, if any."""
        self.write_need(level)

    def write_need(self, level: int) -> Need:
        """Return what a write at this level waits for.

        Raises:
            Unavailable, InvalidRequest: the level can't be met, or isn't allowed.
        """
        need = self._needs.get(level)
        if need is None:
            need = self._needs[level] = misuse(level, write=True) or self._need(level)
        if isinstance(need, Need):
            return need
        raise need.with_traceback(None)

    def check_links(self, level: int) -> None:
        """Check that a new write at this level needs no full link; only due while ``Peers.saturated`` has any.

        Raises:
            Overloaded: it needs one.
            Unavailable, InvalidRequest: as ``write_need``.
        """
        need, full = self.write_need(level), self._behind_full_links()
        if full and not self._is_met_without(full, need):
            raise self._routes.peers.saturated[max(full, key=need.counts)].refusal()

    def spared(self, need: Need) -> Sequence[NodeId]:
        """The replicas that get a hint in place of a write, since their links are full and the others suffice."""
        full = self._behind_full_links()
        return full if full and self._is_met_without(full, need) else ()

    def _behind_full_links(self) -> list[NodeId]:
        saturated = self._routes.peers.saturated
        return [node for node, _ in self.remote if node in saturated and saturated[node].is_full()]

    def _is_met_without(self, nodes: Sequence[NodeId], need: Need) -> bool:
        others = [node for node in self.data_centers if node not in nodes and node not in self.down]
        return need.level == Consistency.ANY or need.is_met(others, self.data_centers)

    def read_nodes(self, level: int) -> tuple[NodeId, ...]:
        """Return the replicas that a read at this level asks, nearest first.

        Raises:
            Unavailable, InvalidRequest: the level can't be met, or isn't allowed.
        """
        nodes = self._reads.get(level)
        if nodes is None:
            nodes = self._reads[level] = misuse(level, write=False) or self._read_nodes(level)
        if isinstance(nodes, tuple):
            return nodes
        raise nodes.with_traceback(None)

    def _need(self, level: int) -> Need | RequestError:
        first = self._need_of(self.replicas, self.keyspace, level)
        if self.other is None or not isinstance(first, Need) or level == Consistency.ANY:
            return first
        second = self._need_of(self.other, self.other_keyspace, level)
        return Need(level, first.required, both=(first, second)) if isinstance(second, Need) else second

    def _need_of(self, replicas: ReplicaSet, keyspace: Keyspace, level: int) -> Need | RequestError:
        here = self._routes.data_center
        wanted = required(level, keyspace, here)
        if level == Consistency.ANY:
            return Need(level, wanted)
        if level == Consistency.EACH_QUORUM and knows_data_centers(keyspace):
            each = quorums(keyspace)
            for name, count in each.items():
                alive = sum(self.data_centers[node] == name for node in self._live(replicas, False))
                if alive < count:
                    return unavailable(level, count, alive, name)
            return Need(level, wanted, None if self.other is None else frozenset(replicas.nodes), each=each)
        local = level in LOCAL_LEVELS
        live = self._live(replicas, local)
        if len(live) < wanted:
            return unavailable(level, wanted, len(live))
        if not local and self.other is None:
            return Need(level, wanted)
        return Need(
            level,
            wanted,
            frozenset(node for node in replicas.nodes if not local or self.data_centers[node] == here),
        )

    def read_quorums(self, level: int) -> Mapping[str, int] | None:
        """How many of each data centre must answer a read at EACH_QUORUM; None at other levels."""
        if level == Consistency.EACH_QUORUM and knows_data_centers(self.keyspace):
            return quorums(self.keyspace)
        return None

    def _read_nodes(self, level: int) -> tuple[NodeId, ...] | RequestError:
        each = self.read_quorums(level)
        if each is not None:
            return self._of_each(each, level)
        wanted = required(level, self.keyspace, self._routes.data_center)
        live = self.live_nodes(local_only=level in LOCAL_LEVELS)
        if len(live) < wanted:
            return unavailable(level, wanted, len(live))
        return tuple(live[:wanted])

    def _of_each(self, each: Mapping[str, int], level: int) -> tuple[NodeId, ...] | RequestError:
        live = self.live_nodes()
        chosen: list[NodeId] = []
        for name, count in each.items():
            there = [node for node in live if self.data_centers[node] == name]
            if len(there) < count:
                return unavailable(level, count, len(there), name)
            chosen += there[:count]
        return tuple(node for node in live if node in chosen)


def _first(live: Sequence[NodeId], missing: int, level: int) -> list[NodeId]:
    if len(live) < missing:
        raise unavailable(level, missing, len(live))
    return list(live[: max(missing, 0)])


def _have_same_nodes(sets: Sequence[ReplicaSet]) -> bool:
    return all(sorted(one.nodes) == sorted(sets[0].nodes) for one in sets)


class KeyspaceRoutes:
    """The routes of one keyspace."""

    def __init__(
        self,
        keyspace: Keyspace,
        placement: Placement,
        peers: Peers,
        data_center: str,
        distance: Distance,
        after: Placement | None = None,
        keyspace_after: Keyspace | None = None,
        *,
        reads_after: bool = False,
        epoch: int = 0,
    ) -> None:
        """
        Args:
            epoch: see ``Route``.
            data_center: of this node.
            after: the placement after the current move.
            keyspace_after: the keyspace after that move; None: unchanged.
            reads_after: reads already go to the new placement.
        """
        self.epoch = epoch
        self.reads_after = reads_after
        pair = keyspace, keyspace_after or keyspace
        self.keyspace, self.other_keyspace = pair[::-1] if reads_after else pair
        self.peers = peers
        self.data_center = data_center
        self.distance = distance
        self._bounds = placement.bounds
        self._sets = placement.sets
        self._others: list[ReplicaSet | None] | None = None
        if after is not None:
            self._overlay(placement, after, reads_after=reads_after)
        self._routes: list[Route | None] = [None] * len(self._sets)
        self._made: dict[tuple[ReplicaSet, ReplicaSet | None], Route] = {}
        self._first: dict[tuple[frozenset[NodeId], frozenset[NodeId]], Route] = {}
        self.may_be_alone = not keyspace.has_leaders and all(len(one.nodes) == 1 for one in self._sets[:1])
        """Whether it is worth asking for ``Route.alone``."""
        self.are_alike = after is None and not keyspace.has_leaders and _have_same_nodes(self._sets)
        """Whether all routes lead to the same nodes, as in a ring that is no larger than its replication factor."""

    def _overlay(self, placement: Placement, after: Placement, *, reads_after: bool) -> None:
        self._bounds, self._sets, self._others = [], [], []
        for start, _, old, new in overlaid(placement, after):
            if start:
                self._bounds.append(start)
            read, other = (new, old) if reads_after else (old, new)
            self._sets.append(read)
            self._others.append(None if sorted(old.nodes) == sorted(new.nodes) else other)

    def first(self, position: bytes) -> Route:
        """The route that stands for all if they ``are_alike``: the first that was made, or else the position's."""
        for route in self._first.values():
            return route
        return self.find(position)

    def find(self, position: bytes) -> Route:
        """The route of a position; the hot path of every request."""
        index = bisect_right(self._bounds, position)
        route = self._routes[index]
        return self._at(index) if route is None else route

    def divide(self, positions: list[bytes]) -> dict[Route, list[int]]:
        """Return the indexes of positions by route. Routes to the same nodes in another order count as one."""
        found: dict[Route, list[int]] = {}
        for index, position in enumerate(positions):
            route = self.find(position)
            route = route.alike or route
            if route in found:
                found[route].append(index)
            else:
                found[route] = [index]
        return found

    def all(self) -> Iterator[Route]:
        """The routes of all ranges."""
        for index in range(len(self._sets)):
            yield self._at(index)

    def between(self, start: bytes, end: bytes | None) -> Iterator[tuple[bytes, bytes | None, Route]]:
        """Yield the token ranges of [start, end) in order, with their routes; alike neighbours are joined."""
        pending: tuple[bytes, bytes | None, Route] | None = None
        for low, high, route in self._ranges(start, end):
            if pending is not None and pending[2].reads_as(route):
                pending = (pending[0], high, pending[2])
                continue
            if pending is not None:
                yield pending
            pending = (low, high, route)
        if pending is not None:
            yield pending

    def _ranges(self, start: bytes, end: bytes | None) -> Iterator[tuple[bytes, bytes | None, Route]]:
        index = bisect_right(self._bounds, start)
        while end is None or start < end:
            bound = self._bounds[index] if index < len(self._bounds) else None
            if bound is None or (end is not None and end <= bound):
                yield start, end, self._at(index)
                return
            yield start, bound, self._at(index)
            start = bound
            index += 1

    def _at(self, index: int) -> Route:
        route = self._routes[index]
        if route is None:
            key = self._sets[index], None if self._others is None else self._others[index]
            route = self._made.get(key)
            if route is None:
                route = self._made[key] = Route(self, *key)
                route.alike = self._first.get(route.node_sets)
                self._first.setdefault(route.node_sets, route)
            self._routes[index] = route
        return route


class Routing:
    """Finds current routes, when a request starts and again after each wait.

    Attributes:
        of: returns the routes of a keyspace by name. Raises InvalidRequest if there is no such keyspace.
    """

    __slots__ = ("of",)

    def __init__(self, of: Callable[[str], KeyspaceRoutes]) -> None:
        self.of = of

    def find(self, keyspace: str, position: bytes) -> Route:
        """Return the route of a partition. Raises as ``of`` does."""
        return self.of(keyspace).find(position)

    def present(self, route: Route, position: bytes) -> Route:
        """Return the current route of a partition that had ``route``; it is of the same kind. Raises as ``of`` does."""
        found = self.find(route.keyspace.name, position)
        if (found.range is None) != (route.range is None):
            raise InvalidRequest(f"The former keyspace {route.keyspace.name} does not exist any more")
        return found

    def all_present(self, routes: Sequence[Route], mutations: Sequence[Mutation]) -> list[Route]:
        """Return the current routes of mutations that had ``routes``. Raises as ``of`` does."""
        return [
            self.present(route, mutation.position) for route, mutation in zip(routes, mutations, strict=True)
        ]

    def is_outdated(self, route: Route) -> bool:
        """Whether the keyspace's routes have a later epoch now, so that one range may have become several."""
        try:
            return self.of(route.keyspace.name).epoch != route.epoch
        except RequestError:
            return False

    def is_redefined(self, route: Route) -> bool:
        """Whether the keyspace's schema has changed since the route's epoch (``replica.fence``)."""
        try:
            return self.of(route.keyspace.name).keyspace.redefined_at > route.epoch
        except RequestError:
            return True

    def has_moved(self, route: Route, position: bytes) -> bool:
        """Whether a partition that had this route has other replicas now. False if its keyspace is gone."""
        try:
            return not self.present(route, position).has_nodes_of(route)
        except RequestError:
            return False
