"""Maintenance runs an indexed function as the table's owner. If this fails, an owner gains a superuser's rights."""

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
