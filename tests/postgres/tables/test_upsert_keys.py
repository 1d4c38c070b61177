"""Upserts foresee the keys of each partition and of users' functions, with PostgreSQL's answers and waits."""

from __future__ import annotations

import pytest
from tests.postgres.differential.comparison import assert_same
from tests.postgres.servers.test_checks import report
from tests.postgres.tables.sessions import outcome, requests_of, run

STOCKS = """CREATE TABLE t (id int, shop int, sku text, n int, twice int GENERATED ALWAYS AS (2 * id) STORED,
        PRIMARY KEY (id, shop)) PARTITION BY LIST (shop);
        CREATE TABLE t0 PARTITION OF t (UNIQUE (sku)) FOR VALUES IN (0);
        CREATE TABLE t1 (gone int, sku text, twice int GENERATED ALWAYS AS (id + n) STORED UNIQUE, n int,
        shop int NOT NULL, id int NOT NULL); ALTER TABLE t1 DROP gone;
        ALTER TABLE t ATTACH PARTITION t1 FOR VALUES IN (1);
        INSERT INTO t SELECT i, i % 2, 's' || i, 0 FROM generate_series(1, 8) i"""
TURNS = "INSERT INTO t SELECT i, i % 2, 'new' || i, 0 FROM generate_series(1, 16) i ON CONFLICT (id, shop)"
MODES = f"""
    {STOCKS}
    BEGIN; {TURNS} DO UPDATE SET sku = excluded.sku
    B> SELECT id FROM t FOR KEY SHARE SKIP LOCKED
    ROLLBACK; BEGIN; {TURNS} DO UPDATE SET n = 100
    B> SELECT id FROM t FOR KEY SHARE SKIP LOCKED
    COMMIT; TABLE t
"""
HELD_ROW = f"""
    {STOCKS}
    B> BEGIN; SELECT FROM t WHERE id = {{}} FOR SHARE
    {TURNS} DO UPDATE SET sku = excluded.sku RETURNING *
    B> SELECT id FROM t FOR UPDATE SKIP LOCKED
    B> INSERT INTO t VALUES (12, 0, 'new12'), (13, 1, 'x'); COMMIT
"""
OWN_KEYS = f"""
    {STOCKS}
    INSERT INTO t VALUES (20, 0, 's2', 0), (21, 1, 's1', -20), (22, 0, 'a', 0), (23, 1, 'a', 1), (24, 0, 'a', 0),
        (25, 1, 'b', -1), (27, 1, 'b', NULL) ON CONFLICT DO NOTHING RETURNING *
    INSERT INTO t VALUES (1, 1, 'c', 2), (30, 0, 'c', 0), (31, 1, 'c', 0), (32, 0, 'c', 0)
        ON CONFLICT (id, shop) DO UPDATE SET n = 0
    INSERT INTO t VALUES (1, 1), (40, 0), (41, 1), (42, 0), (43, 7), (44, 0) ON CONFLICT DO NOTHING
    B> BEGIN; INSERT INTO t VALUES (50, 0, 'held', 0)
    INSERT INTO t VALUES (51, 1, '', 0), (52, 0, 'held', 0), (53, 1, '', 0), (54, 0, 'later', 0)
        ON CONFLICT DO NOTHING RETURNING *
    B> INSERT INTO t VALUES (56, 0, 'later', 0), (57, 1, '', -4); COMMIT
    CREATE FUNCTION renumber() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.id := -NEW.id; RETURN NEW; END';
        CREATE TRIGGER renumber BEFORE INSERT ON t1 FOR EACH ROW EXECUTE FUNCTION renumber()
    BEGIN; INSERT INTO t SELECT i, (i > 65)::int FROM generate_series(60, 70) i ON CONFLICT DO NOTHING RETURNING *
    B> INSERT INTO t1 (id, shop) VALUES (-67, 1)
"""
DIGITS = """CREATE FUNCTION digits(phone text) RETURNS int IMMUTABLE SET work_mem = 77 {};
        CREATE TABLE t (id int PRIMARY KEY, phone text); CREATE UNIQUE INDEX ON t (digits(phone));
        INSERT INTO t SELECT i, i FROM generate_series(1, 4) i"""
FAILING = f"""
    {DIGITS}
    BEGIN; INSERT INTO t VALUES (1, '?'), (10, '10'), (2, '?'), (10, '?'), (11, '010'), (3, '13'), (12, '12')
        ON CONFLICT DO NOTHING RETURNING *, current_setting('work_mem')
    B> INSERT INTO t VALUES (13, '13')
    INSERT INTO t VALUES (1, '?'), (20, '20'), (2, '?'), (21, '21') ON CONFLICT (id) DO UPDATE SET phone = -t.id
    SAVEPOINT s; INSERT INTO t VALUES (30, '30'), (31, '?'), (32, '32'), (33, '33') ON CONFLICT DO NOTHING
    ROLLBACK TO s; INSERT INTO t VALUES (30, '3'), (31, '?'), (32, '32'), (33, '33') ON CONFLICT (id) DO NOTHING
    ROLLBACK TO s; COMMIT; TABLE t
    B> BEGIN; INSERT INTO t VALUES (49, '41')
    INSERT INTO t SELECT i, i FROM generate_series(40, 47) i ON CONFLICT DO NOTHING RETURNING *
    B> INSERT INTO t VALUES (44, '45'); COMMIT
"""
SCRIPTS = {
    "each partition has its own lock mode": MODES,
    "a held row of the first mode": HELD_ROW.format(3),
    "a held row of the second mode": HELD_ROW.format(4),
    "keys of single partitions": OWN_KEYS,
    "a function in SQL fails": FAILING.format("LANGUAGE sql AS 'SELECT phone::int'"),
    "a function raises its own code": FAILING.format(
        """LANGUAGE plpgsql AS $$ BEGIN IF phone = '?' THEN RAISE SQLSTATE 'ZZ001'; END IF; RETURN phone; END $$"""
    ),
}


@pytest.mark.gate(
    "each partition has its own lock mode", "a held row of the first mode", "a held row of the second mode"
)
@pytest.mark.parametrize("name", SCRIPTS)
def test_upserts_answer_and_wait_as_postgresql_does(url, plain_url, name):
    assert_same(url, plain_url, SCRIPTS[name])


@pytest.mark.gate
def test_rows_are_routed_by_expressions_and_nulls_and_keyed_as_a_whole(url, plain_url, connect):
    schema = """CREATE TABLE t (id int, shop int) PARTITION BY LIST ((shop + 1));
        CREATE TABLE t0 PARTITION OF t (UNIQUE (id)) FOR VALUES IN (NULL);
        CREATE TABLE t1 PARTITION OF t FOR VALUES IN (2) PARTITION BY HASH (nullif(id % 4, 0));
        CREATE TABLE t10 PARTITION OF t1 (UNIQUE (id)) FOR VALUES WITH (MODULUS 2, REMAINDER 0);
        CREATE TABLE t11 PARTITION OF t1 (UNIQUE (id)) FOR VALUES WITH (MODULUS 2, REMAINDER 1);
        CREATE TABLE t2 PARTITION OF t DEFAULT PARTITION BY RANGE (nullif(id % 4, 0));
        CREATE TABLE t20 PARTITION OF t2 (UNIQUE (id)) FOR VALUES FROM (MINVALUE) TO (3);
        CREATE TABLE t21 PARTITION OF t2 DEFAULT;
        CREATE FUNCTION code(t21) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN $1.id; END';
        CREATE UNIQUE INDEX ON t21 (code(t21))"""
    upsert = "INSERT INTO t SELECT i, nullif(i % 3, 0) FROM generate_series(1, {}) i ON CONFLICT DO NOTHING"
    ours, plain = connect(url), connect(plain_url)
    for session in (ours, plain):
        run(session, f"{schema}; {upsert.format(300)}")
    assert requests_of(ours, upsert.format(600)) < 40
    run(plain, upsert.format(600))
    rows = "SELECT tableoid::regclass::text, * FROM t ORDER BY id"
    assert run(ours, rows) == run(plain, rows)


INNER_FUNCTIONS = {
    "fails": "RETURN 10 / (4 - n)",
    "catches errors": "RETURN n + (SELECT 0); EXCEPTION WHEN unique_violation THEN RETURN 0",
    "reads the table": "RETURN n + public.written()",
}


@pytest.mark.parametrize("name", INNER_FUNCTIONS)
def test_a_duplicate_is_reported_through_a_query_without_tables(url, plain_url, connect, name):
    """Such a query leaves the earlier rows' keys unchecked, but the functions that it calls must not notice."""
    schema = f"""CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (2, 0);
        CREATE FUNCTION written() RETURNS int LANGUAGE plpgsql AS $$ BEGIN
        RAISE NOTICE '%', (SELECT array_agg(id ORDER BY id) FROM public.t); RETURN 0; END $$;
        CREATE FUNCTION nested(n int) RETURNS int STABLE LANGUAGE plpgsql AS $$ BEGIN {INNER_FUNCTIONS[name]}; END $$;
        CREATE FUNCTION direct(n int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT public.nested(n)';
        CREATE INDEX ON t (direct(id)) WHERE n > 0"""
    reports = []
    for session in (connect(url), connect(plain_url)):
        run(session, schema)
        insert = report(session, "INSERT INTO t SELECT i, 1 FROM generate_series(1, 5) i")
        reports.append((insert, report(session, "COPY t FROM STDIN\n1\t1\n2\t1\n4\t1"), session.notices))
    assert reports[0] == reports[1]
    assert reports[0][0][0] == "23505"


def test_a_cancel_in_a_function_that_runs_ahead_ends_the_statement(url, connect):
    one = connect(url)
    cancel = "PERFORM pg_cancel_backend(pg_backend_pid()), pg_sleep(60)"
    body = f"BEGIN IF phone = '?' THEN {cancel}; END IF; RETURN phone; END"
    run(one, DIGITS.format(f"LANGUAGE plpgsql AS $$ {body} $$"))
    upsert = "INSERT INTO t VALUES (5, '5'), (6, '6'), (1, '?'), (7, '7'), (8, '8') ON CONFLICT DO NOTHING"
    assert outcome(one, upsert) == "57014"
    assert run(one, "SELECT count(*) FROM t") == [(4,)]
