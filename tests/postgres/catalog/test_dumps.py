"""A database moves from a plain PostgreSQL to OuroDB and back."""

import re
import subprocess

import pytest
from tests.backup.commands import answer, home, ouro_here
from tests.harness.postgres import Postgres
from tests.postgres.catalog.servers import SCHEMA, dump, load, rows, run, value
from tests.postgres.rings import postgres_ring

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


def test_a_whole_cluster_moves_by_dump_and_by_backup(postgres_programs, tmp_path):
    """The dump is the way to another major version."""
    pg_dumpall = postgres_programs / "pg_dumpall"
    with postgres_ring() as old:
        old.psql(
            "CREATE USER clerk PASSWORD 'secret' IN ROLE pg_monitor",
            "CREATE DATABASE shop OWNER clerk",
            "ALTER ROLE clerk IN DATABASE shop SET work_mem = '7MB'",
        )
        load(postgres_programs, old.postgres_url("shop"), SCHEMA)
        # A restore skips the numbers that are reserved.
        old.psql(
            "SELECT setval(seqrelid, pg_sequence_last_value(seqrelid)) FROM pg_sequence",
            url=old.postgres_url("shop"),
        )
        original = dump(pg_dumpall, old.postgres_url())
        answer(ouro_here("backup", str(tmp_path), *home(old), "--json"))
    with postgres_ring() as new, Postgres(programs=postgres_programs) as plain:
        for target in (new.postgres_url(), plain.url()):
            psql = [postgres_programs / "psql", "-X", target]
            done = subprocess.run(psql, input="\n".join(original), capture_output=True, text=True, check=True)
            assert re.findall("ERROR: +(.*)", done.stderr) == ['role "postgres" already exists']
            assert dump(pg_dumpall, target) == original
        new.psql("DROP DATABASE shop", "DROP ROLE clerk", "CREATE DATABASE later")
        answer(ouro_here("restore", str(tmp_path), *home(new), "--replace", "--json"))
        new.wait_for_postgres()
        assert dump(pg_dumpall, new.postgres_url()) == original


@pytest.mark.gate
@pytest.mark.parametrize("level", ["READ COMMITTED", "REPEATABLE READ"])
def test_the_workers_of_a_dump_share_a_moment(level, url, connect):
    leader, worker = connect(url), connect(url)
    rows(worker, "CREATE TABLE t AS SELECT 1 AS a")
    name = value(leader, f"BEGIN ISOLATION LEVEL {level}; SELECT pg_export_snapshot()")
    rows(worker, "UPDATE t SET a = 2")
    rows(worker, f"BEGIN ISOLATION LEVEL REPEATABLE READ; SET TRANSACTION SNAPSHOT '{name}'")
    assert value(worker, "TABLE t") == 1
    assert value(worker, "COMMIT; TABLE t") == 2


def test_a_spread_table_comes_back_whole_and_without_buckets(postgres_programs, url, connect, tmp_path):
    session, file = connect(url), tmp_path / "dump"
    rows(session, "CREATE EXTENSION ourodb; CREATE TABLE t (id serial PRIMARY KEY, n int UNIQUE)")
    rows(session, "SELECT ourodb.spread('t'), ourodb.spread('t_n_key')")
    rows(session, "INSERT INTO t (n) SELECT generate_series(1, 100)")
    run(postgres_programs / "pg_dump", "--format=custom", f"--file={file}", url)
    run(postgres_programs / "pg_restore", "--clean", f"--dbname={url}", file)
    assert rows(session, "TABLE t") == [(n, n) for n in range(1, 101)]
