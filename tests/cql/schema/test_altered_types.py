"""User types in keys gain fields while a ring of three goes on, on virtual time.

If this fails, rows and elements from before an ALTER TYPE are lost on nodes that were down then, or replicas that hold
the same take each other's for something else.
"""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from tests.harness.virtual_ring import LOSE, PASS, Ring

from ourodb.cluster.peer.messages import Verb
from ourodb.cql.schema.changes import AddField
from ourodb.cql.types import INT, TEXT, SetType, TupleType, UserType
from ourodb.cql.wire.codes import Consistency
from ourodb.node.migrations.old_keys import LOOK_EVERY_MS
from ourodb.storage.records.mutation import MutationBuilder

PART = UserType("ks", "part", ("name", "colour"), (TEXT, TEXT), frozen=True)


@pytest.fixture(params=["ASC", "DESC"])
def ring(request: pytest.FixtureRequest) -> Iterator[Ring]:
    """Three nodes, all of them replicas, with a type in keys of all kinds; afterwards nothing is left waiting."""
    ring = Ring()
    ring.set_up(
        "CREATE TYPE ks.part (name text)",
        "CREATE TABLE ks.t (k int, c frozen<part>, v int, s set<frozen<part>>, PRIMARY KEY (k, c))"
        f" WITH CLUSTERING ORDER BY (c {request.param})",
        "INSERT INTO ks.t (k, c, v, s) VALUES (1, {name: 'a'}, 1, {{name: 'x'}})",
    )
    ring.run_for(3)
    yield ring
    ring.rest()


def rows(ring: Ring, index: int, consistency: int, where: str = "") -> list[tuple[object, ...]]:
    reply = ring.done(index, f"SELECT c, v, s FROM ks.t WHERE k = 1 {where}", consistency)
    elements = SetType(PART)
    found = [
        (
            tuple((PART.decode(c or b"") or {}).values()),
            None if v is None else INT.decode(v),
            [tuple(part.values()) for part in elements.decode(s or b"") or []],
        )
        for c, v, s in reply.rows
    ]
    return sorted(found, key=repr)


def key_fields(ring: Ring) -> dict[str, int]:
    table = ring.node(0).view.schema.table("ks", "t")
    assert table is not None
    return dict(table.key_fields)


def change(ring: Ring) -> None:
    """What is there already is written again, something new beside it."""
    ring.done(
        0, "UPDATE ks.t SET v = 2, s = s + {{name: 'x', colour: 'red'}} WHERE k = 1 AND c = {name: 'a'}"
    )
    ring.done(
        1, "UPDATE ks.t SET s = s + {{name: 'x'}, {name: 'y'}} WHERE k = 1 AND c = {name: 'a', colour: null}"
    )
    ring.done(1, "INSERT INTO ks.t (k, c, v) VALUES (1, {name: 'a', colour: 'red'}, 3)")


CHANGED = [
    (("a", "red"), 3, []),
    (("a", None), 2, [("x", None), ("x", "red"), ("y", None)]),
]


def check(ring: Ring) -> None:
    """All replicas have the same, and know it."""
    ring.run_for(5)
    for index in range(3):
        assert rows(ring, index, Consistency.ONE) == CHANGED
    ring.seen.clear()
    for index in range(3):
        assert rows(ring, index, Consistency.ALL) == CHANGED
        assert rows(ring, index, Consistency.ALL, "AND c = {name: 'a'}") == CHANGED[1:]
    assert not [message for message in ring.seen if message.verb == Verb.REPAIR], "replicas were repaired"


def test_type_is_altered_while_a_node_is_down(ring: Ring) -> None:
    ring.done(0, "INSERT INTO ks.t (k, c, v) VALUES (2, {name: 'b'}, 1)")
    ring.kill(2)
    ring.done(1, "UPDATE ks.t SET s = s + {{name: 'y'}} WHERE k = 1 AND c = {name: 'a'}")
    ring.done(0, "ALTER TYPE ks.part ADD colour text")
    assert key_fields(ring) == {"part": 1}
    change(ring)
    ring.start(2)
    check(ring)


def test_replica_that_missed_writes_is_given_them(ring: Ring) -> None:
    ring.done(0, "ALTER TYPE ks.part ADD colour text")
    ring.fate = lambda message: LOSE if message.receiver == 2 and message.verb == Verb.WRITE else PASS
    change(ring)
    ring.fate = lambda message: PASS
    assert rows(ring, 0, Consistency.ALL) == CHANGED
    check(ring)


def alter_as_the_first_release(ring: Ring) -> None:
    """Log the entry that 0.1.0 wrote for ``ALTER TYPE ks.part ADD colour text``."""
    outcomes = []
    change = AddField("ks", "part", "colour", "text", keeps_keys=False)
    ring.node(0).metadata.submit(change, outcomes.append)
    ring.run_for(1)
    (outcome,) = outcomes
    assert not isinstance(outcome, Exception)


def test_an_entry_of_the_first_release_has_keys_spelled_anew(ring: Ring) -> None:
    """A node that lags applies such entries after its upgrade."""
    alter_as_the_first_release(ring)
    assert key_fields(ring) == {}
    change(ring)
    check(ring)
    ring.kill(1)
    ring.start(1)
    check(ring)


def test_what_a_node_of_the_first_release_sent_is_found_once_none_is_left(ring: Ring) -> None:
    schema = ring.node(0).view.schema
    before = schema.table("ks", "t")
    assert before is not None
    alter_as_the_first_release(ring)
    change(ring)
    # It has missed the change, and gives a replica what it takes for a repair.
    rows_of_before = ring.node(1).rows.of(before)
    keys = rows_of_before.keys
    builder = MutationBuilder(keys, ring.position("t", 1), 1, 1)
    builder.row([TupleType([TEXT]).encode(["a"])]).cell(before.columns["v"], INT.encode(0))
    mutation = builder.build()
    assert mutation is not None
    assert rows_of_before.apply(mutation, 1) is None
    assert ring.run(1, "SELECT * FROM ks.t", Consistency.ONE).error is not None
    ring.run_for(LOOK_EVERY_MS / 1000 + 5)
    check(ring)
