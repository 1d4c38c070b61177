"""The common plans lock their rows in batches, and every plan holds, waits and fails as PostgreSQL does.

If this fails, a statement holds a row that PostgreSQL leaves free, changes the wrong row, or sends a request for each.
"""

from __future__ import annotations

import pytest
from tests.postgres.differential.comparison import assert_same
from tests.postgres.tables.lock_scripts import LOOPS, each_alone, free, tables
from tests.postgres.tables.sessions import TIMEOUT_S, blocked, requests_of, run

ROWS = "generate_series(1, 20) k"
"""Drives a nested loop, so that both servers come to the rows in one order."""
MERGE = f"MERGE INTO t USING {ROWS} ON id = k"
MODES = each_alone(
    f"UPDATE t SET n = 1 FROM {ROWS} WHERE id = k AND k % 4 > 0",
    f"UPDATE t SET code = code + 100 * (k % 2) FROM {ROWS} WHERE id = k",
    "UPDATE t SET code = code + v FROM unnest('{1,2,1,2,3}'::int[], '{0,50,60,0,0}'::int[]) s (k, v) WHERE id = k",
    "UPDATE t SET code = (SELECT CASE WHEN k > 9 THEN -k ELSE k END FROM s WHERE k = id) WHERE id < 15",
    "DELETE FROM t WHERE id IN (SELECT id FROM t ORDER BY rank LIMIT 9)",
    "DELETE FROM t WHERE ctid = ANY (ARRAY(SELECT ctid FROM t ORDER BY id LIMIT 9))",
    "DELETE FROM t WHERE ctid IN (SELECT ctid FROM t WHERE id % 2 = 0)",
    f"""{MERGE} WHEN MATCHED AND k % 5 = 0 THEN DELETE WHEN MATCHED AND id % 5 = 1 THEN DO NOTHING
        WHEN MATCHED AND k % 5 = 2 THEN UPDATE SET code = -k WHEN MATCHED AND k % 5 = 3 THEN UPDATE SET code = k""",
    """MERGE INTO t USING generate_series(15, 30) k ON id = k WHEN NOT MATCHED THEN INSERT VALUES (k)
        WHEN NOT MATCHED BY SOURCE AND id < 9 THEN DELETE WHEN MATCHED THEN UPDATE SET n = 1""",
    "SELECT FROM t WHERE id < 15 FOR SHARE; DELETE FROM t USING s WHERE id = k AND v = 0",
    "SELECT id FROM t WHERE id > 5 ORDER BY code % 7, id LIMIT 6 OFFSET 3 FOR SHARE",
    "SELECT id FROM t ORDER BY id FETCH FIRST 6 ROWS WITH TIES FOR KEY SHARE",
)
SEVERAL_TABLES = each_alone(
    "SELECT * FROM t JOIN u ON u.id = t.id / 2 WHERE t.id < 15 FOR UPDATE OF t FOR KEY SHARE OF u",
    "SELECT * FROM t JOIN u USING (id) JOIN p USING (id) WHERE id < 9"
    " FOR UPDATE OF t FOR SHARE OF u FOR KEY SHARE OF p",
    f"UPDATE p SET part = CASE WHEN k % 3 = 0 THEN 1 - part ELSE part END FROM {ROWS} WHERE id = k AND k > 4",
    f"MERGE INTO p USING {ROWS} ON id = 2 * k WHEN MATCHED THEN UPDATE SET part = k % 2",
    "WITH d AS (DELETE FROM u USING s WHERE id = k AND v > 0 RETURNING id) UPDATE t SET n = 1 FROM d WHERE t.id = d.id",
    "WITH d AS (DELETE FROM u USING s WHERE id = k AND v > 0) SELECT 1",
    shown=("t", "u", "p"),
)
ALL_LOCKED = "SELECT id FROM t ORDER BY id FOR UPDATE"
EARLY_ENDS = each_alone(
    f"DO $$DECLARE x int; BEGIN {ALL_LOCKED} INTO x; END$$",
    f"DO $$DECLARE x int; BEGIN FOR x IN {ALL_LOCKED} LOOP EXIT; END LOOP; END$$",
    f"DECLARE c CURSOR FOR {ALL_LOCKED}; FETCH 5 c; FETCH 2 c; DELETE FROM t WHERE CURRENT OF c",
    f"WITH c AS ({ALL_LOCKED}) SELECT * FROM c LIMIT 5",
    f"WITH c AS ({ALL_LOCKED}) (TABLE c LIMIT 3) UNION ALL (TABLE c LIMIT 7)",
    f"SELECT EXISTS ({ALL_LOCKED})",
    f"SELECT * FROM ({ALL_LOCKED}) l WHERE id % 3 = 0 LIMIT 4",
    f"SELECT 4 IN ({ALL_LOCKED} LIMIT k) FROM generate_series(8, 9) k",
    "SELECT * FROM generate_series(0, 30, 6) k,"
    " LATERAL (SELECT id FROM t WHERE id > k ORDER BY id LIMIT 4 FOR UPDATE) l",
    "SELECT id, 1 / (id - 9) FROM t ORDER BY id LIMIT 8 FOR UPDATE",
)
OWN_CHANGES = f"""UPDATE t SET n = 1 FROM ({ALL_LOCKED}) l WHERE t.id = (l.id + 1)::text::int RETURNING t.id
    WITH d AS (DELETE FROM u WHERE id > 0 RETURNING id) UPDATE u SET n = 1 FROM d WHERE u.id = (d.id + 1)::text::int
    TABLE u"""
WEAKLY_LOCKED = "WITH c AS (SELECT id FROM t ORDER BY id LIMIT 12 FOR NO KEY UPDATE)"
STRONGER_LOCKS = each_alone(
    f"{WEAKLY_LOCKED} DELETE FROM t USING c WHERE t.id = c.id AND t.id % 5 > 0",
    f"{WEAKLY_LOCKED} UPDATE t SET code = code + 100 * (c.id % 2) FROM c WHERE t.id = c.id",
    f"{WEAKLY_LOCKED} DELETE FROM t USING c WHERE t.id = (c.id + c.id / 6)::text::int",
    "DELETE FROM t USING (SELECT id FROM t ORDER BY id LIMIT 12 FOR SHARE) c WHERE t.id = c.id",
    """DELETE FROM t USING generate_series(1, 4) k,
        LATERAL (SELECT id FROM t WHERE id > k ORDER BY id LIMIT 3 FOR SHARE) c WHERE t.id = c.id""",
    """WITH c AS (UPDATE t SET n = 1 WHERE id % 3 = 0 RETURNING id)
        DELETE FROM t WHERE id < 18 AND NOT EXISTS (SELECT FROM c WHERE c.id = t.id + 6)""",
    """WITH c AS (SELECT id FROM generate_series(2, 40) k JOIN t ON id = (k / 2)::text::int LIMIT 12 FOR SHARE)
        DELETE FROM t USING c WHERE t.id = c.id""",
)
LATER = "t.id = (c.id + c.id % 3)::text::int"
"""Joins a result to its own row, or to one that the subquery has yet to reach."""
MARKED = "WITH c AS (UPDATE t SET n = n + 1 WHERE id % 5 > 0 RETURNING id)"
REMOVED = "WITH c AS (DELETE FROM t WHERE id % 5 > 0 RETURNING id)"
CHANGED_TWICE = each_alone(
    f"{MARKED} UPDATE t SET n = n + 10 FROM c WHERE {LATER} RETURNING t.id, c.id",
    f"{MARKED} DELETE FROM t USING c WHERE {LATER} RETURNING t.id, c.id",
    f"{REMOVED} DELETE FROM t USING c WHERE {LATER} RETURNING t.id, c.id",
    f"{MARKED} UPDATE t SET n = n + 10 FROM c WHERE {LATER} RETURNING t.id, (SELECT count(*) FROM c)",
    f"""{MARKED}, d AS (UPDATE t SET n = n + 10 FROM c WHERE {LATER} RETURNING t.id)
        (TABLE d LIMIT 2) UNION ALL TABLE c""",
    f"""WITH c AS (INSERT INTO t SELECT -k, -k, k FROM {ROWS} RETURNING rank AS id)
        UPDATE t SET n = c.id FROM c WHERE {LATER}""",
    f"""WITH c AS (INSERT INTO t SELECT -k, k - 1, k FROM {ROWS} RETURNING rank AS id)
        DELETE FROM t USING c WHERE t.id = c.id""",
    f"{REMOVED} UPDATE t SET code = c.id + 2 FROM c WHERE t.id = (c.id + 1)::text::int AND c.id % 5 = 4",
    f"""WITH c AS ({MERGE} WHEN MATCHED THEN UPDATE SET n = 1 RETURNING id)
        UPDATE t SET n = 2 FROM c WHERE {LATER}""",
    f"""WITH c AS (INSERT INTO t SELECT k FROM {ROWS} ON CONFLICT (id) DO UPDATE SET n = 1 RETURNING id)
        UPDATE t SET n = 2 FROM c WHERE {LATER}""",
    f"""WITH c AS (SELECT t.id FROM {ROWS} JOIN t ON id = (k / 2)::text::int LIMIT 9 FOR NO KEY UPDATE OF t)
        UPDATE t SET n = n + 1 FROM c WHERE {LATER} RETURNING t.id, c.id""",
    f"DELETE FROM t USING (SELECT id FROM t ORDER BY id FOR KEY SHARE) c WHERE {LATER} RETURNING t.id, c.id",
    f"""CREATE TEMP TABLE t AS TABLE t; CREATE INDEX ON t (id);
        {MARKED} UPDATE t SET n = n + 10 FROM c WHERE {LATER} RETURNING t.id, c.id""",
    f"""CREATE SEQUENCE q; CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql
        AS $$BEGIN UPDATE u SET n = nextval('q') WHERE id = NEW.id; RETURN NULL; END$$;
        CREATE TRIGGER stamp AFTER UPDATE ON t FOR EACH ROW EXECUTE FUNCTION stamp();
        {MARKED} UPDATE t SET n = n + 10 FROM c WHERE {LATER}; TABLE u""",
)
# The outer change meets newer versions of rows that the subquery has yet to reach.
CHANGED_BY_OTHERS = "\n    ".join(
    f"""B> BEGIN; UPDATE t SET n = 5 WHERE id IN (3, 8, 14); UPDATE t SET n = 1 WHERE id = 11;
        DELETE FROM t WHERE id = 17
    BEGIN ISOLATION LEVEL {level}; {statement} AND (t.n < 5 OR c.id = 13) RETURNING t.id, c.id
    B> COMMIT
    {free()}
    TABLE t
    ROLLBACK; INSERT INTO t VALUES (17, 17, -17, 0); UPDATE t SET n = 0"""
    for level in ("READ COMMITTED", "REPEATABLE READ")
    for statement in (
        f"""WITH c AS (UPDATE t SET n = n + 1 FROM {ROWS} WHERE id = k RETURNING id)
        UPDATE t SET n = n + 10 FROM c WHERE {LATER}""",
        f"DELETE FROM t USING (SELECT id FROM t ORDER BY id FOR SHARE) c WHERE {LATER}",
    )
)
KEYED = f"""CREATE TABLE q (id int, part int, n int, PRIMARY KEY (id, part)) PARTITION BY LIST (part);
        CREATE TABLE q0 PARTITION OF q FOR VALUES IN (0); CREATE TABLE q1 PARTITION OF q DEFAULT;
        INSERT INTO q SELECT k, 0, 0 FROM {ROWS}"""
TWICE = "unnest('{1,2,8,3,8,4}'::int[]) k"
NEXT = "q.id = (c.id + 1)::text::int AND c.id % 2 = 1"
MOVED_BY_NEXT = f"UPDATE q SET part = n FROM c WHERE {NEXT} RETURNING q.id, c.id"
UPDATED = f"WITH c AS (UPDATE q SET n = n + 10 FROM {ROWS} WHERE id = k RETURNING id)"
MET_AGAIN = (
    f"UPDATE q SET part = n FROM {TWICE} WHERE id = k",
    f"UPDATE q SET id = -id FROM {TWICE} WHERE id = k",
    f"MERGE INTO q USING {TWICE} ON id = k WHEN MATCHED THEN DELETE WHEN NOT MATCHED THEN INSERT VALUES (k, 0, 7)",
    f"{UPDATED} {MOVED_BY_NEXT}",
    f"{UPDATED} MERGE INTO q USING c ON {NEXT} WHEN MATCHED THEN UPDATE SET part = n RETURNING q.id, c.id",
    "WITH c AS (UPDATE q SET part = n WHERE id < 9 RETURNING id) DELETE FROM q WHERE id = 8 AND 8 IN (TABLE c)",
    f"""WITH c AS (MERGE INTO q USING {ROWS} ON id = k WHEN MATCHED THEN UPDATE SET n = 5 RETURNING id)
        DELETE FROM q USING c WHERE q.id = (c.id + 1)::text::int AND c.id = 7""",
    *[
        f"WITH c AS (SELECT id FROM q0 ORDER BY id FOR {mode}) {MOVED_BY_NEXT}"
        for mode in ("SHARE", "KEY SHARE")
    ],
    """WITH c AS (SELECT id FROM q0 ORDER BY id FOR KEY SHARE)
        DELETE FROM q USING c WHERE q.id = (c.id + 1)::text::int AND c.id > 6 RETURNING c.id""",
    f"""WITH c AS (UPDATE q SET part = 1 FROM {ROWS} WHERE id = k RETURNING id)
        UPDATE q SET n = 3 FROM c WHERE {NEXT} AND q.n = 0""",
    """WITH gone AS (DELETE FROM q WHERE id = 8 RETURNING id)
        SELECT * FROM q WHERE id > (SELECT min(id) - 2 FROM gone) FOR KEY SHARE""",
)
# Session A's snapshot is older than B's commit, since it waits for the first row.
ENDED_AFTER_OTHERS = f"{KEYED}\n    " + "\n    ".join(
    f"""B> BEGIN; SELECT FROM q WHERE id = 1 FOR UPDATE; UPDATE q SET {change} WHERE id = 8
    BEGIN; {statement}
    B> COMMIT
    TABLE q
    ROLLBACK; UPDATE q SET n = 0, part = 0 WHERE id = 8"""
    for change, statements in (("n = 1", MET_AGAIN), ("n = 0", MET_AGAIN[3:4]), ("part = 1", MET_AGAIN[3:5]))
    for statement in statements
)
MERGED_NEXT = "MERGE INTO t USING c ON t.id = (c.id + 1)::text::int AND c.id % 3 > 0 AND t.n < 9"
ACTIONS = """WHEN MATCHED AND t.n = 0 AND c.id % 4 = 1 THEN DELETE WHEN MATCHED AND t.n < 5 AND c.id % 4 > 1
        THEN UPDATE SET n = t.n + 10 RETURNING t.id, c.id"""
UPSERTED = f"""WITH c AS (INSERT INTO t SELECT k FROM {ROWS} WHERE k % 2 = 1
        ON CONFLICT (id) DO UPDATE SET n = 1 RETURNING id)"""
CHANGED_BY_D = f"""WITH c AS (UPDATE t SET n = n + 1 FROM {ROWS} WHERE id = k RETURNING id),
        d AS (UPDATE t SET n = n + 10 FROM c WHERE t.id = (c.id + 1)::text::int RETURNING t.id)"""
OTHER_CHANGES = (
    f"WITH c AS (SELECT id FROM t ORDER BY id FOR NO KEY UPDATE) {MERGED_NEXT} {ACTIONS}",
    f"WITH c AS (UPDATE t SET n = n + 1 FROM {ROWS} WHERE id = k RETURNING id) {MERGED_NEXT} {ACTIONS}",
    f"""WITH c AS (SELECT id FROM t ORDER BY id LIMIT 16 FOR SHARE) {MERGED_NEXT}
        WHEN NOT MATCHED THEN INSERT VALUES (-c.id) WHEN MATCHED THEN UPDATE SET n = 10""",
    f"""WITH c AS (UPDATE t SET n = n + 1 FROM {ROWS} WHERE id = k RETURNING id) {MERGED_NEXT}
        WHEN NOT MATCHED THEN INSERT VALUES (-c.id) WHEN MATCHED AND t.n < 5 THEN UPDATE SET n = 10""",
    f"{UPSERTED} UPDATE t SET n = n + 10 FROM c WHERE t.id = (c.id + 1)::text::int",
    f"{UPSERTED} UPDATE t SET n = n + 10 FROM c WHERE t.id = (c.id + 2)::text::int AND c.id = 9",
    f"{UPSERTED} UPDATE t SET n = n + 10 FROM c WHERE t.id = (c.id + 2)::text::int AND c.id = 1 AND t.n < 5",
    f"{CHANGED_BY_D} SELECT (SELECT array_agg(id) FROM d), (SELECT array_agg(id) FROM c)",
)
MERGES_AND_UPSERTS = each_alone(
    *OTHER_CHANGES,
    f"SELECT FROM t FOR UPDATE; {OTHER_CHANGES[1]}",
    f"{MARKED} MERGE INTO t USING c ON {LATER} WHEN MATCHED THEN UPDATE SET n = 2",
    f"{REMOVED} {MERGED_NEXT} WHEN MATCHED THEN DELETE RETURNING t.id",
    f"{REMOVED} {MERGED_NEXT} WHEN NOT MATCHED THEN INSERT VALUES (-c.id, c.id + 1)",
    f"{CHANGED_BY_D} TABLE d UNION ALL TABLE c",
    f"{CHANGED_BY_D} SELECT id, (SELECT count(*) FROM c) FROM d",
    f"{CHANGED_BY_D}, e AS (INSERT INTO s SELECT id FROM d RETURNING k) (TABLE e LIMIT 2) UNION ALL TABLE c",
    f"{CHANGED_BY_D}, e AS (INSERT INTO u SELECT -id FROM c) SELECT count(*) FROM d",
)
MERGES_AFTER_OTHERS = "\n    ".join(
    f"""B> BEGIN; SELECT FROM t WHERE id = 1 FOR UPDATE; UPDATE t SET n = 5 WHERE id IN (3, 8);
        UPDATE t SET n = 1 WHERE id IN (6, 11); UPDATE t SET n = 9 WHERE id = 15; DELETE FROM t WHERE id = 12
    BEGIN; {statement}
    B> COMMIT
    {free()}
    TABLE t
    ROLLBACK; INSERT INTO t VALUES (12, 12, -12, 0); UPDATE t SET n = 0"""
    for statement in OTHER_CHANGES
)
OF_S = "FROM t WHERE id = s.k"
AFTER_S = "FROM t WHERE id > s.k ORDER BY id"
IN_TURN = "SELECT id FROM t ORDER BY id"
EVEN = f"(SELECT k FROM {ROWS} WHERE k % 2 = 0) even"
"""The planner expects one row, and so searches the joined table for each."""
CORRELATED = each_alone(
    f"UPDATE s SET v = 7 WHERE v > 0 AND EXISTS (SELECT {OF_S} FOR UPDATE)",
    f"SELECT k FROM s WHERE k % 3 = 0 AND NOT EXISTS (SELECT {AFTER_S} FOR SHARE)",
    f"SELECT k FROM s WHERE v = 0 OR EXISTS (SELECT {OF_S} FOR UPDATE) LIMIT 9",
    f"SELECT CASE WHEN v = 1 THEN (SELECT n {OF_S} FOR KEY SHARE) END FROM s",
    f"SELECT k FROM s WHERE EXISTS (SELECT FROM u WHERE id = 2 * k FOR SHARE) AND EXISTS (SELECT {OF_S} FOR UPDATE)",
    f"SELECT k, k + v + 1 IN (SELECT id {AFTER_S} FOR UPDATE) FROM s WHERE k % 4 = 0 AND k < 17",
    f"SELECT k, k + v + 1 > ALL (SELECT id {AFTER_S} FOR UPDATE) FROM s WHERE k % 4 = 0",
    f"SELECT k FROM s WHERE k % 4 = 0 AND k < 17 AND k + v IN (SELECT id - 1 {AFTER_S} FOR UPDATE)",
    f"SELECT * FROM s, LATERAL (SELECT id {AFTER_S} LIMIT 1 OFFSET 1 FOR UPDATE) l WHERE k % 4 = 0",
    f"SELECT * FROM s, LATERAL (SELECT id {AFTER_S} LIMIT v FOR UPDATE) l WHERE k % 4 = 0",
    f"SELECT * FROM s, LATERAL (SELECT id {OF_S} FOR UPDATE) l LIMIT 7",
    f"SELECT * FROM s, LATERAL (SELECT id {OF_S} AND s.v > 0 FOR UPDATE) l",
    f"SELECT * FROM s, LATERAL (SELECT id {OF_S} AND n < (SELECT s.v) FOR UPDATE) l",
    "SELECT * FROM s, LATERAL (SELECT id FROM t WHERE id - k IN (0, 1) ORDER BY -id LIMIT 1 FOR UPDATE) l WHERE v = 1",
    "SELECT k FROM s WHERE EXISTS (SELECT FROM u JOIN t ON t.id = u.id / 2 WHERE u.id = k + v FOR UPDATE)",
    f"SELECT k FROM s WHERE k % 5 = 0 AND k IN (SELECT id - v - 1 {AFTER_S} FOR UPDATE)",
    "UPDATE t SET n = 1 WHERE EXISTS (SELECT FROM t before WHERE id = t.id - 1 FOR UPDATE) OR id % 5 = 0",
    "DELETE FROM t WHERE EXISTS (SELECT FROM t before WHERE id = t.id - 1 FOR UPDATE) RETURNING id",
    f"DECLARE c CURSOR FOR SELECT (SELECT id {OF_S} FOR UPDATE) FROM s; FETCH 6 c",
    f"""DECLARE c SCROLL CURSOR FOR SELECT (SELECT id FROM t WHERE id = k FOR UPDATE) FROM {ROWS};
        SAVEPOINT moved; MOVE 12 c; ROLLBACK TO moved; FETCH BACKWARD 9 c""",
    f"UPDATE t SET n = 1 WHERE id = 1; SELECT (SELECT id {OF_S} AND 1 / (id - 9) < 2 FOR UPDATE) FROM s",
    "UPDATE u SET n = (SELECT 1 / (u.id - 5) FROM t WHERE id = u.id AND sqrt(9 - id) >= 0 FOR UPDATE)",
    f"""UPDATE u SET n = 1 FROM {EVEN} WHERE id = k AND id % 3 > 0
        AND EXISTS (SELECT FROM t WHERE id = u.id - 1 FOR UPDATE)""",
    f"UPDATE u SET n = 1 FROM {EVEN} WHERE id = k AND EXISTS (SELECT FROM t WHERE id = u.id - k / 2 FOR UPDATE)",
    "UPDATE t SET n = 1 WHERE EXISTS (SELECT FROM t before WHERE id < t.id ORDER BY id FOR SHARE) RETURNING id",
)
SEMI_JOIN = "SET LOCAL enable_sort = off; SET LOCAL enable_hashagg = off; SET LOCAL enable_material = {}; {}"
SEMI_JOINS = each_alone(
    *[
        SEMI_JOIN.format(keeps_rows, statement)
        for keeps_rows in ("on", "off")
        for statement in (
            f"SELECT k FROM s WHERE k < 15 AND k - v IN ({IN_TURN} FOR UPDATE)",
            f"SELECT k FROM s WHERE k IN ({IN_TURN} LIMIT 12 FOR UPDATE SKIP LOCKED)",
            f"SELECT k FROM s WHERE k IN ({IN_TURN} FOR UPDATE) LIMIT 7",
            f"SELECT k FROM s WHERE k < 12 AND NOT EXISTS (SELECT FROM ({IN_TURN} FOR SHARE) l WHERE id = k + v)",
            f"DELETE FROM t WHERE id < 17 AND id IN ({IN_TURN} LIMIT 5 FOR UPDATE) RETURNING id",
            f"UPDATE t SET n = 1 WHERE id BETWEEN 2 AND 12 AND id - 1 IN ({IN_TURN} FOR UPDATE) RETURNING id",
        )
    ]
)
SUBQUERIES_WAIT = "\n    ".join(
    f"""B> BEGIN; UPDATE t SET n = 14 WHERE id = 8; DELETE FROM t WHERE id = 12
    D> UPDATE t SET n = 0 WHERE id = 5; BEGIN; SELECT FROM t WHERE id = 13 FOR SHARE
    BEGIN; {SEMI_JOIN.format("on", statement)}
    {free()}
    B> UPDATE t SET n = 17 WHERE id = 10; COMMIT
    {free()}
    D> COMMIT
    {free()}
    ROLLBACK; INSERT INTO t VALUES (12, 12, -12, 0); UPDATE t SET n = 0"""
    for statement in (
        f"SELECT k FROM s WHERE EXISTS (SELECT {OF_S} AND n = 0 FOR UPDATE)",
        "SELECT k FROM s WHERE v = 0 AND EXISTS (SELECT FROM t WHERE id > k AND n = 0 ORDER BY id FOR UPDATE)",
        """SELECT k, 17 IN (SELECT n + 17 * (id = s.k + 2)::int FROM t WHERE id >= s.k ORDER BY id FOR UPDATE)
        FROM s WHERE k IN (1, 2, 4, 10, 17)""",
        """SELECT k FROM s WHERE k IN (1, 2, 3, 11, 14, 17)
        AND k IN (SELECT greatest(id, n) FROM t ORDER BY id FOR UPDATE)""",
        f"SELECT * FROM s, LATERAL (SELECT id {AFTER_S} LIMIT 2 FOR UPDATE SKIP LOCKED) l WHERE v = 1",
        f"SELECT k FROM s WHERE k IN ({IN_TURN} LIMIT 14 FOR UPDATE SKIP LOCKED)",
    )
)
SOME = "FROM t WHERE id > 2 * k AND id <= 2 * k + k % 3 ORDER BY id"
"""Has no row, one or two."""
SORTED = "(SELECT k FROM s ORDER BY -k) s"
FAIR = f"SELECT id FROM s, LATERAL (SELECT id {SOME} LIMIT 2 FOR UPDATE SKIP LOCKED) l"
LIMITED_JOINS = each_alone(
    *[
        f"SELECT k, l FROM {outer} {join} {end}"
        for outer, end in (("s", "LIMIT 5"), (SORTED, "LIMIT 3 OFFSET 2"))
        for join in (
            f", LATERAL (SELECT id {SOME} FOR UPDATE) l",
            f"LEFT JOIN LATERAL (SELECT id {SOME} LIMIT 2 FOR UPDATE SKIP LOCKED) l ON true",
            f", LATERAL (SELECT count(*) FROM (SELECT {SOME} FOR UPDATE) each) l",
            ", LATERAL (SELECT id FROM t WHERE id > k / 2 * 3 - 12 ORDER BY id LIMIT 2 OFFSET 1 FOR SHARE) l",
        )
    ],
    f"SELECT id FROM s, LATERAL (SELECT id {SOME} LIMIT 3 - v FOR UPDATE) l LIMIT 5",
    f"SELECT id FROM s, LATERAL (SELECT id {SOME} FOR UPDATE) l WHERE 1 / (6 - k) >= 0 AND k > 1 LIMIT 4",
    f"""SELECT id FROM (SELECT k, 1 / (5 - k) FROM {ROWS} OFFSET 0) s (k, x),
        LATERAL (SELECT id {AFTER_S} LIMIT 2 FOR UPDATE) l WHERE x >= 0 LIMIT 7""",
    f"SELECT k FROM {ROWS} WHERE 2 * k + 2 IN (SELECT id {SOME} FOR UPDATE) LIMIT 2",
    f"SELECT u.id FROM ({FAIR}) l JOIN u USING (id) LIMIT 5 FOR UPDATE OF u",
    f"SELECT l.id FROM ({ALL_LOCKED}) l JOIN u ON u.id = (3 * l.id)::text::int LIMIT 4",
    f"SELECT ARRAY({FAIR} LIMIT m) FROM unnest('{{3,1,4}}'::int[]) m",
    f"DECLARE c CURSOR FOR {FAIR}; FETCH 3 c; FETCH 2 c",
    *[
        statement.replace("FROM s,", f"FROM ({outer}) s,")
        for outer in (
            "SELECT k FROM s ORDER BY k DESC",
            "SELECT k, v FROM s ORDER BY v, k::text LIMIT ALL",
            "SELECT * FROM (SELECT k FROM s ORDER BY -k OFFSET 0) sorted WHERE k % 4 > 0",
        )
        for statement in (
            f"{FAIR} LIMIT 5",
            f"{FAIR} LIMIT 99",
            f"DECLARE c CURSOR FOR {FAIR}; FETCH 4 c; FETCH 3 c",
        )
    ],
    f"""SELECT ARRAY(SELECT id FROM (SELECT k FROM s WHERE k > m ORDER BY k DESC) s,
        LATERAL (SELECT id {SOME} FOR UPDATE) l LIMIT m) FROM unnest('{{3,1,4}}'::int[]) m""",
    f"WITH c AS ({FAIR} LIMIT 6) UPDATE t SET n = 1 FROM c WHERE t.id = c.id RETURNING t.id",
    f"WITH c AS ({FAIR} LIMIT 6) UPDATE t SET n = 1 FROM c WHERE t.id = c.id + 2 RETURNING t.id",
    f"UPDATE t SET n = 1 WHERE id = ANY (ARRAY({FAIR} LIMIT 6)) RETURNING id",
    f"""UPDATE t SET n = 1 FROM {ROWS}, LATERAL (SELECT id FROM t WHERE id > k / 3 * 4 ORDER BY id LIMIT 1
        FOR UPDATE) c WHERE t.id = c.id AND k % 1 = 0 AND k < 9 RETURNING k, t.id""",
    shown=("t", "u"),
)
HALF = "SELECT id FROM t WHERE id = k / 2 + 1 FOR NO KEY UPDATE"
"""Two runs come to each row, and the second must find it changed."""
FEW_OF_MANY = """INSERT INTO t SELECT -i, -i, i, 0 FROM generate_series(100, 3000) i; ANALYZE t;
        SET enable_bitmapscan = off; SET enable_material = off; SET enable_memoize = off"""
"""Both servers then search t for each row of a WITH."""
RUNS_OF_AGGREGATES = f"{FEW_OF_MANY}\n    " + "\n    ".join(
    f"""BEGIN; WITH c AS (SELECT l.id FROM (SELECT id k FROM u WHERE id % 3 > 0 ORDER BY id DESC) s,
        LATERAL ({inner}) l, LATERAL (SELECT FROM u WHERE id >= l.id ORDER BY id LIMIT 2 FOR UPDATE SKIP LOCKED) m
        LIMIT 7) DELETE FROM t USING c WHERE t.id = c.id RETURNING t.id
    ROLLBACK"""
    for inner in (f"SELECT max(id) id FROM ({HALF}) one", f"SELECT id FROM ({HALF}) one ORDER BY -id LIMIT 1")
)
PAIRS = "SELECT t.id + t.n FROM t JOIN u USING (id) WHERE id >= s.k ORDER BY id"
TWO_REQUESTS = (
    f"SELECT k FROM s WHERE v = 1 AND EXISTS ({PAIRS} FOR UPDATE OF t FOR SHARE OF u)",
    f"SELECT k FROM s WHERE v = 1 AND EXISTS ({PAIRS} FOR UPDATE SKIP LOCKED)",
    f"SELECT k FROM s WHERE v = 1 AND EXISTS ({PAIRS} FOR UPDATE OF t SKIP LOCKED FOR SHARE OF u)",
    f"SELECT k, k + 2 IN ({PAIRS} FOR UPDATE OF t FOR SHARE OF u) FROM s WHERE k IN (1, 2, 6, 10, 15)",
    f"SELECT k, k + 2 IN ({PAIRS} FOR UPDATE SKIP LOCKED) FROM s WHERE k IN (1, 2, 6, 10, 15)",
)
IN_RESULTS = "(SELECT t.n + a.k FROM t WHERE id = a.k + u.n FOR UPDATE)"
JOIN_RESULTS = (
    f"SELECT a.k, {IN_RESULTS}, u FROM s a JOIN u ON u.id = 2 * a.k AND u.id + a.v > 5",
    f"SELECT a.k, {IN_RESULTS} FROM s a LEFT JOIN u ON u.id = a.k * a.v WHERE a.k > (SELECT 2) LIMIT 9",
    f"UPDATE u SET n = {IN_RESULTS} FROM s a WHERE u.id = a.k AND a.v > 0 RETURNING u.*",
    "UPDATE u SET (n) = (SELECT t.n + v FROM t WHERE id = k + u.n FOR SHARE) FROM s WHERE u.id = k RETURNING u.*",
)
RANKED = "t.rank BETWEEN -4 * k AND 2 - 4 * k AND (SELECT id FROM u WHERE id = -t.rank FOR UPDATE) % 3 > 0"
INNER_SEARCHES = "SET enable_bitmapscan = off; SET enable_material = off\n    " + each_alone(
    f"SELECT k, t.n FROM {ROWS} JOIN t ON {RANKED} WHERE k % 1 = 0",
    f"SELECT k FROM {ROWS} LEFT JOIN t ON {RANKED} AND t.rank < -3",
    f"SELECT k FROM {ROWS} LEFT JOIN t ON {RANKED} LIMIT 5",
    f"SELECT k FROM {ROWS} WHERE EXISTS (SELECT FROM t WHERE {RANKED})",
    f"UPDATE t SET n = 1 FROM {EVEN} WHERE code = k AND EXISTS (SELECT FROM u WHERE id = t.id - 1 FOR UPDATE)",
    shown=("u",),
)
OF_BOTH = "(SELECT id FROM u WHERE id = t.id - k % 2 AND id % 5 > 0 FOR UPDATE)"
NEAR = "t.id BETWEEN 2 * k AND 2 * k + 1"
JOIN_CONDITIONS = "SET enable_indexscan = off\n    " + each_alone(
    f"SELECT k, 1 / (t.id - 10) FROM {ROWS} JOIN t ON {NEAR} WHERE t.id <> 7 AND EXISTS {OF_BOTH}",
    f"SELECT k, t.id FROM {ROWS} JOIN t ON {NEAR} WHERE EXISTS {OF_BOTH} LIMIT 7",
    f"SELECT k, t.id FROM {ROWS} JOIN t ON t.id > k AND t.code = {OF_BOTH}",
    f"SELECT k, t.id FROM {ROWS} LEFT JOIN t ON {NEAR} AND EXISTS {OF_BOTH}",
    f"SELECT k, t.id FROM {ROWS} LEFT JOIN t ON {NEAR} WHERE t.id IS NULL OR EXISTS {OF_BOTH}",
    f"SELECT k FROM {ROWS} LEFT JOIN t ON {RANKED}",
    f"UPDATE t SET n = k FROM {ROWS} WHERE {NEAR} AND EXISTS {OF_BOTH} RETURNING t.id",
    shown=("t", "u"),
)
OF_OUTER = "(SELECT id FROM u WHERE id = k FOR UPDATE)"
MATCHES = "SET enable_bitmapscan = off; SET enable_material = off\n    " + each_alone(
    f"SELECT k, t.id FROM {ROWS} LEFT JOIN t ON t.id = 2 * k AND k % 3 > 0 AND EXISTS {OF_OUTER}",
    f"SELECT k, t.id FROM {ROWS} LEFT JOIN t ON t.id = k AND t.id % 4 <> k % 3 AND EXISTS {OF_BOTH} LIMIT 9",
    f"SELECT k FROM {ROWS} WHERE NOT EXISTS (SELECT FROM t WHERE {NEAR} AND EXISTS {OF_BOTH})",
    f"""SELECT k, t.id FROM {ROWS} LEFT JOIN t ON t.id = k
        AND k IN (SELECT id FROM u WHERE id BETWEEN t.id AND t.id + 3 AND id % 6 < 2 ORDER BY id FOR UPDATE)""",
    f"""SELECT k, l.id FROM {ROWS} LEFT JOIN LATERAL (SELECT id FROM t WHERE id = k AND id % 2 = (SELECT k % 3)
        AND EXISTS (SELECT FROM u WHERE id = t.id FOR UPDATE) OFFSET 0) l ON true""",
    shown=("u",),
)
COMPUTED_ROWS = each_alone(
    *(
        f"SELECT k FROM {ROWS} WHERE EXISTS (SELECT FROM t, {rows} w (i) WHERE id = k AND i % 3 = 0 FOR UPDATE OF t)"
        for rows in (
            "(SELECT sum(id) FROM u WHERE id <= k)",
            "(SELECT sum(9 / (id - 14)) FROM u WHERE id <= k)",
            "generate_series(k, k + 1)",
            "generate_series(k, k + 1, abs(k - 12))",
        )
    ),
)
THREE = "(SELECT id FROM u WHERE id BETWEEN 3 * k AND 3 * k + 2 ORDER BY id LIMIT 3 FOR UPDATE) x"
SOURCE = "(SELECT k, k % 3 AS b FROM generate_series(0, 6) k OFFSET 0) d"
MATCHES_BY_PARAMETERS = each_alone(
    f"SELECT k FROM {SOURCE} WHERE b IN (SELECT id % 3 FROM u WHERE id / 3 = k AND id >= 3 * k ORDER BY id FOR UPDATE)",
    f"SELECT k, 2 IN (SELECT id % 3 + b FROM {THREE}) FROM {SOURCE}",
    f"SELECT k, 2 > ALL (SELECT id % 3 + b FROM {THREE}) FROM {SOURCE}",
    f"SELECT k FROM {SOURCE} WHERE EXISTS (SELECT FROM {THREE} WHERE x.id % 3 >= b OFFSET 0)",
    f"SELECT k, l.id FROM {SOURCE}, LATERAL (SELECT id FROM {THREE} WHERE id % 3 >= b LIMIT 1) l",
    f"""SELECT k, t.id FROM {SOURCE} LEFT JOIN t ON t.id = k
        AND EXISTS (SELECT FROM {THREE} WHERE x.id % 3 >= t.id % 3 OFFSET 0)""",
    shown=("u",),
)
"""Each run ends by its own outer row, although the plan below the lock doesn't read that column."""
FAILING_FUNCTIONS = """CREATE FUNCTION bad(i int) RETURNS int STABLE LANGUAGE plpgsql
        AS $$BEGIN IF i IN (4, 15) THEN RAISE 'bad'; END IF; RETURN i; END$$
    B> BEGIN; SELECT FROM t WHERE id = 3 FOR UPDATE
    """ + each_alone(
    *(
        f"SELECT k FROM {ROWS} WHERE EXISTS (SELECT FROM t{rest} FOR UPDATE OF t NOWAIT)"
        for rest in (
            " WHERE id = bad(k)",
            " WHERE id = k AND bad(code) > 0",
            ", generate_series(bad(k), k) i WHERE id = k AND i > 0",
            ", (SELECT sum(bad(id)) FROM u WHERE id = k) w WHERE id = k AND sum > 0",
            ", (SELECT FROM u WHERE id = k HAVING bad(k) > count(*) - 9) w WHERE id = k",
            ", (SELECT FROM u WHERE id <= k HAVING bad(count(*)::int) > 0) w WHERE id = k",
        )
    )
)
"""The held row comes before the row for which the function fails."""
ONLY_SCANS = "SET enable_seqscan = on; SET enable_indexscan = off; SET enable_bitmapscan = off"
UNIQUE_INNER_SIDES = f"{ONLY_SCANS}; SET enable_material = off\n    " + each_alone(
    *(
        f"""SELECT m FROM (SELECT max(k) / 10 m FROM generate_series(1, 900) i JOIN s ON k >= i) one
        JOIN t ON t.id = m WHERE {test} AND EXISTS (SELECT FROM s WHERE k = t.id + m AND v > 9 FOR UPDATE)"""
        for test in ("EXISTS (SELECT FROM u WHERE id = t.id FOR UPDATE)", "sqrt(15 - t.id) IS NOT NULL")
    ),
    shown=("u",),
)
"""A match that fails the subquery lets the join go on to the later rows of t, which lock or fail."""
KEPT_ROWS = each_alone(
    *(
        f"""SET LOCAL enable_nestloop = off; SET LOCAL enable_{method} = on; SELECT k FROM {ROWS} WHERE EXISTS
        (SELECT FROM t LEFT JOIN u ON u.id + 0 {match} WHERE t.id = k AND coalesce(u.n, k % 2) = 0 FOR UPDATE OF t)"""
        for method, match in (
            ("hashjoin", "= t.code + 9"),
            ("hashjoin", "= t.code AND 1 / (u.id + k - 33) < 5"),
            ("mergejoin", "= t.code + 9"),
            ("nestloop", ">= t.code + 9"),
            ("nestloop", ">= t.code AND 1 / (u.id - 15) < 5"),
        )
    )
)
"""The subquery's join keeps rows from run to run, and some fail halfway through them."""
JOINED_RUNS = "\n    ".join(
    f"""B> BEGIN; SELECT FROM s WHERE k = 1 FOR UPDATE; UPDATE t SET n = 2 WHERE id = 6;
        UPDATE u SET n = 1 WHERE id = 13; DELETE FROM u WHERE id = 10
    D> BEGIN; SELECT FROM u WHERE id = {held} FOR UPDATE
    BEGIN; WITH c AS MATERIALIZED ({statement})
        SELECT c::text FROM c WHERE EXISTS (SELECT FROM s WHERE k = 1 FOR SHARE)
    B> COMMIT
    {free("t", "u")}
    D> COMMIT
    {free("t", "u")}
    ROLLBACK; INSERT INTO u VALUES (10, 0); UPDATE t SET n = 0; UPDATE u SET n = 0"""
    for held, statements in ((16, TWO_REQUESTS), (20, JOIN_RESULTS))
    for statement in statements
)
CHILDREN = """CREATE TABLE parent (tenant int, id int, PRIMARY KEY (tenant, id));
        INSERT INTO parent SELECT i % 2, i / 2 FROM generate_series(0, 19) i;
        CREATE TABLE child (id int PRIMARY KEY, tenant int, state int, parent bigint,
            FOREIGN KEY (tenant, parent) REFERENCES parent ON DELETE CASCADE ON UPDATE SET NULL);
        INSERT INTO child SELECT i, i % 2, i % 3, nullif(i / 2 % 11, 10) FROM generate_series(0, 29) i
    """ + each_alone(
    *[
        f"{change} WHERE (tenant + id) % 2 = 0 AND id > 1"
        for change in ("DELETE FROM parent", "UPDATE parent SET id = -id")
    ],
    shown=("child",),
)
PARTLY_INDEXED = "\n    DROP TABLE child, parent\n    ".join(
    CHILDREN.replace("INSERT INTO child", f"CREATE INDEX ON child ({columns}); INSERT INTO child")
    for columns in ("parent", "tenant, id", "tenant, state, parent")
)
PERIODS = """CREATE TABLE rate (id int, item int4range, days int4range, PRIMARY KEY (item, days WITHOUT OVERLAPS));
        INSERT INTO rate SELECT i, int4range(i / 4, i / 4 + 1), int4range(i % 4 * 10, i % 4 * 10 + 10)
        FROM generate_series(0, 39) i;
        CREATE TABLE offer (item int4range, days int4range, FOREIGN KEY (item, PERIOD days) REFERENCES rate)
    """ + each_alone(
    *[
        f"INSERT INTO offer SELECT int4range(i, i + 1), int4range(i, {end}) FROM generate_series(2, 8) i"
        for end in ("4 * i", "6 * i")
    ],
    shown=("rate",),
)
PARTITIONED_PERIODS = """CREATE TABLE rate (id int, item int4range, days int4range,
            PRIMARY KEY (item, days WITHOUT OVERLAPS)) PARTITION BY RANGE (item);
        CREATE TABLE early PARTITION OF rate FOR VALUES FROM (MINVALUE) TO ('[5,6)');
        CREATE TABLE late (days int4range NOT NULL, item int4range NOT NULL, id int);
        ALTER TABLE rate ATTACH PARTITION late DEFAULT;
        INSERT INTO rate SELECT i, int4range(i / 4, i / 4 + 1), int4range(i % 4 * 10, i % 4 * 10 + 10)
        FROM generate_series(0, 39) i;
        CREATE TABLE offer (id int, days int4range, item int4range, FOREIGN KEY (item, PERIOD days) REFERENCES rate);
        CREATE INDEX ON offer USING gist (days, item);
        INSERT INTO offer SELECT i, int4range(2, 4 + i / 9 * 4), int4range(i, i + 1) FROM generate_series(0, 9) i
    """ + each_alone(
    *[
        f"INSERT INTO offer SELECT -i, {days}, int4range(i, i + 1) FROM generate_series(2, 8) i"
        for days in ("int4range(i, 4 * i)", "int4range(i, 6 * i)", "int4range(i, 8)")
    ],
    *[f"UPDATE rate SET days = '[0,5)' WHERE id % 4 = 0 AND id < {end}" for end in (36, 40)],
    "DELETE FROM rate WHERE id % 4 > 0",
    shown=("rate", "offer"),
)
CASTS = """CREATE EXTENSION btree_gist;
        CREATE TABLE price (id numeric PRIMARY KEY); INSERT INTO price SELECT i / 2.0 FROM generate_series(1, 30) i;
        CREATE TABLE sale (id int REFERENCES price ON DELETE CASCADE); CREATE INDEX ON sale (id);
        INSERT INTO sale SELECT generate_series(1, 12);
        CREATE TABLE shift (id int, day timestamp, hours int4range, PRIMARY KEY (day, hours WITHOUT OVERLAPS));
        INSERT INTO shift SELECT i, date '2030-01-01' + i / 2, int4range(i % 2 * 12, i % 2 * 12 + 12)
        FROM generate_series(0, 19) i;
        CREATE TABLE visit (day date, hours int4range, FOREIGN KEY (day, PERIOD hours) REFERENCES shift)
    """ + each_alone(
    "INSERT INTO sale SELECT generate_series(3, 9)",
    "INSERT INTO sale SELECT generate_series(9, 16)",
    "DELETE FROM price WHERE id BETWEEN 2 AND 9",
    *[
        f"""INSERT INTO visit SELECT date '2030-01-01' + i + i / 8 * {beyond}, int4range(i, {end} * i)
        FROM generate_series(2, 8) i"""
        for beyond, end in ((0, 3), (200_000_000, 3), (200_000_000, 4))
    ],
    shown=("price", "sale", "shift"),
)
DRAWN = "(SELECT nextval('q') FROM u WHERE id = k)"
NUMBERS_IN_SUBQUERIES = "CREATE SEQUENCE q\n    " + each_alone(
    f"{MERGE} WHEN MATCHED AND {DRAWN} % 2 = 0 THEN UPDATE SET n = 1",
    f"{MERGE} WHEN MATCHED THEN UPDATE SET code = -k, rank = {DRAWN}",
    f"{MERGE} WHEN MATCHED AND k > 9 AND (SELECT nextval('q')) > 0 THEN DELETE"
    " WHEN MATCHED THEN UPDATE SET rank = nextval('q')",
)
WAITS = "\n    ".join(
    f"""B> BEGIN; UPDATE t SET n = 5 WHERE id = 8; SELECT FROM u WHERE id = 14 FOR UPDATE
    D> BEGIN; SELECT FROM t WHERE id = 17 FOR SHARE
    BEGIN; {statement}
    {free("t", "u")}
    B> UPDATE t SET n = 6 WHERE id = 9; DELETE FROM t WHERE id IN (11, 12); COMMIT
    {free("t", "u")}
    D> COMMIT
    {free("t", "u")}
    TABLE t
    ROLLBACK; INSERT INTO t VALUES (11, 11, -11, 0), (12, 12, -12, 0); UPDATE t SET n = 0"""
    for statement in (
        f"UPDATE t SET n = n + 1 FROM {ROWS} WHERE id = k AND n < 6",
        "DELETE FROM t WHERE id > 2",
        f"""{MERGE} WHEN MATCHED AND n = 0 THEN DELETE WHEN MATCHED THEN UPDATE SET n = 1
        WHEN NOT MATCHED THEN INSERT VALUES (-k)""",
        "SELECT * FROM t JOIN u USING (id) WHERE t.n < 6 ORDER BY id LIMIT 16 FOR UPDATE",
    )
)
ERRORS = f"""UPDATE t SET n = 99 * (k / 3) + 0 / (k - 18) FROM {ROWS} WHERE id = k
    UPDATE t SET code = least(k, 2) + 0 / (k - 18) FROM {ROWS} WHERE id = k
    UPDATE t SET n = 0 / (k - 18) FROM {ROWS} WHERE id = k
    {MERGE} WHEN MATCHED AND 0 / (k - 18) = 0 THEN UPDATE SET n = 99 * (k / 3)
    CREATE FUNCTION fail(k int) RETURNS int STABLE LANGUAGE plpgsql AS 'BEGIN RETURN 0 / (k - 18); END'
    UPDATE t SET n = 1 FROM {ROWS} WHERE id = k + fail(k)
    DO $$BEGIN PERFORM fail(id) FROM t ORDER BY id FOR UPDATE; END$$
    DO $$BEGIN PERFORM 0 / (id - 18) FROM t ORDER BY id FOR UPDATE; EXCEPTION WHEN division_by_zero THEN END$$
    B> BEGIN; SELECT FROM t WHERE id = 5 FOR UPDATE
    SELECT 0 / (id - 18) FROM t ORDER BY id FOR UPDATE NOWAIT
    UPDATE t SET n = 0 / (k - 18) FROM {ROWS} WHERE id = k
    B> COMMIT
    BEGIN ISOLATION LEVEL REPEATABLE READ; TABLE u
    B> DELETE FROM t WHERE id = 7
    DELETE FROM t USING {ROWS} WHERE id = k
    ROLLBACK
    CREATE SEQUENCE q
    UPDATE t SET n = 33 * nextval('q') FROM {ROWS} WHERE id = k
    SELECT nextval('q')"""
NOTICED = f"""CREATE FUNCTION look() RETURNS int LANGUAGE sql AS 'SELECT count(*) FROM t WHERE n > 0'
    UPDATE t SET n = 1 + look() FROM {ROWS} WHERE id = k RETURNING id, n
    CREATE FUNCTION count_up() RETURNS trigger LANGUAGE plpgsql
        AS $$BEGIN PERFORM set_config('my.last', NEW.id::text, false); RETURN NEW; END$$
    CREATE TRIGGER count_up BEFORE UPDATE ON u FOR EACH ROW EXECUTE FUNCTION count_up(); SET my.last = 0
    UPDATE u SET n = current_setting('my.last')::int FROM {ROWS} WHERE id = k RETURNING id, n"""
OLD_CTIDS = """BEGIN ISOLATION LEVEL REPEATABLE READ; CREATE TEMP TABLE seen AS SELECT ctid AS place FROM u
    DELETE FROM u WHERE id < 5; UPDATE u SET n = 1 WHERE id > 15
    DELETE FROM u WHERE ctid = ANY (ARRAY(TABLE seen)) RETURNING id
    ROLLBACK
    BEGIN; CREATE TEMP TABLE seen AS SELECT ctid AS place FROM u
    B> DELETE FROM u WHERE id < 5
    SELECT id FROM u WHERE ctid = ANY (ARRAY(TABLE seen))"""
HOLD_SOME = "B> BEGIN; SELECT FROM t WHERE id IN (1, 2, 3, 5, 18, 20) FOR UPDATE; SELECT FROM u WHERE id = 6 FOR UPDATE"
SKIPPING = each_alone(
    "SELECT id FROM t ORDER BY id LIMIT 2 FOR UPDATE SKIP LOCKED",
    "SELECT id FROM t WHERE id % 4 > 0 ORDER BY id LIMIT 5 OFFSET 1 FOR SHARE SKIP LOCKED",
    "SELECT id FROM t ORDER BY rank LIMIT 5 FOR UPDATE SKIP LOCKED",
    "SELECT id FROM t ORDER BY id * 7 % 20 LIMIT 9 FOR NO KEY UPDATE SKIP LOCKED",
    "SELECT * FROM t JOIN u USING (id) ORDER BY id LIMIT 5 FOR UPDATE SKIP LOCKED",
    "SELECT t.id FROM t JOIN s ON t.id = k / 2 ORDER BY 1 LIMIT 5 FOR UPDATE OF t SKIP LOCKED",
    "WITH c AS (SELECT id FROM t ORDER BY id LIMIT 6 FOR UPDATE SKIP LOCKED) DELETE FROM t USING c WHERE t.id = c.id",
    "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT id FROM t ORDER BY id LIMIT 5 FOR UPDATE SKIP LOCKED",
    shown=("t", "u"),
)
FAIR_SKIPPING = each_alone(f"{FAIR} LIMIT 5", f"{FAIR.replace('FROM s', f'FROM {SORTED}')} LIMIT 5")
OUTDATED = """BEGIN ISOLATION LEVEL REPEATABLE READ; TABLE u
    B> COMMIT; UPDATE t SET n = 1 WHERE id = 4
    B> BEGIN; SELECT FROM t WHERE id = 4 FOR UPDATE
    SELECT id FROM t ORDER BY id LIMIT 6 FOR UPDATE SKIP LOCKED"""
ROUTED_ROWS = """CREATE TABLE r (id int PRIMARY KEY, n int) PARTITION BY RANGE (id);
        CREATE TABLE r0 PARTITION OF r FOR VALUES FROM (0) TO (10); CREATE TABLE r1 PARTITION OF r DEFAULT;
        INSERT INTO r SELECT id, 0 FROM t
    """ + each_alone(
    f"""INSERT INTO r SELECT k + 1, (SELECT n FROM r WHERE id = k FOR SHARE) FROM {ROWS}
        ON CONFLICT (id) DO UPDATE SET n = excluded.n RETURNING *""",
    f"""INSERT INTO r SELECT k + 1, (SELECT n FROM t WHERE id = k + (SELECT n FROM r WHERE id = k FOR SHARE) FOR SHARE)
        FROM {ROWS} ON CONFLICT (id) DO UPDATE SET n = 1""",
    """WITH c AS (DELETE FROM r0 RETURNING id) INSERT INTO r SELECT id + 1, 7 FROM c
        ON CONFLICT (id) DO NOTHING RETURNING id""",
    """WITH c AS (DELETE FROM r0 RETURNING id) INSERT INTO r SELECT id + 1, 7 FROM c WHERE id < 8""",
    shown=("r", "t"),
)
"""The plan of an INSERT doesn't name the partitions that its rows go to, and that the rest of the statement locks."""
TWICE_IN_TURN = f"""B> BEGIN; SELECT FROM t WHERE id = 9 FOR UPDATE
    BEGIN; WITH c AS (DELETE FROM t USING {ROWS} WHERE id = k AND k % 2 = 0 RETURNING id)
        UPDATE t SET n = 1 FROM c WHERE t.id = (c.id + 1)::text::int
    {free()}
    B> COMMIT
    {free()}"""
"""While one change waits, the other holds none of its later rows."""
SCRIPTS = {
    "changed twice, with a wait": TWICE_IN_TURN,
    "modes": MODES,
    "several tables": SEVERAL_TABLES,
    "early ends": EARLY_ENDS,
    "own changes": OWN_CHANGES,
    "stronger locks": STRONGER_LOCKS,
    "changed twice": CHANGED_TWICE,
    "changed twice, and by others": CHANGED_BY_OTHERS,
    "correlated subqueries": CORRELATED,
    "semi-joins": SEMI_JOINS,
    "subqueries that wait": SUBQUERIES_WAIT,
    "joins below a limit": LIMITED_JOINS,
    "subqueries of inner searches": INNER_SEARCHES,
    "partly indexed children": PARTLY_INDEXED,
    "numbers in subqueries": NUMBERS_IN_SUBQUERIES,
    "periods": PERIODS,
    "partitioned periods": PARTITIONED_PERIODS,
    "casts": CASTS,
    "waits": WAITS,
    "errors": ERRORS,
    "old ctids": OLD_CTIDS,
    "functions and triggers": NOTICED,
    "skipping": f"{HOLD_SOME}\n    {SKIPPING}\n    {FAIR_SKIPPING}\n    {OUTDATED}",
}
WHOLE_BATCHES = {
    "ended after another's update": ENDED_AFTER_OTHERS,
    "merges, upserts and second readers": MERGES_AND_UPSERTS,
    "merges and upserts after others": MERGES_AFTER_OTHERS,
    "subqueries with joins, and in joins": JOINED_RUNS,
    "subqueries in the conditions of joins": JOIN_CONDITIONS,
    "subqueries after a unique match": UNIQUE_INNER_SIDES,
    "subqueries that match rows": MATCHES,
    "subqueries with computed rows": COMPUTED_ROWS,
    "subqueries that end by a parameter": MATCHES_BY_PARAMETERS,
    "subqueries with a function that fails": FAILING_FUNCTIONS,
    "subqueries that keep rows": KEPT_ROWS,
    "rows that are routed to a locked partition": ROUTED_ROWS,
    "aggregates that run for each row": RUNS_OF_AGGREGATES,
}
"""These are about rows that meet in one batch, which tiny bounds would part."""
CASES = [(bounds, name) for bounds in ("url", "tiny_url") for name in SCRIPTS] + [
    ("url", name) for name in WHOLE_BATCHES
]


@pytest.mark.gate("url-modes", "url-waits", "tiny_url-skipping")
@pytest.mark.parametrize(("bounds", "name"), CASES)
def test_batches_hold_wait_and_fail_as_postgresql_does(request, plain_url, bounds, name):
    script = f"\n    {tables(20)}; {LOOPS}\n    {(SCRIPTS | WHOLE_BATCHES)[name]}"
    assert_same(request.getfixturevalue(bounds), plain_url, script)


COUNT = 600
SERIES = f"generate_series(1, {COUNT}) k"
STATEMENTS = {
    "join": f"UPDATE t SET n = 1 FROM {SERIES} WHERE id = k",
    "sorted source": "UPDATE t SET n = 1 FROM (SELECT DISTINCT k FROM s ORDER BY k) s WHERE id = k",
    "stable function": "UPDATE t SET n = same(1) FROM s WHERE id = same(k)",
    "random token": "UPDATE t SET n = length(gen_random_uuid()::text) FROM s WHERE id = k",
    "new keys": "UPDATE t SET code = (SELECT -k * v + k * (v = 0)::int - 9000 * v FROM s WHERE k = id)",
    "own rows": "UPDATE t SET n = 1; DELETE FROM t",
    "list": f"DELETE FROM t WHERE rank = ANY (ARRAY{list(range(-COUNT, 0))})",
    "ctid list": "SET ourodb.use_cache = off; DELETE FROM t WHERE ctid = ANY (ARRAY(SELECT ctid FROM t))",
    "ctid join": "SET ourodb.use_cache = off; DELETE FROM t WHERE ctid IN (SELECT ctid FROM t LIMIT 500)",
    "moves": "UPDATE p SET part = 1 - part",
    "merge": """MERGE INTO t USING s ON id = k WHEN MATCHED AND v = 0 THEN DELETE
        WHEN MATCHED AND (SELECT n FROM u WHERE id = k) = 0 THEN UPDATE SET n = 1""",
    "chained changes": "WITH d AS (DELETE FROM u RETURNING id) UPDATE t SET n = 1 FROM d WHERE t.id = d.id",
    "stronger lock": "DELETE FROM t USING (SELECT id FROM t ORDER BY id FOR SHARE) c WHERE t.id = c.id",
    "ended change": """WITH c AS (INSERT INTO u VALUES (1, 1), (0, 1) ON CONFLICT (id) DO UPDATE SET n = 1 RETURNING id)
        DELETE FROM u WHERE NOT EXISTS (SELECT FROM c WHERE c.id = u.id)""",
    "two marks": "SELECT FROM t JOIN u USING (id) FOR UPDATE OF t FOR SHARE OF u NOWAIT",
    "partitions": "SELECT FROM p ORDER BY id FOR KEY SHARE",
    "copy of locked rows": "INSERT INTO u SELECT -id FROM t FOR SHARE",
    "unread change": "WITH c AS (UPDATE t SET n = 1 FROM s WHERE id = k) SELECT",
    "triggers": """CREATE TRIGGER later AFTER UPDATE ON t FOR EACH ROW EXECUTE FUNCTION note();
        CREATE TRIGGER off BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION note(); ALTER TABLE t DISABLE TRIGGER off;
        UPDATE t SET n = 1 FROM s WHERE id = k""",
    "policy": """ALTER TABLE s ENABLE ROW LEVEL SECURITY; CREATE POLICY some_rows ON s USING (v > 0);
        GRANT ALL ON s, t TO pg_monitor; SET ROLE pg_monitor; UPDATE t SET n = 1 FROM s WHERE id = k""",
    "in a function": "SELECT lock_all()",
    "queue": """WITH c AS (SELECT id FROM t ORDER BY rank LIMIT 500 FOR UPDATE SKIP LOCKED)
        UPDATE t SET code = -code FROM c WHERE t.id = c.id""",
    "serializable": """SET TRANSACTION ISOLATION LEVEL SERIALIZABLE;
        SELECT FROM t JOIN u USING (id) FOR UPDATE SKIP LOCKED""",
}
FUNCTIONS = """CREATE FUNCTION same(k int) RETURNS int STABLE LANGUAGE plpgsql AS 'BEGIN RETURN k; END';
    CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
    CREATE FUNCTION lock_all() RETURNS void LANGUAGE plpgsql AS 'BEGIN PERFORM FROM t FOR UPDATE; END'"""


@pytest.mark.gate
def test_no_common_plan_sends_a_request_for_each_row(url, connect):
    one = connect(url)
    run(one, f"{tables(COUNT)}; CREATE INDEX ON s (k); {FUNCTIONS}; {LOOPS}")
    requests = {}
    for name, statements in STATEMENTS.items():
        before, _, statement = statements.rpartition(";")
        # New storage has no rows in the cache.
        run(one, "VACUUM FULL t, u")
        run(one, f"BEGIN; {before}")
        requests[name] = requests_of(one, statement)
        run(one, "ROLLBACK")
    assert {name: count for name, count in requests.items() if count > 30} == {}


@pytest.mark.gate
@pytest.mark.parametrize(
    "statement",
    [
        "UPDATE t SET n = 1 WHERE id > 0",
        f"UPDATE t SET n = 1 FROM {SERIES} WHERE id = k",
        "SELECT FROM t ORDER BY rank FOR UPDATE",
    ],
)
def test_a_few_held_and_many_deleted_rows_leave_the_others_in_batches(url, connect, statement):
    one, holder = connect(url), connect(url)
    run(one, f"{tables(COUNT)}; {LOOPS}")
    run(holder, "BEGIN; SELECT FROM t WHERE id IN (100, 300, 500) FOR UPDATE")
    future = blocked(one, f"EXPLAIN (ANALYZE, FORMAT JSON) {statement}", holder)
    run(holder, "DELETE FROM t WHERE id BETWEEN 150 AND 450; COMMIT")
    [([report],)] = future.result(TIMEOUT_S)
    assert report["Store Requests"] < 40


@pytest.mark.gate
@pytest.mark.parametrize("order", ["id", "rank"])
def test_held_jobs_cost_no_request_each(url, connect, order):
    one, holder = connect(url), connect(url)
    run(one, f"{tables(COUNT)}; {LOOPS}")
    run(holder, "BEGIN; SELECT FROM t WHERE id % 3 = 0 OR id NOT BETWEEN 200 AND 400 FOR UPDATE")
    assert requests_of(one, f"SELECT FROM t ORDER BY {order} LIMIT 100 FOR UPDATE SKIP LOCKED") < 20
