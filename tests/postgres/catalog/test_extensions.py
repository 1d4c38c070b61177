"""Extensions answer as on a plain PostgreSQL, also on the next server. A machine without one starts no server."""

import os
import shutil
import signal
import tempfile
from pathlib import Path

import psycopg2
import pytest
from tests.harness import conda
from tests.postgres.catalog.servers import new_seat, rows, run, value
from tests.postgres.rings import postgres_ring

from ourodb.testing.process import until

# The extension, the value of row n, its indexes, and the rest of a query.
INDEXED = {
    "bloom": ("n % 7", ["bloom (v)"], "WHERE v = 3 ORDER BY n"),
    "vector": (
        "ARRAY[n, 1]::vector(2)",
        [
            "hnsw (v vector_l2_ops)",
            "ivfflat (v vector_cosine_ops) WITH (lists = 1)",
            "hnsw (v vector_l1_ops)",
        ],
        "ORDER BY v <-> '[20.3,1]' LIMIT 5",
    ),
    "postgis": (
        "ST_Transform(ST_Point(n, 1, 4326), 3857)",
        ["gist (v)", "brin (v)", "btree (v)"],
        "WHERE ST_DWithin(v, ST_Point(2e6, 0, 3857), 5e5) ORDER BY v <-> ST_Point(0, 0, 3857)",
    ),
}


@pytest.mark.parametrize("extension", INDEXED)
def test_types_and_index_methods(extension, postgres_node, url, plain_url, connect):
    for package in conda.EXTENSIONS:
        conda.need_extension(package)
    made, indexes, search = INDEXED[extension]

    def compare(*statements):
        ours, plain = connect(url), connect(plain_url)
        for statement in (*statements, f"SET enable_seqscan = off; SELECT n FROM t {search}"):
            assert rows(ours, statement) == rows(plain, statement), statement
        if extension == "postgis":
            assert value(ours, "SELECT bool_and(ST_EstimatedExtent('t', 'v')::geometry && v) FROM t")
        return "".join(ours.notices)

    assert "no query will use it" in compare(
        f"CREATE EXTENSION {extension}",
        f"CREATE TABLE t AS SELECT n, {made} AS v FROM generate_series(1, 40, 2) n",
        *(f"CREATE INDEX CONCURRENTLY ON t USING {index}" for index in indexes),
    )
    new_seat(postgres_node)
    compare(
        f"INSERT INTO t SELECT n, {made} FROM generate_series(2, 40, 2) n",
        "DELETE FROM t WHERE n = 21; UPDATE t SET n = -n WHERE n = 17",
        "VACUUM ANALYZE t",
    )
    compare("ALTER TABLE t ADD PRIMARY KEY (n)", "REINDEX TABLE CONCURRENTLY t", "ALTER TABLE t SET UNLOGGED")
    compare("CREATE TEMP TABLE t (LIKE t INCLUDING ALL); INSERT INTO t TABLE public.t")


@pytest.mark.gate("url")
def test_triggers_samples_and_foreign_tables(either_url, connect):
    session = connect(either_url)
    for name in "lo", "moddatetime", "tsm_system_rows", "tsm_system_time", "postgres_fdw":
        rows(session, f"CREATE EXTENSION {name}")
    rows(
        session,
        f"""
        CREATE TABLE t (n int PRIMARY KEY, picture lo, at timestamp);
        CREATE TRIGGER a BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION moddatetime(at);
        CREATE TRIGGER b BEFORE DELETE ON t FOR EACH ROW EXECUTE FUNCTION lo_manage(picture);
        INSERT INTO t SELECT n, CASE WHEN n = 1 THEN lo_create(0) END FROM generate_series(1, 600) n;
        CREATE SERVER own FOREIGN DATA WRAPPER postgres_fdw
            OPTIONS (host '{session.info.host}', port '{session.info.port}', dbname '{session.info.dbname}');
        CREATE USER MAPPING FOR postgres SERVER own OPTIONS (user 'postgres');
        CREATE FOREIGN TABLE far (n int, at timestamp) SERVER own OPTIONS (table_name 't')
        """,
    )
    sampled = "SELECT (SELECT count(DISTINCT n) FROM t TABLESAMPLE system_rows(k)) FROM unnest(ARRAY[0, 7, 500, 900]) k"
    assert rows(session, sampled) == [(0,), (7,), (500,), (600,)]
    assert value(session, "SELECT count(*) FROM t TABLESAMPLE system_time(1e6)") == 600
    rows(session, "UPDATE far SET at = NULL WHERE n < 4 AND random() < 2; DELETE FROM far WHERE n = 1")
    assert value(session, "SELECT count(at) FROM far") == 2
    assert rows(session, "TABLE pg_largeobject_metadata") == []


@pytest.mark.gate
def test_readers_of_pages_report_no_damage(url, connect):
    session = connect(url)
    for name in "amcheck", "pageinspect", "pgstattuple", "pg_prewarm", "pg_visibility":
        rows(session, f"CREATE EXTENSION {name}")
    calls = [
        "bt_index_check('t_pkey')",
        "verify_heapam('t')",
        "bt_page_items('t_pkey', 1)",
        "pg_prewarm('t')",
    ]
    calls += ["get_raw_page('t', 0)", "pgstatindex('t_pkey')", "pg_visibility('t')"]
    rows(session, "CREATE TABLE t (n int PRIMARY KEY)")
    for call in calls:
        with pytest.raises(psycopg2.errors.FeatureNotSupported, match="which has no pages"):
            rows(session, f"SELECT {call}")
    rows(session, "CREATE TEMP TABLE t (n int PRIMARY KEY); INSERT INTO t VALUES (1), (2)")
    for call in calls:
        rows(session, f"SELECT {call}")


def test_a_machine_without_a_library_says_which(postgres_programs):
    def wait_for_problem(words):
        os.kill(node.postgres_pid, signal.SIGQUIT)
        until(lambda: words in str(node.status()["postgres"]["candidates"]), node.last_words, pause_s=0.1)

    original = Path(run(postgres_programs / "pg_config", "--pkglibdir").strip(), "fuzzystrmatch.so")
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        folder.chmod(0o755)
        (folder / "extension").mkdir()
        (folder / "extension/sounds.control").write_text("default_version = '1'")
        (folder / "extension/sounds--1.sql").write_text(
            "CREATE FUNCTION sound(text) RETURNS text STRICT LANGUAGE c AS '$libdir/sounds', 'soundex'"
        )
        library = Path(shutil.copy(original, folder / "sounds.so"))
        options = [f"--postgres-settings=dynamic_library_path=$libdir:{folder}"]
        with postgres_ring(*options) as ring:
            (node,) = ring.nodes
            ring.psql(f"SET extension_control_path = '{folder}'", "CREATE EXTENSION sounds")
            library.unlink()
            wait_for_problem('the extension "sounds", and this machine lacks its library "$libdir/sounds"')
            shutil.copy(original, library)
            until(lambda: node.postgres_pid, node.last_words, pause_s=0.1)
            assert ring.psql("SELECT sound('Anne')") == "A500"
            ring.psql(
                "CREATE EXTENSION seg", "UPDATE pg_extension SET extversion = '1.30' WHERE extname = 'seg'"
            )
            wait_for_problem('version 1.30 of the extension "seg", and this machine has only 1.')
