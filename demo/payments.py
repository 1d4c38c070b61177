"""Customers of a shop pay each other in transactions while the leader of their accounts is killed, and a shard grows
until it splits by itself, whose new half gets another leader: the total is right in every reading, and not a cent is
lost.

Their keyspace has leaders: three nodes lead the accounts of customers A to I, I to T, and T to Z. A payment takes money
from an account on one shard, gives it to one on another and notes the payment on a third, all or nothing. Where its
outcome is unknown, because the node died that decided on it, the customer sends it again: what has been noted isn't
done twice.
"""

from __future__ import annotations

import itertools
import random
import threading
import time
from collections import Counter
from collections.abc import Callable, Mapping
from typing import Any

from cassandra.cluster import Session
from cassandra.concurrent import execute_concurrent_with_args
from cassandra.query import PreparedStatement
from console import console, heading, second_line, wait_until
from ring import RANGE_MB, DemoRing

from ourodb.cli.ranges import ON_THEIR_WAY, rendered

CUSTOMERS = (
    *("Amy", "Ben", "Carl", "Dora", "Emil", "Finn", "Gina", "Hugo", "Ida", "Jack", "Kira", "Leo"),
    *("Mia", "Nils", "Olga", "Paul", "Rosa", "Sam", "Tina", "Ute", "Vera", "Will", "Yara", "Zoe"),
)
CENTS_EACH = 100_000
"""So much that nobody runs out of it: every payment is made."""
THREADS = 3
HEALTHY_S = 2
DEAD_S = 2
AFTER_S = 1
LETTERS = 550
LETTER = "Dear shop, " + 1_000 * "…"
AGO_S = 10

CREATE = (
    "CREATE KEYSPACE shop WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}"
    " AND consistency = 'global' AND sharding = {'by': 'key', 'key': 'text', 'at': ['I', 'T']}"
)


PAYMENT = """\
BEGIN TRANSACTION
  LET payer = (SELECT cents FROM shop.accounts WHERE name = ?);
  LET payee = (SELECT cents FROM shop.accounts WHERE name = ?);
  LET made = (SELECT cents FROM shop.payments WHERE id = ?);
  IF made IS NULL AND payer.cents >= ? AND payee.cents IS NOT NULL THEN
    UPDATE shop.accounts SET cents -= ? WHERE name = ?;
    UPDATE shop.accounts SET cents += ? WHERE name = ?;
    INSERT INTO shop.payments (id, payer, payee, cents) VALUES (?, ?, ?, ?);
  END IF
COMMIT TRANSACTION"""
TOTAL = "SELECT sum(cents) FROM shop.accounts"
BEFORE = CENTS_EACH * len(CUSTOMERS)


class Bank:
    """Threads that pay from one account to another, and one that adds all accounts up.

    Attributes:
        counts: payments, requests whose outcome nobody told, readings of the total.
        wrong: totals that weren't what the accounts began with.
    """

    def __init__(self, session: Session) -> None:
        self.counts: Counter[str] = Counter()
        self.wrong: list[int] = []
        self._session = session
        self._payment = session.prepare(PAYMENT)
        self._stopped = threading.Event()
        self._threads = [
            threading.Thread(target=self._pay, args=(number,), daemon=True) for number in range(THREADS)
        ]
        self._threads.append(threading.Thread(target=self._add_up, daemon=True))

    def start(self) -> None:
        for thread in self._threads:
            thread.start()

    def stop(self) -> None:
        """Every payment that was begun is brought to its end."""
        self._stopped.set()
        for thread in self._threads:
            thread.join()

    def _pay(self, thread: int) -> None:
        chance = random.Random(thread)
        for number in itertools.count():
            if self._stopped.is_set():
                return
            payer, payee = chance.sample(CUSTOMERS, 2)
            cents = chance.randint(1, 500)
            payment = f"{payer} {thread}-{number}"
            self._until_told(
                "payments",
                self._payment,
                (payer, payee, payment, cents, cents, payer, cents, payee, payment, payer, payee, cents),
            )

    def _add_up(self) -> None:
        query = self._session.prepare(TOTAL)
        while not self._stopped.is_set():
            total = self._until_told("readings", query, ())[0]
            if total != BEFORE:
                self.wrong.append(total)

    def _until_told(self, what: str, statement: PreparedStatement, values: tuple[Any, ...]) -> Any:
        """Run a statement until its outcome is known, and count it."""
        while True:
            try:
                row = self._session.execute(statement, values).one()
            except Exception:  # a driver has many; each leaves open what has happened
                self.counts["unknown"] += 1
                time.sleep(0.05)
            else:
                self.counts[what] += 1
                return row


def act(ring: DemoRing) -> None:
    """The whole act."""
    heading("Payments have leaders")
    cluster = ring.connect()
    try:
        session = cluster.connect()
        session.execute("DROP KEYSPACE IF EXISTS shop")
        session.execute(CREATE)
        session.execute("CREATE TABLE shop.accounts (name text PRIMARY KEY, cents bigint)")
        session.execute(
            "CREATE TABLE shop.payments (id text PRIMARY KEY, payer text, payee text, cents bigint)"
        )
        session.execute("CREATE TABLE shop.letters (id text PRIMARY KEY, text text)")
        for name in CUSTOMERS:
            session.execute("INSERT INTO shop.accounts (name, cents) VALUES (%s, %s)", (name, CENTS_EACH))
        console.print(f"{CREATE}\n\n{PAYMENT}\n", style="cyan", markup=False)
        bank = Bank(session)
        bank.start()
        try:
            _watch(ring, bank, lambda: _write_letters(session))
        finally:
            bank.stop()
        _check(session, bank)
    finally:
        cluster.shutdown()


def _write_letters(session: Session) -> None:
    """What makes one shard grow."""
    names = [name for name in CUSTOMERS if "I" <= name < "T"]
    statement = session.prepare("INSERT INTO shop.letters (id, text) VALUES (?, ?)")
    values = [(f"{names[number % len(names)]} {number}", LETTER) for number in range(LETTERS)]
    execute_concurrent_with_args(session, statement, values, concurrency=50)


def _watch(ring: DemoRing, bank: Bank, write_letters: Callable[[], None]) -> None:
    """Kill a leader, start it again, have a range grow, and print what each second brought."""
    wait_until("every range is led", lambda: all(one["leader"] for one in _report(ring, 1)["ranges"]))
    _show(ring, 1)
    report = _report(ring, 1)
    address, _ = report["nodes"][str(report["ranges"][-1]["leader"])]["cql"].rsplit(":", 1)
    victim = ring.addresses.index(address) + 1
    witness = next(number for number in ring.numbers if number != victim)
    console.print("\n[dim]second  payments  totals read  outcome unknown[/]")
    second = 0

    def go_on(what: str = "") -> None:
        nonlocal second
        second += 1
        before = Counter(bank.counts)
        time.sleep(1)
        paid, read, unknown = (
            bank.counts[name] - before[name] for name in ("payments", "readings", "unknown")
        )
        second_line(f"{second:>6}  {paid:>8,}  {read:>11,}  {unknown:>15,}", what)

    def state() -> str:
        """Leaders, and how far the copies are that have been away."""
        return str(
            [
                (
                    one["leader"],
                    [copy["applied"] for copy in one["copies"] if (copy["behind"] or 0) > ON_THEIR_WAY],
                )
                for one in _report(ring, witness)["ranges"]
            ]
        )

    for _ in range(HEALTHY_S):
        go_on()
    ring.kill(victim)
    go_on(f"[red]{ring.named(victim)}, which leads a range, got SIGKILL[/]")
    for _ in range(DEAD_S):
        go_on()
    _show(ring, witness)
    console.print()
    ring.start(victim)
    go_on(f"[green]{ring.named(victim)} is started again[/]")
    wait_until("it leads its range again", lambda: _is_even(_report(ring, witness)), state)
    go_on("it has caught up, and leads its range again")
    before = len(_report(ring, witness)["ranges"])
    write_letters()
    go_on(f"customers I to T write {LETTERS:,} letters")
    wait_until("their shard is split", lambda: len(_report(ring, witness)["ranges"]) > before, state)
    wait_until("the new one has its leader", lambda: _is_even(_report(ring, witness)), state)
    go_on(f"their shard has grown past {RANGE_MB} MiB, and has split by itself")
    for _ in range(AFTER_S):
        go_on()
    _show(ring, witness)


def _check(session: Session, bank: Bank) -> None:
    """All money is there, now and in every reading; every payment is noted once, with what it changed."""
    then = f"{TOTAL} AS OF '-{AGO_S}s'"
    totals = [session.execute(query).one()[0] for query in (TOTAL, then)]
    noted = session.execute("SELECT count(*) FROM shop.payments").one()[0]
    wrong = [total for total in (*totals, *bank.wrong) if total != BEFORE]
    if wrong or noted != bank.counts["payments"]:
        raise RuntimeError(
            f"the accounts held {BEFORE / 100:,.2f}, and {len(wrong)} readings gave something else; of"
            f" {bank.counts['payments']:,} payments {noted:,} are noted"
        )
    console.print(
        f"\n{noted:,} payments were made. The {len(CUSTOMERS)} accounts held {BEFORE / 100:,.2f} together in each of"
        f" {bank.counts['readings']:,} readings meanwhile, and do now. So they did {AGO_S} seconds ago:\n"
    )
    console.print(f"   {then}", style="cyan", markup=False)


def _show(ring: DemoRing, number: int) -> None:
    """The ranges, as `ouro ranges` shows them on one node."""
    console.print("[cyan]ouro ranges shop[/]\n")
    console.print(rendered(_report(ring, number), console.width))


def _report(ring: DemoRing, number: int) -> Mapping[str, Any]:
    return ring.ask(number, "/ranges", {"keyspace": "shop"})


def _is_even(report: Mapping[str, Any]) -> bool:
    return all(one["leader"] == one["should_lead"] for one in report["ranges"])
