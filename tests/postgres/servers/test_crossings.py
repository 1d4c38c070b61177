"""Where many servers meet PostgreSQL's rarer ways. If this fails, a server ends, or differs from a plain one."""

from __future__ import annotations

import subprocess
import time
from concurrent.futures import wait
from contextlib import closing

import psycopg2
import psycopg2.extras
import pytest
from tests.postgres.servers.sessions import FUNCTION, Servers, ended, schema_of, waiting
from tests.postgres.tables.sessions import TIMEOUT_S, begun, outcome, run

from ourodb.testing.process import until

SERIALIZABLE = "BEGIN ISOLATION LEVEL SERIALIZABLE"


@pytest.mark.parametrize("way", ["servers", "url", "plain_url"])
def test_serializable_counts_the_reads_of_a_trigger_that_a_cascade_fires(
    way, request, postgres_programs, connect
):
    found = request.getfixturevalue(way)
    anywhere = found if way == "servers" else Servers([found] * 3, connect)
    run(
        anywhere.a,
        """
        CREATE TABLE parent (id int PRIMARY KEY); INSERT INTO parent VALUES (1), (2);
        CREATE TABLE child (id int PRIMARY KEY REFERENCES parent ON DELETE CASCADE); INSERT INTO child VALUES (1), (2);
        CREATE FUNCTION keep_one() RETURNS trigger LANGUAGE plpgsql
            AS 'BEGIN ASSERT (SELECT count(*) FROM child) > 1; RETURN OLD; END';
        CREATE TRIGGER keep_one BEFORE DELETE ON child FOR EACH ROW EXECUTE FUNCTION keep_one()
        """,
    )
    run(anywhere.a, f"{SERIALIZABLE}; DELETE FROM parent WHERE id = 1")
    run(anywhere.b, f"{SERIALIZABLE}; DELETE FROM parent WHERE id = 2")
    assert [outcome(each, "COMMIT") for each in (anywhere.a, anywhere.b)] == [-1, "40001"]


@pytest.mark.parametrize("rewrite", ["VACUUM FULL t", "CLUSTER t USING t_pkey", "REINDEX TABLE t"])
def test_serializable_counts_a_row_that_was_deleted_before_a_rewrite(anywhere, rewrite):
    run(
        anywhere.a,
        "CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE u (id int PRIMARY KEY); INSERT INTO t VALUES (1)",
    )
    run(anywhere.a, f"{SERIALIZABLE}; SELECT FROM u")
    run(anywhere.b, f"{SERIALIZABLE}; DELETE FROM t WHERE NOT EXISTS (SELECT FROM u); COMMIT")
    run(anywhere.b, rewrite)
    assert outcome(anywhere.a, "INSERT INTO u SELECT id FROM t WHERE id = 1; COMMIT") == "40001"


def test_serializable_counts_a_parent_that_it_has_missed(anywhere):
    run(anywhere.a, "CREATE TABLE parent (id int PRIMARY KEY); CREATE TABLE child (id int REFERENCES parent)")
    run(anywhere.a, "CREATE TABLE orphans (id int)")
    either = "INSERT INTO child VALUES (1); EXCEPTION WHEN foreign_key_violation THEN INSERT INTO orphans VALUES (1)"
    run(anywhere.a, f"{SERIALIZABLE}; DO 'BEGIN {either}; END'")
    run(
        anywhere.b,
        f"{SERIALIZABLE}; INSERT INTO parent SELECT 1 WHERE NOT EXISTS (SELECT FROM orphans); COMMIT",
    )
    assert outcome(anywhere.a, "COMMIT") == "40001"


@pytest.mark.gate("ours")
def test_a_login_trigger_fires_on_a_server_whose_login_had_cleared_the_flag(anywhere):
    trigger = "CREATE EVENT TRIGGER greet ON login EXECUTE FUNCTION greet()"
    run(
        anywhere.a,
        "CREATE FUNCTION greet() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN SET my.word = hi; END'",
    )
    run(anywhere.a, trigger)
    run(anywhere.a, "DROP EVENT TRIGGER greet")
    anywhere.on(1)
    run(anywhere.a, trigger)
    assert [run(anywhere.on(n), "SELECT current_setting('my.word', true)") for n in range(3)] == [
        [("hi",)]
    ] * 3


@pytest.mark.gate("ours")
def test_a_concurrent_detach_keeps_nobody_from_the_partition_while_it_waits(anywhere):
    run(anywhere.a, "CREATE TABLE t (id int) PARTITION BY LIST (id)")
    run(anywhere.a, "; ".join(f"CREATE TABLE t{n} PARTITION OF t FOR VALUES IN ({n})" for n in (1, 2)))
    run(anywhere.b, "BEGIN; SELECT FROM t WHERE id = 1")
    detach = waiting(anywhere.a, "ALTER TABLE t DETACH PARTITION t2 CONCURRENTLY")
    read = outcome(anywhere.b, "SELECT id FROM t2")
    run(anywhere.b, "ROLLBACK")
    assert (read, ended(detach)) == ([], [-1])


@pytest.mark.gate
def test_settings_from_two_servers_at_once_reach_all(servers):
    names = ["work_mem", "temp_file_limit", "maintenance_work_mem"]
    try:
        for size in (11, 12):
            futures = [
                begun(s, f"ALTER SYSTEM SET {n} = '{size}MB'")
                for s, n in zip(servers.all, names, strict=True)
            ]
            assert ended(*futures) == [-1] * 3
            shown = f"SELECT count(*) FROM pg_file_settings WHERE setting = '{size}MB'"
            assert [run(each, shown) for each in servers.all] == [[(3,)]] * 3
    finally:
        run(servers.a, "ALTER SYSTEM RESET ALL")


def test_a_publication_of_all_tables_counts_on_all_servers(anywhere):
    run(anywhere.a, "CREATE TABLE t AS SELECT 1 AS n")
    run(anywhere.a, "CREATE PUBLICATION p FOR ALL TABLES")
    assert anywhere.everywhere("UPDATE t SET n = 2") == "55000"
    run(anywhere.a, "DROP PUBLICATION p")
    assert anywhere.everywhere("UPDATE t SET n = 2") == 1


RARER = """
CREATE UNLOGGED TABLE u (id serial PRIMARY KEY, body text)
INSERT INTO u (body) SELECT md5(i::text) FROM generate_series(1, 50) i
ALTER TABLE u SET LOGGED
INSERT INTO u (body) VALUES ('x')
ALTER TABLE u SET UNLOGGED
CLUSTER u USING u_pkey
CLUSTER
CREATE INDEX ON u (body)
REINDEX TABLE CONCURRENTLY u
REINDEX DATABASE
VACUUM FULL pg_proc
VACUUM FULL pg_proc
VACUUM FULL pg_class
VACUUM FULL pg_statistic
REINDEX TABLE pg_depend
REINDEX TABLE pg_depend
VACUUM FULL pg_depend
CREATE TABLE p (id int GENERATED ALWAYS AS IDENTITY, k int, PRIMARY KEY (k, id)) PARTITION BY LIST (k)
CREATE TABLE p1 PARTITION OF p FOR VALUES IN (1)
CREATE TABLE pd PARTITION OF p DEFAULT
INSERT INTO p (k) VALUES (1), (3)
CREATE TABLE p2 PARTITION OF p FOR VALUES IN (2)
INSERT INTO p (k) VALUES (2), (3)
ALTER TABLE p ALTER id TYPE bigint
CREATE INDEX ON p (id)
REINDEX TABLE p
INSERT INTO p (k) VALUES (2)
CREATE EXTENSION pg_trgm
CREATE INDEX ON u USING gin (body gin_trgm_ops)
CREATE SCHEMA other
ALTER EXTENSION pg_trgm SET SCHEMA other
DROP EXTENSION pg_trgm CASCADE
CREATE TYPE pair AS (a int, b text)
CREATE TABLE typed OF pair
ALTER TYPE pair ADD ATTRIBUTE c int CASCADE
CREATE TYPE span AS RANGE (subtype = float8)
CREATE TABLE log (tag text, n serial)
CREATE FUNCTION f() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO public.log VALUES (tg_tag); END'
CREATE EVENT TRIGGER e ON ddl_command_end EXECUTE FUNCTION f()
CREATE INDEX CONCURRENTLY i ON log (tag)
DROP INDEX CONCURRENTLY i
DO 'BEGIN CREATE TABLE a (); COMMIT; ALTER TABLE a ADD n serial; ROLLBACK; ALTER TABLE a ADD m serial; END'
INSERT INTO a DEFAULT VALUES
BEGIN; SAVEPOINT s; TRUNCATE u RESTART IDENTITY; ROLLBACK TO s; INSERT INTO u (body) VALUES ('y'); COMMIT
ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO pg_monitor
CREATE RULE r AS ON INSERT TO typed DO INSTEAD INSERT INTO a DEFAULT VALUES
INSERT INTO typed VALUES (1)
CREATE COLLATION ci (provider = icu, locale = 'und-u-ks-level2', deterministic = false)
ALTER TABLE u ALTER body TYPE text COLLATE ci
SET debug_parallel_query = on; SELECT count(*) FROM u; SELECT count(*) FROM pg_class; RESET ALL
""".strip().splitlines()


@pytest.mark.gate
def test_rarer_ddl_through_changing_servers_leaves_one_schema(servers, plain_url, connect, postgres_programs):
    plain = connect(plain_url)
    for number, statement in enumerate(RARER):
        assert outcome(servers.all[number % 3], statement) == outcome(plain, statement), statement
    for query in ("TABLE u ORDER BY 1", "TABLE p ORDER BY 1", "TABLE log ORDER BY 2", "TABLE a ORDER BY 1"):
        assert servers.everywhere(query) == run(plain, query)
    dumps = [schema_of(postgres_programs, url) for url in (*servers.urls, plain_url)]
    assert dumps == dumps[:1] * 4


def test_serializable_counts_a_read_whose_table_lock_is_gone(anywhere):
    run(anywhere.a, "CREATE TABLE t AS SELECT 1 AS n; CREATE TABLE u (n int)")
    run(anywhere.a, f"{SERIALIZABLE}; SAVEPOINT s; SELECT n FROM t; ROLLBACK TO s")
    run(anywhere.b, f"{SERIALIZABLE}; SELECT n FROM u; TRUNCATE t; COMMIT")
    assert outcome(anywhere.a, "INSERT INTO u VALUES (1); COMMIT") == "40001"


@pytest.mark.gate
@pytest.mark.parametrize(
    "making",
    [
        "CREATE TEMP TABLE child () INHERITS (t)",
        "CREATE STATISTICS s ON a, b FROM mine",
        "CREATE FUNCTION f() RETURNS SETOF mine LANGUAGE sql AS 'TABLE mine'",
    ],
)
def test_a_temporary_object_that_other_servers_would_have_to_know_is_refused(servers, making):
    run(servers.a, "CREATE TABLE t (a int, b int); CREATE TEMP TABLE mine (a int, b int)")
    assert outcome(servers.a, making) == "0A000"
    run(
        servers.a, "CREATE STATISTICS pg_temp.s ON a, b FROM mine; CREATE TEMP TABLE child () INHERITS (mine)"
    )


def test_a_function_that_takes_a_temporary_row_lasts_as_long_as_its_table_and_its_schema(servers):
    function = "CREATE FUNCTION app.f({}) RETURNS int LANGUAGE sql AS 'SELECT {}'"
    run(servers.a, f"CREATE SCHEMA app; {function.format('int', 0)}")
    owners = [servers.on(number) for number in range(2)]
    for number, owner in enumerate(owners):
        run(owner, f"CREATE TEMP TABLE mine AS SELECT 1 AS n; {function.format('mine', number)}")
    assert [run(owner, "SELECT app.f(mine) FROM mine") for owner in owners] == [[(0,)], [(1,)]]
    run(owners[0], "DISCARD TEMP")
    run(servers.c, "DROP SCHEMA app CASCADE")
    with pytest.raises(psycopg2.OperationalError):
        run(owners[1], "SELECT pg_sleep(60)")
    until(lambda: not any(run(each, "SELECT FROM pg_proc WHERE proname = 'f'") for each in servers.all))
    assert run(owners[0], "SELECT 1") == [(1,)]


def test_an_advisory_lock_that_an_expression_releases_is_free(anywhere):
    run(anywhere.a, "SELECT pg_advisory_lock(1)")
    run(anywhere.b, "SELECT pg_advisory_lock(2)")
    release = waiting(anywhere.a, "SELECT pg_advisory_unlock(1), pg_advisory_lock_shared(2)")
    assert run(anywhere.b, "SELECT pg_try_advisory_lock(1), pg_advisory_unlock(2)") == [(True, True)]
    assert ended(release) == [[(True, "")]]


def test_a_dump_is_restored_through_another_server(servers, postgres_programs, tmp_path):
    run(
        servers.a,
        "CREATE TABLE t (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, o oid); CREATE SEQUENCE s CACHE 5",
    )
    run(
        servers.b,
        "INSERT INTO t (o) SELECT lo_from_bytea(0, 'x') FROM generate_series(1, 9); SELECT nextval('s')",
    )
    run(servers.c, "CREATE TABLE u (id serial, t int REFERENCES t); INSERT INTO u (t) SELECT id FROM t")
    dump = tmp_path / "dump"
    subprocess.run([postgres_programs / "pg_dump", "-Fd", "-j2", "-f", dump, servers.urls[0]], check=True)
    for number, option in ((1, "-j3"), (2, "-1")):
        subprocess.run(
            [postgres_programs / "pg_restore", "-c", option, "-d", servers.urls[number], dump], check=True
        )
        assert servers.everywhere("SELECT count(lo_get(o)) FROM t JOIN u ON u.t = t.id") == [(9,)]
        assert run(servers.a, "SELECT nextval('t_id_seq'), nextval('u_id_seq'), nextval('s')") == [
            (10, 10, 6)
        ]


def test_a_new_server_checks_a_foreign_key_after_a_vacuum_had_cleared_the_tables_flag(servers, all_serving):
    link = "ALTER TABLE child ADD CONSTRAINT link FOREIGN KEY (id) REFERENCES parent"
    run(servers.a, f"CREATE TABLE parent (id int PRIMARY KEY); CREATE TABLE child (id int); {link}")
    run(servers.a, "ALTER TABLE child DROP CONSTRAINT link")
    run(servers.b, "VACUUM child")
    run(servers.b, "ALTER TABLE child ADD note text")
    run(servers.a, link)
    assert servers.everywhere("INSERT INTO child VALUES (1)") == "23503"
    all_serving.nodes[2].stop()
    all_serving.make_whole()
    all_serving.wait_for_postgres()
    assert outcome(servers.on(2), "INSERT INTO child VALUES (1)") == "23503"


def test_a_cancelled_drop_leaves_the_database_alike_on_all_servers(all_serving, connect):
    def on(node):
        return connect(all_serving.postgres_url("postgres", node=node))

    state = "SELECT datconnlimit FROM pg_database WHERE datname = 'doomed'"
    dropper, watcher = on(0), on(0)
    run(dropper, "CREATE DATABASE doomed")
    cancel = f"PERFORM pg_cancel_backend({dropper.get_backend_pid()})"
    watch = f"FOR i IN 1..99999 LOOP IF ({state}) = -2 THEN {cancel}; EXIT; END IF; END LOOP"
    watching = begun(watcher, f"DO $$ BEGIN {watch}; END $$")
    wait([begun(dropper, "DROP DATABASE doomed"), watching], TIMEOUT_S)
    time.sleep(1)
    all_serving.wait_for_postgres()
    states = [run(on(node), state) for node in range(3)]
    run(on(0), "DROP DATABASE IF EXISTS doomed")
    assert states == states[:1] * 3


def stays_up(servers: Servers) -> bool:
    """Whether a bystander on the second server keeps its session."""
    return outcome(servers.b, "SELECT pg_sleep(1)") == [("",)]


@pytest.mark.parametrize("value", ["t", "ARRAY[t]", "ROW(t)::wrapped", "t::narrowed"])
def test_a_changed_row_type_ends_only_the_owner_of_a_temporary_value(servers, value):
    run(servers.a, "CREATE TABLE t (n int); INSERT INTO t VALUES (1073741820)")
    run(servers.a, "CREATE TYPE wrapped AS (inside t); CREATE DOMAIN narrowed AS t")
    owner = servers.on(1)
    run(owner, f"CREATE TEMP TABLE kept AS SELECT {value} AS old FROM t")
    run(servers.a, "ALTER TABLE t ALTER n TYPE text")
    with pytest.raises(psycopg2.OperationalError):
        run(owner, "TABLE kept")
    assert stays_up(servers)


def test_a_loser_that_releases_a_lock_ends_no_server(servers):
    run(servers.a, f"CREATE TABLE gate (); {FUNCTION.format(0)}")
    work = (
        "BEGIN LOCK gate; PERFORM pg_sleep(0.06); RAISE no_data_found; EXCEPTION WHEN no_data_found THEN END"
    )
    loser = begun(
        servers.on(1), f"{FUNCTION.format(1)}; DO 'BEGIN FOR i IN 1..999 LOOP {work}; END LOOP; END'"
    )
    until(lambda: run(servers.b, "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'"))
    run(servers.a, FUNCTION.format(2))
    assert loser.exception(TIMEOUT_S) or loser.result() in ("40001", "57P01")
    assert stays_up(servers)


def test_a_loser_whose_client_reads_slowly_ends_no_server(servers):
    run(servers.a, FUNCTION.format(0))
    with closing(psycopg2.connect(servers.urls[1], async_=True)) as loser:
        psycopg2.extras.wait_select(loser)
        cursor = loser.cursor()
        cursor.execute(f"{FUNCTION.format(1)}; SELECT repeat('x', 9999) FROM generate_series(1, 9999)")
        until(lambda: run(servers.b, "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'ClientWrite'"))
        run(servers.a, FUNCTION.format(2))
    assert stays_up(servers)


def test_a_drop_of_a_database_outlasts_the_ddl_of_its_last_session(servers, all_serving, connect):
    """On a slow machine the DROP may time out first."""
    run(servers.a, "CREATE DATABASE leaving")
    last = connect(all_serving.postgres_url("leaving", node=2))
    drop = waiting(servers.on(1), "DROP DATABASE leaving")
    run(last, "CREATE TABLE t ()")
    last.close()
    assert ended(drop)[0] in (-1, "55006")
    assert stays_up(servers)
    run(servers.a, "DROP DATABASE IF EXISTS leaving")
