"""LISTEN and NOTIFY through several servers. If this fails, a job waits in its queue while a worker sleeps."""

from __future__ import annotations

import itertools
import select
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import psycopg2
import pytest
from tests.postgres.tables.sessions import TIMEOUT_S, outcome, run

from ourodb.testing.process import until


def heard_until_end(listener):
    while not listener.notifies or listener.notifies[-1].payload != "end":
        assert select.select([listener], [], [], TIMEOUT_S)[0], listener.notifies
        listener.poll()
    return [(each.channel, each.payload) for each in listener.notifies[:-1]]


@pytest.mark.gate("ours")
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
    senders = {each.pid for listener in listeners for each in listener.notifies}
    assert senders == {anywhere.b.get_backend_pid()}


@pytest.mark.gate("ours-17", "ours-18", "ours-1000")
@pytest.mark.parametrize("count", [17, 18, 1_000])
def test_many_long_notifications_of_one_commit_all_arrive(anywhere, count):
    run(anywhere.c, "LISTEN jobs")
    run(anywhere.a, f"SELECT pg_notify('jobs', rpad(i::text, 7999)) FROM generate_series(1, {count}) i")
    run(anywhere.a, "NOTIFY jobs, 'end'")
    assert [int(payload) for _, payload in heard_until_end(anywhere.c)] == list(range(1, count + 1))


@pytest.mark.gate("ours")
def test_a_listener_finds_the_table_and_the_row_of_the_commit_that_it_hears(anywhere):
    run(anywhere.c, "LISTEN jobs")
    run(anywhere.a, "CREATE TABLE t AS SELECT 1 AS n; NOTIFY jobs, 'end'")
    heard_until_end(anywhere.c)
    assert run(anywhere.c, "SELECT n FROM t") == [(1,)]


@pytest.mark.gate
def test_a_notification_stays_in_its_database(servers, all_serving, connect):
    run(servers.c, "LISTEN jobs")
    run(connect(all_serving.postgres_url(node=0)), "NOTIFY jobs, 'astray'")
    run(servers.a, "NOTIFY jobs, 'end'")
    assert heard_until_end(servers.c) == []


def test_listeners_outlast_the_stop_of_another_server_and_hear_all_its_commits(servers, all_serving):
    """The stop also ends the lock proxy of another server's lock."""

    def notify_until_the_end():
        with suppress(psycopg2.Error):
            for number in itertools.count():
                run(servers.b, f"NOTIFY jobs, '{number}'")
                acknowledged.append(("jobs", str(number)))

    acknowledged = []
    run(servers.c, "LISTEN jobs; CREATE TABLE t (n int); CREATE TABLE gate ()")
    run(servers.on(2), "BEGIN; LOCK gate")
    aborted = servers.on(1)
    run(
        aborted,
        "BEGIN ISOLATION LEVEL SERIALIZABLE; INSERT INTO t SELECT count(*) FROM t; NOTIFY jobs, 'undone'",
    )
    run(servers.a, "INSERT INTO t VALUES (1)")
    assert outcome(aborted, "COMMIT") == "40001"
    with ThreadPoolExecutor(1) as pool:
        pool.submit(notify_until_the_end)
        until(lambda: acknowledged)
        all_serving.nodes[1].stop()
    # A lock broadcast ends only once the seat is fenced.
    run(servers.c, "BEGIN; LOCK t; COMMIT")
    run(servers.a, "NOTIFY jobs, 'end'")
    heard = heard_until_end(servers.c)
    all_serving.make_whole()
    assert heard[: len(acknowledged)] == acknowledged


@pytest.mark.gate("ours")
def test_equal_notifications_fold_over_messages_and_savepoints(anywhere):
    run(anywhere.c, "LISTEN jobs")
    many = "SELECT count(pg_notify('jobs', (i % 2500)::text)) FROM generate_series(0, 9999) i"
    undone = "SAVEPOINT s; NOTIFY jobs, '7'; NOTIFY jobs, '2500'; ROLLBACK TO s"
    run(
        anywhere.a,
        f"BEGIN; {many}; {undone}; NOTIFY jobs, '7'; NOTIFY jobs, '2500'; NOTIFY jobs, 'end'; COMMIT",
    )
    assert [int(payload) for _, payload in heard_until_end(anywhere.c)] == list(range(2501))


@pytest.mark.gate("ours")
def test_a_client_that_changes_servers_is_heard_in_its_order(anywhere):
    listeners = [anywhere.on(number) for number in range(3)]
    for listener in listeners:
        run(listener, "LISTEN jobs")
    bounds = [0, 3000, 3001, 3002, 3003, 6000, 6001]
    for turn, (first, end) in enumerate(itertools.pairwise(bounds)):
        run(anywhere.all[turn % 3], f"SELECT pg_notify('jobs', generate_series({first}, {end - 1})::text)")
    run(anywhere.a, "NOTIFY jobs, 'end'")
    for listener in listeners:
        assert [int(payload) for _, payload in heard_until_end(listener)] == list(range(bounds[-1]))


@pytest.mark.parametrize(
    "change",
    [
        "UPDATE t SET n = n + 1 RETURNING pg_notify('jobs', n::text)",
        "UPDATE t SET n = n + 1 RETURNING pg_notify('jobs', n::text); CREATE TABLE u{} ()",
        "SELECT pg_advisory_xact_lock(1); SELECT pg_notify('jobs', nextval('s')::text)",
        "LOCK t; SELECT pg_notify('jobs', nextval('s')::text)",
    ],
)
def test_the_holders_of_a_lock_are_heard_in_their_order(anywhere, change):
    def write(server):
        ballast = f"SELECT count(pg_notify('unheard', i::text)) FROM generate_series(1, {server * 2500}) i"
        for turn in range(3):
            run(anywhere.all[server], f"{ballast}; {change.format(10 * server + turn)}")

    listener = anywhere.on(0)
    run(listener, "CREATE TABLE t AS SELECT -1 AS n; CREATE SEQUENCE s MINVALUE 0; LISTEN jobs")
    with ThreadPoolExecutor(3) as pool:
        list(pool.map(write, range(3)))
    run(anywhere.a, "NOTIFY jobs, 'end'")
    assert [int(payload) for _, payload in heard_until_end(listener)] == list(range(9))


def test_an_extension_in_c_notifies_all_servers(anywhere):
    run(anywhere.c, "LISTEN tcn; CREATE EXTENSION tcn; CREATE TABLE t (id int PRIMARY KEY)")
    run(
        anywhere.c,
        "CREATE TRIGGER n AFTER INSERT ON t FOR EACH ROW EXECUTE FUNCTION triggered_change_notification()",
    )
    run(anywhere.a, "INSERT INTO t VALUES (1); NOTIFY tcn, 'end'")
    assert heard_until_end(anywhere.c) == [("tcn", """"t",I,"id"='1'""")]


def test_every_server_shows_the_queue_that_a_listener_holds_up(anywhere):
    run(anywhere.c, "LISTEN jobs")
    run(anywhere.c, "BEGIN")
    run(anywhere.a, "SELECT pg_notify('jobs', rpad(i::text, 7999)) FROM generate_series(1, 5) i")
    assert anywhere.everywhere("SELECT pg_notification_queue_usage() > 0") == [(True,)]
