"""The ranges that a keyspace with leaders begins with."""

from __future__ import annotations

from itertools import pairwise

from hypothesis import given
from hypothesis import strategies as st
from tests.cluster.topology.rings import joined, position, rings, simple

from ourodb.base.ports import NodeId
from ourodb.cluster.topology.model import Member
from ourodb.cluster.topology.placement import Ring
from ourodb.cluster.topology.ranges import first_ranges, spread
from ourodb.cql.types.murmur3 import TOKEN_MAX, TOKEN_MIN


@given(rings(), st.integers(1, 4))
def test_every_position_is_in_one_range(members: list[Member], factor: int) -> None:
    """Else a row has no leader, or two."""
    ring = Ring(members)
    ranges = first_ranges("bank", simple(factor), ring, 7)
    assert len(ranges) == len(members)
    assert [one.id for one in ranges] == list(range(7, 7 + len(members)))
    assert ranges[0].start == b""
    assert ranges[-1].end is None
    assert all(left.end == right.start for left, right in pairwise(ranges))
    for token in (TOKEN_MIN + 1, -1, 0, TOKEN_MAX):
        found = [
            one
            for one in ranges
            if one.start <= position(token) and (one.end is None or position(token) < one.end)
        ]
        assert len(found) == 1


def test_ranges_are_equal_parts_of_the_tokens_on_the_ring_s_replicas() -> None:
    members = joined(4, lambda number: ("dc1", f"r{number % 2}", f"h{number}"))
    ring = Ring(members)
    ranges = first_ranges("bank", simple(2), ring, 1)
    assert [one.start.hex() for one in ranges] == ["", "40" + "00" * 7, "80" + "00" * 7, "c0" + "00" * 7]
    for one, last_token in zip(ranges, (-(1 << 62) - 1, -1, (1 << 62) - 1, TOKEN_MAX), strict=True):
        replicas = ring.placement(simple(2)).replicas_of(position(last_token))
        assert sorted(one.nodes) == sorted(replicas.nodes)


def test_split_points_are_kept_as_they_are() -> None:
    ring = Ring(joined(3, lambda number: ("dc1", "r1", f"h{number}")))
    ranges = first_ranges("people", simple(3), ring, 1, [b"I", b"T"])
    assert [(one.start, one.end) for one in ranges] == [(b"", b"I"), (b"I", b"T"), (b"T", None)]
    assert {one.nodes[0] for one in ranges} == {1, 2, 3}


def nodes(*numbers: int) -> tuple[NodeId, ...]:
    return tuple(map(NodeId, numbers))


def test_leaders_are_spread_as_evenly_as_copies_allow() -> None:
    """The node that leads most ranges is the one that the others wait for."""
    assert spread([]) == []
    assert spread([nodes(1, 2, 3)] * 3) == [1, 2, 3]
    # What comes last can only be led by those that were chosen before.
    assert sorted(map(int, filter(None, spread([nodes(1, 3), nodes(2, 4), nodes(1, 2), nodes(1, 2)])))) == [
        1,
        2,
        3,
        4,
    ]
    assert spread([nodes(1), nodes(), nodes(1)]) == [1, None, 1]


@given(st.lists(st.sets(st.integers(1, 6), min_size=1, max_size=3).map(sorted), max_size=8))
def test_no_range_could_be_handed_on_to_a_node_that_leads_two_less(copies: list[list[int]]) -> None:
    leaders = spread([nodes(*numbers) for numbers in copies])
    led = {node: leaders.count(NodeId(node)) for numbers in copies for node in numbers}
    for leader, numbers in zip(leaders, copies, strict=True):
        assert leader in numbers
        assert all(led[int(leader or 0)] - led[node] < 2 for node in numbers)
