"""Python's libraries and the shop of docs/cql/moving-in.md do their main job unchanged."""

from __future__ import annotations

import importlib
import random
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal

import pytest
import sqlalchemy as sa
from sqlalchemy import orm
from tests.clients import ROOT
from tests.postgres.packages import python_clients

pytestmark = pytest.mark.slow


class Base(orm.DeclarativeBase):
    pass


class Maker(Base):
    __tablename__ = "makers"
    id = orm.mapped_column(sa.Integer, sa.Identity(), primary_key=True)
    name = orm.mapped_column(sa.Text, unique=True)
    lamps = orm.relationship("Lamp", cascade="all", passive_deletes=True)


class Lamp(Base):
    __tablename__ = "lamps"
    id = orm.mapped_column(sa.Integer, primary_key=True)
    maker = orm.mapped_column(sa.ForeignKey("makers.id", ondelete="CASCADE"), index=True)
    price = orm.mapped_column(sa.Integer)


@pytest.fixture
def more_packages(monkeypatch):
    monkeypatch.syspath_prepend(python_clients())


@pytest.fixture
def engine(url):
    engine = sa.create_engine(url.replace("postgresql:", "postgresql+psycopg2:"))
    Base.metadata.create_all(engine)
    with orm.Session(engine) as session, session.begin():
        session.add(Maker(name="Amy", lamps=[Lamp(price=5), Lamp(price=7)]))
        session.add(Maker(name="Björn", lamps=[Lamp(price=20)]))
    yield engine
    engine.dispose()


def test_psycopg_copies_pipelines_and_scrolls(url, more_packages):
    import psycopg

    rows = [(number, Decimal(number) / 8, ["a", None]) for number in range(50)]
    with psycopg.connect(url) as connection:
        connection.execute("CREATE TABLE lamps (id int PRIMARY KEY, price numeric, tags text[])")
        with connection.cursor().copy("COPY lamps FROM STDIN (FORMAT binary)") as copy:
            copy.set_types(["int4", "numeric", "text[]"])
            for row in rows[:25]:
                copy.write_row(row)
        with connection.pipeline():
            connection.cursor().executemany("INSERT INTO lamps VALUES (%s, %s, %s)", rows[25:])
        with pytest.raises(psycopg.errors.UniqueViolation), connection.transaction():
            connection.execute("DELETE FROM lamps WHERE id > 1; INSERT INTO lamps VALUES (1)")
    with psycopg.connect(url) as connection, connection.cursor("lamps", scrollable=True) as cursor:
        assert list(cursor.execute("SELECT * FROM lamps ORDER BY id")) == rows
        cursor.scroll(-3)
        assert cursor.fetchall() == rows[-2:]


def test_sqlalchemy_locks_changes_and_deletes_objects(engine):
    with orm.Session(engine) as session:
        amy, other = session.scalars(sa.select(Maker).order_by(Maker.name).with_for_update())
        amy.lamps.append(Lamp(price=1))
        with pytest.raises(sa.exc.IntegrityError), session.begin_nested():
            other.name = "Amy"
        session.delete(other)
        session.commit()
        totals = (
            sa.select(Maker.name, sa.func.sum(Lamp.price)).outerjoin_from(Lamp, Maker).group_by(Maker.name)
        )
        assert session.execute(totals).all() == [("Amy", 13)]


@pytest.mark.filterwarnings("ignore:autoincrement")
def test_alembic_finds_and_applies_a_migration_or_none_of_it(engine, more_packages):
    from alembic.autogenerate import compare_metadata, produce_migrations
    from alembic.migration import MigrationContext
    from alembic.operations import Operations

    wanted = sa.MetaData()
    wanted.reflect(engine)
    wanted.tables["lamps"].append_column(sa.Column("colour", sa.Text, server_default="red"))
    sa.Index("by_colour", wanted.tables["lamps"].c.colour)
    wanted.tables["lamps"].c.price.type = sa.Numeric(6, 2)
    with engine.connect() as connection:
        context = MigrationContext.configure(connection)
        for end, schema in (connection.rollback, Base.metadata), (connection.commit, wanted):
            [changes] = produce_migrations(context, wanted).upgrade_ops.ops
            for change in changes.ops:
                Operations(context).invoke(change)
            end()
            assert compare_metadata(context, schema) == []
        assert (
            connection.scalar(sa.text("SELECT sum(price)::text FROM lamps WHERE colour = 'red'")) == "32.00"
        )


def test_pandas_reads_and_writes_frames(engine):
    import pandas as pd

    query = "SELECT name, sum(price) FROM makers JOIN lamps ON maker = makers.id GROUP BY 1 ORDER BY 1"
    frame = pd.read_sql(query, engine)
    assert frame.to_dict("list") == {"name": ["Amy", "Björn"], "sum": [12, 20]}
    frame.to_sql("totals", engine, index=False)
    assert pd.read_sql("totals", engine).sort_values("name", ignore_index=True).equals(frame)


def test_the_shop_sells_with_its_code_for_postgresql(postgres_node, monkeypatch):
    def sell(seller):
        till = [Decimal(0)] * 3
        for _ in range(20):
            shop.visit(seller, till)
        return till

    shop = importlib.import_module("demo.shop")
    monkeypatch.setattr(shop, "ADDRESS", postgres_node.postgres_url().rpartition("/")[0])
    monkeypatch.setattr(shop, "random", random.Random(1))
    postgres_node.psql("CREATE DATABASE market")
    try:
        owner = shop.OnPostgresql()
        owner.run((ROOT / "demo" / "shop.sql").read_text())
        before = shop.books_of(owner)
        with ThreadPoolExecutor() as threads:
            tills = list(threads.map(sell, [shop.OnPostgresql() for _ in range(3)]))
        assert shop.books_of(owner) == list(map(sum, zip(before, *tills, strict=True))) != before
    finally:
        postgres_node.psql("DROP DATABASE market WITH (FORCE)")
