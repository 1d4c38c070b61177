"""psql, monitors and estimates of rows get sizes that follow the rows, as on a plain PostgreSQL."""

from __future__ import annotations

import io

import pytest
from tests.postgres.tables.sessions import outcome, run

ROWS = "SELECT n, md5(n::text), repeat('x', 950) FROM generate_series(1, {}) n"
"""Of about 1,050 bytes."""
TABLE = "CREATE TABLE t (k int PRIMARY KEY, u text UNIQUE, v text)"


def test_sizes_follow_loads_truncate_and_drop(either_url, connect) -> None:
    one = connect(either_url)

    def value(expression: str):
        return run(one, f"SELECT {expression}")[0][0]

    run(one, TABLE)
    database = "pg_database_size(current_database())"
    empty = value(database)
    assert (value("pg_relation_size('t')"), value("pg_indexes_size('t')")) == (0, 2 * 8192)
    run(one, "INSERT INTO t VALUES (0)")
    assert value("pg_relation_size('t')") == 8192
    about = pytest.approx(3_150_000, rel=0.2)
    for statement in (f"BEGIN; INSERT INTO t {ROWS.format(3000)}", "COMMIT"):
        run(one, statement)
        assert (value("pg_relation_size('t')"), value("pg_table_size('t')")) == (about, about)
    assert value("pg_total_relation_size('t') = pg_table_size('t') + pg_indexes_size('t')")
    assert 100_000 < value("pg_relation_size('t_u_key')") < 300_000
    assert value(f"{database} - pg_indexes_size('t')") - empty == about
    assert value("pg_database_size(oid) FROM pg_database WHERE datname = current_database()") > empty + 3e6
    assert value("pg_tablespace_size('pg_default') > sum(pg_database_size(oid)) - 1e6 FROM pg_database")
    assert (value("pg_relation_size('t', 'init')"), value("pg_table_size(1)")) == (0, None)
    assert outcome(one, "SELECT pg_relation_size('t', 'spoon')") == "22023"

    # The lower target draws a sample: of PostgreSQL's pages, or of the store's blocks once the rows are in a file.
    for statement, error in (
        ("ANALYZE t", 5),
        ("VACUUM t", 5),
        ("VACUUM ANALYZE t", 5),
        ("SET default_statistics_target = 1; ANALYZE t", 600),
    ):
        run(one, statement)
        for name in ("t", "t_u_key"):
            estimate = (
                f"reltuples / relpages * pg_relation_size(oid) / 8192 FROM pg_class WHERE relname = '{name}'"
            )
            assert value(estimate) == pytest.approx(3001, abs=error), (statement, name)

    run(one, "BEGIN; CREATE TABLE twin AS TABLE t; TRUNCATE t")
    assert (value("pg_relation_size('twin')"), value("pg_relation_size('t')")) == (about, 0)
    run(one, "COMMIT; ANALYZE twin; DROP TABLE twin")
    assert value(database) - empty < 300_000


@pytest.mark.gate("url")
def test_other_kinds_of_relations_have_their_sizes(either_url, connect) -> None:
    one = connect(either_url)
    run(
        one,
        """CREATE TABLE parent (k int PRIMARY KEY) PARTITION BY LIST (k); CREATE TABLE part PARTITION OF parent DEFAULT;
        INSERT INTO parent VALUES (1); CREATE VIEW seen AS TABLE parent; CREATE MATERIALIZED VIEW kept AS TABLE parent;
        CREATE TEMP TABLE brief AS TABLE parent; CREATE SEQUENCE numbers; ANALYZE parent""",
    )
    names = "'{parent, parent_pkey, seen, part, kept, brief, numbers}'::regclass[]"
    assert run(one, f"SELECT pg_relation_size(unnest({names})) / 8192") == [(0,)] * 3 + [(1,)] * 4


def test_a_copy_in_ranges_of_pages_has_each_row_once(either_url, connect) -> None:
    one, copied = connect(either_url), 0
    run(one, f"{TABLE}; INSERT INTO t {ROWS.format(30)}")
    for first, last in ((0, 1), (1, 2), (2, 4294967295)):
        piece = f"ctid BETWEEN '({first},0)'::tid AND '({last},0)'::tid AND k > 3"
        with one.cursor() as cursor:
            cursor.copy_expert(
                f'COPY (SELECT k FROM t WHERE {piece}) TO STDOUT (FORMAT "binary")', io.BytesIO()
            )
            copied += cursor.rowcount
    assert copied == 27
