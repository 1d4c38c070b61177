"""The part of the metadata state machine that keeps the map of ranges.

Ranges are created and dropped with their keyspace. Their replicas follow from the members and from the keyspace's
replication (``cluster.topology.range_planner``). The metadata leader sets new target replicas, a few ranges at a time
(``PlaceRanges``); each range's leader carries the change out and reports its end (``RangePlaced``). A departing member
stays until it is no range's replica. A dead member whose ranges lack a majority *lingers*: the ring goes on without it,
and it stays a member without tokens until these ranges can move, or an operator forces them (``ForceRanges``).

A range follows the rule of the span in which it begins, and the metadata leader splits it at each border of a span. Its
preferred leader is always in the best data centre of that rule that has a replica, whether that is up or not.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace
from functools import cache
from types import MappingProxyType
from typing import Final

from msgspec import structs

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.base.time_slices import SlicedWork
from ourodb.cluster.metadata import rule_levels
from ourodb.cluster.metadata.commands import ForceRanges, LeadRange, PlaceRanges, RangePlaced, SplitRange
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cluster.raft.leadership import majority
from ourodb.cluster.topology.failure_domains import failure_domains
from ourodb.cluster.topology.model import Member
from ourodb.cluster.topology.moves import JOIN
from ourodb.cluster.topology.placement import Ring
from ourodb.cluster.topology.range_planner import plan
from ourodb.cluster.topology.ranges import Range, first_ranges, led_by, spread
from ourodb.cluster.topology.strategies import parts_of
from ourodb.cql.schema.changes import AlterKeyspace, Change, CreateKeyspaceWithLeaders
from ourodb.cql.schema.difference import changed
from ourodb.cql.schema.keyspaces import SIMPLE
from ourodb.cql.schema.model import KEY, Keyspace, Schema, with_entries
from ourodb.cql.schema.names import POSTGRES_KEYSPACE, is_system_keyspace
from ourodb.errors import InvalidRequest
from ourodb.storage.records.pieces import position_of

ORACLE_KEYS_END: Final = position_of((5).to_bytes(8, "big"))
"""All of PostgreSQL's statements need its keys up to here, which end with the catalog's log. So they share a range."""

TOO_FEW_DECIDE: Final = (
    "too few copies of its rows of keyspace {} are up: it has leaders, and a range needs a majority to change"
    " its replicas"
)


def with_ranges(view: ClusterView, schema: Schema, change: Change) -> ClusterView:
    """The view with the ranges of a new keyspace with leaders, or without those of a dropped one.

    Args:
        schema: after the change.
    Raises:
        InvalidRequest: no member would be a replica, or there would be too many ranges.
    """
    if isinstance(change, CreateKeyspaceWithLeaders | AlterKeyspace) and (change.leaders or change.spans):
        _check_pinned(view, schema.keyspaces[change.keyspace])
    if isinstance(change, CreateKeyspaceWithLeaders):
        keyspace, sites = schema.keyspaces[change.keyspace], view.sites()
        # One keyspace has too few ranges to share them out by unequal sizes.
        are_unequal = len({*sites.sizes.values()} - {0}) > 1
        made = first_ranges(
            change.keyspace,
            keyspace.replication,
            _lasting_ring(view),
            view.next_range,
            sorted(keyspace.borders.union(change.bounds)) if change.by == KEY else None,
            rule_at=keyspace.rule_at,
            sites=sites,
            others=_leaderships(view) if are_unequal else None,
        )
        if not all(one.nodes for one in made):
            raise _nobody_holds(change.keyspace)
        ranges = with_entries(view.ranges, {one.id: one for one in made})
        if len(ranges) > limits.RANGES_MAX:
            raise InvalidRequest(
                f"Cannot have more than {limits.RANGES_MAX} ranges, keyspace {change.keyspace} would make it"
                f" {len(ranges)}"
            )
        return replace(view, ranges=ranges, next_range=view.next_range + len(made))
    if isinstance(change, AlterKeyspace) and schema.keyspaces[change.keyspace].is_pinned:
        own = [one.id for one in view.ranges.values() if one.keyspace == change.keyspace]
        view = replace(view, ranges=_led_as_preferred(replace(view, schema=schema), own).ranges)
    replaced = changed(view.schema, schema).old_keyspaces
    for old in replaced:
        new = schema.keyspaces.get(old.name, old)
        if old.has_leaders and new.replication != old.replication:
            _check_altered(view, new)
    if all(old.name in schema.keyspaces for old in replaced):
        return view
    kept = {number: one for number, one in view.ranges.items() if one.keyspace in schema.keyspaces}
    return view if len(kept) == len(view.ranges) else replace(view, ranges=MappingProxyType(kept))


def _check_altered(view: ClusterView, keyspace: Keyspace) -> None:
    """Raise ``InvalidRequest`` if a keyspace with leaders can't get this replication."""
    if not view.ranges_can_move:
        raise InvalidRequest(
            f"The replication of keyspace '{keyspace.name}' can't be changed before all nodes run this version of"
            " OuroDB, since it has leaders"
        )
    if not parts_of(keyspace.replication, _lasting_members(view)):
        raise _nobody_holds(keyspace.name)


def _check_pinned(view: ClusterView, keyspace: Keyspace) -> None:
    """Raise ``InvalidRequest`` if a keyspace can't get these ``leaders`` and ``spans``."""
    if not view.supports(rule_levels.PLACEMENT_RULES):
        raise InvalidRequest(
            f"Keyspace {keyspace.name} can have the options leaders and spans only once the upgrade of all nodes to"
            " this version of OuroDB is finished"
        )
    members = _lasting_members(view)
    # Gateways go on editing other spans while a data centre is lost.
    is_edited = keyspace.name == POSTGRES_KEYSPACE and view.supports(rule_levels.SHARD_PLACEMENT)
    kept = set(view.schema.keyspaces.get(keyspace.name, keyspace).spans if is_edited else ())
    for span in keyspace.spans:
        if span.replication and span not in kept and not parts_of(span.replication, members):
            raise InvalidRequest(
                f"No node would hold the span {span}: those of its data centers are leaving, or wait to join"
            )
    starts = {one.start for one in view.ranges.values() if one.keyspace == keyspace.name}
    count = len(view.ranges) + len(keyspace.borders - starts)
    if count > limits.RANGES_MAX:
        raise InvalidRequest(
            f"Cannot have more than {limits.RANGES_MAX} ranges, the spans of keyspace {keyspace.name} would make it"
            f" {count}"
        )


def _led_as_preferred(view: ClusterView, numbers: Iterable[int]) -> ClusterView:
    """The view in which the preferred leaders of these ranges are where their rules say."""
    sites, led, ranges = view.sites(), _leaderships(view), dict(view.ranges)
    for one in [ranges[number] for number in numbers if number in ranges]:
        nodes = one.final_replicas
        preferred = sites.preferred(nodes, view.rule_of(one).leaders)
        if nodes[0] not in preferred:
            successor = sites.least_loaded(preferred, led)
            led[nodes[0]] -= 1
            led[successor] += 1
            ranges[one.id] = one.placed_on(led_by(successor, nodes))
    return replace(view, ranges=MappingProxyType(ranges))


def _leaderships(view: ClusterView) -> Counter[NodeId]:
    return Counter(one.final_replicas[0] for one in view.ranges.values())


def missing_borders(view: ClusterView) -> dict[int, bytes]:
    """For each range that has borders of spans inside it, the middle one: that keeps chains of parents short."""
    borders = {name: sorted(one.borders) for name, one in view.schema.keyspaces.items() if one.spans}
    found = {}
    for one in view.ranges.values() if borders else ():
        own = borders.get(one.keyspace, [])
        first, end = bisect_right(own, one.start), len(own) if one.end is None else bisect_left(own, one.end)
        if first < end:
            found[one.id] = own[(first + end) // 2]
    return found


def with_leader(view: ClusterView, command: LeadRange) -> ClusterView:
    """The view with another replica as the first of a range, which makes it the preferred leader.

    Raises:
        InvalidRequest: there is no such range, or the node isn't one of its replicas in the preferred data centre.
    """
    found = _existing(view, command.range)
    if found.target_replicas:
        raise InvalidRequest(f"range {found.id} is being moved to other nodes; try again when that is over")
    if command.node not in found.nodes:
        held = ", ".join(map(str, sorted(found.nodes)))
        raise InvalidRequest(
            f"node {command.node} has no copy of range {found.id}, so it can't lead it; nodes {held} have one"
            if len(found.nodes) > 1
            else f"node {command.node} has no copy of range {found.id}, so it can't lead it; only node {held} has one"
        )
    node = NodeId(command.node)
    if found.nodes[0] == node:
        return view
    preferred = view.sites().preferred(found.nodes, view.rule_of(found).leaders)
    if node not in preferred:
        raise InvalidRequest(
            f"range {found.id} prefers a leader in {view.members[preferred[0]].data_center}, and node {node} is in"
            f" {view.members[node].data_center}; choose node {' or '.join(map(str, sorted(preferred)))}, or change the"
            f" leaders with ALTER KEYSPACE {found.keyspace}"
        )
    return replace(view, ranges=MappingProxyType({**view.ranges, found.id: found.with_leader(node)}))


def move_of_copy(view: ClusterView, number: int, giver: int, receiver: int) -> PlaceRanges:
    """The command that moves one replica of a range from ``giver`` to ``receiver``.

    Raises:
        InvalidRequest: the giver isn't a replica, or the receiver can't become one.
    """
    found = _existing(view, number)
    if not view.ranges_can_move:
        raise InvalidRequest("ranges can't be moved before all nodes run this version of OuroDB")
    if found.target_replicas:
        raise InvalidRequest(
            f"range {number} is being moved to other nodes already; try again when that is over"
        )
    held = ", ".join(map(str, sorted(found.nodes)))
    if giver not in found.nodes:
        raise InvalidRequest(f"node {giver} has no copy of range {number}; copies are on {held}")
    if receiver in found.nodes:
        raise InvalidRequest(f"node {receiver} has a copy of range {number} already; copies are on {held}")
    if receiver not in view.members:
        raise InvalidRequest(f"there is no node {receiver}")
    for node in (giver, receiver):
        if node in going_nodes(view):
            raise InvalidRequest(f"node {node} is about to leave, and its copies go by themselves")
    if any(wish.node == receiver and wish.kind == JOIN for wish in view.wishes):
        raise InvalidRequest(f"node {receiver} waits for its turn to join; watch it: ouro operations")
    zones = parts_of(view.rule_of(found).replication, _lasting_members(view))
    if not any({giver, receiver} <= {member.id for member in zone.members} for zone in zones):
        raise InvalidRequest(
            f"node {receiver} can't have that copy: keyspace {found.keyspace} wants it in the data center of node"
            f" {giver}"
        )
    nodes = tuple(receiver if node == giver else int(node) for node in found.nodes)
    return PlaceRanges(((number, nodes),))


def replicas_led_by(view: ClusterView, number: int, node: NodeId) -> tuple[NodeId, ...]:
    """A range's replicas with a new node as the first, in place of one of its data centre.

    Empty if the range would then be in fewer racks or on fewer hosts. Its leader is replaced last.
    """
    nodes = view.ranges[number].nodes
    if node in nodes or not view.members.keys() >= {node, *nodes}:
        return ()
    domains = failure_domains([view.members[each] for each in (node, *nodes)])

    def crowding(replicas: Iterable[NodeId], domain_of: Mapping[NodeId, str]) -> list[int]:
        return sorted(Counter(domain_of[each] for each in replicas).values(), reverse=True)

    for former in reversed(nodes):
        replicas = (node, *(each for each in nodes if each != former))
        if domains.centers[former] == domains.centers[node] and all(
            crowding(replicas, domain_of) <= crowding(nodes, domain_of) for domain_of in domains
        ):
            return replicas
    return ()


def placed(view: ClusterView, command: PlaceRanges) -> ClusterView:
    """The view with new target replicas for some ranges; ranges that were dropped meanwhile are skipped."""
    ranges = dict(view.ranges)
    for number, nodes in command.ranges:
        wanted = tuple(map(NodeId, nodes))
        one = ranges.get(number)
        if one is None or (
            command.generation and (one.target_replicas or one.generation != command.generation)
        ):
            continue
        if wanted and all(node in view.members for node in wanted):
            ranges[number] = one.placed_on(wanted)
    return _led_as_preferred(replace(view, ranges=MappingProxyType(ranges)), dict(command.ranges))


def settled(view: ClusterView, command: RangePlaced) -> ClusterView:
    """The view in which a range's target replicas are its replicas; unchanged if the command is stale."""
    found = view.ranges.get(command.range)
    if (
        found is None
        or found.generation != command.generation
        or set(found.target_replicas) != set(command.nodes)
    ):
        return view
    return replace(view, ranges=MappingProxyType({**view.ranges, found.id: found.settled()}))


def forced(view: ClusterView, command: ForceRanges) -> ClusterView:
    """The view in which these ranges have one replica each; ranges of another generation are skipped."""
    ranges = dict(view.ranges)
    for number, generation, node in command.ranges:
        if number in ranges and ranges[number].generation == generation and node in view.members:
            ranges[number] = ranges[number].left_to(NodeId(node), view.epoch + 1)
    return replace(view, ranges=MappingProxyType(ranges))


def with_split(view: ClusterView, command: SplitRange) -> ClusterView:
    """The view with a range split in two. The least loaded of ``Sites.successors`` is to lead the new one.

    Raises:
        InvalidRequest: there is no such range, or it can't be split there, or now.
    """
    found = _existing(view, command.range)
    if not view.ranges_can_move:
        raise InvalidRequest("ranges can't be split before all nodes run this version of OuroDB")
    if found.target_replicas:
        raise InvalidRequest(f"range {found.id} is being moved to other nodes; try again when that is over")
    if command.at == found.start and found.is_automatic and not command.is_automatic:
        # The user asks for a border that is there, so it stays. The new epoch ends any merge under way.
        kept = structs.replace(found, is_automatic=False, since=view.epoch + 1)
        return replace(view, ranges=MappingProxyType({**view.ranges, found.id: kept}))
    if not found.has(command.at) or command.at == found.start:
        raise InvalidRequest(f"range {found.id} can't be split there: what would begin there isn't in it")
    if (
        found.keyspace == POSTGRES_KEYSPACE
        and command.at < ORACLE_KEYS_END
        and view.supports(rule_levels.TIMESTAMP_ORACLE)
    ):
        raise InvalidRequest(f"range {found.id} can't be split there: PostgreSQL's own keys stay together")
    if len(view.ranges) >= limits.RANGES_MAX:
        raise InvalidRequest(f"Cannot have more than {limits.RANGES_MAX} ranges")
    sites, rule = view.sites(), view.schema.keyspaces[found.keyspace].rule_at(command.at)
    leader = sites.least_loaded(
        sites.successors(found.nodes, rule.leaders, found.nodes[0]), _leaderships(view)
    )
    before, after = found.split(command.at, view.next_range, leader, view.epoch + 1)
    after = structs.replace(
        after, is_automatic=command.is_automatic and view.supports(rule_levels.RANGE_MERGES)
    )
    ranges = MappingProxyType({**view.ranges, before.id: before, after.id: after})
    return replace(view, ranges=ranges, next_range=view.next_range + 1)


def holds_ranges(view: ClusterView, node: NodeId) -> bool:
    """Whether a member is, or is becoming, a replica of any range."""
    return any(node in one.holders for one in view.ranges.values())


def undecided_ranges(view: ClusterView, nodes: Collection[NodeId], live: Collection[NodeId]) -> list[Range]:
    """The ranges of these members that have no live majority."""
    return [
        one
        for one in view.ranges.values()
        if any(node in one.nodes for node in nodes) and not _has_majority(one.nodes, live)
    ]


def can_hand_on(view: ClusterView, node: NodeId, live: Collection[NodeId]) -> bool:
    """Whether a member has a range that can move on, whichever of its new replicas vote already."""
    return any(
        node in one.holders
        and _has_majority(one.nodes, live)
        and _has_majority((*one.nodes, *(other for other in one.incoming if other not in live)), live)
        for one in view.ranges.values()
    )


def _has_majority(nodes: tuple[NodeId, ...], live: Collection[NodeId]) -> bool:
    return sum(node in live for node in nodes) >= majority(nodes)


def lingering(view: ClusterView) -> list[NodeId]:
    """Evicted members that stay only for their ranges. All others without tokens are about to get some."""
    coming = {wish.node for wish in view.wishes}.union(() if view.move is None else view.move.tokens)
    return [node for node, member in view.members.items() if not member.tokens and node not in coming]


def going_nodes(view: ClusterView) -> set[NodeId]:
    """The members that are leaving, being replaced or evicted, or queued for that."""
    going = {wish.replaces or wish.node for wish in view.wishes if wish.kind != JOIN}.union(lingering(view))
    if view.move is not None:
        going.update(view.move.departing)
    return going


def wanted_places(
    view: ClusterView, live: Collection[NodeId], long_down: Collection[NodeId] = ()
) -> SlicedWork[list[tuple[int, tuple[NodeId, ...]]]]:
    """The ranges that should move, with their target replicas; see ``range_planner.plan``."""
    ranges, keyspaces = tuple(view.ranges.values()), view.schema.keyspaces
    replications = {name: keyspaces[name].replication for name in {one.keyspace for one in ranges}}
    pinned = {one.id: view.rule_of(one) for one in ranges if keyspaces[one.keyspace].is_pinned}
    # While a replacement is queued, the ranges stay where they are. They would move to other machines and then back.
    queued = {node for wish in view.wishes if wish.replaces for node in (wish.node, wish.replaces)}
    able = {member.id for member in _lasting_members(view)}
    able.update(node for node in queued if view.members[node].tokens or holds_ranges(view, node))
    members = [member for node, member in view.members.items() if node in able]
    return plan(ranges, replications, members, live, pinned, view.sites(), long_down=long_down)


def too_few_machines(view: ClusterView, going: Collection[NodeId]) -> str:
    """Which keyspace would get two replicas on one machine only because these members go; empty if none would."""
    lasting = {member.id for member in _lasting_members(view)}.union(going)
    before = [member for node, member in view.members.items() if node in lasting]
    for keyspace in view.schema.keyspaces.values():
        if not keyspace.tables or is_system_keyspace(keyspace.name):
            continue
        for replication in (keyspace.replication, *(span.replication for span in keyspace.spans)):
            for zone in parts_of(replication, before) if replication else ():
                left = {member.host for member in zone.members if member.id not in going}
                if len(left) < min(zone.copies, len({member.host for member in zone.members})):
                    return (
                        f"there would be too few machines for keyspace {keyspace.name}: {zone.copies} copies, and"
                        f" {len(left)} {'machine' if len(left) == 1 else 'machines'}"
                    )
    return ""


def crowded_ranges(view: ClusterView) -> dict[int, str]:
    """The ranges with a majority in one of three or more racks or data centres, by id, each with that one's name."""
    with_majority = cache(failure_domains(view.members.values()).with_majority)
    found = {}
    for one in view.ranges.values():
        is_simple = view.rule_of(one).replication.strategy == SIMPLE
        if domain := with_majority(frozenset(one.nodes), may_span_centers=is_simple):
            found[one.id] = domain
    return found


def evenly_led(view: ClusterView) -> ClusterView:
    """The view in which the preferred leaders are spread as evenly as possible over the replicas that may lead."""
    ranges = [one for one in view.ranges.values() if not one.target_replicas]
    sites = view.sites()
    leaders = spread([sites.preferred(one.nodes, view.rule_of(one).leaders) for one in ranges], sites)
    led = {
        one.id: one.with_leader(leader)
        for one, leader in zip(ranges, leaders, strict=True)
        if leader not in (None, one.nodes[0])
    }
    return replace(view, ranges=MappingProxyType({**view.ranges, **led})) if led else view


def check_holds_nothing(view: ClusterView, member: Member) -> None:
    """Raise ``InvalidRequest`` if the member has ranges, and the feature level doesn't let ranges move yet."""
    if view.ranges_can_move:
        return
    held = sorted({one.keyspace for one in view.ranges.values() if member.id in one.nodes})
    if held:
        raise InvalidRequest(
            f"node {member.id} holds rows of keyspace {', '.join(held)}, which has leaders; they can go to other"
            " nodes only once all nodes run this version of OuroDB: upgrade those that don't, and try again"
        )


def refuse_former(view: ClusterView) -> None:
    """Raise ``InvalidRequest`` if the cluster uses a feature that a joining node of an older release may lack.

    Without leaders it would treat such a keyspace as one of the ring. Without roles it would admit every client.
    Without DROP USING TIMESTAMP it would give re-added columns other ids than the other nodes do. Without
    ``tombstone_gc`` it would refuse the entry that set the option.
    """
    used = ["roles"] if view.access else []
    if view.backups.schedule is not None:
        used.append("a schedule of backups")
    if view.backups.run is not None:
        used.append("a backup under way")
    if view.restores.run is not None:
        used.append("a restore under way")
    for name, keyspace in view.schema.keyspaces.items():
        if keyspace.has_leaders:
            used.append(f"keyspaces with leaders, such as {name}")
        used += [
            f"columns that were dropped USING TIMESTAMP, such as those of {name}.{table.name}"
            for table in keyspace.tables.values()
            if table.dead_up_to
        ]
        used += [
            f"tables with tombstone_gc, such as {name}.{table.name}"
            for table in keyspace.tables.values()
            if table.options.tombstone_gc
        ]
    if used:
        raise InvalidRequest(
            f"this version of OuroDB is too old for the cluster, which has {used[0]}; start the version that the other"
            " nodes have"
        )


def _existing(view: ClusterView, number: int) -> Range:
    if number not in view.ranges:
        raise InvalidRequest(f"there is no range {number}; ouro ranges shows them")
    return view.ranges[number]


def _nobody_holds(keyspace: str) -> InvalidRequest:
    return InvalidRequest(
        f"No node would hold the rows of keyspace {keyspace}; give it a replication factor of at least 1 in a data"
        " center that has nodes"
    )


def _lasting_ring(view: ClusterView) -> Ring:
    """The ring without the departing members."""
    return Ring(tuple(_lasting_members(view))) if going_nodes(view) else view.ring


def _lasting_members(view: ClusterView) -> list[Member]:
    """The members that may be replicas of ranges: those that have tokens or are getting some, and stay."""
    going = going_nodes(view)
    coming = {} if view.move is None else view.move.tokens
    return [
        member
        for node, member in view.members.items()
        if node not in going and (member.tokens or coming.get(node))
    ]
