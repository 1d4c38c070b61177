"""A travel agency's web pages and reports, on the tables of ``ouro bench web``."""

from __future__ import annotations

from collections.abc import Iterator
from random import Random

from benchmarks.postgres.applications.load import Load, Schema, checksum, script
from benchmarks.postgres.applications.session import Session
from ourodb.cli.bench.postgres.web import Web


class Travel:
    def __init__(self, scale: float) -> None:
        self._web = Web(scale)

    def loads(self) -> Iterator[Load]:
        schema = Schema("travel", script(self._web.setup_bookings()))
        yield Load(
            "point",
            "one row by primary key",
            schema,
            self._web.point,
            alone=1000,
            together=4800,
            target=3.5,
            prepares=True,
        )
        yield Load(
            "stale-point",
            "the same as a stale read, with a bound of 1 s",
            schema,
            self._web.point,
            alone=1000,
            together=4800,
            target=1.5,
            settings=("SET default_transaction_read_only = on", "SET ourodb.max_staleness = '1s'"),
            prepares=True,
        )
        yield Load(
            "page", "a sorted page of 25, joined", schema, self._web.page, alone=50, together=240, target=1.5
        )
        yield Load("count", "count 5,000 index entries", schema, self._web.count, alone=30, target=2.8)
        yield Load(
            "in-list", "IN with 100 keys", schema, self._web.in_list, alone=100, together=640, target=1.2
        )
        yield Load(
            "prefetch",
            "150 rows by 50 parents",
            schema,
            self._web.prefetch,
            alone=50,
            together=240,
            target=1.8,
        )
        yield Load(
            "n-plus-1", "21 small queries", schema, self._web.n_plus_1, alone=40, together=160, target=2.5
        )
        yield Load("search", "LIKE over 40,000 rows", schema, self._search, alone=12, target=1.3)
        yield Load("group-by", "aggregate 120,000 rows", schema, self._group_by, alone=5, target=1.3)
        yield Load("report", "join three tables for a month", schema, self._report, alone=8, target=0.8)
        yield Load("copy-out", "export 120,000 rows", schema, self._copy_out, alone=3, target=1.2)
        yield Load("connect", "log in, and read a row", schema, self._connect, alone=60, target=1.3)
        yield Load(
            "create-index",
            "index 120,000 rows",
            schema,
            self._create_index,
            alone=1,
            target=8,
            reset="DROP INDEX IF EXISTS by_hotel",
            outcome=(checksum("stays WHERE hotel = 1"),),
        )

    def _search(self, session: Session, serial: int, dice: Random) -> None:
        pattern = f"%{dice.randbytes(2).hex()[:3]}%"
        session.ask(
            "SELECT * FROM bookings WHERE deposit < 300 AND voucher LIKE %s ORDER BY booking", pattern
        )

    def _group_by(self, session: Session, serial: int, dice: Random) -> None:
        session.ask(
            "SELECT nights, sum(rate), min(hotel), count(*) FROM stays GROUP BY nights ORDER BY nights"
        )

    def _report(self, session: Session, serial: int, dice: Random) -> None:
        month = serial % 8 + 1
        session.ask(f"""
            SELECT region, sum(nights * stays.rate), count(DISTINCT guest)
            FROM bookings JOIN stays USING (booking) JOIN hotels USING (hotel)
            WHERE state = 'booked' AND made >= '2026-{month:02}-01' AND made < '2026-{month + 1:02}-01'
            GROUP BY region ORDER BY region
        """)

    def _copy_out(self, session: Session, serial: int, dice: Random) -> None:
        session.download("stays")

    def _connect(self, session: Session, serial: int, dice: Random) -> None:
        login = f"guest{1 + dice.randrange(self._web.guests)}@travel.test"
        session.ask_anew("SELECT * FROM guests WHERE login = %s", login)

    def _create_index(self, session: Session, serial: int, dice: Random) -> None:
        session.ask("CREATE INDEX by_hotel ON stays (hotel)")
