"""Searches among similar vectors that came after the training, beside PostgreSQL with pgvector's own index.

If this fails, the codes' error hides the nearest rows, or a search fetches rows that can't be among them.
"""

from __future__ import annotations

import numpy as np
import pytest
from tests.postgres.indexes.twins import keys_read
from tests.postgres.indexes.vectors import NO_TRAINER, install_vectors, nearest
from tests.postgres.tables.sessions import run

DIMENSIONS = 32
TRAINED, SIMILAR, QUERIES = 2000, 400, 10
DISTANCES = {
    "l2": ("<->", lambda rows, query: np.linalg.norm(rows - query, axis=1)),
    "ip": ("<#>", lambda rows, query: -rows @ query),
    "cosine": ("<=>", lambda rows, query: -rows @ query / np.linalg.norm(rows, axis=1)),
}


def draw(random, count, centre, spread):
    """The vectors have length 30, and halfvec holds them exactly."""
    vectors = centre + spread * random.normal(size=(count, DIMENSIONS))
    return (30 * vectors / np.linalg.norm(vectors, axis=1, keepdims=True)).astype(np.float16).astype(float)


def insert(session, first, vectors):
    values = ", ".join(f"({id}, '{vector.tolist()}')" for id, vector in enumerate(vectors, first))
    run(session, f"INSERT INTO t VALUES {values}")


def fill(session, kind, metric, trained):
    install_vectors(session)
    run(session, f"CREATE TABLE t (id int PRIMARY KEY, v {kind}({DIMENSIONS})) {NO_TRAINER}")
    insert(session, 0, trained)
    run(session, f"CREATE INDEX ON t USING hnsw (v {kind}_{metric}_ops); SET enable_seqscan = off")


@pytest.mark.gate("vector-l2", "vector-ip", "vector-cosine")
@pytest.mark.parametrize("metric", DISTANCES)
@pytest.mark.parametrize("kind", ["vector", "halfvec"])
def test_recall_needs_no_fresh_centres(url, plain_url, connect, kind, metric):
    random = np.random.default_rng(1)
    trained = draw(random, TRAINED, centre=0.5, spread=1)
    similar = draw(random, SIMILAR + QUERIES, centre=random.normal(size=DIMENSIONS), spread=0.03)
    rows = np.concatenate([trained, similar[:SIMILAR]])
    operator, distances = DISTANCES[metric]

    def recall_at(url):
        session = connect(url)
        fill(session, kind, metric, trained)
        insert(session, TRAINED, similar[:SIMILAR])
        hits = 0
        for query in similar[SIMILAR:]:
            found = nearest(session, f"SELECT id FROM t ORDER BY v {operator} '{query.tolist()}' LIMIT 10")
            hits += len({id for (id,) in found} & set(distances(rows, query).argsort()[:10]))
        return hits / QUERIES / 10

    assert recall_at(url) >= max(0.95, recall_at(plain_url) - 0.02)


@pytest.mark.gate
def test_a_search_does_not_fetch_all_rows_with_one_vector(url, connect):
    random = np.random.default_rng(1)
    placeholder, query = draw(random, 2, centre=random.normal(size=DIMENSIONS), spread=0.1)
    session = connect(url)
    fill(session, "vector", "l2", draw(random, TRAINED, centre=0.5, spread=1))
    search = f"SELECT id FROM t ORDER BY v <-> '{query.tolist()}' LIMIT 10"
    before = keys_read(session, search)
    insert(session, TRAINED, [placeholder] * SIMILAR)
    assert min(nearest(session, search)) >= (TRAINED,)
    # The search reads the new entries. With their rows it would read twice as many keys.
    assert keys_read(session, search) - before < 1.2 * SIMILAR
