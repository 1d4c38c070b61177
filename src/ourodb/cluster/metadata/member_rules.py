"""The part of the metadata state machine that adds and removes members.

Without rows to move, nodes join and leave at once. With them, a joining node is a member without tokens at first, and
both it and a leaving node have a ``Wish`` in the queue, which ``move_rules`` grants.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from types import MappingProxyType
from typing import Final
from uuid import UUID

from ourodb.base import limits
from ourodb.base.ports import Address, NodeId
from ourodb.cluster.gossip import features
from ourodb.cluster.metadata import backups, rule_levels, seat_rules
from ourodb.cluster.metadata.commands import (
    AddMember,
    FoundCluster,
    Heal,
    Leave,
    NewMember,
    PauseHealing,
    Rebalance,
    RemoveMember,
    ReplaceMachine,
    Suspect,
    UpdateMember,
)
from ourodb.cluster.metadata.ranges import (
    check_holds_nothing,
    evenly_led,
    holds_ranges,
    lingering,
    refuse_former,
)
from ourodb.cluster.metadata.restore_state import Restores
from ourodb.cluster.metadata.view import ClusterView, by_id
from ourodb.cluster.topology.allocation import choose_tokens
from ourodb.cluster.topology.model import Member
from ourodb.cluster.topology.moves import (
    HEAL,
    JOIN,
    LEAVE,
    REBALANCE,
    REMOVE,
    REPLACE,
    Wish,
    ring_after,
)
from ourodb.cluster.topology.placement import NOBODY, Ring
from ourodb.cluster.topology.rebalancing import evened
from ourodb.cql.schema.keyspaces import NETWORK_TOPOLOGY, SIMPLE, copies
from ourodb.cql.schema.model import Replication
from ourodb.cql.schema.names import POSTGRES_KEYSPACE, is_system_keyspace
from ourodb.errors import InvalidRequest

NO_ROWS: Final = "there are no rows that would need other replicas"


def founded(view: ClusterView, command: FoundCluster) -> ClusterView:
    if view.members:
        raise InvalidRequest(f"the cluster {view.cluster_name} was founded already")
    named = replace(view, cluster_id=command.cluster_id, cluster_name=command.name)
    named = at_level(named, command.member.knows)
    after = _with_member(named, command.member)
    return replace(after, voters=tuple(after.members))


def at_level(view: ClusterView, level: int) -> ClusterView:
    """The view with at least this feature level, and with what reaching it changes."""
    after = replace(view, feature_level=max(view.feature_level, level))
    if after.supports(rule_levels.ALL_SERVE) and not view.supports(rule_levels.ALL_SERVE):
        return seat_rules.with_all_serving(after)
    return after


def added(view: ClusterView, command: AddMember) -> ClusterView:
    new = command.member
    if view.member_of_host(new.host_id) is not None:
        return view
    _check_newcomer(view, new)
    if new.knows < view.feature_level and view.supports(rule_levels.LASTING_LEVEL):
        raise InvalidRequest(
            "this version of OuroDB is too old for the cluster; start the version that the other nodes have"
        )
    if new.knows < max(view.feature_level, features.RELEASE_2):
        refuse_former(view)
        _check_older_can_follow(view)
        # Before RELEASE_3 no wish is postponed.
        view = replace(
            view, feature_level=features.RELEASE_1, wishes=(*view.wishes, *view.put_off), put_off=()
        )
        # The joining node has no such parts in its view.
        view = replace(view, backups=backups.Backups(), restores=Restores())
    if new.replaces:
        return _replace(view, new, NodeId(new.replaces))
    if _moves_at_once(view):
        return _with_member(view, new)
    waiting = _with_member(view, new, tokens=())
    wish = Wish(view.next_node, JOIN, new.token_count)
    return replace(waiting, wishes=(*view.wishes, wish))


def _check_newcomer(view: ClusterView, new: NewMember) -> None:
    if new.host_id in view.removed:
        raise InvalidRequest(
            f"the node with host id {new.host_id} was removed from the cluster {view.cluster_name}, and its rows have"
            " been given to others since; wipe its data folder and join afresh"
        )
    if len(view.members) >= limits.MEMBERS_MAX:
        raise InvalidRequest(f"a cluster can't have more than {limits.MEMBERS_MAX} members")
    if not 1 <= new.token_count <= limits.TOKENS_PER_NODE_MAX:
        raise InvalidRequest(
            f"a member has between 1 and {limits.TOKENS_PER_NODE_MAX} tokens, not {new.token_count}"
        )
    _check_addresses(view, new.host_id, new.peer, new.native)


def _check_older_can_follow(view: ClusterView) -> None:
    """A release before RELEASE_7 would grant a machine's wishes one by one, and wait for absent members."""
    kinds = [one.kind for one in (view.move, *view.wishes) if one is not None]
    if view.supports(rule_levels.MACHINE_MOVES) and (
        REPLACE in kinds or (view.move is not None and view.move.absent)
    ):
        raise InvalidRequest(
            "this version of OuroDB can't join while dead nodes are replaced or removed; start the version that the"
            " other nodes have"
        )


def machine_replaced(view: ClusterView, command: ReplaceMachine) -> ClusterView:
    """Add a machine's processes without tokens, and queue the wishes by which they replace the dead members."""
    if any(view.member_of_host(new.host_id) is not None for new in command.members):
        return view
    if not view.supports(rule_levels.MACHINE_MOVES):
        raise InvalidRequest("a node of an older release has joined meanwhile; try again")
    gone = [NodeId(node) for node in command.gone]
    after, wishes = view, []
    for index, new in enumerate(command.members):
        _check_newcomer(after, new)
        for node in gone:
            _check_replaceable(view, new, node)
        wishes.append(Wish(after.next_node, REPLACE, new.token_count, gone[index % len(gone)]))
        after = _with_member(after, new, tokens=())
    wishes += [replace(wishes[0], replaces=node) for node in gone[len(wishes) :]]
    return replace(after, wishes=(*view.wishes, *wishes))


def updated(view: ClusterView, command: UpdateMember) -> ClusterView:
    member = view.member_of_host(command.host_id)
    if member is None:
        raise InvalidRequest(f"no member has the host id {command.host_id}")
    if (member.peer, member.native) == (command.peer, command.native):
        return view
    _check_addresses(view, command.host_id, command.peer, command.native)
    moved = replace(member, peer=command.peer, native=command.native)
    return with_members(view, {**view.members, member.id: moved})


def departed(view: ClusterView, command: RemoveMember | Leave) -> ClusterView:
    kind, go = (LEAVE, "leave") if isinstance(command, Leave) else (REMOVE, "be removed")
    member = view.member_of_host(command.host_id)
    if member is None:
        raise InvalidRequest(f"no member has the host id {command.host_id}")
    if len(view.members) == 1:
        raise InvalidRequest(f"the last member of a cluster can't {go}")
    if view.voters == (member.id,):
        raise InvalidRequest(
            f"node {member.id} is the only voter of the metadata log; it can't {go} before there are three members"
        )
    check_holds_nothing(view, member)
    if _goes_at_once(view, member):
        return without_member(view, member)
    return _wish_to_go(view, member, kind)


def suspected(view: ClusterView, command: Suspect) -> ClusterView:
    node, voter = NodeId(command.node), NodeId(command.by)
    suspecting = view.suspects.get(node, ())
    if node not in view.members or voter not in view.members or (voter in suspecting) is command.is_down:
        return view
    after = {*suspecting, voter} if command.is_down else {*suspecting} - {voter}
    return replace(view, suspects=_suspects({**view.suspects, node: tuple(sorted(after))}))


def _suspects(suspects: Mapping[NodeId, tuple[NodeId, ...]]) -> Mapping[NodeId, tuple[NodeId, ...]]:
    return MappingProxyType({node: suspects[node] for node in sorted(suspects) if suspects[node]})


def healing_paused(view: ClusterView, command: PauseHealing) -> ClusterView:
    if view.is_healing_paused is command.is_paused:
        return view
    return replace(view, is_healing_paused=command.is_paused)


def healed(view: ClusterView, command: Heal) -> ClusterView:
    """Evict nodes that a majority of the voters suspects, or that an operator names."""
    if not command.is_asked and (view.is_healing_paused or view.move is not None or view.wishes):
        raise InvalidRequest("no node is given up while healing is paused, or the ring is changing")
    for node in map(NodeId, command.nodes):
        if node in view.members:
            check_holds_nothing(view, view.members[node])
    if not view.has_user_tables and not any(holds_ranges(view, NodeId(node)) for node in command.nodes):
        raise InvalidRequest(NO_ROWS)
    after = view
    for node in map(NodeId, command.nodes):
        member = view.members.get(node)
        if member is None or not member.tokens:
            raise InvalidRequest(f"there is no node {node} that has rows")
        if not command.is_asked and not view.is_taken_for_dead(node):
            raise InvalidRequest(f"no majority of the voters has reported node {node} as down")
        if view.voters == (node,):
            raise InvalidRequest(
                f"node {node} is the only voter of the metadata log; ouro metadata recover makes another node the voter"
            )
        after = _wish_to_go(after, member, HEAL)
    return after


def rebalanced(view: ClusterView, command: Rebalance) -> ClusterView:
    if any(wish.kind == REBALANCE for wish in view.wishes) or not view.members:
        return view
    if view.move is not None and view.move.kind == REBALANCE:
        return view
    if view.ranges_can_move:
        view = evenly_led(view)
    if _moves_at_once(view):
        tokens = evened(tuple(view.members.values()))
        members = {
            node: replace(one, tokens=tokens.get(node, one.tokens)) for node, one in view.members.items()
        }
        return with_members(view, members) if tokens else view
    return replace(view, wishes=(*view.wishes, Wish(NOBODY, REBALANCE)))


def _replace(view: ClusterView, new: NewMember, gone: NodeId) -> ClusterView:
    """Add a member that takes over the tokens of a dead one.

    Raises:
        InvalidRequest: there is no such member, or it was in another rack or data centre.
    """
    _check_replaceable(view, new, gone)
    member = view.members[gone]
    if _moves_at_once(view) and not holds_ranges(view, gone):
        return _with_member(without_member(view, member), new, tokens=member.tokens)
    wish = Wish(view.next_node, REPLACE, replaces=gone)
    return replace(_with_member(view, new, tokens=()), wishes=(*view.wishes, wish))


def _check_replaceable(view: ClusterView, new: NewMember, gone: NodeId) -> None:
    member = view.members.get(gone)
    if member is None or not member.tokens:
        raise InvalidRequest(f"there is no node {gone} to replace; ouro status shows all")
    if (member.data_center, member.rack) != (new.data_center, new.rack):
        raise InvalidRequest(
            f"node {gone} was in rack {member.rack} of {member.data_center}; what replaces it must be there, too, not"
            f" in {new.rack} of {new.data_center}"
        )
    if view.move is not None and gone in view.move.tokens:
        raise InvalidRequest(f"node {gone} is joining or leaving already; wait until that is over")
    if any(gone in (wish.node, wish.replaces) for wish in view.wishes):
        raise InvalidRequest(f"node {gone} is being removed or replaced already")
    check_holds_nothing(view, member)
    if view.voters == (gone,):
        raise InvalidRequest(
            f"node {gone} is the only voter of the metadata log; ouro metadata recover makes another node the voter"
        )


def _moves_at_once(view: ClusterView) -> bool:
    """Whether there are no rows to move."""
    return not view.has_user_tables and view.move is None and not view.wishes


def _goes_at_once(view: ClusterView, member: Member) -> bool:
    """Whether a member has no rows that others would have to stream first."""
    if holds_ranges(view, member.id):
        return False
    return _moves_at_once(view) or not (member.tokens or _is_moving(view, member))


def _is_moving(view: ClusterView, member: Member) -> bool:
    """Whether the current move changes this member's tokens."""
    return view.move is not None and member.id in view.move.tokens


def _wish_to_go(view: ClusterView, member: Member, kind: str) -> ClusterView:
    """Queue the departure of a member.

    Raises:
        InvalidRequest: too few nodes would remain.
    """
    if any(wish.node == member.id for wish in view.wishes) or member.id in lingering(view):
        return view
    if _is_moving(view, member):
        raise InvalidRequest(
            f"node {member.id} is joining or leaving already; wait until that is over, or cancel it (ouro cancel"
            f" {member.id})"
        )
    if any(wish.replaces == member.id for wish in view.wishes):
        raise InvalidRequest(
            f"node {member.id} is about to be replaced; wait until that is over, or cancel it (ouro cancel {member.id})"
        )
    going = {wish.node for wish in view.wishes if wish.kind != JOIN} | {member.id}
    if view.move is not None:
        going.update(view.move.departing)
    remaining = [other for node, other in view.members.items() if other.tokens and node not in going]
    for keyspace in view.schema.keyspaces.values():
        is_fixed = keyspace.has_leaders and not view.ranges_can_move
        if not keyspace.tables or is_fixed or is_system_keyspace(keyspace.name):
            continue
        short = _too_few(keyspace.replication, remaining)
        for span in keyspace.spans:
            if not short and span.replication and (lack := _too_few(span.replication, remaining)):
                short = f"its span {span} has {lack}"
        if short:
            raise InvalidRequest(
                f"without node {member.id} there would be too few nodes for keyspace {keyspace.name}: {short}; let"
                " another node join first, or lower the replication factor"
                + (" (ouro storage --copies)" if keyspace.name == POSTGRES_KEYSPACE else "")
            )
    return replace(view, wishes=(*view.wishes, Wish(member.id, kind)))


def _too_few(replication: Replication, members: list[Member]) -> str:
    """How these members fall short of a keyspace's replication factor; empty if they don't."""
    if replication.strategy == SIMPLE:
        wanted = copies(replication.options.get("replication_factor", "1"))
        return "" if len(members) >= wanted else f"{wanted} copies, and {len(members)} nodes"
    if replication.strategy == NETWORK_TOPOLOGY:
        for name, text in replication.options.items():
            there = sum(member.data_center == name for member in members)
            if there < copies(text):
                return f"{copies(text)} copies in {name}, and {there} nodes there"
    return ""


def without_member(view: ClusterView, member: Member) -> ClusterView:
    left = {node: other for node, other in view.members.items() if node != member.id}
    removed = (*view.removed, member.host_id)[-limits.REMOVED_HOSTS_MAX :]
    wishes = tuple(wish for wish in view.wishes if wish.node != member.id)
    suspects = _suspects(
        {
            node: tuple(voter for voter in suspecting if voter != member.id)
            for node, suspecting in view.suspects.items()
            if node != member.id
        }
    )
    return replace(with_members(view, left), removed=removed, wishes=wishes, suspects=suspects)


def _check_addresses(view: ClusterView, host_id: UUID, peer: Address, native: Address) -> None:
    """Refuse an address that another member has. Port 0 stands for no address."""
    for other in view.members.values():
        if other.host_id == host_id:
            continue
        for what, address, taken in (("peers", peer, other.peer), ("clients", native, other.native)):
            if address == taken and address[1] != 0:
                raise InvalidRequest(
                    f"the address {address[0]}:{address[1]} for {what} belongs to node {other.id} (host id"
                    f" {other.host_id}); give this node another one, or remove that node first if it is gone for good"
                )


def _with_member(view: ClusterView, new: NewMember, tokens: tuple[int, ...] | None = None) -> ClusterView:
    """Add a member.

    Args:
        tokens: empty for a member that gets them later; None: choose them now.
    """
    if tokens is None:
        tokens = new.tokens or choose_tokens(
            tuple(view.members.values()), new.data_center, new.rack, new.host, new.token_count
        )
    member = Member(
        id=view.next_node,
        host_id=new.host_id,
        peer=new.peer,
        native=new.native,
        data_center=new.data_center,
        rack=new.rack,
        host=new.host,
        tokens=tuple(sorted(tokens)),
    )
    grown = replace(view, next_node=NodeId(view.next_node + 1))
    return with_members(grown, {**view.members, member.id: member})


def with_members(view: ClusterView, members: dict[NodeId, Member]) -> ClusterView:
    ordered = by_id(members)
    next_ring = None if view.move is None else ring_after(ordered, view.move)
    return replace(view, members=ordered, ring=Ring(tuple(ordered.values())), next_ring=next_ring)
