"""A copy of a database has all of it, and nothing in common with it."""

import psycopg2
import pytest
from tests.postgres.catalog.servers import SCHEMA, dump, load, new_seat, rows, value

NEXT_ID = "INSERT INTO shop.customers DEFAULT VALUES RETURNING id"


def test_a_copy_outlasts_its_template_and_its_server(postgres_programs, postgres_node, url, connect):
    pg_dump, model = postgres_programs / "pg_dump", psycopg2.extensions.parse_dsn(url)["dbname"]
    load(postgres_programs, url, SCHEMA)
    # The table and the catalog each take several pages and loads.
    postgres_node.psql(
        "CREATE TABLE wide AS SELECT n, repeat(md5(n::text), 20) AS v FROM generate_series(1, 2500) n",
        "CREATE UNIQUE INDEX ON wide (n)",
        "SELECT lo_from_bytea(77, string_agg(sha512(n::bytea), '' ORDER BY n)) FROM generate_series(1, 20000) n",
        url=url,
    )
    original = dump(pg_dump, url)
    postgres_node.psql(
        f"CREATE DATABASE first TEMPLATE {model}", "CREATE DATABASE second TEMPLATE first STRATEGY file_copy"
    )
    assert dump(pg_dump, postgres_node.postgres_url("second")) == original
    for name in "first", "second":
        assert value(connect(postgres_node.postgres_url(name)), NEXT_ID) == 51
    postgres_node.psql("TRUNCATE wide", "SELECT lo_unlink(77)", url=postgres_node.postgres_url("first"))
    assert dump(pg_dump, url) == original
    postgres_node.psql(f"DROP DATABASE {model}", "DROP DATABASE first WITH (FORCE)")
    new_seat(postgres_node)
    copy = connect(postgres_node.postgres_url("second"))
    assert value(copy, NEXT_ID) > 51
    assert rows(copy, "SELECT count(*), length(lo_get(77)) FROM wide WHERE n > 2400") == [(100, 64 * 20000)]
    with pytest.raises(psycopg2.errors.UniqueViolation):
        rows(copy, "INSERT INTO wide VALUES (2500)")
    assert value(copy, "INSERT INTO wide VALUES (0); SELECT count(*) FROM wide") == 2501
    postgres_node.psql("DROP DATABASE second WITH (FORCE)")


@pytest.mark.gate
def test_a_copy_that_fails_after_its_loads_leaves_no_database(postgres_node, url, connect):
    session, blocker = connect(url), connect(postgres_node.postgres_url())
    rows(session, "CREATE TABLE t AS SELECT n, repeat('x', 900) FROM generate_series(1, 1500) n")
    copying = f"CREATE DATABASE third TEMPLATE {session.info.dbname} STRATEGY file_copy"
    # This strategy reads the tablespaces after the rows are copied.
    rows(blocker, "BEGIN; LOCK pg_tablespace")
    rows(session, "SET lock_timeout = 100")
    with pytest.raises(psycopg2.errors.LockNotAvailable):
        rows(session, copying)
    rows(blocker, "ROLLBACK")
    rows(session, "RESET lock_timeout; DELETE FROM t WHERE n <= 100")
    rows(session, copying)
    assert postgres_node.psql("SELECT count(*) FROM t", url=postgres_node.postgres_url("third")) == "1400"
    postgres_node.psql("DROP DATABASE third")
