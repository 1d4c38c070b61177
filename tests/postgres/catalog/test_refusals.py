"""What OuroDB lacks is refused by name, with a hint; what it does differently, it says."""

import select

import psycopg2
import pytest
from tests.postgres.catalog.servers import new_seat, rows, value

REFUSED = {
    "BEGIN; PREPARE TRANSACTION 'a'": "PREPARE TRANSACTION",
    "CREATE TABLESPACE s LOCATION ''": "tablespaces",
    "CREATE SUBSCRIPTION s CONNECTION '' PUBLICATION p WITH (connect = false)": "subscriptions",
    "SELECT pg_create_logical_replication_slot('s', 'decoderbufs')": "the output plugin",
    "SELECT pg_create_physical_replication_slot('s')": "physical replication slots",
    "SELECT pg_replication_origin_create('o')": "replication origins",
    "SELECT pg_backup_start('b')": "backups of the data folder",
    "ALTER SYSTEM SET archive_mode = on": "ALTER SYSTEM",
    "SET track_counts = off": "track_counts",
    "SET allow_system_table_mods = on": "allow_system_table_mods",
    "CREATE FUNCTION h(internal) RETURNS table_am_handler LANGUAGE internal AS 'heap_tableam_handler';"
    "CREATE ACCESS METHOD m TYPE TABLE HANDLER h": "other access methods",
    "CREATE DATABASE d OID 70000": "choosing a database's OID",
    "CREATE TEMP SEQUENCE s; CREATE TABLE t (a int DEFAULT nextval('s'))": "lasting objects that depend",
}
# A value to store, and what holds for it.
EXTENSIONS = {
    "bloom": ("'bloom'::name", "v IN (SELECT amname FROM pg_am)"),
    "btree_gin": ("1.5", "gin_numeric_cmp(v, 2) < 0"),
    "btree_gist": ("3", "v <-> 5 = 2"),
    "citext": ("'Ä'::citext", "v = 'ä'"),
    "cube": ("cube(1, 3)", "v @> cube(2)"),
    "earthdistance": ("ll_to_earth(50, 8)", "round(latitude(v)) = 50"),
    "fuzzystrmatch": ("'cat'::text", "levenshtein(v, 'cut') = 1"),
    "hstore": ("'a=>b'::hstore", "v -> 'a' = 'b'"),
    "intarray": ("ARRAY[2, 1]", "v @@ '1&2'"),
    "isn": ("'978-0-393-04002-9'::isbn13", "is_valid(v)"),
    "ltree": ("'a.b'::ltree", "v <@ 'a'"),
    "pg_stat_statements": ("0", "v < (SELECT count(*) FROM pg_stat_statements)"),
    "pg_trgm": ("'слово'::text", "v % 'слова'"),
    "pgcrypto": ("crypt('a', gen_salt('md5'))", "crypt('a', v) = v"),
    "plpgsql": ("'plpgsql'::name", "v IN (SELECT lanname FROM pg_language)"),
    "tablefunc": ("3", "v = (SELECT count(*) FROM normal_rand(v, 0, 1))"),
    "unaccent": ("'é'::text", "unaccent(v) = 'e'"),
    "uuid-ossp": ("uuid_generate_v4()", "v <> uuid_nil()"),
}


def refusal(connection, statement):
    with pytest.raises(psycopg2.errors.FeatureNotSupported) as caught:
        rows(connection, statement)
    return caught.value.diag


@pytest.mark.parametrize("statement", REFUSED)
def test_statement_is_refused(statement, postgres_node, connect):
    said = refusal(connect(postgres_node.postgres_url()), statement)
    assert said.message_primary.startswith(f"OuroDB does not support {REFUSED[statement]}")
    assert said.message_hint


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"options": "-c track_counts=off"}, "OuroDB does not support"),
        ({"replication": "true"}, "replication connection"),
    ],
)
def test_login_is_refused(options, words, postgres_node):
    with pytest.raises(psycopg2.OperationalError, match=words):
        psycopg2.connect(postgres_node.postgres_url(), **options)


@pytest.mark.gate
def test_common_extensions_work_on_the_next_server(postgres_node, url, connect):
    session = connect(url)
    for name, (stored, _) in EXTENSIONS.items():
        rows(
            session,
            f'CREATE EXTENSION IF NOT EXISTS "{name}"; CREATE TABLE "of {name}" AS SELECT {stored} AS v',
        )
    new_seat(postgres_node)
    session = connect(url)
    for name, (_, condition) in EXTENSIONS.items():
        assert value(session, f'SELECT {condition} FROM "of {name}"'), name


@pytest.mark.gate
def test_only_temporary_tables_are_local(url, connect):
    session = connect(url)
    for statement in (
        "CREATE TEMP TABLE t1 () USING heap; ALTER TABLE t1 SET ACCESS METHOD DEFAULT",
        "CREATE TABLE pg_temp.t2 ()",
        "EXPLAIN ANALYZE SELECT 1 INTO TEMP t3",
        "SET search_path = pg_temp; CREATE TABLE t4 AS SELECT 1; RESET search_path",
        "SET default_table_access_method = local_heap",
        "CREATE TABLE t5 () USING local_heap; ALTER TABLE t5 SET ACCESS METHOD local_heap",
        "EXPLAIN ANALYZE CREATE MATERIALIZED VIEW t6 AS SELECT 1",
        "CREATE SCHEMA s CREATE TABLE t7 ()",
        "PREPARE p AS SELECT 1 INTO t8; EXECUTE p",
    ):
        rows(session, statement)
    methods = (
        "SELECT amname FROM pg_class JOIN pg_am a ON a.oid = relam WHERE relname ~ '^t.$' ORDER BY relname"
    )
    assert rows(session, methods) == [("local_heap",)] * 4 + [("heap",)] * 4


@pytest.mark.gate
def test_concurrently_works_on_a_materialized_view(url, connect):
    session = connect(url)
    rows(
        session,
        "CREATE TABLE t AS SELECT 1 AS a; CREATE MATERIALIZED VIEW v AS TABLE t; INSERT INTO t VALUES (2)",
    )
    for statement in (
        "CREATE UNIQUE INDEX CONCURRENTLY i ON v (a)",
        "REINDEX INDEX CONCURRENTLY i",
    ):
        rows(session, statement)
    rows(session, "REFRESH MATERIALIZED VIEW CONCURRENTLY v")
    assert not session.notices
    assert value(session, "SET enable_seqscan = off; SELECT a FROM v WHERE a = 2") == 2
    rows(session, "DROP INDEX CONCURRENTLY i")
    with pytest.raises(psycopg2.errors.ActiveSqlTransaction):
        rows(session, "BEGIN; CREATE INDEX CONCURRENTLY ON t (a)")


@pytest.mark.gate
def test_a_publication_gets_no_warning(url, connect):
    session = connect(url)
    rows(session, "CREATE PUBLICATION p FOR ALL TABLES")
    assert session.notices == []


@pytest.mark.gate
def test_advisory_locks_and_notifications_reach_other_sessions(url, connect):
    listener, writer = connect(url), connect(url)
    rows(listener, "CREATE TABLE t (a int); LISTEN news; SELECT pg_advisory_lock(1)")
    assert not value(writer, "SELECT pg_try_advisory_lock(1)")
    rows(writer, "INSERT INTO t VALUES (1); NOTIFY news, 'one'")
    assert select.select([listener], [], [], 120)[0]
    assert value(listener, "TABLE t") == 1
    assert [notification.payload for notification in listener.notifies] == ["one"]


def test_an_error_of_on_commit_comes_before_the_store_commits(url, connect):
    session = connect(url)
    rows(session, "CREATE TABLE t (a int)")
    rows(session, "BEGIN; INSERT INTO t VALUES (1); CREATE TABLE u ()")
    rows(session, "CREATE TEMP TABLE parent (a int PRIMARY KEY) ON COMMIT DELETE ROWS")
    rows(session, "CREATE TEMP TABLE child (a int REFERENCES parent)")
    assert "ON COMMIT" in refusal(session, "COMMIT").message_primary
    assert rows(session, "SELECT count(*), to_regclass('u') FROM t") == [(0, None)]
