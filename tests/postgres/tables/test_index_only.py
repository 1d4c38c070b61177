"""An index-only scan takes its values from the keys, if these give them back exactly, and reads no rows."""

from __future__ import annotations

import pytest
from tests.postgres.differential.comparison import assert_same
from tests.postgres.tables.sessions import requests_of, run

BY_INDEX = (
    "SET enable_seqscan = off; SET enable_bitmapscan = off; SET timezone = 'UTC'; SET lc_monetary = 'C'"
)
TYPES = (
    "CREATE TYPE mood AS ENUM ('sad', 'glad'); CREATE DOMAIN amount AS int;"
    "CREATE COLLATION caseless (provider = icu, locale = 'und-u-ks-level2', deterministic = false)"
)
TIMES = ["-infinity", "4713-01-01 BC", "1999-12-31 23:59:59.999999", "2000-01-01", "294276-12-31", "infinity"]
TEXTS = ["", " ", "a ", "\x01", "é😀", "long" * 50]
REVERSIBLE = {
    "bool": [False, True],
    '"char"': ["", "a", r"\377"],
    "int2": [-(2**15), -1, 0, 2**15 - 1],
    "int4": [-(2**31), -257, -256, 255, 256, 2**31 - 1],
    "int8": [-(2**63), -(2**32), -1, 0, 2**63 - 1],
    "oid": [0, 2**32 - 1],
    "money": ["-92233720368547758.08", 0, "92233720368547758.07"],
    "date": [*TIMES, "5874897-12-31"],
    "time": ["00:00", "24:00"],
    "timestamp": TIMES,
    "timestamptz": TIMES,
    "uuid": ["0" * 32, "f" * 32, "0123456789abcdef" * 2],
    "text": TEXTS,
    'varchar COLLATE "und-x-icu"': TEXTS,
    "bytea": ["", r"\x00", r"\x0001", r"\x00ff00", r"\xff", r"\xfffe"],
    "mood": ["sad", "glad"],
    "amount": [-1, 1],
}
IRREVERSIBLE = {
    "numeric": ["1.0", "1.00", "NaN"],
    "float4": ["0", "-0"],
    "float8": ["0", "-0"],
    "interval": ["1 mon", "30 days"],
    "bpchar": ["a", "a "],
    "name": ["a"],
    "text COLLATE caseless": ["a", "A"],
    "jsonb": ["1.0", "1"],
}


@pytest.mark.gate
def test_each_type_comes_back_as_it_was_written(url, connect):
    one = connect(url)
    run(one, f"{BY_INDEX}; {TYPES}; BEGIN")
    for number, (kind, values) in enumerate((REVERSIBLE | IRREVERSIBLE).items()):
        table = f"t{number}"
        rows = ", ".join(f"(1, '{value}', '{value}', -1)" for value in values)
        run(one, f"CREATE TABLE {table} (a int, up {kind}, down {kind}, z int)")
        run(one, f"CREATE INDEX ON {table} (a, up, down DESC, z)")
        shown = "(up, down, z)::text"
        written = run(one, f"INSERT INTO {table} VALUES {rows}, (1, NULL, NULL, 2) RETURNING {shown}")
        query = f"SELECT {shown} FROM {table} WHERE a = 1"
        assert sorted(run(one, query)) == sorted(written), kind
        assert ("Index Only" in str(run(one, f"EXPLAIN {query}"))) == (kind in REVERSIBLE), kind
        assert run(one, f"SELECT sum(a) FROM {table} WHERE a = 1") == [(len(written),)], kind


SCRIPT = f"""
    {BY_INDEX}; CREATE TABLE t (gone int, id int PRIMARY KEY, a int, b text COLLATE "C", n numeric, u int UNIQUE);
        ALTER TABLE t DROP gone; CREATE INDEX ON t (a DESC, b, n) INCLUDE (id);
        CREATE INDEX ON t USING hash (b) WHERE id < 9; CREATE INDEX ON t ((n + 1)) WHERE id > 20;
        INSERT INTO t SELECT i, nullif(i % 5, 0), nullif(i % 7, 0), i, nullif(i, 3) FROM generate_series(1, 30) i
    SELECT a, b FROM t ORDER BY a DESC, b
    SELECT a, b FROM t WHERE a IN (1, 2, 4) ORDER BY a, b DESC
    SELECT a, b FROM t WHERE a > 1 AND b = '2'
    SELECT a, b FROM t WHERE (a, b) > (3, '2')
    SELECT b FROM t WHERE a IS NULL AND n > 10
    SELECT id FROM t WHERE a = 1
    SELECT min(u), max(a) FROM t
    SELECT (SELECT count(*) FROM t WHERE id < 9), (SELECT count(*) FROM t WHERE id > 20), count(*) FROM t
    SELECT u, (SELECT max(b) FROM t WHERE a = o.u) FROM t o WHERE u IN (1, 2, 3, 4, 5, 99)
    B> {BY_INDEX}; BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT u FROM t WHERE u = 1
    BEGIN; DELETE FROM t WHERE a = 1; UPDATE t SET a = 1, id = -id WHERE a = 2; INSERT INTO t VALUES (0, 1, '')
    SAVEPOINT s; UPDATE t SET b = 'undone' WHERE a = 1; ROLLBACK TO s
    SELECT a, b FROM t WHERE a < 4
    DECLARE s SCROLL CURSOR FOR SELECT u, (SELECT max(b) FROM t WHERE a = o.u) FROM t o ORDER BY u
    FETCH 9 s
    UPDATE t SET u = -u WHERE a = 3
    FETCH BACKWARD 4 s
    DECLARE c CURSOR FOR SELECT u FROM t WHERE u > 3; FETCH 2 c
    UPDATE t SET b = 'current' WHERE CURRENT OF c RETURNING *
    MOVE c; DELETE FROM t WHERE CURRENT OF c RETURNING *
    COMMIT; SELECT a, b FROM t
    B> SELECT a, b FROM t
"""


@pytest.mark.gate
def test_index_only_scans_answer_as_postgresql_does(tiny_url, plain_url):
    assert not any(outcome.error for outcome in assert_same(tiny_url, plain_url, SCRIPT))


@pytest.mark.gate
def test_an_index_only_scan_reads_no_rows(url, connect):
    one = connect(url)
    run(one, "CREATE TABLE t AS SELECT i a, i b FROM generate_series(1, 100) i; CREATE INDEX ON t (a)")
    run(one, f"{BY_INDEX}; SET ourodb.use_cache = off")
    assert requests_of(one, "SELECT (SELECT a FROM t WHERE a = k) FROM generate_series(1, 50) k") < 60


def test_a_count_gets_the_values_that_it_needs(url, plain_url):
    script = """
        CREATE TABLE t AS SELECT i / 5 a, nullif(i % 4, 1) b FROM generate_series(1, 30) i
        CREATE INDEX ON t (a, b); SET enable_seqscan = off; SET enable_bitmapscan = off
        SELECT count(*) FROM t WHERE a > 1
        SELECT count(*) FROM t WHERE a > 1 AND b = 2
        SELECT count(*) FROM t WHERE a > 1 AND b + 1 = 3
        SELECT count(b) FROM t WHERE a > 1
        SELECT count(*) FILTER (WHERE b = 2) FROM t WHERE a > 1
        SELECT count((SELECT b)) FROM t WHERE a > 1
        SELECT count(*) FROM t WHERE a > 1 HAVING max(b) = 3
        SELECT count(*) FROM t WHERE a > 1 GROUP BY a
        SELECT count(*) FROM t WHERE a > 1 GROUP BY CUBE (a, b)
    """
    assert_same(url, plain_url, script)
