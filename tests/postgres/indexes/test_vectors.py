"""Searches by hnsw and ivfflat. If this fails, they read the whole table, or miss near rows."""

from __future__ import annotations

from contextlib import closing

import psycopg2
import pytest
from tests.postgres.indexes.twins import count_entries, keys_read, plan_of
from tests.postgres.indexes.vectors import NO_TRAINER, install_vectors, nearest, recall
from tests.postgres.tables.sessions import outcome, run

ROWS = 5000
NEAR = "ORDER BY v <=> seeded(100001, 12)"
INDEX = "CREATE INDEX near ON t USING"
HNSW = f"{INDEX} hnsw (v vector_cosine_ops)"


@pytest.fixture(scope="module")
def filled_url(postgres_node):
    with postgres_node.postgres_database() as url, closing(psycopg2.connect(url)) as session:
        install_vectors(session)
        run(
            session,
            f"""CREATE TABLE t (id int PRIMARY KEY, owner int, v vector(12)) {NO_TRAINER};
            INSERT INTO t SELECT n, n % 499, seeded(n, 12) FROM generate_series(1, {ROWS}) n;
            {HNSW}; ANALYZE t""",
        )
        session.commit()
        yield url


@pytest.fixture
def session(filled_url, connect):
    """A session in a transaction that is never committed."""
    session = connect(filled_url)
    run(session, "BEGIN")
    return session


@pytest.mark.parametrize(
    ("index", "distance"),
    [
        ("hnsw (v vector_l2_ops) WITH (m = 8)", "v <-> seeded({}, 12)"),
        ("ivfflat (v vector_ip_ops)", "v <#> (seeded({}, 12) * array_fill(500, '{{12}}')::vector)"),
        ("hnsw ((v::halfvec(12)) halfvec_cosine_ops)", "v::halfvec(12) <=> seeded({}, 12)::halfvec"),
        (
            "hnsw ((subvector(v, 1, 2)::vector(2)) vector_l2_ops)",
            "subvector(v, 1, 2)::vector(2) <-> seeded({}, 2)",
        ),
    ],
)
def test_each_distance_finds_the_nearest(session, index, distance):
    run(session, f"DROP INDEX near; {INDEX} {index}")
    assert not session.notices
    assert recall(session, distance) >= 0.95


def test_a_search_reads_a_part_of_the_entries_and_few_rows(session):
    assert recall(session, "v <=> seeded({}, 12)") >= 0.95
    usual = keys_read(session, f"SELECT id FROM t {NEAR} LIMIT 10")
    assert usual < 36 * ROWS**0.5
    run(session, "SET hnsw.ef_search = 100")
    assert keys_read(session, f"SELECT id FROM t {NEAR} LIMIT 10") > 1.4 * usual


def test_filters_get_their_rows(session):
    assert recall(session, "v <=> seeded({}, 12)", "owner < 50") >= 0.95
    rare = f"SELECT id FROM t WHERE owner = 7 {NEAR} LIMIT 10"
    assert "Order By" not in plan_of(session, rare)
    exact = run(session, rare)
    run(session, "SET enable_seqscan = off")
    assert nearest(session, rare) == exact
    run(session, "CREATE INDEX by_owner ON t (owner)")
    assert "by_owner" in plan_of(session, rare)


def test_no_limit_loses_rows(session):
    run(session, "SET enable_seqscan = off; SET plan_cache_mode = force_generic_plan")
    assert "Order By" not in plan_of(session, f"SELECT id FROM t {NEAR}")
    exact = run(session, f"SELECT v <=> seeded(100001, 12) FROM t {NEAR}")
    run(session, f"PREPARE page AS SELECT v <=> seeded(100001, 12) FROM t {NEAR} LIMIT $1 OFFSET $2")
    assert nearest(session, "EXECUTE page(NULL, 0)") == exact
    assert nearest(session, "EXECUTE page(10, 3000)") == exact[3000:3010]
    ranked = f"SELECT rank() OVER ({NEAR}) FROM t WHERE owner >= 0 {NEAR} LIMIT 1500"
    assert len(nearest(session, ranked)) == 1500


def test_odd_queries_and_joins(session):
    for query in (
        "(SELECT NULL::vector)",
        "array_fill(0, '{12}')::vector",
        "array_fill(3e38, '{12}')::vector",
    ):
        assert len(nearest(session, f"SELECT id FROM t ORDER BY v <=> {query} LIMIT 3")) == 3
    join = (
        "SELECT a.id, b.id FROM t a, LATERAL (SELECT id FROM t ORDER BY v <=> a.v LIMIT 1) b WHERE a.id < 4"
    )
    assert nearest(session, join) == [(1, 1), (2, 2), (3, 3)]
    assert outcome(session, "SELECT id FROM t ORDER BY v <=> '[1,2]' LIMIT 1") == "22000"


def test_a_small_partition_is_sorted_beside_a_trained_one(session):
    run(
        session,
        """CREATE TABLE p (LIKE t) PARTITION BY RANGE (id); CREATE INDEX ON p USING hnsw (v vector_cosine_ops);
        CREATE TABLE small PARTITION OF p FOR VALUES FROM (-9) TO (0); ALTER TABLE p ATTACH PARTITION t DEFAULT;
        INSERT INTO p VALUES (-1, 0, seeded(100001, 12))""",
    )
    assert nearest(session, f"SELECT id FROM p {NEAR} LIMIT 3") == [
        (-1,),
        *run(session, f"SELECT id FROM t {NEAR} LIMIT 2"),
    ]


def test_what_cannot_be_searched_keeps_its_warning(session):
    run(session, "CREATE INDEX ON t USING hnsw (v vector_l1_ops)")
    assert "no query will use it" in session.notices.pop()
    run(session, "ALTER TABLE t ALTER v TYPE vector; INSERT INTO t VALUES (0, 0, '[1]')")
    assert "Order By" not in plan_of(session, f"SELECT id FROM t {NEAR} LIMIT 1")


@pytest.mark.gate
def test_outliers_and_equal_vectors_spoil_no_search_and_deletes_leave_no_entry(postgres_node, url, connect):
    session = connect(url)
    install_vectors(session)
    run(
        session,
        f"""CREATE TABLE t {NO_TRAINER} AS SELECT n AS id, CASE WHEN n < 4 THEN '[3e38,-3e38,1e-40]'
            WHEN n < 1500 THEN '[9,9,9]' ELSE seeded(n, 3) END::vector(3) AS v FROM generate_series(1, 2500) n;
        {INDEX} hnsw (v vector_l2_ops)""",
    )
    assert recall(session, "v <-> seeded({}, 3)") >= 0.95
    before = count_entries(postgres_node, session, "near")
    run(connect(url), "DELETE FROM t")
    assert before - count_entries(postgres_node, session, "near") == 2500


@pytest.mark.parametrize("predicate", ["WHERE owner = 0", ""])
def test_an_untrained_index_of_few_rows_is_exact_and_spares_the_table(session, predicate):
    vector = "v" if predicate else "CASE WHEN id % 20 = 0 THEN v END::vector(12)"
    run(
        session,
        f"""CREATE TABLE few {NO_TRAINER} AS SELECT id, id % 20 AS owner, {vector} AS v FROM t;
        CREATE INDEX ON few USING hnsw (v vector_cosine_ops) {predicate}; ANALYZE few;
        DELETE FROM few WHERE id < 100; INSERT INTO few VALUES (0, 0, seeded(100001, 12))""",
    )
    for count in (1, 200):
        query = f"SELECT id FROM few {predicate} ORDER BY (v <=> seeded(100001, 12))"
        assert nearest(session, f"{query} LIMIT {count}") == run(session, f"{query} + 0 LIMIT {count}")
    assert not session.notices
