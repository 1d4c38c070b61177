"""Ranges of keyspaces with leaders on real nodes: leaders are moved under a stock driver, and come back by themselves.

If these failed, moving a leader would cost requests, and after some restarts one node would lead everything.
"""

from __future__ import annotations

import threading
from typing import Any

import pytest
from cassandra import ConsistencyLevel
from cassandra.cluster import Session
from tests.harness.ring import SIMPLE_3, Ring, connect, eventually

from ourodb.client.admin import call

pytestmark = pytest.mark.slow


def ranges(ring: Ring, number: int = 0) -> list[dict[str, Any]]:
    node = ring.nodes[number]
    found: list[dict[str, Any]] = call(f"{node.host}:{node.admin_port}", "/ranges", {"keyspace": "led"})[
        "ranges"
    ]
    return found


def is_even(ring: Ring) -> bool:
    return all(one["leader"] == one["should_lead"] for one in ranges(ring))


def create_keyspace(session: Session) -> None:
    """The keyspace of ``ranges``, without what a test that failed has left."""
    session.execute("DROP KEYSPACE IF EXISTS led")
    session.execute(f"CREATE KEYSPACE led WITH replication = {{{SIMPLE_3}}} AND consistency = 'global'")


class Customer(threading.Thread):
    """Counts up in one row, and looks after each step."""

    def __init__(self, session: Session, key: int) -> None:
        super().__init__()
        self.steps = 0
        self.is_over = False
        self.problem: object = None
        self._session = session
        self._key = key

    def run(self) -> None:
        write, read = (
            self._session.prepare(f"{text} WHERE k = ?{end}")
            for text, end in (("UPDATE led.t SET v = ?", " IF v = ?"), ("SELECT v FROM led.t", ""))
        )
        read.consistency_level = ConsistencyLevel.QUORUM
        try:
            while not self.is_over and self.problem is None:
                if not self._session.execute(write, (self.steps + 1, self._key, self.steps)).was_applied:
                    self.problem = f"{self.steps} was lost"
                self.steps += 1
                found = self._session.execute(read, (self._key,)).one().v
                if found != self.steps:
                    self.problem = f"read {found} after {self.steps}"
        except Exception as error:
            self.problem = error


def test_leaders_move_and_nothing_fails(frail_ring: Ring) -> None:
    session = connect(frail_ring.nodes)
    create_keyspace(session)
    session.execute("CREATE TABLE led.t (k int PRIMARY KEY, v int)")
    customers = [Customer(session, key) for key in range(6)]
    for key, customer in enumerate(customers):
        session.execute(f"INSERT INTO led.t (k, v) VALUES ({key}, 0)")
        customer.start()
    try:
        for one in ranges(frail_ring):
            for number, copy in enumerate(reversed(one["copies"])):
                node = frail_ring.nodes[number]
                asked = {"range": one["id"], "node": copy["node"]}
                answer = call(f"{node.host}:{node.admin_port}", "/lead", asked)
                assert answer == {**asked, "leads": True}
                customers[0].join(0.1)
    finally:
        for customer in customers:
            customer.is_over = True
        for customer in customers:
            customer.join()
    assert [customer.problem for customer in customers] == [None] * len(customers)
    assert all(customer.steps for customer in customers)

    # Whoever was away leads what it led.
    frail_ring.nodes[2].kill()
    frail_ring.wait_until_down(frail_ring.nodes[2])
    eventually(lambda: all(one["leader"] for one in ranges(frail_ring)), "the others lead")
    assert not is_even(frail_ring)
    frail_ring.heal()
    eventually(lambda: is_even(frail_ring), "each leads its own again")
    assert sum(one["keys"] for one in ranges(frail_ring, 2)) == len(customers)
    session.execute("DROP KEYSPACE led")
    session.cluster.shutdown()
