"""The claims under a new parent share one request. If this fails, a child replaces a stored row, or costs a request."""

from __future__ import annotations

import pytest
from tests.postgres.differential.comparison import assert_same
from tests.postgres.tables.sessions import blocked, outcome, requests_of, run

TABLES = """CREATE TABLE p (a int, b text, PRIMARY KEY (a, b));
    CREATE TABLE c (a int, b text, n int, v int, PRIMARY KEY (a, b, n), UNIQUE (a, b, v),
        FOREIGN KEY (a, b) REFERENCES p ON DELETE CASCADE ON UPDATE CASCADE);
    CREATE TABLE g (a int, b text, n int, m int, PRIMARY KEY (a, b, n, m),
        FOREIGN KEY (a, b, n) REFERENCES c ON DELETE CASCADE ON UPDATE CASCADE);
    INSERT INTO p VALUES (1, 'xy'); INSERT INTO c VALUES (1, 'xy', 1, 1)"""
PARENT = "BEGIN; INSERT INTO p VALUES (1, 'x')"
CHILD = "INSERT INTO c VALUES (1, 'x', 1, 1)"
SCRIPTS = {
    "own duplicates": f"""
    SAVEPOINT s; {CHILD}
    ROLLBACK TO s; INSERT INTO c VALUES (1, 'x', 2, 1)
    ROLLBACK TO s; {CHILD} ON CONFLICT (a, b, n) DO UPDATE SET v = 7
    """,
    "a longer key's parent": """
    INSERT INTO c VALUES (1, 'xy', 1, 2)
    """,
    "changes": f"""
    INSERT INTO g VALUES (1, 'x', 1, 1); UPDATE c SET v = 5 WHERE b = 'x'; UPDATE c SET n = 2 WHERE b = 'x'
    {CHILD}; DELETE FROM c WHERE n = 1 AND b = 'x'; UPDATE p SET a = 2 WHERE b = 'x'
    """,
    "many": """
    INSERT INTO c SELECT 1, 'x', i, i FROM generate_series(2, 1200) i
    """,
    "a truncation": "TRUNCATE c, g",
    "an undone drop": "SAVEPOINT s; DROP TABLE c CASCADE; ROLLBACK TO s",
    "a rewrite": "ALTER TABLE c ALTER v TYPE bigint",
}


@pytest.mark.gate("own duplicates", "a longer key's parent", "changes")
@pytest.mark.parametrize("name", SCRIPTS)
def test_children_behave_as_on_postgresql(url, plain_url, name):
    own = [line.strip() for line in SCRIPTS[name].strip().splitlines()]
    steps = [TABLES, PARENT, CHILD, *own, "COMMIT", "TABLE c", "TABLE g"]
    assert_same(url, plain_url, "\n".join(steps))


@pytest.mark.gate("3")
@pytest.mark.parametrize("children", [3, 12_000])
def test_a_trigger_catches_errors_among_new_children(url, plain_url, children):
    steps = [
        TABLES,
        f"""CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN
        INSERT INTO c SELECT new.a, new.b, i, i FROM generate_series(1, {children}) i;
        BEGIN INSERT INTO c VALUES (new.a, new.b, 0, 0), (new.a, new.b, 2, -2);
        EXCEPTION WHEN unique_violation THEN INSERT INTO c VALUES (new.a, new.b, 0, -1); END;
        RETURN NULL; END$$""",
        "CREATE TRIGGER f AFTER INSERT ON p FOR EACH ROW EXECUTE FUNCTION f()",
        "INSERT INTO p VALUES (1, 'x'), (2, 'x')",
        "SELECT a, b, count(*), sum(n), sum(v) FROM c GROUP BY a, b ORDER BY a, b",
    ]
    assert not any(one.error for one in assert_same(url, plain_url, "\n".join(steps)))


@pytest.mark.gate
def test_only_the_child_of_a_new_parent_needs_no_request(url, connect):
    one = connect(url)
    run(one, TABLES)
    run(one, f"{PARENT}; {CHILD}")
    assert requests_of(one, "INSERT INTO c VALUES (1, 'x', 2, 2)") <= 0
    assert requests_of(one, "INSERT INTO c VALUES (1, 'xy', 2, 2)") > 0


@pytest.mark.parametrize(
    "then", ["SELECT 1", "DELETE FROM c WHERE b = 'x'", "SAVEPOINT s; LOCK c", "SAVEPOINT s; SELECT 1 / 0"]
)
@pytest.mark.parametrize("orphan", ["(1, 'x', 1, 9)", "(1, 'x', 9, 1)"])
def test_a_child_never_replaces_an_orphan(url, connect, orphan, then):
    one = connect(url)
    run(one, TABLES)
    run(one, f"BEGIN; SET LOCAL session_replication_role = replica; INSERT INTO c VALUES {orphan}; COMMIT")
    before = run(one, "TABLE c")
    run(one, f"{PARENT}; {CHILD}")
    outcome(one, then)
    if then.startswith("SAVEPOINT"):
        run(one, "ROLLBACK TO s")
    assert outcome(one, "COMMIT") == "23505"
    assert run(one, "TABLE c") == before


def test_a_lock_that_a_savepoint_has_undone_is_taken_again(url, connect):
    one, other = connect(url), connect(url)
    run(one, TABLES)
    run(one, f"{PARENT}; {CHILD}; SAVEPOINT s; SET work_mem = 100; ROLLBACK TO s")
    run(other, "SET session_replication_role = replica; INSERT INTO c VALUES (1, 'x', 1, 9)")
    assert outcome(one, "COMMIT") == "23505"
    assert run(one, "SELECT v FROM c WHERE b = 'x'") == [(9,)]


@pytest.mark.parametrize(
    ("parent", "child", "order", "stored", "new"),
    [
        ("int", "int", "DESC", "5", "-6"),
        ("timestamptz", "timestamp", "ASC", "'2020-01-01 01:00'", "'2020-01-01 02:00'"),
    ],
)
def test_equal_bytes_of_other_values_are_no_parent(url, connect, parent, child, order, stored, new):
    one = connect(url)
    run(one, f"SET timezone = 'Etc/GMT-1'; CREATE TABLE p (a {parent} PRIMARY KEY)")
    run(one, f"CREATE TABLE c (a {child} REFERENCES p, n int); CREATE UNIQUE INDEX ON c (a {order}, n)")
    run(one, f"INSERT INTO p VALUES ({stored}); INSERT INTO c VALUES ({stored}, 1)")
    run(one, f"BEGIN; INSERT INTO p VALUES ({new})")
    assert outcome(one, f"INSERT INTO c VALUES ({stored}, 1)") == "23505"


def test_a_child_that_comes_and_goes_keeps_the_mark_of_a_moved_row(url, connect):
    waiter, other = connect(url), connect(url)
    run(other, f"{TABLES}; INSERT INTO p VALUES (1, 'x'), (2, 'x'); {CHILD}; SELECT pg_advisory_lock(1)")
    late = "UPDATE c SET v = 3 WHERE b = 'x' AND pg_advisory_xact_lock(n)::text = ''"
    future = blocked(waiter, late, other)
    run(other, "UPDATE c SET a = 2 WHERE b = 'x'; DELETE FROM p WHERE (a, b) = (1, 'x')")
    run(other, f"{PARENT}; {CHILD}; DELETE FROM c WHERE (a, b) = (1, 'x'); COMMIT")
    run(other, "SELECT pg_advisory_unlock(1)")
    assert future.result() == "40001"
