"""Tables of seeded vectors, and the recall of searches in them, judged by a scan with pgvector's own operators."""

from __future__ import annotations

from typing import Any

from tests.harness import conda
from tests.postgres.indexes.twins import plan_of
from tests.postgres.tables.sessions import run

SEEDED = """CREATE EXTENSION vector;
    CREATE FUNCTION seeded(n int, dimensions int) RETURNS vector IMMUTABLE RETURN ARRAY(
        SELECT (hashint8(n % 50 * 20000 + i) + 0.7 * hashint8(-20000::bigint * n - i)::float8) / 2e9
        FROM generate_series(1, dimensions) i)::vector"""
"""The vectors form 50 clusters."""
NO_TRAINER = "WITH (autovacuum_enabled = false)"


def install_vectors(session: Any) -> None:
    conda.need_extension("pgvector")
    run(session, SEEDED)


def nearest(session: Any, query: str) -> list[Any]:
    """Return the rows of a query, whose plan must search a vector index."""
    assert "Order By:" in plan_of(session, query), plan_of(session, query)
    return run(session, query)


def recall(session: Any, distance: str, where: str = "true", queries: int = 5) -> float:
    """Search table t. In ``distance``, {} stands for the query's seed."""
    hits = 0
    for seed in range(100_001, 100_001 + queries):
        query = f"SELECT id FROM t WHERE {where} ORDER BY ({distance.format(seed)})"
        hits += len({*nearest(session, f"{query} LIMIT 10")} & {*run(session, f"{query} + 0 LIMIT 10")})
    return hits / queries / 10
