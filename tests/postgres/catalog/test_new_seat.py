"""A server that starts from an empty folder has all that the last one had committed, and nothing else."""

from concurrent.futures import ThreadPoolExecutor

import psycopg2
import pytest
from tests.postgres.catalog.servers import SCHEMA, dump, load, new_seat, rows, value
from tests.postgres.rings import postgres_ring

from ourodb.testing.process import until

CHANGES_OF_THE_IMAGE = (
    "ALTER SCHEMA public RENAME TO former; CREATE SCHEMA public",
    "COMMENT ON SCHEMA former IS NULL",
    "DROP VIEW information_schema.triggers",
    "REVOKE SELECT ON pg_description FROM PUBLIC",
    "REVOKE EXECUTE ON FUNCTION pg_sleep FROM PUBLIC",
    "VACUUM FULL pg_description, pg_class, pg_authid",
    "REINDEX TABLE pg_depend",
    "UPDATE pg_enum SET enumlabel = 'blue' WHERE enumlabel = 'sad'",
    "CREATE ACCESS METHOD second TYPE TABLE HANDLER heap_tableam_handler",
    "CREATE TABLE of_second USING second AS SELECT 1 AS a",
)
TEMPORARY_OBJECTS = """
    CREATE TYPE pg_temp.colour AS ENUM ('red');
    CREATE TYPE pg_temp.times AS RANGE (subtype = time);
    CREATE TEMP TABLE scratch (id serial PRIMARY KEY, colour pg_temp.colour, note text CHECK (note > ''));
    CREATE TEMP TABLE parts (id int PRIMARY KEY REFERENCES scratch) PARTITION BY HASH (id);
    CREATE TEMP TABLE part PARTITION OF parts FOR VALUES WITH (MODULUS 1, REMAINDER 0);
    CREATE VIEW seen AS SELECT * FROM scratch;
    CREATE AGGREGATE pg_temp.total (int) (sfunc = int4pl, stype = int);
    CREATE STATISTICS pg_temp.pairs ON id, note FROM scratch;
    CREATE FUNCTION pg_temp.note_of(scratch) RETURNS text RETURN $1.note;
    COMMENT ON COLUMN scratch.id IS 'a comment';
    GRANT SELECT ON scratch TO clerk;
    INSERT INTO scratch (note) VALUES ('a'), ('b');
    ANALYZE scratch;
"""


@pytest.fixture(scope="module")
def own_node(postgres_programs):
    """These tests change roles and templates."""
    with postgres_ring("--postgres-settings=autovacuum=off") as ring:
        yield ring


def catalog_rows(connection):
    """All rows of all catalogs, without what describes the local files."""
    local = "'{datfrozenxid,datminmxid}'::text[]"
    conditions = {"pg_class": "oid >= 16384", "pg_statistic": "starelid >= 16384"}
    found = set()
    for (name,) in rows(connection, "SELECT relname FROM pg_class WHERE oid < 12000 AND relkind = 'r'"):
        text = f"(to_jsonb(c) - {local})::text" if name in ("pg_class", "pg_database") else "c::text"
        found.update(
            rows(connection, f"SELECT '{name}', {text} FROM {name} c WHERE {conditions.get(name, 'true')}")
        )
    return found


def test_dump_and_catalogs_are_the_same(own_node, postgres_programs, connect):
    own_node.psql(
        "CREATE ROLE clerk LOGIN PASSWORD 'secret' IN ROLE pg_monitor",
        "ALTER ROLE clerk SET work_mem = '7MB'",
        "COMMENT ON ROLE clerk IS 'sells'",
        "GRANT SET ON PARAMETER log_statement TO clerk",
        "REVOKE pg_read_all_stats FROM pg_monitor",
        "CREATE DATABASE shop OWNER clerk",
        "ALTER DATABASE shop SET timezone = 'Asia/Tokyo'",
    )
    url = own_node.postgres_url("shop")
    load(postgres_programs, url, SCHEMA)
    own_node.psql(
        *CHANGES_OF_THE_IMAGE,
        "BEGIN; CREATE TABLE kept (); SAVEPOINT s; DROP TABLE shop.notes; CREATE TABLE undone (); ROLLBACK TO s; END",
        "BEGIN; SAVEPOINT s; ALTER TABLE kept ADD a int; RELEASE s; END",
        "BEGIN; CREATE INDEX ON kept (a); DROP SCHEMA shop CASCADE; ROLLBACK",
        "CREATE UNIQUE INDEX ON kept (a)",
        "ANALYZE shop.orders, shop.named",
        "SELECT pg_restore_relation_stats('schemaname', 'public', 'relname', 'kept', 'reltuples', 77::real)",
        # A new server may skip the numbers that are reserved.
        "SELECT setval(seqrelid, pg_sequence_last_value(seqrelid)) FROM pg_sequence",
        url=url,
    )
    dumped = dump(postgres_programs / "pg_dumpall", url, "--statistics")
    catalogs = catalog_rows(connect(url))
    rows(connect(url), TEMPORARY_OBJECTS)
    new_seat(own_node)
    assert catalog_rows(connect(url)) ^ catalogs == set()
    assert dump(postgres_programs / "pg_dumpall", url, "--statistics") == dumped
    with pytest.raises(psycopg2.errors.UniqueViolation):
        rows(connect(url), "INSERT INTO kept VALUES (1), (1)")
    own_node.psql("VACUUM", "DROP SCHEMA shop CASCADE", url=url)


def test_databases_are_copied_renamed_and_dropped(own_node, connect):
    template = own_node.postgres_url("template1")
    own_node.psql("CREATE EXTENSION citext", "CREATE SEQUENCE numbers START 7", url=template)
    own_node.psql("CREATE DATABASE copied", "CREATE DATABASE dropped")
    own_node.psql("CREATE TABLE t AS SELECT 1", url=own_node.postgres_url("dropped"))
    # An empty template0 must not stand in for it.
    with pytest.raises(psycopg2.errors.InvalidParameterValue, match="template database"):
        rows(connect(own_node.postgres_url()), "CREATE DATABASE refused LOCALE 'en_US.UTF-8'")
    own_node.psql(
        "DROP DATABASE dropped",
        "ALTER DATABASE template1 IS_TEMPLATE false",
        "DROP DATABASE template1",
        "ALTER DATABASE copied RENAME TO template1",
    )
    listed = "SELECT oid, datname FROM pg_database ORDER BY 1"
    databases = own_node.psql(listed)
    new_seat(own_node)
    assert own_node.psql(listed) == databases
    own_node.psql("CREATE DATABASE again")
    again = connect(own_node.postgres_url("again"))
    assert rows(again, "SELECT 'A'::citext = 'a', nextval('numbers')") == [(True, 7)]


def test_concurrent_ddl_lasts_and_no_number_is_reused(own_node, connect):
    url = own_node.postgres_url()
    first, second = connect(url), connect(url)
    rows(first, "CREATE TABLE shared AS SELECT generate_series(1, 30) AS a")
    # ANALYZE changes the row of pg_class in place, and commits last.
    rows(first, "BEGIN; ANALYZE shared")
    rows(second, "GRANT SELECT ON shared TO PUBLIC")
    rows(first, "COMMIT")

    def migrate(number):
        session = sessions[number]
        for step in range(8):
            name = f"t_{number}_{step}"
            rows(session, f"CREATE TABLE {name} (id serial PRIMARY KEY); ALTER TABLE shared ADD {name} int")
            rows(session, f"DROP TABLE {name}" if step % 2 else f"TRUNCATE {name} RESTART IDENTITY")
            rows(session, "VACUUM pg_class, pg_attribute")

    sessions = [connect(url) for _ in range(4)]
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(migrate, range(4)))
    numbers = "CREATE TABLE last (); SELECT 'last'::regclass::oid, txid_current()"
    ((oid, transaction),) = rows(first, numbers)
    rows(first, "DROP TABLE last")
    catalogs = catalog_rows(first)
    rows(second, "BEGIN; DROP TABLE shared")
    new_seat(own_node)
    assert catalog_rows(connect(url)) ^ catalogs == set()
    ((next_oid, next_transaction),) = rows(connect(url), numbers)
    assert next_oid > oid
    assert next_transaction > transaction
    assert value(connect(url), f"SELECT pg_xact_status('{transaction}')") == "committed"


def test_tables_are_analyzed_and_catalogs_vacuumed_by_themselves(postgres_programs, connect):
    with postgres_ring("--postgres-settings=autovacuum_naptime=1") as ring:
        columns = ", ".join(f"c{number} int" for number in range(1500))
        ring.psql(f"CREATE TABLE wide ({columns})", "DROP TABLE wide")
        ring.psql("CREATE TABLE t (a int)", "INSERT INTO t SELECT n % 7 FROM generate_series(1, 300) n")
        session = connect(ring.postgres_url())
        analyzed = (
            "SELECT n_distinct, reltuples FROM pg_stats, pg_class WHERE tablename = 't' AND relname = 't'"
        )
        vacuumed = "SELECT autovacuum_count FROM pg_stat_sys_tables WHERE relname = 'pg_attribute'"
        until(
            lambda: rows(session, analyzed) and value(session, vacuumed),
            ring.nodes[0].last_words,
            pause_s=0.2,
        )
        new_seat(ring)
        assert rows(connect(ring.postgres_url()), analyzed) == [(7, 300)]
