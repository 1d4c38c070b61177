"""Pages of several chunks on the ring. Broken, they lack rows that a replica has missed, or read too much."""

from __future__ import annotations

from typing import Any

import pytest
from tests.harness.pipelines import Pipeline, encoded, settled_ring
from tests.harness.virtual_ring import LOSE, PASS, Ring, everything_passes

from ourodb.base import limits
from ourodb.cql.wire.codes import Consistency
from ourodb.query.coordinator.rows import ReplicatedRows

ROWS = 120
INSERT = "INSERT INTO ks.t (k, c) VALUES (0, ?)"


@pytest.fixture
def ring(monkeypatch: pytest.MonkeyPatch) -> Ring:
    ring = settled_ring(3)
    ring.set_up("CREATE TABLE ks.t (k int, c int, PRIMARY KEY (k, c))")
    monkeypatch.setattr(limits, "FIRST_CHUNK_BYTES", 200)
    monkeypatch.setattr(limits, "CHUNK_KEYS_PER_PASS", 32)
    return ring


def page(pipeline: Pipeline, level: int, size: int) -> Any:
    stream = pipeline.query("SELECT c FROM ks.t WHERE k = 0", (), level, page_size=size)
    pipeline.send()
    return pipeline.results([stream])[0]


def test_a_coordinator_that_has_missed_writes_returns_them_and_is_repaired(ring: Ring) -> None:
    writer, reader = Pipeline(ring, 1), Pipeline(ring, 0)
    writer.run(INSERT, [(row,) for row in range(0, ROWS, 2)], Consistency.ALL)
    ring.fate = lambda message: LOSE if message.receiver == 0 else PASS
    for row in range(ROWS // 2 + 1, ROWS, 2):
        ring.done(1, INSERT.replace("?", str(row)))
    ring.done(1, "DELETE FROM ks.t WHERE k = 0 AND c IN (40, 42, 44, 46, 48, 50)")
    ring.fate = everything_passes
    live = [*range(0, 40, 2), *range(52, ROWS // 2, 2), *range(ROWS // 2, ROWS)]
    expected = [encoded([row]) for row in live[:70]]
    assert page(reader, Consistency.ONE, 70) != expected
    assert page(reader, Consistency.QUORUM, 70) == expected
    assert page(reader, Consistency.ONE, 70) == expected


def test_the_last_chunk_of_a_page_has_just_its_rest(ring: Ring, monkeypatch: pytest.MonkeyPatch) -> None:
    pipeline = Pipeline(ring)
    pipeline.run(INSERT, [(row,) for row in range(ROWS)], Consistency.ALL)
    fetched, chunk_of = [], ReplicatedRows._chunk_of

    def counted(rows: ReplicatedRows, fetch: Any) -> Any:
        fetched.extend(fetch.chunk.partitions[0].writes)
        return chunk_of(rows, fetch)

    monkeypatch.setattr(ReplicatedRows, "_chunk_of", counted)
    assert page(pipeline, Consistency.QUORUM, 75) == [encoded([row]) for row in range(75)]
    assert len(fetched) == 76
