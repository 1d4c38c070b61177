"""A slot is one thing on all servers."""

from __future__ import annotations

import subprocess

import pytest
from tests.postgres.catalog.servers import open_store
from tests.postgres.feed.messages import changes, create_slot, inserted, replication_cursor
from tests.postgres.rings import metrics_of
from tests.postgres.servers.sessions import ended, waiting
from tests.postgres.tables.sessions import outcome, run

from ourodb.postgres.folder import SPACE
from ourodb.replication.kv.messages.invalidations import end_of
from ourodb.testing.process import until

CREATE = "SELECT 1 FROM pg_create_logical_replication_slot(current_database(), 'pgoutput')"
DROP = "SELECT 1 FROM pg_drop_replication_slot(current_database())"
STATES = "SELECT active, wal_status FROM pg_replication_slots"
FEED_SPACE = SPACE.pack(0, 5)
OPTIONS = {"proto_version": "1", "publication_names": "p"}


@pytest.fixture
def name(servers):
    run(servers.a, "CREATE TABLE t (n int PRIMARY KEY); CREATE PUBLICATION p FOR TABLE t")
    return servers.a.info.dbname


@pytest.mark.parametrize("server", [0, 1])
def test_a_new_slot_waits_for_writers_that_left_changes_out(servers, name, server):
    writer = servers.on(server)
    run(writer, "BEGIN; INSERT INTO t VALUES (1)")
    assert outcome(servers.a, f"SET LOCAL statement_timeout = 300; {CREATE}") == "57014"
    assert servers.everywhere(STATES) == []
    creation = waiting(servers.a, CREATE)
    run(writer, "INSERT INTO t VALUES (2); COMMIT")
    assert ended(creation) == [[(1,)]]
    run(writer, "INSERT INTO t VALUES (3)")
    assert inserted(changes(servers.c)) == [3]


@pytest.mark.gate
def test_any_server_goes_on_in_the_order_of_the_commits(servers, name):
    create_slot(servers.a)
    late = servers.on(0)
    run(late, "BEGIN; INSERT INTO t VALUES (1700)")
    for n in range(1700):
        run(servers.all[n % 3], f"INSERT INTO t VALUES ({n})")
    run(late, "COMMIT")
    found = changes(servers.a, most=1) + changes(servers.b, most=4800) + changes(servers.c)
    assert inserted(found) == list(range(1701))
    assert changes(servers.a) == []


def test_another_server_imports_the_snapshot_of_a_slot(servers, name):
    run(servers.c, "INSERT INTO t VALUES (1)")
    begin = "BEGIN ISOLATION LEVEL REPEATABLE READ; SET TRANSACTION SNAPSHOT"
    with replication_cursor(servers.urls[0]) as cursor:
        cursor.execute(f"CREATE_REPLICATION_SLOT {name} TEMPORARY LOGICAL pgoutput")
        run(servers.c, "INSERT INTO t VALUES (2)")
        assert run(servers.b, f"{begin} '{cursor.fetchone()[2]}'; TABLE t") == [(1,)]
        assert outcome(servers.c, f"{begin} 'SLOT-0000000000000000'") == "42704"
    until(lambda: run(servers.a, STATES) == [])


def test_a_slot_has_one_reader(servers, name):
    create_slot(servers.a)
    assert outcome(servers.b, CREATE) == "42710"
    with replication_cursor(servers.urls[1]) as cursor:
        assert outcome(cursor.connection, "START_REPLICATION SLOT absent LOGICAL 0/0") == "42704"
        assert outcome(cursor.connection, f"START_REPLICATION SLOT {name} LOGICAL 0/0") == "22023"
        assert outcome(cursor.connection, "BASE_BACKUP") == "0A000"
        assert outcome(cursor.connection, "INSERT INTO t VALUES (1); SELECT 1 / 0") == "22012"
        assert run(cursor.connection, "SHOW wal_level") + run(cursor.connection, "TABLE t") == [("logical",)]
        cursor.start_replication(name, options=OPTIONS)
        assert servers.everywhere(STATES) == [(True, "reserved")]
        assert servers.everywhere(DROP) == "55006"
    until(lambda: outcome(servers.c, DROP) == [(1,)])


def test_idle_and_stalled_readers_hold_nobody_up(servers, name):
    create_slot(servers.a)
    with replication_cursor(servers.urls[0]), replication_cursor(servers.urls[0]) as stalled:
        stalled.execute("SET wal_sender_timeout = '2 s'")
        run(servers.a, "SELECT pg_logical_emit_message(true, '', repeat('x', 20000000))")
        stalled.start_replication(name, options={**OPTIONS, "messages": "on"})
        run(servers.a, "CREATE DATABASE brief")
        run(servers.a, "DROP DATABASE brief")
        until(lambda: len(run(servers.a, "TABLE pg_stat_replication")) == 1)
    assert [each[0] for each in changes(servers.b)] == ["B", "M", "C"]


@pytest.mark.gate
def test_a_change_of_constraints_describes_the_table_again(servers, name):
    create_slot(servers.a)
    for n, session in enumerate(servers.all):
        run(session, f"ALTER TABLE t ALTER n SET DEFAULT {n // 2}; INSERT INTO t VALUES ({n})")
    query = f"FROM pg_logical_slot_get_binary_changes('{name}', NULL, NULL, 'publication_names', 'p')"
    assert run(servers.a, f"SELECT string_agg(chr(get_byte(data, 0)), '') {query}") == [("BRICBICBRIC",)]


def test_slots_need_the_right(servers, name):
    create_slot(servers.a)
    peek = f"SELECT pg_logical_slot_peek_binary_changes('{name}', NULL, NULL)"
    for statement in (CREATE, DROP, peek, f"SELECT pg_replication_slot_advance('{name}', 'FFFFFF/0')"):
        assert outcome(servers.a, f"SET LOCAL ROLE pg_monitor; {statement}") == "42501"


def test_pg_recvlogical_reads_up_to_an_lsn(servers, name, postgres_programs):
    command = [postgres_programs / "pg_recvlogical", "-d", servers.urls[1], "-S", name]
    subprocess.run([*command, "--create-slot", "-Ppgoutput"], check=True)
    run(servers.a, "INSERT INTO t VALUES (11111111)")
    [(lsn,)] = run(servers.c, "SELECT pg_current_wal_lsn()")
    run(servers.a, "INSERT INTO t VALUES (22222222)")
    options = [f"-o{key}={value}" for key, value in OPTIONS.items()]
    assert b"11111111" in subprocess.check_output([*command, "--start", "-f-", "-n", "-E", lsn, *options])
    until(lambda: run(servers.c, STATES) == [(False, "reserved")])
    assert inserted(changes(servers.c)) == [22222222]


def test_only_a_slot_with_old_changes_is_lost(servers, name, all_serving):
    all_serving.psql(CREATE)
    create_slot(servers.a)
    all_serving.psql("ALTER SYSTEM SET ourodb.slot_timeout = 1", "SELECT pg_reload_conf()")
    try:
        run(servers.b, "INSERT INTO t VALUES (1)")
        until(lambda: sorted(run(servers.c, STATES)) == [(False, "lost"), (False, "reserved")])
    finally:
        all_serving.psql("ALTER SYSTEM RESET ourodb.slot_timeout", "SELECT pg_reload_conf()", DROP)
    with pytest.raises(Exception, match="has lost changes"):
        changes(servers.a)


def test_a_slot_has_no_timeout_and_its_lag_is_a_metric(servers, name, all_serving):
    def lag_s():
        return float(metrics_of(all_serving.nodes[1])["ouro_postgres_slot_lag_seconds"])

    assert run(servers.a, "SHOW ourodb.slot_timeout") == [("0",)]
    create_slot(servers.a)
    run(servers.b, "INSERT INTO t VALUES (1)")
    until(lambda: lag_s() >= 1)
    assert changes(servers.a)
    run(servers.a, DROP)
    until(lambda: lag_s() == 0)


def test_the_store_keeps_changes_only_until_the_slowest_slot_has_them(postgres_node, url, connect):
    one = connect(url)
    run(one, "CREATE TABLE t (n int PRIMARY KEY, body text); CREATE PUBLICATION p FOR TABLE t")
    [(database,)] = run(one, "SELECT oid FROM pg_database WHERE datname = current_database()")

    def stored(kind):
        prefix = FEED_SPACE + kind + database.to_bytes(4)
        with open_store(postgres_node) as store:
            return len(list(store.scan(prefix, end_of(prefix))))

    create_slot(one)
    run(one, "INSERT INTO t VALUES (0)")
    run(one, "SELECT pg_create_logical_replication_slot('slow', 'pgoutput')")
    run(one, "INSERT INTO t SELECT n, repeat('x', 1000) FROM generate_series(1, 3000) n")
    assert len(inserted(changes(one))) == 3001
    until(lambda: stored(b"r") == 1)
    assert stored(b"p") > 0
    run(one, "SELECT pg_drop_replication_slot('slow')")
    until(lambda: stored(b"r") == stored(b"p") == 0)


def test_a_copy_of_a_slot_begins_where_that_stands(anywhere):
    a, b, c = anywhere.all
    run(a, "CREATE TABLE t (n int PRIMARY KEY); CREATE PUBLICATION p FOR TABLE t")
    copy = "SELECT 1 FROM pg_copy_logical_replication_slot('original', current_database(){})"
    assert outcome(b, copy.format("")) == "42704"
    run(a, "SELECT pg_create_logical_replication_slot('original', 'pgoutput', true)")
    run(a, "INSERT INTO t VALUES (1)")
    run(b, copy.format(""))
    assert run(b, "SELECT temporary FROM pg_replication_slots WHERE slot_name = current_database()") == [
        (True,)
    ]
    run(b, DROP)
    assert [outcome(b, copy.format(", false, 'pgoutput'")) for _ in range(2)] == [[(1,)], "42710"]
    run(a, "SELECT pg_drop_replication_slot('original'); INSERT INTO t VALUES (2)")
    assert inserted(changes(c)) == [1, 2]
    run(c, DROP)
