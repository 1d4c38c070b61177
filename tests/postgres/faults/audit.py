"""What must hold of the tables at every moment of a fault run."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from tests.postgres.faults.load import INTERRUPTIONS, Migrator, Pgbench, Transfer, transaction

INDEXES = """
SELECT indexrelid::regclass::text, indrelid::regclass::text, attname
FROM pg_index JOIN pg_attribute ON attrelid = indrelid AND attnum = indkey[0]
WHERE indrelid::regclass::text IN ('accounts', 'tellers', 'history', 'owners', 'pets') AND NOT indisprimary
"""
BREACHES = {
    "a unique key is there twice": "SELECT id FROM history GROUP BY id HAVING count(*) > 1",
    "a row lacks its parent": "SELECT tid FROM history EXCEPT SELECT tid FROM tellers",
    "a migration has run twice": "SELECT turn FROM migrations GROUP BY turn HAVING count(*) > 1",
}
"""Queries that must find nothing."""


def audit(url: str, pgbench: Pgbench, *migrators: Migrator, breaches: Mapping[str, str] = BREACHES) -> bool:
    """Check one moment; False if that was interrupted. Raises AssertionError."""
    acknowledged, version = set(pgbench.acknowledged.copy()), max(one.acknowledged for one in migrators)
    try:
        with transaction(url) as cursor:
            cursor.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
            cursor.execute("LOCK TABLE accounts IN SHARE UPDATE EXCLUSIVE MODE")
            _check_transfers(cursor, acknowledged, pgbench.aborted.copy())
            _check_sums(cursor)
            assert len(_rows(cursor, "TABLE migrations")) >= version, f"migration {version} is lost"
            for breach, query in breaches.items():
                assert not (rows := _rows(cursor, query)), f"{breach}: {rows}"
            for index, table, column in _rows(cursor, INDEXES):
                _check_index(cursor, index, table, column)
    except INTERRUPTIONS:
        return False
    assert not pgbench.errors, f"clients got errors that they can't repeat: {pgbench.errors}"
    return True


def _rows(cursor: Any, query: str) -> list[tuple[Any, ...]]:
    cursor.execute(query)
    return cursor.fetchall()


def _check_transfers(cursor: Any, acknowledged: set[Transfer], aborted: set[Transfer]) -> None:
    rows = _rows(cursor, "SELECT run, client, number FROM history")
    stored = set(rows)
    assert len(stored) == len(rows), "a transfer is there twice"
    assert acknowledged <= stored, f"acknowledged, and lost: {acknowledged - stored}"
    assert not aborted & stored, f"aborted, and there: {aborted & stored}"


def _check_sums(cursor: Any) -> None:
    columns = {"accounts": "balance", "tellers": "balance", "branches": "balance", "history": "delta"}
    sums = {
        table: _rows(cursor, f"SELECT sum({column}) FROM {table}")[0] for table, column in columns.items()
    }
    assert len(set(sums.values())) == 1, f"the sums differ: {sums}"


def _check_index(cursor: Any, index: str, table: str, column: str) -> None:
    query = f"SELECT * FROM {table} WHERE {column} > -2000000000 ORDER BY {column}"
    found = []
    for by_index in (True, False):
        cursor.execute(f"SET enable_seqscan = {not by_index}; SET enable_sort = {not by_index}")
        cursor.execute(f"SET enable_indexscan = {by_index}; SET enable_bitmapscan = off")
        plan = str(_rows(cursor, f"EXPLAIN {query}"))
        assert (index in plan) == by_index, plan
        found.append(sorted(_rows(cursor, query)))
    assert found[0] == found[1], f"{index} differs from its table in {set(found[0]) ^ set(found[1])}"
