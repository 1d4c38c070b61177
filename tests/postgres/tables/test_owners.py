"""An indexed function runs as the table's owner. If this fails, an owner gains a superuser's rights."""

import pytest
from tests.postgres.tables.sessions import run

TABLE = """
CREATE FUNCTION same(int) RETURNS int IMMUTABLE LANGUAGE plpgsql
    AS $$BEGIN RAISE NOTICE 'as %', current_user; RETURN $1; END$$;
CREATE TABLE t (id int NOT NULL, u int);
INSERT INTO t VALUES (1, 1);
CREATE UNIQUE INDEX by_id ON t (id);
CREATE INDEX i ON t ((same(u) + same(0))) WHERE same(u) > same(-1);
ALTER TABLE t OWNER TO pg_database_owner
"""
STATEMENTS = (
    "REINDEX TABLE t",
    "REINDEX TABLE CONCURRENTLY t",
    "REINDEX INDEX CONCURRENTLY i",
    "REINDEX DATABASE CONCURRENTLY",
    "CREATE INDEX CONCURRENTLY ON t (u)",
    "VACUUM (FULL, ANALYZE) t",
    "VACUUM t",
    "CLUSTER t USING by_id",
    "ALTER TABLE t ADD CONSTRAINT k PRIMARY KEY (id)",
    "ALTER TABLE t DROP CONSTRAINT k",
    "ALTER TABLE t ADD PRIMARY KEY USING INDEX by_id",
    "ALTER TABLE t SET UNLOGGED",
    "TRUNCATE t",
    "DROP INDEX CONCURRENTLY i",
)


@pytest.mark.gate("url")
def test_a_superusers_maintenance_lends_no_rights(either_url, connect):
    run(connect(either_url), TABLE)
    callers = {}
    for statement in STATEMENTS:
        # A session computes the calls with constants only once.
        session = connect(either_url)
        run(session, statement)
        for notice in set(session.notices):
            callers.setdefault(notice.strip(), []).append(statement)
    assert list(callers) == ["NOTICE:  as pg_database_owner"], callers.get("NOTICE:  as postgres")


TENANT = """
GRANT CREATE ON SCHEMA public TO pg_monitor;
SET ROLE pg_monitor;
CREATE FUNCTION helper() RETURNS text RETURN 'own helper';
CREATE FUNCTION same(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$BEGIN
    RAISE NOTICE '% as %', helper(), current_user; PERFORM set_config('work_mem', '77MB', false); RETURN $1;
END$$;
CREATE TABLE t (id int PRIMARY KEY, day int);
CREATE UNIQUE INDEX ON t (day, same(id));
INSERT INTO t VALUES (1, 1), (2, 2);
GRANT ALL ON t TO PUBLIC
"""
STRANGER = """
CREATE SCHEMA mine AUTHORIZATION pg_checkpoint;
GRANT USAGE ON SCHEMA mine TO PUBLIC;
SET ROLE pg_checkpoint;
SET search_path = mine, public;
CREATE FUNCTION helper() RETURNS text RETURN 'another helper'
"""


@pytest.mark.gate
@pytest.mark.parametrize("caller", ["RESET ROLE", STRANGER], ids=["superuser", "stranger"])
def test_searches_and_deletes_lend_no_rights_either_way(url, connect, caller):
    run(connect(url), TENANT)
    session = connect(url)
    state = "SELECT current_user, current_setting('search_path'), current_setting('work_mem')"
    before = run(session, f"{caller}; SET enable_seqscan = off; {state}")
    assert run(session, "SELECT id FROM t WHERE day = 1") == [(1,)]
    assert run(session, "SELECT id FROM t WHERE day = 1 OR id = 1") == [(1,)]
    assert run(session, "DELETE FROM t WHERE id = 2") == 1
    assert set(session.notices) == {"NOTICE:  own helper as pg_monitor\n"}
    assert run(session, state) == before
