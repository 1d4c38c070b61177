"""The part of the metadata state machine that turns wishes into moves.

``BeginMove`` grants wishes, ``NodeCopied`` and ``AdvanceMove`` take the move through its stages
(``cluster.topology.moves``). ``AbortMove`` undoes it because a node is down, and ``CancelMove`` on an operator's word.

A machine is replaced as a whole or not at all. While half of it had another host name, placement would take the two
halves for two machines, and put a replica on each.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace
from types import MappingProxyType

from ourodb.base.ports import NodeId
from ourodb.cluster.metadata import rule_levels
from ourodb.cluster.metadata.commands import (
    AbortMove,
    AdvanceMove,
    BeginMove,
    CancelMove,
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
    LEAVE,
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
    """Start the move for the oldest wish, and for those that share it."""
    if view.move is not None:
        return view
    put_off = [wish for wish in view.put_off if wish.keyspace == command.keyspace]
    if put_off:
        return _with_move(view, ALTER, {}, put_off)
    if not view.wishes:
        return view
    kind, granted = view.wishes[0].kind, _granted(view)
    if kind == REBALANCE:
        tokens = dict(evened(tuple(view.members.values())))
        return _with_move(view, kind, tokens, granted) if tokens else replace(view, wishes=view.wishes[1:])
    after = _with_move(view, kind, {} if kind == ALTER else _tokens_after(view, granted), granted)
    return without_waiting_for(after, [NodeId(node) for node in command.down])


def _granted(view: ClusterView) -> list[Wish]:
    """The wishes of the next move.

    All queued joins share one. So do all removals and all replacements, because a dead node can't stream the rows of
    another. The processes of a machine leave together, or the first would stream its rows to the second.
    """
    first = view.wishes[0]
    alike = [wish for wish in view.wishes if wish.kind == first.kind]
    shared_since = {
        JOIN: rule_levels.SHARED_JOINS,
        HEAL: rule_levels.SHARED_JOINS,
        REMOVE: rule_levels.SHARED_REMOVALS,
        REPLACE: rule_levels.MACHINE_MOVES,
        LEAVE: rule_levels.MACHINE_MOVES,
    }
    if first.kind not in shared_since or not view.supports(shared_since[first.kind]):
        return [first]
    if first.kind == LEAVE:
        return [wish for wish in alike if view.members[wish.node].host == view.members[first.node].host]
    return alike


def _tokens_after(view: ClusterView, granted: Sequence[Wish]) -> dict[NodeId, tuple[int, ...]]:
    """The new tokens of the members that these wishes concern."""
    tokens: dict[NodeId, tuple[int, ...]] = {}
    for wish in granted:
        if wish.kind == REPLACE and wish.node not in tokens and wish.replaces not in tokens:
            tokens[wish.node] = view.members[wish.replaces].tokens
        if wish.kind != JOIN:
            tokens[wish.replaces or wish.node] = ()
    members = {node: replace(one, tokens=tokens.get(node, one.tokens)) for node, one in view.members.items()}
    for wish in granted:
        if wish.node not in tokens:
            new = members[wish.node]
            chosen = choose_tokens(
                tuple(members.values()), new.data_center, new.rack, new.host, wish.token_count
            )
            tokens[wish.node] = chosen
            members[wish.node] = replace(new, tokens=chosen)
    # A snapshot sorts them, and a node that has started from one must remove the members in the same order.
    return dict(sorted(tokens.items())) if view.supports(rule_levels.MACHINE_MOVES) else tokens


def without_waiting_for(view: ClusterView, down: Collection[NodeId]) -> ClusterView:
    """The view in which these members are absent from the move; unchanged if it needs none, or can't spare them."""
    move = view.move
    if (
        move is None
        or move.kind not in (JOIN, LEAVE, REMOVE, REPLACE)
        or not view.supports(rule_levels.ABSENT_MEMBERS)
    ):
        return view
    absent = {node for node in down if node in view.members and node not in move.tokens}
    if not absent or absent.isdisjoint(view.copying):
        return view
    for one in view.moved_user_ranges():
        if not absent.isdisjoint((*one.gaining, *one.merging)) and any(
            2 * len(absent.intersection(nodes)) >= len(nodes) for nodes in one.after.by_dc.values()
        ):
            return view
    return replace(view, move=replace(move, absent=tuple(sorted(absent))))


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
    if holding and not (view.supports(rule_levels.LINGERING_MEMBERS) and gone_for_good(move)):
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
    after = _without_move(view, move)
    if (
        move.keyspace
        and view.supports(rule_levels.POSTPONED_REPLICATION)
        and all(wish.keyspace != move.keyspace for wish in view.wishes)
    ):
        wish = Wish(NOBODY, ALTER, keyspace=move.keyspace, replication=move.replication)
        return replace(after, put_off=(*view.put_off, wish))
    granted = _wishes_of(view, move)
    if not command.blamed or (move.kind not in (JOIN, REPLACE) and not command.again):
        return _without_wishes(after, granted)
    is_newcomer = bool(move.tokens.get(NodeId(command.blamed)))
    dropped = _concerning(view, granted, [NodeId(command.blamed)]) if is_newcomer else []
    return _without_wishes(replace(after, wishes=(*after.wishes, *granted)), dropped)


def cancelled(view: ClusterView, command: CancelMove) -> ClusterView:
    """Drop these members' wishes. If that undoes the move, its other members queue again."""
    nodes, move = [NodeId(node) for node in command.nodes], view.move
    dropped, after = pending_for(view, nodes), view
    if move is not None and any(wish.node in move.tokens for wish in dropped):
        after = replace(_without_move(view, move), wishes=(*_wishes_of(view, move), *view.wishes))
    return _without_wishes(after, dropped) if dropped else view


def pending_for(view: ClusterView, nodes: Collection[NodeId]) -> list[Wish]:
    """The wishes, granted or queued, by which these members come or go; all of a replacement that they are part of."""
    granted = [] if view.move is None else _wishes_of(view, view.move)
    return _concerning(view, [*granted, *view.wishes], nodes)


def _concerning(view: ClusterView, wishes: Sequence[Wish], nodes: Collection[NodeId]) -> list[Wish]:
    def machines(wish: Wish) -> tuple[str, str]:
        return view.members[wish.node].host, view.members[wish.replaces].host

    named = [wish for wish in wishes if any(node and node in nodes for node in (wish.node, wish.replaces))]
    replacements = {machines(wish) for wish in named if wish.replaces}
    return [wish for wish in wishes if wish in named or (wish.replaces and machines(wish) in replacements)]


def _wishes_of(view: ClusterView, move: Move) -> list[Wish]:
    """Wishes for which the same members would come and go as in this move."""
    members = view.members
    coming = [node for node, tokens in move.tokens.items() if tokens and not members[node].tokens]
    if move.kind != REPLACE:
        joins = [Wish(node, JOIN, len(move.tokens[node])) for node in coming]
        return joins + [Wish(node, move.kind) for node in move.departing]
    owners = {members[node].tokens: node for node in move.departing}
    pairs = [
        Wish(node, REPLACE, replaces=owners[move.tokens[node]])
        for node in coming
        if move.tokens[node] in owners
    ]
    paired = {node for wish in pairs for node in (wish.node, wish.replaces)}
    of_new_host = {members[wish.node].host: wish for wish in pairs}
    of_dead_host = {members[wish.replaces].host: wish for wish in pairs}
    wishes = list(pairs)
    for node, tokens in move.tokens.items():
        if node not in paired and tokens:
            pair = of_new_host.get(members[node].host, pairs[0])
            wishes.append(replace(pair, node=node, token_count=len(tokens)))
        elif node not in paired:
            wishes.append(replace(of_dead_host.get(members[node].host, pairs[0]), replaces=node))
    return wishes


def _without_move(view: ClusterView, move: Move) -> ClusterView:
    if move.stage is not Stage.COPYING:
        raise InvalidRequest("a move can't be undone once reads go to the new replicas")
    return replace(view, move=None, next_ring=None, moved=view.epoch + 1)


def _without_wishes(view: ClusterView, dropped: Sequence[Wish]) -> ClusterView:
    """The view without these wishes, and without the newcomers that had them."""
    after = replace(view, wishes=tuple(wish for wish in view.wishes if wish not in dropped))
    for node in dict.fromkeys(wish.node for wish in dropped):
        member = view.members[node]
        # A newcomer that has been given ranges meanwhile lingers until they have left it.
        if not member.tokens and (
            not view.supports(rule_levels.LINGERING_MEMBERS) or not holds_ranges(view, node)
        ):
            after = without_member(after, member)
    return after


def rows_handed_over(view: ClusterView, command: HandedOver) -> ClusterView:
    node = NodeId(command.node)
    if not any(node in operation.missing for operation in view.operations):
        return view
    return replace(view, operations=handed_over(view.operations, node))
