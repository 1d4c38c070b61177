"""A statement's round trips grow by the thousand rows, whatever its plan and its constraints.

Each shape runs on few rows and on many, here and on a plain PostgreSQL. One server makes the tables, so that the
second, which runs the statement, has none of their rows in its cache. The third reads the outcome.
"""

from __future__ import annotations

import io
import uuid
from collections.abc import Iterator
from contextlib import ExitStack, closing
from typing import Any

import psycopg2
import pytest
from tests.postgres.servers.shapes import SHAPES, TABLES, Shape
from tests.postgres.tables.sessions import run
from tests.postgres.test_reports import metrics

from ourodb.testing.ring import RingNode

FEW, MANY = 200, 2000
FURTHER_TRIPS_MAX = 10
RUNS_MAX = 3
WITHOUT_AUTOVACUUM = """SET CONSTRAINTS ALL IMMEDIATE; DO $$ DECLARE each regclass; BEGIN
    FOR each IN SELECT oid FROM pg_class WHERE relnamespace = current_schema::regnamespace AND relkind = 'r' LOOP
        EXECUTE format('ALTER TABLE %s SET (autovacuum_enabled = off)', each);
    END LOOP; END $$"""
"""Autovacuum would analyze every table of the earlier shapes. Each table lock that it releases on the other servers
ends a running statement's block of sequence numbers, and its reads could bring a shape's rows into the cache."""
EXTENSIONS = 'CREATE EXTENSION citext; CREATE EXTENSION btree_gist; CREATE EXTENSION "uuid-ossp"'


@pytest.fixture(scope="module")
def sessions(all_serving, plain_postgres) -> Iterator[list[Any]]:
    """One session on each server, and then one on a plain PostgreSQL."""
    with all_serving.postgres_database() as url, ExitStack() as stack:
        name = url.partition("?")[0].rpartition("/")[2]
        urls = [all_serving.postgres_url(name, node=node) for node in range(3)]
        urls.append(plain_postgres.url(plain_postgres.new_database()))
        opened = [stack.enter_context(closing(psycopg2.connect(each))) for each in urls]
        for session in opened:
            session.autocommit = True
        for session in (opened[0], opened[-1]):
            run(session, EXTENSIONS)
        yield opened


def creation(shape: Shape, schema: str, count: int) -> str:
    names = shape.tables.split()
    tables = "; ".join(TABLES[name].format(n=count) for name in names)
    begin = f"CREATE SCHEMA {schema}; SET search_path = {schema}, public"
    return f"{begin}; {tables}; {WITHOUT_AUTOVACUUM}; ANALYZE {', '.join(names)}"


def execute(session: Any, shape: Shape, count: int) -> Any:
    """Run and commit the statement. Returns its sorted rows, or else how many it has changed."""
    rows = [shape.row.format(old=i, new=2 * count + i, mixed=3 * count // 2 + i) for i in range(1, count + 1)]
    if shape.statement.startswith("COPY"):
        with session.cursor() as cursor:
            cursor.copy_expert(shape.statement, io.StringIO("\n".join(rows)))
            return cursor.rowcount
    ids = ", ".join(str(i) for i in range(2, 2 * count + 1, 2))
    result = run(session, shape.statement.format(n=count, rows=", ".join(rows), ids=ids))
    return sorted(result) if isinstance(result, list) else result


def contents(session: Any, shape: Shape, schema: str) -> dict[str, list[Any]]:
    """The rows of the shape's tables, without their random tokens."""
    query = "SET timezone = UTC; SELECT (to_jsonb(t) - 'token')::text FROM {}.{} t"
    return {name: sorted(run(session, query.format(schema, name))) for name in shape.tables.split()}


def count_waits(node: RingNode) -> int:
    """How often the sessions of a server have waited for an answer. Unlike EXPLAIN, this includes commits."""
    return int(sum(count for name, count in metrics(node).items() if name.startswith("waits_total")))


def count_trips(sessions: list[Any], node: RingNode, shape: Shape) -> dict[int, int]:
    """Compare a shape's outcomes with PostgreSQL's, and return its round trips for each number of rows."""
    maker, writer, reader, plain = sessions
    schemas = {count: f"shape_{uuid.uuid4().hex}" for count in (FEW, MANY)}
    for session in (maker, plain):
        run(session, "; ".join(creation(shape, schema, count) for count, schema in schemas.items()))
    trips = {}
    for count, schema in schemas.items():
        for session in (writer, plain):
            run(session, f"SET search_path = {schema}, public")
        before = count_waits(node)
        result = execute(writer, shape, count)
        trips[count] = count_waits(node) - before
        assert result
        assert trips[count] > 0
        assert result == execute(plain, shape, count)
        assert contents(reader, shape, schema) == contents(plain, shape, schema)
    print(f"round trips by rows: {trips}")
    return trips


@pytest.mark.parametrize("name", SHAPES)
def test_ten_times_the_rows_take_at_most_ten_more_round_trips(all_serving, sessions, name):
    """The count is the whole server's, and other work can add to it. So each size's lowest count decides."""
    runs = []
    for _ in range(RUNS_MAX):
        runs.append(count_trips(sessions, all_serving.nodes[1], SHAPES[name]))
        further = min(trips[MANY] for trips in runs) - min(trips[FEW] for trips in runs)
        if further <= FURTHER_TRIPS_MAX:
            break
    assert further <= FURTHER_TRIPS_MAX, runs
