"""Writes a value of the feed as the text that a column of PostgreSQL reads: the inverse of
``connectors.importing.values``.

PostgreSQL parses that text as it parses a literal of an INSERT, with the column's length, precision and domain. So a
type that the import has kept as text needs no code here. A function raises ValueError for a value that has no such
text.

Source: PostgreSQL's manual, "Array Input and Output Syntax", "Composite Type Input and Output Syntax", "Date/Time
Input".
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Mapping
from datetime import UTC, datetime, timedelta, tzinfo
from decimal import Decimal
from functools import partial
from typing import Any, Final, NamedTuple

from ourodb.connectors.following.postgresql.catalog import Type
from ourodb.cql import types
from ourodb.cql.types import CqlType, ListType, MapType, SetType, TupleType, UserType, VectorType
from ourodb.cql.types.duration import parse_duration

Write = Callable[[Any], str]

JSONS: Final = ("json", "jsonb")

_TEXT: Final = Type("text")
_INTEGERS: Final = ("int2", "int4", "int8")
_DAY: Final = re.compile(r"([+-]?\d+)-(\d\d-\d\d)(?:T([\d:.]+)Z)?")
_HEX: Final = re.compile(r"\\x([0-9a-f]{2})*")
_DAY_NS: Final = 86_400 * 10**9


class Place(NamedTuple):
    """What the plan and the server say about a column.

    Attributes:
        zone: of its times, if they have none.
        encoding: of its text, if that isn't the server's.
        codec: Python's name of the server's encoding.
        money_point: the decimal sign of the server's currency.
    """

    zone: tzinfo = UTC
    encoding: str = ""
    codec: str = "utf-8"
    money_point: str = "."


def cql_type(text: str, fields: Mapping[str, Mapping[str, str]]) -> CqlType:
    """Parse a type of the feed's line about columns, which has the ``fields`` of the user-defined ones."""

    def user_type(_: str | None, name: str) -> UserType:
        own = fields.get(name, {"unknown": "blob"})
        return UserType("", name, tuple(own), tuple(cql_type(one, fields) for one in own.values()))

    return types.parse_type(text, user_type)


def writer(found: CqlType, wanted: Type, place: Place) -> Write:
    """The function for the values of one column, apart from null."""
    if found in (types.TEXT, types.ASCII):
        return _of_text(wanted, place)
    if found == types.BLOB:
        if wanted.name == "bytea":
            return lambda value: "\\x" + value[2:]
        return lambda value: bytes.fromhex(value[2:]).decode(place.codec, "surrogateescape")
    if wanted.name in JSONS and found not in (types.DECIMAL, types.VARINT):
        return _json
    if isinstance(found, (ListType, SetType, VectorType)) and wanted.element is not None:
        is_nested = (
            isinstance(found.element, (ListType, SetType, VectorType)) and wanted.element.name not in JSONS
        )
        inner = writer(found.element, wanted if is_nested else wanted.element, place)
        return partial(
            _array, inner if is_nested else lambda one: _quoted(inner(one)), wanted.element.delimiter
        )
    if isinstance(found, (TupleType, UserType)) and (wanted.fields or wanted.name == "point"):
        return _of_fields(found, wanted, place)
    if isinstance(found, MapType) and wanted.name == "hstore":
        return partial(_hstore, writer(found.element, _TEXT, place))
    if found.parts:
        return _json
    return _of_scalar(found, wanted, place)


def _of_scalar(found: CqlType, wanted: Type, place: Place) -> Write:
    if found == types.TIMESTAMP:
        return partial(timestamp, wanted, place.zone)
    if found == types.DATE:
        return _in_era
    if found == types.DURATION:
        return _clock_of if wanted.name == "time" else _interval
    if found == types.BOOLEAN:
        no, yes = ("0", "1") if wanted.name in (*_INTEGERS, "bit", "numeric") else ("false", "true")
        return lambda value: value if value == "" else yes if value else no
    if wanted.name == "money":
        return lambda value: _plain(str(value).upper()).replace(".", place.money_point)
    if found in (types.DECIMAL, types.FLOAT, types.DOUBLE) and wanted.name in _INTEGERS:
        return _whole
    return _plain if found == types.DECIMAL else str


def _of_text(wanted: Type, place: Place) -> Write:
    """The import leaves such a value as PostgreSQL has printed it, unless the plan names an encoding."""
    encoding = place.encoding or "utf-8"
    if wanted.name == "bytea":
        is_printed = not place.encoding
        return lambda text: (
            text if is_printed and _HEX.fullmatch(text) else "\\x" + text.encode(encoding).hex()
        )
    if place.encoding:
        return lambda text: text.encode(encoding).decode(place.codec, "surrogateescape")
    return str


def _json(value: Any) -> str:
    return json.dumps(value, ensure_ascii=False)


def _plain(text: str) -> str:
    """Without an exponent, unless that would take pages."""
    return format(Decimal(text), "f") if re.search(r"E[+-]?\d{1,3}$", text) else text


def _whole(value: Any) -> str:
    return re.sub(r"\.0*$", "", _plain(str(value).upper()))


# Times


def timestamp(wanted: Type, zone: tzinfo, text: str, microseconds: int = 0) -> str:
    """A column without a zone gets the time that the clocks of ``zone`` showed."""
    if not 0 <= microseconds <= 999:
        raise ValueError(f"its microseconds are {microseconds}, not 0 to 999")
    if wanted.name == "timestamptz":
        return _in_era(text, f"{microseconds:03}+00")
    if zone is UTC:
        return _in_era(text, f"{microseconds:03}")
    moment = datetime.fromisoformat(text) + timedelta(microseconds=microseconds)
    return moment.astimezone(zone).replace(tzinfo=None).isoformat(" ")


def _in_era(text: str, more: str = "") -> str:
    """ISO 8601's year 0 is 1 BC."""
    found = _DAY.fullmatch(text)
    if found is None:
        raise ValueError(f"{text!r} is no date")
    year, clock = int(found[1]), f" {found[3]}{more}" if found[3] else ""
    return f"{year:04}-{found[2]}{clock}" if year > 0 else f"{1 - year:04}-{found[2]}{clock} BC"


def _interval(text: str) -> str:
    months, days, nanoseconds = parse_duration(text or "0s")
    return f"{months:+} months {days:+} days {'-' if nanoseconds < 0 else '+'}{_clock(abs(nanoseconds))}"


def _clock_of(text: str) -> str:
    months, days, nanoseconds = parse_duration(text or "0s")
    if months or days < 0 or nanoseconds < 0:
        raise ValueError(f"{text} is no time of day")
    return _clock(days * _DAY_NS + nanoseconds)


def _clock(nanoseconds: int) -> str:
    seconds, fraction = divmod(nanoseconds, 10**9)
    return f"{seconds // 3600:02}:{seconds // 60 % 60:02}:{seconds % 60:02}.{fraction:09}"


# Values inside values


def _quoted(text: str) -> str:
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'


def _array(write: Write, delimiter: str, values: list[Any]) -> str:
    return "{" + delimiter.join("NULL" if one is None else write(one) for one in values) + "}"


def _of_fields(found: TupleType | UserType, wanted: Type, place: Place) -> Write:
    if not wanted.fields:
        return lambda value: f"({','.join(map(str, value.values() if isinstance(value, dict) else value))})"
    names = [name for name, _ in wanted.fields]
    own: Any = found.field_names if isinstance(found, UserType) else range(len(found.components))
    # Fields go by their names if these are the same, and else by their order.
    order = names if set(own) == set(names) else list(own)
    parts = dict(zip(own, found.components, strict=True))
    writers = [
        (at, writer(parts[at], wanted.fields[min(number, len(names) - 1)][1], place))
        for number, at in enumerate(order)
    ]
    return lambda value: (
        "(" + ",".join("" if value[at] is None else _quoted(write(value[at])) for at, write in writers) + ")"
    )


def _hstore(write: Write, entries: Mapping[str, Any]) -> str:
    return ",".join(f"{_quoted(key)}=>{_quoted(write(one))}" for key, one in entries.items())
