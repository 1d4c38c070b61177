"""A parcel service, which writes single rows and batches to tables with indexes and foreign keys."""

from __future__ import annotations

from collections.abc import Iterator
from hashlib import md5
from random import Random

from benchmarks.postgres.applications.load import Load, Schema, checksum, scaled, scattered
from benchmarks.postgres.applications.session import Session
from ourodb.cli.bench.postgres.web import EPOCH_S, Web


class Fleet:
    def __init__(self, scale: float) -> None:
        self._web = Web(scale)
        self._vans = self._web.parents["vans"]
        self._half_batch = scaled(250, scale)
        self._parts = 40 * self._half_batch
        self._trips_a_day = scaled(1_000, scale)

    def loads(self) -> Iterator[Load]:
        schema, trips = Schema("fleet", self._create), (checksum("trips"),)
        # Sequences may leave gaps, so the checksums omit generated keys.
        yield Load(
            "insert-row",
            "a row with five indexes and three parents",
            schema,
            self._web.insert_row,
            alone=100,
            together=800,
            target=6,
            outcome=(checksum("parcels", "barcode, hub, route, van, posted, label, notes"),),
        )
        yield Load(
            "insert-many",
            "insert 500 rows with two indexes and a parent",
            schema,
            self._insert_many,
            alone=6,
            target=3.5,
            outcome=(checksum("signals", "van, heard, sort, payload"),),
        )
        yield Load(
            "upsert",
            "insert 250 rows, and update 250",
            schema,
            self._upsert,
            alone=6,
            target=4,
            outcome=(checksum("parts", "code, units, revision"),),
        )
        yield Load(
            "update-many", "update 5,000 rows", schema, self._update, alone=3, target=1.8, outcome=trips
        )
        yield Load(
            "delete-many", "delete 1,000 rows", schema, self._delete, alone=3, target=20, outcome=trips
        )

    def _create(self, session: Session) -> None:
        session.ask(";".join(self._web.setup_parcels()))
        session.ask(f"""
            CREATE TABLE signals (signal bigserial PRIMARY KEY, van int REFERENCES vans, heard timestamptz,
                sort text, payload jsonb);
            CREATE INDEX signals_by_van ON signals (van, heard);

            CREATE TABLE parts (part bigserial PRIMARY KEY, units int, revision int DEFAULT 1, code text UNIQUE);
            INSERT INTO parts (code, units) SELECT md5('p' || i), 12 FROM generate_series(0, {self._parts - 1}) i;

            CREATE TABLE trips (trip bigint PRIMARY KEY, ended timestamptz, van int, audits int, waybill text);
            CREATE INDEX trips_by_end ON trips (ended);
            CREATE INDEX trips_by_van ON trips (van);
            INSERT INTO trips SELECT i, to_timestamp({EPOCH_S} + i), {scattered("i", self._vans)}, 0,
                md5('t' || i) FROM generate_series(0, {30 * self._trips_a_day - 1}) i
        """)

    def _insert_many(self, session: Session, serial: int, dice: Random) -> None:
        vans = dice.choices(range(self._vans), k=2 * self._half_batch)
        rows = ",".join(f"""({van}, '2026-06-01 08:{van % 60}', 'stop', '{{"km": {van}}}')""" for van in vans)
        session.ask(f"INSERT INTO signals (van, heard, sort, payload) VALUES {rows}")

    def _upsert(self, session: Session, serial: int, dice: Random) -> None:
        unused = self._parts + serial * self._half_batch
        parts = [
            *dice.sample(range(self._parts), self._half_batch),
            *range(unused, unused + self._half_batch),
        ]
        rows = ",".join(str((md5(b"p%d" % part).hexdigest(), dice.getrandbits(12))) for part in parts)
        session.ask(
            f"INSERT INTO parts AS known (code, units) VALUES {rows} ON CONFLICT (code)"
            " DO UPDATE SET revision = known.revision + 1, units = excluded.units"
        )

    def _update(self, session: Session, serial: int, dice: Random) -> None:
        """Five days among the last fifteen, which ``_delete`` never reaches."""
        end = (30 - 5 * (serial % 3)) * self._trips_a_day
        audit = "UPDATE trips SET audits = audits + 1 WHERE trip >= %s AND trip < %s"
        session.ask(audit, end - 5 * self._trips_a_day, end)

    def _delete(self, session: Session, serial: int, dice: Random) -> None:
        kept_from_s = EPOCH_S + (serial + 1) * self._trips_a_day
        session.ask("DELETE FROM trips WHERE ended < to_timestamp(%s)", kept_from_s)
