"""Large objects change together with the rows of their transaction, and outlive the server."""

from concurrent.futures import ThreadPoolExecutor

import psycopg2
import pytest
from tests.postgres.catalog.servers import new_seat, rows, value
from tests.postgres.tables.sessions import blocked

from ourodb.testing.process import until

FILES = "CREATE TABLE files AS SELECT 0 AS version, lo_from_bytea(0, int4send(0)) AS body"
REPLACE = """
    BEGIN;
    SELECT FROM files FOR UPDATE;
    SELECT lo_unlink(body) FROM files;
    SAVEPOINT s;
    UPDATE files SET version = version + 1, body = lo_from_bytea(0, int4send(version + 1));
    COMMIT
"""
HAS_CONTENT = "lo_get(body) = int4send(version)"
IS_LISTED = "ARRAY[body] = ARRAY(SELECT oid FROM pg_largeobject_metadata)"


def test_a_statement_sees_the_objects_of_exactly_the_commits_whose_rows_it_sees(either_url, connect):
    reader, writer = connect(either_url), connect(either_url)
    rows(writer, f"{FILES}; SELECT pg_advisory_lock(1), pg_advisory_lock(2)")
    answer = blocked(
        reader,
        "SELECT pg_advisory_lock(1), (SELECT version FROM files),"
        f" pg_advisory_lock(2), (SELECT {HAS_CONTENT} FROM files)",
        writer,
    )
    rows(writer, f"{REPLACE}; {REPLACE}; SELECT pg_advisory_unlock(1)")
    waits = "SELECT 1 FROM pg_locks WHERE locktype = 'advisory' AND objid = 2 AND NOT granted"
    until(lambda: rows(writer, waits), lambda: "the reader doesn't reach its second lock")
    rows(writer, f"{REPLACE}; SELECT pg_advisory_unlock(2)")
    assert answer.result() == [("", 0, "", True)]


@pytest.mark.parametrize("level", ["READ COMMITTED", "REPEATABLE READ"])
def test_objects_agree_with_rows_beside_writers(level, url, connect):
    reader = connect(url)
    rows(reader, f"{FILES}; SET default_transaction_isolation = '{level}'")
    with ThreadPoolExecutor() as pool:
        writers = [pool.submit(rows, connect(url), ";".join([REPLACE] * 40)) for _ in range(2)]
        while not all(writer.done() for writer in writers):
            assert value(reader, f"SELECT {HAS_CONTENT} FROM files")
            assert value(reader, f"SELECT {IS_LISTED} FROM files")
    assert [writer.exception() for writer in writers] == [None, None]


def test_objects_and_their_limit_outlive_the_server(postgres_node, url, connect):
    session = connect(url)
    session.autocommit = False
    file = session.lobject(mode="wb")
    file.write(b"abc" * 5000)
    rows(
        session, "SAVEPOINT s; SELECT lo_from_bytea(5, 'undone'); ROLLBACK TO s; SELECT lo_from_bytea(6, 'a')"
    )
    session.commit()
    session.lobject(file.oid, "wb").truncate(3000)
    rows(session, "SELECT lo_unlink(6)")
    session.commit()
    new_seat(postgres_node)
    session = connect(url)
    kept = "SELECT oid, encode(lo_get(oid), 'escape') FROM pg_largeobject_metadata"
    assert rows(session, kept) == [(file.oid, "abc" * 1000)]
    with pytest.raises(psycopg2.errors.ProgramLimitExceeded, match="limit of 128 MiB"):
        rows(session, "SELECT count(lo_create(0)) FROM generate_series(3, 65536)")
    assert len(rows(session, kept)) == 1
