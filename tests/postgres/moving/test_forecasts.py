"""If these fail, a rehearsal passes a move that will stop, or a move waits without saying for whom."""

import re
from contextlib import closing

import pytest
from tests.harness.postgres import Postgres
from tests.postgres.moving.moves import LIKE_SOURCE, sql

from ourodb.connectors import addresses
from ourodb.connectors.postgresql.guard import Publication
from ourodb.connectors.postgresql.session import Session
from ourodb.testing.process import until

pytestmark = pytest.mark.usefixtures("short_waits")


def test_the_rehearsal_meets_what_rows_and_an_existing_database_would_bring(moving, destination):
    move = moving(
        """CREATE FUNCTION rate() RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN 1; END';
        CREATE TABLE checked (n int PRIMARY KEY CHECK (n = rate())); INSERT INTO checked VALUES (1);
        CREATE TABLE computed (id int PRIMARY KEY, n int GENERATED ALWAYS AS (rate()) STORED);
        INSERT INTO computed VALUES (1);
        CREATE OR REPLACE FUNCTION rate() RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN 2; END';
        CREATE MATERIALIZED VIEW shown AS TABLE checked; ALTER MATERIALIZED VIEW shown OWNER TO pg_checkpoint;
        CREATE TYPE pg_catalog.undumped AS ENUM (); CREATE TABLE refused (kind undumped); CREATE SCHEMA app"""
    )
    destination.psql(f'CREATE DATABASE "{move.source.rpartition("/")[2]}" {LIKE_SOURCE}')
    sql(move.target, "CREATE SCHEMA app; ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO PUBLIC")
    refusals = move.run("--follow", code=1)["rehearsal"]["refusals"]
    assert {re.split("[:;]", one)[0] for one in refusals} == {
        "default acl DEFAULT PRIVILEGES FOR TABLES",
        "schema app",
        "table refused",
        'with --accept-loss the move begins, but stops because the cluster lacks the table "public"."refused"',
        "table checked",
        "table computed",
        "materialized view shown",
    }
    assert move.leftovers() == []


def test_the_rehearsal_names_libraries_that_would_fail_logins(moving):
    move = moving(
        """CREATE USER guarded_api; ALTER ROLE guarded_api SET session_preload_libraries = auto_explain, safeupdate;
        CREATE USER explained; ALTER ROLE explained SET session_preload_libraries = auto_explain;
        CREATE TABLE items (id int PRIMARY KEY)"""
    )
    thing = f'DATABASE "{move.source.rpartition("/")[2]}"'
    # The source lacks the library too, so the move's user must do without it there.
    sql(
        move.source,
        f"""ALTER ROLE postgres IN {thing} SET session_preload_libraries = auto_explain;
        ALTER {thing} SET session_preload_libraries = anon""",
    )
    try:
        found = move.run(code=1)["rehearsal"]
    finally:
        sql(move.source, "DROP ROLE guarded_api, explained")
    assert ["the library anon," in one for one in found["obstacles"]] == [True]
    [warning] = [one for one in found["warnings"] if "preload" in one]
    assert "the library safeupdate," in warning
    assert warning.endswith(": guarded_api")


def test_the_rehearsal_names_an_index_without_an_order(moving):
    move = moving("CREATE TABLE notes (id inet PRIMARY KEY, words tsvector UNIQUE)")
    [warning] = [one for one in move.run()["rehearsal"]["warnings"] if "no order" in one]
    assert '"notes_words_key"' in warning


def test_autovacuum_gives_way_whatever_the_deadlock_timeout(postgres_programs):
    settings = {"autovacuum": "on", "autovacuum_naptime": "1s", "deadlock_timeout": "2500ms"}
    with Postgres(programs=postgres_programs, **settings) as server:
        name = server.new_database("CREATE USER app PASSWORD 'app'")
        server.run(
            name,
            f"""ALTER DATABASE {name} OWNER TO app; SET ROLE app;
            CREATE TABLE events (id int PRIMARY KEY, body char(500))
                WITH (autovacuum_vacuum_cost_delay = 100, autovacuum_vacuum_cost_limit = 1, fillfactor = 10);
            INSERT INTO events SELECT generate_series(1, 3000), ''""",
        )
        for user in ("postgres", "app:app"):
            until(
                lambda: server.run(
                    name, "SELECT FROM pg_stat_progress_vacuum WHERE relid = 'events'::regclass"
                )
            )
            with closing(Session(addresses.parse(server.url(name, user)))) as session:
                publication = Publication(session, "ouro_import_0")
                publication.create(["events"], wait_s=0)
                assert publication.is_active()
                publication.drop()


def test_a_move_names_the_session_that_it_waits_for(moving, connect):
    move = moving("CREATE TABLE items (id int PRIMARY KEY)")
    writer = connect(move.source)
    writer.cursor().execute("BEGIN; INSERT INTO items VALUES (1)")
    move.start("--follow")
    move.wait_for(f"Waiting for the transaction of process {writer.get_backend_pid()}, of the user postgres")
    writer.close()
