"""Plans which nodes should be the replicas and the preferred leader of each range with leaders.

Replicas follow the zones of the range's replication, which is its span's or its keyspace's, as on the ring: no two
share a rack while another rack is free, nor a host while another host is. On the ring, SimpleStrategy ignores data
centres and racks, because drivers expect that. No driver computes a range's replicas, so here it spreads over both.

A host counts as free even while its nodes are down, and a range that needs it waits. If it has been down for long, the
range gives up a departing replica all the same, and has one fewer until the host is back or replaced.

Within these rules, the nodes share the replicas of all keyspaces by their sizes (``sites``), so a node of a small rack
may hold more than its share. Surplus replicas are dropped from dead nodes first. The plan moves only the
replicas that must move, and as few more as evenness needs. Of the replicas that may lead a range that moves, the one
that leads the fewest ranges for its size becomes its preferred leader, unless the present one leads about as few.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.base.time_slices import SlicedWork
from ourodb.cluster.topology.failure_domains import failure_domains
from ourodb.cluster.topology.model import Member
from ourodb.cluster.topology.ranges import Range
from ourodb.cluster.topology.sites import ALIKE, Sites
from ourodb.cluster.topology.strategies import parts_of
from ourodb.cql.schema.keyspaces import SIMPLE
from ourodb.cql.schema.model import Replication, Rule
from ourodb.cql.schema.names import POSTGRES_KEYSPACE


def plan(
    ranges: Sequence[Range],
    replications: Mapping[str, Replication],
    members: Sequence[Member],
    live: Collection[NodeId],
    pinned: Mapping[int, Rule] | None = None,
    sites: Sites = ALIKE,
    *,
    long_down: Collection[NodeId] = (),
) -> SlicedWork[list[tuple[int, tuple[NodeId, ...]]]]:
    """The ranges that should move, by id, with their target replicas.

    Args:
        replications: by keyspace.
        members: that may be replicas.
        live: those of them that can get new replicas now.
        pinned: the rules of the ranges whose keyspace has ``leaders`` or ``spans``, by id.
        long_down: members that no range waits for.
    """
    planner = _Planner(ranges, live, long_down, {member.id: member.host for member in members}, sites)
    rules = {one.id: Rule(replications[one.keyspace]) for one in ranges} | dict(pinned or {})
    zones: dict[_Kind, list[_Zone]] = {}
    for number, (replication, _) in rules.items():
        kind = planner.kinds[number] = (replication.strategy, *replication.options.items())
        if kind not in zones:
            zones[kind] = _zones(replication, members)
    for one in ranges:
        for zone in zones[planner.kinds[one.id]]:
            planner.fit(one, zone)
        yield from planner.count_step()
    # A node that is in no zone of the range any more loses its replica.
    for one in ranges:
        placed = planner.placed[one.id]
        planner.drop(
            one,
            [node for node in placed if not any(node in zone.nodes for zone in zones[planner.kinds[one.id]])],
        )
        yield from planner.count_step()
    yield from planner.even_out(ranges, zones)
    moves = []
    for one in ranges:
        if planner.has_moved(one):
            moves.append((one.id, planner.led(one, rules[one.id].leaders)))
        yield from planner.count_step()
    return moves


_Kind = tuple[object, ...]
"""A replication, as a key."""

_Offers = dict[tuple[NodeId, NodeId], list[int]]
"""(giver, receiver) to the ranges that may move between them."""


class _Zone(NamedTuple):
    """A zone, as in ``strategies.Zone``: ``copies`` of these nodes are replicas of a range.

    Attributes:
        well_spread: cache of the replica sets that are known to be spread as well as possible.
    """

    nodes: frozenset[NodeId]
    copies: int
    domains: Sequence[Mapping[NodeId, str]]
    well_spread: set[frozenset[NodeId]]


def _zones(replication: Replication, members: Sequence[Member]) -> list[_Zone]:
    zones = []
    for parts in parts_of(replication, members):
        domains = parts.domains
        if replication.strategy == SIMPLE:
            domains = failure_domains(members).by_priority()
        nodes = frozenset(member.id for member in parts.members)
        # A domain that all nodes share decides nothing, and would only cost time.
        domains = [domain_of for domain_of in domains if len({domain_of[node] for node in nodes}) > 1]
        zones.append(_Zone(nodes, parts.copies, domains, set()))
    return zones


class _Planner:
    """The placement while it is planned, with each node's counts.

    Attributes:
        placed: the nodes of each range, by id.
        kinds: the replication of each range, by id.
    """

    def __init__(
        self,
        ranges: Sequence[Range],
        live: Collection[NodeId],
        long_down: Collection[NodeId],
        hosts: Mapping[NodeId, str],
        sites: Sites,
    ) -> None:
        self.placed = {one.id: list(one.final_replicas) for one in ranges}
        self.kinds: dict[int, _Kind] = {}
        self._sites = sites
        self._steps = 0
        self._live = live
        self._long_down = long_down
        self._hosts = hosts
        self._held: dict[NodeId, set[int]] = {node: set() for node in hosts}
        self._leads = dict.fromkeys(hosts, 0)
        self._waiting: set[int] = set()
        """Ranges that need a replica on a node that is down at the moment."""
        for one in ranges:
            for node in one.final_replicas:
                self._held.setdefault(node, set()).add(one.id)
            self._leads[one.final_replicas[0]] = self._leads.get(one.final_replicas[0], 0) + 1

    def count_step(self) -> SlicedWork[None]:
        """Count the work on one range, and now and then let the slice end. A plan for few ranges is made at once."""
        self._steps += 1
        if len(self.placed) > limits.STEP_UNITS and self._steps % limits.STEP_UNITS == 0:
            yield limits.STEP_UNITS

    def fit(self, one: Range, zone: _Zone) -> None:
        """Give a range the right number of replicas in a zone, spread over its failure domains."""
        here = [node for node in self.placed[one.id] if node in zone.nodes]
        if frozenset(here) in zone.well_spread:
            return
        wanted = min(zone.copies, len(zone.nodes))
        if len(here) == wanted and not any(any(_clashes(node, here, zone)) for node in here):
            zone.well_spread.add(frozenset(here))
            return
        free = [node for node in zone.nodes if node in self._live and node not in here]
        while len(here) > wanted:
            worst = max(
                here,
                key=lambda node: (
                    node not in self._live,
                    _clashes(node, here, zone),
                    self._gain(node),
                    node,
                ),
            )
            self.drop(one, [worst])
            here.remove(worst)
        while free:
            if len(here) < wanted and self._awaits_host(here, free, zone):
                break
            if len(here) >= wanted:
                misplaced = self._misplaced(here, free, zone)
                if misplaced is None:
                    zone.well_spread.add(frozenset(here))
                    return
                self.drop(one, [misplaced])
                here.remove(misplaced)
            best = min(free, key=lambda node: (_clashes(node, here, zone), self._cost(node), node))
            self._add(one, best)
            here.append(best)
            free.remove(best)
        if len(here) < wanted and not self._can_go_short(one, here, zone):
            self._waiting.add(one.id)

    def _awaits_host(self, here: Sequence[NodeId], free: Sequence[NodeId], zone: _Zone) -> bool:
        """Whether some hosts have no replica of the range yet, and all of those are down."""
        hosts = self._hosts
        unused = {hosts[node] for node in zone.nodes} - {hosts[node] for node in here}
        return bool(unused) and all(hosts[node] not in unused for node in free)

    def _can_go_short(self, one: Range, here: Sequence[NodeId], zone: _Zone) -> bool:
        """Whether a range may do with these replicas in a zone, since the nodes that it waits for seem gone."""
        if any(node not in self._live and node not in self._long_down for node in zone.nodes):
            return False
        loses_live = any(node in self._live and node not in self._hosts for node in one.nodes)
        return 2 * len(here) > zone.copies or (bool(here) and not loses_live)

    def _misplaced(self, here: Sequence[NodeId], free: Sequence[NodeId], zone: _Zone) -> NodeId | None:
        """The most crowded replica that would share fewer failure domains on one of the free nodes."""
        ranked = sorted(((_clashes(node, here, zone), self._gain(node), node) for node in here), reverse=True)
        for clashes, _, node in ranked:
            others = [other for other in here if other != node]
            if any(clashes) and any(_clashes(candidate, others, zone) < clashes for candidate in free):
                return node
        return None

    def even_out(self, ranges: Sequence[Range], zones: Mapping[_Kind, Sequence[_Zone]]) -> SlicedWork[None]:
        """Move replicas from the nodes with the most to those with the fewest, for their sizes."""
        by_id = {one.id: one for one in ranges}
        has_moved = True
        while has_moved:
            # A range that can't move now may fit once others have moved; the next round tries it again.
            offers: _Offers = {}
            has_moved = False
            while (yield from self._even_one(by_id, zones, offers)):
                has_moved = True

    def _even_one(
        self, ranges: Mapping[int, Range], zones: Mapping[_Kind, Sequence[_Zone]], offers: _Offers
    ) -> SlicedWork[bool]:
        receivers = sorted((self._cost(node), node) for node in self._held if node in self._live)
        for gain, giver in sorted(((self._gain(node), node) for node in self._held), reverse=True):
            for cost, receiver in receivers:
                if cost >= gain:
                    break
                if (giver, receiver) not in offers:
                    offers[giver, receiver] = self._offer(giver, receiver, ranges, zones)
                number = yield from self._movable(giver, receiver, zones, offers[giver, receiver])
                if number is not None:
                    self.drop(ranges[number], [giver])
                    self._add(ranges[number], receiver)
                    return True
        return False

    def _offer(
        self,
        giver: NodeId,
        receiver: NodeId,
        ranges: Mapping[int, Range],
        zones: Mapping[_Kind, Sequence[_Zone]],
    ) -> list[int]:
        """The ranges that may move from giver to receiver, the best last: those that the giver doesn't lead."""
        shared = {
            kind
            for kind, parts in zones.items()
            if any(giver in zone.nodes and receiver in zone.nodes for zone in parts)
        }
        if not shared:
            return []
        found = [
            number for number in self._held[giver] - self._held[receiver] if self.kinds[number] in shared
        ]
        return sorted(
            found, key=lambda number: (ranges[number].final_replicas[0] == giver, number), reverse=True
        )

    def _movable(
        self,
        giver: NodeId,
        receiver: NodeId,
        zones: Mapping[_Kind, Sequence[_Zone]],
        offer: list[int],
    ) -> SlicedWork[int | None]:
        """Pop ranges off an offer until one can move without worsening its spread, and return that."""
        while offer:
            yield from self.count_step()
            number = offer.pop()
            if number not in self._held[giver] or number in self._held[receiver]:
                continue
            for zone in zones[self.kinds[number]]:
                if giver not in zone.nodes or receiver not in zone.nodes:
                    continue
                others = [node for node in self.placed[number] if node in zone.nodes and node != giver]
                if _clashes(receiver, others, zone) <= _clashes(giver, others, zone):
                    return number
        return None

    def _cost(self, node: NodeId) -> float:
        """Of one more replica on a node."""
        return self._sites.cost(node, len(self._held[node]))

    def _gain(self, node: NodeId) -> float:
        """Of one fewer."""
        return self._sites.cost(node, len(self._held[node]) - 1)

    def drop(self, one: Range, nodes: Sequence[NodeId]) -> None:
        """Remove these nodes from a range's replicas."""
        for node in nodes:
            self.placed[one.id].remove(node)
            self._held[node].discard(one.id)

    def _add(self, one: Range, node: NodeId) -> None:
        self.placed[one.id].append(node)
        self._held[node].add(one.id)

    def has_moved(self, one: Range) -> bool:
        """Whether the plan gives the range other replicas, which are complete and have a live majority."""
        placed = self.placed[one.id]
        if 2 * sum(node in self._live for node in placed) <= len(placed):
            # Without a live majority among the targets the change would never commit.
            return False
        return one.id not in self._waiting and set(placed) != set(one.final_replicas)

    def led(self, one: Range, leaders: Sequence[str]) -> tuple[NodeId, ...]:
        """The target replicas of a range that moves, the preferred leader first."""
        placed, former = self.placed[one.id], one.final_replicas[0]
        sites, leads = self._sites, self._leads
        leads[former] -= 1
        successors = sites.successors(placed, leaders, former)
        successor = sites.least_loaded(successors, leads)
        # A new timestamp oracle empties the caches of all PostgreSQL servers.
        is_oracle = one.keyspace == POSTGRES_KEYSPACE and not one.start
        if former in successors and (
            is_oracle or sites.cost(former, leads[former]) <= sites.cost(successor, leads[successor])
        ):
            successor = former
        leads[successor] += 1
        return (successor, *sorted(node for node in placed if node != successor))


def _clashes(node: NodeId, others: Sequence[NodeId], zone: _Zone) -> tuple[int, ...]:
    """With how many others a node shares each kind of failure domain, the one that counts most first."""
    return tuple(
        sum(domain_of[other] == domain_of[node] for other in others if other != node)
        for domain_of in zone.domains
    )
