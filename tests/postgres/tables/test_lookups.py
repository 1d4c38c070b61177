"""The joins and subqueries of a statement that writes or locks fetch many rows at once, with PostgreSQL's results."""

from __future__ import annotations

from textwrap import dedent

import pytest
from tests.postgres.differential.comparison import assert_same
from tests.postgres.tables.sessions import outcome, requests_of, run

LOOPS = "SET enable_hashjoin = off; SET enable_mergejoin = off; SET enable_material = off; SET enable_seqscan = off"
HASHES = "SET LOCAL enable_hashjoin = on; SET LOCAL enable_nestloop = off"
TENANT = "SET app.tenant = 1; SET ROLE pg_monitor"
OWN = "tenant = current_setting('app.tenant')::int"
GRANTS = """DO $$ BEGIN EXECUTE format('GRANT ALL ON SCHEMA %1$I TO PUBLIC;
        GRANT ALL ON ALL TABLES IN SCHEMA %1$I TO PUBLIC', current_schema); END $$"""
ANY_ROW = "(SELECT n FROM p WHERE id = k)"
BY_CALL = "(SELECT n FROM p WHERE code = concat('c', k))"


def tables(count: int) -> str:
    """The statements look up rows of p. The tables t, s, m and q have the same rows, which the view b shows in part."""
    return f"""CREATE TABLE p (id int PRIMARY KEY, code text UNIQUE, n int);
        INSERT INTO p SELECT i, 'c' || i, i FROM generate_series(1, {count}) i;
        CREATE TABLE t (gone int, id int PRIMARY KEY, tenant int, k int, v int); ALTER TABLE t DROP gone;
        INSERT INTO t SELECT i, i % 2, {count} + 1 - i FROM generate_series(1, {count}) i;
        CREATE TABLE s (LIKE t INCLUDING ALL); INSERT INTO s TABLE t; ALTER TABLE s ENABLE ROW LEVEL SECURITY;
        CREATE POLICY own ON s USING ({OWN});
        CREATE TABLE m (LIKE t INCLUDING ALL); INSERT INTO m TABLE t; ALTER TABLE m ENABLE ROW LEVEL SECURITY;
        CREATE POLICY member ON m USING (tenant = 7 OR {ANY_ROW} > 0);
        CREATE VIEW b WITH (security_barrier) AS SELECT * FROM t WHERE {OWN};
        CREATE TABLE q (LIKE t INCLUDING ALL) PARTITION BY HASH (id);
        CREATE TABLE q0 PARTITION OF q FOR VALUES WITH (MODULUS 2, REMAINDER 0);
        CREATE TABLE q1 (v int, k int, tenant int, id int NOT NULL);
        ALTER TABLE q ATTACH PARTITION q1 FOR VALUES WITH (MODULUS 2, REMAINDER 1); INSERT INTO q TABLE t;
        CREATE TABLE w (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, k int, v int); {GRANTS}"""


def statements(count: int) -> dict[str, str]:
    series = f"generate_series(1, {count}) k"
    json = f"(SELECT jsonb_agg(jsonb_build_object('k', k)) FROM {series})"
    records = f"jsonb_to_recordset({json}) r (k int)"
    into = "INSERT INTO w (v) SELECT"
    merge = f"MERGE INTO t USING (SELECT k + {count} / 2 i FROM {series}) x ON id = i"
    return {
        "join with records": f"{into} n FROM {records} LEFT JOIN p ON id = k",
        "join by a call": f"{into} n FROM {records} LEFT JOIN p ON code = concat('c', k)",
        "lateral by a call": f"""{into} n FROM {records},
            LATERAL (SELECT n FROM p WHERE code = concat('c', k) LIMIT 1) l""",
        "join after a sort": f"{into} n FROM (SELECT k FROM {series} ORDER BY -k) x LEFT JOIN p ON id = k",
        "join under a policy": f"{into} n FROM s LEFT JOIN p ON p.id = k",
        "join under a barrier": f"{into} n FROM b LEFT JOIN p ON p.id = k",
        "join for a new table": "CREATE TABLE x AS SELECT n FROM s LEFT JOIN p ON code = concat('c', k)",
        "subquery for a new table": f"CREATE TABLE x AS SELECT {BY_CALL} FROM t",
        "records": f"{into} {BY_CALL} FROM {records}",
        "json table": f"{into} {ANY_ROW} FROM JSON_TABLE({json}, '$[*]' COLUMNS (k int))",
        "sets": f"{into} {ANY_ROW} FROM (SELECT generate_series(1, {count}) k) x",
        "sort": f"{into} {ANY_ROW} FROM (SELECT k FROM {series} ORDER BY -k) x",
        "window": f"{into} {BY_CALL} FROM (SELECT rank() OVER (ORDER BY id) k FROM t) x",
        "with": f"WITH x AS MATERIALIZED (SELECT * FROM s) {into} {BY_CALL} FROM x",
        "aggregate": f"{into} sum({ANY_ROW}) FROM s",
        "groups": f"{into} {BY_CALL} FROM (SELECT k FROM s GROUP BY k) x",
        "above a loop": f"{into} {ANY_ROW} FROM s LEFT JOIN w USING (k)",
        "above a hash join": f"{HASHES}; {into} {ANY_ROW} FROM s JOIN generate_series(0, 1) g ON g = id % 2",
        "set": f"UPDATE t SET v = {BY_CALL}",
        "set in a case": f"UPDATE t SET v = CASE tenant WHEN 0 THEN 0 WHEN 1 THEN coalesce(v, {BY_CALL}) END",
        "set of two": "UPDATE s SET (k, v) = (SELECT id, n FROM p WHERE code = concat('c', k))",
        "set under a policy": f"UPDATE s SET v = {ANY_ROW}",
        "set under a barrier": f"UPDATE b SET v = {ANY_ROW}",
        "set above a join": f"UPDATE s SET v = {ANY_ROW} FROM generate_series(1, 1) g WHERE g = id % 2",
        "set in partitions": f"UPDATE q SET v = {BY_CALL}",
        "where": f"DELETE FROM s WHERE {BY_CALL} > 3",
        "locked": f"SELECT {BY_CALL} FROM s FOR UPDATE",
        "locked with a limit": f"SELECT {BY_CALL} FROM s ORDER BY id LIMIT {count // 3} FOR UPDATE",
        "using": "DELETE FROM m",
        "using and check": "UPDATE m SET k = id",
        "check": f"INSERT INTO m SELECT -k, 1, k FROM {series}",
        "returning new rows": f"INSERT INTO w (k) SELECT k FROM s RETURNING id, {BY_CALL}",
        "returning routed rows": f"INSERT INTO q SELECT -k, 1, k FROM {series} RETURNING {ANY_ROW}",
        "returning upserts": f"""INSERT INTO t SELECT k + {count} / 2, 1, k FROM {series}
            ON CONFLICT (id) DO UPDATE SET k = excluded.k RETURNING {ANY_ROW}""",
        "returning assigned": f"UPDATE t SET v = 1, k = id RETURNING {ANY_ROW}",
        "returning unassigned": f"UPDATE s SET v = 1 RETURNING {ANY_ROW}",
        "returning old": "UPDATE t SET k = 0 RETURNING (SELECT n FROM p WHERE id = old.k)",
        "returning deleted": f"DELETE FROM b RETURNING {ANY_ROW}",
        "returning from partitions": f"DELETE FROM q RETURNING {ANY_ROW}",
        "returning merged": f"""{merge} WHEN MATCHED THEN UPDATE SET v = 1
            WHEN NOT MATCHED THEN INSERT (id, k) VALUES (i, i - {count} / 2) RETURNING {ANY_ROW}""",
        "merge action": f"{merge} WHEN MATCHED THEN UPDATE SET v = {ANY_ROW}",
        "moved rows": f"WITH x AS (DELETE FROM t RETURNING k) {into} {BY_CALL} FROM x",
        "returning moved rows": """WITH x AS (DELETE FROM t RETURNING k)
            INSERT INTO w (k, v) SELECT k, 0 FROM x RETURNING (SELECT n FROM p WHERE id = k + v)""",
    }


@pytest.mark.gate
def test_lookups_ask_once_for_many_rows(url, connect):
    one = connect(url)
    run(one, f"{tables(200)}; ANALYZE p, t, s, m, q; {LOOPS}")
    requests = {}
    for name, text in statements(200).items():
        settings, _, statement = text.rpartition(";")
        run(one, "RESET ROLE; TRUNCATE p; INSERT INTO p SELECT i, 'c' || i, i FROM generate_series(1, 200) i")
        run(one, f"{TENANT}; BEGIN; {settings}")
        requests[name] = requests_of(one, statement)
        run(one, "ROLLBACK")
    assert {name: count for name, count in requests.items() if count > 30} == {}


WRITTEN = "TABLE w UNION ALL SELECT id, k, v FROM (TABLE t UNION ALL TABLE s UNION ALL TABLE q) x"
RESULTS = TENANT + "".join(f"\nBEGIN; {each}\n{WRITTEN}\nROLLBACK" for each in statements(14).values())
DIVIDED = "(SELECT n FROM p WHERE code = concat('c', 20 / (k - 5)))"
FAILURES = f"""
    CREATE FUNCTION f(k int) RETURNS int STABLE LANGUAGE plpgsql AS $$BEGIN IF k = 5 THEN RAISE 'five'; END IF;
        RETURN k; END$$; ALTER TABLE w ADD CHECK (v <> 8)
    UPDATE t SET v = CASE WHEN k <> 5 THEN {DIVIDED} END RETURNING *
    UPDATE t SET v = {DIVIDED}
    DELETE FROM t WHERE k = 5 OR {DIVIDED} > 5 RETURNING *
    INSERT INTO w (v) SELECT (SELECT n FROM p WHERE id = f(k)) FROM s
    INSERT INTO w (v) SELECT k + 0 * coalesce({DIVIDED}, 0) FROM generate_series(14, 1, -1) k
    INSERT INTO w (v) SELECT (SELECT n FROM p WHERE id = f(k)) FROM generate_series(14, 1, -1) k
    INSERT INTO q SELECT 20 - k, 0, {DIVIDED} FROM generate_series(1, 14) k
    INSERT INTO q SELECT k, 0, {BY_CALL} FROM unnest(ARRAY[21, 22, 3, 24, 25, 26, 27, 28]) k
    SELECT {DIVIDED} FROM q ORDER BY id LIMIT 9 FOR UPDATE
    {TENANT}
    INSERT INTO m SELECT -k, 1, k FROM generate_series(9, 19) k
    UPDATE s SET v = {DIVIDED} RETURNING *
"""
LONG = "(SELECT string_agg(md5(i::text), '') FROM generate_series(1, 900) i)"
CROSSINGS = f"""
    ALTER TABLE t ADD pad text, ADD later int DEFAULT 3, ADD twice int GENERATED ALWAYS AS (2 * k) STORED;
        UPDATE t SET pad = 'c' || k || ',' || {LONG} WHERE id > 2;
        CREATE TABLE child (extra int) INHERITS (t); INSERT INTO child (id, k) SELECT -id, id FROM p
    UPDATE t SET v = 1 RETURNING id, (SELECT n FROM p WHERE code = split_part(pad, ',', 1))
    UPDATE t SET k = 15 - k RETURNING id, (SELECT n FROM p WHERE id = twice + later)
    UPDATE t SET v = (SELECT n FROM p WHERE code = replace(left(pad, 3), ',', '')) WHERE id > 0 RETURNING id, v
    UPDATE q SET id = id + 100, k = 15 - k RETURNING id, {ANY_ROW}, (SELECT n FROM p WHERE id = old.k)
    MERGE INTO q USING generate_series(105, 125) i ON id = i WHEN MATCHED AND {ANY_ROW} < 3 THEN DELETE
        WHEN MATCHED THEN UPDATE SET k = k + 1 WHEN NOT MATCHED THEN INSERT (id, k) VALUES (i, i - 112)
        WHEN NOT MATCHED BY SOURCE THEN UPDATE SET v = {ANY_ROW} RETURNING merge_action(), q.*, {ANY_ROW}
    BEGIN; SAVEPOINT a; DELETE FROM p WHERE id > 9; DELETE FROM q WHERE k > 4 RETURNING {ANY_ROW}
    ROLLBACK TO a; DECLARE c CURSOR FOR SELECT id, {BY_CALL} FROM s ORDER BY id FOR UPDATE; FETCH 5 c
    B> SELECT id FROM s FOR UPDATE SKIP LOCKED
    UPDATE s SET v = 9 WHERE CURRENT OF c RETURNING id
    ROLLBACK
    B> BEGIN; UPDATE s SET k = 1 WHERE id = 9; DELETE FROM s WHERE id = 11
    UPDATE s SET v = {BY_CALL} RETURNING *, {ANY_ROW}
    B> SELECT id FROM s FOR UPDATE SKIP LOCKED
    B> COMMIT
    CREATE MATERIALIZED VIEW x AS SELECT id, {BY_CALL} FROM s; REFRESH MATERIALIZED VIEW x; TABLE x
    DROP TABLE child
"""
SCRIPTS = {"results": RESULTS, "failures": FAILURES, "crossings": CROSSINGS}


@pytest.mark.gate
@pytest.mark.parametrize("name", SCRIPTS)
def test_lookups_answer_as_postgresql_does(tiny_url, plain_url, name):
    assert_same(tiny_url, plain_url, f"{tables(14)}; {LOOPS}\n{dedent(SCRIPTS[name]).strip()}\nRESET ROLE")


HIDING = {
    "policy": f"UPDATE s SET v = {BY_CALL}",
    "policy and where": f"DELETE FROM s WHERE {ANY_ROW} = 0",
    "policy below a join": f"UPDATE s SET v = {ANY_ROW} FROM generate_series(0, 1) g WHERE g = id % 2",
    "barrier": f"INSERT INTO w (v) SELECT {BY_CALL} FROM b",
    "barrier and join": "INSERT INTO w (v) SELECT n FROM b LEFT JOIN p ON p.id = k",
    "returning": f"DELETE FROM b RETURNING {ANY_ROW}",
}


@pytest.mark.gate("policy", "policy and where", "policy below a join")
@pytest.mark.parametrize("name", HIDING)
def test_no_key_of_a_hidden_row_is_fetched(url, connect, name):
    one = connect(url)
    shown = "CASE WHEN id IN (10, 12) THEN 0 ELSE 1 END"
    few = "; ".join(
        f"DELETE FROM {t} WHERE id > 14; UPDATE {t} SET k = 10 * id, tenant = {shown}" for t in "st"
    )
    run(one, f"{tables(150)}; {few}; {LOOPS}; {TENANT}")
    run(one, f"BEGIN ISOLATION LEVEL REPEATABLE READ; {HIDING[name]}")
    question = "EXPLAIN (ANALYZE, FORMAT JSON) SELECT n FROM p WHERE id = {}"
    assert [run(one, question.format(key))[0][0][0]["Store Requests"] > 0 for key in (100, 110, 120)] == [
        True,
        False,
        True,
    ]


def test_a_function_that_runs_early_does_not_lose_a_duplicate(url, connect):
    one = connect(url)
    run(one, f"{tables(150)}; {LOOPS}")
    body = "BEGIN IF k > 100 THEN PERFORM FROM w; END IF; RETURN k; END"
    run(one, f"CREATE FUNCTION f(k int) RETURNS int STABLE LANGUAGE plpgsql AS '{body}'")
    rows = (
        "SELECT CASE WHEN k = 2 THEN k ELSE -k END, n FROM generate_series(1, 150) k LEFT JOIN p ON id = f(k)"
    )
    assert outcome(one, f"INSERT INTO t {rows}") == "23505"
