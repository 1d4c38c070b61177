"""A keyspace with leaders on real nodes, one of which is killed while clients write and read.

If this fails, payments are lost or done twice when a machine fails, or never go on.
"""

from __future__ import annotations

import math
import threading
import time

import pytest
from cassandra import ConsistencyLevel, DriverException
from cassandra.cluster import NoHostAvailable, Session
from cassandra.connection import ConnectionException
from cassandra.protocol import IsBootstrappingErrorMessage
from cassandra.query import SimpleStatement
from tests.harness.ring import SIMPLE_3, Ring, connect, eventually

pytestmark = pytest.mark.slow

CLIENTS = 6
PAYMENTS = 20
"""Of each client, before the kill and after it."""

LOST = (DriverException, NoHostAvailable, ConnectionException)


class Payer(threading.Thread):
    """Counts up an account of its own on condition, as somebody does who may never pay twice.

    Attributes:
        paid: payments that were acknowledged.
        unclear: others, of which nobody has said whether they were made; they may still be, later.
        problems: what can't be.
    """

    def __init__(self, session: Session, account: int, until: float, pause_s: float = 0) -> None:
        super().__init__()
        self.paid = self.unclear = 0
        self.problems: list[str] = []
        self._session = session
        self._account = account
        self._until = until
        self._pause_s = pause_s
        self._pay = session.prepare("UPDATE bank.accounts SET balance = ? WHERE id = ? IF balance = ?")
        self._look = session.prepare("SELECT balance FROM bank.accounts WHERE id = ?")
        self._look.consistency_level = ConsistencyLevel.QUORUM

    def stop(self) -> None:
        """Pay nothing more."""
        self._until = 0.0

    def run(self) -> None:
        seen = 0
        while time.monotonic() < self._until:
            time.sleep(self._pause_s)
            try:
                balance = self._session.execute(self._look, (self._account,)).one().balance
            except (*LOST, IsBootstrappingErrorMessage):
                continue
            if not max(seen, self.paid) <= balance <= self.paid + self.unclear:
                self.problems.append(
                    f"{balance} after {seen}, with {self.paid} payments and {self.unclear} unclear"
                )
            seen = balance
            try:
                applied = (
                    self._session.execute(self._pay, (balance + 1, self._account, balance)).one().applied
                )
            except IsBootstrappingErrorMessage:
                # A node that is about to stop has done nothing.
                continue
            except LOST:
                self.unclear += 1
                continue
            if applied:
                self.paid += 1
            elif not self.unclear:
                self.problems.append(f"account {self._account} was changed by somebody else")


def let_pay(payers: list[Payer]) -> None:
    goals = {payer: payer.paid + PAYMENTS for payer in payers}
    eventually(lambda: all(payer.paid >= goal for payer, goal in goals.items()), "every client pays")


def test_payments_go_on_when_a_leader_is_killed(frail_ring: Ring) -> None:
    session = connect(frail_ring.nodes)
    # Each account is in a range of its own.
    sharding = f"{{'by': 'key', 'key': 'int', 'at': {list(range(1, CLIENTS))}}}"
    session.execute("DROP KEYSPACE IF EXISTS bank")
    session.execute(
        f"CREATE KEYSPACE bank WITH replication = {{{SIMPLE_3}}} AND consistency = 'global' AND sharding = {sharding}"
    )
    session.execute("CREATE TABLE bank.accounts (id int PRIMARY KEY, balance int)")
    for account in range(CLIENTS):
        session.execute("INSERT INTO bank.accounts (id, balance) VALUES (%s, 0)", (account,))
    payers = [Payer(session, account, math.inf, pause_s=0.005) for account in range(CLIENTS)]
    for payer in payers:
        payer.start()
    try:
        let_pay(payers)
        frail_ring.nodes[0].kill()
        let_pay(payers)
    finally:
        for payer in payers:
            payer.stop()
            payer.join()
    assert [problem for payer in payers for problem in payer.problems] == []
    everything = SimpleStatement(
        "SELECT sum(balance) AS total FROM bank.accounts", consistency_level=ConsistencyLevel.QUORUM
    )
    total = session.execute(everything).one().total
    paid = sum(payer.paid for payer in payers)
    assert paid <= total <= paid + sum(payer.unclear for payer in payers)
    session.execute("DROP KEYSPACE bank")
    session.cluster.shutdown()
