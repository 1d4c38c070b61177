"""The planner reads few rows where an index allows it, and never a file of a stored table."""

from __future__ import annotations

import pytest
from tests.postgres.tables.sessions import run

PLANS = {
    "WHERE id = 1": "Index Scan using t_pkey",
    "WHERE id = 1 OR mail = 'a'": "BitmapOr",
    "WHERE state = 'new' ORDER BY id LIMIT 3": "Index Only Scan using t_state_id_idx",
    "WHERE mail > ''": "Seq Scan",
    "WHERE place <@ box '(0,0),(1,1)'": "Seq Scan",
}


@pytest.mark.gate
def test_plans_fit_the_store(url, connect):
    one = connect(url)
    run(one, "CREATE TYPE state AS ENUM ('new', 'done')")
    run(one, "CREATE TABLE t (id int PRIMARY KEY, mail text UNIQUE, state state DEFAULT 'done', place point)")
    run(
        one,
        "INSERT INTO t SELECT i, i FROM generate_series(1, 500) i; UPDATE t SET state = 'new' WHERE id > 490",
    )
    run(one, "CREATE INDEX ON t (state, id); CREATE INDEX ON t USING spgist (place); ANALYZE t")
    assert "no query will use it" in one.notices.pop()
    for search, node in PLANS.items():
        plan = str(run(one, f"EXPLAIN SELECT id FROM t {search}"))
        assert node in plan
        assert "Sort" not in plan
    assert run(one, "CREATE INDEX b ON t USING brin (id); SELECT brin_summarize_new_values('b')") == [(0,)]


def test_a_list_of_integers_finds_its_bigints(either_url, connect):
    one = connect(either_url)
    run(one, "CREATE TABLE t AS SELECT unnest('{-2147483648, -1, 0, 7, 4294967295}'::bigint[]) id, 7 n")
    listed = "(-2147483648, -1, NULL::int, 3 + 4, 2147483647)"
    assert run(one, f"SELECT id FROM t WHERE id IN {listed} ORDER BY 1") == [(-(2**31),), (-1,), (7,)]
    assert run(one, f"SELECT id FROM t WHERE id NOT IN {listed}") == []
    assert run(one, "DELETE FROM t WHERE id = ANY (ARRAY[n, 0, (SELECT 4294967295)])") == 3
