"""Constraints that are checked in batches raise PostgreSQL's errors, and no two servers commit conflicting rows."""

from __future__ import annotations

import io
from concurrent.futures import ThreadPoolExecutor
from random import Random
from typing import Any

import psycopg2
import pytest
from tests.postgres.differential.comparison import MISTYPED
from tests.postgres.servers.sessions import ended, waiting
from tests.postgres.tables.sessions import outcome, requests_of, run

EXTENSIONS = "CREATE EXTENSION citext; CREATE EXTENSION hstore; CREATE EXTENSION btree_gist"
NAMES = "CREATE TABLE t (id int PRIMARY KEY, name citext UNIQUE {}, n int CHECK (n > 0))"
RANGES = """CREATE TABLE t (id int PRIMARY KEY, room int, during int4range,
    EXCLUDE USING gist (room WITH =, during WITH &&) {})"""
LOWERED = 'CREATE TABLE t (id int PRIMARY KEY, name text COLLATE "en-x-icu"); CREATE UNIQUE INDEX ON t (lower(name))'
FAMILY = """CREATE TABLE p (id int PRIMARY KEY); INSERT INTO p SELECT generate_series(1, 12);
    CREATE TABLE t (id int PRIMARY KEY, p int DEFAULT 12 REFERENCES p {}, name citext, {}); CREATE INDEX ON t (p);
    INSERT INTO t SELECT i, i, 'n' || i % 9 FROM generate_series(1, 10) i"""


def copy(*lines: str) -> str:
    return "\n".join(["COPY t FROM STDIN (FORMAT csv)", *lines])


SCRIPTS = {
    "the first duplicate of a statement": [
        NAMES.format(""),
        "INSERT INTO t VALUES (1, 'a'), (2, 'b'), (3, 'B'), (4, 'A')",
        copy("1,a,", "2,b,", "3,B,", "4,A,"),
        "INSERT INTO t VALUES (1, 'a'), (2, 'b'), (3, NULL), (4, NULL)",
        "INSERT INTO t VALUES (5, 'A'), (1, 'z')",
        "INSERT INTO t VALUES (1, 'z'), (5, 'A')",
        copy("5,A,", "1,z,"),
        "INSERT INTO t VALUES (5, 'c', 1), (6, 'B', 1), (7, 'd', 0)",
        "INSERT INTO t VALUES (5, 'c', 0), (6, 'B', 1)",
        "INSERT INTO t SELECT i, CASE WHEN i = 1500 THEN 'A' ELSE 'x' || i END FROM generate_series(5, 1600) i",
        "WITH unread AS (INSERT INTO t VALUES (5, 'c'), (6, 'd'), (7, 'B')) SELECT 1",
    ],
    "a key that a later row frees": [
        NAMES.format("") + "; INSERT INTO t VALUES (1, 'a'), (2, 'b'), (3, 'c'), (4, 'd')",
        "UPDATE t SET name = chr(ascii(name) + 1)",
        "UPDATE t SET name = chr(ascii(name) - 1)",
        "UPDATE t SET name = upper(name), id = id + 10",
        "WITH gone AS (DELETE FROM t RETURNING *) INSERT INTO t SELECT -id, name FROM gone",
    ],
    "a duplicate in a function": [
        NAMES.format("") + "; INSERT INTO t VALUES (1, 'a')",
        """CREATE FUNCTION tried(i int) RETURNS int LANGUAGE plpgsql AS $$BEGIN
        INSERT INTO t VALUES (i, 'x' || i), (-i, 'A'); RETURN 1;
        EXCEPTION WHEN unique_violation THEN RETURN 2; END$$""",
        "INSERT INTO t SELECT i, 'y' || i, tried(i + 10) FROM generate_series(2, 5) i",
        "INSERT INTO t SELECT i, 'Y' || i - 4, tried(i + 10) FROM generate_series(6, 9) i",
    ],
    "a deferrable key": [
        NAMES.format("DEFERRABLE"),
        "INSERT INTO t VALUES (1, 'a'), (2, 'b'), (3, 'B'), (4, 'A')",
        copy("1,a,", "2,b,", "3,B,", "4,A,"),
        "INSERT INTO t SELECT i, chr(96 + i) FROM generate_series(1, 9) i",
        "UPDATE t SET name = chr(ascii(name) + 1)",
        "UPDATE t SET name = chr(ascii(name) + 1) WHERE id < 9",
        "BEGIN; SET CONSTRAINTS ALL DEFERRED",
        copy("20,B,", "21,x,", "22,C,"),
        "DELETE FROM t WHERE id = 1; UPDATE t SET n = 1 WHERE id = 22",
        "COMMIT",
    ],
    "a deferred key": [
        NAMES.format("INITIALLY DEFERRED"),
        "BEGIN; INSERT INTO t SELECT i, chr(96 + i) FROM generate_series(1, 9) i",
        "CREATE INDEX ON t (n)",
        "COMMIT",
        "BEGIN; INSERT INTO t VALUES (10, 'x'), (11, 'A'), (12, 'y')",
        "CREATE INDEX ON t (n)",
        "ROLLBACK",
        "BEGIN; SAVEPOINT s; INSERT INTO t VALUES (10, 'x'), (11, 'A'); ROLLBACK TO s",
        "INSERT INTO t VALUES (10, 'C'), (11, 'B'); SAVEPOINT s; DELETE FROM t WHERE id IN (2, 3)",
        "SET CONSTRAINTS ALL IMMEDIATE",
        "ROLLBACK TO s; DELETE FROM t WHERE id = 3",
        "COMMIT",
    ],
    "a deferrable key beside a foreign key": [
        FAMILY.format("", "n int UNIQUE DEFERRABLE") + "; UPDATE t SET n = id",
        "INSERT INTO t VALUES (20, 1, '', 1), (21, 99, '', 21)",
        "INSERT INTO t VALUES (20, 99, '', 20), (21, 1, '', 1)",
        "INSERT INTO t VALUES (20, 99, '', 1), (21, 1, '', 21)",
        copy("20,1,,1", "21,99,,21"),
        "UPDATE t SET n = greatest(n, 2), p = p + 3",
        "BEGIN; SET CONSTRAINTS ALL DEFERRED",
        "INSERT INTO t VALUES (20, 1, '', 1), (21, 99, '', 21)",
        "ROLLBACK",
    ],
    "ranges": [
        RANGES.format(""),
        "INSERT INTO t SELECT i, i % 2, int4range(i * 10, i * 10 + 20) FROM generate_series(1, 60) i",
        "INSERT INTO t VALUES (70, 0, '[-9000,5)'), (71, 1, '[700,)'), (72, 1, 'empty'), (73, NULL, '(,)')",
        "INSERT INTO t VALUES (80, 2, '[1,2)'), (81, 2, '[2,3)'), (82, 1, '[6,7)'), (83, 0, '[-77,-76)')",
        "INSERT INTO t VALUES (80, 2, '[1,2)'), (81, 2, '[2,3)'), (82, 1, '[6,7)'), (83, 1, '[90000,90001)')",
        copy('80,2,"[1,200)"', '81,3,"[2,3)"', '82,2,"[199,201)"', '1,4,"[1,2)"'),
        "UPDATE t SET during = int4range(lower(during) + 1, upper(during) + 1) WHERE id <= 60",
        "UPDATE t SET during = int4range(lower(during) - 1, upper(during) - 1) WHERE id <= 60",
        """INSERT INTO t SELECT i, 0, int4range(i * 4, i * 4 + 5) FROM generate_series(150, 165) i
        ON CONFLICT DO NOTHING""",
    ],
    "deferred ranges": [
        RANGES.format("INITIALLY DEFERRED"),
        "INSERT INTO t SELECT i, 1, int4range(i * 10, i * 10 + 10) FROM generate_series(1, 20) i",
        "UPDATE t SET during = int4range(lower(during) + 1, upper(during) + 1)",
        "BEGIN; UPDATE t SET during = int4range(lower(during) + 1, upper(during) + 1) WHERE id < 20",
        "COMMIT",
    ],
    "an expression that may drift": [
        LOWERED + "; INSERT INTO t VALUES (1, 'a'), (2, 'b'), (3, 'c'), (4, 'd')",
        "UPDATE t SET name = upper(name)",
        "UPDATE t SET name = chr(ascii(name) + 1)",
        "UPDATE t SET name = chr(ascii(name) - 1)",
        "WITH gone AS (DELETE FROM t RETURNING *) INSERT INTO t SELECT -id, name FROM gone",
        "INSERT INTO t VALUES (5, 'a')",
    ],
    "a delete that computes other rows' keys": [
        r"CREATE TABLE t (id int PRIMARY KEY, b bytea DEFAULT '\x41')",
        "CREATE UNIQUE INDEX ON t ((id + length(b::text)))",
        "INSERT INTO t SELECT generate_series(1, 9)",
        "SET bytea_output = escape; DELETE FROM t WHERE id BETWEEN 5 AND 8; RESET bytea_output",
        "INSERT INTO t VALUES (20, 'x'), (0, 'xy'), (21, 'x')",
        "INSERT INTO t VALUES (5, 'x'), (6, 'x')",
    ],
    "cascades into a unique key": [
        FAMILY.format("ON DELETE SET DEFAULT ON UPDATE CASCADE", "UNIQUE (p, name)"),
        "DELETE FROM p WHERE id < 11",
        "UPDATE p SET id = -id WHERE id < 12",
        "DELETE FROM p WHERE id BETWEEN -9 AND -1",
    ],
    "cascades into a deferrable key": [
        FAMILY.format("ON DELETE SET DEFAULT", "UNIQUE (p, name) DEFERRABLE"),
        "DELETE FROM p WHERE id < 11",
        "DELETE FROM p WHERE id < 10",
    ],
    "upserts that come to no function of the index": [
        "CREATE FUNCTION tenth(i int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN 100 / i; END'",
        "CREATE TABLE t (id int PRIMARY KEY, n int); CREATE UNIQUE INDEX ON t (tenth(n)) WHERE id > 0",
        "INSERT INTO t SELECT i, i FROM generate_series(-5, 9) i ON CONFLICT (tenth(n)) WHERE id > 0 DO NOTHING",
        "INSERT INTO t SELECT i, i - 7 FROM generate_series(1, 12) i ON CONFLICT DO NOTHING",
        "INSERT INTO t SELECT i, i - 7 FROM generate_series(1, 9) i ON CONFLICT (id) DO UPDATE SET n = t.n",
    ],
    "upserts": [
        NAMES.format("") + "; INSERT INTO t VALUES (1, 'a', 1), (2, 'b', 1), (3, 'c', 1)",
        "INSERT INTO t VALUES (4, 'A'), (5, 'x'), (6, 'X'), (5, 'y'), (1, 'z'), (7, 'Z') ON CONFLICT DO NOTHING",
        "INSERT INTO t VALUES (8, 'A'), (9, 'q'), (10, 'B'), (11, 'a') ON CONFLICT (name) DO UPDATE SET n = 2",
        "INSERT INTO t VALUES (8, 'A'), (9, 'q'), (10, 'B'), (11, 'a') ON CONFLICT (name) DO UPDATE SET name = t.id",
        "INSERT INTO t VALUES (20, 'r'), (1, 's'), (21, 'C'), (2, 't') ON CONFLICT (id) DO UPDATE SET n = 3",
        "INSERT INTO t SELECT 60 / i, i FROM generate_series(5, -1, -1) i ON CONFLICT (name) DO NOTHING",
        "INSERT INTO t SELECT 3 / i, i FROM generate_series(5, -1, -1) i ON CONFLICT (name) DO NOTHING",
    ],
}


def report(session: Any, statement: str) -> Any:
    """The statement's outcome. An error gives its texts, and COPY's error its line too."""
    head, _, lines = statement.partition("\n")
    try:
        if not head.startswith("COPY"):
            return run(session, statement)
        with session.cursor() as cursor:
            return cursor.copy_expert(head, io.StringIO(lines))
    except psycopg2.Error as error:
        if not error.pgcode or error.pgcode in MISTYPED:
            raise
        said = error.diag
        line = said.context if head.startswith("COPY") else None
        return error.pgcode, said.message_primary, said.message_detail, said.constraint_name, line


@pytest.mark.parametrize("name", SCRIPTS)
@pytest.mark.parametrize("ours", ["url", "tiny_url"])
def test_errors_name_the_rows_that_postgresql_names(request, plain_url, connect, ours, name):
    sessions = connect(request.getfixturevalue(ours)), connect(plain_url)
    for statement in [EXTENSIONS, *SCRIPTS[name], "SELECT t::text FROM t ORDER BY id"]:
        found, wanted = (report(session, statement) for session in sessions)
        assert found == wanted, statement


RULES = {
    "hashed": ("v hstore UNIQUE", "hstore('k', {}::text)", "23505"),
    "deferrable": ("v int UNIQUE DEFERRABLE", "{}", "23505"),
    "deferred": ("v int UNIQUE INITIALLY DEFERRED", "{}", "23505"),
    "ranges": ("v int4range, EXCLUDE USING gist (v WITH &&)", "int4range({0} * 9, {0} * 9 + 9)", "23P01"),
}
"""For each kind of constraint: the column, its value for a number, and the SQLSTATE of a conflict."""


def table(rule: str) -> str:
    return f"{EXTENSIONS}; CREATE TABLE t (id int GENERATED BY DEFAULT AS IDENTITY PRIMARY KEY, {RULES[rule][0]})"


def insert(rule: str, numbers: Any) -> str:
    return f"INSERT INTO t (v) SELECT {RULES[rule][1].format('i')} FROM unnest(ARRAY{list(numbers)}) i"


@pytest.mark.gate("ours-hashed", "ours-deferrable", "ours-deferred")
@pytest.mark.parametrize("rule", RULES)
def test_a_batch_waits_for_another_server_and_sees_its_outcome(anywhere, rule):
    a, b = anywhere.a, anywhere.b
    run(a, table(rule))
    for first, change, end, wanted in (
        (0, insert(rule, range(39, 80)), "COMMIT", RULES[rule][2]),
        (0, "DELETE FROM t", "ROLLBACK", RULES[rule][2]),
        (0, "DELETE FROM t", "COMMIT", 40),
        (100, insert(rule, range(139, 180)), "ROLLBACK", 40),
    ):
        run(a, f"BEGIN; {change}")
        waiter = waiting(b, insert(rule, range(first, first + 40)))
        run(a, end)
        assert ended(waiter) == [wanted], change


@pytest.mark.gate("ours-hashed", "ours-ranges")
@pytest.mark.parametrize("rule", ["hashed", "ranges"])
def test_a_waiting_batch_holds_no_later_row(anywhere, rule):
    a, b = anywhere.a, anywhere.b
    run(a, table(rule))
    run(a, f"BEGIN; SET LOCAL lock_timeout = '60s'; {insert(rule, [500])}")
    waiter = waiting(b, insert(rule, range(100, 1000, 100)))
    assert run(a, insert(rule, [600, 900])) == 2
    run(a, "ROLLBACK")
    assert ended(waiter) == [9]


@pytest.mark.gate("ours")
def test_an_upsert_waits_for_a_row_without_its_guard(anywhere):
    a, b = anywhere.a, anywhere.b
    run(a, table("hashed"))
    run(a, insert("hashed", [1]))
    run(a, "BEGIN; SELECT FROM t FOR UPDATE")
    waiter = waiting(
        b, f"{insert('hashed', [1])} ON CONFLICT (v) DO UPDATE SET v = 'k=>changed' RETURNING v -> 'k'"
    )
    assert outcome(a, "DELETE FROM t; COMMIT") == -1
    assert ended(waiter) == [[("1",)]]


@pytest.mark.gate("ours-hashed", "ours-deferrable", "ours-deferred")
@pytest.mark.parametrize("rule", RULES)
def test_racing_batches_commit_no_conflicting_rows(anywhere, rule):
    def write(number: int) -> int:
        """Returns by how many rows the session's commits have grown the table."""
        random, session, growth = Random(number), anywhere.all[number], 0
        for _ in range(25):
            numbers = sorted(random.sample(range(150), 5))
            values = ", ".join(RULES[rule][1].format(one) for one in numbers)
            is_delete = random.random() < 0.3
            skips = " ON CONFLICT DO NOTHING" * ("DEFERR" not in RULES[rule][0] and random.random() < 0.3)
            done = outcome(
                session,
                f"DELETE FROM t WHERE v IN ({values})" if is_delete else insert(rule, numbers) + skips,
            )
            assert isinstance(done, int) or done in (RULES[rule][2], "40P01")
            growth += 0 if isinstance(done, str) else -done if is_delete else done
        return growth

    run(anywhere.a, table(rule))
    with ThreadPoolExecutor(3) as threads:
        count = sum(threads.map(write, range(3)))
    assert count > 0
    assert anywhere.everywhere("SELECT count(*), count(DISTINCT v) FROM t") == [(count, count)]


@pytest.mark.gate
@pytest.mark.parametrize("rule", RULES)
def test_one_row_takes_few_requests(url, connect, rule):
    one = connect(url)
    run(one, table(rule))
    run(one, insert(rule, range(300)))
    counts = [requests_of(one, insert(rule, [number])) for number in range(400, 404)]
    assert min(counts) <= (5 if rule == "hashed" else 4)


@pytest.mark.parametrize("rule", RULES)
def test_a_load_of_an_empty_table_finds_a_conflict_with_its_stored_part(tiny_url, plain_url, connect, rule):
    sessions = connect(tiny_url), connect(plain_url)
    rows = f"SELECT i || ',\"' || {RULES[rule][1].format('(i % 300)')}::text || '\"' FROM generate_series(1, 301) i"
    for session in sessions:
        run(session, table(rule))
    lines = [line for (line,) in run(sessions[1], rows)]
    for statement in (copy(*lines), copy(*lines[:-1]), "SELECT count(*) FROM t"):
        found, wanted = (report(session, statement) for session in sessions)
        assert found == wanted
