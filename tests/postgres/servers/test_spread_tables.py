"""Spread tables on many servers. If this fails, a constraint or a serializable read covers only some buckets."""

from __future__ import annotations

import pytest
from tests.postgres.servers.sessions import ended, waiting
from tests.postgres.tables.sessions import outcome, run

TABLE = """CREATE EXTENSION ourodb;
CREATE TABLE t (id int PRIMARY KEY, code numeric, n int);
CREATE UNIQUE INDEX by_code ON t (code) NULLS NOT DISTINCT;
CREATE INDEX by_n ON t (n);
CREATE TABLE other (n int);
SELECT ourodb.spread('t'), ourodb.spread('by_code'), ourodb.spread('by_n')"""
SERIALIZABLE = "BEGIN ISOLATION LEVEL SERIALIZABLE; SET LOCAL enable_seqscan = off"


@pytest.mark.parametrize(
    ("first", "second"), [("1, 1", "1, 2"), ("1, 1.0", "2, 1.00"), ("1, NULL", "2, NULL")]
)
def test_equal_unique_values_meet_in_one_bucket(servers, first, second):
    run(servers.a, TABLE)
    run(servers.a, f"BEGIN; INSERT INTO t VALUES ({first})")
    insert = waiting(servers.b, f"INSERT INTO t VALUES ({second})")
    run(servers.a, "COMMIT")
    assert ended(insert) == ["23505"]


@pytest.mark.parametrize("column", ["id", "n"])
def test_a_serializable_scan_notices_a_phantom_in_any_bucket(servers, column):
    """Among 80 rows, each of the 16 buckets gets some."""
    run(servers.a, TABLE)
    for row in range(80):
        run(
            servers.a,
            f"{SERIALIZABLE}; SELECT max(code) FROM t WHERE {column} >= {row}; INSERT INTO other VALUES (1)",
        )
        run(servers.b, f"INSERT INTO t VALUES ({row}, {row}, {row})")
        assert outcome(servers.a, "COMMIT") == "40001", row


@pytest.mark.gate
def test_a_cached_scan_sees_each_insert_of_another_server(servers):
    run(servers.a, f"{TABLE}; SET enable_seqscan = off")
    for row in range(40):
        run(servers.all[row % 3], f"INSERT INTO t VALUES ({row}, {row}, {row})")
        newest = [(each,) for each in range(row, max(row - 3, -1), -1)]
        assert run(servers.a, "SELECT id FROM t ORDER BY id DESC LIMIT 3") == newest
        assert run(servers.a, "SELECT id FROM t ORDER BY n DESC LIMIT 3") == newest


@pytest.mark.gate
def test_other_servers_follow_a_rewrite_with_their_prepared_statements(servers):
    run(servers.a, f"{TABLE}; INSERT INTO t SELECT n, n, n FROM generate_series(1, 50) n")
    run(servers.b, "PREPARE find AS UPDATE t SET n = n + 1 WHERE id = 7 RETURNING n")
    for turn, function in enumerate(["unspread", "spread"] * 2):
        run(servers.a, f"SELECT ourodb.{function}('t')")
        assert run(servers.b, "EXECUTE find") == [(8 + turn,)]


@pytest.mark.gate
@pytest.mark.parametrize("relation", ["low_n_idx", "p", "p_n_idx"])
def test_the_call_does_not_deadlock_with_a_transaction_that_reads_and_then_writes(servers, relation):
    run(
        servers.a,
        """CREATE EXTENSION ourodb; CREATE TABLE p (id int, n int) PARTITION BY LIST (id); CREATE INDEX ON p (n);
        CREATE TABLE high PARTITION OF p FOR VALUES IN (2); CREATE TABLE low PARTITION OF p FOR VALUES IN (1)""",
    )
    run(servers.b, "BEGIN; SELECT FROM p WHERE id = 1")
    spread = waiting(servers.a, f"SELECT 1 FROM ourodb.spread('{relation}')")
    run(servers.b, "INSERT INTO p VALUES (1), (2); COMMIT")
    assert ended(spread) == [[(1,)]]
