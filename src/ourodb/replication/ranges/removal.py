"""Removes members through the metadata log, after forcing the ranges that need it
(``replication.ranges.replica.forced_recovery``)."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from ourodb.base.ports import NodeId
from ourodb.cluster.metadata.commands import Leave
from ourodb.cluster.metadata.departure import (
    awaited_by,
    cancellation,
    departures,
    replacements_in_the_way,
    together,
)
from ourodb.cluster.metadata.evolution import carry_out
from ourodb.cluster.metadata.metadata import Metadata
from ourodb.cluster.metadata.submissions import Applied, OnApplied
from ourodb.errors import InvalidRequest, OuroError
from ourodb.replication.peers import Peers
from ourodb.replication.ranges.replica.census import CopyState, States, take_census
from ourodb.replication.ranges.replica.forced_recovery import command_of, keepers, losses_of
from ourodb.replication.ranges.store import RangeStore

OnRemoved = Callable[[list[str] | OuroError], None]
"""Called once the removal is committed, with sentences on what keyspaces with leaders may have lost."""


def cancel(metadata: Metadata, nodes: Sequence[NodeId], done: OnApplied) -> None:
    """Take back what these members were to do. Raises as ``cancellation``."""
    metadata.submit_member(cancellation(metadata.view, nodes, metadata.wall_ms), done)


def send_away(
    metadata: Metadata,
    peers: Peers,
    range_store: RangeStore,
    nodes: Sequence[NodeId],
    done: OnRemoved,
    *,
    is_dead: bool,
    is_forced: bool,
) -> list[NodeId]:
    """Remove members from the cluster; see ``Node`` for the arguments and the result."""
    view = metadata.view
    live = [node for node, is_up in peers.up.items() if is_up]
    newcomers = replacements_in_the_way(view, nodes, live, is_forced=is_forced)
    if not newcomers:
        return _send_away(metadata, peers, range_store, nodes, done, is_dead=is_dead, is_forced=is_forced)
    others = [node for node in nodes if node not in newcomers]
    # A removal that would be refused must not cancel anything.
    view, _ = carry_out(view, cancellation(view, newcomers, metadata.wall_ms))
    departures(view, others, live, is_dead=is_dead, is_forced=is_forced)

    def on_cancelled(outcome: Applied | OuroError) -> None:
        if isinstance(outcome, OuroError):
            done(outcome)
            return
        try:
            _send_away(metadata, peers, range_store, others, done, is_dead=is_dead, is_forced=is_forced)
        except InvalidRequest as error:
            done(error)

    cancel(metadata, newcomers, on_cancelled)
    return awaited_by(view, others, live) if is_dead and others else []


def _send_away(
    metadata: Metadata,
    peers: Peers,
    range_store: RangeStore,
    nodes: Sequence[NodeId],
    done: OnRemoved,
    *,
    is_dead: bool,
    is_forced: bool,
) -> list[NodeId]:
    view = metadata.view
    live = [node for node, is_up in peers.up.items() if is_up]
    commands = departures(view, nodes, live, is_dead=is_dead, is_forced=is_forced)
    awaited = awaited_by(view, nodes, live) if is_dead else []

    def depart(losses: list[str]) -> None:
        def on_outcome(outcome: Applied | OuroError) -> None:
            if isinstance(outcome, OuroError) and losses:
                outcome = InvalidRequest(f"the nodes aren't removed yet: {outcome}. But {'; '.join(losses)}")
            done(outcome if isinstance(outcome, OuroError) else losses)

        if not commands:
            done(losses)
        # This node may leave at once, and could then no longer repeat the requests for the others of its machine.
        own = [one for one in commands if len(commands) > 1 and one == Leave(view.members[peers.me].host_id)]

        def on_others(outcome: Applied | OuroError) -> None:
            if own and not isinstance(outcome, OuroError):
                metadata.submit_member(own[0], on_outcome)
            else:
                on_outcome(outcome)

        each = together(len(commands) - len(own), on_others)
        for command in commands:
            if command not in own:
                metadata.submit_member(command, each, spreads=not own)

    def force(states: States) -> None:
        try:
            found = keepers(view, nodes, states, peers.me)
        except InvalidRequest as error:
            done(error)
            return
        losses = losses_of(view, found)
        if found:
            metadata.submit_member(
                command_of(found),
                lambda outcome: done(outcome) if isinstance(outcome, OuroError) else depart(losses),
            )
        else:
            depart(losses)

    def ask_others(own: Sequence[CopyState]) -> None:
        others = sorted(holders - {*nodes, peers.me})
        take_census(peers, others, lambda states: force({**states, peers.me: own}))

    holders = {node for one in view.ranges.values() if {*nodes} & {*one.holders} for node in one.holders}
    if is_dead and is_forced and holders:
        range_store.states(ask_others, are_measured=False)
    else:
        depart([])
    return awaited
