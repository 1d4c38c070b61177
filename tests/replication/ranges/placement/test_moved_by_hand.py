"""Copies of ranges that somebody has go to other nodes.

If this fails, nobody can empty a node by hand, or a range loses a copy, or waits for a node that can't have one.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import msgspec
import pytest
from tests.replication.ranges.rings import WHOLE, Spread

from ourodb.cluster.metadata.ranges import move_of_copy
from ourodb.cluster.topology.moves import JOIN, Wish
from ourodb.errors import InvalidRequest
from ourodb.server.admin import bodies
from ourodb.server.admin.ranges import move
from ourodb.sim.faults.paths import between

pytestmark = pytest.mark.slow


def ask(spread: Spread, wish: dict[str, int | None]) -> Any:
    """What is answered to a wish."""
    told: list[Any] = []
    try:
        move(spread.node(spread.near), msgspec.convert(wish, bodies.Move), told.append)
    except InvalidRequest as error:
        return error
    assert spread.world.run_until(lambda: told, 10)
    return told[0]


@pytest.mark.smoke
def test_a_copy_goes_where_it_is_sent() -> None:
    spread = Spread()
    before = spread.range.nodes
    giver, receiver = spread.node(spread.leader).peers.me, spread.node(spread.asked).peers.me
    wish: dict[str, int | None] = {"range": spread.range.id, "from": giver, "to": receiver}
    assert ask(spread, wish) == wish
    after = {*before, receiver} - {giver}

    def is_there() -> bool:
        return set(spread.node(spread.near).view.ranges[spread.range.id].nodes) == after

    assert spread.world.run_until(is_there, 30)
    spread.world.run_for(10)
    assert is_there(), "nobody moves it back"
    assert spread.group(spread.leader) is None
    assert spread.found(spread.read(), 1) == WHOLE


@pytest.mark.smoke
def test_each_wrong_wish_has_its_answer() -> None:
    spread = Spread()
    giver, receiver = spread.node(spread.leader).peers.me, spread.node(spread.asked).peers.me
    third = next(
        each for each in spread.machines if spread.group(each) and each not in (spread.leader, spread.near)
    )
    held = ", ".join(map(str, sorted(spread.range.nodes)))
    number = spread.range.id

    def refusal(**words: int | None) -> str:
        answer = ask(spread, {"range": number, "from": giver, "to": receiver, **words})
        assert isinstance(answer, InvalidRequest)
        return str(answer)

    with pytest.raises(msgspec.ValidationError, match="to"):
        refusal(to=None)
    assert refusal(range=99) == "there is no range 99; ouro ranges shows them"
    assert refusal(to=99) == "there is no node 99"
    assert refusal(to=giver) == f"node {giver} has a copy of range {number} already; copies are on {held}"
    assert (
        refusal(**{"from": receiver})
        == f"node {receiver} has no copy of range {number}; copies are on {held}"
    )
    joining = replace(spread.node(spread.near).view, wishes=(Wish(receiver, JOIN),))
    with pytest.raises(InvalidRequest, match=f"node {receiver} waits for its turn to join"):
        move_of_copy(joining, number, giver, receiver)
    spread.asked.kill()
    spread.world.run_for(10)
    assert refusal() == f"node {receiver} is down, and can't get a replica"
    spread.asked.start()
    spread.leader.kill()
    third.kill()
    spread.world.run_for(10)
    assert refusal().endswith(f"are down, and most replicas of range {number} have to agree on a move")


@pytest.mark.smoke
@pytest.mark.parametrize("end", ["killed", "cut off"])
def test_a_copy_that_misses_its_vote_gets_it_though_nobody_uses_the_range(end: str) -> None:
    """The leader takes it for dead, and rests; and without a vote it never asks for one."""
    spread = Spread()
    by_id = {spread.node(machine).peers.me: machine for machine in spread.machines}
    leader = spread.leader
    for gone_s in (0.9, 1.3, 1.6):
        held = spread.node(leader).view.ranges[spread.range.id].nodes
        giver = next(node for node in held if by_id[node] is not leader)
        receiver = next(node for node in by_id if node not in held)
        spread.near = leader
        wish: dict[str, int | None] = {"range": spread.range.id, "from": giver, "to": receiver}
        assert ask(spread, wish) == wish
        led, new = spread.group(leader), by_id[receiver]
        assert spread.world.run_until(lambda led=led, receiver=receiver: receiver in led.voters, 30)
        if end == "killed":
            new.kill()
            spread.world.run_for(gone_s)
            new.start()
        else:
            here = spread.machines.index(new)
            paths = between([here], [each for each in range(5) if each != here])
            spread.world.network.cut(paths)
            spread.world.run_for(gone_s)
            spread.world.network.heal(paths)
        spread.world.run_for(15)
        leader = next(each for each in spread.machines if spread.group(each) and spread.group(each).leads)
        assert spread.group(new).applied == spread.group(leader).applied
        assert receiver in spread.group(new).voters


@pytest.mark.smoke
def test_a_copy_that_misses_who_votes_now_finds_the_new_leader() -> None:
    """Of those that it knows one rests, and the other has no copy any more."""
    spread = Spread()
    by_id = {spread.node(machine).peers.me: machine for machine in spread.machines}
    for gone_s in (1.4, 1.6, 1.8):
        held = spread.node(spread.machines[0]).view.ranges[spread.range.id].nodes
        leader = next(each for each in spread.machines if spread.group(each) and spread.group(each).leads)
        giver = spread.node(leader).peers.me
        receiver = next(node for node in by_id if node not in held)
        away = next(by_id[node] for node in held if node != giver)
        spread.near = by_id[receiver]
        wish: dict[str, int | None] = {"range": spread.range.id, "from": giver, "to": receiver}
        assert ask(spread, wish) == wish
        spread.world.run_for(0.05)
        away.kill()
        spread.world.run_for(gone_s)
        away.start()
        spread.world.run_for(30)
        copies = [spread.group(machine) for machine in spread.machines if spread.group(machine)]
        assert len({(copy.applied, copy.leader) for copy in copies}) == 1
