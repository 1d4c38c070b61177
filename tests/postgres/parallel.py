"""Settings that make each plan parallel that can be, and what EXPLAIN says about a plan's workers."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from psycopg2.extensions import make_dsn
from tests.postgres.tables.sessions import run

FORCED = {
    "parallel_setup_cost": "0",
    "parallel_tuple_cost": "0",
    "min_parallel_table_scan_size": "0",
    "min_parallel_index_scan_size": "0",
    # Otherwise the leader would have read a small table before the first worker has started.
    "parallel_leader_participation": "off",
    # Any other plan that is safe in a worker then runs in one, and neither EXPLAIN nor an error shows that.
    "debug_parallel_query": "regress",
}


def forced_url(url: str) -> str:
    return make_dsn(url, options=" ".join(f"-c {name}={value}" for name, value in FORCED.items()))


def force(session: Any, **more: object) -> Any:
    """Force a session's plans to be parallel, with Gather nodes that EXPLAIN shows, and return the session."""
    settings = FORCED | {"debug_parallel_query": "on"} | more
    run(session, "; ".join(f"SET {name} = '{value}'" for name, value in settings.items()))
    return session


def nodes_of(plan: dict[str, Any]) -> Iterator[dict[str, Any]]:
    yield plan
    for child in plan.get("Plans", ()):
        yield from nodes_of(child)


def analyzed(session: Any, statement: str) -> dict[str, Any]:
    [([report],)] = run(session, f"EXPLAIN (ANALYZE, VERBOSE, TIMING OFF, FORMAT JSON) {statement}")
    return report


def launched(session: Any, statement: str) -> int:
    """Run a statement whose plan is parallel, and count its workers."""
    nodes = nodes_of(analyzed(session, statement)["Plan"])
    counts = [node["Workers Launched"] for node in nodes if "Workers Planned" in node]
    assert counts, "the plan isn't parallel"
    return sum(counts)
