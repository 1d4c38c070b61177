"""A stock subscriber and Debezium follow three servers."""

from __future__ import annotations

import random
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from pathlib import Path

import psycopg2
import pytest
from tests.clients import BUILD_S, output_of
from tests.clients.programs import java
from tests.connectors.importing.test_postgresql import planned
from tests.harness.postgres import Postgres
from tests.postgres.tables.sessions import TIMEOUT_S, outcome, run

from ourodb.connectors.importing.source import Change, open_source
from ourodb.testing.process import until

BANK = "CREATE TABLE accounts (id int PRIMARY KEY, balance int); CREATE TABLE history (amount int)"
SUMS = "SELECT (SELECT sum(balance) FROM accounts), coalesce(sum(amount), 0), count(*) FROM history"
MIGRATIONS = (
    "ALTER TABLE accounts ADD note text; UPDATE accounts SET note = repeat('x', 400)",
    "ALTER TABLE accounts ALTER balance TYPE bigint",
    "LOCK accounts; TRUNCATE history; UPDATE accounts SET balance = 0",
)


def pay(url, seed, stop):
    chance = random.Random(seed)
    while not stop.wait(0.2):
        with suppress(psycopg2.Error), closing(psycopg2.connect(url)) as session:
            session.autocommit = True
            while not stop.wait(0.005):
                amount = chance.randrange(1, 100)
                change = f"UPDATE accounts SET balance = balance + {amount} WHERE id = {chance.randrange(20)}"
                run(session, f"{change}; INSERT INTO history VALUES ({amount})")


@pytest.mark.gate("3")
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("kills", [3, pytest.param(18, marks=pytest.mark.soak)])
def test_a_subscribers_sums_agree_at_every_read(all_serving, servers, postgres_programs, connect, kills):
    name, stop, counts = servers.a.info.dbname, threading.Event(), [0]
    url = all_serving.postgres_url(name)
    run(servers.a, f"{BANK}; INSERT INTO accounts SELECT generate_series(0, 999), 0")
    run(servers.a, "CREATE PUBLICATION p FOR ALL TABLES")

    def watch(session):
        while not stop.wait(0.01):
            # TRUNCATE would show an older snapshot an empty table.
            found = outcome(session, f"LOCK accounts, history IN ACCESS SHARE MODE; {SUMS}")
            assert found[0][0] == found[0][1]
            counts.append(found[0][2])

    def await_progress():
        first = len(counts)
        until(lambda: watcher.done() or len(set(counts[first:])) > 10, lambda: plain.output, TIMEOUT_S)

    with Postgres(programs=postgres_programs, wal_retrieve_retry_interval="200") as plain:
        copy = connect(plain.url(plain.new_database(f"{BANK}; ALTER TABLE accounts ADD note text")))
        with ThreadPoolExecutor(7) as pool:
            try:
                for seed in range(6):
                    pool.submit(pay, servers.urls[seed % 3], seed, stop)
                run(copy, f"CREATE SUBSCRIPTION {name} CONNECTION '{url}' PUBLICATION p")
                until(lambda: not run(copy, "SELECT FROM pg_subscription_rel WHERE srsubstate <> 'r'"))
                watcher = pool.submit(watch, connect(copy.dsn))
                for kill in range(kills):
                    change = MIGRATIONS[kill % 3].replace("ADD", "ADD IF NOT EXISTS")
                    until(lambda change=change: outcome(connect(url), change) not in ("40001", "40P01"))
                    all_serving.nodes[kill % 3].kill()
                    all_serving.make_whole()
                    await_progress()
            finally:
                stop.set()
        watcher.result()
        source = connect(url)
        until(lambda: run(copy, SUMS) == run(source, SUMS), lambda: plain.output)
        assert run(copy, "TABLE accounts ORDER BY id") == run(source, "TABLE accounts ORDER BY id")
        run(copy, f"DROP SUBSCRIPTION {name}")
        assert run(source, "TABLE pg_replication_slots") == []


@pytest.mark.timeout(2 * BUILD_S)
def test_debezium_that_halts_inside_a_transaction_loses_nothing(servers, tmp_path):
    command = java(Path(__file__).with_name("debezium"))(tmp_path)

    def ids_up_to(last, server):
        at = server.info
        printed = output_of([*command, at.host, str(at.port), at.dbname, str(last)], tmp_path)
        return list(map(int, printed.split()))

    run(servers.a, "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 10)")
    with ThreadPoolExecutor(1) as pool:
        first = pool.submit(ids_up_to, 1000, servers.a)
        streams = "SELECT FROM pg_stat_replication WHERE state = 'streaming'"
        until(lambda: first.done() or run(servers.a, streams), seconds=TIMEOUT_S)
        run(servers.b, "INSERT INTO t VALUES (11)")
        run(servers.c, "INSERT INTO t SELECT generate_series(12, 2000)")
    assert first.result() == list(range(1, 1001))
    run(servers.a, "INSERT INTO t SELECT generate_series(2001, 3000)")
    assert ids_up_to(3000, servers.b) == list(range(1001, 3001))
    run(servers.b, "INSERT INTO t VALUES (3001)")
    assert ids_up_to(3001, servers.c) == [3001]


def test_an_import_to_cql_follows_all_servers(all_serving, servers, tmp_path):
    name = servers.a.info.dbname
    run(servers.a, "CREATE TABLE t (id int PRIMARY KEY, n int)")
    with closing(open_source(all_serving.postgres_url(name, node=0))) as source:
        log = source.log(name, list(map(planned, source.describe().tables)), str(tmp_path))
        position = log.begin()
        run(servers.b, "INSERT INTO t VALUES (1, 1)")
        run(servers.c, "UPDATE t SET n = 2")
        found = [one for one in log.changes(position, until_now=True) if isinstance(one, Change)]
        log.drop()
    assert [one.new for one in found] == [{"id": 1, "n": 1}, {"id": 1, "n": 2}]
