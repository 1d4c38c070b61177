"""Values of any length lie in chunks. If these fail, an application can't store an attachment, or gets other bytes."""

from __future__ import annotations

import pytest
from tests.backup.commands import answer, home, ouro_here
from tests.harness.released import RELEASE_6
from tests.postgres.catalog.servers import open_store
from tests.postgres.differential.comparison import assert_same
from tests.postgres.differential.long_values import NOISE
from tests.postgres.parallel import forced_url
from tests.postgres.rings import postgres_ring
from tests.postgres.stored.released import released_cluster, upgrade
from tests.postgres.tables.sessions import outcome, requests_of, run
from tests.postgres.tables.test_long_values import NO_KEY_IS_LEFT

from ourodb.testing.process import until

READ = "SELECT id, md5(t::text) FROM t"
SCRIPTS = {
    "slices": """
    SELECT md5(substr(a, at, count)) FROM t, unnest('{1,1024,1025,16000,16001,BYTES}'::int[]) at,
        unnest('{0,1,2,16000,99999}'::int[]) count
    SELECT md5(substr(b, BYTES, 20000)), left(b, 3), pg_column_compression(b), octet_length(a) FROM t
    """,
    "changes": """
    UPDATE t SET n = 1; UPDATE t SET id = 3 WHERE id = 1
    BEGIN; DECLARE c CURSOR FOR SELECT md5(a) FROM t ORDER BY id; SAVEPOINT s; UPDATE t SET a = b; ROLLBACK TO s
    B> UPDATE t SET a = a || 1 WHERE id = 2
    UPDATE t SET b = NULL WHERE id = 3; INSERT INTO t SELECT 4, 0, a FROM t WHERE id = 3; DELETE FROM t WHERE id = 4
    FETCH ALL c
    COMMIT
    """,
    "rewrites": """
    VACUUM FULL t
    BEGIN; CLUSTER t USING t_pkey; UPDATE t SET a = 'short' WHERE id = 1; SAVEPOINT s; UPDATE t SET b = a
    ROLLBACK TO s; ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (id, n); COMMIT
    CREATE MATERIALIZED VIEW m AS SELECT id, a FROM t; CREATE UNIQUE INDEX ON m (id); UPDATE t SET a = a || 1
    REFRESH MATERIALIZED VIEW CONCURRENTLY m; SELECT id, md5(a) FROM m
    """,
    "storage main": """
    ALTER TABLE t ADD m text STORAGE MAIN, ADD small text STORAGE MAIN
    UPDATE t SET m = noise(7, BYTES), small = noise(8, 3000); UPDATE t SET n = 5
    """,
    "indexes": """
    CREATE INDEX ON t USING hash (a); CREATE UNIQUE INDEX ON t (md5(b)); SET enable_seqscan = off
    UPDATE t SET a = a || 1 WHERE id = 1; SELECT id FROM t WHERE a IN (noise(1, BYTES), noise(2, BYTES))
    ANALYZE t; SELECT reltuples FROM pg_class WHERE relname = 't'
    """,
}


def table(size: int) -> str:
    """``b`` is compressed, and still as long as ``a``."""
    return f"""{NOISE}; CREATE TABLE t (id int PRIMARY KEY, n int, a text STORAGE EXTERNAL, b text COMPRESSION lz4);
        INSERT INTO t SELECT i, 0, noise(i, {size}), repeat('b', {size}) || noise(-i, {size})
        FROM generate_series(1, 2) i"""


@pytest.mark.parametrize("name", SCRIPTS)
@pytest.mark.parametrize(("ours", "size"), [("url", 3_200_001), ("tiny_url", 17_000)])
def test_answers_are_postgresqls_and_no_chunk_is_left(request, plain_url, ours, size, name):
    script = f"\n    {table(size)}{SCRIPTS[name]}{READ}{NO_KEY_IS_LEFT}".replace("BYTES", str(size))
    assert not any(one.error for one in assert_same(request.getfixturevalue(ours), plain_url, script))


@pytest.mark.gate("url-EXTERNAL", "url-MAIN")
@pytest.mark.parametrize("storage", ["EXTERNAL", "MAIN"])
def test_many_values_together_may_pass_the_size_of_a_key(either_url, connect, storage):
    session, names = connect(either_url), [f"c{number}" for number in range(420)]
    run(session, f"{NOISE}; CREATE TABLE t ({', '.join(f'{name} text STORAGE {storage}' for name in names)})")
    run(session, f"INSERT INTO t SELECT {', '.join(['v'] * len(names))} FROM noise(1, 8000) v")
    assert run(session, f"SELECT {' || '.join(names)} = repeat(noise(1, 8000), 420) FROM t") == [(True,)]


def test_only_the_needed_chunks_travel(url, connect):
    """One request of each statement is for its timestamp."""
    session = connect(url)
    run(session, table(4_500_000))
    run(session, "SET ourodb.use_cache = off")
    assert requests_of(session, "SELECT md5(a) FROM t WHERE id = 1") >= 1 + 4_500_000 // 512_000 - 2
    assert requests_of(session, "SELECT substr(a, 100, 20) FROM t WHERE id = 1") <= 3
    run(
        session,
        "CREATE TABLE blobs (content bytea STORAGE EXTERNAL); INSERT INTO blobs SELECT a::bytea FROM t",
    )
    assert requests_of(session, "SELECT substr(content, 4000000, 50000) FROM blobs") <= 4
    run(session, "BEGIN")
    [(before,)] = run(session, "SELECT pg_relation_size('t')")
    assert requests_of(session, "UPDATE t SET n = 1") <= 3
    assert run(session, f"SELECT pg_relation_size('t') < 1.01 * {before}") == [(True,)]


def test_a_copy_of_a_table_needs_no_temporary_file(url, connect):
    session = connect(url)
    run(session, f"{NOISE}; SET temp_file_limit = 0")
    run(session, "CREATE TABLE t AS SELECT noise(1, 52000000) a")
    run(session, "VACUUM FULL t")
    assert run(session, "SELECT a = noise(1, 52000000) FROM t") == [(True,)]


def test_a_loaded_row_gets_its_transactions_global_id(servers):
    """The commit reads the loaded rows for that, and passes over their chunks."""
    [(own,)] = run(servers.a, f"{NOISE}; BEGIN; SELECT pg_current_xact_id()::xid")
    run(
        servers.a,
        "CREATE TABLE t AS SELECT noise(1, 1100000) a UNION ALL SELECT md5(generate_series(1, 20000)::text)",
    )
    run(servers.a, "COMMIT")
    assert run(servers.b, "SELECT DISTINCT xmin::text, max(length(a)) OVER () FROM t") == [(own, 1_100_000)]


def test_parallel_workers_read_chunks(url, plain_url):
    script = f"{table(300_000)}\nSELECT md5(max(t.a || s.b)), md5(substr(min(s.a), 20000, 5)) FROM t JOIN t s USING (n)"
    assert_same(forced_url(url), plain_url, script)


@pytest.mark.soak
def test_a_change_that_no_subscriber_could_get_is_refused(url, connect):
    session = connect(url)
    run(session, "CREATE TABLE t (a bytea COMPRESSION lz4)")
    run(session, "INSERT INTO t VALUES (convert_to(repeat(repeat('x', 1 << 20), 512), 'UTF8'))")
    run(session, "CREATE PUBLICATION p FOR TABLE t")
    run(session, "SELECT pg_create_logical_replication_slot('unread', 'pgoutput')")
    assert outcome(session, "INSERT INTO t TABLE t") == "54000"
    run(session, "DROP PUBLICATION p; SELECT pg_drop_replication_slot('unread')")
    assert run(session, "INSERT INTO t TABLE t") == 1


HUGE_CATALOG = """CREATE FUNCTION huge() RETURNS int RETURN 1;
    DO $$BEGIN EXECUTE format('COMMENT ON FUNCTION huge IS %L', noise(1, 3300000));
    EXECUTE format('CREATE FUNCTION body() RETURNS text LANGUAGE sql AS %L',
        format('SELECT %L', noise(2, 3300000))); END$$"""
CATALOG_IS_WHOLE = (
    "SELECT obj_description('huge'::regproc) = noise(1, 3300000) AND body() = noise(2, 3300000)"
)


@pytest.mark.gate
def test_all_servers_get_huge_rows_of_the_catalog_and_none_leaves_chunks(all_serving, servers):
    run(servers.a, f"{NOISE}; {HUGE_CATALOG}")
    assert run(servers.b, CATALOG_IS_WHOLE) == [(True,)]
    [(database,)] = run(servers.a, "SELECT oid FROM pg_database WHERE datname = current_database()")
    prefix = database.to_bytes(4) + bytes(4)

    def chunks() -> int:
        with open_store(all_serving) as store:
            return len(list(store.scan(prefix + b"v", prefix + b"w")))

    assert chunks() == 2 * 13
    run(servers.b, "COMMENT ON FUNCTION huge IS 'short'; DROP FUNCTION body")
    assert run(servers.c, "SELECT obj_description('huge'::regproc), to_regproc('body')") == [("short", None)]
    assert chunks() == 0


def test_a_value_passes_a_leaders_death_and_reaches_a_subscriber(all_serving, servers, plain_url, connect):
    name, copy = servers.a.info.dbname, connect(plain_url)
    for session in (servers.a, copy):
        run(session, f"{NOISE}; CREATE TABLE t (id int PRIMARY KEY, a text)")
    run(servers.a, "CREATE PUBLICATION p FOR TABLE t")
    url = all_serving.postgres_url(name)
    run(copy, f"CREATE SUBSCRIPTION {name} CONNECTION '{url}' PUBLICATION p WITH (copy_data = off)")
    try:
        run(servers.a, "INSERT INTO t VALUES (1, noise(1, 17000000))")
        # The commit is acknowledged, and its leader has yet to turn the flushed chunks into rows.
        ranges = all_serving.nodes[0].status("/ranges", {"keyspace": "system-postgres"})["ranges"]
        all_serving.nodes[max(ranges, key=lambda each: each["from"] or "")["leader"] - 1].kill()
        is_whole = "SELECT a = noise(1, 17000000) FROM t"
        until(lambda: run(copy, is_whole) == [(True,)])
        all_serving.make_whole()
        assert run(connect(url), is_whole) == [(True,)]
    finally:
        run(copy, f"DROP SUBSCRIPTION {name}")


def test_values_outlast_a_new_server_a_template_and_a_restore(postgres_programs, connect, tmp_path):
    is_whole = f"{CATALOG_IS_WHOLE} AND a = noise(id, 3200000) FROM t"
    with postgres_ring() as ring:
        ring.psql("CREATE DATABASE first")
        ring.psql(table(3_200_000), HUGE_CATALOG, url=ring.postgres_url("first"))
        ring.psql("CREATE DATABASE second TEMPLATE first")
        answer(ouro_here("backup", str(tmp_path), *home(ring), "--json"))
        ring.psql("DROP DATABASE second")
        answer(ouro_here("restore", str(tmp_path), *home(ring), "--postgres", "--replace", "--json"))
        ring.wait_for_postgres()
        for database in ("first", "second"):
            assert run(connect(ring.postgres_url(database)), is_whole) == [(True,)] * 2


def test_values_of_0_5_stay_whole_beside_chunks(postgres_programs, connect):
    """0.5.0 has each value under one key."""
    is_whole = "SELECT a = noise(id, length(a)) AND length(a) = 1000000 FROM t WHERE id < 4"
    large = "INSERT INTO t VALUES (4, 0, noise(4, 4000000))"
    with released_cluster(1, release=RELEASE_6) as ring:
        (node,) = ring.nodes
        ring.psql(table(1_000_000))
        node.stop()
        upgrade(ring)
        session = connect(ring.postgres_url())
        run(session, "INSERT INTO t VALUES (3, 0, noise(3, 1000000))")
        run(session, large)
        for statement in ("UPDATE t SET n = 1", "VACUUM FULL t", "UPDATE t SET b = a"):
            run(session, statement)
            assert run(session, is_whole) == [(True,)] * 3
        run(session, "DELETE FROM t")
        assert run(session, "SELECT pg_relation_size('t')") == [(0,)]
