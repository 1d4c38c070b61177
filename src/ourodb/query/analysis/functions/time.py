"""Functions of time and uuids.

Bytes of time: a timestamp is a signed 64-bit count of milliseconds since 1970, a date an unsigned 32-bit count of days
with 2**31 at 1970-01-01, a time a signed 64-bit count of nanoseconds since midnight.

Source: Apache Cassandra 5, ``TimeFcts``, ``UuidFcts``.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterator
from dataclasses import replace

from ourodb.cql.types import native
from ourodb.cql.types.base import CqlType
from ourodb.cql.types.civil import DATE_EPOCH, MILLIS_PER_DAY
from ourodb.cql.types.timeuuid import max_timeuuid, min_timeuuid, timeuuid, timeuuid_to_millis
from ourodb.errors import InvalidRequest
from ourodb.query.analysis.functions.core import Environment, Execute, Function, null_on_null

_LONG = struct.Struct(">q")
_DATE = struct.Struct(">I")

_DAY_US = MILLIS_PER_DAY * 1000
_MULTICAST = 1 << 40
"""Set in a version 1 UUID's node when it is no network card's address (RFC 4122, 4.5)."""


def new_timeuuid(environment: Environment) -> bytes:
    """A version 1 UUID of this moment, unlike all others: 61 of its bits are drawn."""
    drawn = int.from_bytes(environment.random.bytes(8), "big")
    return timeuuid(
        environment.clock.wall_us() * 10, drawn & 0x3FFF, (drawn >> 14) & 0xFFFFFFFFFFFF | _MULTICAST
    )


def random_uuid(environment: Environment) -> bytes:
    """A version 4 UUID."""
    drawn = bytearray(environment.random.bytes(16))
    drawn[6] = drawn[6] & 0x0F | 0x40
    drawn[8] = drawn[8] & 0x3F | 0x80
    return bytes(drawn)


def date_of_millis(millis: int) -> bytes:
    """The date of a moment; dates outside of the type's range are refused."""
    day = millis // MILLIS_PER_DAY + DATE_EPOCH
    if not 0 <= day < 1 << 32:
        raise InvalidRequest(f"Input milliseconds out of bounds for type date: {millis}")
    return _DATE.pack(day)


def millis_of_date(value: bytes) -> int:
    return (int(_DATE.unpack(value)[0]) - DATE_EPOCH) * MILLIS_PER_DAY


def _millis_of_timestamp(value: bytes) -> int:
    return int(_LONG.unpack(value)[0])


MILLIS_OF: dict[str, Callable[[bytes], int]] = {
    "timeuuid": timeuuid_to_millis,
    "timestamp": _millis_of_timestamp,
    "date": millis_of_date,
}
"""By the type's name: milliseconds since 1970 of a (non-empty) value."""


def converting(source: CqlType, pack: Callable[[int], bytes]) -> Execute:
    """The function from a value of a type of time to what ``pack`` makes of its milliseconds."""
    to_millis = MILLIS_OF[source.cql_name]
    return null_on_null(lambda value: pack(to_millis(value)) if value else None)


def _of_now(name: str, type: CqlType, compute: Callable[[Environment], bytes]) -> Function:
    return Function(name, [], type, lambda arguments, environment: compute(environment), is_pure=False)


def _by_present_names() -> Iterator[Function]:
    timeuuid_type, timestamp, date = native.TIMEUUID, native.TIMESTAMP, native.DATE
    yield _of_now("now", timeuuid_type, new_timeuuid)
    yield _of_now("uuid", native.UUID, random_uuid)
    yield _of_now("current_timeuuid", timeuuid_type, new_timeuuid)
    yield _of_now("current_timestamp", timestamp, lambda world: _LONG.pack(world.clock.wall_us() // 1000))
    yield _of_now("current_date", date, lambda world: date_of_millis(world.clock.wall_us() // 1000))
    yield _of_now(
        "current_time", native.TIME, lambda world: _LONG.pack(world.clock.wall_us() % _DAY_US * 1000)
    )
    yield Function("min_timeuuid", [timestamp], timeuuid_type, converting(timestamp, min_timeuuid))
    yield Function("max_timeuuid", [timestamp], timeuuid_type, converting(timestamp, max_timeuuid))
    for name, sources, target in (
        ("to_date", (timeuuid_type, timestamp), date),
        ("to_timestamp", (timeuuid_type, date), timestamp),
        ("to_unix_timestamp", (timeuuid_type, timestamp, date), native.BIGINT),
        # Their names up to Cassandra 4, which applications still use.
        ("dateof", (timeuuid_type,), timestamp),
        ("unixtimestampof", (timeuuid_type,), native.BIGINT),
    ):
        pack = date_of_millis if target is date else _LONG.pack
        for source in sources:
            yield Function(name, [source], target, converting(source, pack), is_monotonic=True)


def functions() -> Iterator[Function]:
    """now(), uuid(), current_*(), min_/max_timeuuid(), to_*(); each also by its name without underscores."""
    for function in _by_present_names():
        yield function
        if "_" in function.name:
            yield replace(function, name=function.name.replace("_", ""))
