"""A subquery that restarts holds the rows that it holds on PostgreSQL, in any plan and during each wait.

If this fails, a statement holds a row that PostgreSQL leaves free. Series drive all plans, so that both servers come to
the rows in one order. Which row a subquery locks next depends on the column ``n`` of those before.
"""

from __future__ import annotations

import random

import pytest
from tests.postgres.differential.comparison import assert_same
from tests.postgres.tables.lock_scripts import LOOPS, each_alone, free, tables

K, J = "generate_series(1, {count}) k", "generate_series(1, {count}) j"
ONLY = "SET LOCAL enable_nestloop = off; SET LOCAL enable_{}join = on"
HASHING, MERGING = ONLY.format("hash"), ONLY.format("merge")
IS_OPEN = "EXISTS (SELECT FROM t WHERE id >= (j + k) / 2 AND n = 0 ORDER BY id FOR {mode})"
"""Goes on to the next row if one has changed."""
N_OF = "(SELECT n FROM t WHERE id = k FOR {mode})"
CHAINED = f"(SELECT n FROM u WHERE id = k + 2 * {N_OF} FOR SHARE)"
MATCHES = f"SELECT k, j FROM {K} LEFT JOIN {J} ON j = k AND {IS_OPEN}"
FUNCTIONS = """CREATE FUNCTION same(k int) RETURNS int STABLE LANGUAGE plpgsql AS 'BEGIN RETURN k; END';
        CREATE TABLE log (id serial PRIMARY KEY, k int UNIQUE)"""

STATEMENTS = {
    "a hashed outer join": f"{HASHING}; {MATCHES}",
    "a merged outer join": f"{MERGING}; {MATCHES}",
    "a hashed anti-join": f"{HASHING}; SELECT k FROM {K} WHERE NOT EXISTS (SELECT FROM {J} WHERE j = k AND {IS_OPEN})",
    "a side of a merge join": f"""{MERGING}; SELECT id, n FROM {K}
        JOIN (SELECT id, n FROM t ORDER BY id FOR {{mode}}) l ON id = k""",
    "hashed groups below the lock": f"""SET LOCAL enable_sort = off; SELECT k FROM {K} WHERE EXISTS (SELECT FROM t,
        (SELECT i % 2 AS r FROM generate_series(k, k + 3) i GROUP BY 1) g
        WHERE id = k + r AND n = 0 FOR {{mode}} OF t)""",
    "a distinct count below the lock": f"""SELECT k FROM {K} WHERE EXISTS (SELECT FROM t, (SELECT count(DISTINCT i) c
        FROM generate_series(k, k + 1) i) g WHERE id = k + c AND n = 0 FOR {{mode}} OF t)""",
    "a subquery below the lock": f"""SELECT k, (SELECT n FROM t WHERE id = k
        AND code > (SELECT min(i) FROM generate_series(t.n, t.n + 1) i) FOR {{mode}}) FROM {K}""",
    "a user's function": f"SELECT k, (SELECT n FROM t WHERE id = k AND same(code) > 0 FOR {{mode}}) FROM {K}",
    "one subquery after another": f"SELECT k, {CHAINED} FROM {K}",
    "a condition after another": f"""SELECT k FROM {K}
        WHERE CASE WHEN {N_OF} = 0 THEN EXISTS (SELECT FROM u WHERE id = k FOR UPDATE) END""",
    "a recursion": f"""WITH RECURSIVE walk (k) AS (SELECT 1 UNION ALL SELECT k + 1 + {N_OF} FROM walk
        WHERE k < {{count}}) TABLE walk""",
    "a limit above a filter": f"""SELECT * FROM (SELECT k, {CHAINED} AS n FROM {K} OFFSET 0) l
        WHERE k % 3 > 0 LIMIT {{count}} / 2""",
    "a locking subquery below the lock": f"""SELECT k, (SELECT n FROM t WHERE id = k AND CASE
        WHEN (SELECT n FROM u WHERE id = t.id + t.n FOR SHARE) = 0 THEN true END FOR {{mode}}) FROM {K}""",
    "an aggregate's argument": f"SELECT sum({CHAINED}) FROM {K}",
    "an insert that draws numbers": f"INSERT INTO log (k) SELECT k FROM {K} WHERE {CHAINED} = 0",
    "a change in a WITH": f"""WITH i AS (INSERT INTO log (k) SELECT k FROM {K} WHERE {CHAINED} = 0 RETURNING k)
        TABLE i""",
    "an unread change": f"WITH i AS (INSERT INTO log (k) SELECT k FROM {K} WHERE {CHAINED} = 0) SELECT",
    "an update of the locked rows": f"""UPDATE t SET rank = 0
        WHERE id = ANY (ARRAY(SELECT k FROM {K} WHERE {CHAINED} = 0)) RETURNING id""",
    "the transaction's own versions": f"UPDATE t SET rank = 0; SELECT k, {CHAINED} FROM {K}",
}
WAITS_ELSEWHERE = "the transaction's own versions"
"""It would wait in its UPDATE."""
MODES = "UPDATE", "NO KEY UPDATE", "SHARE", "KEY SHARE"
FEW = 30


def statement_of(name: str, mode: str) -> str:
    return STATEMENTS[name].format(count=FEW, mode=mode)


def compare(url: str, plain_url: str, steps: str) -> None:
    assert_same(url, plain_url, f"\n    {tables(FEW + 10)}; {FUNCTIONS}; {LOOPS}\n    {steps}")


def disturbed(statement: str, draw: random.Random) -> str:
    """Steps in which the statement waits twice, while others change and delete rows before and behind these."""
    first, second = sorted(draw.sample(range(3, FEW - 5), 2))
    others = [row for row in range(1, FEW) if row not in (first, second)]
    changed, deleted, replaced, changed_too = draw.sample(others, 4)
    name = draw.choice("tu")
    level = draw.choice(["READ COMMITTED"] * 5 + ["REPEATABLE READ"])
    return f"""B> BEGIN; UPDATE t SET n = 1, code = -code WHERE id IN ({first}, {changed});
        DELETE FROM {name} WHERE id = {deleted}; DELETE FROM t WHERE id = {replaced}; INSERT INTO t VALUES ({replaced})
    D> BEGIN; SELECT FROM t WHERE id = {second} FOR UPDATE; UPDATE u SET n = 1 WHERE id = {changed_too}
    BEGIN ISOLATION LEVEL {level}; {statement}
    {free("t", "u")}
    B> COMMIT
    {free("t", "u")}
    D> COMMIT
    {free("t", "u")}
    ROLLBACK; DELETE FROM t; DELETE FROM u;
        INSERT INTO t SELECT i, i, -i, 0 FROM generate_series(1, {FEW + 10}) i; INSERT INTO u SELECT id, 0 FROM t"""


@pytest.mark.parametrize("bounds", ["url", "tiny_url"])
def test_each_plan_holds_the_rows_that_postgresql_does(request, plain_url, bounds):
    statements = [statement_of(name, mode=MODES[at % 4]) for at, name in enumerate(STATEMENTS)]
    compare(request.getfixturevalue(bounds), plain_url, each_alone(*statements, shown=("t", "u")))


@pytest.mark.parametrize(("bounds", "seed"), [("url", 1), ("tiny_url", 2)])
def test_rows_that_others_change_give_each_plan_postgresqls_course(request, plain_url, bounds, seed):
    draw = random.Random(seed)
    names = [name for name in STATEMENTS if name != WAITS_ELSEWHERE]
    steps = [disturbed(statement_of(name, mode=draw.choice(MODES)), draw) for name in names]
    compare(request.getfixturevalue(bounds), plain_url, "\n    ".join(steps))


ALL = f"SELECT k, {CHAINED} FROM {K}".format(count=FEW, mode="UPDATE")
PAIRS = STATEMENTS["a hashed outer join"].replace("{count}", str(FEW))
SERIES = K.format(count=FEW)
N_OF_CHAINED = CHAINED.format(mode="UPDATE")
ENDS = each_alone(
    f"DECLARE c CURSOR FOR {ALL}; FETCH 14 c; SAVEPOINT s; FETCH 3 c; ROLLBACK TO s; FETCH 9 c",
    f"DO $$DECLARE r record; BEGIN FOR r IN {ALL} LOOP EXIT; END LOOP; END$$",
    f"DO $$DECLARE x int := 20; BEGIN PERFORM {N_OF_CHAINED} FROM {SERIES} WHERE k < x; END$$",
    f"SELECT 1 / (k - 20), {N_OF_CHAINED} FROM {SERIES}",
    f"INSERT INTO log (k) SELECT least(k, 15) FROM {SERIES} WHERE {N_OF_CHAINED} = 0 AND 1 / (k - 20) < 2",
    f"SELECT setseed(0.5); SELECT k, (SELECT n FROM t WHERE id = k + {N_OF_CHAINED} FOR SHARE) FROM {SERIES}"
    " WHERE random() < 0.7",
    f"""CREATE FUNCTION pick(s int, k int) RETURNS int LANGUAGE sql AS 'SELECT random(0, 1)';
        CREATE AGGREGATE picked(int) (sfunc = pick, stype = int); SELECT setseed(0.5);
        SELECT k FROM {SERIES} WHERE CASE WHEN (SELECT picked(i) FROM generate_series(k, k) i) = 1
        THEN {N_OF_CHAINED} = 0 END""",
    f"""CREATE SEQUENCE q; CREATE FUNCTION draw(k int) RETURNS bigint STABLE LANGUAGE plpgsql
        AS $$BEGIN RETURN nextval('q'); END$$; SELECT draw(k), {N_OF_CHAINED} FROM {SERIES}""",
    f"UPDATE t SET n = 1 FROM {SERIES} WHERE t.id = k + 1 AND {N_OF_CHAINED} = 0 RETURNING id",
    f"""SELECT k, (SELECT n FROM t WHERE id = k + (SELECT n FROM t WHERE id = k FOR SHARE) FOR UPDATE)
        FROM {SERIES} LIMIT 25""",
    f"WITH d AS (DELETE FROM s RETURNING k) SELECT count({N_OF_CHAINED}) FROM d",
    f"""SET LOCAL my.part = 0; DECLARE c CURSOR FOR SELECT {N_OF_CHAINED}
        FROM (SELECT id AS k FROM p WHERE part = current_setting('my.part')::int OFFSET 0) x;
        SET LOCAL my.part = 1; FETCH ALL c""",
    f"""CREATE FUNCTION is_there(k int) RETURNS bool LANGUAGE plpgsql AS $$BEGIN PERFORM FROM s
        WHERE s.k = $1 AND $1 < 12 FOR SHARE; RETURN FOUND; EXCEPTION WHEN others THEN RETURN true; END$$;
        CREATE FUNCTION wrapped(k int) RETURNS bool STABLE LANGUAGE plpgsql AS 'BEGIN RETURN is_there(k); END';
        SELECT CASE WHEN wrapped(k) THEN {N_OF_CHAINED} END FROM {SERIES}""",
    f"""CREATE FUNCTION fail(k int) RETURNS int STABLE LANGUAGE plpgsql
        AS $$BEGIN IF k = 25 THEN RAISE serialization_failure; END IF; RETURN k; END$$;
        INSERT INTO log (k) SELECT least(fail(k), 15) + {N_OF_CHAINED} FROM {SERIES}""",
    f"SELECT (SELECT n FROM t WHERE id = k + 5 + {N_OF_CHAINED} FOR KEY SHARE) FROM {SERIES}",
    shown=("t", "u"),
)
"""A reader that stops early, errors, volatile functions, and changes of locked rows."""
HELD = "B> BEGIN; SELECT FROM t WHERE id IN (4, 21) FOR UPDATE\n    " + each_alone(
    PAIRS.format(mode="UPDATE SKIP LOCKED"),
    PAIRS.replace("(j + k) / 2", "(j + k) / 2 + 5").format(mode="UPDATE SKIP LOCKED"),
    PAIRS.replace("(j + k) / 2", "(j + k) / 2 + 5").format(mode="UPDATE NOWAIT"),
)
SKIPPED_THEN_FREE = f"""B> BEGIN; SELECT FROM t WHERE id = 1 FOR UPDATE; SELECT FROM u WHERE id = 3 FOR UPDATE
    BEGIN; SELECT k, {CHAINED.format(mode="UPDATE SKIP LOCKED")} FROM {SERIES}
    B> COMMIT
    {free("t", "u")}"""
UNREAD_CHANGE_COMES_LAST = f"""B> BEGIN; SELECT FROM t WHERE id = 20 FOR UPDATE
    BEGIN; {MERGING}; WITH l AS MATERIALIZED (SELECT id FROM t ORDER BY id FOR UPDATE),
        i AS (INSERT INTO log (k) SELECT -id FROM (SELECT id FROM u FOR UPDATE) x UNION ALL SELECT id FROM l)
        SELECT id FROM l JOIN {SERIES} ON id = k
    {free("t", "u")}
    B> COMMIT
    {free("t", "u")}"""
TARGETS_IN_TURN = "\n    ".join(
    f"""B> BEGIN; SELECT FROM t WHERE id = 20 FOR UPDATE
    BEGIN; {statement}
    {free("t", "u")}
    B> COMMIT
    {free("t", "u")}
    ROLLBACK"""
    for statement in (
        "UPDATE u SET n = 1 WHERE EXISTS (SELECT FROM t WHERE id = u.id FOR UPDATE)",
        "DELETE FROM u WHERE id > 0 RETURNING (SELECT n FROM t WHERE id = u.id FOR SHARE)",
        "SELECT id FROM u WHERE EXISTS (SELECT FROM t WHERE id = u.id FOR SHARE) ORDER BY id FOR UPDATE",
        f"UPDATE u SET n = 1 FROM {SERIES}, LATERAL (SELECT id FROM t WHERE id = k FOR UPDATE) l WHERE u.id = l.id + 0",
    )
)
"""While the subquery waits, the statement holds the earlier rows of ``u``, and none of the later ones."""
SCRIPTS = {
    "targets in their turn": TARGETS_IN_TURN,
    "ends": ENDS,
    "held rows": HELD,
    "a skipped row that is free later": SKIPPED_THEN_FREE,
    "an unread change comes last": UNREAD_CHANGE_COMES_LAST,
}


@pytest.mark.parametrize("bounds", ["url", "tiny_url"])
@pytest.mark.parametrize("name", SCRIPTS)
def test_no_row_is_locked_that_postgresql_leaves_free(request, plain_url, bounds, name):
    compare(request.getfixturevalue(bounds), plain_url, SCRIPTS[name])
