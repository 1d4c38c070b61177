"""Large objects change together with the rows of their transaction, and outlive the server."""

import subprocess
from concurrent.futures import ThreadPoolExecutor
from difflib import unified_diff
from pathlib import Path

import psycopg2
import pytest
from tests.postgres.catalog.servers import dump, new_seat, open_store, prefix_of, rows, run, value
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


def played(programs, url):
    with Path(__file__).with_name("large_objects.sql").open() as script:
        command = [programs / "psql", "-X", "--echo-queries", url]
        done = subprocess.run(
            command, stdin=script, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=True
        )
    return done.stdout.decode().splitlines()


@pytest.mark.gate
def test_functions_queries_and_rights_answer_as_in_postgresql(postgres_programs, url, plain_url):
    differences = unified_diff(
        played(postgres_programs, plain_url), played(postgres_programs, url), lineterm=""
    )
    assert not (shown := "\n".join(differences)), shown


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


@pytest.mark.gate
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


@pytest.mark.gate
def test_objects_outlive_the_server(postgres_node, url, connect):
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
    assert value(session, "SELECT lo_create(0)") > file.oid


@pytest.mark.gate("url")
def test_writers_of_other_objects_and_pages_pass_each_other(either_url, connect):
    first, second = connect(either_url), connect(either_url)
    rows(first, "SELECT lo_from_bytea(1, repeat('a', 4096)::bytea)")
    rows(first, "BEGIN; SELECT lo_from_bytea(0, 'new'), lo_put(1, 2047, 'b')")
    rows(second, "SET lock_timeout = '5s'; SELECT lo_from_bytea(0, 'new'), lo_put(1, 2048, 'c')")
    rows(first, "COMMIT")
    assert bytes(value(second, "SELECT lo_get(1, 2046, 4)")) == b"abca"


@pytest.mark.gate
def test_a_writer_that_has_waited_works_on_the_newest_object(url, connect):
    first, second = connect(url), connect(url)
    rows(first, "SELECT lo_from_bytea(1, 'aaa'); COMMIT; BEGIN; SELECT lo_put(1, 0, 'b')")
    answer = blocked(second, "SELECT lo_put(1, 2, 'c')", first)
    rows(first, "COMMIT")
    answer.result()
    assert bytes(value(first, "SELECT lo_get(1)")) == b"bac"
    rows(first, "BEGIN; SELECT lo_put(1, 5000, 'far'); COMMENT ON LARGE OBJECT 1 IS 'old'")
    answer = blocked(second, "SELECT lo_unlink(1), lo_create(1)", first)
    rows(first, "COMMIT")
    answer.result()
    assert rows(first, "SELECT length(lo_get(1)), obj_description(1, 'pg_largeobject')") == [(0, None)]


@pytest.mark.gate("url")
def test_a_query_that_has_waited_for_a_row_of_the_catalog_tests_it_again(either_url, connect):
    first, second = connect(either_url), connect(either_url)
    append = "UPDATE pg_largeobject SET data = data || '{}' WHERE loid = 1 RETURNING encode(data, 'escape')"
    rows(first, f"SELECT lo_from_bytea(1, 'a'); COMMIT; BEGIN; {append.format('b')}")
    answer = blocked(second, append.format("c"), first)
    rows(first, "COMMIT")
    assert answer.result() == [("abc",)]


@pytest.mark.gate("url")
def test_a_repeatable_read_writes_under_the_newest_rights_and_reads_its_snapshot(either_url, connect):
    admin, user = connect(either_url), connect(either_url)
    rows(admin, "SELECT lo_from_bytea(1, 'old'); GRANT ALL ON LARGE OBJECT 1 TO pg_monitor")
    rows(user, "SET ROLE pg_monitor")
    user.set_session(isolation_level="REPEATABLE READ", autocommit=False)
    file = user.lobject(1, "rb")
    rows(admin, "SELECT lo_put(1, 0, 'new'); REVOKE UPDATE ON LARGE OBJECT 1 FROM pg_monitor")
    assert (file.read(), bytes(value(user, "SELECT lo_get(1)"))) == (b"old", b"old")
    with pytest.raises(psycopg2.errors.InsufficientPrivilege):
        rows(user, "SELECT lo_put(1, 0, 'bad')")


def test_drawn_oids_pass_those_that_clients_have_chosen(url, connect):
    session = connect(url)
    first = value(session, "SELECT lo_create(0)")
    rows(session, f"SELECT lo_from_bytea({first} + n, 'chosen') FROM generate_series(9, 50) n")
    rows(session, "BEGIN; SELECT lo_create(0) FROM generate_series(1, 5)")
    rows(
        session,
        f"SELECT lo_from_bytea({first} + 7, 'chosen'); SELECT lo_create(0) FROM generate_series(1, 60)",
    )
    rows(session, "COMMIT")
    sizes = "SELECT length(lo_get(oid)), count(*) FROM pg_largeobject_metadata GROUP BY 1 ORDER BY 1"
    assert rows(session, sizes) == [(0, 66), (6, 43)]


def requests_of(session, query):
    return value(session, f"EXPLAIN (ANALYZE, FORMAT JSON) {query}")[0]["Store Requests"]


def test_objects_cost_the_same_however_many_there_are_and_stay_out_of_the_catalog(
    postgres_node, url, connect
):
    session = connect(url)
    rows(session, "SET ROLE pg_monitor; SELECT lo_create(0)")
    load = "SELECT count(lo_from_bytea(0, 'paid')) FROM generate_series(1, {})"
    early = requests_of(session, load.format(1000))
    rows(session, load.format(34_000))
    assert requests_of(session, load.format(1000)) <= early + 3 < 30
    catalog = prefix_of(session)[:-1]
    with open_store(postgres_node) as store:
        assert len(list(store.scan(catalog, catalog + b"\xff"))) == 1
    assert value(session, "SELECT count(*) FROM pg_largeobject_metadata") == 36_001


def test_a_dump_and_vacuumlo_treat_objects_as_in_postgresql(
    postgres_programs, url, plain_url, connect, tmp_path
):
    rows(
        connect(plain_url),
        """CREATE TABLE files AS SELECT lo_from_bytea(n, repeat(n::text, n * 9)::bytea)
            FROM generate_series(1, 900, 30) n;
        SELECT lo_from_bytea(0, 'orphan');
        ALTER LARGE OBJECT 31 OWNER TO pg_monitor;
        GRANT SELECT ON LARGE OBJECT 61 TO PUBLIC;
        COMMENT ON LARGE OBJECT 91 IS 'a comment'""",
    )
    run(postgres_programs / "pg_dump", "--format=custom", f"--file={tmp_path}/dump", plain_url)
    for _ in range(2):
        run(postgres_programs / "pg_restore", "--clean", "--if-exists", f"--dbname={url}", tmp_path / "dump")
    assert dump(postgres_programs / "pg_dump", url) == dump(postgres_programs / "pg_dump", plain_url)
    for each in (url, plain_url):
        run(postgres_programs / "vacuumlo", each)
    assert dump(postgres_programs / "pg_dump", url) == dump(postgres_programs / "pg_dump", plain_url)
    assert value(connect(url), "SELECT count(*) FROM pg_largeobject_metadata") == 30


def test_drop_owned_leaves_a_database_without_objects_untouched(postgres_node, url, connect):
    """Or CREATE DATABASE could no longer give a copy of template1 another locale."""
    session = connect(url)
    rows(session, "CREATE ROLE passing; DROP OWNED BY passing; DROP ROLE passing")
    catalog = prefix_of(session)[:-1]
    with open_store(postgres_node) as store:
        assert not list(store.scan(catalog, catalog + b"\xff"))


def test_a_read_of_the_past_needs_the_present_right(url, connect):
    session = connect(url)
    rows(session, "SELECT lo_from_bytea(n, 'old') FROM generate_series(1, 2) n")
    rows(session, "GRANT SELECT ON LARGE OBJECT 1, 2 TO PUBLIC")
    rows(session, "SELECT pg_sleep(0.05)")
    then = value(session, "SELECT now()::text")
    rows(session, "SELECT pg_sleep(0.05), lo_put(1, 0, 'new'); REVOKE ALL ON LARGE OBJECT 2 FROM PUBLIC")
    rows(session, f"SET ourodb.as_of = '{then}'; SET ROLE pg_monitor")
    assert bytes(value(session, "SELECT lo_get(1)")) == b"old"
    with pytest.raises(psycopg2.errors.InsufficientPrivilege):
        rows(session, "SELECT lo_get(2)")
