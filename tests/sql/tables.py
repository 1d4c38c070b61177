"""The tables that joins are tried on: some flights from New York City, with airlines and planes, and a small shop whose
rows have gaps. The same rows go to a ring, to PostgreSQL and to SQLite.
"""

from __future__ import annotations

import random
import sys
import uuid
from collections.abc import Iterator, Sequence
from datetime import date, datetime, timedelta
from decimal import Decimal
from itertools import islice
from pathlib import Path
from typing import Any, NamedTuple

from cassandra.concurrent import execute_concurrent_with_args

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "demo"))

FLIGHTS = 600

POSTGRES = {
    "int": "integer",
    "bigint": "bigint",
    "smallint": "smallint",
    "double": "double precision",
    "decimal": "numeric",
    "text": "text",
    "boolean": "boolean",
    "date": "date",
    "timestamp": "timestamp",
    "uuid": "uuid",
}


class Table(NamedTuple):
    """Attributes: columns: their types in CQL; key: as in PRIMARY KEY."""

    name: str
    columns: dict[str, str]
    key: str
    rows: Sequence[tuple[Any, ...]]

    def fill(self, session: Any) -> None:
        """Create it in the session's keyspace, with its rows."""
        columns = ", ".join(f"{name} {type_}" for name, type_ in self.columns.items())
        session.execute(f"CREATE TABLE {self.name} ({columns}, PRIMARY KEY ({self.key}))")
        markers = ", ".join("?" * len(self.columns))
        insert = session.prepare(f"INSERT INTO {self.name} ({', '.join(self.columns)}) VALUES ({markers})")
        execute_concurrent_with_args(session, insert, self.rows)

    def sql(self) -> str:
        columns = ", ".join(f"{name} {POSTGRES[type_]}" for name, type_ in self.columns.items())
        return f"CREATE TABLE {self.name} ({columns})"


def tables() -> list[Table]:
    return [*flight_tables(), *shop_tables()]


def flight_tables() -> Iterator[Table]:
    import dataset

    flights = list(islice(dataset.flights((1,)), FLIGHTS))
    yield Table(
        "flights",
        {
            "day": "date",
            "carrier": "text",
            "number": "int",
            "origin": "text",
            "destination": "text",
            "tail_number": "text",
            "departure": "timestamp",
            "delay": "int",
            "distance": "int",
        },
        "(day, origin), departure, carrier, number",
        [
            (
                flight.day,
                flight.carrier,
                flight.number,
                flight.origin,
                flight.destination,
                flight.tail_number,
                flight.departure.replace(tzinfo=None),
                flight.departure_delay,
                flight.distance_mi,
            )
            for flight in flights
        ],
    )
    airlines = [(row["carrier"], row["name"]) for row in dataset.table("airlines")]
    yield Table("airlines", {"carrier": "text", "name": "text"}, "carrier", airlines)
    known = {flight.tail_number for flight in flights}
    planes = [
        (row["tailnum"], dataset.whole(row["year"]), row["manufacturer"], row["model"], int(row["seats"]))
        for row in dataset.table("planes")
        if row["tailnum"] in known
    ]
    columns = {"tail_number": "text", "built": "int", "maker": "text", "model": "text", "seats": "smallint"}
    yield Table("planes", columns, "tail_number", planes)


def shop_tables() -> Iterator[Table]:
    chance = random.Random(5)

    def maybe(value: Any) -> Any:
        return None if chance.random() < 0.15 else value

    cities = ("Berlin", "Paris", "Rome", "O'Hare", "São Paulo", "")
    people = [
        (
            number,
            f"p{number % 17}",
            maybe(chance.choice(cities)),
            maybe(date(1950, 1, 1) + timedelta(days=chance.randrange(20_000))),
            maybe(chance.randrange(20) / 4),
            maybe(chance.random() < 0.5),
            maybe(uuid.UUID(int=chance.getrandbits(128), version=4)),
        )
        for number in range(40)
    ]
    yield Table(
        "people",
        {
            "id": "int",
            "name": "text",
            "city": "text",
            "born": "date",
            "score": "double",
            "active": "boolean",
            "badge": "uuid",
        },
        "id",
        people,
    )
    products = [
        (
            number,
            f"thing {number % 5}",
            maybe(Decimal(chance.randrange(10_000)) / 100),
            maybe(chance.randrange(-5, 50)),
        )
        for number in range(12)
    ]
    yield Table(
        "products", {"id": "int", "name": "text", "price": "decimal", "stock": "bigint"}, "id", products
    )
    orders = [
        (
            chance.randrange(45),
            datetime(2026, 1, 1) + timedelta(minutes=number * 37),
            maybe(chance.randrange(14)),
            maybe(chance.randrange(1, 9)),
            maybe(Decimal(chance.randrange(100_000)) / 100),
        )
        for number in range(150)
    ]
    yield Table(
        "orders",
        {"who": "int", "at": "timestamp", "product": "int", "quantity": "int", "paid": "decimal"},
        "who, at",
        orders,
    )
