"""Calendar text: what CQL accepts for timestamps, dates and times, and how it prints them.

All in the proleptic Gregorian calendar and UTC; a timestamp without a zone is in UTC too (Cassandra takes the time
zone of the server there). ``zones`` knows what zones are called.

Source: Cassandra's ``TimestampSerializer``, ``SimpleDateSerializer`` and ``TimeSerializer``.
"""

from __future__ import annotations

import re
from datetime import date
from typing import Final

from ourodb.cql.types.zones import offset_seconds

DATE_EPOCH: Final = 1 << 31
"""The wire value of the Unix epoch's day."""

MILLIS_PER_DAY: Final = 86_400_000
NANOS_PER_DAY: Final = 86_400_000_000_000

_DAYS_PER_ERA: Final = 146_097
"""The calendar repeats itself every 400 years, so ``datetime`` needs to know only the first of these eras."""
_EPOCH_ORDINAL: Final = date(1970, 1, 1).toordinal()

_ZONE: Final = (
    r"(?P<zone>\ ?(?:Z|UTC|GMT|UT|Coordinated\ Universal\ Time|Greenwich\ Mean\ Time)"
    r"|\ ?[+-]\d\d(?::?\d\d)?)?(?:\ (?P<name>[A-Za-z][^ ].*))?"
)
_TIMESTAMP: Final = re.compile(
    r"(?P<year>-?\d{1,10})-(?P<month>\d\d?)-(?P<day>\d\d?)"
    r"[T\ ](?P<hour>\d\d?):(?P<minute>\d\d?)(?::(?P<second>\d\d?))?(?:\.(?P<fraction>\d{0,9}))?" + _ZONE,
    re.ASCII | re.IGNORECASE,
)
_DAY: Final = re.compile(r"(?P<year>\d{4})-(?P<month>\d\d)-(?P<day>\d\d)" + _ZONE, re.ASCII | re.IGNORECASE)
_DATE: Final = re.compile(r"(\d{4}|[+-]\d{4,10})-(\d\d)-(\d\d)", re.ASCII)
_TIME: Final = re.compile(r"\+?(\d{1,10}):\+?(\d{1,10}):\+?(\d{1,10})(?:\.(\d{1,9}))?", re.ASCII)


def days_from_civil(year: int, month: int, day: int) -> int:
    """Days since 1970-01-01; ``day`` isn't checked."""
    era, years = divmod(year - 1, 400)
    return era * _DAYS_PER_ERA + date(years + 1, month, 1).toordinal() + day - 1 - _EPOCH_ORDINAL


def civil_from_days(days: int) -> tuple[int, int, int]:
    """Year, month and day of a number of days since 1970-01-01."""
    era, days = divmod(days + _EPOCH_ORDINAL - 1, _DAYS_PER_ERA)
    found = date.fromordinal(days + 1)
    return era * 400 + found.year, found.month, found.day


def parse_timestamp(text: str) -> int | None:
    """Milliseconds since the epoch of ``yyyy-mm-dd[(T| )HH:MM[:SS[.fffffffff]]][zone]``, None for other text.

    Months, days, hours, minutes and seconds may have one digit where a time follows. As in Cassandra a day past the
    end of its month is the last of the month, and 24:00 is the end of the day.
    """
    match = _TIMESTAMP.fullmatch(text) or _DAY.fullmatch(text)
    if match is None:
        return None
    fields = match.groupdict()
    month, day = int(fields["month"]), int(fields["day"])
    if not (1 <= month <= 12 and 1 <= day <= 31):
        return None
    year = int(fields["year"])
    hour, minute = int(fields.get("hour") or 0), int(fields.get("minute") or 0)
    second = int(fields.get("second") or 0)
    millis = int((fields.get("fraction") or "")[:3].ljust(3, "0"))
    end_of_day = hour == 24 and not (minute or second or millis)
    if minute > 59 or second > 59 or (hour > 23 and not end_of_day):
        return None
    days = days_from_civil(year, month, min(day, month_length(year, month)))
    seconds = (hour * 60 + minute) * 60 + second
    if fields["name"] is None:
        offset = _zone_seconds(match["zone"])
    elif fields["zone"]:
        return None
    else:
        offset = offset_seconds(fields["name"], days + seconds // 86_400, seconds % 86_400)
    if offset is None:
        return None
    return (days * 86_400 + seconds - offset) * 1000 + millis


def parse_date(text: str) -> int | None:
    """Days since the epoch of ``yyyy-mm-dd``, with a sign for years outside 0000-9999; None for other text."""
    match = _DATE.fullmatch(text)
    if match is None:
        return None
    year, month, day = int(match[1]), int(match[2]), int(match[3])
    if not (1 <= month <= 12 and 1 <= day <= month_length(year, month)):
        return None
    return days_from_civil(year, month, day)


def parse_time(text: str) -> int | None:
    """Nanoseconds since midnight of ``hh:mm:ss[.fffffffff]``, None for other text."""
    match = _TIME.fullmatch(text.strip())
    if match is None:
        return None
    hour, minute, second = int(match[1]), int(match[2]), int(match[3])
    if hour > 23 or minute > 59 or second > 59:
        return None
    return ((hour * 60 + minute) * 60 + second) * 1_000_000_000 + int((match[4] or "").ljust(9, "0"))


def timestamp_text(millis: int) -> str:
    """``2011-02-03T04:05:06.789Z``."""
    days, millis = divmod(millis, MILLIS_PER_DAY)
    return f"{date_text(days)}T{time_text(millis * 1_000_000).removesuffix('000000')}Z"


def date_text(days: int) -> str:
    """``2011-02-03`` of days since the epoch; years outside 0000-9999 have a sign, as in ISO 8601."""
    year, month, day = civil_from_days(days)
    if 0 <= year <= 9999:
        return f"{year:04}-{month:02}-{day:02}"
    return f"{year:+05}-{month:02}-{day:02}"


def time_text(nanos: int) -> str:
    """``04:05:06.789000000``."""
    seconds, nanos = divmod(nanos, 1_000_000_000)
    minutes, second = divmod(seconds, 60)
    hour, minute = divmod(minutes, 60)
    return f"{hour:02}:{minute:02}:{second:02}.{nanos:09}"


def month_length(year: int, month: int) -> int:
    if month == 2:
        return 29 if year % 4 == 0 and (year % 100 != 0 or year % 400 == 0) else 28
    return 30 if month in (4, 6, 9, 11) else 31


def _zone_seconds(zone: str | None) -> int | None:
    """Seconds east of UTC; None when it's out of range."""
    if not zone or zone.lstrip()[0] not in "+-":
        return 0
    digits = zone.strip().replace(":", "")
    hours, minutes = int(digits[1:3]), int(digits[3:5] or 0)
    if hours > 18 or minutes > 59 or (hours == 18 and minutes):
        return None
    return (hours * 60 + minutes) * (-60 if digits[0] == "-" else 60)
