"""Reads that gather much. Broken, thousands of them fill the memory, or one waits for a place that is never free."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from tests.harness.virtual_ring import Ring

from ourodb.base import limits
from ourodb.cql.types import BLOB
from ourodb.cql.wire.codes import Consistency
from ourodb.query.coordinator.read import Read
from ourodb.replication.read_permits import ReadPermits
from ourodb.storage.read.row import Pause


def test_places_are_given_on_in_the_order_in_which_they_were_asked_for() -> None:
    later: list[Callable[[], None]] = []
    places = ReadPermits(1, later.append)
    first, second, third = (places.take() for _ in range(3))
    woken = []
    second.wake = lambda: woken.append("second")
    third.wake = lambda: woken.append("third")
    assert [place.is_done for place in (first, second, third)] == [True, False, False]
    places.give_back(second)
    places.give_back(first)
    assert third.is_done
    assert not woken
    later.pop()()
    assert woken == ["third"]
    places.give_back(third)
    assert places.free == 1


def test_large_reads_wait_for_each_other_and_for_nobody_else(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each step of one takes as long as a slice of other large work, so there is one in a pass of the loop. What a read
    has gathered is free as soon as it is answered, and not when garbage is next collected.
    """
    ring = Ring(3)
    ring.set_up("CREATE TABLE ks.t (k int, c int, v blob, PRIMARY KEY (k, c))")
    size = limits.FIRST_CHUNK_BYTES // 2
    for c in range(5):
        values = [BLOB.encode(bytes(size))]
        asked = ring.ask(0, f"INSERT INTO ks.t (k, c, v) VALUES (1, {c}, ?)", Consistency.ALL, values=values)
        assert ring.reply(asked).error is None
    places = ring.node(0).coordinator.fetches.places
    reads = [
        ring.ask(0, "SELECT c, v FROM ks.t WHERE k = 1", Consistency.QUORUM)
        for _ in range(3 * limits.LARGE_READS_MAX)
    ]
    turns, admission = ring.node(0).slicer, ring.node(0).admission
    large: dict[int, int] = {}
    gathered: list[Read] = []
    step = Read.step

    def counted(read: Read) -> Pause | None:
        if read.has_place:
            large[turns.slices] = large.get(turns.slices, 0) + 1
            gathered.append(read)
        return step(read)

    monkeypatch.setattr(Read, "step", counted)
    least, most_waiting = places.free, 0
    while not all(read.is_kept for read in reads):
        ring.run_for(0.000_2)
        least = min(least, places.free)
        waiting = sum(intake.session.unanswered for intake in admission._intakes)
        if places.free == 0:
            most_waiting = max(most_waiting, waiting - admission.under_way)
    assert least == 0
    assert most_waiting > limits.LARGE_READS_MAX
    assert set(large.values()) == {1}
    assert not any(read.rows for read in gathered)
    assert {len(read.value.rows) for read in reads} == {5}
    assert places.free == limits.LARGE_READS_MAX
