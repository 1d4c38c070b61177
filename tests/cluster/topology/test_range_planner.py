"""Where the copies of ranges go: as many as wanted, far apart, evenly, and no more of them move than must.

If these failed, nodes would fill up unevenly, copies would fail together, or ranges would wander for ever.
"""

from __future__ import annotations

from dataclasses import replace
from itertools import combinations
from random import Random
from types import MappingProxyType
from uuid import UUID

import msgspec
from hypothesis import given
from hypothesis import strategies as st

from ourodb.base.ports import NodeId
from ourodb.base.time_slices import finish
from ourodb.cluster.topology import range_planner
from ourodb.cluster.topology.model import Member
from ourodb.cluster.topology.ranges import Range
from ourodb.cql.schema.keyspaces import NETWORK_TOPOLOGY, SIMPLE
from ourodb.cql.schema.model import Replication


def plan(*arguments):
    return finish(range_planner.plan(*arguments))


def member(number: int, rack: str = "rack1", dc: str = "dc1") -> Member:
    address = ("127.0.0.1", number)
    return Member(NodeId(number), UUID(int=number), address, address, dc, rack, f"host{number}", (number,))


def ranges_on(*places: tuple[int, ...], keyspace: str = "bank") -> list[Range]:
    return [
        Range(number, keyspace, bytes([number]), bytes([number + 1]), tuple(map(NodeId, nodes)))
        for number, nodes in enumerate(places, 1)
    ]


def replicated(copies: int) -> dict[str, Replication]:
    return {"bank": Replication(SIMPLE, MappingProxyType({"replication_factor": str(copies)}))}


def carried_out(ranges: list[Range], changes: list[tuple[int, tuple[NodeId, ...]]]) -> list[Range]:
    by_id = dict(changes)
    return [msgspec.structs.replace(one, nodes=by_id.get(one.id, one.nodes)) for one in ranges]


def test_a_node_that_has_come_gets_its_share_and_no_more_moves() -> None:
    ranges = ranges_on(*[(1, 2, 3), (2, 3, 1), (3, 1, 2)] * 4)
    members = [member(number) for number in (1, 2, 3, 4)]
    changes = plan(ranges, replicated(3), members, {1, 2, 3, 4})
    assert len(changes) == 9, "a quarter of 36 copies"
    after = carried_out(ranges, changes)
    held = [sum(node in one.nodes for one in after) for node in (1, 2, 3, 4)]
    led = [sum(node == one.nodes[0] for one in after) for node in (1, 2, 3, 4)]
    assert held == [9, 9, 9, 9]
    assert max(led) - min(led) <= 1
    assert plan(after, replicated(3), members, {1, 2, 3, 4}) == []


def test_who_goes_is_replaced_where_there_is_somebody_and_waited_for_where_he_is_down() -> None:
    ranges = ranges_on((1, 2, 3), (2, 3, 1))
    assert {
        one: sorted(nodes)
        for one, nodes in plan(ranges, replicated(3), [member(n) for n in (1, 2, 4)], {1, 2, 4})
    } == {
        1: [1, 2, 4],
        2: [1, 2, 4],
    }
    assert plan(ranges, replicated(3), [member(n) for n in (1, 2, 4)], {1, 2}) == []
    assert {
        one: sorted(nodes) for one, nodes in plan(ranges, replicated(3), [member(1), member(2)], {1, 2})
    } == {
        1: [1, 2],
        2: [1, 2],
    }


def test_of_too_many_copies_those_on_nodes_that_are_down_go_first() -> None:
    ranges = ranges_on((1, 2, 3), (2, 3, 4), (3, 4, 1), (4, 1, 2))
    members = [member(number) for number in (1, 2, 3, 4)]
    for down in (1, 2, 3, 4):
        after = carried_out(ranges, plan(ranges, replicated(2), members, {1, 2, 3, 4} - {down}))
        assert all(down not in one.nodes for one in after)
        assert all(len(one.nodes) == 2 for one in after)


def test_no_range_goes_where_most_copies_would_be_on_nodes_that_are_down() -> None:
    """They couldn't agree on it, so it would be begun again and again."""
    fewer = {"bank": Replication(NETWORK_TOPOLOGY, MappingProxyType({"dc1": "1", "dc2": "1"}))}
    members = [member(1), member(2, dc="dc2"), member(3)]
    assert plan(ranges_on((1, 2, 3)), fewer, members, {1, 3}) == []
    assert len(plan(ranges_on((1, 2, 3)), fewer, members, {1, 2, 3})) == 1


def test_another_rack_takes_copies_that_would_fail_together() -> None:
    ranges = ranges_on((1, 2), (2, 1))
    of_centre = {"bank": Replication(NETWORK_TOPOLOGY, MappingProxyType({"dc1": "2"}))}
    members = [member(1, "a"), member(2, "a"), member(3, "b")]
    after = carried_out(ranges, plan(ranges, of_centre, members, {1, 2, 3}))
    assert all(3 in one.nodes and len(one.nodes) == 2 for one in after)
    assert plan(after, of_centre, members, {1, 2, 3}) == []


def test_a_new_data_centre_gets_copies_of_its_own() -> None:
    ranges = ranges_on((1,), (2,))
    both = {"bank": Replication(NETWORK_TOPOLOGY, MappingProxyType({"dc1": "1", "dc2": "1"}))}
    members = [member(1), member(2), member(3, dc="dc2")]
    after = carried_out(ranges, plan(ranges, both, members, {1, 2, 3}))
    assert [sorted(one.nodes) for one in after] == [[1, 3], [2, 3]]
    back = plan(after, replicated(1) | {"bank": both["bank"]}, members[:2], {1, 2, 3})
    assert [sorted(nodes) for _, nodes in back] == [[1], [2]]


def test_no_other_nodes_would_share_fewer_data_centres_racks_and_hosts() -> None:
    def shared(places: list[str]) -> list[int]:
        return [sum(a[:depth] == b[:depth] for a, b in combinations(places, 2)) for depth in (1, 2, 3)]

    for seed in range(150):
        random = Random(seed)
        levels, copies = ("xyz"[: random.randint(1, 3)], "abc", "12"), random.choice((3, 5))
        places = {n: "".join(map(random.choice, levels)) for n in range(1, random.randint(6, 10))}
        members = [replace(member(n, place[1], place[0]), host=place) for n, place in places.items()]
        ranges = ranges_on(*(tuple(random.sample(list(places), 3)) for _ in range(8)))
        after = carried_out(ranges, plan(ranges, replicated(copies), members, places))
        best = min(map(shared, combinations(places.values(), copies)))
        assert all(shared([places[node] for node in one.nodes]) == best for one in after), seed
        assert plan(after, replicated(copies), members, places) == []


@given(
    st.integers(1, 9),
    st.integers(1, 4),
    st.lists(st.integers(0, 2), min_size=9, max_size=9),
    st.integers(1, 30),
    st.sets(st.integers(1, 9)),
    st.randoms(use_true_random=False),
)
def test_any_cluster_comes_to_rest(count, copies, racks, ranges_count, gone, random) -> None:
    everybody = [member(number, f"rack{racks[number - 1]}") for number in range(1, count + 1)]
    places = [
        tuple(random.sample(range(1, count + 1), random.randint(1, min(count, copies))))
        for _ in range(ranges_count)
    ]
    ranges = ranges_on(*places)
    members = [one for one in everybody if one.id not in gone]
    if not members:
        return
    rule = {"bank": Replication(NETWORK_TOPOLOGY, MappingProxyType({"dc1": str(copies)}))}
    live = {one.id for one in members}
    after = carried_out(ranges, plan(ranges, rule, members, live))
    assert plan(after, rule, members, live) == []
    rack_of = {one.id: one.rack for one in members}
    for one in after:
        assert len(set(one.nodes)) == len(one.nodes) == min(copies, len(members))
        assert set(one.nodes) <= live
        used = {rack_of[node] for node in one.nodes}
        assert len(used) == min(len(one.nodes), len(set(rack_of.values())))
    if len(set(rack_of.values())) == 1:
        held = [sum(node in one.nodes for one in after) for node in live]
        assert max(held) - min(held) <= 1
