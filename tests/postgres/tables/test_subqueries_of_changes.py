"""A subquery locks as on PostgreSQL in the expressions of a change: in MERGE, ON CONFLICT, RETURNING and checks.

If this fails, a statement holds other rows than on PostgreSQL, at its end or during a wait. The table ``w`` has even
keys, and its ``r`` names rows of ``t``.
"""

from __future__ import annotations

import random

import pytest
from tests.postgres.differential.comparison import assert_same
from tests.postgres.tables.lock_scripts import LOOPS, each_alone, free, tables
from tests.postgres.tables.sessions import run

SERIES = "generate_series(1, {count}) k"
TARGETS = """CREATE TABLE w (id int PRIMARY KEY, code int UNIQUE, r int, v int,
            g int GENERATED ALWAYS AS (r + 1) STORED);
        CREATE TABLE log (id serial PRIMARY KEY, k int, v int);
        CREATE EXTENSION citext; CREATE TABLE names (name citext UNIQUE, r int, v int);
        CREATE TABLE q (id int, part int, r int, g int GENERATED ALWAYS AS (r) STORED, PRIMARY KEY (id, part))
            PARTITION BY LIST (part); CREATE TABLE q0 PARTITION OF q FOR VALUES IN (0);
        CREATE TABLE q1 (g int GENERATED ALWAYS AS (r + 2) STORED, r int, part int NOT NULL, id int NOT NULL);
        ALTER TABLE q ATTACH PARTITION q1 DEFAULT;
        CREATE VIEW checked AS SELECT * FROM w WHERE {check} < 9 WITH CHECK OPTION;
        INSERT INTO w SELECT i, i, i, 0 FROM generate_series(2, {count}, 2) i;
        INSERT INTO names SELECT 'N' || id, r FROM w; INSERT INTO q SELECT id, id / 2 % 2, r FROM w; ANALYZE w, q"""


def chained(key: str) -> str:
    """Locks a row of ``t``, whose column ``n`` leads to one of ``u``."""
    return (
        f"(SELECT n FROM u WHERE id = {key} + 2 * (SELECT n FROM t WHERE id = {key} FOR {{mode}}) FOR SHARE)"
    )


MERGE = f"MERGE INTO w USING {SERIES} ON w.id = k"
UPSERT = f"INSERT INTO w SELECT k, k, k + 1 FROM {SERIES} ON CONFLICT"
JOINED = f"FROM {SERIES} WHERE w.id = k"
STATEMENTS = {
    "the actions of a merge": f"""{MERGE} WHEN MATCHED AND k % 3 = 0 THEN DELETE
        WHEN MATCHED THEN UPDATE SET v = {chained("w.r")}
        WHEN NOT MATCHED AND k % 3 = 0 THEN DO NOTHING WHEN NOT MATCHED THEN INSERT VALUES (k, k, {chained("k")})""",
    "a merge that draws numbers": f"""MERGE INTO log USING {SERIES.replace(" k", " i")} ON k = i
        WHEN NOT MATCHED THEN INSERT (k, v) VALUES (i, {chained("i")})""",
    "the condition of a merge": f"""{MERGE} WHEN MATCHED AND (SELECT n FROM t WHERE id = w.r FOR {{mode}}) = k % 4 / 2
        THEN DELETE WHEN MATCHED THEN UPDATE SET code = -code""",
    "a key from a subquery": f"""{MERGE} WHEN NOT MATCHED THEN INSERT VALUES (k, k)
        WHEN MATCHED THEN UPDATE SET code = (SELECT k - k % 4 * k FROM t WHERE id = k FOR {{mode}})""",
    "several columns from one subquery": f"""{MERGE} WHEN MATCHED
        THEN UPDATE SET (r, v) = (SELECT rank, n FROM t WHERE id = k FOR {{mode}})""",
    "what a merge returns": f"""{MERGE} WHEN MATCHED AND k % 3 = 0 THEN DELETE WHEN MATCHED THEN UPDATE SET r = r + 3
        WHEN NOT MATCHED THEN INSERT VALUES (k, k, k) RETURNING CASE WHEN merge_action() <> 'DELETE' OR k % 4 = 0
        THEN {chained("coalesce(new.g, old.r)")} END""",
    "the values of an upsert": f"{UPSERT} (id) DO UPDATE SET v = {chained('excluded.r')} WHERE w.id % 3 > 0",
    "the condition of an upsert": f"{UPSERT} (code) DO UPDATE SET v = 1 WHERE {chained('w.r')} = 0",
    "what an upsert returns": f"""{UPSERT} (id) DO UPDATE SET r = w.r + 2 WHERE w.id % 3 > 0
        RETURNING xmax = 0, {chained("w.g")}""",
    "an upsert that does nothing": f"""INSERT INTO w SELECT k - k % 5, k, k FROM {SERIES} ON CONFLICT DO NOTHING
        RETURNING {chained("w.r")}""",
    "an upsert by citext": f"""INSERT INTO names SELECT 'n' || k, k + 1 FROM {SERIES}
        ON CONFLICT (name) DO UPDATE SET v = {chained("names.r")}""",
    "an upsert of the transaction's own rows": f"""UPDATE w SET r = r + 1; INSERT INTO w VALUES (11, 11, 3);
        {UPSERT} (code) DO UPDATE SET v = {chained("w.r")}""",
    "an upsert into partitions": f"""INSERT INTO q SELECT k, k / 2 % 2, k FROM {SERIES}
        ON CONFLICT (id, part) DO UPDATE SET r = q.r + 1 RETURNING {chained("q.g")}""",
    "an insert that returns its numbers": f"""ALTER SEQUENCE log_id_seq RESTART;
        INSERT INTO log (k) SELECT k FROM {SERIES} RETURNING {chained("log.id")}""",
    "an update that finds rows twice": f"""UPDATE w SET r = k FROM {SERIES} WHERE w.id = k - k % 4
        RETURNING {chained("w.g")}""",
    "an update that moves rows": f"""UPDATE q SET part = k % 3 FROM {SERIES} WHERE q.id = k
        RETURNING {chained("(new.g + old.part)")}""",
    "a delete": f"DELETE FROM w USING {SERIES} WHERE w.id = k RETURNING {chained('w.r')}",
    "a change in a WITH": f"WITH c AS (UPDATE w SET v = 1 {JOINED} RETURNING {chained('w.r')}) SELECT",
    "the rows of another change": f"""WITH i AS (INSERT INTO log (k) SELECT k FROM {SERIES} RETURNING k)
        MERGE INTO w USING i ON w.id = k WHEN MATCHED THEN UPDATE SET v = {chained("k")}""",
    "the check of a view": f"INSERT INTO checked SELECT -k, -k, k FROM {SERIES}",
    "one row with many locks": f"UPDATE w SET v = 1 WHERE id = 2 RETURNING (SELECT sum({chained('k')}) FROM {SERIES})",
}
MODES = "UPDATE", "NO KEY UPDATE", "SHARE", "KEY SHARE"
SHOWN = "t", "u", "w"
FEW = 40


def setup(count: int) -> str:
    check = chained("w.r").format(mode="UPDATE")
    return f"{tables(count + 10)}; {TARGETS.format(count=count, check=check)}; {LOOPS}"


def compare(url: str, plain_url: str, steps: str) -> None:
    assert_same(url, plain_url, f"\n    {setup(FEW)}\n    {steps}")


@pytest.mark.parametrize("bounds", ["url", "tiny_url"])
def test_each_change_holds_the_rows_that_postgresql_does(request, plain_url, bounds):
    texts = [text.format(count=FEW, mode=MODES[at % 4]) for at, text in enumerate(STATEMENTS.values())]
    compare(request.getfixturevalue(bounds), plain_url, each_alone(*texts, shown=SHOWN))


def disturbed(statement: str, draw: random.Random) -> str:
    """Steps in which the statement waits, while another changes and deletes its targets and its subqueries' rows."""
    changed, deleted, held = draw.sample(range(22, FEW, 2), 3)
    steering, gone = draw.sample(range(20, FEW), 2)
    return f"""B> BEGIN; UPDATE w SET r = r + 5 WHERE id = {changed}; DELETE FROM w WHERE id = {deleted};
        SELECT FROM w WHERE id = {held} FOR NO KEY UPDATE; INSERT INTO w VALUES ({held + 1}, {held + 1}, 1);
        UPDATE t SET n = 1, code = -code WHERE id = {steering}; DELETE FROM t WHERE id = {gone}
    BEGIN; {statement}
    {free(*SHOWN)}
    B> COMMIT
    {free(*SHOWN)}
    ROLLBACK; DELETE FROM t; DELETE FROM w; INSERT INTO t SELECT i, i, -i, 0 FROM generate_series(1, {FEW + 10}) i;
        INSERT INTO w SELECT i, i, i, 0 FROM generate_series(2, {FEW}, 2) i"""


@pytest.mark.parametrize(("bounds", "seed"), [("url", 1), ("tiny_url", 2)])
def test_rows_that_others_change_give_each_change_postgresqls_course(request, plain_url, bounds, seed):
    draw = random.Random(seed)
    texts = [
        text.format(count=FEW, mode=draw.choice(MODES)) for text in STATEMENTS.values() if ";" not in text
    ]
    compare(
        request.getfixturevalue(bounds), plain_url, "\n    ".join(disturbed(text, draw) for text in texts)
    )


ENDS = [
    f"INSERT INTO w SELECT -least(k, 30), -k, k FROM {SERIES} RETURNING {chained('w.r')}",
    f"INSERT INTO w SELECT least(k, 30), -k, k FROM {SERIES} ON CONFLICT (id) DO UPDATE SET v = {chained('w.r')}",
    f"{UPSERT} (id) DO UPDATE SET v = 1 RETURNING CASE WHEN xmax = 0 THEN {chained('w.r')} END",
    f"""SELECT setseed(0.5); {MERGE} WHEN NOT MATCHED THEN INSERT VALUES (k, k, random(1, 40))
        RETURNING {chained("coalesce(w.r, k)")}""",
    f"SELECT setseed(0.5); {MERGE} WHEN MATCHED AND random() < 0.7 THEN UPDATE SET v = {chained('k')}",
    f"""CREATE FUNCTION shift() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.r = 1; RETURN NEW; END';
        CREATE TRIGGER shift BEFORE INSERT ON q1 FOR EACH ROW EXECUTE FUNCTION shift();
        INSERT INTO q SELECT -k, k / 25, k FROM {SERIES} RETURNING {chained("q.r")}""",
    f"""MERGE INTO t USING {SERIES} ON t.id = k WHEN MATCHED THEN UPDATE SET n = 1
        RETURNING (SELECT n FROM t o WHERE o.id = t.id + (SELECT n FROM u WHERE id = k FOR SHARE) FOR UPDATE)""",
    f"""WITH c AS (UPDATE w SET v = 1 {JOINED} RETURNING w.id, {chained("w.r")})
        UPDATE w SET v = 2 FROM c WHERE w.id = c.id + 4""",
    f"""CREATE EXTENSION btree_gist; CREATE TABLE spans (k int, EXCLUDE USING gist (int4range(k, k + 3) WITH &&));
        INSERT INTO spans SELECT k FROM {SERIES} ON CONFLICT DO NOTHING RETURNING {chained("k")}""",
    f"""CREATE TEMP TABLE own AS TABLE w;
        UPDATE own SET r = k FROM {SERIES} WHERE own.id = k - k % 4 RETURNING {chained("own.id")}""",
    f"""SET LOCAL my.key = 20; UPDATE w SET v = 1 WHERE id = 2
        RETURNING (SELECT sum({chained("k")}) FROM generate_series(1, 15) k), set_config('my.key', '45', true),
        {chained("current_setting('my.key')::int")}""",
]
"""Errors, values that only the write or a trigger gives, and rows that the statement itself has changed by then."""


@pytest.mark.parametrize("bounds", ["url", "tiny_url"])
def test_errors_triggers_and_own_changes_leave_postgresqls_locks(request, plain_url, bounds):
    texts = [text.format(count=FEW, mode="UPDATE") for text in ENDS]
    compare(request.getfixturevalue(bounds), plain_url, each_alone(*texts, shown=SHOWN))


@pytest.mark.gate
def test_a_wait_for_a_partition_holds_no_later_row(url, plain_url):
    insert = f"INSERT INTO q SELECT -k, k / 30, k FROM {SERIES} RETURNING {chained('q.r')}"
    compare(
        url,
        plain_url,
        f"""B> BEGIN; LOCK q1 IN SHARE MODE
    BEGIN; {insert.format(count=FEW, mode="UPDATE")}
    {free("t", "u")}
    B> COMMIT
    SHOW lock_timeout""",
    )


@pytest.mark.gate("url-merge", "url-upsert")
@pytest.mark.parametrize(
    "statement",
    [
        f"{MERGE} WHEN MATCHED THEN UPDATE SET v = tell(w.id) + {chained('k')}",
        f"{UPSERT} (id) DO UPDATE SET v = tell(w.id) + {chained('excluded.r')}",
    ],
    ids=["merge", "upsert"],
)
def test_a_function_gets_no_row_that_a_policy_withholds(either_url, connect, statement):
    one = connect(either_url)
    run(
        one,
        f"""BEGIN; {setup(FEW)}; CREATE FUNCTION tell(id int) RETURNS int STABLE LANGUAGE plpgsql
        AS $$BEGIN RAISE INFO '%', id; RETURN 0; END$$; ALTER TABLE w ENABLE ROW LEVEL SECURITY;
        CREATE POLICY reads ON w FOR SELECT USING (true); CREATE POLICY inserts ON w FOR INSERT WITH CHECK (true);
        CREATE POLICY updates ON w FOR UPDATE USING (id <> 30); CREATE ROLE policy_clerk;
        GRANT ALL ON t, u, w TO policy_clerk; SET ROLE policy_clerk""",
    )
    with pytest.raises(Exception, match="violates row-level security policy"):
        run(one, statement.format(count=FEW, mode="UPDATE"))
    assert one.notices[-1] == "INFO:  28\n"
    assert "INFO:  30\n" not in one.notices
