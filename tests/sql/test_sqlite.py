"""Queries drawn by chance give what SQLite gives for the same rows.

``OURO_FULL=1`` tries 2,000 of them.
"""

from __future__ import annotations

import math
import os
import sqlite3
from collections.abc import Iterator
from datetime import date, datetime
from decimal import Decimal
from typing import Any

import pytest
from tests.sql.queries import query
from tests.sql.tables import shop_tables

pytestmark = pytest.mark.slow

COUNT = 2_000 if os.environ.get("OURO_FULL") else 50


@pytest.fixture(scope="module")
def sqlite() -> Iterator[sqlite3.Connection]:
    made = sqlite3.connect(":memory:")
    for table in shop_tables():
        made.execute(f"CREATE TABLE {table.name} ({', '.join(table.columns)})")
        markers = ", ".join("?" * len(table.columns))
        rows = [[plain(value) for value in row] for row in table.rows]
        made.executemany(f"INSERT INTO {table.name} VALUES ({markers})", rows)
    yield made
    made.close()


def plain(value: Any) -> Any:
    if isinstance(value, bool):
        return int(value)
    if isinstance(value, Decimal):
        return float(value)
    if isinstance(value, date | datetime) or not isinstance(value, int | float | str | None):
        return str(value)
    return value


def order(row: tuple[Any, ...]) -> list[tuple[str, Any]]:
    return [
        ("", 0) if cell is None else ((type(cell).__name__ == "str" and "s") or "n", cell) for cell in row
    ]


def difference(session: Any, sqlite: sqlite3.Connection, text: str) -> str:
    """In what the answer isn't SQLite's; nothing if it is."""
    expected = [tuple(row) for row in sqlite.execute(text)]
    try:
        found = [tuple(map(plain, row)) for row in session.execute(text, timeout=60)]
    except Exception as error:
        return f"{type(error).__name__}: {error}"
    if len(found) != len(expected):
        return f"{len(found)} rows instead of {len(expected)}"
    if " LIMIT " not in text:
        found, expected = sorted(found, key=order), sorted(expected, key=order)
    for row, other in zip(found, expected, strict=True):
        for cell, wanted in zip(row, other, strict=True):
            close = isinstance(cell, int | float) and isinstance(wanted, int | float)
            if not (math.isclose(cell, wanted, rel_tol=1e-9, abs_tol=1e-9) if close else cell == wanted):
                return f"{row} instead of {other}"
    return ""


# Leaders change only how rows are fetched, and test_postgres asks the other kind.
@pytest.mark.soak(also=True)
@pytest.mark.parametrize("shop", ["global", pytest.param("eventual", marks=pytest.mark.soak)], indirect=True)
def test_as_in_sqlite(shop: Any, sqlite: sqlite3.Connection) -> None:
    differences = {seed: difference(shop, sqlite, query(seed)) for seed in range(COUNT)}
    assert {query(seed): told for seed, told in differences.items() if told} == {}
