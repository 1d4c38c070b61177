"""``floor(moment, duration[, start])``: rounds down to a whole number of durations since ``start``, 1970 if not given.

Months are counted on the calendar: from the 31st, a month later is the last of a shorter one.

Source: Apache Cassandra 5, ``TimeFcts`` and ``Duration.floorTimestamp``; CASSANDRA-11871.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from functools import partial

from ourodb.base.ports import MS_NS
from ourodb.cql.types import native
from ourodb.cql.types.base import CqlType
from ourodb.cql.types.civil import MILLIS_PER_DAY, NANOS_PER_DAY, civil_from_days
from ourodb.cql.types.duration import DURATION, Duration, duration_text
from ourodb.errors import InvalidRequest
from ourodb.query.analysis.functions.calendar import add_months, pack_millis
from ourodb.query.analysis.functions.core import Function, null_on_null
from ourodb.query.analysis.functions.time import MILLIS_OF, date_of_millis

_LONG = struct.Struct(">q")


def _floor_millis(millis: int, duration: Duration, start: int) -> int:
    if start > millis:
        raise InvalidRequest("The floor function starting time is greater than the provided time")
    _check_sign(duration)
    length = duration.days * MILLIS_PER_DAY + duration.nanoseconds // MS_NS
    if not duration.months:
        return millis - (millis - start) % length if length else millis
    start_day, within = divmod(start, MILLIS_PER_DAY)

    def after(count: int) -> int:
        return add_months(start_day, count * duration.months) * MILLIS_PER_DAY + within + count * length

    low, high = 0, (_month(millis) - _month(start)) // duration.months
    if not length:
        return after(high)
    # Days and hours are on top of the months, so ``high`` may be too many.
    while low < high:
        middle = (low + high + 1) // 2
        if after(middle) > millis:
            high = middle - 1
        else:
            low = middle
    return after(low)


def _month(millis: int) -> int:
    year, month, _ = civil_from_days(millis // MILLIS_PER_DAY)
    return year * 12 + month


def _check_sign(duration: Duration) -> None:
    if min(duration) < 0:
        raise InvalidRequest("Negative durations are not supported by the floor function")


def _floor(
    source: CqlType, target: CqlType, value: bytes, length: bytes, start: bytes | None = None
) -> bytes | None:
    duration = DURATION.decode(length)
    if not value or duration is None or start == b"":
        return None
    is_date = target is native.DATE
    if duration.nanoseconds and (is_date or duration.nanoseconds % MS_NS):
        what, unit = ("floor on date values", "day") if is_date else ("floor", "millisecond")
        raise InvalidRequest(
            f"The {what} cannot be computed for the {duration_text(duration)} duration as precision is below 1 {unit}"
        )
    since = 0 if start is None else MILLIS_OF[target.cql_name](start)
    millis = _floor_millis(MILLIS_OF[source.cql_name](value), duration, since)
    try:
        return date_of_millis(millis) if is_date else pack_millis(millis)
    except ValueError as error:
        raise InvalidRequest(f"The floor cannot be computed: {error}") from None


def _floor_time(value: bytes, length: bytes) -> bytes | None:
    duration = DURATION.decode(length)
    if not value or duration is None:
        return None
    _check_sign(duration)
    if duration.months or duration.days or duration.nanoseconds > NANOS_PER_DAY:
        raise InvalidRequest(
            "For time values, the floor can only be computed for durations smaller that a day"
        )
    nanos = _LONG.unpack(value)[0]
    return _LONG.pack(nanos - nanos % duration.nanoseconds if duration.nanoseconds else nanos)


def functions() -> Iterator[Function]:
    for source in (native.TIMESTAMP, native.TIMEUUID, native.DATE):
        target = native.DATE if source is native.DATE else native.TIMESTAMP
        execute = null_on_null(partial(_floor, source, target))
        yield Function("floor", [source, native.DURATION], target, execute, is_monotonic=True)
        yield Function("floor", [source, native.DURATION, target], target, execute, is_monotonic=True)
    yield Function(
        "floor", [native.TIME, native.DURATION], native.TIME, null_on_null(_floor_time), is_monotonic=True
    )
