"""Long values lie apart from their rows. They stay readable wherever PostgreSQL's do, and go with their rows."""

from __future__ import annotations

from hashlib import md5
from urllib.parse import urlsplit

import pytest
from tests.postgres.differential.comparison import assert_same
from tests.postgres.tables.sessions import blocked, requests_of, run

NOISE = """CREATE FUNCTION noise(seed int) RETURNS text IMMUTABLE
        RETURN (SELECT string_agg(md5(seed || '.' || i), '') FROM generate_series(1, 70) i)"""


def table(count: int) -> str:
    """``a`` doesn't compress, and ``b`` is still long when compressed."""
    return f"""{NOISE}; CREATE TABLE t (id int PRIMARY KEY, n int, a text, b text);
        INSERT INTO t SELECT i, i, noise(i), repeat('b', 3000) || noise(-i) FROM generate_series(1, {count}) i"""


READ = "SELECT id, md5(t::text) FROM t"
NO_KEY_IS_LEFT = """
    DELETE FROM t
    SELECT pg_relation_size('t') = 0 OR current_setting('ourodb.seat', true) IS NULL"""
"""A heap keeps its dead rows, so only OuroDB's size is asked."""
LOG = """CREATE TABLE log (a text, b text); CREATE FUNCTION log() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN INSERT INTO log VALUES (OLD.a, NEW.a); RETURN coalesce(NEW, OLD); END'"""
DEFERRED = """CREATE CONSTRAINT TRIGGER d AFTER UPDATE OR DELETE ON t INITIALLY DEFERRED
        FOR EACH ROW EXECUTE FUNCTION log()"""
COPY = "COPY t (id, a) FROM STDIN (FORMAT csv)"
COPIED = "".join(
    f"{row},{''.join(md5(b'%d.%d' % (row, part)).hexdigest() for part in range(70))}\n"
    for row in range(100, 1150)
)
SCRIPTS = {
    "values": """
    SELECT substr(a, 2200, 90), substr(b, 2990, 20), left(b, 3), substr(a, 9000, 1), octet_length(b) FROM t
    SELECT pg_column_compression(a), pg_column_compression(b), pg_column_size(a) FROM t
    UPDATE t SET a = b, b = a WHERE id = 1 RETURNING old.*, new.*
    UPDATE t SET b = a WHERE id = 2; UPDATE t SET a = 'short' WHERE id = 2
    UPDATE t SET a = (SELECT a FROM t WHERE id = 3) WHERE id IN (3, 4); DELETE FROM t WHERE id = 3 RETURNING *
    UPDATE t SET id = id + 20 WHERE id > 6
    WITH gone AS (DELETE FROM t WHERE id = 5 RETURNING *) INSERT INTO t TABLE gone
    INSERT INTO t SELECT id + 1, n, a FROM t ON CONFLICT (id) DO UPDATE SET a = excluded.a RETURNING old.a
    INSERT INTO t TABLE t ON CONFLICT DO NOTHING
    MERGE INTO t USING t s ON t.id = s.id + 1 WHEN MATCHED AND t.id > 29 THEN DELETE
        WHEN MATCHED THEN UPDATE SET b = s.b
    """,
    "unread columns": """
    SELECT id, n FROM t ORDER BY n DESC LIMIT 3
    SELECT id FROM t WHERE b LIKE '%ab1%'
    SELECT count(*), sum(n), count(a) FROM t
    SELECT max(md5(b)), count(DISTINCT a) FILTER (WHERE n > 2) FROM t HAVING min(a) > ''
    SELECT count(*) FROM t GROUP BY a
    SELECT max(md5(t::text)) FROM t
    SELECT count(*) FROM t GROUP BY ROLLUP (b, n)
    SELECT n % 2, (SELECT md5(max(t.b))) FROM t GROUP BY 1
    SELECT (SELECT count(*) FROM t s WHERE s.n > t.n AND t.a > '8') FROM t
    SET enable_hashagg = off; SELECT md5(string_agg(a, '' ORDER BY id)) FROM t GROUP BY n % 2
    BEGIN; DECLARE c SCROLL CURSOR FOR SELECT id, md5(a) FROM t WHERE id + 0 = 3; FETCH c
    UPDATE t SET n = 0 WHERE CURRENT OF c RETURNING md5(b); COMMIT
    """,
    "triggers": f"""
    CREATE TRIGGER z BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()
    UPDATE t SET n = 1 WHERE id < 3
    {LOG}; {DEFERRED}; CREATE TRIGGER b BEFORE UPDATE OR DELETE ON t FOR EACH ROW EXECUTE FUNCTION log()
    CREATE FUNCTION log_all() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN INSERT INTO log SELECT a, b FROM o; RETURN NULL; END'
    CREATE TRIGGER s AFTER DELETE ON t REFERENCING OLD TABLE o EXECUTE FUNCTION log_all()
    BEGIN; UPDATE t SET a = a || 1; UPDATE t SET a = a || 2 WHERE id < 6; DELETE FROM t WHERE id % 2 = 0
    COMMIT; SELECT md5(a), md5(b) FROM log
    """,
    "locks": """
    B> BEGIN; UPDATE t SET a = a || 'B', n = 0 WHERE id < 5
    UPDATE t SET a = t.a || s.a FROM t s WHERE s.id = t.id + 1 AND t.a > '' RETURNING md5(old.a), md5(s.a)
    B> COMMIT
    B> BEGIN; UPDATE t SET b = noise(50) WHERE id = 1
    DELETE FROM t WHERE id = 1 RETURNING *
    B> COMMIT
    CREATE UNIQUE INDEX ON t (n, id)
    B> BEGIN; UPDATE t SET n = 9, a = noise(51) WHERE id = 2; SELECT pg_advisory_lock(1)
    SELECT pg_advisory_xact_lock(1), md5(a) FROM (SELECT a FROM t WHERE id = 2 FOR KEY SHARE) s
    B> COMMIT
    B> UPDATE t SET a = noise(52) WHERE id = 2
    B> SELECT pg_advisory_unlock(1)
    CREATE FUNCTION late() RETURNS text LANGUAGE plpgsql AS 'DECLARE v text; w text; BEGIN
        SELECT a INTO v FROM t WHERE id = 3 FOR KEY SHARE;
        BEGIN SELECT a INTO w FROM t WHERE id = 4 FOR UPDATE; RAISE no_data_found; EXCEPTION WHEN OTHERS THEN END;
        PERFORM pg_advisory_xact_lock(1); RETURN v || w; END'
    B> SELECT pg_advisory_lock(1)
    SELECT late()
    B> UPDATE t SET a = NULL
    B> SELECT pg_advisory_unlock(1)
    """,
    "savepoints": f"""
    BEGIN; UPDATE t SET a = a || 1 WHERE id < 5; SAVEPOINT s; DELETE FROM t WHERE id % 2 = 0
    SAVEPOINT u; UPDATE t SET a = b; RELEASE u; ROLLBACK TO s; {READ}
    SAVEPOINT u; UPDATE t SET b = NULL WHERE id = 1; RELEASE u; SAVEPOINT v; TRUNCATE t; ROLLBACK TO v; COMMIT
    CREATE FUNCTION undone() RETURNS text LANGUAGE plpgsql AS 'DECLARE v text; BEGIN
        UPDATE t SET a = noise(60); SELECT a INTO v FROM t; RAISE no_data_found;
        EXCEPTION WHEN no_data_found THEN UPDATE t SET a = v WHERE id = 2; RETURN v; END'
    SELECT undone()
    """,
    "cursors": """
    BEGIN; DECLARE h CURSOR WITH HOLD FOR TABLE t ORDER BY n; DECLARE c SCROLL CURSOR FOR TABLE t ORDER BY id
    FETCH h; FETCH c
    B> UPDATE t SET a = a || 1
    UPDATE t SET b = b || 1; FETCH ALL c
    FETCH BACKWARD ALL c
    COMMIT; FETCH ALL h
    DO 'DECLARE r record; v text; BEGIN SELECT b INTO v FROM t WHERE id = 9; FOR r IN TABLE t ORDER BY id LOOP
        DELETE FROM t WHERE id < 20; COMMIT; INSERT INTO t VALUES (r.id + 20, 0, r.a, v); END LOOP; END'
    """,
    "other tables": """
    CREATE TABLE u AS TABLE t; CREATE TEMP TABLE tmp AS TABLE t; CREATE TEMP TABLE whole AS SELECT t FROM t
    CREATE MATERIALIZED VIEW m AS TABLE t; CREATE UNIQUE INDEX ON m (id)
    CREATE TABLE p (LIKE t) PARTITION BY LIST ((id % 2)); CREATE TABLE p0 PARTITION OF p FOR VALUES IN (0);
        CREATE TABLE p1 (b text, a text, n int, id int NOT NULL); ALTER TABLE p ATTACH PARTITION p1 DEFAULT
    INSERT INTO p TABLE t
    UPDATE p SET id = id + 1 WHERE id < 8 RETURNING old.a, new.b
    UPDATE t SET a = tmp.b FROM tmp WHERE tmp.id = t.id + 5; REFRESH MATERIALIZED VIEW CONCURRENTLY m
    TRUNCATE t
    TABLE u UNION ALL TABLE tmp UNION ALL TABLE m UNION ALL TABLE p UNION ALL SELECT (t).* FROM whole
    """,
    "indexes": """
    CREATE UNIQUE INDEX ON t (a); CREATE INDEX ON t USING hash (b); SET enable_seqscan = off
    CREATE INDEX CONCURRENTLY ON t (md5(a)) WHERE b > ''
    UPDATE t SET a = noise(2) WHERE id = 1
    UPDATE t SET a = noise(id + 20) WHERE id < 4; UPDATE t SET n = 0; DELETE FROM t WHERE id = 5
    SELECT id FROM t WHERE a IN (noise(1), noise(5), noise(21))
    SELECT t.id FROM t JOIN t s USING (b) WHERE md5(t.a) = md5(noise(22)) AND t.b > ''
    ANALYZE t; SELECT reltuples FROM pg_class WHERE relname = 't'
    SELECT histogram_bounds::text FROM pg_stats WHERE tablename = 't_md5_idx'
    SELECT id FROM t ORDER BY id DESC
    BEGIN; INSERT INTO t SELECT 30, 0, '', b FROM t LIMIT 1; ALTER TABLE t DROP id, ADD PRIMARY KEY (b)
    ROLLBACK; DELETE FROM t WHERE id = 6; ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (a)
    """,
    "rewrites": f"""
    BEGIN; UPDATE t SET a = a || 1 WHERE id < 4; CLUSTER t USING t_pkey; UPDATE t SET a = b WHERE id < 6; COMMIT
    DELETE FROM t WHERE id = 1; ALTER TABLE t ALTER n TYPE int8; DELETE FROM t WHERE id = 2; {READ}
    ALTER TABLE t DROP b; UPDATE t SET n = 0 WHERE id = 3; DELETE FROM t WHERE id = 4; {READ}
    BEGIN; ALTER TABLE t ADD b text DEFAULT noise(70); SELECT FROM t FOR UPDATE; CLUSTER t
    UPDATE t SET b = NULL WHERE id < 8 RETURNING old; COMMIT
    """,
    "dropped columns": """
    ALTER TABLE t DROP b, ADD b text; UPDATE t SET n = 0 WHERE id > 3; DELETE FROM t WHERE id <= 3
    """,
    "old snapshots": f"""
    BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1
    B> UPDATE t SET a = a || 1 WHERE id < 5; DELETE FROM t WHERE id > 9
    B> VACUUM FULL t
    {READ}
    UPDATE t SET a = b WHERE id = 6; COMMIT
    """,
    "copy": f"""
    {LOG}; {DEFERRED}
    BEGIN; UPDATE t SET a = a || 1 WHERE id < 5; DELETE FROM t WHERE id % 2 = 0
    {COPY}
    DELETE FROM t WHERE id % 50 = 1; COMMIT; SELECT md5(a), md5(b) FROM log
    """,
    "copy into a new table": f"""
    {LOG}; {DEFERRED}
    BEGIN; TRUNCATE t; INSERT INTO t VALUES (1, 1, noise(1)); DELETE FROM t
    {COPY}
    UPDATE t SET a = a || 1 WHERE id % 50 = 1; COMMIT; SELECT md5(a), md5(b) FROM log
    """,
    "copy into an empty table": f"""
    TRUNCATE t
    {COPY}
    """,
}


@pytest.mark.parametrize("name", SCRIPTS)
@pytest.mark.parametrize("ours", ["url", "tiny_url"])
def test_answers_are_postgresqls_and_no_key_is_left(request, plain_url, ours, name):
    url = request.getfixturevalue(ours)
    data = COPIED if ours == "url" else "".join(COPIED.splitlines(keepends=True)[:60])
    outcomes = assert_same(url, plain_url, f"\n    {table(12)}{SCRIPTS[name]}{READ}{NO_KEY_IS_LEFT}", data)
    assert [one.error for one in outcomes if one.error] == ["23505"] * 2 * (name == "indexes")


TAKE = "SELECT a INTO v FROM t WHERE id = 1"
UNDO = "RAISE no_data_found; EXCEPTION WHEN no_data_found THEN NULL"
ENDS_OF_STORAGE = [
    f"{TAKE}; TRUNCATE t",
    f"TRUNCATE t; INSERT INTO t VALUES (1, 1, noise(1)); {TAKE}; {UNDO}",
    f"ALTER TABLE t ALTER n TYPE int8; {TAKE}; {UNDO}",
    f"{TAKE}; DROP TABLE t",
    f"UPDATE t SET a = noise(1); {TAKE}; DROP TABLE t",
    f"DROP TABLE t; CREATE TABLE t AS SELECT 1 id, noise(1) a; {TAKE}; {UNDO}",
]


@pytest.mark.usefixtures("postgres_programs")
@pytest.mark.parametrize("ours", ["url", "tiny_url"])
def test_a_variable_outlasts_the_storage_of_its_value(request, connect, ours):
    """A heap fails here, but a table that has its long values inside its rows doesn't."""
    session = connect(request.getfixturevalue(ours))
    run(session, table(3))
    for steps in ENDS_OF_STORAGE:
        run(
            session,
            f"BEGIN; DO 'DECLARE v text; BEGIN BEGIN {steps}; END; ASSERT v = noise(1); END'; ROLLBACK",
        )


TAKERS = {
    "into": TAKE,
    "record": "SELECT * INTO r FROM t WHERE id = 1; v := r.a",
    "loop": "FOR v IN SELECT a FROM t WHERE id = 1 LOOP END LOOP",
    "returning": "DELETE FROM t WHERE id = 1 RETURNING a INTO v",
    "function": "v := first_a()",
    "result": "RETURN QUERY SELECT a FROM t WHERE id = 1",
}


@pytest.mark.gate
def test_a_function_keeps_an_undone_value_through_a_large_copy(tiny_url, plain_url):
    lines = [table(3), "CREATE FUNCTION first_a() RETURNS text RETURN (SELECT a FROM t WHERE id = 1)"]
    for take in TAKERS.values():
        lines += [
            f"""BEGIN; CREATE FUNCTION f() RETURNS SETOF text LANGUAGE plpgsql AS $$DECLARE v text; r t; BEGIN
            BEGIN UPDATE t SET a = noise(9); {take}; {UNDO}; END;
            COPY t (id) FROM PROGRAM 'seq 10 1020'; RETURN NEXT v; END$$""",
            "SELECT md5(f) FROM f()",
            "ROLLBACK",
        ]
    assert not any(one.error for one in assert_same(tiny_url, plain_url, "\n".join(lines)))


@pytest.mark.gate
def test_a_variable_has_its_bytes_and_so_needs_no_history(url, connect):
    session = connect(url)
    run(session, table(1))
    run(session, f"BEGIN; DO 'DECLARE v text; BEGIN {TAKE}; ASSERT pg_column_toast_chunk_id(v) IS NULL; END'")


SHUFFLED = "SELECT md5(a), md5(b) FROM (TABLE t ORDER BY hashint4(n) OFFSET 0) s"


@pytest.mark.gate
def test_many_values_need_none_of_the_users_temporary_files(tiny_url, plain_url):
    limited = [f"SET temp_file_limit = {kilobytes}; {SHUFFLED}" for kilobytes in (0, 20, -1)]
    assert_same(tiny_url, plain_url, "\n".join([table(200), *limited]))


def test_values_come_in_batches_also_after_a_large_sort(url, connect):
    session = connect(url)
    run(
        session,
        "CREATE TABLE t (n int, a text STORAGE EXTERNAL, b text); SET ourodb.use_cache = off;"
        "INSERT INTO t SELECT i, lpad(i::text, 2500) FROM generate_series(1, 16000) i",
    )
    assert requests_of(session, SHUFFLED) < 1200


@pytest.mark.gate("url-ANALYZE t", "url-REINDEX INDEX CONCURRENTLY slow")
@pytest.mark.parametrize("statement", ["ANALYZE t", "REINDEX INDEX CONCURRENTLY slow"])
def test_a_reader_without_a_plan_keeps_values_that_others_replace(either_url, connect, statement):
    reader, writer = connect(either_url), connect(either_url)
    run(writer, table(12))
    run(
        writer,
        "CREATE FUNCTION slow(a text) RETURNS text IMMUTABLE LANGUAGE plpgsql"
        " AS 'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN md5(a); END';"
        "CREATE INDEX slow ON t (slow(a)); SELECT pg_advisory_lock(1)",
    )
    done = blocked(reader, statement, writer)
    run(writer, "UPDATE t SET a = a || 1")
    run(writer, "SELECT pg_advisory_unlock(1)")
    assert done.result() == -1


def test_only_used_values_travel_and_those_in_batches(url, connect):
    session = connect(url)
    run(session, f"{table(1000)}; CREATE INDEX ON t USING hash (b)")
    keys = [i * 37 % 1000 for i in range(1000)]
    joined = f"SELECT (SELECT md5(a) FROM t WHERE id = i) FROM unnest(ARRAY{keys}) i"
    assert requests_of(session, joined) < 100
    run(session, "SET ourodb.use_cache = off")
    assert requests_of(session, "SELECT sum(n) FROM t") <= 2
    assert requests_of(session, "SELECT md5(a) FROM t") < 20
    assert requests_of(session, "SELECT md5(a), md5(b) FROM t") < 40
    assert requests_of(session, "SELECT md5(a) FROM (TABLE t ORDER BY -n OFFSET 0) s") < 40
    run(session, "BEGIN")
    [(before,)] = run(session, "SELECT pg_relation_size('t')")
    assert requests_of(session, "UPDATE t SET n = 0") < 6
    assert run(session, f"SELECT pg_relation_size('t') < 1.1 * {before}") == [(True,)]


def test_a_scan_keeps_a_bounded_part_of_the_values(tiny_url, connect):
    session = connect(tiny_url)
    run(session, table(100))
    run(session, f"BEGIN; {READ}")
    kept = "SELECT sum(total_bytes) FROM pg_backend_memory_contexts WHERE name ~ 'OuroDB (long|handles)'"
    assert 0 < run(session, kept)[0][0] < 100_000


def test_values_outlast_a_takeover_and_count_as_no_rows(postgres_cluster, cluster_url, connect):
    run(connect(cluster_url), table(12))
    before = run(connect(cluster_url), READ)
    postgres_cluster.wait_for_postgres().kill()
    successor = postgres_cluster.wait_for_postgres()
    session = connect(cluster_url)
    run(session, "INSERT INTO t SELECT -id, n, b, a FROM t")
    assert run(session, f"{READ} WHERE id > 0 ORDER BY id") == before
    report = successor.status("/tables", {"keyspace": urlsplit(cluster_url).path[1:]})
    assert report["relations"][0]["keys"] == 24
