"""An index that pgvector refuses works, and warns. If this fails, a team learns of it only at a restore."""

from __future__ import annotations

import re

import psycopg2
import pytest
from tests.postgres.indexes.vectors import install_vectors
from tests.postgres.tables.sessions import outcome, run

WARNING = "will not restore into PostgreSQL"
INDEXES = [
    *(
        (f"{kind}({dimensions})", f"{method} (v {operators})")
        for kind, limit, operators in (
            ("vector", 2000, "vector_l2_ops"),
            ("halfvec", 4000, "halfvec_cosine_ops"),
            ("bit", 64000, "bit_hamming_ops"),
        )
        for dimensions in (limit, limit + 1)
        for method in ("hnsw", "ivfflat")
    ),
    ("vector(3072)", "hnsw (v vector_l1_ops)"),
    ("vector(3072)", "hnsw ((v::halfvec(3072)) halfvec_ip_ops)"),
    ("vector(3)", "hnsw ((subvector(v, 1, 2)) vector_l2_ops)"),
    ("vector", "ivfflat (v)"),
    ("sparsevec", "hnsw (v sparsevec_l2_ops)"),
    ("sparsevec(1000)", "hnsw (v sparsevec_l2_ops)"),
    ("varbit(8)", "hnsw (v bit_hamming_ops)"),
    ("varbit(8)", "ivfflat (v bit_hamming_ops)"),
    *(
        ("vector(3)", f"hnsw (v vector_l2_ops) WITH ({options})")
        for options in ("m = 32", "m = 33", "ef_construction = 31", "m = 50, ef_construction = 100")
    ),
    *(
        ("vector(1)", f"{method} (v vector_{metric}_ops)")
        for metric in ("l2", "ip", "cosine")
        for method in ("hnsw", "ivfflat")
    ),
]


@pytest.fixture
def sessions(url, plain_url, connect):
    both = connect(url), connect(plain_url)
    for session in both:
        install_vectors(session)
    return both


def warnings_of(session, statement):
    session.notices.clear()
    run(session, statement)
    return [notice for notice in session.notices if WARNING in notice]


def refusal_of(session, statement):
    try:
        run(session, statement)
    except psycopg2.Error as error:
        return str(error)
    return None


@pytest.mark.gate
def test_just_what_pgvector_refuses_gets_a_warning(sessions):
    ours, plain = sessions
    for number, (kind, index) in enumerate(INDEXES):
        statement = f"CREATE TABLE t{number} (v {kind}); CREATE INDEX ON t{number} USING {index}"
        warnings = warnings_of(ours, statement)
        assert len(warnings) == bool(refusal_of(plain, statement)), statement
        assert all("HINT" in warning for warning in warnings)


@pytest.mark.gate
def test_each_way_to_define_an_index_warns_and_a_rebuild_does_not(sessions):
    ours, _ = sessions
    run(
        ours,
        """CREATE TABLE t (v vector(3)); CREATE INDEX near ON t USING hnsw (v vector_l2_ops);
        CREATE TABLE p (v vector(3072)) PARTITION BY HASH ((v::text));
        CREATE INDEX ON p USING hnsw (v vector_l2_ops)""",
    )
    for statement in (
        "ALTER TABLE t ALTER v TYPE vector(3072)",
        "CREATE TABLE copied (LIKE t INCLUDING INDEXES)",
        "CREATE INDEX CONCURRENTLY ON copied USING ivfflat (v)",
        "CREATE TABLE part PARTITION OF p FOR VALUES WITH (MODULUS 1, REMAINDER 0)",
    ):
        assert len(warnings_of(ours, statement)) == 1, statement
    for statement in (
        "TRUNCATE t",
        "INSERT INTO t VALUES (seeded(1, 3072))",
        "REINDEX INDEX CONCURRENTLY near",
    ):
        assert not warnings_of(ours, statement), statement
    assert run(ours, "SELECT v <-> seeded(1, 3072) FROM t ORDER BY 1 LIMIT 1") == [(0,)]


def test_the_warning_of_sparse_vectors_names_the_values_that_pgvector_refuses(sessions):
    ours, plain = sessions
    index = "CREATE TABLE t (v sparsevec(1001)); CREATE INDEX ON t USING hnsw (v sparsevec_l2_ops)"
    [warning] = warnings_of(ours, index)
    assert "if a value has more than 1000 non-zero elements" in warning
    run(plain, index)
    run(ours, "INSERT INTO t VALUES (seeded(1, 1001))")
    assert outcome(plain, "INSERT INTO t VALUES (seeded(1, 1001))") == "54000"


@pytest.mark.gate
def test_the_warning_names_the_memory_that_pgvector_needs_for_its_lists(sessions):
    ours, plain = sessions
    for session in sessions:
        run(session, "CREATE TABLE t AS SELECT seeded(n, 8)::vector(8) AS v FROM generate_series(1, 1500) n")
        run(session, "SET maintenance_work_mem = '2MB'")
    index = "CREATE INDEX ON t USING ivfflat (v) WITH (lists = 500)"
    [megabytes] = re.findall(r"memory required is (\d+) MB", refusal_of(plain, index))
    [warning] = warnings_of(ours, index)
    assert f"at least {megabytes} MB" in warning
    for session in sessions:
        assert not warnings_of(session, f"SET maintenance_work_mem = '{megabytes}MB'; {index}")
