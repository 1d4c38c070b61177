"""Where the copies of ranges are to be, as the metadata log has it.

If these failed, a member would go with rows that nobody else has, or a range would be lost between two places.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from types import SimpleNamespace

import pytest
from tests.cluster.metadata.changes import (
    applied,
    grown,
    moved,
    newcomer,
    refused,
    ring_of,
    schema_change,
    table,
    with_leaders,
)

from ourodb.base.ports import NodeId
from ourodb.base.time_slices import finish
from ourodb.cluster.gossip.features import RELEASE_1, RELEASE_2, RELEASE_7, RELEASE_8
from ourodb.cluster.metadata.commands import (
    AddMember,
    AdvanceMove,
    AllKnow,
    BeginMove,
    Heal,
    LeadRange,
    Leave,
    NodeCopied,
    PlaceRanges,
    RangePlaced,
    Rebalance,
    RemoveMember,
    SplitRange,
)
from ourodb.cluster.metadata.range_placement import RangePlacer
from ourodb.cluster.metadata.ranges import undecided_ranges
from ourodb.cluster.metadata.snapshot import decode_view, encode_view
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cql.schema.changes import AlterKeyspace
from ourodb.cql.schema.keyspaces import NETWORK_TOPOLOGY, SIMPLE
from ourodb.errors import InvalidRequest

AT_ONCE = SimpleNamespace(begin=lambda work, failed: finish(work))


def ring_that_knows(count: int, copies: int = 3) -> ClusterView:
    return grown(ring_of(count), AllKnow(RELEASE_2), schema_change(with_leaders("bank", copies)))


@pytest.mark.parametrize("kind", ["leave", "remove", "heal", "replace"])
def test_who_holds_ranges_goes_when_others_have_them(kind: str) -> None:
    view = ring_that_knows(4)
    goer = next(
        node
        for node in view.members
        if view.voters != (node,) and any(node in one.nodes for one in view.ranges.values())
    )
    host = newcomer(int(goer)).host_id
    command = {
        "leave": Leave(host),
        "remove": RemoveMember(host),
        "heal": Heal((int(goer),), is_asked=True),
        "replace": AddMember(newcomer(5, replaces=int(goer), knows=RELEASE_2)),
    }[kind]
    view = grown(view, command, BeginMove())
    assert view.move is not None
    assert goer in view.members
    view = grown(
        view, *(NodeCopied(view.move.id, node) for node in view.copying), AdvanceMove(view.move.id, 1)
    )
    assert view.move is not None
    assert "still have copies" in refused(view, AdvanceMove(view.move.id, 2))
    view = moved(view)
    assert all(goer not in one.holders and len(one.nodes) == 3 for one in view.ranges.values())
    assert view.move is not None
    assert goer not in grown(view, AdvanceMove(view.move.id, 2)).members


def test_a_range_on_its_way_is_known_to_all_who_may_have_rows_of_it() -> None:
    view = ring_that_knows(5)
    range_ = view.ranges[1]
    first, second = (node for node in view.members if node not in range_.nodes)
    view = grown(view, PlaceRanges(((1, (first, *range_.nodes[1:])),)))
    assert view.ranges[1].holders == (*range_.nodes, first)
    assert view.ranges[1].generation == 1
    view = grown(view, PlaceRanges(((1, (second, *range_.nodes[1:])),)))
    assert {*view.ranges[1].holders} == {*range_.nodes, first, second}, "the first may have a vote already"
    assert decode_view(encode_view(view)) == view
    assert grown(view, RangePlaced(1, (first, *range_.nodes[1:]), 1)).ranges == view.ranges, (
        "that was another order"
    )
    assert "being moved" in refused(view, LeadRange(1, range_.nodes[1]))
    after = grown(view, RangePlaced(1, (*range_.nodes[1:], second), 1)).ranges[1]
    assert after.nodes == after.holders == (second, *range_.nodes[1:])
    assert after.generation == 2
    late = grown(view, RangePlaced(1, (*range_.nodes[1:], second), 2))
    assert late.ranges == view.ranges, "that was about another state of the range"


def test_too_few_nodes_for_all_copies_keep_the_last_one() -> None:
    view = grown(ring_that_knows(3), schema_change(table("t", "bank")))
    goer = next(node for node in view.members if view.voters != (node,))
    assert "too few nodes for keyspace bank" in refused(view, Leave(newcomer(int(goer)).host_id))


def test_another_replication_moves_copies() -> None:
    view = ring_that_knows(3, 2)
    more = AlterKeyspace("bank", SIMPLE, {"replication_factor": "3"})
    view = moved(grown(view, schema_change(more)))
    assert all(len(one.nodes) == 3 for one in view.ranges.values())
    fewer = AlterKeyspace("bank", SIMPLE, {"replication_factor": "1"})
    view = moved(grown(view, schema_change(fewer)))
    assert all(len(one.nodes) == 1 for one in view.ranges.values())
    nowhere = AlterKeyspace("bank", NETWORK_TOPOLOGY, {"dc9": "3"})
    assert "No node would hold" in refused(view, schema_change(nowhere))


def test_rebalancing_evens_who_leads() -> None:
    view = ring_that_knows(3)
    for number in view.ranges:
        view = grown(view, LeadRange(number, 1))
    assert {one.nodes[0] for one in view.ranges.values()} == {1}
    view = grown(view, Rebalance())
    assert sorted(one.nodes[0] for one in view.ranges.values()) == [1, 2, 3]


def test_what_older_members_cannot_carry_out_waits_for_the_last_of_them() -> None:
    view = ring_that_knows(2, 1)
    _, outcome = applied(view, AddMember(newcomer(3, knows=RELEASE_1)))
    assert isinstance(outcome.error, InvalidRequest), "it would stop at the first range that moves"
    view = grown(ring_of(2), AllKnow(RELEASE_2), AddMember(newcomer(3, knows=RELEASE_1)))
    assert view.feature_level == RELEASE_1
    assert NodeId(3) in view.members


def test_no_node_lowers_the_level_of_a_migrated_log() -> None:
    view = grown(ring_of(2), AllKnow(RELEASE_8))
    assert "too old" in refused(view, AddMember(newcomer(3, knows=RELEASE_7)))
    assert grown(view, AddMember(newcomer(3, knows=RELEASE_8))).feature_level == RELEASE_8


def test_a_range_whose_copies_are_down_cannot_move() -> None:
    view = ring_that_knows(4, 2)
    first, second = view.ranges[1].nodes
    goer = first if view.voters != (first,) else second
    live = [node for node in view.members if node not in (first, second)]
    assert view.ranges[1] in undecided_ranges(view, [goer], live)
    assert undecided_ranges(view, [goer], list(view.members)) == []


def test_a_range_is_split_in_two_with_the_same_nodes() -> None:
    view = ring_that_knows(3)
    before = view.ranges[2]
    assert before.end is not None
    at = before.start + b"\x01"
    view = grown(view, SplitRange(2, at))
    left, right = view.ranges[2], view.ranges[4]
    assert (left.start, left.end, right.start, right.end) == (before.start, at, at, before.end)
    assert left.nodes == before.nodes
    assert {*right.nodes} == {*before.nodes}
    assert right.parent == 2
    assert right.born == right.since == left.since == view.epoch
    assert decode_view(encode_view(view)) == view
    for outside in before.start, before.end, at:
        assert "can't be split there" in refused(view, SplitRange(2, outside))
    assert "there is no range 9" in refused(view, SplitRange(9, at))
    other = next(node for node in (*view.members, 4) if node not in before.nodes[:2])
    moving = grown(ring_that_knows(4), PlaceRanges(((2, (other, *before.nodes[:2])),)))
    if moving.ranges[2].target_replicas:
        assert "being moved" in refused(moving, SplitRange(2, at))


def test_a_node_gets_its_copies_though_others_were_just_on_their_way_to_another_one() -> None:
    view = grown(ring_that_knows(3), schema_change(with_leaders("shop", 3)))

    def decide(command: PlaceRanges, done: Callable[[object], None], *, spreads: bool) -> None:
        consensus.view = grown(consensus.view, command)
        done(None)

    log = SimpleNamespace(applied=5, last_index=5)
    consensus = SimpleNamespace(is_leader=True, is_live=lambda node: True, view=view, log=log)
    placing = RangePlacer(consensus, SimpleNamespace(submit_command=decide), AT_ONCE)
    for number in (4, 5, 6):
        consensus.view = grown(consensus.view, AddMember(newcomer(number, knows=RELEASE_2)))
        placing.tick(0)
    while moving := [one for one in consensus.view.ranges.values() if one.target_replicas]:
        placed = (RangePlaced(one.id, one.target_replicas, one.generation) for one in moving)
        consensus.view = grown(consensus.view, *placed)
        placing.tick(0)
    held = Counter(node for one in consensus.view.ranges.values() for node in one.nodes)
    assert set(held) == {*consensus.view.members}
    assert max(held.values()) - min(held.values()) <= 1
