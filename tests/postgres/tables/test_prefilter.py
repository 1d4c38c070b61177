"""A scan's own tests of simple conditions, beside PostgreSQL. If this fails, a filter loses rows or hides an error."""

from __future__ import annotations

from random import Random

import pytest
from tests.postgres.differential.comparison import assert_same
from tests.postgres.tables.sessions import run

TABLE = r"""
CREATE COLLATION caseless (provider = icu, locale = 'und-u-ks-level2', deterministic = false)
CREATE DOMAIN label AS varchar(9)
CREATE TABLE t (id int PRIMARY KEY, gone text, word text, n int, cost numeric, flag bool, code char(4), tag label,
    loose text COLLATE caseless, ratio float8, twice int GENERATED ALWAYS AS (2 * n) VIRTUAL)
INSERT INTO t SELECT i, nullif(repeat('x', i % 5), ''), w, nullif(i % 11, 3), i % 7, i % 3 = 0, left(w, 2),
        left(w, 9), w, (ARRAY['NaN', '-0', '0', '1.5'])[1 + i % 5]::float8
    FROM generate_series(1, 400) i, coalesce((ARRAY['', 'a', 'ab', 'AB', 'a%b', 'a_b', 'a\b', 'é😀b', '(', 'bab',
        repeat('z', 200) || 'ab', repeat('z', 9000) || 'ab',
        (SELECT string_agg(md5(j::text), '') FROM generate_series(1, 150) j)])[1 + i % 14]) w
ALTER TABLE t DROP gone, ADD late int DEFAULT 7
UPDATE t SET late = nullif(n, 5) WHERE id % 2 = 0
SELECT count(*) FROM t
"""
FOUND = "SELECT count(*), sum(id) FROM t WHERE"
PATTERNS = ["", "%", "ab", "%ab%", "a_b", r"a\%b", r"a\_%", r"%\\b", r"\a\b", "%😀_", "_b%", "%z%ab", "a "]
CONDITIONS = [
    *(f"{column} LIKE '{each}'" for column in ("word", "code", "tag") for each in PATTERNS),
    *(f"n {sign} 5" for sign in ("=", "<>", "<", ">=")),
    *(
        "8 < n",
        "n = 5000000000",
        "n IS NULL",
        "cost > 4",
        "flag",
        "NOT flag",
        "twice = 4",
        "late = 7",
        "late < 2",
    ),
    *("ratio = 0", "ratio > 2", "word = 'ab'", "word > 'y'", "code = 'a'", "tag = 'a'", "loose = 'ab'"),
    *("loose LIKE 'ab'", "word NOT LIKE '%b'", "'ab' LIKE word", "word = repeat('z', 9000) || 'ab'"),
]
CROSSINGS = rf"""
{FOUND} word LIKE 'a\' AND n = 99
{FOUND} 'abc' ~ word AND n = 99
SET plan_cache_mode = force_generic_plan; PREPARE search AS {FOUND} n = $1 AND word LIKE $2
EXECUTE search(1, '%ab')
EXECUTE search(NULL, '%ab')
EXECUTE search(2, 'a_b')
CREATE FUNCTION with_n(int) RETURNS SETOF int LANGUAGE sql AS 'SELECT id FROM t WHERE n = $1'
SELECT sum(id * i) FROM (SELECT i, with_n(i) id FROM generate_series(1, 4) i) found
SELECT sum((SELECT sum(id) FROM t WHERE n = i)) FROM generate_series(1, 4) i
CREATE TEMP SEQUENCE calls
CREATE FUNCTION seen(int) RETURNS bool LANGUAGE plpgsql COST 0.001 AS $$BEGIN RETURN nextval('calls') > 0; END$$
{FOUND} seen(id) AND n = 1
SELECT currval('calls')
CREATE TABLE parts (id int, n int) PARTITION BY RANGE (id); CREATE TABLE part (n int, id int)
ALTER TABLE parts ATTACH PARTITION part DEFAULT; INSERT INTO parts SELECT id, n FROM t ORDER BY id
SELECT sum(id) FROM parts WHERE n = 4
BEGIN; DECLARE c SCROLL CURSOR FOR SELECT id FROM part WHERE n = 4
FETCH 9 FROM c
FETCH BACKWARD 3 FROM c
FETCH ALL FROM c
FETCH BACKWARD ALL FROM c
FETCH 2 FROM c
UPDATE part SET n = 5 WHERE CURRENT OF c RETURNING id
UPDATE t SET n = 2 WHERE n = 1 AND word LIKE '%b'
{FOUND} n = 2
B> DELETE FROM t WHERE n = 1
COMMIT
{FOUND} n < 3
"""


@pytest.mark.parametrize("server", ["url", "tiny_url"])
def test_filters_give_postgresqls_rows_and_errors(server, request, plain_url):
    chance = Random(1)
    filters = CONDITIONS + [" AND ".join(chance.sample(CONDITIONS, 2)) for _ in range(40)]
    script = TABLE + "\n".join(f"{FOUND} {each}" for each in filters) + CROSSINGS
    outcomes = assert_same(request.getfixturevalue(server), plain_url, script)
    assert [each.error for each in outcomes if each.error] == ["22025", "2201B"]


@pytest.mark.gate("url")
def test_the_rejected_rows_are_counted(either_url, connect):
    one, read = connect(either_url), "SELECT pg_stat_get_xact_tuples_returned('t'::regclass)"
    run(one, "CREATE TABLE t AS SELECT i % 100 AS n FROM generate_series(1, 3000) i")
    [(before,)] = run(one, f"BEGIN; SELECT count(*) FROM t; {read}")
    [([report],)] = run(one, "EXPLAIN (ANALYZE, FORMAT JSON) SELECT * FROM t WHERE n = 0 LIMIT 25")
    assert report["Plan"]["Plans"][0]["Rows Removed by Filter"] == 25 * 99
    assert run(one, read) == [(before + 2500,)]
