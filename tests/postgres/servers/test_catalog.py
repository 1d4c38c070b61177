"""DDL through many servers. If this fails, the servers' catalogs differ, or one misses a change that has returned."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import psycopg2
import pytest
from tests.postgres.servers.sessions import FUNCTION, ended, schema_of, waiting
from tests.postgres.tables.sessions import TIMEOUT_S, outcome, run

from ourodb.testing.process import until

MIGRATIONS = """
CREATE SCHEMA app
CREATE TYPE app.mood AS ENUM ('sad', 'glad')
ALTER TYPE app.mood ADD VALUE 'calm' BEFORE 'glad'
CREATE DOMAIN app.positive AS int CHECK (VALUE > 0)
CREATE TABLE app.people (id serial PRIMARY KEY, name text UNIQUE, mood app.mood, age app.positive)
INSERT INTO app.people (name, mood, age) SELECT 'p' || i, 'calm', i FROM generate_series(1, 300) i
CREATE TABLE app.posts (id bigint GENERATED ALWAYS AS IDENTITY, author int REFERENCES app.people, body text)
INSERT INTO app.posts (author, body) SELECT id, repeat(md5(name), 200) FROM app.people
ALTER TABLE app.posts ADD PRIMARY KEY (id), ADD COLUMN score int DEFAULT 7
CREATE INDEX by_author ON app.posts (author)
CREATE INDEX CONCURRENTLY by_name ON app.people (lower(name))
REINDEX INDEX CONCURRENTLY app.by_author
ALTER TABLE app.posts ALTER score TYPE bigint
ALTER TABLE app.people ALTER name TYPE varchar
CREATE FUNCTION app.stamp() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.score = 1; RETURN NEW; END'
CREATE TRIGGER stamp BEFORE INSERT ON app.posts FOR EACH ROW EXECUTE FUNCTION app.stamp()
CREATE VIEW app.counts AS SELECT author, count(*) FROM app.posts GROUP BY 1
CREATE MATERIALIZED VIEW app.kept AS SELECT * FROM app.counts
CREATE UNIQUE INDEX ON app.kept (author)
INSERT INTO app.posts (author) VALUES (1)
REFRESH MATERIALIZED VIEW CONCURRENTLY app.kept
CREATE TABLE app.events (day int, what text) PARTITION BY RANGE (day)
CREATE TABLE app.early PARTITION OF app.events FOR VALUES FROM (0) TO (10)
CREATE TABLE app.late PARTITION OF app.events FOR VALUES FROM (10) TO (20)
INSERT INTO app.events SELECT i, 'e' FROM generate_series(0, 19) i
ALTER TABLE app.events DETACH PARTITION app.late CONCURRENTLY
BEGIN; ALTER TABLE app.early RENAME TO x; ALTER TABLE app.late RENAME TO early; ALTER TABLE app.x RENAME TO late; COMMIT
CREATE EXTENSION citext
CREATE STATISTICS app.both ON mood, age FROM app.people
ANALYZE
VACUUM FULL app.people
VACUUM app.posts
COMMENT ON TABLE app.people IS 'all of them'
GRANT SELECT ON ALL TABLES IN SCHEMA app TO pg_monitor
CREATE POLICY own ON app.posts USING (author = 1)
ALTER TABLE app.posts ENABLE ROW LEVEL SECURITY
DROP INDEX CONCURRENTLY app.by_name
TRUNCATE app.early
ALTER TABLE app.people DROP COLUMN age CASCADE
DROP DOMAIN app.positive
""".strip().splitlines()
CONTENT = """
    SELECT (SELECT count(*) FROM app.people WHERE mood = 'calm'), (SELECT sum(score) FROM app.posts),
           (SELECT sum(length(body)) FROM app.posts WHERE author < 9), (SELECT max(count) FROM app.kept),
           (SELECT count(*) FROM app.events), (SELECT count(*) FROM app.early)
"""


@pytest.mark.gate
def test_migrations_through_changing_servers_leave_one_schema(servers, plain_url, connect, postgres_programs):
    plain = connect(plain_url)
    for number, statement in enumerate(MIGRATIONS):
        run(servers.all[number % 3], statement)
        run(plain, statement)
    assert servers.everywhere(CONTENT) == run(plain, CONTENT)
    assert servers.everywhere("SELECT reltuples FROM pg_class WHERE relname = 'posts'") == [(301,)]
    assert servers.everywhere("SELECT n_distinct FROM pg_stats WHERE attname = 'mood'") == [(1,)]
    dumps = [schema_of(postgres_programs, url) for url in (*servers.urls, plain_url)]
    assert dumps == dumps[:1] * 4


def test_a_prepared_statement_follows_ddl_on_another_server(anywhere):
    run(anywhere.a, "CREATE TABLE t (id int, n int DEFAULT 1)")
    run(anywhere.b, "PREPARE p(int) AS INSERT INTO t (id) VALUES ($1) RETURNING n; EXECUTE p(1)")
    run(anywhere.a, "ALTER TABLE t ALTER n SET DEFAULT 2")
    assert run(anywhere.b, "EXECUTE p(2)") == [(2,)]
    run(anywhere.c, "CREATE UNIQUE INDEX ON t (id)")
    assert outcome(anywhere.b, "EXECUTE p(2)") == "23505"


@pytest.mark.gate("ours")
def test_a_trigger_fires_on_a_server_whose_vacuum_had_cleared_the_tables_flag(anywhere):
    trigger = "CREATE TRIGGER x BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION f()"
    run(anywhere.a, "CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'")
    run(anywhere.a, f"CREATE TABLE t (id int); {trigger}; DROP TRIGGER x ON t")
    run(anywhere.b, "VACUUM t")
    run(anywhere.a, trigger)
    assert anywhere.everywhere("INSERT INTO t VALUES (1)") == 0


@pytest.mark.parametrize("grant_ends_first", [True, False])
def test_a_grant_beside_a_tables_first_index_loses_no_unique_key(servers, grant_ends_first):
    run(servers.a, "CREATE TABLE t (id int)")
    steps = [(servers.b, "CREATE UNIQUE INDEX ON t (id)"), (servers.a, "GRANT SELECT ON t TO pg_monitor")]
    for session, statement in steps:
        run(session, f"BEGIN; {statement}")
    for session, _ in reversed(steps) if grant_ends_first else steps:
        try:
            run(session, "COMMIT")
        except psycopg2.Error:
            run(servers.on(2), "CREATE UNIQUE INDEX IF NOT EXISTS t_id_idx ON t (id)")
    assert [outcome(servers.on(number), "INSERT INTO t VALUES (1)") for number in range(3)] == [
        1,
        "23505",
        "23505",
    ]


@pytest.mark.gate("ours-CREATE INDEX ON t (id)", "ours-ANALYZE t")
@pytest.mark.parametrize("change", ["CREATE INDEX ON t (id)", "ANALYZE t"])
def test_a_change_in_place_waits_for_a_grant_on_another_server(anywhere, change):
    run(anywhere.a, "CREATE TABLE t AS SELECT 1 AS id")
    run(anywhere.a, "BEGIN; GRANT SELECT ON t TO pg_monitor")
    later = waiting(anywhere.b, change)
    run(anywhere.a, "COMMIT")
    assert ended(later) == [-1]
    state = "SELECT relhasindex OR reltuples = 1, relacl IS NOT NULL FROM pg_class WHERE relname = 't'"
    assert anywhere.everywhere(state) == [(True, True)]


@pytest.mark.gate
@pytest.mark.parametrize("kind", ["TABLE", "SCHEMA", "FUNCTION"])
def test_a_grant_waits_for_another_on_the_same_object_and_both_count(servers, kind):
    run(servers.a, "CREATE TABLE x (); CREATE SCHEMA x; CREATE FUNCTION x() RETURNS int RETURN 1")
    run(servers.a, f"BEGIN; GRANT ALL ON {kind} x TO pg_monitor")
    later = waiting(servers.b, f"GRANT ALL ON {kind} x TO pg_checkpoint")
    run(servers.a, "COMMIT")
    assert ended(later) == [-1]
    rights = """
        SELECT count(DISTINCT grantee) FROM aclexplode((
            SELECT coalesce(relacl, nspacl, proacl) FROM pg_class, pg_namespace, pg_proc
            WHERE (relname, nspname, proname) = ('x', 'x', 'x')
        )) WHERE grantee::regrole::text IN ('pg_monitor', 'pg_checkpoint')
    """
    assert servers.everywhere(rights) == [(2,)]


def test_a_grant_that_waits_for_a_change_of_its_row_is_not_in_the_way_of_the_next(anywhere):
    run(anywhere.a, "CREATE TABLE t (id int)")
    run(anywhere.a, "BEGIN; ALTER TABLE t ADD n int")
    grant = waiting(anywhere.on(0), "GRANT SELECT ON ALL TABLES IN SCHEMA public TO pg_monitor")
    run(anywhere.a, "SELECT pg_sleep(1)")
    assert outcome(anywhere.a, "CREATE INDEX ON t (n); COMMIT") == -1
    assert ended(grant) in ([-1], ["XX000"])


@pytest.mark.gate
def test_two_grants_on_all_tables_of_a_schema_take_turns(servers):
    """Each change moves a table's row to the end, so the second lists them as v, t, u."""
    grant, every = "GRANT SELECT ON {} TO pg_monitor", "ALL TABLES IN SCHEMA public"
    run(servers.a, "CREATE TABLE t (); CREATE TABLE u (); CREATE TABLE v ()")
    run(servers.a, f"BEGIN; {grant.format('t')}")
    first = waiting(servers.b, grant.format(every))
    run(servers.c, grant.format("u"))
    run(servers.c, f"BEGIN; {grant.format('u')}")
    run(servers.a, "COMMIT")
    second = waiting(servers.a, grant.format(every))
    run(servers.c, "COMMIT")
    assert ended(first, second) == [-1, -1]


@pytest.mark.gate
def test_a_grant_on_many_objects_leaves_room_in_the_table_of_locks(servers):
    run(servers.a, ";".join(f"CREATE FUNCTION f{number}() RETURNS int RETURN 1" for number in range(100)))
    run(servers.a, "BEGIN; GRANT ALL ON ALL FUNCTIONS IN SCHEMA public TO pg_monitor")
    assert run(servers.b, "SELECT count(*) FROM pg_locks WHERE classid = 'pg_proc'::regclass") == [(32,)]


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ("CREATE TABLE t ()", "CREATE TABLE IF NOT EXISTS t ()"),
        ("CREATE TYPE t AS ENUM ()", "CREATE VIEW t AS SELECT 1"),
        ("CREATE SEQUENCE t", "ALTER TABLE old RENAME TO t"),
        ("CREATE SCHEMA s", "CREATE SCHEMA IF NOT EXISTS s"),
        (
            "CREATE FUNCTION f(int) RETURNS int RETURN 1",
            "CREATE OR REPLACE FUNCTION f(int) RETURNS int RETURN 2",
        ),
        (";".join(f"CREATE SCHEMA s{n}" for n in range(70)), "CREATE SCHEMA s69"),
    ],
    ids=["table", "type", "rename", "schema", "function", "many"],
)
def test_the_second_that_gives_a_name_waits_and_finds_it_taken(anywhere, first, second):
    run(anywhere.a, "CREATE TABLE old ()")
    run(anywhere.a, f"BEGIN; {first}")
    later = waiting(anywhere.b, second)
    waits = f"SELECT FROM pg_locks WHERE NOT granted AND pid = {anywhere.b.get_backend_pid()}"
    until(lambda: run(anywhere.c, waits), seconds=TIMEOUT_S)
    run(anywhere.a, "COMMIT")
    assert ended(later) == ["23505"]


@pytest.mark.gate("ours")
def test_a_name_is_free_after_its_savepoint_and_temporary_ones_always_are(anywhere):
    anywhere.everywhere("BEGIN; CREATE TEMP TABLE t (id text PRIMARY KEY); SAVEPOINT s")
    run(anywhere.a, "CREATE ROLE twin")
    later = waiting(anywhere.b, "CREATE ROLE twin; ROLLBACK")
    run(anywhere.a, "ROLLBACK TO s")
    assert ended(later) == [-1]


@pytest.mark.gate("ours-TRUNCATE t-ALL TABLES IN SCHEMA public", "ours-ALTER TABLE t ADD m int-t")
@pytest.mark.parametrize(
    ("change", "granted"), [("TRUNCATE t", "ALL TABLES IN SCHEMA public"), ("ALTER TABLE t ADD m int", "t")]
)
def test_a_grant_waits_for_an_open_change_of_its_table(anywhere, change, granted):
    """PostgreSQL then fails the GRANT."""
    run(anywhere.a, "CREATE TABLE t (n int)")
    run(anywhere.a, f"BEGIN; {change}; INSERT INTO t VALUES (1)")
    grant = waiting(anywhere.b, f"GRANT SELECT ON {granted} TO pg_monitor")
    run(anywhere.a, "COMMIT")
    assert ended(grant)[0] in (-1, "XX000")
    assert anywhere.everywhere("SELECT n FROM t") == [(1,)]


@pytest.mark.gate
def test_of_two_changes_of_one_function_the_first_commit_wins(servers):
    run(servers.a, FUNCTION.format(0))
    run(servers.a, f"BEGIN; {FUNCTION.format(1)}")
    run(servers.b, FUNCTION.format(2))
    with pytest.raises(psycopg2.Error):
        run(servers.a, "COMMIT")
    assert run(servers.on(0), "SELECT f()") == [(2,)]


def test_a_running_statement_that_is_in_the_way_of_ddl_gets_40001(servers):
    run(servers.c, f"CREATE TABLE gate (); {FUNCTION.format(0)}")
    run(servers.c, "BEGIN; LOCK gate")
    loser = waiting(servers.a, f"{FUNCTION.format(1)}; SELECT FROM gate")
    run(servers.b, FUNCTION.format(2))
    assert ended(loser) == ["40001"]
    assert run(servers.a, "SELECT f()") == [(2,)]


def test_a_role_and_its_rights_change_on_all_servers_at_once(servers, connect):
    run(servers.a, "CREATE ROLE clerk LOGIN; CREATE TABLE t AS SELECT 1 AS n; GRANT SELECT ON t TO clerk")
    clerk = connect(servers.urls[1].replace("//postgres@", "//clerk@"))
    assert run(clerk, "SELECT n FROM t") == [(1,)]
    run(servers.c, "REVOKE SELECT ON t FROM clerk")
    assert outcome(clerk, "SELECT n FROM t") == "42501"
    clerk.close()
    run(servers.a, "DROP ROLE clerk")
    with pytest.raises(psycopg2.OperationalError, match="clerk"):
        connect(servers.urls[2].replace("//postgres@", "//clerk@"))


@pytest.mark.gate("ours")
def test_an_older_snapshot_reads_a_table_that_another_server_has_rewritten_and_indexed(anywhere):
    run(anywhere.a, "CREATE TABLE t AS SELECT i AS id FROM generate_series(1, 900) i")
    run(anywhere.b, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
    for statement in ("DELETE FROM t WHERE id = 5", "CREATE INDEX ON t (id)", "VACUUM (FULL, ANALYZE) t"):
        run(anywhere.on(0) if "VACUUM" in statement else anywhere.a, statement)
    assert run(anywhere.b, "SELECT id FROM t WHERE id = 6") == [(6,)]


@pytest.mark.gate
def test_temporary_tables_stay_on_their_server(servers):
    for number, session in enumerate(servers.all):
        run(
            session,
            f"CREATE TEMP TABLE t AS SELECT {number} AS n; CREATE INDEX ON t (n); TRUNCATE t; DROP TABLE t",
        )
        run(session, f"CREATE TEMP TABLE t AS SELECT {number} AS n")
    assert [run(session, "SELECT n FROM t") for session in servers.all] == [[(0,)], [(1,)], [(2,)]]
    assert servers.everywhere("SELECT count(*) FROM pg_class WHERE relname = 't'") == [(1,)]


def test_a_session_ends_if_another_server_drops_what_its_temporary_view_needs(servers):
    run(servers.a, "CREATE TABLE t (n int); CREATE TABLE other ()")
    run(servers.b, "CREATE TEMP VIEW v AS SELECT n FROM t")
    run(servers.a, "DROP TABLE other")
    assert run(servers.b, "SELECT n FROM v") == []
    run(servers.a, "DROP TABLE t")
    with pytest.raises(psycopg2.OperationalError):
        run(servers.b, "SELECT pg_sleep(60)")
    run(servers.on(1), "CREATE TEMP TABLE again ()")


def test_a_database_is_copied_renamed_and_dropped_only_without_sessions_anywhere(all_serving, connect):
    def on(node, database="postgres"):
        return connect(all_serving.postgres_url(database, node=node))

    a, b = on(0), on(1)
    run(a, "CREATE DATABASE model")
    guest = on(2, "model")
    run(guest, "CREATE TABLE t (id serial PRIMARY KEY); INSERT INTO t SELECT FROM generate_series(1, 3)")
    assert outcome(b, "CREATE DATABASE copy TEMPLATE model") == "55006"
    guest.close()
    run(b, "CREATE DATABASE copy TEMPLATE model")
    run(a, "ALTER DATABASE copy RENAME TO twin")
    guests = [on(node, "twin") for node in range(3)]
    ids = [run(each, "INSERT INTO t DEFAULT VALUES RETURNING id")[0][0] for each in guests]
    assert (ids[0] > 3, ids) == (True, list(range(ids[0], ids[0] + 3)))
    for database in ("twin WITH (FORCE)", "model"):
        run(b, f"DROP DATABASE {database}")
    with pytest.raises(psycopg2.OperationalError, match="does not exist"):
        on(2, "twin")


def test_a_database_is_made_from_a_session_in_its_template(all_serving, connect):
    maker = connect(all_serving.postgres_url("template1", node=0))
    run(maker, "CREATE DATABASE from_within")
    assert run(connect(all_serving.postgres_url("from_within", node=1)), "SELECT 1") == [(1,)]
    run(maker, "DROP DATABASE from_within WITH (FORCE)")


@pytest.mark.gate
def test_servers_take_their_oids_from_different_blocks(servers):
    make = (
        "DO $$ BEGIN FOR i IN 1..{} LOOP EXECUTE format('CREATE TYPE {}%s AS ENUM ({})', i); END LOOP; END $$"
    )
    labels = ", ".join(f"''{number}''" for number in range(100))
    for name, session in zip("abc", servers.all, strict=True):
        run(session, make.format(90 if name == "a" else 3, name, labels))
    assert servers.everywhere("SELECT count(DISTINCT oid) FROM pg_enum") == [(9_600,)]


def test_a_rewrite_takes_no_number_beyond_its_servers_block(servers):
    """Each long value takes an OID, and so carries the counter into what another server may be loading."""
    use_up = "INSERT INTO long SELECT repeat('x', 2100) FROM generate_series(1, 9000)"
    for session, table in (servers.a, "t"), (servers.b, "next_block"):
        run(session, "CREATE TEMP TABLE long (body text STORAGE EXTERNAL)")
        run(session, f"{use_up}; CREATE TABLE {table} ()")
    run(servers.a, f"{use_up}; TRUNCATE t")
    blocks = (
        "SELECT pg_relation_filenode('t')::int8 / 8192 - pg_relation_filenode('next_block')::int8 / 8192 > 0"
    )
    assert servers.everywhere(blocks) == [(True,)]


NEW_BLOCK = "BEGIN; SELECT count(lo_create(0)) FROM generate_series(1, 4100); ROLLBACK"


def fill_temporary_table(servers):
    report = servers.on(0)
    run(report, "CREATE TEMP TABLE long (body text STORAGE EXTERNAL)")
    run(report, "INSERT INTO long SELECT repeat('x', 2100) FROM generate_series(1, 9000)")


def make_other_server_store_statistics(servers):
    """The first server's applier writes them as long values, each with an OID."""
    columns = ", ".join(f"md5(i::text) AS c{number}" for number in range(150))
    run(servers.b, f"CREATE TABLE wide AS SELECT {columns} FROM generate_series(1, 80) i")
    for _ in range(56):
        run(servers.b, "ANALYZE wide")


@pytest.mark.parametrize("use_up", [fill_temporary_table, make_other_server_store_statistics])
def test_waiting_ddl_gets_its_own_oids_whatever_has_moved_the_counter(servers, use_up):
    run(servers.a, "CREATE TABLE t (id int PRIMARY KEY, n int)")
    run(servers.c, "BEGIN; INSERT INTO t VALUES (1, 1)")
    build = waiting(servers.a, "CREATE INDEX ON t (n)")
    for number in (1, 2):
        run(servers.on(number), NEW_BLOCK)
    use_up(servers)
    run(servers.c, "COMMIT")
    assert ended(build) == [-1]
    [(table, index)] = run(
        servers.a, "SELECT indrelid, indexrelid FROM pg_index WHERE indexrelid = 't_n_idx'::regclass"
    )
    assert index - table > 2 * 8192, "the counter has passed the blocks of both other servers"


def test_servers_do_not_push_each_others_oids_on(servers):
    """Each has the other's dropped tables right behind its block."""
    for session in servers.a, servers.b:
        run(session, NEW_BLOCK)
    oids = []
    for session in [servers.a, servers.b] * 8:
        oids += run(session, "CREATE TABLE t (id int); SELECT 't'::regclass::oid")[0]
        run(session, "DROP TABLE t")
    assert max(oids) - min(oids) < 4 * 8192


def test_a_setting_and_its_reload_reach_all_servers(servers):
    run(servers.a, "ALTER SYSTEM SET work_mem = '9MB'")
    run(servers.b, "ALTER SYSTEM SET temp_file_limit = '7GB'")
    shown = "SELECT current_setting('work_mem'), current_setting('temp_file_limit')"
    assert servers.everywhere(shown) == [("4MB", "-1")]
    for expected in (("9MB", "7GB"), ("4MB", "-1")):
        run(servers.c, "SELECT pg_reload_conf()")
        until(lambda expected=expected: all(run(session, shown) == [expected] for session in servers.all))
        run(servers.c, "ALTER SYSTEM RESET ALL")


def test_a_row_never_shows_without_its_large_object(servers):
    run(servers.a, "CREATE TABLE t (id int PRIMARY KEY, body oid)")

    def write(number):
        session = servers.on(number)
        for turn in range(15):
            run(
                session,
                f"INSERT INTO t VALUES ({3 * turn + number}, lo_from_bytea(0, '{3 * turn + number}'))",
            )

    with ThreadPoolExecutor(2) as pool:
        writers = [pool.submit(write, number) for number in range(2)]
        while not all(writer.done() for writer in writers):
            assert run(servers.c, "SELECT id FROM t WHERE lo_get(body) <> id::text::bytea") == []
    ended(*writers)
    assert servers.everywhere("SELECT count(lo_get(body)) FROM t") == [(30,)]
    run(servers.c, "SELECT lo_unlink(body) FROM t")
    assert servers.everywhere("SELECT count(*) FROM pg_largeobject") == [(0,)]


@pytest.mark.parametrize(
    ("change", "value", "code"),
    [
        ("ADD CHECK (VALUE > 0)", "0", "23514"),
        ("ADD CHECK (VALUE > 0) NOT VALID", "0", "23514"),
        ("ADD NOT NULL", "NULL", "23502"),
    ],
)
def test_cached_plans_everywhere_hear_of_a_domains_first_constraint(anywhere, change, value, code):
    run(anywhere.a, "CREATE DOMAIN base AS int; CREATE TABLE t (n base)")
    run(anywhere.a, "CREATE FUNCTION f(n int) RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN n::base; END'")
    prepare = "SET plan_cache_mode = force_generic_plan; PREPARE p(int) AS INSERT INTO t VALUES ($1)"
    assert anywhere.everywhere(f"{prepare}; EXECUTE p(1); SELECT f(1)") == [(1,)]
    run(anywhere.a, f"ALTER DOMAIN base {change}")
    assert anywhere.everywhere(f"EXECUTE p({value})") == anywhere.everywhere(f"SELECT f({value})") == code
