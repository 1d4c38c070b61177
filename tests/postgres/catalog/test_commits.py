"""A transaction's rows and its DDL appear together, although the store commits before the server's own catalog."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.postgres.catalog.servers import rows, value

from ourodb.testing.process import until


@pytest.mark.gate
@pytest.mark.parametrize("search", ["", "WHERE id = 1", "WHERE id = 1 FOR UPDATE"])
def test_a_reader_of_the_rows_has_the_new_table(search, url, connect):
    writer, reader = connect(url), connect(url)
    rows(
        writer, "CREATE TABLE newest (id int PRIMARY KEY, name text); INSERT INTO newest VALUES (1, 'newest')"
    )

    def migrate():
        for number in range(30):
            rows(writer, f"CREATE TABLE t{number} (); UPDATE newest SET name = 't{number}'")

    with ThreadPoolExecutor(1) as pool:
        migration = pool.submit(migrate)
        while not migration.done():
            name = value(reader, f"SELECT name FROM newest {search}")
            assert value(reader, f"SELECT to_regclass('{name}')") == name
        migration.result()


def test_no_table_holds_back_the_oldest_transaction_id(url, connect):
    """Else the server would refuse writes after two billion transactions, to prevent a wraparound."""
    session = connect(url)
    rows(session, "CREATE TABLE t AS SELECT 1 AS a; CREATE MATERIALIZED VIEW v AS SELECT 1")
    rows(session, "ALTER TABLE t ALTER a TYPE bigint; REFRESH MATERIALIZED VIEW v")
    now = value(session, "SELECT pg_current_xact_id()::xid")
    has_passed = (
        f"SELECT age(datfrozenxid) < age('{now}'::xid) FROM pg_database WHERE datname = current_database()"
    )
    assert (
        rows(session, "SELECT relfrozenxid, relminmxid FROM pg_class WHERE relname IN ('t', 'v')")
        == [("0", "0")] * 2
    )
    until(lambda: rows(session, "VACUUM FREEZE") or value(session, has_passed))
