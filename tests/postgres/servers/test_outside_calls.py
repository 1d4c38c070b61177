"""Functions that reach another server by themselves. If this fails, one misses a row that it has just committed."""

from __future__ import annotations

import pytest
from psycopg2.extensions import parse_dsn
from tests.postgres.tables.sessions import run

TABLES = """
    CREATE EXTENSION dblink; CREATE EXTENSION postgres_fdw; CREATE SEQUENCE s;
    CREATE TABLE t (n bigint DEFAULT nextval('s'));
    CREATE SERVER other FOREIGN DATA WRAPPER postgres_fdw OPTIONS ({address});
    CREATE USER MAPPING FOR PUBLIC SERVER other OPTIONS ({login});
    CREATE FOREIGN TABLE far () SERVER other OPTIONS (table_name 't')
"""
WAYS = {
    "dblink": "PERFORM dblink_exec('c', 'INSERT INTO t DEFAULT VALUES')",
    "polling": """PERFORM dblink_send_query('c', 'INSERT INTO t DEFAULT VALUES');
        WHILE dblink_is_busy('c') = 1 LOOP END LOOP;
        PERFORM FROM dblink_get_result('c') AS (tag text); PERFORM FROM dblink_get_result('c') AS (tag text)""",
    "postgres_fdw": "INSERT INTO far DEFAULT VALUES; COMMIT",
}


@pytest.mark.gate("ours-dblink", "ours-polling", "ours-postgres_fdw")
@pytest.mark.parametrize("way", WAYS)
def test_rows_and_numbers_follow_a_commit_through_another_server(anywhere, way):
    def options(*names):
        return ", ".join(f"{name} '{other[name]}'" for name in names if name in other)

    other = parse_dsn(anywhere.urls[1])
    run(
        anywhere.a,
        TABLES.format(address=options("host", "port", "dbname"), login=options("user", "password")),
    )
    run(anywhere.a, "SELECT dblink_connect('c', 'other')")
    turns = f"""DO $$ DECLARE next bigint; BEGIN FOR turn IN 1..8 LOOP
        PERFORM nextval('s'), nextval('s'), count(*) FROM t;
        {WAYS[way]};
        next := nextval('s');
        ASSERT (SELECT count(*) FROM t WHERE n < next) = turn;
    END LOOP; END $$"""
    run(anywhere.a, turns)
