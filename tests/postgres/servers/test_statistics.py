"""pg_stat_statements and pg_stat_database are sums. Otherwise a monitor behind the balancer computes negative rates."""

from __future__ import annotations

import pytest
from tests.postgres.servers.sessions import Servers, retried, serving_ring
from tests.postgres.tables.sessions import outcome, run

PRELOAD = "--postgres-settings=shared_preload_libraries=pg_stat_statements"
SETUP = "CREATE EXTENSION pg_stat_statements; CREATE TABLE carts AS SELECT generate_series(1, 2) id"
OWN = "dbid = (SELECT oid FROM pg_database WHERE datname = current_database())"
STATEMENT = f"FROM pg_stat_statements WHERE query = 'SELECT * FROM carts' AND {OWN}"
CALLS = f"SELECT calls, rows {STATEMENT}"
DATABASE = "FROM pg_stat_database WHERE datname = current_database()"
ROLLBACKS = f"SELECT xact_rollback {DATABASE}"


@pytest.fixture(scope="module")
def ring(postgres_programs):
    with serving_ring(PRELOAD) as ring:
        yield ring


@pytest.fixture(params=["ours", "plain"])
def servers(request, ring, connect):
    if request.param == "plain":
        yield Servers([request.getfixturevalue("plain_url")] * 3, connect)
        return
    with ring.postgres_database() as url:
        name = url.partition("?")[0].rpartition("/")[2]
        yield Servers([ring.postgres_url(name, node=node) for node in range(3)], connect)


def work(sessions, *counts):
    """Each session reads the carts and rolls back, so often."""
    for session, count in zip(sessions, counts, strict=True):
        for _ in range(count):
            retried(session, "SELECT * FROM carts")
            run(session, "BEGIN; ROLLBACK")
        run(session, "SELECT pg_stat_force_next_flush()")


@pytest.mark.gate("ours")
def test_counts_are_sums_and_are_reset_everywhere(servers):
    run(servers.a, SETUP)
    work(servers.all, 5, 2, 0)
    assert servers.everywhere(CALLS) == [(7, 14)]
    assert servers.everywhere(ROLLBACKS) == [(7,)]
    assert servers.everywhere(f"SET LOCAL debug_parallel_query = on; {CALLS}") == [(7, 14)]
    assert servers.everywhere("SELECT count(query) FROM pg_stat_statements(false)") == [(0,)]
    run(servers.c, "BEGIN")
    for flush, count in (("", 7), ("", 7), ("SELECT pg_stat_clear_snapshot();", 9)):
        assert run(servers.c, flush + ROLLBACKS) == [(count,)]
        work([servers.b], 1)
    run(servers.c, f"COMMIT; SELECT pg_stat_statements_reset(0, dbid, queryid, true) {STATEMENT}")
    extremes = f"SELECT calls, min_exec_time, max_exec_time, minmax_stats_since > stats_since {STATEMENT}"
    assert servers.everywhere(extremes) == [(10, 0, 0, True)]
    run(
        servers.c,
        f"SELECT pg_stat_statements_reset(userid, dbid, queryid) {STATEMENT}; SELECT pg_stat_reset()",
    )
    assert servers.everywhere(CALLS) == []
    assert servers.everywhere(f"SELECT xact_rollback, stats_reset {DATABASE}")[0][0] == 0
    assert servers.everywhere(
        f"SELECT calls FROM pg_stat_statements WHERE query LIKE 'CREATE TABLE%' AND {OWN}"
    )


def test_times_combine_as_those_of_one_server(servers):
    """Two times are their extremes, which give their mean and their deviation."""
    run(servers.a, SETUP)
    run(servers.a, "SELECT pg_sleep(0.01)")
    run(servers.b, "SELECT pg_sleep(0.05)")
    columns = ", ".join(f"{name}_exec_time" for name in ("min", "max", "total", "mean", "stddev"))
    [(least, most, *others)] = servers.everywhere(
        f"SELECT {columns} FROM pg_stat_statements WHERE query = 'SELECT pg_sleep($1)' AND {OWN}"
    )
    assert least < most
    assert others == pytest.approx([least + most, (least + most) / 2, (most - least) / 2], abs=1e-4)


@pytest.mark.gate
@pytest.mark.parametrize("version", ["1.4", "1.8", "1.10", "1.11", "1.12"])
def test_each_version_has_the_columns_of_the_library(version, url, connect):
    """With one server the sum is what the library itself shows."""
    one = connect(url)
    run(one, SETUP.replace(";", f" VERSION '{version}';"))
    run(one, "SET pg_stat_statements.track_planning = on; SET work_mem = 64")
    for _ in range(3):
        run(one, "SELECT g FROM generate_series(1, 9000) g, carts ORDER BY 1 DESC")
    shown = f"SELECT * FROM pg_stat_statements WHERE query LIKE ANY ('{{SELECT g%,CREATE TABLE%}}') AND {OWN}"
    summed = run(one, f"{shown} ORDER BY query")
    own = run(one, f"SET ourodb.local_views = on; {shown} ORDER BY query")
    assert len(summed) == 2
    for left, right in zip(summed, own, strict=True):
        assert list(left) == [
            pytest.approx(one, abs=1e-4) if isinstance(one, float) else one for one in right
        ]
    run(one, "RESET ourodb.local_views; SELECT pg_stat_statements_reset()")
    assert run(one, shown) == []


def test_a_user_sees_only_the_texts_of_its_own_statements(servers):
    role = f"reader_{servers.a.info.dbname}"
    run(servers.a, f"{SETUP}; CREATE ROLE {role}; GRANT SELECT ON carts TO {role}")
    run(servers.b, f"SET ROLE {role}")
    run(servers.c, f"SET ROLE {role}")
    work(servers.all, 3, 2, 0)
    of_carts = (
        f"SELECT query, queryid IS NULL, calls FROM pg_stat_statements WHERE rows = 2 * calls AND {OWN}"
    )
    assert {("<insufficient privilege>", True, 3), ("SELECT * FROM carts", False, 2)} <= {
        *run(servers.c, of_carts)
    }
    assert outcome(servers.c, "SELECT pg_stat_statements_reset()") == "42501"


def test_a_text_arrives_in_the_encoding_of_its_reader(ring, connect):
    ring.psql(
        "CREATE DATABASE latin TEMPLATE template0 ENCODING 'LATIN1' LOCALE 'C'", "CREATE DATABASE reader"
    )
    run(connect(ring.postgres_url("latin", node=0)), 'SELECT 1 AS "Öl"')
    reader = connect(ring.postgres_url("reader", node=1))
    run(reader, SETUP)
    assert run(reader, "SELECT query FROM pg_stat_statements WHERE query LIKE 'SELECT $1 AS%'") == [
        ('SELECT $1 AS "Öl"',)
    ]


def test_restarts_lower_no_sum_and_bring_back_nothing_that_was_reset(ring, connect):
    def sessions():
        return [connect(ring.postgres_url(node=node)) for node in range(3)]

    def shown(session):
        queries = (CALLS, ROLLBACKS, f"SELECT stats_reset {DATABASE}", "TABLE pg_stat_statements_info")
        return [retried(session, query) for query in queries]

    all_three = sessions()
    run(all_three[0], f"{SETUP}; SELECT pg_stat_statements_reset(), pg_stat_reset()")
    times = shown(all_three[0])[2:]
    # The second new server folds a share into one that is there.
    for turn in (1, 2):
        work(all_three, 1, 2, 4)
        expected = [[(7 * turn, 14 * turn)], [(7 * turn,)], *times]
        assert ring.nodes[2].stop() == 0
        assert shown(all_three[0]) == expected
        ring.make_whole()
        all_three = sessions()
        assert [shown(session) for session in all_three] == [expected] * 3
    run(
        all_three[2], f"SELECT pg_stat_statements_reset(0, dbid, queryid) {STATEMENT}; SELECT pg_stat_reset()"
    )
    work(all_three, 1, 0, 0)
    ring.nodes[1].kill()
    ring.make_whole()
    assert shown(all_three[0])[:2] == [[(1, 2)], [(1,)]]
