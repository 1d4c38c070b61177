"""Reads of several partitions at SERIAL.

If this fails, a program that has SERIAL as the level of its session can't read a table, or misses what a conditional
statement has written.
"""

from __future__ import annotations

import pytest
from tests.harness.virtual_ring import LOSE, PASS, Ring, as_int

from ourodb.cluster.peer.messages import Verb
from ourodb.cql.wire.codes import Consistency
from ourodb.errors import Unavailable

SERIALS = (Consistency.SERIAL, Consistency.LOCAL_SERIAL)
TABLE = "CREATE TABLE ks.t (k int PRIMARY KEY, v int, w int)"
READS = (
    "SELECT k FROM ks.t",
    "SELECT k FROM ks.t WHERE k IN (0, 1, 2, 3, 4, 5, 6)",
    "SELECT k FROM ks.t WHERE w = 1 ALLOW FILTERING",
    "SELECT k FROM ks.t WHERE v = 1",
    "SELECT k FROM ks.by_v WHERE v = 1",
)


def keys(ring: Ring, index: int, text: str, level: int) -> list[int | None]:
    return sorted(as_int(key) for (key,) in ring.done(index, text, level).rows)


@pytest.mark.parametrize("factor", [1, 3])
def test_they_see_what_a_quorum_has_and_need_one(factor: int) -> None:
    ring = Ring()
    ring.set_up(
        TABLE,
        "CREATE INDEX ON ks.t (v)",
        "CREATE MATERIALIZED VIEW ks.by_v AS SELECT * FROM ks.t WHERE k IS NOT NULL AND v IS NOT NULL"
        " PRIMARY KEY (v, k)",
        factor=factor,
    )
    if factor > 1:
        ring.fate = lambda message: LOSE if message.receiver == 2 and not message.is_reply else PASS
    for key in range(6):
        ring.done(0, f"INSERT INTO ks.t (k, v, w) VALUES ({key}, 1, 1) IF NOT EXISTS")
    for text in READS:
        for level in SERIALS:
            assert keys(ring, 2, text, level) == [*range(6)], text
    ring.see(2, up=[2])
    for text in READS:
        assert isinstance(ring.run(2, text, Consistency.SERIAL).error, Unavailable), text


def test_what_is_in_doubt_is_settled_in_each_partition_that_is_named() -> None:
    ring = Ring()
    ring.set_up(TABLE)
    ring.fate = lambda message: LOSE if message.verb == Verb.PAXOS_COMMIT else PASS
    for key in range(3):
        ring.done(0, f"INSERT INTO ks.t (k) VALUES ({key}) IF NOT EXISTS", Consistency.ONE)
    assert [ring.here(index, "t", key) for index in (1, 2) for key in range(3)] == [None] * 6
    ring.fate = lambda message: LOSE if 0 in (message.sender, message.receiver) else PASS
    assert keys(ring, 1, READS[1], Consistency.SERIAL) == [0, 1, 2]
