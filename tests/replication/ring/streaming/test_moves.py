"""Nodes come and go while clients write and read: rows move by themselves, and nobody notices.

If this fails, a ring that grows, or gives up a node, loses rows, brings deleted ones back, or stops serving.
"""

from __future__ import annotations

from collections.abc import Callable

import pytest
from tests.harness.moving import DisturbedRun, MovingRun, end
from tests.harness.nodes import NodeProcess
from tests.harness.ring import Ring
from tests.harness.run import CREWS, IS_FULL, TEST_SECONDS_MAX

from ourodb.base.limits import GOSSIP_ROUND_MS
from ourodb.sim.workloads.stage import Script

pytestmark = [pytest.mark.slow, pytest.mark.soak(also=True), pytest.mark.timeout(TEST_SECONDS_MAX)]

ROWS = 2_000
BULK = 200_000
MILLION = 1_000_000


@pytest.mark.soak
def test_nodes_join_and_leave_under_load(make_ring: Callable[..., Ring]) -> None:
    """With a million rows: a 4th node joins, a 5th and a 6th together, one leaves, a killed one is replaced, another
    one is healed away, tokens are evened, and one more leaves."""
    ring = make_ring(7, gossip_ms=GOSSIP_ROUND_MS)
    spares = [ring.nodes.pop() for _ in ring.nodes[3:]]
    ring.start()
    try:
        run = MovingRun(ring, spares, MILLION)
        run.play_moves(CREWS, _everything(run, *spares))
        run.judge()
    finally:
        end(spares)


def _everything(
    run: MovingRun, fourth: NodeProcess, fifth: NodeProcess, sixth: NodeProcess, seventh: NodeProcess
) -> Script[None]:
    nodes = run.ring.nodes
    yield from run.join(fourth)
    run.check_evenness()
    yield from run.join(fifth, sixth)
    run.check_evenness()
    yield from run.decommission(nodes[0])
    yield from run.replace(nodes[0], seventh)
    yield from run.heal(nodes[0])
    yield from run.rebalance()
    run.check_evenness()
    yield from run.decommission(nodes[0])


@pytest.mark.parametrize("number", range(5 if IS_FULL else 1))
def test_operations_that_are_disturbed(make_ring: Callable[..., Ring], number: int) -> None:
    """A node that joins, one that it copies from, the metadata's leader, or a coordinator that misses what is decided
    is killed or stopped at some moment: the operation is done, or undone, and clients don't notice.

    One joins, and then one of the first three leaves: all rows have moved, as all are on all three again. With
    ``OURO_FULL`` fifty operations are disturbed in all.
    """
    ring = make_ring(6 if IS_FULL else 4, gossip_ms=GOSSIP_ROUND_MS)
    spares = [ring.nodes.pop() for _ in ring.nodes[3:]]
    ring.start()
    everybody = [*ring.nodes, *spares]
    try:
        run = DisturbedRun(ring, spares, BULK if IS_FULL else ROWS)
        run.play_moves(CREWS, run.disturbed(10 if IS_FULL else 1))
        run.judge()
    finally:
        end(everybody)
