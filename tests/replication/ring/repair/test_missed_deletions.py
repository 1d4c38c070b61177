"""Rows that were changed while a replica was away, read after gc grace.

If this fails, a row that was deleted long ago can't be read at QUORUM, by nobody and for ever.
"""

from __future__ import annotations

import pytest
from tests.harness.virtual_ring import Ring

from ourodb.cql.wire.codes import Consistency

GC_GRACE_S = 5
CHANGES = (
    "DELETE FROM {} WHERE a = 1",
    "DELETE FROM {} WHERE a = 1 AND c = 1",
    "DELETE FROM {} WHERE a = 1 AND c > 0 AND c < 9",
    "DELETE b, s, m FROM {} WHERE a = 1 AND c = 1",
    "DELETE s FROM {} WHERE a = 1",
    "DELETE m[1] FROM {} WHERE a = 1 AND c = 1",
    "UPDATE {} SET b = null, m = {{}} WHERE a = 1 AND c = 1",
    "UPDATE {} USING TTL 1 SET b = 2, s = 2, m = {{2: 2}} WHERE a = 1 AND c = 1",
    "INSERT INTO {} (a, c, b) VALUES (1, 1, 5) USING TTL 1",
)


@pytest.fixture(scope="module", params=[0, GC_GRACE_S])
def ring(request: pytest.FixtureRequest) -> Ring:
    """One machine was away when the rows of the tables ``t...`` were changed, and nobody kept a hint for it."""
    made = Ring(3)
    made.set_up()
    for number, change in enumerate(CHANGES):
        for table in f"ks.t{number}", f"ks.all{number}":
            made.done(
                0,
                f"CREATE TABLE {table} (a int, c int, b int, s int static, m map<int, int>, PRIMARY KEY (a, c))"
                f" WITH gc_grace_seconds = {request.param}",
            )
            made.done(
                0, f"INSERT INTO {table} (a, c, b, s, m) VALUES (1, 1, 1, 1, {{1: 1}})", Consistency.ALL
            )
        made.done(0, change.format(f"ks.all{number}"), Consistency.ALL)
    away = made.id(2)
    made.kill(2)
    for number, change in enumerate(CHANGES):
        made.done(0, change.format(f"ks.t{number}"))
    for index in 0, 1:
        made.node(index).hints.forget(away)
    made.world.run_for(GC_GRACE_S + 2)
    made.start(2)
    return made


@pytest.mark.parametrize("where", ["", " WHERE a = 1", " WHERE a = 1 AND c = 1"])
@pytest.mark.parametrize("number", range(len(CHANGES)))
def test_a_read_finds_what_the_others_say(ring: Ring, number: int, where: str) -> None:
    for index in 2, 1, 0:
        found = ring.done(index, f"SELECT b, s, m FROM ks.t{number}{where}", Consistency.ALL).rows
        assert found == ring.done(index, f"SELECT b, s, m FROM ks.all{number}{where}", Consistency.ALL).rows
