"""Joins, subqueries, foreign keys and upserts ask once for many rows, with PostgreSQL's answers and waits."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.postgres.differential.comparison import assert_same
from tests.postgres.tables.sessions import requests_of, run

LOOPS = "SET enable_hashjoin = off; SET enable_mergejoin = off; SET enable_material = off; SET work_mem = 64"
UPDATE = "ON CONFLICT (id) DO UPDATE SET n = p.n + 1"


def tables(count: int) -> str:
    """One transaction makes and fills them, so the cache has none of their rows."""
    series = f"FROM generate_series(1, {count}) i"
    return (
        "CREATE TABLE p (gone int, id int PRIMARY KEY, code text UNIQUE, n int); ALTER TABLE p DROP gone;"
        "CREATE TABLE c (id bigint PRIMARY KEY, p int, n int); CREATE INDEX ON c (p);"
        "CREATE TABLE o (k int, code varchar(9));"
        f"INSERT INTO p SELECT i, 'c' || i, {count} + 1 - i {series};"
        f"INSERT INTO c SELECT i, i, i {series};"
        f"INSERT INTO o SELECT nullif(i * 7 % ({count} + 3), 14), 'c' || i / 2 {series}"
    )


def reads(count: int) -> dict[str, str]:
    keys = [3, *range(count, -2, -1), 3]
    values = ", ".join(f"({key})" for key in [*keys, "NULL"])
    return {
        "join": "SELECT * FROM o LEFT JOIN p ON id = k",
        "unique": "SELECT * FROM o LEFT JOIN p USING (code) WHERE k > 2",
        "children": "SELECT * FROM o LEFT JOIN c ON p = k",
        "chain": "SELECT * FROM o LEFT JOIN p ON p.id = k LEFT JOIN c ON c.id = p.n",
        "subquery": "SELECT k, (SELECT n FROM p WHERE id = k) FROM o",
        "in an aggregate": "SELECT k > 5, sum((SELECT count(*) FROM c WHERE p = k)) FROM o GROUP BY 1",
        "not exists": "SELECT * FROM o WHERE NOT EXISTS (SELECT FROM c WHERE p = k)",
        "in": "SELECT * FROM p WHERE id IN (SELECT k FROM o)",
        "union": "SELECT * FROM (TABLE o UNION ALL TABLE o) o LEFT JOIN p ON id = k",
        "list": f"SELECT * FROM c WHERE p = ANY(ARRAY{keys})",
        "unnest": f"SELECT * FROM unnest(ARRAY{keys}) k LEFT JOIN p ON id = k",
        "arrays": f"SELECT * FROM unnest(ARRAY['a'], ARRAY{keys}) u (a, k) LEFT JOIN p ON id = k",
        "series": f"SELECT * FROM generate_series(1, {count}) k LEFT JOIN p ON id = k",
        "values": f"SELECT * FROM (VALUES {values}) v (k) LEFT JOIN p ON id = k",
    }


READS = "\n".join([LOOPS, tables(20), "SET enable_seqscan = off", *reads(20).values()])
UNUSUAL_READS = f"""
    {LOOPS}; {tables(20)}; SET enable_seqscan = off
    SELECT p.* FROM o LEFT JOIN p ON id = k WHERE 1 / (k - 12) < 9 LIMIT 4
    SELECT * FROM generate_series(1, 4) a, generate_series(a, 9 * a) WITH ORDINALITY s (k, i),
        LATERAL (SELECT n FROM p WHERE id = k LIMIT 1) p, LATERAL (SELECT n FROM c WHERE p = i LIMIT 1) c
    SELECT k, md5(pad), n FROM unnest(ARRAY(SELECT (k, repeat(code, 4000)) FROM o)) u (k int, pad text)
        LEFT JOIN p ON id = k
    BEGIN; DELETE FROM p WHERE id % 5 = 0; UPDATE c SET p = 7 WHERE id % 3 = 0
    SAVEPOINT s; DELETE FROM c WHERE id < 9; ROLLBACK TO s
    SELECT * FROM o LEFT JOIN p ON p.id = k LEFT JOIN c ON c.p = p.n
    DECLARE s SCROLL CURSOR FOR SELECT (SELECT sum(n) FROM c WHERE p = k) FROM generate_series(1, 20) k
    FETCH 9 s
    FETCH BACKWARD 5 s
    MOVE ALL s; FETCH BACKWARD ALL s
    B> {LOOPS}; UPDATE c SET n = (SELECT n FROM p WHERE id = c.p) FROM o WHERE c.id = k RETURNING c.*
    COMMIT
"""
FOREIGN_KEYS = f"""
    {tables(12)}; ALTER TABLE p ADD UNIQUE (n, id);
        CREATE TABLE f (id int PRIMARY KEY, p int2 REFERENCES p ON DELETE CASCADE,
        code varchar REFERENCES p (code) ON DELETE SET NULL, up int REFERENCES f ON DELETE CASCADE);
        CREATE INDEX ON f (p); CREATE INDEX ON f (code); CREATE INDEX ON f (up);
        CREATE TABLE d (id int, n int, FOREIGN KEY (id, n) REFERENCES p (id, n) INITIALLY DEFERRED)
        PARTITION BY LIST ((id % 2)); CREATE INDEX ON d (n, id);
        CREATE TABLE d0 PARTITION OF d FOR VALUES IN (0); CREATE TABLE d1 PARTITION OF d DEFAULT
    INSERT INTO f SELECT i, i FROM generate_series(1, 13) i
    INSERT INTO f SELECT i, NULL, 'c' || i FROM generate_series(1, 13) i
    INSERT INTO f SELECT i, NULL, NULL, i + 1 FROM generate_series(1, 9) i
    INSERT INTO f SELECT i, nullif(i / 2, 0), 'c' || 13 - (i + 1) / 2, least(i + 2, 24) FROM generate_series(1, 24) i
    COPY f FROM STDIN (FORMAT csv)
        31,1,c1,32
        32,9,,31
        33,,c2,33
        34,9,c2,31
    INSERT INTO d SELECT id, greatest(n, 2) FROM p
    BEGIN; INSERT INTO d SELECT id, n FROM p WHERE id < 9; INSERT INTO d VALUES (20, 20), (10, 3)
    SAVEPOINT s; INSERT INTO d VALUES (11, 2), (30, 30); ROLLBACK TO s
    DELETE FROM d WHERE id = 10; INSERT INTO p VALUES (20, 'late', 20); SET CONSTRAINTS ALL IMMEDIATE
    B> SELECT id FROM p FOR UPDATE SKIP LOCKED
    COMMIT
    DELETE FROM p WHERE id > 7
    BEGIN; DELETE FROM p WHERE id < 6; DELETE FROM d
    B> SELECT id FROM f FOR UPDATE SKIP LOCKED
    COMMIT; TABLE f
    BEGIN; INSERT INTO f SELECT generate_series(40, 49)
    B> BEGIN; LOCK p NOWAIT; COMMIT
    COMMIT
    B> BEGIN; SELECT FROM p WHERE id = 8 FOR UPDATE
    INSERT INTO f SELECT 50 + i, i FROM generate_series(6, 12) i
    B> DELETE FROM p WHERE id = 9; COMMIT
    TABLE f
"""
UPSERTS = f"""
    {tables(12)}; DELETE FROM p WHERE id % 3 = 0
    INSERT INTO p VALUES (1), (2), (1), (3), (4) {UPDATE}
    INSERT INTO p VALUES (3), (2), (3), (4), (5) {UPDATE}
    INSERT INTO p VALUES (3, 'a'), (3, 'b'), (1, 'c'), (1, 'd') ON CONFLICT (id) DO NOTHING RETURNING *
    INSERT INTO p VALUES (20, 'c2'), (1, 'x'), (2, 'y'), (4, 'z') {UPDATE}
    INSERT INTO p VALUES (20, 'c1'), (21, 'c1x'), (22, NULL), (23, 'c2'), (24, 'new')
        ON CONFLICT (code) DO UPDATE SET code = p.code || 'x'
    INSERT INTO p VALUES (20, 'c1'), (21, 'c1'), (22, NULL), (23, 'c2'), (24, 'new')
        ON CONFLICT (code) DO UPDATE SET code = p.code || 'x' RETURNING *
    B> BEGIN; UPDATE p SET n = 100 WHERE id = 5
    INSERT INTO p SELECT * FROM generate_series(1, 10) {UPDATE} RETURNING *
    B> INSERT INTO p VALUES (6, 'b', 0), (7, 'b', 0) {UPDATE}; COMMIT
    B> BEGIN; INSERT INTO p VALUES (32); DELETE FROM p WHERE id = 2
    INSERT INTO p SELECT * FROM unnest(ARRAY[1, 2, 31, 32, 33]) ON CONFLICT (id) DO NOTHING RETURNING *
    B> INSERT INTO p VALUES (33); COMMIT
    CREATE INDEX ON c (n, p); DROP INDEX c_p_idx; SET enable_seqscan = off
    BEGIN; INSERT INTO p SELECT n FROM c WHERE n > 0 AND p < 3 {UPDATE}
    B> SELECT id FROM p FOR UPDATE SKIP LOCKED
    COMMIT
    BEGIN ISOLATION LEVEL REPEATABLE READ; TABLE p
    B> UPDATE p SET n = 0 WHERE id = 3
    INSERT INTO p SELECT * FROM generate_series(1, 5) {UPDATE}
"""
SCRIPTS = {"reads": READS, "unusual reads": UNUSUAL_READS, "foreign keys": FOREIGN_KEYS, "upserts": UPSERTS}


@pytest.mark.parametrize("name", SCRIPTS)
def test_batches_answer_and_wait_as_postgresql_does(tiny_url, plain_url, name):
    assert_same(tiny_url, plain_url, SCRIPTS[name])


@pytest.mark.parametrize("name", ["foreign keys", "upserts"])
def test_rows_of_one_batch_may_share_keys_and_refer_to_each_other(url, plain_url, name):
    assert_same(url, plain_url, SCRIPTS[name])


def test_upserts_in_one_order_do_not_deadlock(url, connect):
    def upsert(connection, step):
        for first in range(0, 120, 6):
            rows = f"SELECT k, NULL, 1 FROM generate_series({first}, {first + 23}, {step}) k"
            run(connection, f"INSERT INTO p {rows} {UPDATE}")

    sessions = [connect(url) for _ in range(3)]
    run(sessions[0], tables(0))
    with ThreadPoolExecutor(3) as threads:
        list(threads.map(upsert, sessions, [1, 2, 3]))
    assert run(sessions[0], "SELECT sum(n) FROM p") == [(20 * (24 + 12 + 8),)]


def test_reads_ask_once_for_many_rows(url, connect):
    one = connect(url)
    run(
        one,
        f"{LOOPS}; RESET work_mem; SET enable_sort = off; SET enable_seqscan = off; {tables(150)}; ANALYZE o, p, c",
    )
    requests = {}
    for name, query in reads(150).items():
        run(one, "VACUUM FULL p, c")
        requests[name] = requests_of(one, query)
    assert max(requests.values()) <= 30, requests


FOREIGN = "ALTER TABLE c ADD FOREIGN KEY (p) REFERENCES p"
UPSERT = f"INSERT INTO p VALUES {', '.join(f'({key})' for key in range(51, 200))}"
WRITES = {
    "parents": (FOREIGN, "INSERT INTO c SELECT -k, k FROM generate_series(1, 150) k"),
    "unique parents": (
        "CREATE TABLE f (code varchar REFERENCES p (code))",
        "INSERT INTO f SELECT 'c' || generate_series(1, 150)",
    ),
    "composite parents": (
        "ALTER TABLE c ADD UNIQUE (n, id); CREATE TABLE f (a int, b int, FOREIGN KEY (a, b) REFERENCES c (id, n))",
        "INSERT INTO f SELECT k, k FROM generate_series(1, 150) k",
    ),
    "deferred parents": (
        f"""{FOREIGN} DEFERRABLE; CREATE FUNCTION fill() RETURNS void LANGUAGE sql AS 'SET CONSTRAINTS ALL DEFERRED;
        INSERT INTO c SELECT -k, k FROM generate_series(1, 150) k; SET CONSTRAINTS ALL IMMEDIATE'""",
        "SELECT fill()",
    ),
    "copied parents": (
        """CREATE TABLE f (p int REFERENCES p);
        CREATE FUNCTION fill() RETURNS void LANGUAGE sql AS $$COPY f FROM PROGRAM 'seq 150'$$""",
        "SELECT fill()",
    ),
    "no children": (f"DELETE FROM c; {FOREIGN}", "DELETE FROM p"),
    "cascades": (
        f"""{FOREIGN} ON DELETE CASCADE;
        CREATE TABLE f (c int REFERENCES c ON DELETE CASCADE, i int, PRIMARY KEY (c, i));
        INSERT INTO f SELECT id, generate_series(1, 2) FROM c""",
        "DELETE FROM p",
    ),
    "set null": (f"{FOREIGN} ON DELETE SET NULL", "DELETE FROM p"),
    "upsert": ("", f"{UPSERT} {UPDATE}"),
    "upsert of nothing": ("", f"{UPSERT} ON CONFLICT (id) DO NOTHING"),
    "upsert of many": ("", f"INSERT INTO p SELECT * FROM unnest(ARRAY{list(range(1200))}) {UPDATE}"),
    "upsert by a unique column": (
        "CREATE TABLE f AS SELECT -k k, CASE WHEN k % 3 > 0 THEN 'c' || k END FROM generate_series(1, 200) k",
        "INSERT INTO p TABLE f ON CONFLICT (code) DO UPDATE SET n = 0",
    ),
}


def test_writes_ask_once_for_many_rows(url, connect):
    one = connect(url)
    requests = {}
    for name, (schema, statement) in WRITES.items():
        run(one, f'CREATE SCHEMA "{name}"; SET search_path = "{name}"; {tables(150)}; {schema}')
        run(one, "BEGIN")
        requests[name] = requests_of(one, statement)
        run(one, "ROLLBACK")
    assert max(requests.values()) <= 30, requests
