"""A member that is asked for its view while it adopts a newer one. If this fails, large clusters log bugs."""

from __future__ import annotations

from tests.harness.seated import Seated, key

from ourodb.cluster.metadata.commands import SplitRange
from ourodb.cluster.metadata.shards import border_of


def test_it_gives_the_snapshot_that_it_is_adopting():
    ring = Seated(4)
    ring.move(key(1), 0, 1, 2)
    # A node that is paused while it writes its log adopts no snapshot.
    ring.run_for(1)
    ring.world.machines[3].process.is_paused = True
    split = SplitRange(ring.range_of(key(1)).id, border_of(key(5)))
    ring.soon(0, lambda: ring.node(0).metadata.submit_member(split, lambda outcome: None))
    ring.run_for(5)
    newer, behind = ring.node(0).metadata._consensus.snapshot(), ring.node(3).metadata._consensus
    behind._driver.raft = None
    behind.take_over(newer)
    assert behind.view.epoch < newer.index
    assert behind.snapshot() == newer
