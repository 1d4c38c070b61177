"""What ids prepared statements have, on all nodes and at all times.

If this fails, drivers give up after a node was restarted: most refuse to go on when they prepare a statement again and
get another id than they have, and Scylla's for Rust when two nodes answer the same PREPARE with different ones.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from tests.harness.connections import Connection
from tests.harness.virtual_ring import Ring

from ourodb.errors import Unprepared
from ourodb.query.session.statement_ids import STEM_BYTES
from ourodb.query.session.statements import PreparedStatements
from ourodb.sim.network import Latency

TEXT = "INSERT INTO ks.t (k, s) VALUES (1, ?)"
SIZE = [b"\0\0\0\4\0\0\0\1"]


def ring_with_type(nodes: int) -> Ring:
    ring = Ring(nodes)
    ring.set_up(
        "CREATE TYPE ks.size (w int)", "CREATE TABLE ks.t (k int PRIMARY KEY, s frozen<size>)", factor=nodes
    )
    return ring


def two_ids(ring: Ring) -> tuple[Any, Any]:
    """A statement as it was prepared before its type gained a field, and after."""
    before = Connection(ring).prepare(TEXT)
    ring.done(0, "ALTER TYPE ks.size ADD h int")
    after = Connection(ring).prepare(TEXT)
    assert before.statement_id != after.statement_id
    return before, after


def forget(ring: Ring) -> None:
    """As a restart does."""
    processor = ring.node(0).processor
    processor.prepared = processor.preparer._prepared = PreparedStatements()


def test_who_has_two_ids_is_asked_for_one_after_the_other() -> None:
    """PREPARE doesn't say which is meant."""
    ring = ring_with_type(1)
    old, new = two_ids(ring)
    for first, second in ((old, new), (new, old)):
        forget(ring)
        connection = Connection(ring)
        executions = [connection.start_execute(each, SIZE) for each in (first, first, second)]
        ring.run_for(0.1)
        assert [each.is_kept for each in executions] == [True, True, False]
        for told in executions[:2]:
            assert isinstance(told.value, Unprepared)
            assert connection.prepare(TEXT).statement_id == first.statement_id
        ring.run_for(0.1)
        assert isinstance(executions[2].value, Unprepared)
        assert connection.prepare(TEXT).statement_id == second.statement_id
        for each in (first, second):
            assert not isinstance(connection.execute(each, SIZE), Exception)


def test_who_never_prepares_keeps_nobody_waiting_for_long() -> None:
    ring = ring_with_type(1)
    old, new = two_ids(ring)
    forget(ring)
    connection = Connection(ring)
    assert isinstance(connection.execute(old, SIZE), Unprepared)
    assert isinstance(connection.execute(new, SIZE), Unprepared)
    assert connection.prepare(TEXT).statement_id == new.statement_id


def test_who_wasn_t_asked_gets_the_id_that_all_nodes_give() -> None:
    ring = ring_with_type(2)
    old, new = two_ids(ring)
    forget(ring)
    asked, other = Connection(ring, 0), Connection(ring, 1)
    assert isinstance(asked.execute(old, SIZE), Unprepared)
    assert asked.prepare(TEXT).statement_id == old.statement_id
    ring.run_for(2)
    assert {each.prepare(TEXT).statement_id for each in (asked, other)} == {new.statement_id}


def test_a_node_gives_the_same_id_right_after_its_start() -> None:
    ring = ring_with_type(3)
    ring.run_for(5)
    prepared = Connection(ring).prepare(TEXT)
    assert len(prepared.statement_id) > STEM_BYTES
    for index in (1, 2):
        again = restarted(ring, index)
        assert again.prepare(TEXT).statement_id == prepared.statement_id


def test_a_node_that_missed_a_change_makes_sure_before_it_refuses_an_id() -> None:
    ring = ring_with_type(3)
    ring.run_for(5)
    new: list[Any] = []
    again = restarted(ring, 2, lambda: new.append(two_ids(ring)[1]))
    assert isinstance(again.execute(new[0], SIZE), Unprepared)
    assert again.prepare(TEXT).statement_id == new[0].statement_id


def restarted(ring: Ring, index: int, meanwhile: Callable[[], object] = lambda: None) -> Connection:
    """A connection with a node that was started a moment ago, and has heard nothing of the others."""
    ring.kill(index)
    meanwhile()
    for other in range(len(ring.machines)):
        for path in ((index, other), (other, index)):
            ring.world.network.set_latency(*path, Latency(50_000, 0))
    ring.machines[index].start()
    assert ring.world.run_until(lambda: ring.machines[index].is_ready, 30)
    return Connection(ring, index)
