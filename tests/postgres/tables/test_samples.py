"""TABLESAMPLE chooses the rows that PostgreSQL chooses of a table that was loaded in the order of its keys."""

import pytest
from tests.postgres.tables.sessions import run

TABLE = """
    CREATE TABLE t (id int PRIMARY KEY, padding text) WITH (fillfactor = 20);
    INSERT INTO t SELECT n, repeat('x', 50) FROM generate_series(1, 2000) n
"""


@pytest.mark.gate
def test_samples_are_those_of_postgresql(url, plain_url, connect):
    ours, plain = connect(url), connect(plain_url)
    run(ours, TABLE)
    run(plain, TABLE)
    for method in ("SYSTEM", "BERNOULLI"):
        samples = f"""
            SELECT ARRAY(SELECT id FROM t TABLESAMPLE {method} (share) REPEATABLE (seed) LIMIT 900)
            FROM unnest(ARRAY[0, 3, 50, 100]) share, generate_series(1, 3) seed
        """
        assert run(ours, samples) == run(plain, samples)


@pytest.mark.gate
def test_only_the_sample_is_locked(url, connect):
    one, other = connect(url), connect(url)
    run(one, f"{TABLE} LIMIT 100")
    locked = run(one, "BEGIN; SELECT id FROM t TABLESAMPLE BERNOULLI (30) REPEATABLE (1) FOR UPDATE")
    assert 0 < len(locked) == 100 - len(run(other, "SELECT id FROM t FOR UPDATE SKIP LOCKED")) < 100
