"""What is decided until a machine that has lost its disk is a member again, at the address that it has.

If these failed, it could never come back, a member that lives could lose its address to somebody else, or a machine
that dies twice could stand in its own way.
"""

from __future__ import annotations

from collections.abc import Sequence
from uuid import UUID

import msgspec
import pytest
from tests.cluster.metadata.changes import (
    applied,
    grown,
    keyspace,
    newcomer,
    ring_of,
    schema_change,
    table,
    with_leaders,
)

from ourodb.base.ports import NodeId
from ourodb.cluster.gossip.features import RELEASE_3
from ourodb.cluster.metadata.commands import (
    AddMember,
    AdvanceMove,
    AllKnow,
    BeginMove,
    NewMember,
    NodeCopied,
    RemoveMember,
)
from ourodb.cluster.metadata.ranges import lingering
from ourodb.cluster.metadata.readmission import Obstacle, loss, next_step
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cluster.peer.faults import Refused, WrongSecret
from ourodb.cql.schema.changes import DropKeyspace
from ourodb.errors import InvalidRequest
from ourodb.server.net.seed_refusals import TIMEOUT_S, TurnedAway

SEEDS = (("10.0.0.1", 7000), ("10.0.0.2", 7000))


def with_rows(count: int) -> ClusterView:
    return grown(ring_of(count), schema_change(keyspace("app", 3)), schema_change(table("t")))


def afresh(number: int, host_id: int, replaces: int = 0, **changes: object) -> NewMember:
    """The machine with this number, with an empty disk."""
    return msgspec.structs.replace(newcomer(number), host_id=UUID(int=host_id), replaces=replaces, **changes)


def let_in(
    view: ClusterView, new: NewMember, dead: Sequence[int], *, until: int = 9
) -> tuple[ClusterView, Obstacle | None]:
    """Carry out what is decided until it is a member, or can't be one."""
    for _ in range(until):
        step = next_step(view, new, lambda node: node not in dead, 0)
        if isinstance(step, Obstacle):
            return view, step
        view = grown(view, step)
        if isinstance(step, AddMember):
            return view, None
    raise AssertionError("it never comes to an end")


def test_ranges_of_which_it_had_the_only_copy_begin_empty_when_its_place_is_taken() -> None:
    view = grown(ring_of(3), AllKnow(RELEASE_3), schema_change(with_leaders("bank", 1)))
    new = afresh(3, 1, replaces=3, knows=RELEASE_3)
    assert "keyspace bank" in loss(view, new, lambda node: node != 3)
    with pytest.raises(InvalidRequest, match="rack"):
        next_step(view, afresh(4, 1, replaces=3, knows=RELEASE_3, rack="other"), lambda node: node != 3, 0)
    after, obstacle = let_in(view, new, dead=[3])
    assert obstacle is None
    assert [one.id for one in after.ranges.values() if one.forced] == [
        one.id for one in view.ranges.values() if one.nodes == (3,)
    ]
    assert not any(3 in one.holders for one in after.ranges.values())


def test_a_member_that_lingers_gives_up_its_address_only_if_asked_and_keeps_its_ranges() -> None:
    view = grown(ring_of(4), AllKnow(RELEASE_3), schema_change(with_leaders("bank", 2)))
    view = grown(view, RemoveMember(newcomer(4).host_id), BeginMove())
    assert view.move is not None
    move = view.move.id
    view = grown(view, *(NodeCopied(move, node) for node in view.copying))
    while view.move is not None:
        view = grown(view, AdvanceMove(move, int(view.move.stage)))
    assert lingering(view) == [4]
    # Its disk may only not be mounted.
    assert let_in(view, afresh(4, 1, knows=RELEASE_3), dead=[4])[0] is view
    after, obstacle = let_in(view, afresh(4, 1, replaces=4, knows=RELEASE_3), dead=[4])
    assert obstacle is None
    assert (lingering(after), after.ranges) == ([4], view.ranges)
    assert after.members[NodeId(5)].peer == view.members[NodeId(4)].peer
    assert 4 not in grown(after, schema_change(DropKeyspace("bank"))).members


def test_it_is_told_whose_place_to_take_and_takes_it() -> None:
    view = with_rows(3)
    after, obstacle = let_in(view, afresh(3, 1), dead=[3])
    assert after is view
    assert obstacle is not None
    assert obstacle.replaces == 3
    after, obstacle = let_in(view, afresh(3, 1, replaces=3), dead=[3])
    assert obstacle is None
    assert after.members[NodeId(4)].peer == view.members[NodeId(3)].peer
    assert [(wish.kind, wish.node, wish.replaces) for wish in after.wishes] == [("replace", 4, 3)]
    # Its rows are still where they were: others copy from those who have them.
    assert after.members[NodeId(3)].tokens == view.members[NodeId(3)].tokens


@pytest.mark.parametrize("has_begun", [False, True])
def test_it_may_lose_its_disk_once_more_before_it_has_copied_all(has_begun: bool) -> None:
    view, _ = let_in(with_rows(3), afresh(3, 1, replaces=3), dead=[3])
    if has_begun:
        view = grown(view, BeginMove())
    _, obstacle = let_in(view, afresh(3, 2), dead=[3, 4])
    assert obstacle is not None
    assert obstacle.replaces == 3
    after, obstacle = let_in(view, afresh(3, 2, replaces=3), dead=[3, 4])
    assert obstacle is None
    assert list(after.members) == [1, 2, 3, 5]
    assert [(wish.kind, wish.node, wish.replaces) for wish in after.wishes] == [("replace", 5, 3)]


def test_all_members_of_a_machine_come_back() -> None:
    """Each core of it is a member; they have one address, and a port each."""
    cores = [
        afresh(9, 90 + core, peer=("10.0.0.9", 7000 + core), native=("10.0.0.9", 9042 + core))
        for core in (0, 1)
    ]
    view = grown(
        ring_of(3), *map(AddMember, cores), schema_change(keyspace("app", 3)), schema_change(table("t"))
    )
    dead = [4, 5]
    for number, core in enumerate(cores):
        new = msgspec.structs.replace(core, host_id=UUID(int=190 + number))
        _, obstacle = let_in(view, new, dead)
        assert obstacle is not None
        assert obstacle.replaces == 4 + number
        view, obstacle = let_in(view, msgspec.structs.replace(new, replaces=4 + number), dead)
        assert obstacle is None
    assert [(wish.node, wish.replaces) for wish in view.wishes] == [(6, 4), (7, 5)]


def test_nobody_loses_his_address_to_one_that_is_not_taken() -> None:
    view = with_rows(3)
    with pytest.raises(InvalidRequest, match="must be there, too"):
        next_step(view, afresh(3, 1, replaces=3, rack="another"), lambda node: node != 3, 0)
    step = next_step(view, afresh(3, 1, replaces=3), lambda node: True, 0)
    assert isinstance(step, AddMember)
    _, outcome = applied(view, step)
    assert "belongs to node 3" in str(outcome.error)


def refused(why: str) -> Refused:
    return Refused(f"10.0.0.3:7000 is the address of member 3, which {why}")


def test_a_member_that_has_just_died_is_waited_for_and_one_that_lives_is_not_replaced() -> None:
    turned_away = TurnedAway(SEEDS)
    assert "wrong" in str(turned_away.judge(SEEDS[0], WrongSecret("wrong"), 0.0))
    assert turned_away.judge(SEEDS[0], refused("is up"), 0.0) is None
    assert turned_away.judge(SEEDS[0], refused("is up"), TIMEOUT_S - 1) is None
    assert "node 3, which is up" in str(turned_away.judge(SEEDS[0], refused("is up"), TIMEOUT_S))


def test_rows_that_nobody_else_has_are_given_up_on_purpose_alone() -> None:
    """The disk may only not be mounted."""

    def others_are_up(node: NodeId) -> bool:
        return node != 3

    three, one, led = (
        grown(ring_of(3), schema_change(holder), schema_change(table("t")))
        for holder in (keyspace("app", 3), keyspace("app", 1), with_leaders("app", 1))
    )
    for new in (afresh(3, 1), afresh(3, 1, replaces=3), afresh(9, 1, replaces=3)):
        assert loss(three, new, others_are_up) == ""
        assert "node 3 (10.0.0.3:7000) is down, and has the only copies" in loss(one, new, others_are_up)
        assert "--replace 3 --force" in loss(one, new, others_are_up)
        assert "only copies" in loss(led, new, others_are_up)
    assert loss(one, afresh(9, 1), others_are_up) == "", "it takes nobody's place"
    assert loss(one, afresh(3, 1), lambda node: True) == ""
    assert loss(one, newcomer(3), others_are_up) == "", "it asks once more, and is a member"
