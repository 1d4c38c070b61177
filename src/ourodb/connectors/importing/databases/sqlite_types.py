"""Chooses the type of a SQLite column by what it holds, since any column may hold any value.

The declared type only says what the values mean: truths, amounts, or times. SQLite has no type for times; programs
store them as text, as seconds or milliseconds since 1970, or as Julian days. The unit of such numbers is guessed from
their size and written into the plan's options, so that it can be corrected, and stays the same for the whole import.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import Any, Final

from ourodb.connectors.importing.source import SourceColumn

UNITS: Final = {"julian days": (1.7e6, 5.4e6), "seconds": (1e8, 1e10), "milliseconds": (1e11, 1e13)}
"""With the numbers that suggest each."""

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_EPOCH_JULIAN_DAY: Final = 2_440_587.5
_MOMENT: Final = re.compile(
    r"\d{4}-\d\d-\d\d([ T]\d\d:\d\d(:\d\d(\.\d{1,6}0*)?)?(Z|[+-]\d\d:\d\d)?)?", re.ASCII
)
_EXACT_IN_DOUBLE: Final = 2**53
_WHEN_EMPTY: Final = (
    ("INT", "bigint"), ("CHAR", "text"), ("CLOB", "text"), ("TEXT", "text"), ("BLOB", "blob"), ("REAL", "double"),
    ("FLOA", "double"), ("DOUB", "double"), ("NUM", "decimal"), ("DEC", "decimal"), ("MONEY", "decimal"), ("", "text"),
)  # fmt: skip
"""The first that is part of the declared type counts, as in SQLite's rules of affinity."""


def moment(unit: str, value: Any) -> Any:
    """Turn a number into a time. Anything else stays as it is, and so does a number beyond the calendar."""
    if isinstance(value, (int, float)):
        with suppress(OverflowError):
            if unit == "julian days":
                # SQLite itself counts them in whole milliseconds.
                return _EPOCH + timedelta(milliseconds=round((value - _EPOCH_JULIAN_DAY) * 86_400_000))
            return _EPOCH + timedelta(**{unit: value})
    return value


class Survey:
    """What one column holds.

    Attributes:
        kinds: the classes of its values.
    """

    def __init__(self, name: str, declared: str) -> None:
        self.name = name
        self.declared = declared
        self.kinds: set[type] = set()
        self.has_nulls = False
        self._words = declared.upper()
        self._is_timed = "DATE" in self._words or "TIMESTAMP" in self._words
        self._has_clock = self._words != "DATE"
        self._least, self._greatest = float("inf"), float("-inf")
        self._units = set(UNITS)

    def add(self, values: Sequence[Any]) -> None:
        kinds = set(map(type, values))
        self.has_nulls |= type(None) in kinds
        self.kinds |= kinds - {type(None)}
        if kinds & {int, float}:
            numbers = [one for one in values if isinstance(one, (int, float))]
            self._least, self._greatest = min(self._least, *numbers), max(self._greatest, *numbers)
            if self._is_timed:
                # Programs write 0 for "never".
                self._units = {unit for unit in self._units if _are_within(numbers, *UNITS[unit])}
        if str in kinds and self._is_timed:
            self._is_timed = all(self._add_time(one) for one in set(values) if isinstance(one, str))

    def _add_time(self, text: str) -> bool:
        found = _MOMENT.fullmatch(text)
        if found is None:
            return False
        try:
            datetime.fromisoformat(text)
        except ValueError:
            return False
        self._has_clock |= found[1] is not None
        return True

    def column(self, *, is_key: bool) -> tuple[SourceColumn, str]:
        """The column, and the unit of its times if they are numbers.

        Times in a key stay as they are: two spellings of one time are two rows.
        """
        has_numbers = bool(self.kinds & {int, float})
        if (
            self._is_timed
            and not is_key
            and bytes not in self.kinds
            and (not has_numbers or len(self._units) == 1)
        ):
            unit = min(self._units) if has_numbers else ""
            type_ = "timestamp" if self._has_clock or unit else "date"
            # Text may have microseconds at any later write: Django leaves them out only where they are 0.
            is_text = type_ == "timestamp" and (str in self.kinds or not self.kinds)
            is_finer = is_text or (float in self.kinds and unit != "julian days")
            note = f"its numbers are read as {unit}; the plan's options say so" if unit else ""
            return SourceColumn(self.name, self.declared, type_, has_microseconds=is_finer, note=note), unit
        type_, note = self._plain()
        if not note and self.kinds and ("DATE" in self._words or "TIMESTAMP" in self._words):
            note = "times in a key stay as they are written" if is_key else "not all its values are times"
        return SourceColumn(self.name, self.declared, type_, note=note), ""

    def _plain(self) -> tuple[str, str]:
        declared = next(type_ for word, type_ in _WHEN_EMPTY if word in self._words)
        if "BOOL" in self._words and self.kinds <= {int} and self._least >= 0 and self._greatest <= 1:
            return "boolean", ""
        if not self.kinds:
            return declared, ""
        if bytes in self.kinds:
            advice = 'it holds bytes, or text that isn\'t UTF-8; for text, set the type "text" and name the encoding'
            return "blob", "" if declared == "blob" else advice
        if str in self.kinds:
            return "text", "" if len(self.kinds) == 1 else "it holds numbers and text"
        size = max(-self._least, self._greatest)
        if declared == "decimal" and size != float("inf"):
            return "decimal", ""
        if self.kinds == {int}:
            return "bigint", ""
        if self.kinds == {float} or size <= _EXACT_IN_DOUBLE:
            return "double", ""
        return "text" if size == float("inf") else "decimal", "it holds fractions and large integers"


def _are_within(numbers: Sequence[float], least: float, greatest: float) -> bool:
    return all(least <= number <= greatest for number in numbers if number)
