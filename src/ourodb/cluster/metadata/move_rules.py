"""The part of the metadata state machine that turns wishes into moves."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from types import MappingProxyType

from ourodb.base.ports import NodeId
from ourodb.cluster.gossip.features import RELEASE_2, RELEASE_3
from ourodb.cluster.metadata.commands import (
    AbortMove,
    AdvanceMove,
    BeginMove,
    HandedOver,
    NodeCopied,
)
from ourodb.cluster.metadata.member_rules import with_members, without_member
from ourodb.cluster.metadata.operations import handed_over
from ourodb.cluster.metadata.ranges import (
    holds_ranges,
)
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cluster.topology.allocation import choose_tokens
from ourodb.cluster.topology.moves import (
    ALTER,
    HEAL,
    JOIN,
    REBALANCE,
    REMOVE,
    REPLACE,
    Move,
    Stage,
    Wish,
    gone_for_good,
    ring_after,
)
from ourodb.cluster.topology.placement import NOBODY
from ourodb.cluster.topology.rebalancing import evened
from ourodb.cql.schema.changes import AlterKeyspace, SchemaChangeEvent
from ourodb.cql.schema.evolution import apply as apply_change
from ourodb.errors import InvalidRequest


def begun(view: ClusterView, command: BeginMove) -> ClusterView:
    """Start the move for the oldest wish. All queued joins share one move. So do all removals, because a dead node
    can't stream the rows of another.
    """
    if view.move is not None:
        return view
    put_off = [wish for wish in view.put_off if wish.keyspace == command.keyspace]
    if put_off:
        return _with_move(view, ALTER, {}, put_off)
    if not view.wishes:
        return view
    kind = view.wishes[0].kind
    together = kind in (JOIN, HEAL) or (kind == REMOVE and view.feature_level >= RELEASE_2)
    granted = [wish for wish in view.wishes if wish.kind == kind] if together else [view.wishes[0]]
    tokens: dict[NodeId, tuple[int, ...]] = {}
    if kind == REBALANCE:
        tokens = dict(evened(tuple(view.members.values())))
        if not tokens:
            return replace(view, wishes=view.wishes[1:])
        return _with_move(view, kind, tokens, view.wishes[:1])
    members = dict(view.members)
    for wish in granted:
        if kind == ALTER:
            break
        member = members[wish.node]
        if kind == JOIN:
            others = tuple(members.values())
            chosen = choose_tokens(others, member.data_center, member.rack, member.host, wish.token_count)
            members[wish.node] = replace(member, tokens=tuple(sorted(chosen)))
            tokens[wish.node] = members[wish.node].tokens
        elif kind == REPLACE:
            tokens[wish.node] = members[wish.replaces].tokens
            tokens[wish.replaces] = ()
        else:
            tokens[wish.node] = ()
    return _with_move(view, kind, tokens, granted)


def _with_move(
    view: ClusterView, kind: str, tokens: dict[NodeId, tuple[int, ...]], granted: Sequence[Wish]
) -> ClusterView:
    index = view.epoch + 1
    move = Move(
        index,
        kind,
        MappingProxyType(tokens),
        Stage.COPYING,
        index,
        keyspace=granted[0].keyspace,
        replication=granted[0].replication,
    )
    wishes, put_off = (
        tuple(wish for wish in some if wish not in granted) for some in (view.wishes, view.put_off)
    )
    next_ring = ring_after(view.members, move)
    return replace(view, wishes=wishes, put_off=put_off, move=move, next_ring=next_ring)


def copied(view: ClusterView, command: NodeCopied) -> ClusterView:
    move, node = view.move, NodeId(command.node)
    if move is None or move.id != command.move or node in move.copied:
        return view
    skipped = tuple(sorted({*move.skipped, *map(NodeId, command.skipped)}))
    return replace(view, move=replace(move, copied=tuple(sorted((*move.copied, node))), skipped=skipped))


def advanced(view: ClusterView, command: AdvanceMove) -> tuple[ClusterView, tuple[SchemaChangeEvent, ...]]:
    move, index = view.move, view.epoch + 1
    if move is None or move.id != command.move or move.stage != command.stage:
        return view, ()
    if move.stage is Stage.COPYING:
        lacking = [node for node in view.copying if node not in move.copied]
        if lacking:
            raise InvalidRequest(f"nodes {lacking} haven't copied what they are to hold")
        return replace(view, move=replace(move, stage=Stage.SWITCHED, since=index)), ()
    holding = [node for node in move.departing if holds_ranges(view, node)]
    if holding and not (view.feature_level >= RELEASE_3 and gone_for_good(move)):
        raise InvalidRequest(f"nodes {holding} still have copies of ranges")
    moved = {
        node: replace(member, tokens=move.tokens.get(node, member.tokens))
        for node, member in view.members.items()
    }
    after = replace(with_members(view, moved), move=None, next_ring=None, moved=index)
    for node in move.departing:
        if node not in holding:
            after = without_member(after, after.members[node])
    if move.replication is None:
        return after, ()
    altered = AlterKeyspace(move.keyspace, move.replication.strategy, dict(move.replication.options))
    schema, events = apply_change(view.schema, altered)
    return replace(after, schema=schema), events


def aborted(view: ClusterView, command: AbortMove) -> ClusterView:
    move = view.move
    if move is None or move.id != command.move:
        return view
    if move.stage is not Stage.COPYING:
        raise InvalidRequest("a move can't be undone once reads go to the new replicas")
    after = replace(view, move=None, next_ring=None, moved=view.epoch + 1)
    if (
        move.keyspace
        and view.feature_level >= RELEASE_3
        and all(wish.keyspace != move.keyspace for wish in view.wishes)
    ):
        wish = Wish(NOBODY, ALTER, keyspace=move.keyspace, replication=move.replication)
        return replace(after, put_off=(*view.put_off, wish))
    replaced = next(iter(move.departing), NOBODY)
    for node, tokens in move.tokens.items():
        member = after.members.get(node)
        if member is None or member.tokens:
            continue
        if not command.blamed or node == command.blamed:
            # A node that has been given ranges meanwhile lingers until they have left it.
            if view.feature_level < RELEASE_3 or not holds_ranges(view, node):
                after = without_member(after, member)
        elif move.kind == REPLACE:
            after = replace(after, wishes=(*after.wishes, Wish(node, REPLACE, replaces=replaced)))
        else:
            after = replace(after, wishes=(*after.wishes, Wish(node, JOIN, len(tokens))))
    return after


def rows_handed_over(view: ClusterView, command: HandedOver) -> ClusterView:
    node = NodeId(command.node)
    if not any(node in operation.missing for operation in view.operations):
        return view
    return replace(view, operations=handed_over(view.operations, node))
