"""Reads each index of a script's schema, and compares it with its table."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from tests.postgres.differential.comparison import Difference
from tests.postgres.differential.player import Outcome
from tests.postgres.differential.scripts import Step
from tests.postgres.tables.sessions import outcome, run

VALID_INDEXES = """
    SELECT indexrelid::regclass, indrelid::regclass, pg_get_indexdef(indexrelid, 1, true),
        coalesce(pg_get_expr(indpred, indrelid), 'true'), pg_index_column_has_property(indexrelid, 1, 'orderable')
    FROM pg_index JOIN pg_class ON oid = indexrelid
    WHERE relnamespace = current_schema::regnamespace AND relkind = 'i' AND indisvalid ORDER BY relname
"""
BY_INDEX = (
    "SET enable_indexscan = on; SET enable_seqscan = off; SET enable_bitmapscan = off; SET enable_sort = off"
)
BY_TABLE = "SET enable_indexscan = off; SET enable_seqscan = on; SET enable_bitmapscan = off"
CHECK = "/* By an index; the second outcome is by OuroDB's own table. */"


def _rows(connection: Any, query: str) -> Outcome:
    found = outcome(connection, query)
    return Outcome(error=found) if isinstance(found, str) else Outcome(rows=tuple(sorted(found, key=repr)))


def wrong_indexes(connection: Any) -> Iterator[Difference]:
    for index, table, column, predicate, has_order in run(connection, VALID_INDEXES):
        search = f"ORDER BY {column}" if has_order else f"AND {column} = x"
        query = f"SELECT * FROM {table} WHERE {predicate} {search}"
        if not has_order:
            query = (
                f"SELECT r.* FROM (SELECT DISTINCT {column} FROM {table}) d (x), LATERAL ({query} OFFSET 0) r"
            )
        plan = str(run(connection, f"{BY_INDEX}; EXPLAIN {query}"))
        assert f" using {index} " in plan, f"{query} doesn't read {index}: {plan}"
        found, wanted = _rows(connection, query), _rows(connection, f"{BY_TABLE}; {query}")
        if found != wanted or found.error:
            yield Difference(Step("A", f"{CHECK} {query}"), found, wanted)
