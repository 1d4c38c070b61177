"""track_commit_timestamp. If this fails, an application orders changes wrongly, or takes a commit for none."""

from __future__ import annotations

import pytest
from tests.backup.commands import answer, home, ouro_here
from tests.harness.postgres import Postgres
from tests.postgres.catalog.servers import value
from tests.postgres.rings import postgres_ring
from tests.postgres.servers.sessions import Servers
from tests.postgres.tables.sessions import outcome, run

TABLE = "CREATE TABLE t (id int PRIMARY KEY, writer xid8 DEFAULT pg_current_xact_id())"
ASK = "SELECT pg_current_xact_id()::xid"
BY_WRITER = "SELECT id, pg_xact_commit_timestamp(writer::xid) FROM t ORDER BY 2, 1"
BY_XMIN = "SELECT id, pg_xact_commit_timestamp(xmin) FROM t ORDER BY 2, 1"
LAST = "SELECT xid, timestamp, roident FROM pg_last_committed_xact()"


def time_of(xid) -> str:
    return f"SELECT pg_xact_commit_timestamp('{xid}')"


@pytest.fixture(scope="module")
def ring(postgres_programs):
    with postgres_ring("--postgres-settings=track_commit_timestamp=on", nodes=3) as ring:
        yield ring


@pytest.fixture(scope="module")
def judge(postgres_programs):
    with Postgres(programs=postgres_programs, track_commit_timestamp="on") as server:
        yield server


@pytest.fixture
def sessions(request, postgres_programs, connect):
    """Three sessions of a plain PostgreSQL, or each on its own server."""
    if request.param == "plain":
        judge = request.getfixturevalue("judge")
        yield Servers([judge.url(judge.new_database())] * 3, connect)
        return
    ring = request.getfixturevalue("ring")
    with ring.postgres_database() as url:
        name = url.partition("?")[0].rpartition("/")[2]
        yield Servers([ring.postgres_url(name, node=node) for node in range(3)], connect)


@pytest.mark.parametrize("sessions", ["plain", "ours"], indirect=True)
def test_stored_ids_have_their_commits_times(sessions):
    a, b, c = sessions.all
    run(a, TABLE)
    run(a, "BEGIN; INSERT INTO t VALUES (1)")
    late = value(a, ASK)
    run(b, "INSERT INTO t VALUES (2)")
    aborted = value(c, f"BEGIN; {ASK}")
    run(c, "ROLLBACK")
    assert sessions.everywhere(time_of(late)) == [(None,)]
    run(a, "COMMIT")
    (first, earlier), (second, later) = sessions.everywhere(BY_WRITER)
    assert (first, second) == (2, 1)
    assert earlier < later
    assert abs(value(c, "SELECT now()") - later).days == 0
    with_origin = "SELECT * FROM pg_xact_commit_timestamp_origin('{}')"
    assert sessions.everywhere(with_origin.format(late)) == [(later, 0)]
    for xid in aborted, int(late) + 1_000, 2:
        assert sessions.everywhere(with_origin.format(xid)) == [(None, None)]
    assert sessions.everywhere(time_of(0)) == "22023"
    assert value(b, time_of(value(a, ASK))) > later


@pytest.mark.parametrize("sessions", ["plain", "ours"], indirect=True)
def test_the_record_does_not_make_a_serializable_reader_fail(sessions):
    run(sessions.a, f"{TABLE}; INSERT INTO t VALUES (1)")
    xid = value(sessions.a, f"BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT FROM t; {ASK}")
    run(sessions.b, "DELETE FROM t")
    run(sessions.a, "COMMIT")
    assert value(sessions.c, time_of(xid)) is not None


@pytest.mark.parametrize("sessions", ["ours"], indirect=True)
def test_servers_refuse_what_they_cannot_know(sessions):
    run(sessions.a, "CREATE TABLE t (id int PRIMARY KEY)")
    run(sessions.a, "INSERT INTO t VALUES (1)")
    bound = value(sessions.b, "SELECT xmin FROM t")
    of_catalog = "SELECT pg_xact_commit_timestamp(xmin) FROM pg_class WHERE relname = 't'"
    for query in time_of(bound), of_catalog, BY_XMIN, LAST:
        assert sessions.everywhere(query) == "0A000"
    run(sessions.c, "UPDATE t SET id = 2")
    assert sessions.everywhere("SELECT pg_xact_commit_timestamp(xmin) <= now() FROM t") == [(True,)]


def test_times_outlast_restarts_and_restores(ring, connect, tmp_path):
    session = connect(ring.postgres_url())
    run(session, f"{TABLE}; INSERT INTO t VALUES (1)")
    answer(ouro_here("servers", "--restart", *home(ring), "--json"))
    session = connect(ring.postgres_url())
    run(session, "BEGIN; INSERT INTO t VALUES (2); SAVEPOINT s; INSERT INTO t VALUES (3); COMMIT")
    times = run(session, BY_WRITER)
    assert [number for number, time in times if time] == [1, 2, 3]
    answer(ouro_here("backup", str(tmp_path), *home(ring), "--json"))
    answer(ouro_here("restore", str(tmp_path), "--replace", *home(ring), "--json"))
    ring.wait_for_postgres()
    session = connect(ring.postgres_url())
    assert run(session, BY_WRITER) == times
    assert (
        outcome(session, "SELECT pg_xact_commit_timestamp(xmin) FROM pg_class WHERE relname = 't'") == "0A000"
    )


@pytest.mark.gate("url")
def test_the_functions_need_the_setting(either_url, connect):
    session = connect(either_url)
    assert [outcome(session, query) for query in (time_of(value(session, ASK)), LAST)] == ["55000"] * 2
