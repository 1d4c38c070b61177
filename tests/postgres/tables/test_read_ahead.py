"""Lookups that no batch can foresee take few requests if their keys lie close, and little more work if they don't."""

from __future__ import annotations

from textwrap import dedent

import pytest
from tests.postgres.differential.comparison import assert_same
from tests.postgres.tables.sessions import outcome, requests_of, run

FUNCTIONS = """CREATE FUNCTION by_id(k int) RETURNS int STABLE LANGUAGE plpgsql
        AS 'BEGIN RETURN (SELECT n FROM p WHERE id = k); END';
    CREATE FUNCTION by_group(k int) RETURNS int STABLE LANGUAGE plpgsql
        AS 'BEGIN RETURN (SELECT sum(n) FROM p WHERE half = k); END'"""
TABLE = f"""CREATE TABLE p (id int PRIMARY KEY, half int, n int) WITH (autovacuum_enabled = off);
    CREATE INDEX ON p (half); {FUNCTIONS}; SET enable_seqscan = off"""


def refill(count: int) -> str:
    """The cache lacks the rows of a table's new storage."""
    return f"TRUNCATE p; INSERT INTO p SELECT i, i / 2, i FROM generate_series(1, {count}) i"


def await_intents(session) -> None:
    """A window would give up at an intent of the last commit, whereas these reads wait until it is resolved."""
    reads = "SELECT count(*) FROM p WHERE id > 0; SELECT count(*) FROM p WHERE half >= 0"
    run(session, f"SET LOCAL ourodb.use_cache = off; {reads}")


def lookups(call: str, count: int) -> str:
    return f"SELECT sum({call}) FROM generate_series(1, {count}) i"


CLOSE = {
    "ascending": "by_id(10 * i)",
    "descending": "by_id(10000 - 10 * i)",
    "shuffled": "by_id(i * 7919 % 10000)",
    "absent": "by_id(-i)",
    "by an index": "by_group(5 * i)",
}


def test_close_keys_take_few_requests_in_any_order(url, connect):
    one = connect(url)
    run(one, TABLE)
    requests = {}
    for name, call in CLOSE.items():
        run(one, refill(10000))
        await_intents(one)
        requests[name] = requests_of(one, lookups(call, 1000))
        assert run(one, "SELECT count(*), sum(n) FROM p") == [(10000, 10000 * 10001 // 2)]
    assert {name: count for name, count in requests.items() if count > 120} == {}


def test_distant_keys_bring_few_rows_despite_a_popular_one(url, connect):
    """The 32nd key brings a window, in which the popular key lies."""
    one = connect(url)
    run(one, f"{TABLE}; DROP INDEX p_half_idx; {refill(50000)}")
    await_intents(one)
    run(one, lookups("by_id(500 * i) + CASE WHEN i > 32 THEN by_id(500 * 32 + 1) END", 100))
    [([report],)] = run(one, "EXPLAIN (ANALYZE, FORMAT JSON) TABLE p")
    assert report["Cache Hits"] < 15000


@pytest.mark.gate
def test_keys_that_the_cache_cannot_keep_are_read_ahead_only_once(url, connect):
    one = connect(url)
    run(one, f"{TABLE}; {refill(600)}")
    run(one, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT by_id(0)")
    other = connect(url)
    run(other, "SET ourodb.use_cache = off; UPDATE p SET n = 0 WHERE id % 2 = 0")
    await_intents(other)
    assert requests_of(one, lookups("by_id(i)", 600)) < 300 + 50
    assert run(one, lookups("by_id(i)", 600)) == [(600 * 601 // 2,)]


def test_rows_that_were_only_read_ahead_are_no_conflict(url, connect):
    one, other = connect(url), connect(url)
    run(one, TABLE)
    for changed, expected in ((151, -1), (150, "40001")):
        run(one, refill(300))
        await_intents(one)
        run(one, "BEGIN ISOLATION LEVEL SERIALIZABLE")
        assert requests_of(one, lookups("by_id(2 * i)", 100)) < 70
        run(
            other,
            f"BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT by_id(1); UPDATE p SET n = 0 WHERE id = {changed}; END",
        )
        assert outcome(one, "UPDATE p SET n = 0 WHERE id = 1; COMMIT") == expected


ALL = "SELECT by_id(i * 37 % 101), by_id(101 - i), by_group(i) FROM generate_series(0, 101) i"
CROSSINGS = f"""
    {refill(100)}
    BEGIN; DELETE FROM p WHERE id % 3 = 0; UPDATE p SET n = -n, half = 7 WHERE id % 5 = 0; {ALL}
    B> {ALL}
    ROLLBACK; {ALL}
    {refill(100)}
    BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT by_id(1)
    B> DELETE FROM p WHERE id % 4 = 0; INSERT INTO p VALUES (0, 0, 5), (101, 9, 9); UPDATE p SET n = 1 WHERE id > 70
    {ALL}
    B> {ALL}
    COMMIT; {ALL}
    {refill(100)}
    BEGIN; {ALL}; {refill(60)}; {ALL}; ROLLBACK
    {ALL}
    {refill(100)}
    DO $$ BEGIN FOR i IN 1..90 LOOP BEGIN UPDATE p SET n = by_id(i + 9) / (i % 7) WHERE id = i + 10;
        EXCEPTION WHEN division_by_zero THEN NULL; END; IF i % 20 = 0 THEN COMMIT; END IF; END LOOP; END $$
    ALTER TABLE p ADD pad text; UPDATE p SET pad = (SELECT string_agg(md5(i::text), '')
        FROM generate_series(1, 900) i) WHERE id < 5; ALTER TABLE p ALTER n TYPE bigint
    {ALL}
    SELECT id, half, n, md5(pad) FROM p
"""


@pytest.mark.gate
@pytest.mark.parametrize("is_spread", [False, True])
def test_lookups_answer_as_postgresql_does(tiny_url, plain_url, is_spread):
    script = f"SET ourodb.spread_new = {is_spread}; {TABLE}\n{dedent(CROSSINGS).strip()}"
    assert_same(tiny_url, plain_url, script)
