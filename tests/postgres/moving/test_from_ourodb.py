"""A move whose source is an OuroDB. If this fails, the switch misses the writes of the source's other servers."""

from contextlib import closing

import pytest
from tests.postgres.moving.moves import Moving, mended, sql
from tests.postgres.servers.sessions import Servers
from tests.postgres.tables.sessions import run

SCHEMA = """
    CREATE TYPE mood AS ENUM ('sad', 'glad');
    CREATE TABLE items (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, n int, mood mood DEFAULT 'glad');
    CREATE TABLE keyless (n int, place point);
    INSERT INTO items (n) SELECT generate_series(1, 300); INSERT INTO keyless VALUES (0, '1,1');
    SELECT lo_from_bytea(7, 'seven')
"""


@pytest.fixture
def old(all_serving, destination, connect, tmp_path):
    """The move, and a session on each of the source's servers. The source's URL picks a random one."""
    all_serving.psql("CREATE DATABASE leaving")
    move = Moving(all_serving.postgres_url("leaving"), destination.postgres_url("leaving"), tmp_path)
    sql(move.source, SCHEMA)
    yield move, Servers([all_serving.postgres_url("leaving", node=node) for node in range(3)], connect)
    move.kill()
    move.run("--abandon")
    for ring in (all_serving, destination):
        ring.psql("DROP DATABASE IF EXISTS leaving WITH (FORCE)")


def test_the_report_speaks_of_no_wal_and_no_pg_resetwal(old):
    move, servers = old
    run(servers.a, "CREATE TABLE outbox (writer xid8 PRIMARY KEY DEFAULT pg_current_xact_id())")
    rehearsal = move.run("--report")["rehearsal"]
    assert rehearsal["estimate"]["log_bytes_per_s"] is None
    assert "pg_resetwal" not in str(rehearsal["warnings"])


def test_the_writes_and_migrations_of_all_servers_arrive(old):
    move, servers = old
    move.catch_up()
    for number, session in enumerate(servers.all):
        run(
            session,
            f"INSERT INTO items (n) VALUES ({number}); UPDATE items SET n = -n WHERE id = {number + 1}",
        )
    assert "Verifying" not in move.catch_up()
    run(servers.c, "ALTER TABLE items ALTER n TYPE bigint USING n * 2")
    sql(move.target, "ALTER TABLE items ALTER n TYPE bigint")
    move.catch_up()
    run(servers.b, "UPDATE keyless SET n = 1; SELECT lo_put(7, 0, 'S')")
    highest = run(servers.c, "SELECT txid_current()")
    assert mended(move.run("--switch")) == {"items": 302, "keyless": 1}
    move.assert_equal_dumps()
    assert sql(move.target, "INSERT INTO items (n) VALUES (0) RETURNING id") == [(304,)]
    assert sql(move.target, "SELECT txid_current()") > highest
    assert move.leftovers() == []


@pytest.mark.parametrize(
    "change",
    ["DELETE FROM items WHERE id = 1", "CREATE FUNCTION f() RETURNS int RETURN 1", "SELECT lo_unlink(7)"],
)
def test_the_switch_waits_for_a_writer_on_another_server(old, short_waits, change):
    move, servers = old
    move.catch_up()
    with closing(servers.on(2)) as writer:
        run(writer, f"BEGIN; {change}")
        assert f"process {writer.get_backend_pid()}" in move.run("--switch", code=2)
        run(writer, "COMMIT")
    move.run("--switch")
    move.assert_equal_dumps()


def test_the_way_back_is_refused_before_the_switch(old):
    move, _ = old
    move.catch_up()
    assert "OuroDB" in move.run("--switch", "--way-back", code=2)
    assert sql(move.target, "SELECT FROM pg_replication_slots WHERE database = 'leaving'") == []
