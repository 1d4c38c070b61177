"""Chooses how Parquet holds a column: in a type of its own if that keeps all values, and else as their text.

A value counts as kept only if pandas and DuckDB can read it too. So years are 1 to 9999, and times have microseconds.
"""

from __future__ import annotations

from typing import Any, Final

import numpy as np

from ourodb.connectors.importing.spelled import text_writer
from ourodb.cql.types import TEXT, CqlType, MapType, UserType
from ourodb.cql.types.civil import DATE_EPOCH, MILLIS_PER_DAY, NANOS_PER_DAY, days_from_civil
from ourodb.sql.fetch import arrow
from ourodb.sql.fetch.cells import STRINGS, WHOLE, Cells
from ourodb.sql.translate.kinds import DIGITS_MAX

_DAYS: Final = (days_from_civil(1, 1, 1), days_from_civil(10_000, 1, 1))
_SPANS: Final = {
    "date": [day + DATE_EPOCH for day in _DAYS],
    "timestamp": [day * MILLIS_PER_DAY for day in _DAYS],
    "time": [0, NANOS_PER_DAY],
}
_KEYS: Final = (*WHOLE, *STRINGS, "boolean", "uuid", "timeuuid", "inet", "varint")
"""DuckDB would take other keys of a map for equal, such as 0.0 and -0.0."""


class ParquetColumn:
    """Attributes:
    misfit: the values that made it text, if any did.
    """

    def __init__(self, name: str, type_: CqlType) -> None:
        self.name = name
        self.misfit = ""
        self._type = type_
        self._is_text = not _has_counterpart(type_)
        self._scale: int | None = None

    def adapt(self, cells: Cells) -> bool:
        """Make room for these cells too; return whether that changes the column's type in the file."""
        if self._is_text:
            return False
        scale = self._scale or 0
        self.misfit = self._misfit(self._type, cells)
        self._is_text = bool(self.misfit)
        return self._is_text or scale != (self._scale or 0)

    def arrow_type(self) -> Any:
        return arrow.arrow_type(TEXT if self._is_text else self._type, self._scale or 0)

    def array(self, cells: Cells) -> Any:
        if not self._is_text:
            return arrow.column(self._type, cells, self.name, self._scale or 0)
        write = text_writer(self._type)
        texts = [None if cell is None else write(cell).encode() for cell in cells.listed()]
        return arrow.column(TEXT, Cells.of(texts), self.name)

    def _misfit(self, type_: CqlType, cells: Cells) -> str:
        kind = type_.cql_name
        if kind not in STRINGS and not cells.lengths.all():
            return "values of no bytes"
        if kind in _SPANS and cells.data:
            numbers, (least, end) = np.frombuffer(cells.data, WHOLE[kind]), _SPANS[kind]
            if not least <= int(numbers.min()) <= int(numbers.max()) < end:
                return "times beyond a day" if kind == "time" else "years outside 1 to 9999"
            if kind == "time" and (numbers % 1000).any():
                return "nanoseconds"
        if kind in ("decimal", "varint") and cells.data:
            return self._misfit_of_numbers(cells, has_scales=kind == "decimal")
        return next(filter(None, map(self._misfit, type_.parts, arrow.inside(type_, cells))), "")

    def _misfit_of_numbers(self, cells: Cells, *, has_scales: bool) -> str:
        skipped = 4 * has_scales
        if has_scales:
            scales = cells.scales()[cells.lengths > 0]
            self._scale = int(scales[0]) if self._scale is None else self._scale
            if (scales != self._scale).any():
                return "different numbers of decimal places"
            if not 0 <= self._scale <= DIGITS_MAX:
                return "numbers with exponents"
        if cells.lengths.max() - skipped > arrow.SHORT_BYTES_MAX and any(
            abs(int.from_bytes(cell[skipped:], signed=True)) >= 10**DIGITS_MAX
            for cell in cells.listed()
            if cell
        ):
            return f"numbers of more than {DIGITS_MAX} digits"
        return ""


def _has_counterpart(type_: CqlType) -> bool:
    if isinstance(type_, MapType) and type_.key.cql_name not in _KEYS:
        return False
    if isinstance(type_, UserType) and len(set(map(str.lower, type_.field_names))) < len(type_.parts):
        return False
    if type_.parts:
        # pandas can't read a file that has a list of UUIDs.
        return all(
            _has_counterpart(part) and part.cql_name not in ("uuid", "timeuuid") for part in type_.parts
        )
    return type_.cql_name in (*_KEYS, "float", "double", "decimal")
