"""Expressions have the values that PostgreSQL gives them, to the digit, or are refused.

If this fails, a query silently gives another value than its author knows from PostgreSQL. ``meaning.json`` has the
answers that PostgreSQL gave.
"""

from __future__ import annotations

import json
from typing import Any

import pytest
from tests.sql.in_process import InProcess
from tests.sql.meaning import ANSWERS, TABLES

from ourodb.cql.types import CqlType, parse_type
from ourodb.errors import RequestError
from ourodb.sql.translate.texts import write_interval

pytestmark = pytest.mark.slow

RECORDED = json.loads(ANSWERS.read_text())


@pytest.fixture(scope="module")
def joins() -> InProcess:
    return InProcess(TABLES)


def shown(type_: CqlType, cell: bytes | None) -> str:
    """As psql prints it."""
    if cell is None:
        return "\\N"
    name = type_.cql_name
    value: Any = type_.decode(cell)
    if name == "boolean":
        return "t" if value else "f"
    if name == "duration":
        return write_interval(value.months, value.days, value.nanoseconds // 1000)
    if name == "blob":
        return "\\x" + value.hex()
    if name in ("double", "float"):
        return repr(value)
    if name in ("timestamp", "date", "time", "decimal"):
        text = type_.literal(cell).strip("'")
        if name == "timestamp":
            text = text.replace("T", " ").removesuffix("Z").removesuffix("+0000")
        return text.rstrip("0").rstrip(".") if name in ("timestamp", "time") and "." in text else text
    return str(value)


def same(type_: str, cql: CqlType, expected: str, cell: bytes | None) -> bool:
    found = shown(cql, cell).removeprefix("+")
    if type_ == "timestamp with time zone":
        expected = expected.removesuffix("+00")
    if found == expected:
        return True
    if type_.startswith("timestamp") and "." in expected:
        # CQL has milliseconds.
        return found == expected[: expected.index(".") + 4].rstrip("0").rstrip(".")
    if "\\N" in (found, expected):
        return False
    if type_ in ("double precision", "real") or (type_ == "numeric" and cql.cql_name == "double"):
        # Averages of whole numbers are doubles.
        return float(expected) == pytest.approx(
            float(found), rel=1e-6 if type_ == "real" else 1e-15, nan_ok=True
        )
    if type_.endswith("[]"):
        element = cql.parts[0]
        return expected.strip("{}").split(",") == [
            shown(element, part).replace("\\N", "NULL") for part in cql.split(cell)
        ]
    return False


def difference(joins: InProcess, answer: dict[str, Any]) -> str:
    """In what the answer isn't PostgreSQL's; nothing if it is."""
    try:
        types, rows = joins.ask(answer["sql"])
    except RequestError as error:
        return "" if "error" in answer else f"refused: {error}"
    if "error" in answer:
        return f"{rows} instead of the error {answer['error']}"
    parsed = [parse_type(name) for name in types]
    found = [[shown(type_, cell) for type_, cell in zip(parsed, row, strict=True)] for row in rows]
    if len(rows) == len(answer["rows"]) and all(
        same(*each)
        for row, wanted in zip(rows, answer["rows"], strict=True)
        for each in zip(answer["types"], parsed, wanted, row, strict=True)
    ):
        return ""
    return f"{types} {found} instead of {answer['types']} {answer['rows']}"


def test_expressions_mean_what_they_mean_in_postgresql(joins: InProcess) -> None:
    differences = {answer["sql"]: difference(joins, answer) for answer in RECORDED}
    assert not {sql: found for sql, found in differences.items() if found}
