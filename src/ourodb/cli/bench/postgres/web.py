"""The web mix: what an ORM sends for the pages of a site. Of 100 statements, 93 read and 7 write.

The reads are those of a travel agency: a guest has bookings, and each booking has three stays in hotels. These tables
never change, so each answer can be checked. The writes insert a parcel, which has five indexes and three foreign keys,
or count a like on a page of 20 kB. Each statement commits by itself.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain
from random import Random
from typing import Final

from ourodb.base import limits
from ourodb.cli.bench.postgres.mix import Check, Rows, Session, batches, expect, scaled, scattered

WEIGHTS: Final = {
    "point": 18,
    "page": 6,
    "count": 1,
    "in-list": 2,
    "prefetch": 3,
    "n-plus-1": 3,
    "insert-row": 3,
    "wide-update": 4,
}
"""How often each kind comes in 40 operations. One of n-plus-1 has 21 statements."""
DECK: Final = tuple(kind for kind, weight in WEIGHTS.items() for _ in range(weight))
OPEN_STATES: Final = ("asked", "held", "booked")
"""Each of these states has an eighth of the bookings."""
EPOCH_S: Final = 1_780_000_000
TOPICS: Final = 20


def _keys(rows: Rows) -> list[int]:
    return [row[0] for row in rows]


def _stays_of(bookings: list[int]) -> list[int]:
    return [3 * booking - back for booking in sorted(bookings) for back in (2, 1, 0)]


def _listed(keys: list[int]) -> str:
    return f"({','.join(map(str, keys))})"


class Web:
    """A ``Mix``. At scale 1 its tables have about 180,000 rows."""

    def __init__(self, scale: float) -> None:
        self.guests = scaled(10_000, scale)
        self._hotels = scaled(5_000, scale)
        self._bookings = scaled(40_000, scale, least=100)
        self.parents = {"hubs": scaled(50, scale), "routes": scaled(500, scale), "vans": scaled(5_000, scale)}
        self._pages = scaled(1_000, scale, least=TOPICS)
        self._first_answers: dict[object, object] = {}
        """By query. Counts and pages depend on the server's hash function, so later answers are compared with these."""
        self._operations = {
            "point": self.point,
            "page": self.page,
            "count": self.count,
            "in-list": self.in_list,
            "prefetch": self.prefetch,
            "n-plus-1": self.n_plus_1,
            "insert-row": self.insert_row,
            "wide-update": self.like,
        }
        self.kinds = tuple(self._operations)

    def setup(self) -> Iterator[str]:
        return chain(self.setup_bookings(), self.setup_parcels(), self.setup_pages())

    def choose(self, dice: Random) -> str:
        return dice.choice(DECK)

    def run(self, session: Session, kind: str, serial: int, dice: Random) -> None:
        self._operations[kind](session, serial, dice)

    def checks(self) -> Iterator[Check]:
        yield Check("parcels", "SELECT count(*) FROM :schema.parcels", "insert-row")
        yield Check("likes", "SELECT coalesce(sum(likes), 0) FROM :schema.pages", "wide-update")

    def setup_bookings(self) -> Iterator[str]:
        yield """
            CREATE TABLE :schema.guests (guest bigint PRIMARY KEY, since timestamptz, login text, name text, city text);
            CREATE TABLE :schema.hotels (hotel bigint PRIMARY KEY, region int, rate numeric(8,2), name text,
                blurb text);
            CREATE TABLE :schema.bookings (booking bigint PRIMARY KEY, guest bigint, made timestamptz, state text,
                deposit numeric(10,2), voucher text);
            CREATE TABLE :schema.stays (stay bigint PRIMARY KEY, booking bigint, hotel bigint, nights int,
                rate numeric(8,2))
        """
        for numbers in batches(1, self.guests):
            yield f"""INSERT INTO :schema.guests SELECT i, to_timestamp(1.7e9 + 90 * i), 'guest' || i || '@travel.test',
                substr(md5('g' || i), 19), 'the city ' || i % 20 FROM {numbers}"""
        for numbers in batches(1, self._hotels):
            yield f"""INSERT INTO :schema.hotels
                SELECT i, i % 40, 40 + i % 200, 'the inn ' || i, rpad('', 160, md5('h' || i)) FROM {numbers}"""
        for numbers in batches(1, self._bookings):
            yield f"""INSERT INTO :schema.bookings SELECT i, {scattered("i, 'guest'", self.guests)},
                '2026-01-01'::timestamptz + make_interval(secs => 24e6 * i / {self._bookings}),
                coalesce((ARRAY{list(OPEN_STATES)})[{scattered("i, 'state'", 8)}], 'over'),
                0.01 * {scattered("i, 'deposit'", 60_000)}, md5('v' || i) FROM {numbers}"""
        for numbers in batches(1, 3 * self._bookings):
            yield f"""INSERT INTO :schema.stays
                SELECT i, (i + 2) / 3, {scattered("i", self._hotels)}, 4 - i % 4, 40 + i % 200 FROM {numbers}"""
        yield "CREATE UNIQUE INDEX by_login ON :schema.guests (login)"
        yield "CREATE INDEX by_guest ON :schema.bookings (guest)"
        yield "CREATE INDEX by_state ON :schema.bookings (state, made)"
        yield "CREATE INDEX by_booking ON :schema.stays (booking)"

    def setup_parcels(self) -> Iterator[str]:
        for table, rows in self.parents.items():
            yield f"CREATE TABLE :schema.{table} (id int PRIMARY KEY, label text)"
            for numbers in batches(0, rows):
                yield f"INSERT INTO :schema.{table} SELECT i, '{table} ' || i FROM {numbers}"
        yield """
            CREATE TABLE :schema.parcels (parcel bigint PRIMARY KEY GENERATED ALWAYS AS IDENTITY, barcode uuid UNIQUE,
                hub int REFERENCES :schema.hubs, route int REFERENCES :schema.routes, van int REFERENCES :schema.vans,
                posted timestamptz, label text, notes text);
            CREATE INDEX parcels_by_hub ON :schema.parcels (hub, posted);
            CREATE INDEX parcels_by_route ON :schema.parcels (route);
            CREATE INDEX parcels_by_van ON :schema.parcels (van)
        """

    def setup_pages(self) -> Iterator[str]:
        yield "CREATE TABLE :schema.pages (page int PRIMARY KEY, topic int, likes int, heading text, markup text)"
        # A page is as long as a hundred other rows.
        for numbers in batches(0, self._pages, limits.BENCH_BATCH_ROWS // 100):
            yield f"""INSERT INTO :schema.pages SELECT i, i % {TOPICS}, 0, 'about ' || i,
                (SELECT string_agg(md5(i || '/' || j), '') FROM generate_series(1, 625) j) FROM {numbers}"""

    def point(self, session: Session, serial: int, dice: Random) -> None:
        guest = 1 + dice.randrange(self.guests)
        rows = session.ask("SELECT * FROM :schema.guests WHERE guest = %s", guest)
        expect([row[2] for row in rows] == [f"guest{guest}@travel.test"], "a guest is missing or has changed")

    def page(self, session: Session, serial: int, dice: Random) -> None:
        listing = "SELECT * FROM :schema.bookings JOIN :schema.guests USING (guest) WHERE state = %s"
        page = dice.choice(OPEN_STATES), serial * 25 % 125
        guests = _keys(session.ask(f"{listing} ORDER BY made DESC OFFSET %s LIMIT 25", *page))
        expect(guests == self._first_answers.setdefault(page, guests), "a page of bookings has changed")

    def count(self, session: Session, serial: int, dice: Random) -> None:
        state = dice.choice(OPEN_STATES)
        count = session.value("SELECT count(*) FROM :schema.bookings WHERE state = %s", state)
        expect(count == self._first_answers.setdefault(state, count), "a count of bookings has changed")

    def in_list(self, session: Session, serial: int, dice: Random) -> None:
        keys = dice.sample(range(1, self._bookings + 1), 100)
        rows = session.ask(
            f"SELECT * FROM :schema.bookings WHERE booking IN {_listed(keys)} ORDER BY booking"
        )
        expect(_keys(rows) == sorted(keys), "the bookings aren't those of the list")

    def prefetch(self, session: Session, serial: int, dice: Random) -> None:
        keys = dice.sample(range(1, self._bookings + 1), 50)
        rows = session.ask(f"SELECT * FROM :schema.stays WHERE booking IN {_listed(keys)} ORDER BY stay")
        expect(_keys(rows) == _stays_of(keys), "the stays aren't those of the bookings")

    def n_plus_1(self, session: Session, serial: int, dice: Random) -> None:
        first = dice.randint(1, self._bookings - 9)
        rows = session.ask(
            "SELECT * FROM :schema.bookings WHERE booking >= %s ORDER BY booking LIMIT 10", first
        )
        expect(_keys(rows) == list(range(first, first + 10)), "the bookings aren't consecutive")
        for booking, guest, *_ in rows:
            stays = session.ask("SELECT * FROM :schema.stays WHERE booking = %s ORDER BY stay", booking)
            expect(_keys(stays) == _stays_of([booking]), "the stays aren't those of the booking")
            found = session.value("SELECT * FROM :schema.guests WHERE guest = %s LIMIT 1", guest)
            expect(found == guest, "the guest isn't that of the booking")

    def insert_row(self, session: Session, serial: int, dice: Random) -> None:
        session.ask(
            "INSERT INTO :schema.parcels VALUES (DEFAULT, %s, %s, %s, %s, to_timestamp(%s), %s, %s)"
            " RETURNING parcel IS NOT NULL, label",
            dice.randbytes(16).hex(),
            *map(dice.randrange, self.parents.values()),
            EPOCH_S + serial,
            f"parcel {serial}",
            "fragile " * 25,
        )

    def like(self, session: Session, serial: int, dice: Random) -> None:
        session.ask("UPDATE :schema.pages SET likes = likes + 1 WHERE page = %s", dice.randrange(self._pages))
