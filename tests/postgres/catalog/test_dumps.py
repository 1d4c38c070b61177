"""A database moves from a plain PostgreSQL to OuroDB and back."""

import pytest
from tests.postgres.catalog.servers import SCHEMA, dump, load, rows, run, value

# The options of pg_dump, by the way of restoring.
WAYS = {
    "psql": [],
    "--single-transaction": ["--format=custom"],
    "--jobs=2": ["--format=directory", "--jobs=2"],
}


@pytest.mark.parametrize("way", WAYS)
def test_in_and_out(way, postgres_programs, plain_postgres, plain_url, url, connect, tmp_path):
    pg_dump = postgres_programs / "pg_dump"
    back_url = plain_postgres.url(plain_postgres.new_database())
    load(postgres_programs, plain_url, SCHEMA)
    original = dump(pg_dump, plain_url)
    for source, target in ((plain_url, url), (url, back_url)):
        file = tmp_path / ("in" if target == url else "out")
        run(pg_dump, *WAYS[way], f"--file={file}", source)
        if way == "psql":
            load(postgres_programs, target, file)
        else:
            run(postgres_programs / "pg_restore", way, f"--dbname={target}", file)
        assert dump(pg_dump, target) == original
    for target in (url, back_url):
        assert value(connect(target), "INSERT INTO shop.customers DEFAULT VALUES RETURNING id") == 51


@pytest.mark.parametrize("level", ["READ COMMITTED", "REPEATABLE READ"])
def test_the_workers_of_a_dump_share_a_moment(level, url, connect):
    leader, worker = connect(url), connect(url)
    rows(worker, "CREATE TABLE t AS SELECT 1 AS a")
    name = value(leader, f"BEGIN ISOLATION LEVEL {level}; SELECT pg_export_snapshot()")
    rows(worker, "UPDATE t SET a = 2")
    rows(worker, f"BEGIN ISOLATION LEVEL REPEATABLE READ; SET TRANSACTION SNAPSHOT '{name}'")
    assert value(worker, "TABLE t") == 1
    assert value(worker, "COMMIT; TABLE t") == 2
