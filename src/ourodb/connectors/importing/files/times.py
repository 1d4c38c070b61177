"""Dates, times and zones as people write them. What is left out or unclear is never filled in from the clock."""

from __future__ import annotations

import re
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from typing import Final

ORDERS: Final = ("dmy", "mdy", "ymd")
FIRST_YEAR: Final = 1969
"""Years of two digits are from this one to 99 years later, as in POSIX."""

_MONTH_NAMES: Final = (
    "january januar jänner janvier enero gennaio janeiro januari",
    "february februar février febrero febbraio fevereiro februari",
    "march märz mrz mars marzo março maart mrt",
    "april avril abril aprile",
    "may mai mayo maggio maio mei",
    "june juni juin junio giugno junho",
    "july juli juillet julio luglio julho",
    "august août agosto augustus",
    "september septembre septiembre settembre setembro",
    "october oktober octobre octubre ottobre outubro",
    "november novembre noviembre novembro",
    "december dezember décembre diciembre dicembre dezembro",
)
_MONTHS: Final = {
    name[:length]: number
    for number, names in enumerate(_MONTH_NAMES, 1)
    for name in names.split()
    for length in (3, 4, 5, len(name))
    if name[:length] != "jui"
}
_ZONE_HOURS: Final = {
    **dict.fromkeys(("Z", "UT", "UTC", "GMT", "WET"), 0),
    "WEST": 1,
    "CET": 1,
    "MEZ": 1,
    "CEST": 2,
    "MESZ": 2,
    "EET": 2,
    "EEST": 3,
    "JST": 9,
    "AEST": 10,
    "AEDT": 11,
    "EDT": -4,
    "EST": -5,
    "MDT": -6,
    "MST": -7,
    "PDT": -7,
    "PST": -8,
}
"""CST, IST and BST are missing: each stands for several zones."""

_ISO: Final = re.compile(
    r"\d{4}-\d\d-\d\d(?:[T ]\d\d:\d\d:\d\d(?:\.\d{1,6})?(?:Z|[-+]\d\d:[0-5]\d)?)?", re.ASCII
)
_COMPACT: Final = re.compile(r"\d{8}(?:T\d{6}(?:Z|[-+]\d{4})?)?", re.ASCII)
_CLOCK: Final = r"(\d\d?)(?::(\d\d)(?::(\d\d)(?:[.,](\d+))?)?|(?= ?[ap]\.?m))(?: ?([ap])\.?m\.?)?"
_TIME: Final = re.compile(_CLOCK, re.ASCII | re.IGNORECASE)
_TIME_IN_MOMENT: Final = re.compile(
    rf"(?:,? (?:at |um |- )?|(?<=\d)T){_CLOCK}(?: Uhr)? ?([a-z]{{1,4}})? ?(?:([-+])(\d\d?)(?::?([0-5]\d))?)?"
    r"(?: ?(\([a-z ]+\)|\[[\w/]+\]|UTC))?( \d{4})?$",
    re.ASCII | re.IGNORECASE,
)
_WEEKDAY: Final = re.compile(r"(?:mon|tue|wed|thu|fri|sat|sun)(?:s|rs?|nes|ur)?(?:day)?\.?,? ", re.IGNORECASE)
_NUMERIC: Final = re.compile(r"(\d{4}|\d\d?)([-/.]) ?(\d\d?)\2 ?(\d{4}|\d\d?)\.?", re.ASCII)
_EASTERN: Final = re.compile(r"(\d{4})[年년] ?(\d\d?)[月월] ?(\d\d?)[日일]", re.ASCII)
_YEAR_LAST: Final = re.compile(r"\d\d?[-/.] ?\d", re.ASCII)
_NAME: Final = r"(?P<month>[^\W\d_]{3,10})\.?"
_DAY: Final = r"(?P<day>[0-9]{1,2})(?:st|nd|rd|th|er|\.)?"
_YEAR: Final = r"(?P<year>[0-9]{4}|[0-9]{2})"
_NAMED: Final = (
    re.compile(rf"{_DAY}(?: de | of |[-/ ])?{_NAME}(?: de |, |[-/ ])?{_YEAR}"),
    re.compile(rf"{_NAME}[-/ ]{_DAY}(?:, ?|[-/ ]){_YEAR}"),
    re.compile(rf"(?P<year>[0-9]{{4}})[-/ ]{_NAME}[-/ ]{_DAY}"),
)


def depends_on_order(text: str) -> bool:
    return _YEAR_LAST.match(_without_weekday(text)) is not None


def has_short_year(text: str) -> bool:
    return not text[:4].isdigit() and re.search(r"(?<![\d:])(?<!:\d\d[.,+-])\d{4}(?![\d:])", text) is None


def is_dotted(text: str) -> bool:
    return re.match(r"\d\d?\.", text) is not None


def read_time(text: str) -> time:
    """Raises ValueError, as all readers here."""
    found = _TIME.fullmatch(" ".join(text.split()))
    if not found:
        raise ValueError
    return _time(*found.groups(""))


def read_moment(text: str, order: str, first_year: int = FIRST_YEAR) -> date | datetime:
    """Return a date if the text has no time, and a naive datetime if it has no zone."""
    if _ISO.fullmatch(text) or _COMPACT.fullmatch(text):
        return date.fromisoformat(text) if len(text) <= 10 else datetime.fromisoformat(text)
    if len(text) > 80:
        raise ValueError
    text = _without_weekday(" ".join(text.split()))
    found = _TIME_IN_MOMENT.search(text)
    if not found:
        return _date(text, order, first_year)
    *clock, zone, sign, hours, minutes, remark, year = found.groups("")
    zone = zone or ("" if sign else remark.strip("()[]"))
    day = _date(text[: found.start()] + year, order, first_year)
    return datetime.combine(day, _time(*clock), _zone(zone.upper(), sign, hours, minutes))


def read_serial(number: Decimal, epoch: str) -> datetime:
    """Read a spreadsheet's count of days, to the millisecond, or a time of Unix."""
    if not number.is_finite() or abs(number) > 10**15:
        raise ValueError
    try:
        if epoch in ("seconds", "milliseconds"):
            microseconds = number * (10**6 if epoch == "seconds" else 10**3)
            if microseconds % 1:
                raise ValueError
            return datetime.fromtimestamp(0, UTC) + timedelta(microseconds=int(microseconds))
        # Excel counts a 29 February 1900, which didn't exist.
        if epoch == "1900" and number < 61:
            raise ValueError
        start = datetime.fromisoformat("1899-12-30" if epoch == "1900" else "1904-01-01")
        return start + timedelta(milliseconds=round(number * 86_400_000))
    except OverflowError:
        raise ValueError from None


def _without_weekday(text: str) -> str:
    found = _WEEKDAY.match(text)
    return text[found.end() :] if found else text


def _time(hours: str, minutes: str, seconds: str, fraction: str, half: str) -> time:
    hour = int(hours)
    if fraction[6:].strip("0") or (half and not 1 <= hour <= 12):
        raise ValueError
    if half:
        hour = hour % 12 + (12 if half in "pP" else 0)
    return time(hour, int(minutes or 0), int(seconds or 0), int(fraction[:6].ljust(6, "0")))


def _zone(name: str, sign: str, hours: str, minutes: str) -> timezone | None:
    if name and (name not in _ZONE_HOURS or (sign and _ZONE_HOURS[name])):
        raise ValueError
    if sign:
        offset = timedelta(hours=int(hours), minutes=int(minutes or 0))
        return timezone(-offset if sign == "-" else offset) if offset else UTC
    return timezone(timedelta(hours=_ZONE_HOURS[name])) if name else None


def _date(text: str, order: str, first_year: int) -> date:
    if found := _NUMERIC.fullmatch(text):
        first, mark, second, third = found.groups()
        if len(first) == 4 or order == "ymd":
            year, month, day = first, second, third
        else:
            day, month, year = (first, second, third) if order == "dmy" else (second, first, third)
        # 1.2.10 is a version.
        if len(year) == 1 or len(day) == 4 or (mark == "." and len(year) == 2 and len(text) < 8):
            raise ValueError
        return date(_year(year, first_year), int(month), int(day))
    if found := _EASTERN.fullmatch(text):
        return date(*map(int, found.groups()))
    for pattern in _NAMED:
        found = pattern.fullmatch(text)
        if found and found["month"].lower() in _MONTHS:
            return date(_year(found["year"], first_year), _MONTHS[found["month"].lower()], int(found["day"]))
    raise ValueError


def _year(digits: str, first_year: int) -> int:
    return int(digits) if len(digits) == 4 else first_year + (int(digits) - first_year) % 100
