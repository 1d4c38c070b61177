"""Whatever the primary commits arrives at the standby, and each snapshot there is a state that the primary had."""

from __future__ import annotations

import os
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import psycopg2
import pytest
from tests.postgres.standby.pairs import Pair
from tests.postgres.tables.sessions import connected, run

pytestmark = pytest.mark.slow

STEPS = {
    "rows": """
        CREATE TABLE t (k int PRIMARY KEY, n int UNIQUE, body text);
        CREATE SEQUENCE numbers;
        INSERT INTO t SELECT i, nextval('numbers'), 'short' FROM generate_series(1, 100) i""",
    "long values": """
        UPDATE t SET body = (SELECT string_agg(md5(i::text || k), '') FROM generate_series(1, 9000) i) WHERE k < 9;
        SELECT lo_from_bytea(77, convert_to(body, 'UTF8')) FROM t WHERE k = 1""",
    "a moved row, and deletions": "UPDATE t SET k = -k WHERE k < 4; DELETE FROM t WHERE k BETWEEN 6 AND 20",
    "a large transaction": "INSERT INTO t SELECT i, i, repeat('x', 200) FROM generate_series(1000, 9000) i",
    "an index": "CREATE INDEX ON t (length(body), n)",
    "a loaded table": "CREATE TABLE copied AS SELECT * FROM t",
    "a rewrite": "ALTER TABLE t ALTER n TYPE numeric",
    "TRUNCATE and DROP": "TRUNCATE t; INSERT INTO t VALUES (1, 1.5, 'again'); DROP TABLE copied; SELECT lo_unlink(77)",
}


def contents(url: str) -> list[object]:
    with connected(url) as session:
        tables = run(session, "SELECT tablename FROM pg_tables WHERE schemaname = 'public' ORDER BY 1")
        queries = [
            f"SELECT count(*), md5(string_agg(t::text, '' ORDER BY k)) FROM {name} t" for (name,) in tables
        ]
        queries += [
            "SELECT indexdef FROM pg_indexes WHERE schemaname = 'public' ORDER BY 1",
            "SELECT k FROM t WHERE n = 50",
            "SELECT count(*) FROM t WHERE length(body) = 5",
            "SELECT oid, md5(lo_get(oid)) FROM pg_largeobject_metadata",
            "SELECT last_value >= 100 FROM numbers",
        ]
        return [tables, *(run(session, query) for query in queries)]


def replayer_of(pair: Pair) -> int:
    """The job's process. In tests it descends from the server of forks, but its command line names its node's."""
    wanted, found = {"standby-replayer", str(pair.standby.nodes[0].pid)}, []
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        with suppress(OSError):
            if wanted <= set(path.read_text(errors="replace").replace("\0", " ").split()):
                found.append(int(path.parent.name))
    (job,) = found
    return job


def test_each_kind_of_change_arrives(pair: Pair):
    primary, standby = pair.new_database()
    for name, statements in STEPS.items():
        with connected(primary) as session:
            run(session, statements)
        pair.caught_up()
        assert contents(standby) == contents(primary), name


def test_a_backlog_arrives_after_the_replayer_has_died(pair: Pair):
    """Tables and databases are made, changed and dropped within one interval, which the standby commits at one time."""
    primary = pair.primary.postgres_url("original")
    pair.caught_up()
    job = replayer_of(pair)
    os.kill(job, signal.SIGSTOP)
    try:
        pair.primary.psql("CREATE DATABASE original")
        with connected(primary, autocommit=True) as session:
            for statements in list(STEPS.values())[:-1]:
                run(session, statements)
            with pytest.raises(psycopg2.errors.DivisionByZero):
                run(session, "CREATE TABLE failed AS SELECT 1 / (9000 - k) AS k, body FROM t")
        pair.primary.psql("CREATE DATABASE duplicate TEMPLATE original")
        pair.primary.psql("DROP DATABASE original")
    finally:
        os.kill(job, signal.SIGKILL)
    pair.caught_up()
    assert contents(pair.standby.postgres_url("duplicate")) == contents(
        pair.primary.postgres_url("duplicate")
    )
    assert pair.standby.psql("SELECT count(*) FROM pg_database WHERE datname = 'original'") == "0"


def test_cached_rows_follow_the_replay(pair: Pair):
    """The replayer commits under its server's seat, whose cache would otherwise keep the old balances."""
    primary, standby = pair.new_database()
    with (
        connected(primary, autocommit=True) as writer,
        connected(standby, autocommit=True) as reader,
    ):
        run(writer, "CREATE TABLE accounts (k int PRIMARY KEY, balance int)")
        run(writer, "INSERT INTO accounts SELECT i, 100 FROM generate_series(0, 9) i")
        pair.caught_up()
        each = " + ".join(f"(SELECT balance FROM accounts WHERE k = {k})" for k in range(10))

        def transfer() -> None:
            for turn in range(2):
                for k in range(turn, 9, 2):
                    run(writer, f"UPDATE accounts SET balance = balance + sign(k - 8.5) WHERE k IN ({k}, 9)")
                pair.caught_up()

        with ThreadPoolExecutor() as threads:
            transferring = threads.submit(transfer)
            while not transferring.done():
                assert run(reader, f"SELECT {each}, pg_sleep(0.02)") == [(1000, "")]
            transferring.result()
        assert run(reader, "SELECT balance FROM accounts WHERE k = 9") == [(109,)]
