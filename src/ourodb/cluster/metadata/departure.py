"""Checks that members can be decommissioned or removed, and builds the commands for it, or for taking it back."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from ourodb.base.ports import NodeId
from ourodb.cluster.metadata.commands import CancelMove, Command, Leave, RemoveMember
from ourodb.cluster.metadata.evolution import carry_out
from ourodb.cluster.metadata.healing import awaited, lost_with
from ourodb.cluster.metadata.move_rules import pending_for
from ourodb.cluster.metadata.ranges import (
    TOO_FEW_DECIDE,
    lingering,
    too_few_machines,
    undecided_ranges,
)
from ourodb.cluster.metadata.submissions import Applied, OnApplied
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cluster.topology.model import Member
from ourodb.cluster.topology.moves import REMOVE, gone_for_good
from ourodb.errors import InvalidRequest, OuroError


def departures(
    view: ClusterView, nodes: Sequence[NodeId], live: Collection[NodeId], *, is_dead: bool, is_forced: bool
) -> list[RemoveMember | Leave]:
    """The commands that take these members out of the cluster; none for dead ones that are evicted already.

    Args:
        is_dead: they are down for good, so their ranges are streamed from other replicas.
        is_forced: go ahead even if data is lost that only the dead members have, or a machine gets two replicas.
    Raises:
        InvalidRequest: there is no such member, it is (not) down, data would be lost, or too few nodes would remain.
    """
    members = [_member(view, node, live, is_dead=is_dead) for node in nodes]
    given_up = {*lingering(view), *(() if view.move is None else gone_for_good(view.move))}
    commands = [
        RemoveMember(member.host_id) if is_dead else Leave(member.host_id)
        for member in members
        if not is_dead or member.id not in given_up
    ]
    # First the refusals that --force doesn't override.
    after = view
    for command in commands:
        after, _ = carry_out(after, command)
    _check_ranges_survive(view, nodes, live, is_dead=is_dead)
    if is_dead and not is_forced:
        _check_nothing_is_lost(view, nodes)
    if not is_forced and (shortage := too_few_machines(view, [one.id for one in members if one.tokens])):
        named, verb = " ".join(map(str, nodes)), "remove" if is_dead else "decommission"
        first = (
            f"replace the machine (ouro serve --replace {nodes[0]})"
            if is_dead
            else "let another machine join first"
        )
        raise InvalidRequest(
            f"{shortage}; {first}, or accept two replicas on one machine (ouro {verb} {named} --force)"
        )
    return commands


def cancellation(view: ClusterView, nodes: Sequence[NodeId], wall_ms: int) -> Command:
    """The command that takes back these members' joining, replacement or departure.

    Raises:
        InvalidRequest: there is nothing to cancel, or it is too late.
    """
    if not pending_for(view, nodes):
        who = (
            f"node {nodes[0]} isn't"
            if len(nodes) == 1
            else f"none of the nodes {', '.join(map(str, nodes))} is"
        )
        raise InvalidRequest(
            f"{who} joining, leaving or being replaced; ouro operations shows what is under way"
        )
    command = CancelMove(tuple(nodes), wall_ms)
    carry_out(view, command)
    return command


def replacements_in_the_way(
    view: ClusterView, nodes: Sequence[NodeId], live: Collection[NodeId], *, is_forced: bool
) -> list[NodeId]:
    """The newcomers whose replacements have to be cancelled so that these members can go.

    To send a newcomer away is to cancel. A dead member's removal cancels only if its successor is down, or by force.
    """
    wishes = [wish for wish in pending_for(view, nodes) if wish.replaces]
    newcomers = sorted({wish.node for wish in wishes})
    is_wanted = {*nodes}.isdisjoint(newcomers) and any(node in live for node in newcomers)
    return [] if is_wanted and not is_forced else newcomers


def _check_ranges_survive(
    view: ClusterView, nodes: Sequence[NodeId], live: Collection[NodeId], *, is_dead: bool
) -> None:
    """A range without a majority can be forced only if all its dead replicas are removed together."""
    undecided = undecided_ranges(view, nodes, live)
    if not undecided:
        return
    going = next(node for node in nodes if node in undecided[0].nodes)
    why = f"node {going} can't go: {TOO_FEW_DECIDE.format(undecided[0].keyspace)}; start those that are down"
    down = {node for one in undecided for node in one.holders if node not in live}
    if not down <= {*nodes}:
        named = " ".join(map(str, sorted({*down, *nodes} if is_dead else down)))
        raise InvalidRequest(
            f"{why}, or remove them together if they are gone for good (ouro remove {named})"
        )


def _member(view: ClusterView, node: NodeId, live: Collection[NodeId], *, is_dead: bool) -> Member:
    member = view.members.get(node)
    if member is None:
        raise InvalidRequest(f"there is no node {node}; ouro status shows all")
    place = f"{member.peer[0]}:{member.peer[1]}"
    if is_dead and node in live:
        raise InvalidRequest(
            f"node {node} ({place}) is up: let it leave (ouro decommission {node}), or stop it first"
        )
    if not is_dead and node not in live:
        raise InvalidRequest(
            f"node {node} ({place}) is down: start it, or remove it if it is gone for good (ouro remove)"
        )
    return member


def awaited_by(view: ClusterView, nodes: Sequence[NodeId], live: Collection[NodeId]) -> list[NodeId]:
    """Other members that are down, and without which these can't be removed."""
    leaving = () if view.move is None else view.move.tokens
    return [node for node in awaited(view, _removed_with(view, nodes), live) if node not in leaving]


def _removed_with(view: ClusterView, nodes: Sequence[NodeId]) -> list[NodeId]:
    """These nodes and those already queued for removal: one move removes them all."""
    return sorted({*nodes, *(wish.node for wish in view.wishes if wish.kind == REMOVE)})


def _check_nothing_is_lost(view: ClusterView, nodes: Sequence[NodeId]) -> None:
    going = _removed_with(view, nodes)
    rows, changes = lost_with(view, going)
    who = f"node {going[0]} has" if len(going) == 1 else f"nodes {', '.join(map(str, going))} have"
    force = f"ouro remove {' '.join(map(str, nodes))} --force"
    if rows:
        raise InvalidRequest(
            f"{who} the only copies of some rows of keyspace {', '.join(rows)}: start"
            f" {'it' if len(going) == 1 else 'them'}, and raise the replication factor; or give these rows up for good"
            f" ({force})"
        )
    if changes:
        raise InvalidRequest(
            f"{who} most copies of some rows of keyspace {', '.join(changes)}, and may have the only ones of the last"
            f" changes: start one of them; or go on with what the others have ({force})"
        )


def together(count: int, done: OnApplied) -> OnApplied:
    """A callback for ``count`` outcomes, which calls ``done`` with the first error or else the last outcome."""
    left = count

    def decided(outcome: Applied | OuroError) -> None:
        nonlocal left
        if left:
            left = 0 if isinstance(outcome, OuroError) else left - 1
            if not left:
                done(outcome)

    return decided
