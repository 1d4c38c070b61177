"""If these fail, the simulator's narrow links aren't like real ones, and tests over them prove nothing."""

from tests.sim.talkers import send, talkers

from ourodb.base.ports import BULK, DATA, URGENT
from ourodb.sim.tasks import S


def test_lanes_share_the_rate_and_a_backlog_delays_others_only_by_the_queue() -> None:
    world, (one, two) = talkers()
    world.network.set_link(0, 1, 100, 100_000)
    for lane in (URGENT, DATA, BULK):
        send(world, 0, 1, lane, b"hello")
    world.run_for(2)
    began_ns = world.loop.now_ns
    send(world, 0, 1, BULK, bytes(960_000))
    send(world, 0, 1, DATA, bytes(192_000))
    world.run_for(1)
    send(world, 0, 1, URGENT, bytes(1))
    send(world, 0, 1, DATA, bytes(2))
    world.run_for(15)
    seconds = {len(message): (at_ns - began_ns) / S for at_ns, _, message in two.heard}
    assert 1.25 < seconds[1] < 1.3
    assert 4.2 < seconds[192_000] <= seconds[2] < 4.3, "half the rate, behind a full queue"
    assert 12 < seconds[960_000] < 12.1
    assert 1_200_000 < world.network.channel(0, 1).carried_bytes < 1_201_000
    assert one.events == [("connected", 1)]
