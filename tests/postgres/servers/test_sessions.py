"""Sessions, as another server sees and signals them. If this fails, a queue runs a job twice, or a cancel is lost."""

from __future__ import annotations

import socket
import struct
import time
import uuid
from contextlib import closing

import psycopg2
import pytest
from tests.harness.balancer import balancer
from tests.postgres.rings import postgres_ring
from tests.postgres.servers.sessions import ended, waiting
from tests.postgres.tables.sessions import TIMEOUT_S, begun, outcome, run

from ourodb.testing.process import until

TABLE = "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 0)"
CLIENTS = "pg_stat_activity WHERE datname = current_database() AND backend_type = 'client backend'"
CANCEL_CODE, TLS_CODE = 80877102, 80877103


def pid(session) -> int:
    return session.get_backend_pid()


def soon_gives(session, query, rows) -> None:
    until(lambda: run(session, query) == rows, lambda: f"{query}: {run(session, query)}", TIMEOUT_S)


def await_sleep(observer, process: int) -> None:
    soon_gives(observer, f"SELECT wait_event FROM pg_stat_get_activity({process})", [("PgSleep",)])


@pytest.mark.gate("ours")
def test_every_server_shows_the_same_sessions(anywhere):
    pids = sorted((pid(session),) for session in anywhere.all)
    assert sorted(run(session, "SELECT pg_backend_pid()")[0] for session in anywhere.all) == pids
    assert anywhere.everywhere(f"SELECT pid FROM {CLIENTS} ORDER BY 1") == pids
    assert set(pids) <= set(run(anywhere.a, "SELECT pg_stat_get_backend_pid(pg_stat_get_backend_idset())"))
    assert run(
        anywhere.a, "SELECT FROM pg_stat_database WHERE datname = current_database() AND numbackends >= 3"
    )
    query = "SET application_name = que; BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT now(), inet_client_port(), 'é'"
    [(began, port, _)] = run(anywhere.b, query)
    columns = "application_name, state, query, xact_start, client_port, wait_event, age(backend_xmin) BETWEEN 0 AND 999"
    row = ("que", "idle in transaction", query, began, port, "ClientRead", True)
    soon_gives(anywhere.a, f"SELECT {columns} FROM {CLIENTS} AND pid = {pid(anywhere.b)}", [row])
    assert run(anywhere.a, "SELECT state, wait_event FROM pg_stat_get_activity(pg_backend_pid())") == [
        ("active", None)
    ]


def test_a_transaction_keeps_its_sessions_but_follows_their_waits(anywhere):
    count = f"SELECT count(*) FROM {CLIENTS}"
    assert run(anywhere.a, f"BEGIN; {count}") == [(3,)]
    anywhere.on(1)
    sleep = begun(anywhere.b, "SELECT pg_sleep(600)")
    await_sleep(anywhere.a, pid(anywhere.b))
    assert run(anywhere.a, f"SELECT pg_cancel_backend({pid(anywhere.b)}); {count}") == [(3,)]
    assert run(anywhere.a, f"SELECT pg_stat_clear_snapshot(); {count}") == [(4,)]
    assert ended(sleep) == ["57014"]


def test_only_local_views_have_the_ids_of_the_system_and_our_workers(servers):
    assert len({pid(session) >> 22 for session in servers.all} - {0}) == 3
    workers = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'OuroDB status worker'"
    assert run(servers.a, workers) == []
    local = servers.on(0)
    [(worker,)] = run(local, f"SET ourodb.local_views = on; {workers}")
    [(own,)] = run(local, "SELECT pg_backend_pid()")
    for nobody in (own, pid(local) - own + worker, pid(local) - own, 2**31 - 1, 0, -1):
        assert servers.everywhere(f"SELECT pg_terminate_backend({nobody})") == [(False,)]
    assert run(local, f"SELECT pg_terminate_backend({worker}, 60000)") == [(True,)]
    until(lambda: run(local, workers), seconds=TIMEOUT_S)
    assert outcome(local, "SET ROLE pg_monitor; SET ourodb.local_views = on") == "42501"
    assert run(servers.b, f"SELECT count(*) FROM {CLIENTS}") == [(4,)]


def test_a_role_sees_and_signals_only_what_it_may(anywhere, connect):
    ann, bob = (f"role_{uuid.uuid4().hex}" for _ in range(2))
    run(anywhere.a, f"CREATE USER {ann} PASSWORD 'hers'; CREATE USER {bob}")
    hers = connect(psycopg2.extensions.make_dsn(anywhere.urls[1], user=ann, password="hers"))
    run(hers, "SELECT 'secret'")

    def tried(role, session):
        run(anywhere.c, f"SET ROLE {role}")
        columns = "query, num_nonnulls(state, wait_event, client_port) > 0"
        shown = f"SELECT {columns} FROM pg_stat_get_activity({pid(session)})"
        return *run(anywhere.c, shown), outcome(anywhere.c, f"SELECT pg_cancel_backend({pid(session)})")

    masked, whole = ("<insufficient privilege>", False), ("SELECT 'secret'", True)
    assert tried(bob, hers) == (masked, "42501")
    assert outcome(anywhere.c, f"SELECT pg_terminate_backend({pid(hers)})") == "42501"
    assert tried(ann, hers) == (whole, [(True,)])
    assert tried("pg_read_all_stats", hers) == (whole, "42501")
    assert tried("pg_signal_backend", hers) == (masked, [(True,)])
    assert tried("pg_signal_backend", anywhere.b) == (masked, "42501")
    hers.close()
    run(anywhere.a, f"DROP USER {ann}, {bob}")


@pytest.mark.parametrize(
    ("held", "wanted", "kind", "mode"),
    [
        ("TABLE t", "ALTER TABLE t ADD x int", "relation", "AccessExclusiveLock"),
        ("LOCK t", "TABLE t", "relation", "AccessShareLock"),
        ("UPDATE t SET n = 1", "UPDATE t SET n = 2", "transactionid", "ShareLock"),
        ("UPDATE t SET n = 1", "CREATE INDEX CONCURRENTLY ON t (n)", "virtualxid", "ShareLock"),
        ("SELECT pg_advisory_lock(7)", "SELECT pg_advisory_xact_lock(7)", "advisory", "ExclusiveLock"),
    ],
)
def test_an_operator_finds_and_ends_a_blocker(anywhere, held, wanted, kind, mode):
    operator, waiter = anywhere.a, anywhere.b
    run(operator, TABLE)
    target = "(#.locktype, #.database, #.relation, #.virtualxid, #.transactionid, #.objid)::text"
    rivals = f"""SELECT w.locktype, w.mode, h.pid FROM pg_locks w JOIN pg_locks h
        ON {target.replace("#", "w")} = {target.replace("#", "h")}
        WHERE w.pid = {pid(waiter)} AND NOT w.granted AND h.granted"""
    for holder in anywhere.on(1), anywhere.on(2):
        run(holder, f"BEGIN; {held}")
        wait = begun(waiter, wanted.replace(" x ", f" x{pid(holder)} "))
        soon_gives(operator, rivals, [(kind, mode, pid(holder))])
        shown = f"SELECT wait_event_type, wait_event, pg_blocking_pids(pid) FROM pg_stat_get_activity({pid(waiter)})"
        soon_gives(operator, shown, [("Lock", kind, [pid(holder)])])
        blocked = f"SELECT pg_isolation_test_session_is_blocked({pid(waiter)}, ARRAY[{pid(holder)}])"
        assert run(operator, blocked) == [(True,)]
        builds = run(
            operator, "SELECT pid FROM pg_stat_progress_create_index WHERE datname = current_database()"
        )
        assert builds == [(pid(waiter),)] * ("INDEX" in wanted)
        assert run(operator, f"SELECT pg_terminate_backend({pid(holder)}, 60000)") == [(True,)]
        assert not run(operator, f"SELECT FROM pg_stat_get_activity({pid(holder)})")
        assert not isinstance(*ended(wait), str)
    assert anywhere.everywhere("SELECT 1") == [(1,)]


@pytest.mark.gate("ours")
def test_a_waiting_migration_blocks_the_readers_behind_it(anywhere):
    run(anywhere.a, TABLE)
    run(anywhere.a, "BEGIN; TABLE t")
    migration, reader = waiting(anywhere.b, "TRUNCATE t"), anywhere.on(0)
    soon_gives(anywhere.c, f"SELECT pg_blocking_pids({pid(anywhere.b)})", [([pid(anywhere.a)],)])
    read = begun(reader, "TABLE t")
    blockers = f"SELECT pg_blocking_pids({pid(anywhere.b)}), pg_blocking_pids({pid(reader)})"
    soon_gives(anywhere.c, blockers, [([pid(anywhere.a)], [pid(anywhere.b)])])
    run(anywhere.a, "COMMIT")
    assert ended(migration, read) == [-1, []]


@pytest.mark.gate("ours")
def test_more_locks_than_one_message_holds_show_once_each(anywhere):
    run(anywhere.b, "SELECT pg_advisory_lock_shared(n) FROM generate_series(1, 1200) n")
    counted = f"SELECT count(*), sum(objid::int) FROM pg_locks WHERE pid = {pid(anywhere.b)} AND locktype = 'advisory'"
    assert anywhere.everywhere(counted) == [(1200, 600 * 1201)]


def test_a_notification_names_its_sender_on_the_same_server(anywhere):
    run(anywhere.b, "LISTEN jobs")
    run(anywhere.b, "NOTIFY jobs")
    until(lambda: run(anywhere.b, "SELECT 1") and anywhere.b.notifies)
    assert [each.pid for each in anywhere.b.notifies] == [pid(anywhere.b)]


def packet(code: int, body: bytes = b"") -> bytes:
    return struct.pack(">II", 8 + len(body), code) + body


def dial(session) -> socket.socket:
    return socket.create_connection((session.info.host, session.info.port), TIMEOUT_S)


def messages_until_ready(stream) -> dict[bytes, bytes]:
    found = {}
    while b"Z" not in found:
        kind, length = struct.unpack(">cI", stream.read(5))
        found[kind] = stream.read(length - 4)
    return found


def test_a_driver_may_send_the_parameters_of_a_balanced_url_as_settings(servers):
    with dial(servers.a) as line, line.makefile("rb") as stream:
        line.sendall(packet(0x30000, b"user\0postgres\0load_balance_hosts\0random\0\0"))
        assert b"E" not in messages_until_ready(stream)


@pytest.mark.parametrize("version", [0x30000, 0x30002], ids=["short key", "long key"])
def test_a_cancel_reaches_its_session_through_any_server(servers, version):
    def cancel(through, body):
        """After a refused request for TLS, and in two pieces."""
        with dial(through) as side:
            side.sendall(packet(TLS_CODE))
            assert side.recv(1) == b"N"
            side.sendall(packet(CANCEL_CODE, body)[:6])
            time.sleep(0.02)
            side.sendall(packet(CANCEL_CODE, body)[6:])
            assert side.recv(1) == b""

    with dial(servers.b) as line, line.makefile("rb") as stream:
        line.sendall(packet(version, b"user\0postgres\0\0"))
        key, query = messages_until_ready(stream)[b"K"], b"SELECT pg_sleep(600)\0"
        for through in servers.all:
            line.sendall(struct.pack(">cI", b"Q", 4 + len(query)) + query)
            await_sleep(through, int.from_bytes(key[:4]))
            for wrong in (
                key[:-1] + bytes([key[-1] ^ 1]),
                key[:-1],
                key[:4],
                key + bytes(200),
                b"\x7f" + key[1:],
            ):
                cancel(through, wrong)
            await_sleep(through, int.from_bytes(key[:4]))
            cancel(through, key)
            assert b"57014" in messages_until_ready(stream)[b"E"]


def test_a_cancel_over_tls_reaches_another_server(postgres_programs):
    with (
        postgres_ring(nodes=2, tls=True) as ring,
        closing(psycopg2.connect(ring.postgres_url(node=0))) as observer,
        closing(psycopg2.connect(ring.postgres_url(node=1))) as other,
    ):
        observer.autocommit = True
        assert run(observer, f"SELECT ssl, version ^@ 'TLS' FROM pg_stat_ssl WHERE pid = {pid(other)}") == [
            (True, True)
        ]
        with balancer([(each.info.host, each.info.port) for each in (other, observer)]) as port:
            target = psycopg2.extensions.make_dsn(
                user="postgres", host="127.0.0.1", port=port, sslmode="require"
            )
            # dblink cancels as its connection was made, so with TLS.
            run(observer, f"CREATE EXTENSION dblink; SELECT dblink_connect('far', $${target}$$)")
            [(process,)] = run(observer, "SELECT * FROM dblink('far', 'SELECT pg_backend_pid()') t (pid int)")
            run(observer, "SELECT dblink_send_query('far', 'SELECT pg_sleep(60)')")
            await_sleep(observer, process)
            assert run(observer, "SELECT dblink_cancel_query('far')") == [("OK",)]
            assert outcome(observer, "SELECT * FROM dblink_get_result('far') t (slept text)") == "57014"
            run(observer, "SELECT dblink_disconnect('far')")
