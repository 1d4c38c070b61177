"""Members come back at each other's addresses, as machines do that get theirs anew at each start. If this fails, they
don't find each other again, and some never do.
"""

from __future__ import annotations

import pytest

from ourodb.sim.machine import Machine
from ourodb.sim.ouro import build_node, disagreements
from ourodb.sim.world import World

pytestmark = pytest.mark.slow


def trade_addresses(one: Machine, other: Machine) -> None:
    """Swap two machines' addresses. Neither may be running a process."""
    assert one.process is None
    assert other.process is None
    one.address, other.address = other.address, one.address
    one.native, other.native = other.native, one.native
    one.world.network.machines.update({one.address: one, other.address: other})


@pytest.mark.parametrize(
    ("count", "trades"),
    [(2, [(0, 1)]), (3, [(0, 1)]), (3, [(1, 2)]), (3, [(0, 1), (1, 2)]), (5, [(0, 3), (3, 4), (1, 2)])],
)
def test_who_comes_back_at_the_address_of_another_is_found(count: int, trades: list[tuple[int, int]]) -> None:
    world = World(1)
    world.start(world.add_machines(count, build_node))
    machines: list[Machine] = list(world.machines)
    world.run_for(5)
    assert disagreements(world) == []
    moving = [machines[index] for index in sorted({index for trade in trades for index in trade})]
    for machine in moving:
        machine.kill()
    for one, other in trades:
        trade_addresses(machines[one], machines[other])
    for machine in moving:
        machine.start()

    def is_settled() -> bool:
        if not all(machine.is_ready for machine in machines) or disagreements(world):
            return False
        there = {machine.program.node.peers.me: (machine.address, machine.native) for machine in machines}
        views = [machine.program.node.view for machine in machines]
        return all(
            {node: (member.peer, member.native) for node, member in view.members.items()} == there
            for view in views
        )

    assert world.run_until(is_settled, 30), disagreements(world)
