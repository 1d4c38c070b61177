"""The transactions of TPC-C (clauses 2.4 to 2.8) on small tables, without keying and thinking times."""

from __future__ import annotations

from collections.abc import Iterator
from decimal import Decimal
from random import Random
from typing import Final

from ourodb.cli.bench.postgres.mix import Check, Session, batches, expect, scaled, scattered

DISTRICTS: Final = 10
KINDS: Final = {"N": "new-order", "P": "payment", "S": "order-status", "D": "delivery", "L": "stock-level"}
DECK: Final = tuple(KINDS[letter] for letter in "NPNPNPSNPNPNPNDPNPNPNPLNP")
"""New-order and payment have 44 % each; order-status, delivery and stock-level 4 % each."""
ROLLBACK: Final = "rollback"
"""The kind of the one new order in a hundred that its client cancels."""
IN_DISTRICT: Final = "warehouse = %s AND district = %s"

TABLES: Final = """
CREATE TABLE :schema.warehouses (warehouse int PRIMARY KEY, takings numeric(16,2), tax numeric(4,4),
    name text, street text);
CREATE TABLE :schema.districts (warehouse int, district int, next_sale int, takings numeric(16,2), tax numeric(4,4),
    name text, street text, PRIMARY KEY (warehouse, district));
CREATE TABLE :schema.customers (warehouse int, district int, customer int, surname text, forename text, street text,
    is_risky bool, remarks text, discount numeric(4,4) DEFAULT 0.15, balance numeric(12,2) DEFAULT -10,
    paid numeric(12,2) DEFAULT 10, payments int DEFAULT 1, deliveries int DEFAULT 0,
    PRIMARY KEY (warehouse, district, customer));
CREATE TABLE :schema.receipts (warehouse int, district int, customer int, till_warehouse int, till_district int,
    amount numeric(6,2), issued timestamp DEFAULT '2026-05-02', remarks text DEFAULT 'cash');
CREATE TABLE :schema.items (item int PRIMARY KEY, price numeric(5,2), name text, remarks text);
CREATE TABLE :schema.stocks (warehouse int, item int, units int, shelves text, remarks text, sold int DEFAULT 0,
    sales int DEFAULT 0, remote_sales int DEFAULT 0, PRIMARY KEY (warehouse, item));
CREATE TABLE :schema.sales (warehouse int, district int, sale int, customer int, line_count int, carrier int,
    entered timestamp DEFAULT '2026-05-01', PRIMARY KEY (warehouse, district, sale));
CREATE TABLE :schema.backlog (warehouse int, district int, sale int, PRIMARY KEY (warehouse, district, sale));
CREATE TABLE :schema.sale_lines (warehouse int, district int, sale int, line int, source int, item int, units int,
    amount numeric(6,2), shelf text, delivered timestamp, PRIMARY KEY (warehouse, district, sale, line))
"""
FOREIGN_KEYS: Final = (
    ("districts", "warehouse", "warehouses"),
    ("customers", "warehouse, district", "districts"),
    ("receipts", "warehouse, district, customer", "customers"),
    ("receipts", "till_warehouse, till_district", "districts"),
    ("stocks", "warehouse", "warehouses"),
    ("stocks", "item", "items"),
    ("sales", "warehouse, district, customer", "customers"),
    ("backlog", "warehouse, district, sale", "sales"),
    ("sale_lines", "warehouse, district, sale", "sales"),
    ("sale_lines", "source, item", "stocks"),
)

District = tuple[int, int]
"""The warehouse, and the district's number in it."""


def nurand(dice: Random, bits: int, count: int) -> int:
    """TPC-C's skewed choice from 1 to ``count`` (clause 2.1.6)."""
    return 1 + (dice.getrandbits(bits) | dice.randrange(count)) % count


def _totals_agree(subject: str, credits: str, debits: str) -> Check:
    """Count the keys whose amounts don't cancel out. Each side is a query for a key and an amount, without SELECT."""
    entries = f"(SELECT {credits} UNION ALL SELECT {debits}) entries (key, amount)"
    return Check(
        subject, f"SELECT count(*) FROM (SELECT FROM {entries} GROUP BY key HAVING sum(amount) <> 0) wrong"
    )


class Tpcc:
    """A ``Mix``. At scale 1 a district has 100 customers, and there are 4,000 items.

    Attributes:
        transactions: by kind, the statements between BEGIN and the transaction's end.
    """

    def __init__(self, scale: float, warehouses: int) -> None:
        self._warehouses = warehouses
        self._customers = scaled(100, scale, least=12)
        self._surnames = self._customers // 3
        self._items = scaled(4_000, scale, least=50)
        self.transactions = {
            "new-order": self._new_order,
            "payment": self._payment,
            "order-status": self._order_status,
            "delivery": self._delivery,
            "stock-level": self._stock_level,
            ROLLBACK: self._new_order,
        }
        self.kinds = tuple(self.transactions)

    def setup(self) -> Iterator[str]:
        yield TABLES
        for numbers in batches(1, self._items):
            yield f"""INSERT INTO :schema.items
                SELECT i, {scattered("i", 99)}, substr(md5('n' || i), 13), md5('i' || i) FROM {numbers}"""
        for warehouse in range(1, self._warehouses + 1):
            yield from self._fill(warehouse)
        yield "CREATE INDEX by_name ON :schema.customers (warehouse, district, surname, forename)"
        yield "CREATE UNIQUE INDEX by_customer ON :schema.sales (warehouse, district, customer, sale)"
        for child, columns, parent in FOREIGN_KEYS:
            yield f"ALTER TABLE :schema.{child} ADD FOREIGN KEY ({columns}) REFERENCES :schema.{parent}"

    def _fill(self, warehouse: int) -> Iterator[str]:
        here, next_sale = f"WHERE warehouse = {warehouse}", self._customers + 1
        yield f"""INSERT INTO :schema.warehouses
            VALUES ({warehouse}, 300000, 0.08, 'depot {warehouse}', rpad('quay', 64, md5('w{warehouse}')))"""
        yield f"""INSERT INTO :schema.districts SELECT warehouse, i, {next_sale}, 30000, 0.02, 'area ' || i, street
            FROM :schema.warehouses CROSS JOIN generate_series(1, {DISTRICTS}) i {here} ORDER BY i"""
        yield f"""INSERT INTO :schema.customers SELECT warehouse, district, i, 'family' || 1 + i % {self._surnames},
            substr(md5('c' || i), 21), street, i % 10 = 3, rpad('', 384, md5('r' || i))
            FROM :schema.districts CROSS JOIN generate_series(1, {self._customers}) i {here} ORDER BY district, i"""
        yield f"""INSERT INTO :schema.stocks SELECT warehouse, item, 9 + {scattered("warehouse, item", 91)},
            rpad('', 240, remarks), remarks FROM :schema.warehouses CROSS JOIN :schema.items {here} ORDER BY item"""
        yield f"""INSERT INTO :schema.sales SELECT warehouse, district, {next_sale} - customer AS sale, customer,
            4 + {scattered("district, customer", 11)}, CASE WHEN 2 * customer > {self._customers} THEN 7 END
            FROM :schema.customers {here} ORDER BY district, sale"""
        yield f"""INSERT INTO :schema.backlog SELECT warehouse, district, sale
            FROM :schema.sales {here} AND carrier IS NULL ORDER BY district, sale"""
        yield f"""INSERT INTO :schema.sale_lines SELECT warehouse, district, sale, i, warehouse,
            {scattered("district, sale, i", self._items)}, 5, 9.5 * i, substr(md5('s' || i), 9),
            CASE WHEN carrier IS NOT NULL THEN entered END
            FROM :schema.sales CROSS JOIN generate_series(1, line_count) i {here} ORDER BY district, sale, i"""

    def choose(self, dice: Random) -> str:
        kind = dice.choice(DECK)
        return ROLLBACK if kind == "new-order" and dice.randrange(100) == 0 else kind

    def run(self, session: Session, kind: str, serial: int, dice: Random) -> None:
        here = 1 + dice.randrange(self._warehouses), 1 + dice.randrange(DISTRICTS)
        session.ask("BEGIN")
        self.transactions[kind](session, here, dice)
        session.ask("ROLLBACK" if kind == ROLLBACK else "COMMIT")

    def checks(self) -> Iterator[Check]:
        """Count the commits, and compare totals in the manner of TPC-C's consistency conditions (clause 3.3.2)."""
        is_new = f"sale > {self._customers}"
        yield Check("new orders", f"SELECT count(*) FROM :schema.sales WHERE {is_new}", "new-order")
        yield Check("receipts", "SELECT count(*) FROM :schema.receipts", "payment")
        yield _totals_agree(
            "warehouses whose takings differ from their districts'",
            "warehouse, takings FROM :schema.warehouses",
            "warehouse, -takings FROM :schema.districts",
        )
        yield _totals_agree(
            "districts whose takings differ from their receipts",
            "ARRAY[warehouse, district], takings - 30000 FROM :schema.districts",
            "ARRAY[till_warehouse, till_district], -amount FROM :schema.receipts",
        )
        yield _totals_agree(
            "districts whose next number doesn't follow their orders",
            "ARRAY[warehouse, district], next_sale - 1 FROM :schema.districts",
            "ARRAY[warehouse, district], -1 FROM :schema.sales",
        )
        yield _totals_agree(
            "districts with a wrong number of order lines",
            "ARRAY[warehouse, district], line_count FROM :schema.sales",
            "ARRAY[warehouse, district], -1 FROM :schema.sale_lines",
        )
        yield _totals_agree(
            "districts whose backlog differs from their undelivered orders",
            "ARRAY[warehouse, district], sale FROM :schema.backlog",
            "ARRAY[warehouse, district], -sale FROM :schema.sales WHERE carrier IS NULL",
        )
        yield _totals_agree(
            "districts whose customers' balances differ from their deliveries",
            "ARRAY[warehouse, district], balance + paid FROM :schema.customers",
            "ARRAY[warehouse, district], -amount FROM :schema.sale_lines WHERE delivered = '2026-05-03'",
        )
        yield _totals_agree(
            "warehouses whose stock differs from their order lines",
            "warehouse, sold FROM :schema.stocks",
            f"source, -units FROM :schema.sale_lines WHERE {is_new}",
        )

    def _remote(self, warehouse: int, dice: Random) -> int:
        """Draw another warehouse, if there is one."""
        if self._warehouses == 1:
            return warehouse
        other = 1 + dice.randrange(self._warehouses - 1)
        return other + (other >= warehouse)

    def _new_order(self, session: Session, here: District, dice: Random) -> None:
        warehouse, customer = here[0], nurand(dice, 5, self._customers)
        sources = {
            nurand(dice, 8, self._items): warehouse if dice.randrange(100) else self._remote(warehouse, dice)
            for _ in range(5 + dice.randrange(11))
        }
        session.value(
            "SELECT surname, is_risky, discount, tax FROM :schema.customers JOIN :schema.warehouses USING (warehouse)"
            f" WHERE {IN_DISTRICT} AND customer = %s",
            *here,
            customer,
        )
        advance = f"UPDATE :schema.districts SET next_sale = next_sale + 1 WHERE {IN_DISTRICT} RETURNING next_sale, tax"
        sale = (*here, session.value(advance, *here) - 1)
        session.ask("INSERT INTO :schema.sales VALUES (%s, %s, %s, %s, %s)", *sale, customer, len(sources))
        session.ask("INSERT INTO :schema.backlog VALUES (%s, %s, %s)", *sale)
        # All clients lock stocks in the same order.
        for line, (item, source) in enumerate(sorted(sources.items()), start=1):
            units = 1 + dice.randrange(10)
            price = session.value("SELECT price, name, remarks FROM :schema.items WHERE item = %s", item)
            shelf = session.value(
                "UPDATE :schema.stocks SET units = units - %s + CASE WHEN units - %s < 10 THEN 91 ELSE 0 END,"
                " sold = sold + %s, sales = sales + 1, remote_sales = remote_sales + (warehouse <> %s)::int"
                " WHERE warehouse = %s AND item = %s RETURNING substr(shelves, 1, 24), units, remarks",
                *(units, units, units, warehouse, source, item),
            )
            row = (*sale, line, source, item, units, units * price, shelf)
            session.ask("INSERT INTO :schema.sale_lines VALUES (%s, %s, %s, %s, %s, %s, %s, %s, %s)", *row)

    def _customer(self, session: Session, home: District, dice: Random) -> tuple[int, int, int]:
        """Three in five customers give their name instead of their number."""
        if dice.randrange(5) >= 3:
            return (*home, nurand(dice, 5, self._customers))
        query = (
            f"SELECT customer FROM :schema.customers WHERE {IN_DISTRICT} AND surname = %s ORDER BY forename"
        )
        namesakes = session.ask(query, *home, f"family{nurand(dice, 3, self._surnames)}")
        expect(len(namesakes) >= 3, "customers of a surname are missing")
        return (*home, namesakes[len(namesakes) // 2][0])

    def _payment(self, session: Session, here: District, dice: Random) -> None:
        amount = Decimal(dice.randrange(100, 500_001)).scaleb(-2)
        book = "UPDATE :schema.{} SET takings = takings + %s WHERE {} RETURNING name, street"
        session.value(book.format("warehouses", "warehouse = %s"), amount, here[0])
        session.value(book.format("districts", IN_DISTRICT), amount, *here)
        is_visitor = dice.randrange(100) < 15
        home = (self._remote(here[0], dice), 1 + dice.randrange(DISTRICTS)) if is_visitor else here
        customer = self._customer(session, home, dice)
        session.value(
            "UPDATE :schema.customers SET payments = payments + 1, paid = paid + %s, balance = balance - %s,"
            " remarks = CASE WHEN is_risky THEN substr(%s || remarks, 1, 500) ELSE remarks END"
            f" WHERE {IN_DISTRICT} AND customer = %s RETURNING forename, surname, street, balance",
            *(amount, amount, f"paid {amount};", *customer),
        )
        session.ask("INSERT INTO :schema.receipts VALUES (%s, %s, %s, %s, %s, %s)", *customer, *here, amount)

    def _order_status(self, session: Session, here: District, dice: Random) -> None:
        customer, theirs = self._customer(session, here, dice), f"{IN_DISTRICT} AND customer = %s"
        session.value(f"SELECT forename, surname, balance FROM :schema.customers WHERE {theirs}", *customer)
        newest = f"SELECT sale, carrier, entered FROM :schema.sales WHERE {theirs} ORDER BY sale DESC LIMIT 1"
        lines = (
            f"SELECT item, units, amount, delivered FROM :schema.sale_lines WHERE {IN_DISTRICT} AND sale = %s"
        )
        found = session.ask(f"{lines} ORDER BY line", *here, session.value(newest, *customer))
        expect(len({line[-1] for line in found}) == 1, "an order has no lines, or is partly delivered")

    def _delivery(self, session: Session, here: District, dice: Random) -> None:
        oldest = f"SELECT * FROM :schema.backlog WHERE {IN_DISTRICT} ORDER BY sale LIMIT 1 FOR UPDATE"
        of_sale = f"WHERE {IN_DISTRICT} AND sale = %s"
        for district in range(1, DISTRICTS + 1):
            if not (waiting := session.ask(oldest, here[0], district)):
                continue
            (sale,) = waiting
            session.ask(f"DELETE FROM :schema.backlog {of_sale}", *sale)
            customer = session.value(
                f"UPDATE :schema.sales SET carrier = district {of_sale} RETURNING customer", *sale
            )
            session.ask(f"UPDATE :schema.sale_lines SET delivered = '2026-05-03' {of_sale}", *sale)
            owed = session.value(f"SELECT sum(amount) FROM :schema.sale_lines {of_sale}", *sale)
            charge = "UPDATE :schema.customers SET deliveries = deliveries + 1, balance = balance + %s"
            session.ask(f"{charge} WHERE {IN_DISTRICT} AND customer = %s", owed, here[0], district, customer)

    def _stock_level(self, session: Session, here: District, dice: Random) -> None:
        end = session.value(f"SELECT next_sale FROM :schema.districts WHERE {IN_DISTRICT}", *here)
        session.ask(
            "SELECT count(DISTINCT item) FROM :schema.sale_lines JOIN :schema.stocks USING (warehouse, item)"
            f" WHERE {IN_DISTRICT} AND sale BETWEEN %s AND %s AND stocks.units < %s",
            *(*here, end - 20, end - 1, 10 + dice.randrange(11)),
        )
