"""SERIALIZABLE on a lone node and on three. If this fails, transactions have no serial order, or a lone one fails."""

from __future__ import annotations

import random
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.postgres.servers.sessions import Servers
from tests.postgres.tables.sessions import outcome, run

BEGIN = "BEGIN ISOLATION LEVEL SERIALIZABLE"
TABLE = """
    CREATE TABLE t (id int PRIMARY KEY, kind int, n int); CREATE INDEX ON t (kind);
    INSERT INTO t SELECT 2 * i, i / 100, 1 FROM generate_series(1, 9000) i; ANALYZE t
"""


@pytest.fixture(params=["servers", "url", "tiny_url", "plain_url"])
def each_way(request, postgres_programs, connect):
    found = request.getfixturevalue(request.param)
    return found if request.param == "servers" else Servers([found] * 3, connect)


def crossed(servers, first, second):
    """The outcomes of two transactions that both read, and then each write and commit."""
    for session, (read, _) in zip(servers.all, (first, second), strict=False):
        run(session, f"{BEGIN}; {read}")
    return [
        outcome(session, f"{write}; COMMIT")
        for session, (_, write) in zip(servers.all, (first, second), strict=False)
    ]


@pytest.mark.parametrize("each_way", ["servers", "url", "plain_url"], indirect=True)
def test_a_large_read_set_conflicts_only_with_changes_inside_it(each_way):
    """It is checked early. Each round's writer reads what the job writes, so PostgreSQL too sees a cycle."""
    run(each_way.a, f"{TABLE}; CREATE TABLE sums (id int PRIMARY KEY, n int)")
    job = ("SELECT sum(n) FROM t WHERE id < 12000", "INSERT INTO sums VALUES (1, 1)")
    change = ("SELECT FROM sums WHERE id = 1", "INSERT INTO t VALUES (11001)")
    assert crossed(each_way, change, job) == [-1, "40001"]
    run(each_way.b, f"ROLLBACK; {BEGIN}; {job[0]}")
    run(each_way.a, "UPDATE t SET n = 2 WHERE id = 18000")
    assert outcome(each_way.b, f"{job[1]}; COMMIT") == -1


def test_the_second_of_two_that_change_what_the_other_has_read_fails(each_way):
    run(each_way.a, TABLE)
    for read, one, other in [
        (
            "SELECT n FROM t WHERE id IN (2, 4)",
            "UPDATE t SET n = 0 WHERE id = 2",
            "UPDATE t SET n = 0 WHERE id = 4",
        ),
        ("SELECT n FROM t WHERE id IN (6, 8)", "DELETE FROM t WHERE id = 6", "DELETE FROM t WHERE id = 8"),
        ("SELECT FROM t WHERE id IN (1, 3)", "INSERT INTO t VALUES (1)", "INSERT INTO t VALUES (3)"),
        (
            "SELECT count(*) FROM t WHERE kind = 777",
            "INSERT INTO t VALUES (5, 777)",
            "INSERT INTO t VALUES (7, 777)",
        ),
        ("SELECT sum(n) FROM t", "UPDATE t SET n = 0 WHERE id = 17998", "UPDATE t SET n = 0 WHERE id = 10"),
        ("SELECT max(id) FROM t", "INSERT INTO t VALUES (20001)", "INSERT INTO t VALUES (20003)"),
        (
            "SAVEPOINT s; SELECT FROM t WHERE id < 0; ROLLBACK TO s",
            "INSERT INTO t VALUES (-1)",
            "INSERT INTO t VALUES (-2)",
        ),
        ("SELECT FROM t WHERE id = 9", "INSERT INTO t VALUES (9)", "INSERT INTO t VALUES (9)"),
        (
            "SELECT sum((SELECT n FROM t WHERE id = i)) FROM generate_series(12, 18011, 2) i",
            "UPDATE t SET n = 0 WHERE id = 9000",
            "UPDATE t SET n = 0 WHERE id = 12",
        ),
    ]:
        assert crossed(each_way, (read, one), (read, other)) == [-1, "40001"], read
        run(each_way.b, "ROLLBACK")


@pytest.mark.gate
def test_rows_from_the_cache_count_as_read(servers):
    both = "SELECT FROM t WHERE id = 1; SELECT FROM t WHERE id = 2"
    run(servers.a, "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 1), (2, 1)")
    run(servers.on(1), both)
    writes = [(both, f"UPDATE t SET n = 0 WHERE id = {row}") for row in (1, 2)]
    assert crossed(servers, *writes) == [-1, "40001"]


def test_transactions_on_their_own_rows_and_mere_readers_succeed(each_way):
    run(each_way.a, f"{TABLE}; CREATE TABLE child (id int REFERENCES t)")
    run(each_way.c, f"{BEGIN}; SELECT sum(n) FROM t")
    first = "SELECT n FROM t WHERE id = 2; INSERT INTO child VALUES (4)", "UPDATE t SET n = 0 WHERE id = 2"
    second = "SELECT n FROM t WHERE id = 9000", "UPDATE t SET n = 0 WHERE id = 9000"
    assert crossed(each_way, second, first) == [-1, -1]
    assert run(each_way.c, "SELECT sum(n) FROM t") == [(9000,)]
    assert outcome(each_way.c, "COMMIT") == -1
    assert outcome(each_way.a, f"{BEGIN}; SELECT FROM t WHERE id = 2; INSERT INTO t VALUES (2)") == "23505"


def test_a_lone_client_never_fails_on_its_own_earlier_commits(each_way):
    run(each_way.a, f"{TABLE}; CREATE TABLE sums (n int)")
    for turn in range(9):
        work = "INSERT INTO sums SELECT sum(n) FROM t; UPDATE t SET n = n + 1 WHERE id IN (2, 18000)"
        work += f"; CREATE TABLE x{turn} ()" * (turn % 2)
        run(each_way.all[turn % 3], f"{BEGIN}; {work}; COMMIT")
    assert run(each_way.a, "SELECT n FROM sums ORDER BY n") == [(9000 + 2 * turn,) for turn in range(9)]


def test_clients_on_all_servers_never_overdraw_a_shared_budget(servers):
    run(servers.a, "CREATE TABLE spent (id int PRIMARY KEY, budget int)")

    def spend(number):
        session, chance = servers.on(number % 3), random.Random(number)
        for turn in range(60):
            budget = turn // 3 + chance.randrange(2)
            unspent = f"NOT EXISTS (SELECT FROM spent WHERE id / 1000 = {budget})"
            insert = (
                f"INSERT INTO spent SELECT {1000 * budget + 60 * number + turn}, {budget} WHERE {unspent}"
            )
            assert outcome(session, f"{BEGIN}; {insert}; COMMIT") in (-1, "40001")
            run(session, "ROLLBACK")

    with ThreadPoolExecutor(6) as pool:
        list(pool.map(spend, range(6)))
    assert run(
        servers.a, "SELECT max(count), count(*) > 5 FROM (SELECT count(*) FROM spent GROUP BY budget)"
    ) == [(1, True)]
