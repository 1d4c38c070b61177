"""A common statement's round trips grow by the thousand rows, whatever its plan and its constraints.

Each shape runs on few rows and on many, here and on a plain PostgreSQL. One server makes the tables, so that the
second, which runs the statement, has none of their rows in its cache. The third reads the outcome. A shape that locks
row by row runs only on few rows.
"""

from __future__ import annotations

import io
import uuid
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from typing import Any, NamedTuple

import psycopg2
import pytest
from tests.postgres.servers.shapes import READ_AHEAD, ROW_BY_ROW, SHAPES, TABLES, Shape
from tests.postgres.tables.sessions import run

from ourodb.testing.process import until

FEW, MANY = 200, 2000
ROW_BY_ROW_COUNT = 40
FURTHER_TRIPS_MAX = 10
READ_AHEAD_TRIPS_MAX = 80
"""Read-ahead begins after 32 misses in each table. Another table's credit for neighbours may spare a run these
misses, so the smaller run is no measure for the larger."""
SHAPES_AT_ONCE = 8
CREATION_TRIES = 5
EXTENSIONS = 'CREATE EXTENSION citext; CREATE EXTENSION btree_gist; CREATE EXTENSION "uuid-ossp"'


@contextmanager
def without_autovacuum(session: Any) -> Iterator[None]:
    """Autovacuum would analyze the catalog and the earlier shapes' tables. Each table lock that it releases on the
    other servers ends a running statement's block of sequence numbers, and its reads could bring a shape's rows into
    the cache.
    """
    run(session, "ALTER SYSTEM SET autovacuum = off")
    run(session, "SELECT pg_reload_conf()")
    try:
        yield
    finally:
        run(session, "ALTER SYSTEM RESET autovacuum")
        run(session, "SELECT pg_reload_conf()")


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
        stack.enter_context(without_autovacuum(opened[0]))
        until(lambda: all(run(session, "SHOW autovacuum") == [("off",)] for session in opened))
        # The shapes' keys lie close together, so read-ahead would hide the loss of a batch that scattered keys need.
        run(opened[1], "SET ourodb.read_ahead = off")
        yield opened


def creation(shape: Shape, schema: str, count: int) -> str:
    names = shape.tables.split()
    tables = "; ".join(TABLES[name].format(n=count) for name in names)
    begin = f"CREATE SCHEMA {schema}; SET search_path = {schema}, public"
    return f"{begin}; {tables}; ANALYZE {', '.join(names)}"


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


def count_waits(session: Any) -> int:
    """How often a session has waited for an answer of its node. Unlike EXPLAIN, this includes commits."""
    return int(run(session, "SHOW ourodb.session_waits")[0][0])


class Outcome(NamedTuple):
    result: Any
    tables: dict[str, list[Any]]


def run_despite_elections(session: Any, script: str) -> None:
    """On a busy machine a node gets a tenth of a core. A step of a bulk load then takes it over a second, and an
    election frees the transaction's locks. Applications retry that. A lock that is lost in any other way is a failure.
    """
    for tries_left in reversed(range(CREATION_TRIES)):
        try:
            run(session, script)
        except psycopg2.errors.SerializationFailure as error:
            if not tries_left or "did not pass its locks on" not in str(error):
                raise
        else:
            return


def create(sessions: list[Any], shapes: list[Shape], counts: Sequence[int]) -> list[dict[int, str]]:
    """Make the tables here and on PostgreSQL. Returns each shape's schemas, by their numbers of rows."""
    schemas = [{count: f"shape_{uuid.uuid4().hex}" for count in counts} for _ in shapes]
    pairs = zip(shapes, schemas, strict=True)
    script = "; ".join(creation(shape, own[count], count) for shape, own in pairs for count in counts)
    run_despite_elections(sessions[0], script)
    run(sessions[-1], script)
    return schemas


@pytest.fixture(scope="module")
def made() -> dict[str, dict[int, str]]:
    """The schemas of the shapes that have yet to run."""
    return {}


@pytest.fixture
def schemas(request, sessions, made, name) -> dict[int, str]:
    """One transaction makes the tables of the next few shapes. That is large enough to load its rows in bulk, which
    costs the nodes less than an ordinary commit.
    """
    if name not in made:
        selected = [
            item.callspec.params["name"]
            for item in request.session.items
            if item.path == request.path and item.originalname == request.node.originalname
        ]
        coming = [each for each in selected[selected.index(name) :] if each not in made][:SHAPES_AT_ONCE]
        made.update(
            zip(coming, create(sessions, [SHAPES[each] for each in coming], (FEW, MANY)), strict=True)
        )
    return made.pop(name)


def play(writer: Any, reader: Any, shape: Shape, schema: str, count: int) -> Outcome:
    run(writer, f"SET search_path = {schema}, public")
    return Outcome(execute(writer, shape, count), contents(reader, shape, schema))


def has_skipped_numbers(ours: Any, plain: Any, schema: str) -> bool:
    query = f"SELECT coalesce(sum(last_value), 0) FROM pg_sequences WHERE schemaname = '{schema}'"
    return run(ours, query) > run(plain, query)


def count_trips(sessions: list[Any], shape: Shape, schema: str, count: int) -> int:
    """Return the statement's round trips, and compare its outcome with PostgreSQL's.

    A request for a sequence's numbers is sent again if its answer is late or its range moves, and the first answer's
    numbers are skipped. So if the ids differ for that reason, new tables must give PostgreSQL's outcome exactly. A
    mistake that skips numbers would do so there too. The round trips are those of the first run in any case.
    """
    _, writer, reader, plain = sessions
    if READ_AHEAD in shape.statement:
        # Read-ahead gives up at the maker's intents, and this waits until they are resolved.
        contents(reader, shape, schema)
    before = count_waits(writer)
    ours = play(writer, reader, shape, schema, count)
    trips = count_waits(writer) - before
    expected = play(plain, plain, shape, schema, count)
    if ours != expected and has_skipped_numbers(reader, plain, schema):
        ours = play(writer, reader, shape, create(sessions, [shape], [count])[0][count], count)
    assert expected.result
    assert ours.result == expected.result
    assert ours.tables == expected.tables
    return trips


@pytest.mark.gate(
    "insert: three parents",
    "copy: plain keys",
    "upsert: values",
    "update: from values",
    "update: claimed jobs",
    "delete: using a join",
    "delete: a limited subquery",
    "delete: two levels of cascades",
    "merge: update or insert",
    "lock: a list of ids",
    "lock: free jobs",
    "lookup: a join by a unique text column",
    "read-ahead: inside an aggregate",
)
@pytest.mark.parametrize("name", SHAPES)
def test_ten_times_the_rows_take_at_most_ten_more_round_trips(sessions, schemas, name):
    trips = {count: count_trips(sessions, SHAPES[name], schema, count) for count, schema in schemas.items()}
    print(f"round trips by rows: {trips}")
    assert trips[FEW] > 0
    if READ_AHEAD in SHAPES[name].statement:
        assert trips[MANY] <= READ_AHEAD_TRIPS_MAX, trips
    else:
        assert 0 < trips[MANY] <= trips[FEW] + FURTHER_TRIPS_MAX


@pytest.mark.gate("a correlated subquery")
@pytest.mark.parametrize("name", ROW_BY_ROW)
def test_a_shape_that_locks_row_by_row_has_postgresqls_outcome(sessions, name):
    shape = ROW_BY_ROW[name]
    [schemas] = create(sessions, [shape], [ROW_BY_ROW_COUNT])
    assert count_trips(sessions, shape, schemas[ROW_BY_ROW_COUNT], ROW_BY_ROW_COUNT) > 0
