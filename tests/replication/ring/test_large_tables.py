"""Work on a large table gives way. If this fails, a stream stalls the engine, or an urgent repair waits for hours."""

from __future__ import annotations

import pytest
from tests.harness.distant import Distant

from ourodb.base import limits

pytestmark = pytest.mark.slow


def test_a_stream_waits_while_the_engine_is_behind() -> None:
    ring = Distant(is_on_both=False)
    ring.put([0], ring.mutations(range(30), rows=100))
    ring.node(1).ports.store.is_behind = True
    ring.done(0, f"ALTER KEYSPACE ks WITH {ring.replication(1, 1)}")
    ring.run_for(15)
    assert ring.node(1).stream_receiver.progress.ranges
    assert not ring.stored(1)
    ring.node(1).ports.store.is_behind = False
    ring.seconds_until(lambda: ring.node(0).view.move is None)
    assert ring.stored(1) == ring.stored(0)


def test_a_requested_repair_overtakes_the_daily_one(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "COMPARED_ROWS_MAX", 1)
    monkeypatch.setattr(limits, "COMPARED_PARTS_MAX", 1)
    ring = Distant(tables=3)
    ring.put([0, 1], ring.mutations(range(500)))
    both = [ring.node(index).repairs for index in (0, 1)]
    for one in both:
        one._every_s = 86_400
    ring.seconds_until(lambda: any(one.tally.rows > 20 for one in both))
    leader = max(both, key=lambda one: one.tally.rows)
    wish = leader.want("ks", "t2")
    ring.seconds_until(lambda: leader.progress.is_done(wish))
    assert leader.progress.ranges
    assert leader.tally.rows < 400
    ring.seconds_until(lambda: leader.tally.rows >= 500)
