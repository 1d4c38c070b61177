"""Reads a batch of one column's cells, with the results of ``readings`` but fewer calls.

A column with few distinct cells reads each once. One whose cells are all in Python's own spelling goes to Python's
parser, after one regular expression has checked them together.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import date, datetime
from decimal import Decimal
from typing import Any, Final

from ourodb.connectors.importing.files.options import Options
from ourodb.connectors.importing.files.readings import TEXT_TYPES, reading

_WHOLE: Final = r"-?[0-9]{1,18}+"
_FRACTION: Final = rf"{_WHOLE}(?:\.[0-9]{{1,30}}+)?+"
_DAY: Final = r"[0-9]{4}-[0-9]{2}-[0-9]{2}"
_MOMENT: Final = (
    _DAY + r"[T ](?:[01][0-9]|2[0-3]):[0-9]{2}:[0-9]{2}(?:\.[0-9]{1,6})?(?:Z|[-+][0-9]{2}:[0-5][0-9])?"
)
_SPELLINGS: Final[dict[str, tuple[str, Callable[[str], Any]]]] = {
    "int": (_WHOLE, int),
    "bigint": (_WHOLE, int),
    "decimal": (_FRACTION, Decimal),
    "double": (_FRACTION, float),
    "date": (_DAY, date.fromisoformat),
    "timestamp": (_MOMENT, datetime.fromisoformat),
}


class ColumnReading:
    """Attributes:
    one: reads a single cell.
    """

    def __init__(self, cql_type: str, column: str, options: Options, *, is_typed: bool) -> None:
        self.one = reading(cql_type, column, options, is_typed=is_typed)
        self._nulls = {"", *(word.strip() for word in (options.get("nulls", column) or "").split("|"))}
        self._is_text = cql_type in TEXT_TYPES
        spelling, self._parse = _SPELLINGS.get(cql_type, ("", str))
        if spelling == _FRACTION and options.get("decimal", column) != "point":
            spelling = _WHOLE
        self._lines = re.compile(rf"(?:{spelling}\n)*+") if spelling else None

    def all(self, cells: Sequence[str]) -> Sequence[Any]:
        """Raises Unfit if any cell is."""
        # Subclasses of ``str`` mean something else than the equal text.
        if set(map(type, cells)) != {str}:
            return list(map(self.one, cells))
        distinct = set(cells)
        nulls = distinct & self._nulls
        if not nulls and (self._is_text or 2 * len(distinct) > len(cells)):
            return self._values(cells)
        others = list(distinct - nulls)
        values = dict(zip(others, self._values(others), strict=True)) | {one: self.one(one) for one in nulls}
        return list(map(values.__getitem__, cells))

    def _values(self, cells: Sequence[str]) -> Sequence[Any]:
        if self._is_text:
            return cells
        if self._lines is not None:
            text = "\n".join(cells) + "\n"
            if text.count("\n") == len(cells) and self._lines.fullmatch(text):
                with suppress(ValueError):
                    return list(map(self._parse, cells))
        return list(map(self.one, cells))
