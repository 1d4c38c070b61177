"""Moments plus durations of months, days and nanoseconds.

Months are added on the calendar (the day is cut to the month's last), then days, then nanoseconds.

Source: Apache Cassandra 5, ``Duration.addTo``, ``TimestampType``, ``SimpleDateType``.
"""

from __future__ import annotations

import struct

from ourodb.cql.types.civil import MILLIS_PER_DAY, civil_from_days, days_from_civil, month_length
from ourodb.cql.types.duration import Duration, duration_text

_LONG = struct.Struct(">q")


def add_months(days: int, months: int) -> int:
    """Days since 1970, ``months`` later."""
    if not months:
        return days
    year, month, day = civil_from_days(days)
    month += year * 12 - 1 + months
    year, month = month // 12, month % 12 + 1
    return days_from_civil(year, month, min(day, month_length(year, month)))


def shift_millis(millis: int, months: int, days: int, nanos: int) -> int:
    """Milliseconds since 1970, later by months, days and nanoseconds."""
    day, within = divmod(millis, MILLIS_PER_DAY)
    whole = abs(nanos) // 1_000_000
    return (add_months(day, months) + days) * MILLIS_PER_DAY + within + (whole if nanos >= 0 else -whole)


def pack_millis(millis: int) -> bytes:
    """Encode a timestamp. Raises ValueError if it is out of range."""
    try:
        return _LONG.pack(millis)
    except struct.error:
        raise ValueError("the timestamp is out of range") from None


def check_precision(type_name: str, duration: Duration) -> None:
    """
    Raises:
        ValueError: the duration is finer than times of that type are.
    """
    if type_name == "date":
        unit, is_fine = "day", duration.nanoseconds != 0
    else:
        unit, is_fine = "millisecond", duration.nanoseconds % 1_000_000 != 0
    if is_fine:
        raise ValueError(f"The duration must have a {unit} precision. Was: {duration_text(duration)}")
