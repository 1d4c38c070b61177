"""Searches by vector among one tenant's rows, which lie together. If this fails, a search ends before it reaches them.

The judge is PostgreSQL with pgvector's operators and without its index, and so is exact.
"""

from __future__ import annotations

from contextlib import closing

import psycopg2
import pytest
from tests.postgres.indexes.twins import keys_read, plan_of
from tests.postgres.indexes.vectors import NO_TRAINER, install_vectors, nearest
from tests.postgres.tables.sessions import run

ROWS = 8000
TABLES = f"""CREATE TABLE t (id int PRIMARY KEY, keyed int, tenant int, stale int, fresh int, v vector(8)) {NO_TRAINER};
    INSERT INTO t SELECT n, n % 25, n % 25, 7, NULL, seeded(n, 8) FROM generate_series(1, {ROWS}) n;
    CREATE INDEX by_tenant ON t (keyed);
    CREATE TABLE tenants AS SELECT n AS id, 'tenant ' || n AS name FROM generate_series(0, 24) n;
    ANALYZE t (id, keyed, tenant, stale), tenants;
    UPDATE t SET stale = tenant, fresh = tenant"""
"""Each tenant has two of the clusters."""
POLICY = """CREATE ROLE vector_tenant; GRANT SELECT ON t TO vector_tenant; ALTER TABLE t ENABLE ROW LEVEL SECURITY;
    CREATE POLICY own ON t USING (tenant = current_setting('app.tenant')::int);
    SET app.tenant = 7; SET ROLE vector_tenant"""
FILTERS = {
    "b-tree": "WHERE keyed = $1",
    "no index": "WHERE tenant = $1",
    "join": "JOIN tenants ON tenants.id = tenant WHERE name = 'tenant ' || $1",
    "subquery": "WHERE tenant IN (SELECT id FROM tenants WHERE name = 'tenant ' || $1)",
    "row security": "",
    "wrong statistics": "WHERE stale = $1",
    "no statistics": "WHERE fresh = $1",
    "fewer rows than the limit": "WHERE stale = $1 AND id < 60",
    "threshold": "WHERE stale = $1 AND v <=> $2 < 1.1",
}
QUERY = "seeded(100001, 8)"
NEAR = f"ORDER BY v <=> {QUERY}"


@pytest.fixture(scope="module")
def urls(postgres_node, plain_postgres):
    with postgres_node.postgres_database() as url:
        both = url, plain_postgres.url(plain_postgres.new_database())
        for each in both:
            with closing(psycopg2.connect(each)) as session:
                install_vectors(session)
                run(session, TABLES)
                if each == url:
                    run(session, "CREATE INDEX near ON t USING hnsw (v vector_cosine_ops)")
                session.commit()
        yield both


@pytest.fixture
def sessions(urls, connect):
    """Ours and PostgreSQL's, in transactions that are never committed."""
    both = [connect(url) for url in urls]
    for session in both:
        run(session, "BEGIN")
    return both


@pytest.mark.parametrize("kind", FILTERS)
def test_a_filter_gets_its_nearest_rows_by_any_plan(sessions, kind):
    ours, plain = sessions
    for session in sessions:
        if kind == "row security":
            run(session, POLICY)
        run(
            session,
            f"PREPARE s (int, vector) AS SELECT t.id FROM t {FILTERS[kind]} ORDER BY v <=> $2 LIMIT 4",
        )
    searches = [f"EXECUTE s(7, seeded({seed}, 8))" for seed in range(100_001, 100_005)]
    exact = [run(plain, search) for search in searches]
    assert any(exact)
    assert [run(ours, search) for search in searches] == exact
    run(ours, "SET plan_cache_mode = force_generic_plan; SET enable_sort = off")
    assert [nearest(ours, search) for search in searches] == exact
    assert not ours.notices


def test_the_planner_counts_on_rejected_rows_coming_first(sessions):
    ours, _ = sessions
    assert "by_tenant" in plan_of(ours, f"SELECT id FROM t WHERE keyed = 7 {NEAR} LIMIT 1")
    assert "Order By" in plan_of(ours, f"SELECT id FROM t WHERE keyed <> 7 {NEAR} LIMIT 1")
    run(
        ours,
        "DROP INDEX near; CREATE INDEX ON t USING ivfflat (v vector_cosine_ops); SET ivfflat.probes = 10",
    )
    assert "Order By" in plan_of(ours, f"SELECT id FROM t WHERE tenant < 12 {NEAR} LIMIT 10")


@pytest.mark.parametrize(
    "threshold",
    [
        "v <=> $1 < $3",
        "$3::float4 >= $2 <=> v",
        "1 - (v <=> $2) > 1 - $3",
        "(v <=> $1) * -100 + 100 >= 100 * (1 - $3)",
        "-(v <=> $1) / 2 > -$3 / 2 AND v <=> $1 > 0",
    ],
)
def test_a_threshold_ends_the_search(sessions, threshold):
    ours, plain = sessions
    for session in sessions:
        run(
            session,
            f"""SET plan_cache_mode = force_generic_plan;
            PREPARE s (vector, vector, float8) AS SELECT id FROM t WHERE {threshold} ORDER BY v <=> $1 LIMIT 10""",
        )
    [(between,)] = run(
        plain, f"SELECT avg(d) FROM (SELECT v <=> {QUERY} AS d FROM t {NEAR} LIMIT 2 OFFSET 2)"
    )
    search = f"EXECUTE s({QUERY}, {QUERY}, {between})"
    assert nearest(ours, search) == run(plain, search)
    assert len(run(plain, search)) == 3
    assert keys_read(ours, search) <= keys_read(ours, f"SELECT id FROM t {NEAR} LIMIT 10")


@pytest.mark.parametrize(
    "condition",
    [
        f"v <=> {QUERY} > 1.2",
        f"1 - (v <=> {QUERY}) < -0.2",
        f"(v <=> {QUERY}) * (v <=> {QUERY}) > 1.4",
        "v <=> seeded(7, 8) < 0.02",
        f"v <=> {QUERY} < tenant / 10.0 - 1",
        f"v <=> {QUERY} < 0 OR stale = 7",
    ],
)
def test_other_conditions_on_distances_end_no_search(sessions, condition):
    ours, plain = sessions
    search = f"SELECT id FROM t WHERE {condition} {NEAR} LIMIT 3"
    run(ours, "SET enable_sort = off")
    assert nearest(ours, search) == run(plain, search) != []


def test_each_search_of_a_join_has_its_own_threshold(sessions):
    ours, plain = sessions
    join = f"""SELECT bound::text, id FROM unnest('{{0, 1.2, NULL, 0.01, NaN}}'::float8[]) bound,
        LATERAL (SELECT id FROM t WHERE stale = 7 AND v <=> {QUERY} < bound {NEAR} LIMIT 2)"""
    assert nearest(ours, join) == run(plain, join) != []


def test_a_search_that_gives_up_says_so(sessions):
    ours, _ = sessions
    last = f"SELECT id FROM t WHERE v <=> {QUERY} > 1.2 {NEAR} LIMIT 10"
    run(ours, "SET ourodb.vector_search_rows = 1000")
    assert nearest(ours, last) == []
    assert 'the search of index "near" gave up after 1000 rows' in ours.notices.pop()
    for order in ("strict_order", "relaxed_order"):
        run(ours, f"SET hnsw.iterative_scan = {order}")
        assert len(nearest(ours, last)) == 10
    assert not ours.notices
