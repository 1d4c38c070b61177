"""Decides whether the indexes of some nodes name every acknowledged write.

A write at QUORUM or LOCAL_QUORUM is in the indexes of a majority of its replicas in some zone, and entries stay when
rows move away. So it is named unless more than half a replication factor of a zone's nodes are *missing*, wherever the
rows are now. Replicas share no host while the zone has enough hosts; then the nodes of one host count as one.

With leaders the only zone is the cluster, and the factor is that of the smallest range. On the ring each data centre is
a zone. In one with a single replica LOCAL_QUORUM is ONE, so a node that is down there counts only against QUORUM.

A node is missing while the feed hasn't read its index to the end. It also is while its index has a *gap*: it has lost
entries or left the cluster before the feed had read them. A mark by the other nodes closes the gap, once the writes
that were in flight have ended. If the gaps alone are too many, no mark can ever come, and the feed scans. It
also does if it has waited long for nodes that are down, and a scan would let it do without them.
"""

from __future__ import annotations

import binascii
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cluster.topology.model import Member
from ourodb.cluster.topology.moves import Stage
from ourodb.cql.schema.model import Keyspace
from ourodb.query.feed.context import FeedContext
from ourodb.query.feed.position import Allowance, Position, Source
from ourodb.replication.consistency import knows_data_centers, replicas
from ourodb.replication.routes import KeyspaceRoutes
from ourodb.storage.changes.names import Cursor, expiry_bound

EVERYWHERE: Final = ""
"""The zone of all data centres, and the data centre of a node that the feed never knew."""

NEVER_KNOWN_MAX: Final = 32
"""More nodes than this that have come and gone unseen are too many for any replication factor."""


def source_of(member: Member, cursor: Cursor | None = None) -> Source:
    return Source(member.data_center, binascii.crc32(member.host.encode()), cursor)


def follow_members(position: Position, view: ClusterView, now_us: int) -> None:
    """Add the nodes that have joined to a position, and note the gaps of those that have left."""
    sources = position.sources
    for node, member in view.members.items():
        if node not in sources:
            is_new = node >= position.next_node
            sources[node] = source_of(member, Cursor(0, 0, expiry_bound(position.now_s)) if is_new else None)
    for unseen in range(
        max(position.next_node, view.next_node - len(sources) - NEVER_KNOWN_MAX), view.next_node
    ):
        sources.setdefault(unseen, Source(EVERYWHERE, 0))
    position.next_node = max(position.next_node, view.next_node)
    for number, source in list(sources.items()):
        if number in view.members:
            continue
        if source.is_spent:
            del sources[number]
        elif source.cursor is not None or not source.gap_us:
            source.cursor, source.gap_us = None, now_us


def has_handed_over(node: NodeId, view: ClusterView, routes: KeyspaceRoutes) -> bool:
    """Whether a node is leaving, and no write needs its acknowledgement any more."""
    move = view.move
    if move is None or move.stage is not Stage.SWITCHED or node not in move.departing:
        return False
    return not any(node in route.replicas.nodes for route in routes.all())


def allowances_of(view: ClusterView, name: str) -> dict[str, Allowance]:
    """Return what may be missing in each zone of a keyspace now."""
    keyspace = view.schema.keyspaces[name]
    if keyspace.has_leaders:
        return {EVERYWHERE: _allowance_of_ranges(view, keyspace)}
    zones: dict[str, list[str]] = {}
    for member in view.members.values():
        if member.tokens:
            zone = member.data_center if knows_data_centers(keyspace) else EVERYWHERE
            zones.setdefault(zone, []).append(member.host)
    factors = {zone: min(replicas(keyspace, zone), len(hosts)) for zone, hosts in zones.items()}
    needs_total = 1 in factors.values() and sum(factors.values()) > 2
    allowances = {
        zone: Allowance(
            factor // 2, len(set(zones[zone])) >= factor, excuses_down=needs_total and factor == 1
        )
        for zone, factor in factors.items()
        if factor
    }
    if needs_total:
        by_host = all(one.by_host for one in allowances.values())
        allowances[EVERYWHERE] = Allowance(sum(factors.values()) // 2, by_host, factors)
    return allowances


def _allowance_of_ranges(view: ClusterView, keyspace: Keyspace) -> Allowance:
    """Go by the replicas that the ranges have, which may lag behind the keyspace's replication."""
    groups = dict.fromkeys(
        nodes
        for one in view.ranges.values()
        if one.keyspace == keyspace.name
        for nodes in (one.nodes, one.final_replicas)
    )
    factor, by_host = replicas(keyspace), True
    most = Counter({one.data_center: replicas(keyspace, one.data_center) for one in view.members.values()})
    for nodes in groups:
        members = [view.members[node] for node in nodes if node in view.members]
        factor = min(factor, len(nodes))
        by_host &= len({(member.data_center, member.host) for member in members}) == len(members)
        most |= Counter(member.data_center for member in members)
    return Allowance(factor // 2, by_host, dict(most) if knows_data_centers(keyspace) else {})


def strictest(some: Mapping[str, Allowance], others: Mapping[str, Allowance]) -> dict[str, Allowance]:
    """Return allowances that hold only where both of these do."""
    both = {**some, **others}
    for zone, one in some.items():
        other = both[zone]
        both[zone] = Allowance(
            min(one.missing_max, other.missing_max),
            one.by_host and other.by_host,
            dict(Counter(one.replicas) | Counter(other.replicas)) if one.replicas and other.replicas else {},
            one.excuses_down and other.excuses_down,
        )
    return both


def covers(
    position: Position,
    present: Mapping[str, Allowance],
    missing: Iterable[Source],
    down: Sequence[Source] = (),
) -> bool:
    """Whether the indexes of all nodes but these name every write that was acknowledged since the last mark.

    Args:
        present: ``allowances_of`` the keyspace. Those of the position have to hold, too.
        down: further missing nodes, which are members that are down.
    """
    absent = list(missing)
    for zone, allowance in strictest(position.allowances, present).items():
        counted = absent if allowance.excuses_down else [*absent, *down]
        there = [one for one in counted if zone == EVERYWHERE or one.data_center in (zone, EVERYWHERE)]
        if _replicas_among(there, allowance) > allowance.missing_max:
            return False
    return True


def covers_without(
    context: FeedContext, position: Position, present: Mapping[str, Allowance], nodes: Iterable[int]
) -> bool:
    """``covers``, given the ids of the missing nodes."""
    missing: list[Source] = []
    down: list[Source] = []
    for node in nodes:
        is_down = node in context.view.members and not context.peers.up.get(NodeId(node))
        (down if is_down else missing).append(position.sources[node])
    return covers(position, present, missing, down)


def _replicas_among(sources: Sequence[Source], allowance: Allowance) -> int:
    """Return the most replicas of one row that these nodes can be."""
    known = [(one.data_center, one.host) for one in sources if one.host]
    counts = Counter(center for center, _ in (dict.fromkeys(known) if allowance.by_host else known))
    if allowance.replicas:
        counts &= Counter(allowance.replicas)
    return counts.total() + len(sources) - len(known)


def close_gaps(position: Position, view: ClusterView, mark_us: int) -> None:
    """Forget the gaps that a mark has passed, and the nodes that have left."""
    for node, source in list(position.sources.items()):
        if source.gap_us and source.gap_us + limits.FEED_IN_FLIGHT_MS * 1000 <= mark_us:
            source.gap_us = 0
            if node not in view.members:
                del position.sources[node]
