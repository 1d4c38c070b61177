"""Money moves between accounts on real nodes, in transactions through a stock driver, while one node is killed.

If this fails, a payment is half done when a machine fails, or a report about all accounts doesn't add up.
"""

from __future__ import annotations

import random
import threading
import time

import pytest
from cassandra import ConsistencyLevel as Level
from cassandra import DriverException, InvalidRequest
from cassandra.cluster import NoHostAvailable, Session
from cassandra.concurrent import execute_concurrent_with_args
from cassandra.connection import ConnectionException
from cassandra.protocol import IsBootstrappingErrorMessage
from cassandra.query import SimpleStatement
from tests.harness.keyspaces import LEADERS, keyspace_cql
from tests.harness.ring import Ring, connect, eventually

pytestmark = pytest.mark.slow

ACCOUNTS = 120
RANGES = 6
BALANCE = 1_000
PAYERS = 4
PAYMENTS = 50
LOOKS = 8
"""Both before the kill and after it."""

LOST = (DriverException, NoHostAvailable, ConnectionException, IsBootstrappingErrorMessage)

TRANSFER = """BEGIN TRANSACTION
    LET payer = (SELECT balance FROM bank.accounts WHERE id = ?);
    SELECT payer.balance;
    IF payer.balance >= ? THEN
        UPDATE bank.accounts SET balance -= ? WHERE id = ?;
        UPDATE bank.accounts SET balance += ? WHERE id = ?;
        INSERT INTO bank.payments (id, amount) VALUES (?, ?);
    END IF
COMMIT TRANSACTION"""
TOTALS = (
    "SELECT sum(balance) AS total FROM bank.accounts",
    "SELECT sum(balance) AS total FROM bank.accounts AS OF '-1s'",
)


def pay(
    session: Session, number: int, over: threading.Event, paid: dict[int, int], unclear: set[int]
) -> None:
    chance = random.Random(number)
    transfer = session.prepare(TRANSFER)
    count = 0
    while not over.is_set():
        payer, payee = chance.sample(range(ACCOUNTS), 2)
        amount, count = chance.randrange(1, 50), count + 1
        payment = number * 1_000_000 + count
        values = (payer, amount, amount, payer, amount, payee, payment, amount)
        try:
            before = session.execute(transfer, values).one()
        except LOST:
            unclear.add(payment)
        else:
            if before[0] >= amount:
                paid[payment] = amount


def look(session: Session, over: threading.Event, wrong: list[str], looks: list[int]) -> None:
    while not over.is_set():
        for text in TOTALS:
            for level in (Level.QUORUM, Level.ONE):
                try:
                    total = session.execute(SimpleStatement(text, consistency_level=level)).one().total
                except InvalidRequest as error:
                    wrong.append(str(error))
                except LOST:
                    continue
                else:
                    looks.append(total)
                    if total != ACCOUNTS * BALANCE:
                        wrong.append(f"{total} at {level}: {text}")


@pytest.mark.smoke
def test_the_total_is_right_in_every_reading(frail_ring: Ring) -> None:
    session = connect(frail_ring.nodes)
    bounds = [ACCOUNTS * part // RANGES for part in range(1, RANGES)]
    session.execute("DROP KEYSPACE IF EXISTS bank")
    session.execute(
        keyspace_cql("bank", 3, LEADERS, f"sharding = {{'by': 'key', 'key': 'int', 'at': {bounds}}}")
    )
    session.execute("CREATE TABLE bank.accounts (id int PRIMARY KEY, balance int)")
    session.execute("CREATE TABLE bank.payments (id int PRIMARY KEY, amount int)")
    insert = session.prepare("INSERT INTO bank.accounts (id, balance) VALUES (?, ?)")
    execute_concurrent_with_args(session, insert, [(account, BALANCE) for account in range(ACCOUNTS)])
    time.sleep(1.5)
    over = threading.Event()
    paid: dict[int, int] = {}
    unclear: set[int] = set()
    wrong: list[str] = []
    looks: list[int] = []
    threads = [threading.Thread(target=look, args=(session, over, wrong, looks))]
    threads += [
        threading.Thread(target=pay, args=(session, number, over, paid, unclear)) for number in range(PAYERS)
    ]

    def let_work() -> None:
        payments, readings = len(paid) + PAYMENTS, len(looks) + LOOKS
        eventually(lambda: wrong or (len(paid) >= payments and len(looks) >= readings), "clients are served")

    for thread in threads:
        thread.start()
    try:
        let_work()
        frail_ring.nodes[0].kill()
        let_work()
    finally:
        over.set()
        for thread in threads:
            thread.join()
    assert wrong == []
    # Each payment that was acknowledged is on record, and no other but those of which nobody could say.
    everything = SimpleStatement("SELECT id, amount FROM bank.payments", consistency_level=Level.QUORUM)
    found = {row.id: row.amount for row in session.execute(everything)}
    assert {payment: found.get(payment) for payment in paid} == paid
    assert found.keys() - paid.keys() <= unclear
    session.execute("DROP KEYSPACE bank")
    session.cluster.shutdown()
