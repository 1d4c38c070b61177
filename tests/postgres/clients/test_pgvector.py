"""pgvector's Python client works unchanged, and its searches use the index that a migration made on an empty table."""

from __future__ import annotations

import numpy as np
import pytest
import sqlalchemy as sa
from tests.harness import conda
from tests.postgres.packages import python_clients
from tests.postgres.tables.sessions import TIMEOUT_S, run

from ourodb.testing.process import until

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("dimensions", [16, pytest.param(512, marks=pytest.mark.soak)])
def test_sqlalchemy_migrates_and_searches_what_psycopg_has_copied(servers, monkeypatch, dimensions):
    """The longer vectors are stored apart from their rows."""
    monkeypatch.syspath_prepend(python_clients())
    import psycopg
    from pgvector.psycopg import register_vector
    from pgvector.sqlalchemy import VECTOR

    conda.need_extension("pgvector")
    run(servers.a, "CREATE EXTENSION vector")
    index = sa.Index(
        "near",
        "embedding",
        postgresql_using="hnsw",
        postgresql_with={"m": 16, "ef_construction": 64},
        postgresql_ops={"embedding": "vector_l2_ops"},
    )
    columns = sa.Column("id", sa.Integer, primary_key=True), sa.Column("embedding", VECTOR(dimensions))
    items = sa.Table("items", sa.MetaData(), *columns, index)
    engine = sa.create_engine(
        servers.urls[0].replace("postgresql:", "postgresql+psycopg2:"), poolclass=sa.NullPool
    )
    items.create(engine)
    random = np.random.default_rng(1)
    vectors = (random.normal(size=(2000, 6)) @ random.normal(size=(6, dimensions))).astype(np.float32)
    exact = np.linalg.norm(vectors - vectors[7], axis=1).argsort()[:5].tolist()
    with psycopg.connect(servers.urls[1], autocommit=True) as connection:
        register_vector(connection)
        with connection.cursor().copy("COPY items FROM STDIN (FORMAT binary)") as copy:
            copy.set_types(["int4", "vector"])
            for row in enumerate(vectors):
                copy.write_row(row)
        query = "SELECT id FROM items ORDER BY embedding <-> %s LIMIT 5"
        until(
            lambda: "using near" in str(connection.execute(f"EXPLAIN {query}", [vectors[7]]).fetchall()),
            seconds=TIMEOUT_S,
        )
        assert [id for (id,) in connection.execute(query, [vectors[7]], prepare=True)] == exact
    search = sa.select(items.c.id).order_by(items.c.embedding.l2_distance(vectors[7])).limit(5)
    with engine.connect() as connection:
        assert connection.scalars(search).all() == exact
    assert "using near" in str(
        run(servers.c, f"EXPLAIN {search.compile(engine, compile_kwargs={'literal_binds': True})}")
    )
