"""Joins and the like give what PostgreSQL gave for the same rows, types included.

If this fails, a query means something else here than to whoever wrote it.
"""

from __future__ import annotations

import json
import math
from datetime import date, datetime, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest
from tests.sql.tables import flight_tables

pytestmark = pytest.mark.slow

RECORDED = json.loads(Path(__file__).with_name("postgres.json").read_text())

TYPES = {
    "smallint": {"SmallIntType", "ShortType"},
    "integer": {"Int32Type"},
    "bigint": {"LongType"},
    # Averages and quotients are doubles here, sums of bigints whole numbers of any length, parts of dates bigints.
    "numeric": {"DecimalType", "IntegerType", "DoubleType", "LongType"},
    "double precision": {"DoubleType"},
    "text": {"UTF8Type", "VarcharType"},
    "boolean": {"BooleanType"},
    "date": {"SimpleDateType"},
    "timestamp without time zone": {"DateType", "TimestampType"},
    "interval": {"DurationType"},
    "uuid": {"UUIDType"},
    "integer[]": {"ListType"},
}


def read(type_: str, text: str) -> Any:
    """What psql has printed."""
    if text == "\\N":
        return None
    if type_ in ("smallint", "integer", "bigint"):
        return int(text)
    if type_ in ("numeric", "double precision"):
        return float(text)
    if type_ == "boolean":
        return text == "t"
    if type_ == "timestamp without time zone":
        return datetime.fromisoformat(text)
    if type_ == "interval":
        days, _, time = text.rpartition(" day")
        hours, minutes, seconds = time.strip("s ").split(":")
        return timedelta(int(days or 0), int(seconds), minutes=int(minutes), hours=int(hours))
    if type_.endswith("[]"):
        return [int(part) for part in text.strip("{}").split(",")]
    return text


def shown(value: Any) -> Any:
    """A value of the driver's, to be compared."""
    if isinstance(value, Decimal):
        return float(value)
    if hasattr(value, "nanoseconds") and hasattr(value, "days"):
        return timedelta(value.days, microseconds=value.nanoseconds // 1000)
    if isinstance(value, date | datetime) or value is None or isinstance(value, int | float | str):
        return value
    return list(value) if isinstance(value, list | tuple) else str(value)


def same(left: Any, right: Any) -> bool:
    if isinstance(left, float) and isinstance(right, float | int):
        return math.isclose(left, right, rel_tol=1e-9, abs_tol=1e-9)
    return bool(left == right)


def difference(session: Any, recorded: dict[str, Any]) -> str:
    """In what a statement's answer isn't PostgreSQL's; nothing if it is."""
    try:
        result = session.execute(recorded["sql"], timeout=60)
    except Exception as error:
        return f"{type(error).__name__}: {error}"
    types = [type_ for _, type_ in recorded["columns"]]
    found = [type_.__name__.partition("(")[0] for type_ in result.column_types]
    if any(here not in TYPES[type_] for type_, here in zip(types, found, strict=True)):
        return f"types are {found} instead of {types}"
    rows = [[shown(value) for value in row] for row in result]
    expected = [
        [read(type_, text) for type_, text in zip(types, row, strict=True)] for row in recorded["rows"]
    ]
    if len(rows) != len(expected):
        return f"{len(rows)} rows instead of {len(expected)}"
    wrong = [pair for pair in zip(rows, expected, strict=True) if not all(map(same, *pair))]
    return "" if not wrong else f"{wrong[0][0]} instead of {wrong[0][1]}"


# Leaders change only how rows are fetched, and test_joins and test_sqlite hold that.
@pytest.mark.parametrize("shop", ["eventual", pytest.param("global", marks=pytest.mark.soak)], indirect=True)
def test_as_in_postgresql(shop: Any) -> None:
    for table in flight_tables():
        table.fill(shop)
    differences = {recorded["sql"]: difference(shop, recorded) for recorded in RECORDED}
    assert len(differences) > 200
    assert {sql: told for sql, told in differences.items() if told} == {}
