"""Searches by GiST indexes. If this fails, one loses a row, gives it twice or out of order, or reads the table."""

from __future__ import annotations

import pytest
from tests.harness import conda
from tests.postgres.differential.gist import SUBJECTS, searches_of
from tests.postgres.differential.verdicts import Judge
from tests.postgres.indexes.twins import count_entries, keys_read, plan_of
from tests.postgres.tables.sessions import blocked, outcome, run

GRID = "n % 60 * 0.1 - 3, 48 + n / 60 * 0.1"
NARROW_SEARCHES = {
    (f"ST_Point({GRID})", "v"): (
        "WHERE ST_Intersects(v, ST_MakeEnvelope(-0.2, 51, 0.2, 51.4))",
        "WHERE v && ST_Point(0, 51) OR v && ST_Point(1, 50)",
        "ORDER BY v <-> ST_Point(0, 51) LIMIT 10",
        "ORDER BY v <-> ST_Point(-90, 0) LIMIT 3",
    ),
    (f"ST_Point({GRID}, 4326)", "(v::geography)"): (
        "WHERE ST_DWithin(v::geography, 'POINT(0 51)', 20000)",
        "ORDER BY v::geography <-> 'POINT(0 51)' LIMIT 10",
    ),
    (f"ll_to_earth({GRID})", "v"): ("WHERE v <@ earth_box(ll_to_earth(0, 51), 20000)",),
    # A crowd lies just outside the box, in a cell at its edge.
    ("CASE WHEN n < 9 THEN point(n, n) ELSE point(9.1 + n * 1e-5, 5) END", "v"): (
        "WHERE v <@ box '0,0,9,9'",
    ),
    ("int4range(n, n + n % 20)", "(n % 2), v"): ("WHERE n % 2 = 1 AND v @> 1500", "WHERE v && '[1500,1503)'"),
    ("text2ltree('top.' || n / 20 || '.' || n)", "v"): (
        "WHERE v <@ 'top.7'",
        "WHERE v @> 'top.7.141.leaf'",
        "WHERE v ~ 'top.7.*'",
    ),
    ("to_hex(n + 4096)", "v gist_trgm_ops"): ("WHERE v LIKE '%7ab%'",),
    ("'w' || n", "n, to_tsvector('simple', v)"): ("WHERE to_tsvector('simple', v) @@ 'w7 | w8' AND n > 7",),
}
"""The ends of queries, by the value of row n and the index's columns."""


@pytest.mark.parametrize(
    ("server", "rows", "seeds"),
    [
        ("url", 200, [0, 1, 5, 6, 7, 8, 13, 14, 15, 16, 17, 18, 19]),
        ("tiny_url", 40, [2, 4, 10]),
        pytest.param("url", 400, range(len(SUBJECTS)), marks=pytest.mark.soak),
    ],
)
def test_random_searches_give_the_rows_of_a_scan(request, plain_url, server, rows, seeds):
    conda.need_extension("postgis")
    judge = Judge(request.getfixturevalue(server), plain_url)
    for seed in seeds:
        verdict = judge.verdict(searches_of(seed, rows))
        assert not verdict.difference, f"seed {seed}: {verdict.difference}"
        assert verdict.counts["errors"] < verdict.counts["steps"] / 3


def test_a_search_reads_only_its_neighbourhood(url, connect):
    conda.need_extension("postgis")
    one = connect(url)
    for name in ("postgis", "earthdistance", "btree_gist", "ltree", "pg_trgm"):
        run(one, f"CREATE EXTENSION {name} CASCADE")
    counts = {}
    for (value, columns), searches in NARROW_SEARCHES.items():
        run(
            one,
            f"DROP TABLE IF EXISTS t; CREATE TABLE t AS SELECT n, {value} AS v FROM generate_series(1, 3000) n",
        )
        queries = [f"SELECT count(*) FROM (SELECT FROM t {search}) found" for search in searches]
        wanted = [run(one, query) for query in queries]
        run(one, f"CREATE INDEX ON t USING gist ({columns}); ANALYZE t")
        assert [run(one, query) for query in queries] == wanted
        counts |= {query: keys_read(one, query) for query in queries}
    assert not {query: count for query, count in counts.items() if not 0 < count < 400}
    assert not [notice for notice in one.notices if notice.startswith("WARNING")]


@pytest.mark.gate
def test_joins_cursors_and_row_locks_take_the_nearest_of_partitions(twins):
    twins.agree("""CREATE TABLE t (id int, v point) PARTITION BY RANGE (id); CREATE INDEX ON t USING gist (v);
        CREATE TABLE low PARTITION OF t FOR VALUES FROM (0) TO (20); CREATE TABLE high PARTITION OF t DEFAULT;
        INSERT INTO t SELECT n, point(sin(n) * n, cos(n)) FROM generate_series(1, 45) n;
        INSERT INTO t VALUES (50, '(NaN,1)'), (51, NULL), (52, '(Infinity,1)')""")
    nearest = "SELECT id FROM t ORDER BY v <-> point({}, 0) LIMIT 3".format
    for query in (
        f"SELECT n, ARRAY({nearest('n')}) FROM generate_series(-3, 3) n",
        f"UPDATE t SET v = v + '9,9' WHERE id = ANY (ARRAY({nearest(1)} FOR UPDATE SKIP LOCKED))",
        "SELECT id FROM t ORDER BY v <-> '0,0', v <-> '1,1' LIMIT 48",
        "SELECT (v <-> '(NaN,0)')::text FROM t WHERE id < 50 ORDER BY v <-> '(NaN,0)' LIMIT 2",
    ):
        assert plan_of(twins.ours, query).count("Order By") == 2
        twins.agree(query)
    twins.agree(f"BEGIN; DECLARE c SCROLL CURSOR FOR {nearest(2)}; FETCH 2 FROM c")
    twins.agree("DELETE FROM t; FETCH c")
    twins.agree("FETCH BACKWARD ALL FROM c")


@pytest.mark.gate
def test_a_threshold_of_zero_matches_texts_without_a_common_trigram(twins):
    twins.agree("""CREATE EXTENSION pg_trgm; CREATE TABLE t (v text); CREATE INDEX ON t USING gist (v gist_trgm_ops);
        INSERT INTO t VALUES ('cat'), ('dog'), (''), (NULL); SET plan_cache_mode = force_generic_plan""")
    for operator, prefix in (("%", ""), ("<%", "word_"), ("<<%", "strict_word_")):
        twins.agree(f"DEALLOCATE ALL; PREPARE search (text) AS SELECT count(*) FROM t WHERE $1 {operator} v")
        assert "t_v_idx" in plan_of(twins.ours, "EXECUTE search('cat')")
        for threshold, text, count in ((0, "cat", 3), (0, "", 3), (0.5, "cat", 1)):
            twins.agree(f"SET pg_trgm.{prefix}similarity_threshold = {threshold}")
            assert twins.agree(f"EXECUTE search('{text}')") == [(count,)]


@pytest.mark.gate
def test_a_cube_lies_within_one_of_more_dimensions(twins):
    twins.agree("""CREATE EXTENSION cube; CREATE TABLE t (n int, v cube); CREATE INDEX ON t USING gist (v);
        INSERT INTO t SELECT n, cube((ARRAY[n % 7, n % 11, n % 3, 1])[:n % 5]::float8[])
        FROM generate_series(1, 200) n""")
    for outer in ("(1),(3)", "(1,5),(3,8)", "(1,5,1),(3,8,2)", "(1,5,1,1),(3,8,2,2)"):
        query = f"SELECT n FROM t WHERE v <@ '{outer}' ORDER BY n"
        assert "t_v_idx" in plan_of(twins.ours, query)
        assert twins.agree(query)


def test_serializable_searches_conflict_with_a_box_of_a_new_size(either_url, connect):
    sessions = connect(either_url), connect(either_url)
    run(sessions[0], "CREATE TABLE t AS SELECT int4range(n, n + 1) AS v FROM generate_series(1, 99) n")
    run(sessions[0], "CREATE INDEX ON t USING gist (v)")
    for session in sessions:
        run(session, "BEGIN ISOLATION LEVEL SERIALIZABLE; SET enable_seqscan = off")
        assert run(session, "SELECT v FROM t WHERE v @> 500") == []
    assert [outcome(session, "INSERT INTO t VALUES ('[400,900)'); COMMIT") for session in sessions] == [
        -1,
        "40001",
    ]


@pytest.mark.gate
def test_a_concurrent_build_follows_boxes_that_keep_their_corners(postgres_node, url, connect):
    builder, writer = connect(url), connect(url)
    run(
        writer,
        """CREATE TABLE t AS SELECT n, int4range(n * 100, n * 100 + 10) AS v FROM generate_series(1, 9) n;
        CREATE FUNCTION gate() RETURNS void LANGUAGE sql AS 'SELECT pg_advisory_xact_lock_shared(1)';
        CREATE FUNCTION passes(int) RETURNS bool IMMUTABLE LANGUAGE plpgsql
            AS 'BEGIN PERFORM public.gate(); RETURN true; END';
        SELECT pg_advisory_lock(1)""",
    )
    build = blocked(builder, "CREATE INDEX CONCURRENTLY boxes ON t USING gist (v) WHERE passes(n)", writer)
    run(writer, "UPDATE t SET v = '[100,150)' WHERE n = 1; UPDATE t SET v = '[140,141)' WHERE n = 2")
    run(writer, "DELETE FROM t WHERE n = 3")
    run(writer, "SELECT pg_advisory_unlock(1); SET enable_seqscan = off")
    assert build.result() == -1
    query = "SELECT n FROM t WHERE v @> 140 AND passes(n) ORDER BY n"
    assert "boxes" in plan_of(writer, query)
    assert run(writer, query) == [(1,), (2,)]
    assert count_entries(postgres_node, writer, "boxes") == 8


@pytest.mark.gate
def test_other_classes_keep_their_warning(url, connect):
    one = connect(url)
    run(one, "CREATE TYPE words AS RANGE (subtype = text, collation = unicode)")
    run(one, "CREATE TABLE t (query tsquery, part words)")
    for column in ("query", "part"):
        run(one, f"CREATE INDEX ON t USING gist ({column})")
        assert "no query will use it" in one.notices.pop()


def test_a_bound_beyond_double_precision_is_found(url, connect):
    """PostgreSQL's own GiST may refuse such a bound, so the seeded scripts lack it."""
    session, search = connect(url), "SELECT id FROM t WHERE v @> {}::numeric ORDER BY id + 0"
    run(
        session,
        "CREATE TABLE t (id int, v numrange); CREATE INDEX ON t USING gist (v); SET enable_seqscan = off",
    )
    run(
        session,
        "INSERT INTO t VALUES (1, '[-1e400,0]'), (2, '[0,1e400]'), (3, '[1e399,1e401]'), (4, '[0,1]')",
    )
    assert "t_v_idx" in plan_of(session, search.format(0))
    found = [run(session, search.format(value)) for value in ("-1e399", "0", "1e400")]
    assert found == [[(1,)], [(1,), (2,), (4,)], [(2,), (3,)]]
