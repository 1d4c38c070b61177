"""``ourodb.as_of`` gives the rows of its moment or an error, also on a server that has started since."""

from __future__ import annotations

import subprocess

import pytest
from tests.postgres.tables.sessions import outcome, run

SHOP = """
    CREATE TABLE t (id int PRIMARY KEY, n int, long text STORAGE EXTERNAL);
    INSERT INTO t SELECT i, nullif(i, 1), repeat('x', 3000) FROM generate_series(1, 100) i;
    CREATE TABLE p (n int UNIQUE) PARTITION BY LIST (n); CREATE TABLE p1 PARTITION OF p DEFAULT;
    INSERT INTO p VALUES (1); SELECT lo_from_bytea(7, 'old')
"""
TOO_OLD = "72000"


def as_of_now(session):
    [(now,)] = run(session, "SELECT clock_timestamp()::text FROM pg_sleep(0.02)")
    run(session, "SELECT pg_sleep(0.02)")
    return f"SET ourodb.as_of = '{now}'"


@pytest.fixture
def then(servers):
    run(servers.a, SHOP)
    return as_of_now(servers.a)


def restart(ring, node):
    ring.nodes[node].kill()
    ring.make_whole()


def test_newer_indexes_and_constraints_hide_no_row(servers, then, all_serving):
    run(servers.a, "UPDATE t SET n = -id, long = ''; DELETE FROM t WHERE id > 50")
    run(servers.a, "CREATE INDEX ON t (n); ALTER TABLE t ALTER n SET NOT NULL; TRUNCATE p1")
    restart(all_serving, 2)
    for session in (servers.b, servers.on(2)):
        assert run(session, "PREPARE q AS SELECT id, length(long) FROM t WHERE n = 77; EXECUTE q") == []
        run(session, then)
        assert run(session, "EXECUTE q") == [(77, 3000)]
        assert run(session, "SELECT id FROM t WHERE n IS NULL") == [(1,)]
        assert run(session, "SELECT n FROM p WHERE n = 1") == [(1,)]
        run(session, "RESET ourodb.as_of")
        assert run(session, "SELECT count(*) FROM t") == [(50,)]


@pytest.mark.parametrize(
    ("change", "query", "expected"),
    [
        ("SET ourodb.escalation_keys = 9; UPDATE t SET n = 0", "SELECT n FROM t WHERE id = 5", [(5,)]),
        ("ALTER TABLE t ALTER n TYPE text", "TABLE t", TOO_OLD),
        ("TRUNCATE t", "SELECT length(long) FROM t WHERE id = 5", [(3000,)]),
        ("ALTER TABLE p1 ADD PRIMARY KEY (n)", "TABLE p", TOO_OLD),
        ("CREATE TABLE later AS SELECT 1", "TABLE later", TOO_OLD),
        ("DROP TABLE p1", "TABLE p", TOO_OLD),
        ("SELECT lo_put(7, 0, 'new')", "SELECT encode(lo_get(7), 'escape')", [("old",)]),
        ("SELECT", "SET transaction_read_only = off; DELETE FROM t", "25006"),
        ("SELECT", "SELECT FROM t; RESET ourodb.as_of; SELECT FROM t", "25001"),
    ],
)
def test_a_change_since_gives_the_old_rows_or_an_error(servers, then, change, query, expected):
    run(servers.a, change)
    run(servers.b, then)
    assert outcome(servers.b, query) == expected


CONTACTS = """
    CREATE TYPE contact AS (phone int); CREATE DOMAIN checked AS contact; CREATE TYPE office AS (desk checked);
    CREATE TABLE q (offices office[]); INSERT INTO q VALUES (ARRAY[ROW(ROW(2025550100))::office])
"""
RETYPE = "ALTER TABLE q ALTER offices TYPE text; {}; ALTER TABLE q ALTER offices TYPE office[] USING NULL"
COUNTRIES = """
    CREATE TABLE q (n int) PARTITION BY LIST (n); CREATE TABLE one PARTITION OF q FOR VALUES IN (1, 2);
    CREATE TABLE rest PARTITION OF q DEFAULT; INSERT INTO q VALUES (2), (3)
"""
FAMILY = """
    CREATE TABLE q (n int); CREATE TABLE child () INHERITS (q); CREATE TABLE grandchild () INHERITS (child);
    INSERT INTO grandchild VALUES (1)
"""
RESHAPINGS = [
    (CONTACTS, RETYPE.format("SELECT"), "SELECT (offices[1]).desk.phone FROM q", [(2025550100,)]),
    (CONTACTS, RETYPE.format("ALTER TYPE contact ALTER ATTRIBUTE phone TYPE text"), "TABLE q", TOO_OLD),
    (
        COUNTRIES,
        "DELETE FROM q; ALTER TABLE q DETACH PARTITION one; ALTER TABLE q ATTACH PARTITION one FOR VALUES IN (1)",
        "SELECT FROM q WHERE n = 2",
        TOO_OLD,
    ),
    (
        COUNTRIES,
        "DELETE FROM q; CREATE TABLE three PARTITION OF q FOR VALUES IN (3) PARTITION BY LIST (n)",
        "SELECT FROM q WHERE n = 3",
        TOO_OLD,
    ),
    (COUNTRIES, "CREATE TABLE four PARTITION OF q FOR VALUES IN (4)", "SELECT n FROM q WHERE n = 2", [(2,)]),
    (FAMILY, "DROP TABLE child CASCADE; ANALYZE q", "TABLE q", TOO_OLD),
    (FAMILY, "DROP TABLE grandchild", "TABLE q", TOO_OLD),
    (
        COUNTRIES,
        "ALTER TABLE q RENAME TO former; CREATE TABLE q (n int) PARTITION BY RANGE (n)",
        "TABLE q",
        TOO_OLD,
    ),
    (COUNTRIES, "DELETE FROM q", "TABLE one", [(2,)]),
    (
        f"{FAMILY}; CREATE TABLE p (n int) PARTITION BY LIST (n)",
        "DROP TABLE child CASCADE; ALTER TABLE p ATTACH PARTITION q DEFAULT",
        "TABLE q",
        TOO_OLD,
    ),
    (FAMILY, "DELETE FROM q", "TABLE q", [(1,)]),
]


@pytest.mark.gate
def test_changed_fields_bounds_and_children_give_the_old_rows_or_an_error(url, connect):
    session = connect(url)
    for number, (setup, change, query, expected) in enumerate(RESHAPINGS):
        run(session, f"CREATE SCHEMA s{number}; SET search_path = s{number}; {setup}")
        past = as_of_now(session)
        run(session, change)
        assert outcome(session, f"{past.replace('SET', 'SET LOCAL')}; {query}") == expected, change


def test_no_policy_judges_by_the_past(servers, then):
    run(
        servers.a,
        "ALTER TABLE t ENABLE ROW LEVEL SECURITY; CREATE POLICY own ON t USING (n = 2); UPDATE t SET n = 0",
    )
    run(servers.a, "CREATE VIEW v AS TABLE t; ALTER VIEW v OWNER TO pg_read_all_data")
    assert run(servers.b, "PREPARE q AS TABLE v; EXECUTE q") == []
    run(servers.b, then)
    for query in ("EXECUTE q", "SET LOCAL ROLE pg_read_all_data; TABLE t"):
        assert outcome(servers.b, query) == "42501"
    assert run(servers.b, "SELECT id FROM t WHERE n = 2") == [(2,)]


def test_the_setting_needs_a_time_within_the_history_and_a_right(servers, then):
    values = {
        "10 min": "22023",
        "soon": "22023",
        "2999-01-01": "22023",
        "-2 hours": TOO_OLD,
        "9000 years ago": "22008",
    }
    for value, expected in {**values, "-1 ms": [(1,)], "1 ms ago": [(1,)]}.items():
        assert outcome(servers.a, f"SET LOCAL ourodb.as_of = '{value}'; TABLE p") == expected, value
    assert outcome(servers.a, f"DELETE FROM p; {then}; TABLE p") == "25001"
    assert outcome(servers.a, f"SET LOCAL ROLE pg_read_all_data; {then}") == "42501"


@pytest.fixture
def rescue(servers, all_serving):
    yield f"CREATE DATABASE rescue TEMPLATE {servers.a.info.dbname}"
    all_serving.psql("DROP DATABASE IF EXISTS rescue WITH (FORCE)")


def test_a_rescue_has_the_dump_of_its_moment(servers, then, rescue, all_serving, postgres_programs):
    def dump(url):
        return subprocess.check_output([postgres_programs / "pg_dump", "--restrict-key=k", url], text=True)

    before = dump(servers.urls[0])
    run(servers.a, "DROP TABLE t; TRUNCATE p; ALTER TABLE p ADD m int; SELECT lo_unlink(7)")
    run(servers.b, then)
    run(servers.b, rescue)
    restart(all_serving, 2)
    assert [dump(all_serving.postgres_url("rescue", node=node)) for node in range(3)] == [before] * 3


@pytest.mark.gate
def test_a_rescue_of_some_tables_outlasts_their_database_and_owner(all_serving, servers, rescue, connect):
    all_serving.psql("CREATE ROLE gone", "CREATE DATABASE shop TEMPLATE template0 LOCALE 'C' ENCODING LATIN1")
    owned = 'CREATE TABLE "Öl, fein" (id serial); ALTER TABLE t OWNER TO gone; GRANT ALL ON p TO gone'
    owned += "; ALTER LARGE OBJECT 7 OWNER TO gone"
    definer = """
        CREATE FUNCTION is_super() RETURNS bool SECURITY DEFINER
            RETURN (SELECT rolsuper FROM pg_roles WHERE rolname = current_user AND EXISTS (TABLE t));
        ALTER FUNCTION is_super OWNER TO gone; CREATE FOREIGN DATA WRAPPER w;
        ALTER ROLE gone SUPERUSER; ALTER FOREIGN DATA WRAPPER w OWNER TO gone; ALTER ROLE gone NOSUPERUSER;
        CREATE ROLE gone_too; CREATE POLICY staff ON p TO gone, gone_too, pg_monitor USING (true);
        GRANT SELECT ON LARGE OBJECT 7 TO gone_too
    """
    run(connect(all_serving.postgres_url("shop")), f"{SHOP}; {owned}; {definer}")
    run(servers.b, as_of_now(servers.a))
    all_serving.psql("DROP DATABASE shop WITH (FORCE)", "DROP ROLE gone, gone_too")
    for tables, expected in [("absent", "42P01"), ('public.P, "Öl, fein"', -1)]:
        run(servers.b, f"SET ourodb.copy_tables = '{tables}'")
        assert outcome(servers.b, "CREATE DATABASE rescue TEMPLATE shop") == expected
    copy = connect(all_serving.postgres_url("rescue", node=2))
    assert [run(copy, query) for query in ("TABLE t", "SELECT n FROM p WHERE n = 1")] == [[], [(1,)]]
    assert run(copy, 'INSERT INTO t VALUES (1); INSERT INTO "Öl, fein" DEFAULT VALUES RETURNING id') == [(1,)]
    rights = "SELECT relowner::regrole::text, cardinality(relacl) FROM pg_class WHERE relname IN ('p', 't') ORDER BY 2"
    [(successor,)] = run(copy, "SELECT rolname FROM pg_roles WHERE rolname ~ '^dropped_' AND NOT rolcanlogin")
    assert run(copy, rights) == [("postgres", 1), (successor, None)]
    objects = "SELECT lomowner::regrole::text, cardinality(lomacl), length(lo_get(oid)) FROM pg_largeobject_metadata"
    assert run(copy, objects) == [(successor, 1, 3)]
    assert run(copy, "SELECT is_super()") == [(False,)]
    assert run(copy, "SELECT roles::text FROM pg_policies") == [("{pg_monitor}",)]
    assert servers.everywhere("SELECT rolname FROM pg_roles WHERE rolname ~ '^(gone|pg_dropped)'") == []
    run(copy, f"REASSIGN OWNED BY {successor} TO postgres; DROP ROLE {successor}")
