"""Estimates and samples. If this fails, a join after a load is quadratic, or ANALYZE scans or misses a tenant."""

from __future__ import annotations

import pytest
from tests.postgres.rings import counted_by
from tests.postgres.tables.sessions import planned_rows, run

TABLE = "CREATE TABLE t (id int PRIMARY KEY) WITH (autovacuum_enabled = off)"
LOADS = [
    "INSERT INTO t SELECT generate_series(1, 2000)",
    "COPY t FROM PROGRAM 'seq 2000'",
    "MERGE INTO t USING generate_series(1, 2000) n ON id = n WHEN NOT MATCHED THEN INSERT VALUES (n)",
    "SAVEPOINT a; INSERT INTO t SELECT generate_series(1, 2000) ON CONFLICT DO NOTHING; SAVEPOINT b",
    "INSERT INTO t SELECT generate_series(1, 2000); ANALYZE t; SAVEPOINT a; TRUNCATE t; ROLLBACK TO a",
    "INSERT INTO t SELECT generate_series(1, 7000); ANALYZE t; TRUNCATE t; COPY t FROM PROGRAM 'seq 2000'",
]


def test_the_estimate_follows_each_kind_of_load(either_url, connect) -> None:
    one, other = connect(either_url), connect(either_url)
    for load in LOADS:
        run(one, f"DROP TABLE IF EXISTS t; {TABLE}; ANALYZE t")
        run(one, f"BEGIN; {load}")
        assert planned_rows(one, "t") == pytest.approx(2000, rel=0.3), load
        run(one, "COMMIT")
        assert planned_rows(other, "t") == pytest.approx(2000, rel=0.3), load
        run(other, "VACUUM t")
        assert run(one, "SELECT reltuples FROM pg_class WHERE relname = 't'") == [(2000,)], load
    run(one, "CREATE MATERIALIZED VIEW v AS SELECT FROM t, generate_series(1, 5); SELECT pg_stat_reset()")
    run(one, "REFRESH MATERIALIZED VIEW v; DELETE FROM t WHERE id > 1500")
    assert planned_rows(other, "v") == pytest.approx(10_000, rel=0.5)
    run(other, "VACUUM t")
    assert planned_rows(one, "t") == 1500


def test_samples_find_one_large_tenant_among_many(url, postgres_node, connect) -> None:
    one = connect(url)

    def cheaply(statement: str):
        before = counted_by(postgres_node.nodes[0], "postgres_keys_read")
        result = run(one, statement)
        assert counted_by(postgres_node.nodes[0], "postgres_keys_read") - before < 40_000, statement
        return result

    run(
        one,
        """CREATE TABLE t (tenant int, id int, note text STORAGE EXTERNAL, PRIMARY KEY (tenant, id))
            WITH (autovacuum_enabled = off);
        INSERT INTO t SELECT CASE WHEN n > 20000 THEN 12345 ELSE n END, n,
            repeat('x', CASE n % 100 WHEN 0 THEN 3000 ELSE 50 END)
        FROM generate_series(1, 80000) n ORDER BY 1, 2;
        SET default_statistics_target = 1; SET ourodb.use_cache = off""",
    )
    assert run(one, "SELECT pg_relation_size('t')") == [(pytest.approx(11_600_000, rel=0.2),)]
    for statement in ("VACUUM t", "ANALYZE t", "BEGIN; INSERT INTO t VALUES (0, 0); ANALYZE t; COMMIT"):
        cheaply(statement)
        assert planned_rows(one, "t") == pytest.approx(80_000, rel=0.2), statement
    assert planned_rows(one, "t WHERE tenant = 12345") == pytest.approx(60_000, rel=0.3)
    assert run(one, "SELECT correlation FROM pg_stats WHERE attname = 'tenant'") == [(1,)]
    sampled = "SELECT count(*), count(DISTINCT id), min(length(note)) FROM t TABLESAMPLE SYSTEM ({})"
    [(count, distinct, length)] = cheaply(sampled.format(10))
    assert (count, distinct, length) == (pytest.approx(8000, rel=0.3), count, 50)
    assert cheaply(sampled.format(0)) == [(0, 0, None)]
    run(one, "CREATE EXTENSION tsm_system_rows")
    assert cheaply("SELECT count(DISTINCT id) FROM t TABLESAMPLE system_rows (500)") == [(500,)]


@pytest.mark.gate
def test_a_sample_of_blocks_has_the_rows_of_its_snapshot(url, connect) -> None:
    one, other = connect(url), connect(url)
    run(one, f"{TABLE}; INSERT INTO t SELECT generate_series(1, 1100)")
    run(one, "BEGIN ISOLATION LEVEL REPEATABLE READ; DELETE FROM t WHERE id = 1; INSERT INTO t VALUES (1101)")
    run(other, "DELETE FROM t WHERE id = 50; INSERT INTO t VALUES (1102)")
    sampled = {row for _ in range(80) for row in run(one, "SELECT id FROM t TABLESAMPLE SYSTEM (25)")}
    assert sorted(sampled) == [(number,) for number in range(2, 1102)]


@pytest.mark.gate("url")
def test_a_rescan_repeats_its_sample(either_url, connect) -> None:
    one = connect(either_url)
    run(one, f"CREATE EXTENSION tsm_system_rows; {TABLE}; INSERT INTO t SELECT generate_series(1, 5000)")
    for method in ("SYSTEM (20)", "system_rows (10)"):
        rescans = f"SELECT DISTINCT (SELECT sum(id) + 0 * n FROM t TABLESAMPLE {method}) FROM generate_series(1, 12) n"
        assert len(run(one, rescans)) == 1, method


def test_a_rescan_repeats_its_sample_after_the_table_has_grown(either_url, connect) -> None:
    one, other = connect(either_url), connect(either_url)
    run(one, f"{TABLE}; INSERT INTO t SELECT 8 * generate_series(1, 5000)")
    rescans = "SELECT (SELECT sum(id) + 0 * n FROM t TABLESAMPLE SYSTEM (20)) FROM generate_series(1, 2) n"
    first = run(one, f"BEGIN; DECLARE sums CURSOR FOR {rescans}; FETCH sums")
    run(other, "INSERT INTO t SELECT n FROM generate_series(1, 40000) n WHERE n % 8 > 0")
    assert run(one, "FETCH sums") == first
