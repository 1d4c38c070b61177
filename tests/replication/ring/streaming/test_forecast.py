"""The time left of a move. If this fails, a join that takes an hour claims to be nearly over from its start."""

from __future__ import annotations

import pytest
from tests.harness.virtual_ring import Doorkeeper, Ring

from ourodb.base import limits
from ourodb.replication.ring.streaming.forecast import Sample, bytes_left
from ourodb.server.admin import vitals
from ourodb.server.admin.operations import operations_report


def test_each_table_is_a_sample_of_its_own_rest() -> None:
    assert bytes_left([Sample(0, 0, 100)]) is None
    assert bytes_left([Sample(0, 100, 100), Sample(50, 10, 100)]) == 450
    assert bytes_left([Sample(50, 10, 100), Sample(0, 0, 100)]) == 950


@pytest.mark.slow
def test_another_node_tells_how_long_a_join_will_take(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "STREAM_CHUNK_BYTES_MAX", 2_000)
    ring = Ring(1)
    ring.set_up(*[f"CREATE TABLE ks.{name} (k int PRIMARY KEY, v text)" for name in "ab"], factor=1)
    for first in range(0, 8_000, 100):
        ring.done(0, f"UPDATE ks.b SET v = '{'v' * 100}' WHERE k IN {tuple(range(first, first + 100))}")
    (joiner,) = ring.world.add_machines(1, lambda machine, ports: Doorkeeper(ring, machine, ports))
    joiner.stream_bytes_per_s = 20_000
    joiner.start()
    assert ring.world.run_until(lambda: joiner.is_ready and ring.node(0).view.move is not None, 20)
    told = []
    while (found := operations_report(ring.node(0))["under_way"]) and found[0]["stage"] == "copying":
        told.append(found[0]["left_s"])
        assert len(told) < 100
        vitals.tell(ring.node(1), 0, None)
        ring.run_for(1)
    for second in (len(told) // 4, len(told) // 2):
        assert told[second] == pytest.approx(len(told) - second, rel=0.25)
