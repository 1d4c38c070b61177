"""The locks of a standby cluster's replay, on several servers. If this fails, replay passes a query, or never ends.

The test plays the replayer on an ordinary cluster, with entries that real DDL has written there.
standby/test_conflicts.py has the whole path, with one server.
"""

from __future__ import annotations

import struct
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import psycopg2
import pytest
from tests.postgres.catalog.servers import open_store
from tests.postgres.servers.sessions import ended, waiting
from tests.postgres.tables.sessions import begun, run

from ourodb.backup.standby import conflicts
from ourodb.base import limits
from ourodb.replication.kv.gateway.servers.catalog_log import entry_prefix
from ourodb.replication.kv.messages.protocol import HEAD_KEY
from ourodb.testing.process import until

DAY_S = 24 * 3600
WAITING_PROXIES = (
    "SELECT FROM pg_locks WHERE relation = 't'::regclass AND mode = 'AccessExclusiveLock' AND NOT granted"
)


@pytest.fixture
def store(all_serving):
    with open_store(all_serving) as store:
        yield store


def locks_of(store, session, statement: str, piece_bytes: int = 1000) -> conflicts.Locks:
    """Those of the entries that a statement writes, which are cut into pieces anew."""
    first = int.from_bytes(store.get(HEAD_KEY), "big") + 1
    run(session, statement)
    locks = conflicts.Locks()
    for number in range(first, int.from_bytes(store.get(HEAD_KEY), "big") + 1):
        prefix = entry_prefix(number)
        _, *pieces = (value for _, value in store.scan(prefix, entry_prefix(number + 1)))
        entry = b"".join(pieces)
        for piece, at in enumerate(range(0, len(entry), piece_bytes), 1):
            locks.add(prefix + struct.pack(">I", piece), entry[at : at + piece_bytes])
    return locks


@pytest.fixture
def locks(servers, store):
    run(servers.a, "CREATE TABLE t (n int); CREATE TABLE other (n int); INSERT INTO t VALUES (1)")
    return locks_of(store, servers.a, "ALTER TABLE t ADD m int; CREATE INDEX ON other (n)", piece_bytes=7)


def has_ended(session) -> bool:
    try:
        run(session, "SELECT")
    except psycopg2.Error:
        return bool(session.closed)
    return False


@pytest.mark.gate("0-True")
@pytest.mark.parametrize(("waited_s", "is_urgent"), [(DAY_S, False), (0, True)])
def test_each_server_cancels_the_holders_and_nobody_else(servers, store, locks, waited_s, is_urgent):
    run(servers.a, "BEGIN; SELECT FROM other")
    run(servers.b, "BEGIN; SELECT FROM t")
    run(servers.c, "BEGIN; SELECT FROM t")
    sleep = begun(servers.c, "SELECT pg_sleep(100)")
    observer = servers.on(2)
    until(lambda: run(observer, "SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep'"))
    with conflicts.resolving(store, locks, time.monotonic() - waited_s, is_urgent):
        assert ended(sleep) == ["40001"]
        assert has_ended(servers.b)
        read = waiting(observer, "SELECT n FROM t")
    assert ended(read) == [[(1,)]]
    run(servers.a, "SELECT FROM other; COMMIT")


def replay(store, locks) -> None:
    with conflicts.resolving(store, locks, time.monotonic()):
        pass


def test_within_the_delay_all_servers_wait_side_by_side(servers, store, locks):
    for session in servers.all:
        run(session, "BEGIN; SELECT FROM t")
    with ThreadPoolExecutor() as threads:
        replaying = threads.submit(replay, store, locks)
        for number in range(len(servers.urls)):
            observer = servers.on(number)
            run(observer, "SET ourodb.local_views = on")
            until(partial(run, observer, WAITING_PROXIES))
        for session in servers.all:
            run(session, "SELECT FROM t; COMMIT")
        ended(replaying)


def test_too_many_locks_end_the_sessions_of_their_database(all_serving, servers, store, connect, monkeypatch):
    monkeypatch.setattr(limits, "REPLAYED_LOCKS_MAX", 1)
    run(servers.a, "CREATE TABLE t (n int); CREATE TABLE other (n int)")
    locks = locks_of(store, servers.a, "TRUNCATE t, other")
    assert locks.is_full
    elsewhere = connect(all_serving.postgres_url())
    with ThreadPoolExecutor() as threads:
        with conflicts.resolving(store, locks, time.monotonic(), is_urgent=True):
            assert all(map(has_ended, servers.all))
            login = threads.submit(servers.on, 1)
            until(lambda: run(elsewhere, "SELECT FROM pg_locks WHERE locktype = 'object' AND NOT granted"))
        assert run(ended(login)[0], "SELECT n FROM t") == []
