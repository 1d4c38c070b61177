"""Who gives what away when ranges are asked for unevenly.

If this failed, one node would do the work of three, or ranges would be split and moved without end.
"""

from __future__ import annotations

from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ourodb.cluster.topology.sites import ALIKE, Sites
from ourodb.replication.ranges.placement.load_plan import UNEVEN, LoadPlan, RangeLoad

EXCESS = 50


def steps_of(ranges, nodes, sites=ALIKE, *, may_add=False, dedicated=0):
    return list(LoadPlan(ranges, nodes, sites, lambda number, node: may_add, dedicated).steps(EXCESS))


def loads_of(ranges):
    loads = Counter()
    for each in ranges:
        loads[each.leader] += each.rate
    return loads


def settle(ranges, nodes, dedicated=0):
    """Carry out plans until one is empty. A split halves the rate, and a new replica replaces the last."""
    by_id = {each.range: each for each in ranges}
    for rounds in range(30):
        steps = steps_of(list(by_id.values()), nodes, may_add=True, dedicated=dedicated)
        if not steps:
            return list(by_id.values()), rounds
        assert len({step.range for step in steps}) == len(steps)
        for step in steps:
            each = by_id[step.range]
            if step.split_at:
                by_id[each.range] = half = each._replace(rate=each.rate / 2)
                by_id[max(by_id) + 1] = half._replace(range=max(by_id) + 1)
            else:
                others = [node for node in (each.leader, *each.successors) if node != step.successor]
                by_id[each.range] = each._replace(leader=step.successor, successors=others[:2])
    raise AssertionError("it never ends")


def led_by(node, number, rate, *, can_split=True, nodes=3):
    return RangeLoad(
        number, node, rate, [node % nodes + 1, (node + 1) % nodes + 1], b"at" if can_split else None
    )


@given(st.lists(st.tuples(st.integers(1, 6), st.floats(0, 20_000), st.booleans()), min_size=1, max_size=40))
def test_it_ends_and_gets_as_even_as_the_hot_rows_allow(given_ranges):
    ranges = [
        led_by(node, number, rate, can_split=can_split, nodes=6)
        for number, (node, rate, can_split) in enumerate(given_ranges, 1)
    ]
    total, hottest = (
        sum(each.rate for each in ranges),
        max(each.rate * (not each.split_at) for each in ranges),
    )
    loads = loads_of(settle(ranges, range(1, 7))[0])
    assert loads.total() == pytest.approx(total)
    assert max(loads.values()) <= 1.3 * total / 6 + hottest + EXCESS


@pytest.mark.parametrize("size", [3, 6, 24, 96])
def test_one_busy_range_spreads_over_all_nodes_in_few_rounds(size):
    ranges, rounds = settle([led_by(1, 1, 1_000.0 * size)], range(1, size + 1))
    assert max(loads_of(ranges).values()) < UNEVEN * 1_000
    assert rounds <= 2 * size.bit_length() + 4
    assert len(ranges) <= 8 * size


@pytest.mark.parametrize(
    "ranges",
    [
        [led_by(1, 1, 40.0)],
        [led_by(1, 1, 3_000.0), led_by(1, 2, 3_000.0), led_by(2, 3, 5_500.0), led_by(3, 4, 5_000.0)],
        [RangeLoad(1, 1, 3_000.0)],
        [led_by(1, 1, 9_000.0, can_split=False)],
        [led_by(1, 1, 9_000.0, can_split=False), *(led_by(1, number, 1.0) for number in range(2, 50))],
        [led_by(1, 1, 9_000.0, can_split=False), RangeLoad(2, 1, 200.0)],
        [RangeLoad(1, 1, 3_000.0), led_by(2, 2, 300.0)],
    ],
    ids=[
        "little",
        "even enough",
        "pinned",
        "a hot row",
        "idle ranges beside it",
        "a small fixed load beside it",
        "little beside a large fixed load",
    ],
)
def test_nothing_is_done_without_gain(ranges):
    assert steps_of(ranges, range(1, 4), may_add=True) == []


def test_a_node_with_a_hot_row_gives_its_other_ranges_away():
    ranges = [led_by(1, 1, 6_000.0, can_split=False), led_by(1, 2, 2_000.0, can_split=False)]
    assert sorted(loads_of(settle(ranges, range(1, 4))[0]).values()) == [2_000, 6_000]


def test_two_nodes_do_not_hand_their_loads_to_the_same_third():
    ranges = [RangeLoad(number, 1 + number % 2, 100.0, [3]) for number in range(60)]
    assert 15 <= len(steps_of(ranges, range(1, 5))) < 30


def test_a_replica_is_added_only_where_no_transfer_helps():
    ranges = [led_by(1 + number % 3, number, 500.0) for number in range(12)]
    assert {step.successor for step in steps_of(ranges, range(1, 7))} == {0}
    assert {step.successor for step in steps_of(ranges, range(1, 7), may_add=True)} >= {4, 5, 6}


def test_load_follows_the_sizes_of_nodes():
    ranges = [RangeLoad(number, 1, 500.0, [2]) for number in range(8)]
    assert steps_of([*ranges, RangeLoad(9, 2, 500.0)], [1, 2], Sites({}, {1: 16, 2: 2})) == []
    assert len(steps_of([*ranges, RangeLoad(9, 2, 500.0)], [1, 2], Sites({}, {1: 2, 2: 16}))) == 7


def test_a_busy_data_centre_is_not_compared_with_one_that_can_take_nothing():
    ranges = [led_by(node, node, 3_000.0) for node in (1, 2, 3)]
    sites = Sites({node: "near" if node <= 3 else "far" for node in range(1, 7)}, {})
    assert steps_of(ranges, range(1, 7), sites, may_add=True) == []


def test_a_dedicated_node_keeps_only_what_it_must():
    ranges = [RangeLoad(1, 1, 10.0), *(led_by(node, 1 + node, 1_000.0, nodes=12) for node in range(1, 13))]
    loads = loads_of(settle(ranges, range(1, 13), dedicated=1)[0])
    assert loads[1] == 10
    assert max(loads.values()) < UNEVEN * 12_000 / 11


@pytest.mark.parametrize("fixed", [500.0, 1_500.0, 20_000.0])
def test_a_node_whose_load_is_mostly_fixed_comes_to_rest(fixed):
    ranges = [RangeLoad(0, 1, fixed), *(led_by(node, node, 400.0, nodes=6) for node in range(1, 7))]
    settled, rounds = settle(ranges, range(1, 7))
    assert rounds <= 6
    assert len(settled) <= 3 * len(ranges)


@pytest.mark.parametrize("oracle", [1_500.0, 3_000.0, 5_000.0])
def test_a_load_that_can_not_move_hides_no_unevenness_among_the_others(oracle):
    leaders = [2] * 14 + [3, 4, 5, 6] * 9
    ranges = [led_by(node, number, 100.0, nodes=6) for number, node in enumerate(leaders, 2)]
    loads = loads_of(settle([RangeLoad(1, 1, oracle), *ranges], range(1, 7))[0])
    assert loads.pop(1) == oracle
    assert max(loads.values()) < UNEVEN * 1_000
