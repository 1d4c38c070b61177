"""The same statements give the same messages as on a plain PostgreSQL."""

from __future__ import annotations

import pytest
from tests.postgres.feed.messages import changes, create_slot, decoded, replication_cursor
from tests.postgres.tables.sessions import outcome, run

from ourodb.testing.process import until

LONG = "(SELECT string_agg(md5(n::text), '') FROM generate_series(1, 300) n)"
ALL = "CREATE PUBLICATION p FOR ALL TABLES"
SCRIPTS = {
    "identities": f"""
        {ALL}; CREATE TABLE t (id int PRIMARY KEY, code int NOT NULL UNIQUE, n int); CREATE TABLE bare (n int)
        INSERT INTO t VALUES (1, 1, NULL), (2, 2, 2), (3, 3, 3); INSERT INTO bare VALUES (1)
        UPDATE t SET n = 5 WHERE id = 1; UPDATE t SET id = 9 WHERE id = 2; DELETE FROM t WHERE id = 3
        ALTER TABLE t REPLICA IDENTITY USING INDEX t_code_key; UPDATE t SET code = 7 WHERE id = 1
        UPDATE bare SET n = 2
        ALTER TABLE bare REPLICA IDENTITY FULL; UPDATE bare SET n = NULL; DELETE FROM bare
        INSERT INTO t VALUES (1, 0, 0), (4, 4, 4) ON CONFLICT (id) DO UPDATE SET n = 8
        INSERT INTO t VALUES (1, 0, 0) ON CONFLICT DO NOTHING
        MERGE INTO t USING (SELECT 4 AS id) s ON s.id = t.id WHEN MATCHED THEN DELETE
    """,
    "savepoints": f"""
        {ALL}; CREATE TABLE t (id int PRIMARY KEY, n int)
        BEGIN; SAVEPOINT a; INSERT INTO t VALUES (1); ROLLBACK TO a; INSERT INTO t VALUES (2); SAVEPOINT b
        ALTER TABLE t DROP n; INSERT INTO t SELECT generate_series(10, 60); ROLLBACK TO b; INSERT INTO t VALUES (3, 3)
        SAVEPOINT c; SAVEPOINT d; INSERT INTO t VALUES (4); RELEASE d; INSERT INTO t VALUES (5), (2)
        ROLLBACK TO c; INSERT INTO t SELECT generate_series(70, 99); COMMIT
        BEGIN; DELETE FROM t; ROLLBACK
    """,
    "migrations": f"""
        {ALL}; CREATE TABLE t (id int, n int); CREATE UNLOGGED TABLE u (n int); CREATE TEMP TABLE e (n int)
        INSERT INTO t VALUES (1, 1); INSERT INTO u VALUES (1); INSERT INTO e VALUES (1);
            ALTER TABLE t ADD PRIMARY KEY (id)
        ALTER TABLE t ADD m int DEFAULT 7; UPDATE t SET n = 2; ALTER TABLE t ALTER n TYPE bigint; UPDATE t SET n = 3
        VACUUM FULL t
        ALTER TABLE t DROP n; ALTER TABLE t RENAME TO "Öl"; INSERT INTO "Öl" VALUES (2)
        CREATE TABLE made AS SELECT 1 AS n; CREATE MATERIALIZED VIEW v AS SELECT 1; REFRESH MATERIALIZED VIEW v
        COPY made FROM PROGRAM 'seq 300'; DROP TABLE made
    """,
    "values": f"""
        {ALL}; CREATE TYPE mood AS ENUM ('ok'); CREATE DOMAIN word AS varchar(9);
            CREATE TABLE t (d date, at timestamptz, i interval, b bytea, f float8, m mood, w word, l int[])
        SET LOCAL DateStyle = German; SET LOCAL IntervalStyle = sql_standard; SET LOCAL bytea_output = escape;
            SET LOCAL extra_float_digits = -9; SET LOCAL TimeZone = 'Asia/Tokyo';
            INSERT INTO t VALUES ('2020-03-04', '2020-01-01 10:00Z', '-1 day -2 h', 'a', pi(), 'ok', 'Öl', '{{1}}')
        SELECT 1 FROM pg_logical_emit_message(false, 'alone', 'x'), pg_logical_emit_message(true, 'inside', 'y')
        SET client_encoding = LATIN1
    """,
    "long values": f"""
        {ALL}; CREATE TABLE t (id int PRIMARY KEY, a text, b text)
        INSERT INTO t VALUES (1, {LONG}, NULL); INSERT INTO t SELECT 2, a, b FROM t
        UPDATE t SET b = a WHERE id = 1; UPDATE t SET id = 3 WHERE id = 2
        INSERT INTO t VALUES (4, repeat('long', 1000000), NULL)
        ALTER TABLE t REPLICA IDENTITY FULL; DELETE FROM t WHERE id = 1
    """,
    "values in chunks": f"""
        {ALL}; CREATE TABLE t (id int PRIMARY KEY, n int, a text STORAGE EXTERNAL, m text STORAGE MAIN)
        INSERT INTO t SELECT 1, 1, repeat({LONG}, 400), string_agg(md5(n::text), '') FROM generate_series(1, 3000) n
        UPDATE t SET n = 2
        BEGIN; UPDATE t SET n = 3; SAVEPOINT s; UPDATE t SET a = a || 1; ROLLBACK TO s; UPDATE t SET n = 4; COMMIT
        ALTER TABLE t REPLICA IDENTITY FULL; UPDATE t SET n = 5
        UPDATE t SET a = 'short'; DELETE FROM t
    """,
    "values that stay in their rows": f"""
        {ALL}; CREATE TABLE t (id int PRIMARY KEY, n int, a text) WITH (toast_tuple_target = 8000)
        INSERT INTO t VALUES (1, 1, left({LONG}, 5000)), (2, 2, {LONG})
        UPDATE t SET n = 3
    """,
    "truncation": f"""
        {ALL}; CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE c (id int REFERENCES t)
        CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO t VALUES (length(TG_WHEN));
            RETURN NULL; END'
        CREATE TRIGGER a BEFORE TRUNCATE ON t EXECUTE FUNCTION f();
            CREATE TRIGGER b AFTER TRUNCATE ON t EXECUTE FUNCTION f()
        TRUNCATE t CASCADE; TRUNCATE c RESTART IDENTITY; TRUNCATE c
    """,
    "filters": """
        CREATE TABLE t (id int PRIMARY KEY, a int, secret int);
            CREATE TABLE g (n int, s int GENERATED ALWAYS AS (n + 1) STORED, v int GENERATED ALWAYS AS (n + 2));
            CREATE PUBLICATION p FOR TABLE t (id, a) WHERE (id < 10), g WHERE (v > 3);
            ALTER PUBLICATION p SET (publish_generated_columns = stored);
            CREATE PUBLICATION q FOR TABLE t (id, a) WHERE (id > 20) WITH (publish = 'insert, update')
        INSERT INTO t VALUES (1, 1, 1), (15, 1, 1), (25, 1, 1); INSERT INTO g VALUES (1), (2)
        UPDATE t SET id = 30 WHERE id = 1; UPDATE t SET id = 2 WHERE id = 15; DELETE FROM t WHERE id = 25
        ALTER PUBLICATION p SET TABLE g; INSERT INTO t VALUES (3, 3, 3); TRUNCATE t
    """,
    "partitions": """
        CREATE TABLE t (id int PRIMARY KEY, n text) PARTITION BY RANGE (id);
            CREATE TABLE low (n text, id int NOT NULL);
            ALTER TABLE t ATTACH PARTITION low FOR VALUES FROM (0) TO (10); CREATE TABLE high PARTITION OF t DEFAULT;
            CREATE PUBLICATION p FOR TABLES IN SCHEMA public;
            CREATE PUBLICATION q FOR TABLE t WHERE (id <> 2) WITH (publish_via_partition_root)
        INSERT INTO t VALUES (1, 'a'), (2, 'b'), (11, 'c'); UPDATE t SET id = 12 WHERE id = 1;
            UPDATE t SET id = 3 WHERE id = 2
        TRUNCATE low
        TRUNCATE t
    """,
}
"""A line is a query, and goes on after a semicolon. The first precedes the slot."""


def messages_of(session, script):
    setup, *lines = script.strip().replace(";\n", ";").splitlines()
    run(session, f"SET TimeZone = UTC; {setup}")
    create_slot(session)
    found = [outcome(session, line) for line in lines]
    for publications in ("p", "q", "p,q") if "PUBLICATION q" in setup else ("p",):
        found += changes(session, publications, "peek")
    run(session, "SELECT pg_drop_replication_slot(current_database())")
    return found


@pytest.mark.gate("identities", "savepoints", "migrations")
@pytest.mark.parametrize("name", SCRIPTS)
def test_messages_are_those_of_postgresql(name, url, plain_url, connect):
    expected = messages_of(connect(plain_url), SCRIPTS[name])
    assert "C" in expected
    assert messages_of(connect(url), SCRIPTS[name]) == expected


@pytest.mark.gate
@pytest.mark.parametrize("name", ["savepoints", "migrations", "filters", "truncation"])
def test_so_they_are_in_pieces(name, tiny_url, plain_url, connect):
    assert messages_of(connect(tiny_url), SCRIPTS[name]) == messages_of(connect(plain_url), SCRIPTS[name])


@pytest.mark.gate
def test_so_they_are_of_a_spread_table_whose_rewrites_send_nothing(url, plain_url, connect):
    script = f"""
        {ALL}; CREATE TABLE t (id int PRIMARY KEY, n int, a text)
        INSERT INTO t VALUES (1, 1, {LONG}), (2, 2, NULL); SPREAD; UPDATE t SET id = 3 WHERE id = 1
        UPDATE t SET n = 4 WHERE id = 3; DELETE FROM t WHERE id = 2
        TRUNCATE t; INSERT INTO t SELECT generate_series(1, 20)
    """
    spread = script.replace("SPREAD", "CREATE EXTENSION ourodb; SELECT ourodb.spread('t')")
    assert messages_of(connect(url), spread) == messages_of(connect(plain_url), script.replace("SPREAD", ""))


STYLED = r"""
    CREATE TYPE mood AS ENUM ('ok'); CREATE DOMAIN days AS date[];
    CREATE TYPE visit AS (note text, gone int, m mood, at timestamptz, b bytea, d days, r daterange);
    ALTER TYPE visit DROP ATTRIBUTE gone;
    CREATE TABLE t AS SELECT *,
        ARRAY[ROW(note, 'ok', at, b, ARRAY[d, NULL], daterange(d, NULL))::visit, NULL] AS visits,
        ARRAY[[i], [-i]] AS intervals, ARRAY[b] AS blobs, at::timestamp AS local, '[0:0]={2020-03-04}'::days AS days,
        tstzmultirange(tstzrange(NULL, at), tstzrange(at + '1 day', NULL)) AS times, 'empty'::tsrange AS never,
        pi()::real AS single, ARRAY[box(point(pi(), 1)), box(point(0, exp(1)))] AS boxes, circle('0,0', pi()) AS round
    FROM (VALUES
        ('a "b", \ (c)', date '2020-03-04', timestamptz '2020-07-01 10:00:00.5Z', interval '-1 day 2 h', bytea 'NULL'),
        ('', '0004-03-02 BC', '0012-01-02 03:04Z', '-1 year -2 mon 3 days 4 s', '\x005c22ff2c'),
        ('NULL', 'infinity', '-infinity', '-infinity', ''), (NULL, NULL, NULL, NULL, NULL)) v (note, d, at, i, b);
    ALTER TABLE t REPLICA IDENTITY FULL; ALTER TABLE t ADD n int
"""
STYLES = (
    "SET IntervalStyle = iso_8601",
    "SET IntervalStyle = sql_standard; SET DateStyle = 'SQL, DMY'",
    "SET IntervalStyle = postgres_verbose; SET DateStyle = 'Postgres, MDY'",
    "SET TimeZone = 'America/St_Johns'",
    "SET bytea_output = escape",
    "SET extra_float_digits = -3",
    "SET DateStyle = German; SET TimeZone = 'Europe/Berlin'",
)


def styled_messages(url, connect):
    """The messages in each style, and as a stream in the last one. The types change after the rows are written."""
    session = connect(url)
    run(session, f"SET TimeZone = UTC; {STYLED}; {ALL}")
    create_slot(session)
    run(session, "UPDATE t SET n = 1")
    run(session, "ALTER TYPE mood RENAME VALUE 'ok' TO 'fine'; ALTER DOMAIN days ADD CHECK (false) NOT VALID")
    found = []
    for style in STYLES:
        run(session, f"BEGIN; {style}")
        found.append(changes(session, verb="peek"))
        run(session, "ROLLBACK")
    with replication_cursor(url) as stream:
        stream.execute(STYLES[-1])
        stream.start_replication(
            session.info.dbname, options={"proto_version": "1", "publication_names": "p"}
        )
        payloads = [until(stream.read_message).payload]
        while not payloads[-1].startswith(b"C"):
            payloads.append(until(stream.read_message).payload)
    until(lambda: outcome(session, "SELECT pg_drop_replication_slot(current_database())") != "55006")
    return [*found, decoded(payloads)]


def test_values_have_the_style_of_their_reader(url, plain_url, connect):
    assert styled_messages(url, connect) == styled_messages(plain_url, connect)
