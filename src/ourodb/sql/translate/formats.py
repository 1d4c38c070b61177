"""``to_char``: dates and numbers by PostgreSQL's templates.

Source: PostgreSQL 15 documentation, section 9.8, "Data Type Formatting Functions".
"""

from __future__ import annotations

import datetime as dt
import re
from collections.abc import Callable
from decimal import ROUND_HALF_UP, Decimal
from functools import lru_cache
from typing import Final

from ourodb.errors import InvalidRequest
from ourodb.sql.translate.numeric import Function

_EPOCH: Final = dt.datetime(1970, 1, 1, tzinfo=dt.UTC)
_ROMAN: Final = ("I", "II", "III", "IV", "V", "VI", "VII", "VIII", "IX", "X", "XI", "XII")
_JULIAN: Final = 1_721_425
"""Days of the Julian period before ``dt`` begins to count."""

Moment = dt.datetime
_NUMBERS: Final[dict[str, tuple[int, Callable[[Moment], int]]]] = {
    "YYYY": (4, lambda at: at.year),
    "YYY": (3, lambda at: at.year % 1000),
    "YY": (2, lambda at: at.year % 100),
    "Y": (1, lambda at: at.year % 10),
    "IYYY": (4, lambda at: at.isocalendar()[0]),
    "IYY": (3, lambda at: at.isocalendar()[0] % 1000),
    "IY": (2, lambda at: at.isocalendar()[0] % 100),
    "I": (1, lambda at: at.isocalendar()[0] % 10),
    "MM": (2, lambda at: at.month),
    "DDD": (3, lambda at: at.timetuple().tm_yday),
    "DD": (2, lambda at: at.day),
    "D": (1, lambda at: at.isoweekday() % 7 + 1),
    "ID": (1, lambda at: at.isoweekday()),
    "WW": (2, lambda at: (at.timetuple().tm_yday - 1) // 7 + 1),
    "IW": (2, lambda at: at.isocalendar()[1]),
    "W": (1, lambda at: (at.day - 1) // 7 + 1),
    "CC": (2, lambda at: (at.year - 1) // 100 + 1),
    "J": (1, lambda at: at.toordinal() + _JULIAN),
    "Q": (1, lambda at: (at.month - 1) // 3 + 1),
    "HH24": (2, lambda at: at.hour),
    "HH12": (2, lambda at: at.hour % 12 or 12),
    "HH": (2, lambda at: at.hour % 12 or 12),
    "MI": (2, lambda at: at.minute),
    "SSSSS": (1, lambda at: (at.hour * 60 + at.minute) * 60 + at.second),
    "SSSS": (1, lambda at: (at.hour * 60 + at.minute) * 60 + at.second),
    "SS": (2, lambda at: at.second),
    "MS": (3, lambda at: at.microsecond // 1000),
    "US": (6, lambda at: at.microsecond),
}
"""By pattern: digits and value."""
_WORDS: Final[dict[str, tuple[int, Callable[[Moment], str]]]] = {
    "MONTH": (9, lambda at: at.strftime("%B")),
    "MON": (0, lambda at: at.strftime("%b")),
    "DAY": (9, lambda at: at.strftime("%A")),
    "DY": (0, lambda at: at.strftime("%a")),
    "RM": (4, lambda at: _ROMAN[at.month - 1]),
    "AM": (0, lambda at: "AM" if at.hour < 12 else "PM"),
    "PM": (0, lambda at: "AM" if at.hour < 12 else "PM"),
    "A.M.": (0, lambda at: "A.M." if at.hour < 12 else "P.M."),
    "P.M.": (0, lambda at: "A.M." if at.hour < 12 else "P.M."),
    "AD": (0, lambda _: "AD"),
    "BC": (0, lambda _: "AD"),
    "TZ": (0, lambda _: "UTC"),
    "OF": (0, lambda _: "+00"),
}
"""By pattern: width and value; they are written as their pattern is: MONTH, Month, month."""
_PATTERNS: Final = "|".join(map(re.escape, sorted((*_NUMBERS, *_WORDS), key=len, reverse=True)))
_ITEM: Final = re.compile(
    rf'(?P<fm>FM)?(?:(?P<item>{_PATTERNS})(?P<th>TH)?)|"(?P<quoted>(?:[^"\\]|\\.)*)"|(?P<other>.)',
    re.DOTALL | re.IGNORECASE,
)


def moment_text(microseconds: int, template: str) -> str:
    """Format a date or timestamp. Raises InvalidRequest outside the years 1 to 9999."""
    try:
        at = _EPOCH + dt.timedelta(microseconds=microseconds)
    except OverflowError:
        raise InvalidRequest("to_char takes years from 1 to 9999") from None
    return "".join([write(at) for write in _of_moments(template)])


@lru_cache(500)
def _of_moments(template: str) -> list[Callable[[Moment], str]]:
    return [_writer(match) for match in _ITEM.finditer(template)]


def _writer(match: re.Match[str]) -> Callable[[Moment], str]:
    if match["item"] is None:
        plain = match["other"] if match["quoted"] is None else re.sub(r"\\(.)", r"\1", match["quoted"])
        return lambda _: plain
    item, is_filled = match["item"], match["fm"] is None
    if item.upper() in _NUMBERS:
        digits, number = _NUMBERS[item.upper()]
        width = digits if is_filled or item.upper() in ("MS", "US") else 1
        ending = match["th"]

        def write(at: Moment) -> str:
            value = number(at)
            return f"{value:0{width}}{_ordinal(value, ending) if ending else ''}"

        return write
    padded, word = _WORDS[item.upper()]
    width = padded if is_filled else 0
    spelled: Callable[[str], str] = (
        str.lower if item[0].islower() else str.upper if item[1:2].isupper() or item[1:2] == "." else str
    )
    return lambda at: spelled(word(at)).ljust(width)


def _ordinal(value: int, as_written: str) -> str:
    ending = "th" if value % 100 in (11, 12, 13) else {1: "st", 2: "nd", 3: "rd"}.get(value % 10, "th")
    return ending.upper() if as_written.isupper() else ending


# Numbers

_NUMERIC: Final = re.compile(r'FM|MI|PL|SG|PR|[90.,DGSL]|"(?:[^"\\]|\\.)*"|.', re.DOTALL | re.IGNORECASE)


def number_text(written: str, template: str) -> str:
    """Format a number, given as text. Raises InvalidRequest for an unsupported pattern."""
    items = [item.upper() if item[0] != '"' else item for item in _NUMERIC.findall(template)]
    if {"EEEE", "V", "TH", "RN"} & set(re.findall(r"EEEE|V|TH|RN", template.upper())):
        raise InvalidRequest("to_char can't write numbers by EEEE, RN, TH or V")
    is_short = "FM" in items
    items = ["." if item == "D" else "," if item == "G" else item for item in items if item != "FM"]
    point = items.index(".") if "." in items else len(items)
    places = [item in "90" for item in items]
    whole, after = sum(places[:point]), sum(places[point:])
    value = Decimal(written)
    if not value.is_finite():
        raise InvalidRequest("to_char takes finite numbers")
    value = value.quantize(Decimal(1).scaleb(-after), ROUND_HALF_UP)
    digits, _, fraction = format(abs(value), "f").partition(".")
    digits = digits.lstrip("0") or ("0" if point == len(items) else "")
    is_below = value < 0
    if len(digits) > whole:
        digits, fraction = "#" * whole, "#" * after
    digits = digits.rjust(whole)
    least = max((index for index, item in enumerate(items) if item == "0"), default=-1)
    return _filled(items, point, digits, fraction, least, is_below=is_below, is_short=is_short)


def _filled(
    items: list[str], point: int, digits: str, fraction: str, least: int, *, is_below: bool, is_short: bool
) -> str:
    """
    Args:
        least: the last place that has a digit in any case.
    """
    signs = {"MI": "-" if is_below else " ", "PL": " " if is_below else "+", "SG": "-" if is_below else "+"}
    has_sign = any(item in signs or item in ("S", "PR") for item in items)
    sign = "" if has_sign else "-" if is_below else " "
    if items[:1] == ["S"]:
        sign = signs["SG"]
    made, has_begun, place = "", False, 0
    for index, item in enumerate(items):
        if index < point and item in ("9", "0"):
            digit = digits[place]
            place += 1
            if digit == " " and (item == "0" or has_begun):
                digit = "0"
            if digit != " " and not has_begun:
                has_begun, made = True, made + sign
            made += digit
        elif item == ",":
            made += "," if has_begun else " "
        elif item == ".":
            if not has_begun:
                has_begun, made = True, made + sign
            place, made = 0, made + "."
        elif item in ("9", "0"):
            if not is_short or index <= least or fraction[place:].strip("0"):
                made += fraction[place]
            place += 1
        elif item in signs:
            made += signs[item]
        elif item == "S":
            made += signs["SG"] if index else ""
        elif item == "PR":
            made = f"<{made.strip()}>".rjust(len(made) + 2) if is_below else f" {made} "
        elif item != "L":
            made += item.strip('"') if item[0] == '"' else item
    if not is_short:
        return made
    made = made.replace(" ", "")
    return made if re.search(r"[\d#]", made) else f"0{made}"


def functions() -> dict[str, Function]:
    """Return the functions to register in DuckDB, in the form of ``numeric.functions``."""
    return {
        "moment_text": (moment_text, ["BIGINT", "VARCHAR"], "VARCHAR"),
        "number_text": (number_text, ["VARCHAR", "VARCHAR"], "VARCHAR"),
    }
