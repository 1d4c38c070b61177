"""A database moves from a plain PostgreSQL to OuroDB and back."""

import pytest
from tests.postgres.catalog.servers import SCHEMA, dump, load, run, value


@pytest.mark.parametrize("way", ["psql", "--single-transaction", "--jobs=2"])
def test_in_and_out(way, postgres_programs, plain_postgres, plain_url, url, connect, tmp_path):
    pg_dump, file = postgres_programs / "pg_dump", tmp_path / "dump"
    back_url = plain_postgres.url(plain_postgres.new_database())
    load(postgres_programs, plain_url, SCHEMA)
    original = dump(pg_dump, plain_url)
    for source, target in ((plain_url, url), (url, back_url)):
        run(pg_dump, f"--format={'plain' if way == 'psql' else 'custom'}", f"--file={file}", source)
        if way == "psql":
            load(postgres_programs, target, file)
        else:
            run(postgres_programs / "pg_restore", way, f"--dbname={target}", file)
        assert dump(pg_dump, target) == original
    for target in (url, back_url):
        assert value(connect(target), "INSERT INTO shop.customers DEFAULT VALUES RETURNING id") == 51
