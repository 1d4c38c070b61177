"""Which ranges are forced, and with which copy they go on.

If this fails, a range that could go on by itself loses writes, or one that can't stays without a leader.
"""

from __future__ import annotations

from dataclasses import replace

import pytest

from ourodb.base.ports import NodeId
from ourodb.cluster.metadata.view import blank_view
from ourodb.cluster.topology.ranges import Range
from ourodb.errors import InvalidRequest
from ourodb.replication.ranges.replica.census import NOT_WHOLE, UNBORN, CopyState
from ourodb.replication.ranges.replica.entries import State
from ourodb.replication.ranges.replica.forced_recovery import keepers

ME = 9
RESTING = Range(1, "bank", b"", b"m", (1, 2, 3))
MOVING = RESTING.placed_on((1, 4, 5))


def chosen(
    ranges: list[Range], dead: set[int], states: dict[int, list[CopyState] | None]
) -> list[tuple[int, int]]:
    """Each forced range with its keeper."""
    view = replace(blank_view(), ranges={one.id: one for one in ranges})
    return [(one.range.id, one.node) for one in keepers(view, dead, states, NodeId(ME))]


def copy(last: tuple[int, int], *voters: int, of: int = 1) -> CopyState:
    return CopyState(of, last=last, voters=voters)


def test_the_logs_say_whether_a_range_has_a_majority_and_not_the_map() -> None:
    moved_on = {node: [copy((2, 9), 1, 4, 5)] for node in (1, 4, 5)}
    assert chosen([MOVING], {2, 3}, moved_on) == []
    half = {node: [copy((2, 9), 1, 2, 3, 4)] for node in (1, 2, 5)}
    assert chosen([MOVING], {3, 4}, half) == [(1, 1)]


def test_a_later_term_wins_over_a_longer_log_and_rows_that_are_not_whole_never() -> None:
    states = {1: [copy((2, 50), 1, 2, 3)], 4: [copy((3, 20), 1, 2, 3)], 5: [copy(NOT_WHOLE)]}
    assert chosen([MOVING], {2, 3}, states) == [(1, 4)]
    assert chosen([RESTING], {2, 3}, {1: [copy(NOT_WHOLE)]}) == [(1, ME)]


def test_a_holder_that_does_not_answer_is_waited_for() -> None:
    with pytest.raises(InvalidRequest, match=r"node 1 doesn't answer.*ouro remove 1 2 3 --force"):
        chosen([RESTING], {2, 3}, {1: None})


def test_a_half_that_has_not_begun_goes_on_where_the_other_half_does() -> None:
    nodes = (1, 2, 3, 4)
    left, right = Range(1, "bank", b"", None, nodes).split(b"m", 2, NodeId(1), 7)
    states = {node: [copy((2, node), *nodes), copy(UNBORN, *nodes, of=2)] for node in (1, 2)}
    assert chosen([left, right], {3, 4}, states) == [(1, 2), (2, 2)]


@pytest.mark.parametrize(("state", "size"), [(State(5), 8), (State(5, 6, 7), 16), (State(5, forced=8), 20)])
def test_only_the_state_of_a_forced_log_is_longer_than_older_nodes_write_it(state: State, size: int) -> None:
    assert len(state.encode()) == size
    assert State.decode(state.encode()) == state
