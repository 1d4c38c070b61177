"""Statements that outgrow the buffer, and the limits of the others."""

from __future__ import annotations

import io
from collections.abc import Iterable
from random import Random
from typing import Any

import psycopg2
import pytest
from tests.harness.variants import sampled
from tests.postgres.rings import postgres_ring
from tests.postgres.tables.sessions import outcome, run

NOISE = Random(1).randbytes(4000).hex()
ROWS_OVER_BUFFER = 2200
COLUMNS = "(id int PRIMARY KEY, u int UNIQUE, padding text STORAGE EXTERNAL)"
COUNTS = "SELECT (SELECT count(*) FROM t), (SELECT count(*) FROM t WHERE u BETWEEN -99999 AND 0)"
STORAGE = "SELECT pg_relation_filenode('t')"
COPIES = [("little_url", 250, 500), ("url", 2500, 9000)]
"""Each number of rows overfills its server's buffer. The last is also over the limit of a commit."""


def copy(connection: Any, keys: Iterable[int]) -> None:
    lines = "".join(f"{key}\t{-key}\t{NOISE}\n" for key in keys)
    connection.cursor().copy_expert("COPY t FROM STDIN", io.StringIO(lines))


@pytest.fixture(scope="module")
def little_node(postgres_programs):
    """Its memory allows a transaction 64,000 keys, so a megabyte fills the buffer."""
    with postgres_ring("--memory-mb=256") as ring:
        yield ring


@pytest.fixture
def little_url(little_node):
    with little_node.postgres_database() as url:
        yield url


@pytest.mark.usefixtures("postgres_programs")
@pytest.mark.parametrize(("server", "undone", "kept"), sampled(COPIES, usual=COPIES[:1]))
def test_a_large_copy_joins_old_rows_and_keeps_its_constraints(request, connect, server, undone, kept):
    one = connect(request.getfixturevalue(server))
    run(one, f"CREATE TABLE t {COLUMNS}; ALTER TABLE t ADD FOREIGN KEY (id) REFERENCES t INITIALLY DEFERRED")
    copy(one, range(10))
    storage = run(one, STORAGE)
    run(one, "BEGIN; DELETE FROM t WHERE id = 0; SAVEPOINT s")
    with pytest.raises(psycopg2.errors.UniqueViolation, match=f"COPY t, line {undone - 9}"):
        copy(one, [*range(10, undone), 5])
    assert run(one, f"ROLLBACK TO s; {COUNTS}") == [(9, 9)]
    copy(one, range(10, kept))
    assert run(one, f"COMMIT; {COUNTS}") == [(kept - 1, kept - 1)]
    assert run(one, STORAGE) == storage


def test_a_commit_of_over_64_mib_leaves_the_table_in_place(url, connect):
    one = connect(url)
    run(one, f"CREATE TABLE t {COLUMNS}; INSERT INTO t SELECT generate_series(1, 650)")
    storage = run(one, STORAGE)
    run(one, "UPDATE t SET padding = repeat('x', 105000)")
    assert run(one, "SELECT count(*) FROM t WHERE padding = repeat('x', 105000)") == [(650,)]
    assert run(one, STORAGE) == storage


def test_a_transaction_locks_and_writes_more_keys_than_fit_into_memory(little_url, connect):
    one = connect(little_url)
    storage = run(one, f"CREATE TABLE t (n int PRIMARY KEY); INSERT INTO t VALUES (0); {STORAGE}")
    run(one, "SET ourodb.escalation_keys = 0; COPY t FROM PROGRAM 'seq 65000'")
    assert run(one, "DELETE FROM t WHERE n > 1") == 64_999
    assert run(one, "TABLE t") == [(0,), (1,)]
    assert run(one, STORAGE) == storage


def test_a_large_copy_waits_for_no_reader_of_an_empty_table(little_url, connect):
    one, reader = connect(little_url), connect(little_url)
    run(one, f"CREATE TABLE t {COLUMNS}")
    run(reader, "BEGIN; TABLE t")
    copy(one, range(250))
    assert run(reader, COUNTS) == [(250, 250)]


@pytest.mark.parametrize("has_rows", [False, True])
def test_a_large_copy_locks_an_empty_partition_only_if_all_are_empty(little_url, connect, has_rows):
    one = connect(little_url)
    run(
        one,
        """CREATE TABLE t (id int PRIMARY KEY, u int, padding text STORAGE EXTERNAL) PARTITION BY RANGE (id);
        CREATE TABLE older PARTITION OF t FOR VALUES FROM (-9) TO (0); CREATE TABLE newer PARTITION OF t DEFAULT""",
    )
    copy(one, [-1] * has_rows)
    run(one, "BEGIN")
    copy(one, range(250))
    reading = "BEGIN; LOCK t IN ACCESS SHARE MODE NOWAIT; SELECT count(*) FROM t"
    assert outcome(connect(little_url), reading) == ([(1,)] if has_rows else "55P03")
    assert run(one, "COMMIT; SELECT count(*) FROM t") == [(250 + has_rows,)]


def test_a_large_migration_goes_on_after_a_rewrite(little_url, connect):
    one = connect(little_url)
    run(one, "CREATE TABLE a AS SELECT generate_series(1, 33000) n; CREATE TABLE b AS TABLE a")
    run(one, "UPDATE a SET n = 1; ALTER TABLE a ALTER n TYPE bigint; UPDATE b SET n = 1")
    assert run(one, "SELECT sum(n) FROM (TABLE a UNION ALL TABLE b) every") == [(66_000,)]


def test_long_values_count_as_no_rows_of_a_transaction(little_url, connect):
    one = connect(little_url)
    run(one, "CREATE TABLE t (a text STORAGE EXTERNAL)")
    run(one, "INSERT INTO t SELECT repeat('a', 2100 * (i <= 200)::int) FROM generate_series(1, 63900) i")
    assert run(one, "SELECT count(*), sum(length(a)) FROM t") == [(63_900, 200 * 2100)]


def test_the_long_values_of_undone_storage_make_room(url, connect):
    one = connect(url)
    run(one, "CREATE TABLE t (a text STORAGE EXTERNAL); BEGIN; SAVEPOINT s")
    run(one, "TRUNCATE t; INSERT INTO t VALUES (repeat('a', 2000000)); ROLLBACK TO s;" * 100)
    assert run(one, "COMMIT; SELECT count(*) FROM t") == [(0,)]


@pytest.mark.gate
def test_a_rollback_undoes_a_copy_into_a_table_of_the_same_transaction(url, connect):
    one = connect(url)
    run(one, f"BEGIN; CREATE TABLE t {COLUMNS}; SAVEPOINT s")
    storage = run(one, STORAGE)
    copy(one, range(ROWS_OVER_BUFFER))
    assert run(one, STORAGE) != storage
    run(one, "ROLLBACK TO s; RELEASE s")
    copy(one, range(400))
    assert run(one, STORAGE) == storage
    run(one, "DELETE FROM t WHERE id < 100; SAVEPOINT s")
    copy(one, range(400, 800))
    assert run(one, f"ROLLBACK TO s; COMMIT; {COUNTS}") == [(300, 300)]


def test_builds_and_rewrites_load_their_spaces(url, connect):
    one = connect(url)
    run(one, "SET maintenance_work_mem = '1MB'")
    run(one, f"CREATE TABLE t AS SELECT i * 7 % 500 id, -i u, '{NOISE}' p FROM generate_series(1, 500) i")
    assert outcome(one, "CREATE UNIQUE INDEX ON t ((id % 499), p)") == "23505"
    run(one, "CREATE INDEX ON t (u, p)")
    for statement in (
        "ALTER TABLE t ADD PRIMARY KEY (id)",
        "ALTER TABLE t ALTER id TYPE numeric",
        "VACUUM FULL t",
    ):
        run(one, statement)
        assert run(one, COUNTS) == [(500, 500)]
        assert run(one, "SELECT u FROM t WHERE id = 14") == [(-2,)]
    assert run(one, "ANALYZE t; SELECT reltuples FROM pg_class WHERE relname = 't'") == [(500,)]


def test_what_the_store_cannot_do_is_refused(url, connect):
    one = connect(url)
    run(one, "CREATE TABLE t (k text PRIMARY KEY, v text)")
    [(ctid,)] = run(one, "INSERT INTO t VALUES ('x') RETURNING ctid")
    assert outcome(one, "INSERT INTO t VALUES (repeat('x', 9000))") == "54000"
    assert run(one, "SELECT k FROM t WHERE k < repeat('x', 99000)") == [("x",)]
    assert run(one, "SELECT k FROM t WHERE k = repeat('x', 99000)") == []
    assert run(one, "UPDATE t SET v = repeat('x', 4 << 20); SELECT length(v) FROM t") == [(4 << 20,)]
    run(one, "ALTER TABLE t ALTER v SET STORAGE PLAIN")
    assert outcome(one, "UPDATE t SET v = repeat('x', 4 << 20)") == "54000"
    assert outcome(one, f"SELECT ctid FROM t; DELETE FROM t WHERE ctid = '{ctid}'") == "0A000"
    assert outcome(one, "SELECT k FROM t WHERE ctid BETWEEN '(0,0)' AND '(1000,0)'") == [("x",)]
    assert run(one, "SELECT k FROM t WHERE ctid BETWEEN '(0,0)' AND '(4294967295,0)'") == [("x",)]
    assert run(one, "DELETE FROM t WHERE ctid > (SELECT min(ctid) FROM t)") == 0


@pytest.mark.gate
def test_an_older_cursor_never_sees_a_later_build_or_load(url, connect):
    one = connect(url)
    run(one, "CREATE TABLE t (id int, u int, padding text STORAGE EXTERNAL)")
    body = "BEGIN RETURN (SELECT count(*) FROM t WHERE id = 1); END"
    run(one, f"CREATE FUNCTION n() RETURNS bigint STABLE LANGUAGE plpgsql AS '{body}'")
    declare = "DECLARE c CURSOR FOR SELECT n()"
    for before, build in [
        ("", "CREATE INDEX ON t (id)"),
        ("", "ALTER TABLE t ADD PRIMARY KEY (id)"),
        ("CREATE INDEX i ON t (u)", "CLUSTER t USING i"),
        ("", ""),
        ("TRUNCATE t", ""),
    ]:
        run(one, f"BEGIN; {before}; {declare}")
        copy(one, range(2 if build else 400 if before else ROWS_OVER_BUFFER))
        assert run(one, f"{build}; SELECT n()") == [(1,)]
        assert outcome(one, "FETCH c") == "0A000"
        run(one, "ROLLBACK")
