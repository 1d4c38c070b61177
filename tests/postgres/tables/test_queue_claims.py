"""A worker claims its jobs in batches, however the planner joins them to the table.

If this fails, ``WHERE id IN (SELECT … LIMIT n FOR UPDATE SKIP LOCKED)`` sends a request for each job, or holds a job
that PostgreSQL leaves to other workers.
"""

from __future__ import annotations

import pytest
from tests.postgres.differential.comparison import assert_same
from tests.postgres.tables.lock_scripts import each_alone, tables
from tests.postgres.tables.sessions import requests_of, run

PLANS = {
    "HashAggregate": "hashjoin mergejoin sort",
    "Hash Semi Join": "nestloop mergejoin hashagg sort",
    "Merge Semi Join": "nestloop hashjoin hashagg sort",
    "Nested Loop Semi Join": "hashjoin mergejoin hashagg sort",
}
"""A node of the plan, and the methods that the planner must avoid to choose it."""
CLAIMS = (
    "UPDATE t SET n = 1 WHERE {} RETURNING id",
    "DELETE FROM t WHERE {} RETURNING id",
    "SELECT id FROM t WHERE {}",
)


def settings_for(plan: str) -> str:
    return "; ".join(f"SET enable_{method} = off" for method in PLANS[plan].split())


def next_jobs(count: int, order: str = "id") -> str:
    return f"id IN (SELECT id FROM t WHERE n = 0 ORDER BY {order} LIMIT {count} FOR UPDATE SKIP LOCKED)"


@pytest.mark.gate
@pytest.mark.parametrize("plan", PLANS)
def test_a_claim_sends_no_request_for_each_job(url, connect, plan):
    one, other = connect(url), connect(url)
    run(one, f"{tables(600)}; {settings_for(plan)}")
    run(other, "BEGIN; SELECT FROM t WHERE id % 50 = 0 FOR UPDATE")
    requests = {}
    for claim in CLAIMS:
        for order in ("id", "rank"):
            statement = claim.format(next_jobs(500, order))
            lines = "".join(line for (line,) in run(one, f"EXPLAIN {statement}"))
            assert plan in lines.replace("Right Semi", "Semi")
            run(one, "BEGIN")
            requests[statement] = requests_of(one, statement)
            run(one, "ROLLBACK")
    assert {statement: count for statement, count in requests.items() if count > 30} == {}


EARLY_ENDS = (
    f"SELECT id FROM t WHERE id < 8 AND {next_jobs(12)}",
    f"SELECT id FROM t WHERE {next_jobs(12)} LIMIT 3",
    f"SELECT id FROM u WHERE id < 8 AND {next_jobs(12)}",
    f"DELETE FROM u WHERE id > 7; SELECT id FROM u WHERE {next_jobs(12)}",
    "SELECT id FROM t WHERE n IN (SELECT n FROM t ORDER BY id LIMIT 12 FOR UPDATE SKIP LOCKED)",
    "SELECT id FROM t WHERE id IN (SELECT n + 1 FROM t ORDER BY id LIMIT 12 FOR UPDATE SKIP LOCKED)",
    "SELECT id FROM t WHERE id <> ANY (SELECT id FROM t ORDER BY id LIMIT 12 FOR UPDATE SKIP LOCKED)",
    f"DECLARE c CURSOR FOR SELECT id FROM t WHERE {next_jobs(12)}; FETCH 4 c",
)
"""These resemble a claim, but a nested loop may stop before the subquery's last row."""


@pytest.mark.parametrize("bounds", ["url", "tiny_url"])
def test_a_nested_semi_join_holds_the_jobs_that_postgresql_does(request, plain_url, bounds):
    claims = [
        claim.format(next_jobs(count, order))
        for claim in CLAIMS
        for count, order in ((9, "id"), (9, "rank"), (30, "id"))
    ]
    script = f"""
    {tables(20)}; {settings_for("Nested Loop Semi Join")}
    B> BEGIN; SELECT FROM t WHERE id IN (2, 9, 19) FOR UPDATE
    {each_alone(*claims, *EARLY_ENDS)}"""
    assert_same(request.getfixturevalue(bounds), plain_url, script)
