"""What an index has is compared with the rows, both ways. If this fails, drift stays, or what is right is deleted."""

from __future__ import annotations

import pytest
from tests.harness.virtual_ring import Ring

from ourodb.storage.engine.families import DATA
from ourodb.storage.indexes.verifier import Drift

TABLE = """
CREATE TABLE k.t (
    a int, b int, c int, s int static, v int, w text, tags set<text>, numbers map<text, int>,
    PRIMARY KEY ((a, b), c))"""
COLUMNS = ("a", "c", "s", "v", "w", "tags", "entries(numbers)")


@pytest.fixture
def ring() -> Ring:
    made = Ring(1)
    made.done(0, "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}")
    made.done(0, TABLE)
    for column in COLUMNS:
        made.done(0, f"CREATE INDEX ON k.t ({column})")
    made.done(
        0,
        "CREATE MATERIALIZED VIEW k.by_v AS SELECT a, b, c, v, w FROM k.t WHERE v IS NOT NULL AND a IS NOT NULL"
        " AND b IS NOT NULL AND c IS NOT NULL PRIMARY KEY (v, a, b, c)",
    )
    for number in range(30):
        made.done(
            0,
            "INSERT INTO k.t (a, b, c, s, v, w, tags, numbers)"
            f" VALUES ({number % 3}, 1, {number}, {number}, {number}, 'x', {{'p', 'q'}}, {{'n': {number}}})",
        )
    made.done(0, "DELETE FROM k.t WHERE a = 1 AND b = 1 AND c = 1")
    made.done(0, "DELETE v FROM k.t WHERE a = 2 AND b = 1 AND c = 2")
    return made


def verify(ring: Ring) -> Drift:
    node = ring.node(0)
    answers: list[list[Drift]] = []
    node.processor.index_builds.verify([node.view.schema.table("k", "t")], answers.append)
    ring.world.run_for(10)
    ((drift,),) = answers
    return drift


def entries(ring: Ring) -> set[bytes]:
    node = ring.node(0)
    return {
        key
        for index in node.view.schema.table("k", "t").indexed_by
        for key, _ in node.rows.store.scan(DATA, index.to_bytes(4, "big"), (index + 1).to_bytes(4, "big"))
    }


def test_what_is_right_stays(ring: Ring) -> None:
    before = entries(ring)
    drift = verify(ring)
    assert (drift.missing, drift.stale) == (0, 0)
    assert drift.entries == len(before) > 200
    assert entries(ring) == before


def test_what_differs_is_mended(ring: Ring) -> None:
    before = entries(ring)
    lost = sorted(before)[::3]
    store = ring.node(0).rows.store
    store.apply([(DATA, key, None) for key in lost])
    store.apply(
        [(DATA, key[:4] + key[4:].replace(b"q", b"z"), b"") for key in sorted(before) if b"q" in key[4:]]
    )
    assert entries(ring) != before
    drift = verify(ring)
    assert drift.missing == len(lost)
    assert drift.stale > 0
    assert entries(ring) == before
    assert (verify(ring).missing, verify(ring).stale) == (0, 0)
