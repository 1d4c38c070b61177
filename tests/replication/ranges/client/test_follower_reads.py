"""Reads at ONE by a node that has no copy of the range: the nearest one that has answers.

If this fails, a data centre far from the leaders reads no faster at ONE, and nothing at all when it is cut off.
"""

from __future__ import annotations

import pytest
from tests.replication.ranges.client.test_read_batches import Noting
from tests.replication.ranges.rings import WHOLE, Spread

from ourodb.cluster.peer.messages import HEADER_BYTES, Verb
from ourodb.cql.wire.codes import Consistency
from ourodb.errors import Unavailable
from ourodb.replication.ranges.read_messages import NEAREST, decode_question
from ourodb.sim.faults.paths import between

pytestmark = pytest.mark.slow


@pytest.mark.smoke
def test_the_nearest_copy_answers() -> None:
    spread = Spread()
    node = spread.node(spread.asked)
    links = node.peers.links
    for each in list(links):
        links[each] = Noting(links[each])
    node.coordinator.reachability_changed()
    assert spread.found(spread.read(), 0.1) == WHOLE
    ((nearest, message),) = [
        (each, message)
        for each, link in links.items()
        for message in link.messages
        if spread.position in message
    ]
    assert nearest in spread.range.nodes
    assert message[0] == Verb.RANGE_READ
    assert decode_question(message[HEADER_BYTES:]).source == NEAREST


@pytest.mark.smoke
@pytest.mark.parametrize("is_heard", [True, False], ids=["dies", "is silent"])
def test_the_leader_answers_if_it_does_not(is_heard: bool) -> None:
    spread = Spread()
    paths = between([spread.machines.index(spread.asked)], [spread.machines.index(spread.near)])
    links = spread.node(spread.asked).peers.links
    near = spread.node(spread.near).peers.me
    # Whoever else has a copy is out of the way.
    for machine in spread.machines:
        if spread.group(machine) and machine not in (spread.near, spread.leader):
            spread.node(spread.asked).peers.up[spread.node(machine).peers.me] = False
    spread.node(spread.asked).peers.up[spread.node(spread.leader).peers.me] = True
    links[near] = Noting(links[near])
    spread.node(spread.asked).coordinator.range_client.heard(
        spread.range, spread.node(spread.leader).peers.me
    )
    fetch = spread.read()
    if is_heard:
        spread.near.kill()
    else:
        spread.world.network.cut(paths)
    assert spread.found(fetch, 2) == WHOLE


@pytest.mark.smoke
def test_the_smaller_side_of_a_broken_network_reads_on() -> None:
    spread = Spread()
    # Somebody there knew the rows before.
    spread.found(spread.read(at=spread.near), 1)
    here = [spread.machines.index(each) for each in (spread.asked, spread.near)]
    there = [number for number in range(5) if number not in here]
    spread.world.network.cut(between(here, there))
    spread.world.run_for(10)
    assert spread.found(spread.read(), 0.1) == WHOLE
    with pytest.raises(Unavailable):
        spread.read(Consistency.QUORUM)


@pytest.mark.smoke
def test_the_one_replica_that_is_left_answers_though_it_led() -> None:
    """The node that asks takes it for the leader still, which it would ask above ONE, and only with a majority."""
    spread = Spread()
    assert spread.found(spread.read(Consistency.QUORUM), 1) == WHOLE
    for machine in spread.machines:
        if machine is not spread.leader and spread.group(machine):
            machine.kill()
    spread.world.run_for(10)
    range_client = spread.node(spread.asked).coordinator.range_client
    assert range_client.leader_of(spread.range) in (0, spread.node(spread.leader).peers.me)
    range_client.heard(spread.range, spread.node(spread.leader).peers.me)
    assert spread.found(spread.read(), 0.1) == WHOLE
    with pytest.raises(Unavailable):
        spread.read(Consistency.QUORUM)
