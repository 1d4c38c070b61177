"""LISTEN and NOTIFY through several servers. If this fails, a job waits in its queue while a worker sleeps."""

from __future__ import annotations

import select

import pytest
from tests.postgres.tables.sessions import PATIENCE_S, run


def heard_until_end(listener):
    while not listener.notifies or listener.notifies[-1].payload != "end":
        assert select.select([listener], [], [], PATIENCE_S)[0], listener.notifies
        listener.poll()
    return [(each.channel, each.payload) for each in listener.notifies[:-1]]


def test_listeners_everywhere_hear_what_is_committed_once_and_in_order(anywhere):
    listeners = [anywhere.on(number) for number in range(3)]
    for listener in listeners:
        run(listener, 'LISTEN jobs; LISTEN "Größe"')
    for statement in (
        "NOTIFY jobs",
        "BEGIN; NOTIFY jobs, 'undone'; ROLLBACK",
        "BEGIN; NOTIFY jobs, 'a'; SAVEPOINT s; NOTIFY jobs, 'b'; ROLLBACK TO s; NOTIFY jobs, 'a'; COMMIT",
        "SELECT pg_notify('Größe', 'it''s'), pg_notify('jobs', NULL), pg_notify('unheard', 'x')",
        "NOTIFY jobs, 'a'",
        "NOTIFY jobs, 'end'",
    ):
        run(anywhere.b, statement)
    expected = [("jobs", ""), ("jobs", "a"), ("Größe", "it's"), ("jobs", ""), ("jobs", "a")]
    assert [heard_until_end(listener) for listener in listeners] == [expected] * 3


@pytest.mark.parametrize("count", [256, 257, 1_000])
def test_many_long_notifications_of_one_commit_all_arrive(anywhere, count):
    run(anywhere.c, "LISTEN jobs")
    run(anywhere.a, f"SELECT pg_notify('jobs', rpad(i::text, 7999)) FROM generate_series(1, {count}) i")
    run(anywhere.a, "NOTIFY jobs, 'end'")
    assert [int(payload) for _, payload in heard_until_end(anywhere.c)] == list(range(1, count + 1))


def test_a_listener_finds_the_table_and_the_row_of_the_commit_that_it_hears(anywhere):
    run(anywhere.c, "LISTEN jobs")
    run(anywhere.a, "CREATE TABLE t AS SELECT 1 AS n; NOTIFY jobs, 'end'")
    heard_until_end(anywhere.c)
    assert run(anywhere.c, "SELECT n FROM t") == [(1,)]


def test_a_notification_stays_in_its_database(servers, all_serving, connect):
    run(servers.c, "LISTEN jobs")
    run(connect(all_serving.postgres_url(node=0)), "NOTIFY jobs, 'astray'")
    run(servers.a, "NOTIFY jobs, 'end'")
    assert heard_until_end(servers.c) == []
