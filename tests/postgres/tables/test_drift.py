"""An indexed expression comes to give another result. If this fails, a search finds a wrong row or loses one."""

import pytest
from tests.postgres.differential.comparison import assert_same
from tests.postgres.tables.sessions import outcome, run

FILES = """
CREATE TABLE files (id int PRIMARY KEY, folder int, content bytea)
CREATE UNIQUE INDEX ON files (folder, (content::text))
INSERT INTO files SELECT n, n, 'abc' FROM generate_series(1, 9) n
"""
ESCAPED = "SET bytea_output = escape"


@pytest.mark.gate
def test_entries_that_a_delete_has_missed_hold_no_key_and_find_no_row(url, plain_url):
    script = f"""{FILES}
B> {ESCAPED}
B> DELETE FROM files WHERE id < 9
INSERT INTO files VALUES (11, 1, 'abc'), (2, 2, 'abc')
INSERT INTO files VALUES (12, 1, 'abc')
INSERT INTO files VALUES (2, 2, 'abc')
INSERT INTO files VALUES (13, 3, 'abc'), (14, 3, 'abc')
INSERT INTO files VALUES (13, 3, 'abc'), (14, 3, 'abc') ON CONFLICT DO NOTHING
INSERT INTO files VALUES (4, 40, 'new')
SELECT id FROM files WHERE folder = 4
SELECT id FROM files WHERE folder = 4 OR folder = 40 OR id = 4
UPDATE files SET folder = 4 WHERE id = 9
COPY files FROM STDIN
BEGIN ISOLATION LEVEL REPEATABLE READ; INSERT INTO files VALUES (16, 6, 'abc'); COMMIT
BEGIN; INSERT INTO files VALUES (17, 7, 'abc')
C> INSERT INTO files VALUES (27, 7, 'abc')
COMMIT
BEGIN; INSERT INTO files VALUES (30, 30, 'x'); {ESCAPED}; DELETE FROM files WHERE id = 30; RESET bytea_output
INSERT INTO files VALUES (31, 30, 'x'); COMMIT
SET enable_seqscan = off
SELECT id, folder FROM files ORDER BY folder DESC
"""
    assert_same(url, plain_url, script, "15\t5\tabc\n")


@pytest.mark.parametrize(
    ("predicate", "change"),
    [
        (
            "to_tsvector('plain', word) @@ 'dogs'",
            "ALTER TEXT SEARCH CONFIGURATION plain ALTER MAPPING FOR asciiword WITH english_stem",
        ),
        ("quote_ident(word) = word", "SET quote_all_identifiers = on"),
        ("length(share::text) > 9", "SET extra_float_digits = -12"),
    ],
)
def test_a_row_that_has_left_the_predicate_is_not_found(url, plain_url, predicate, change):
    script = f"""
CREATE TEXT SEARCH CONFIGURATION plain (COPY = simple)
CREATE TABLE t (word text, share float8, v int)
CREATE INDEX ON t (v) WHERE {predicate}
INSERT INTO t VALUES ('dogs', 1 / 3.0, 1)
{change}
UPDATE t SET v = 2
SELECT v FROM t WHERE v = 1 AND {predicate}
"""
    assert_same(url, plain_url, script)


@pytest.mark.gate
def test_a_row_outside_the_predicate_keeps_its_key(url, connect):
    one = connect(url)
    run(
        one,
        "CREATE TABLE t (k int, word text); CREATE UNIQUE INDEX ON t (k) WHERE length(quote_ident(word)) = 3",
    )
    run(one, "INSERT INTO t VALUES (1, 'dog'); SET quote_all_identifiers = on")
    assert outcome(one, "INSERT INTO t VALUES (1, 'a')") == "XX002"
    assert outcome(one, "INSERT INTO t VALUES (1, 'a') ON CONFLICT DO NOTHING") == "XX002"


@pytest.mark.gate
@pytest.mark.parametrize("body", ["RETURN {}", "LANGUAGE plpgsql AS 'BEGIN RETURN {}; END'"])
def test_a_row_with_only_an_outdated_entry_is_an_error(url, connect, body):
    one = connect(url)
    define = f"CREATE OR REPLACE FUNCTION g(int) RETURNS int IMMUTABLE {body}"
    run(one, f"{define.format('$1 + 0')}; CREATE TABLE t (i int PRIMARY KEY, u int)")
    run(one, "CREATE UNIQUE INDEX ON t (g(u)); INSERT INTO t VALUES (1, 1), (7, 70)")
    run(one, define.format("$1 + 1"))
    one = connect(url)
    run(one, "INSERT INTO t VALUES (2, 1); DELETE FROM t WHERE i = 1; INSERT INTO t VALUES (1, 50)")
    assert run(one, "SET enable_seqscan = off; SELECT i FROM t WHERE g(u) <= 2") == [(2,)]
    for where in ("g(u) = 71 OR i = 7", "i = 7 OR g(u) = 71"):
        assert run(one, f"SELECT i FROM t WHERE {where}") == [(7,)]
    for where in ("g(u) = 70", "g(u) < 99 OR i = 8"):
        assert outcome(one, f"SELECT * FROM t WHERE {where}") == "XX002"
    assert run(one, "REINDEX TABLE t; SELECT * FROM t WHERE g(u) = 70") == []


def test_a_claim_judges_an_old_entry_while_the_same_function_runs(url, plain_url):
    script = f"""
CREATE FUNCTION spelled(bytea) RETURNS text IMMUTABLE LANGUAGE plpgsql
    AS 'BEGIN RETURN $1::text; EXCEPTION WHEN division_by_zero THEN RETURN NULL; END'
CREATE TABLE t (id int PRIMARY KEY, content bytea, n int)
CREATE UNIQUE INDEX ON t (spelled(content), (n + 0))
INSERT INTO t SELECT n, 'abc', n FROM generate_series(1, 6) n
B> {ESCAPED}; DELETE FROM t WHERE id <= 3
INSERT INTO t SELECT n, 'new', n FROM generate_series(1, 3) n
UPDATE t SET n = n - 3 WHERE id > 3
SET enable_seqscan = off; SELECT id, n FROM t ORDER BY spelled(content), n + 0
"""
    assert_same(url, plain_url, script)
