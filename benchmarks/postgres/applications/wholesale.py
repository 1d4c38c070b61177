"""The TPC-C of ``ouro bench``, dealt out to the clients so that both sides end with the same rows."""

from __future__ import annotations

from collections.abc import Iterator
from random import Random

from benchmarks.postgres.applications.load import CLIENTS, Load, Schema, checksum, script
from benchmarks.postgres.applications.session import Session
from ourodb.cli.bench.postgres.tpcc import DECK, DISTRICTS, Tpcc


class Wholesale:
    def __init__(self, scale: float, warehouses: int = 4) -> None:
        self._warehouses = warehouses
        self._tpcc = Tpcc(scale, warehouses)

    def loads(self) -> Iterator[Load]:
        whole = ("warehouses", "districts", "receipts", "stocks", "sales", "backlog", "sale_lines")
        # A customer's remarks depend on the order of the payments.
        accounts = checksum("customers", "warehouse, district, customer, balance, paid, payments, deliveries")
        yield Load(
            "tpcc",
            "one transaction of TPC-C",
            Schema("wholesale", script(self._tpcc.setup())),
            self._transaction,
            alone=100,
            together=400,
            target=3,
            outcome=(*map(checksum, whole), accounts),
            prepares=True,
            interleaves=True,
        )

    def _transaction(self, session: Session, serial: int, dice: Random) -> None:
        # No two clients sell in the same district, so sales get the same numbers on both sides.
        place = dice.randrange(serial % CLIENTS, self._warehouses * DISTRICTS, CLIENTS)
        kind = DECK[serial % len(DECK)]
        session.ask("BEGIN")
        self._tpcc.transactions[kind](
            session, (1 + place % self._warehouses, 1 + place // self._warehouses), dice
        )
        is_cancelled = kind == "new-order" and dice.randrange(100) == 0
        session.ask("ROLLBACK" if is_cancelled else "COMMIT")
