"""Turns a source's Python values into cells. A value is kept exactly, or it is ``Unfit``.

None is null, and a ``Cell`` is taken as it is. Beside these, a column takes:

| CQL type | Python values |
| --- | --- |
| tinyint to bigint, varint | int, bool; a Decimal or float without a fraction |
| decimal | a finite Decimal, int, float (as it prints) |
| float, double | float, int, Decimal, if the type prints the same number |
| boolean | bool, 0 and 1 |
| text, ascii | str; bytes, in ``Column.encoding`` or UTF-8; all others as they print, lists and dicts as JSON |
| blob | bytes, bytearray, memoryview; str as UTF-8 |
| timestamp | datetime (one without a zone is in ``Column.zone``), date |
| date, time | date, a datetime at midnight; time without a zone, a timedelta within a day |
| duration | ``Duration``, timedelta |
| uuid, timeuuid, inet | UUID, 16 bytes; an address of ``ipaddress`` |
| list, set, vector, tuple, map | list, tuple or set; dict or pairs. Only a tuple may have nulls inside |

The simple types also take a str in the usual form (ISO 8601 for times), as SQLite has them, and as a text column has
them that the plan gives another type. So a source gives a str for what Python can't hold, such as ``infinity``, and
bytes for text that it can't decode: the row is rejected, and arrives once the plan says ``text`` or ``blob``.

A source has to give the same value for a row in ``read`` and in its log, or the two copies differ.
"""

from __future__ import annotations

import codecs
import ipaddress
import json
import math
import re
import struct
import uuid
from collections.abc import Callable, Mapping, Sequence
from datetime import UTC, date, datetime, time, timedelta, tzinfo
from decimal import Decimal
from functools import partial
from typing import Any, Final
from zoneinfo import ZoneInfo

from ourodb.base import limits
from ourodb.connectors.importing.plan import Column, Table
from ourodb.connectors.importing.source import Row
from ourodb.connectors.problems import ImportProblem, Unfit
from ourodb.cql import types
from ourodb.cql.types import CqlType, Duration, ListType, MapType, SetType, TupleType, UserType, VectorType
from ourodb.cql.types.civil import DATE_EPOCH
from ourodb.cql.types.composite import join_components
from ourodb.cql.types.fixed import FixedIntegerType
from ourodb.cql.types.identifiers import quote_identifier
from ourodb.cql.types.numbers import encode_varint
from ourodb.cql.wire.columns import encode_row
from ourodb.cql.wire.primitives import Reader
from ourodb.errors import InvalidRequest

Cells = list[bytes | None]
Encode = Callable[[Any], bytes]

_KEY_BYTES_MAX: Final = 0xFFFF
UNCHECKED_BYTES_MAX: Final = _KEY_BYTES_MAX // 2
"""A row of no more bytes exceeds no limit of the cluster."""
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_EPOCH_DAY: Final = _EPOCH.toordinal()
_MICROSECOND: Final = timedelta(microseconds=1)
_DAY_US: Final = 86_400_000_000
_NUMBER: Final = re.compile(
    r"[+-]?((\d+\.?\d*|\.\d+)(e[+-]?\d{1,4})?|nan|inf|infinity)", re.ASCII | re.IGNORECASE
)
_BELOW_MICROSECONDS: Final = re.compile(r"[.,]\d{6}0*[1-9]")
_CLOCK: Final = re.compile(r"T?([01]\d|2[0-3])(:?\d\d(:?\d\d([.,]\d+)?)?)?")
_MOMENT: Final = re.compile(rf"\d{{4}}-?(\d\d-?\d\d|W\d\d-?\d)([Tt _]{_CLOCK.pattern} ?(Z|[+-][\d:]+)?)?")
"""``fromisoformat`` takes more, and guesses: any character may follow the day, so 1701011231234 is in the year 1701."""
_OFFSET: Final = re.compile(r"(?:UTC|GMT)?([+-])(\d\d?)(?::?(\d\d))?", re.IGNORECASE)
_TRUTHS: Final = {"true": 1, "t": 1, "1": 1, "false": 0, "f": 0, "0": 0}
_BYTES: Final = (bytes, bytearray, memoryview)
_FLOAT: Final = struct.Struct(">f")
_pack_double: Final = struct.Struct(">d").pack
_pack_long: Final = struct.Struct(">q").pack
FAILURES: Final = (ValueError, TypeError, ArithmeticError, InvalidRequest, struct.error)


class Cell(bytes):
    """A value in the form of the native protocol, from a source that speaks CQL."""

    __slots__ = ()


class Converter:
    """Makes the cells of one table.

    Attributes:
        columns: in the order of the cells: the primary key first.
        steps: for each of them, its place in a row and its encoder.
        has_spellings: ``identity`` may change a key.
    """

    def __init__(self, table: Table) -> None:
        """Raises ImportProblem if the plan names a type, a zone or an encoding that doesn't exist."""
        by_name = {column.name: column for column in table.columns}
        key = table.primary_key
        self.table = table
        self.columns = [by_name[name] for name in key] + [one for one in table.columns if one.name not in key]
        self.key_length = len(key)
        places = {name: place for place, name in enumerate(table.source_columns)}
        self.steps = [(places[column.source], _encoder(table, column)) for column in self.columns]
        self._key_types = [column_type(column.type) for column in self.columns[: self.key_length]]
        self.has_spellings = any(type_.normalizes for type_ in self._key_types[len(table.partition_key) :])

    def cells(self, row: Row) -> Cells:
        """Convert a row that has the order of ``Table.source_columns``. Raises Unfit."""
        return self._converted(row, self.steps)

    def key(self, row: Mapping[str, Any]) -> Cells:
        """Convert the primary key, from values by their names in the source. Raises Unfit, KeyError."""
        values = [row[column.source] for column in self.columns[: self.key_length]]
        return self._converted(values, [(at, self.steps[at][1]) for at in range(self.key_length)])

    def identity(self, key: bytes) -> bytes:
        """Spell an encoded primary key in one way: as clustering values, 1.0 and 1.00 name the same row."""
        if not self.has_spellings:
            return key
        cells = split_cells(key)
        for at in range(len(self.table.partition_key), self.key_length):
            cells[at] = (cell := cells[at]) and self._key_types[at].canonical(cell)
        return encode_row(cells)

    def key_text(self, key: Cells) -> str:
        """Print a primary key as a WHERE clause has it."""
        return " AND ".join(
            f"{quote_identifier(column.name)} = {_literal(type_, cell):.100}"
            for column, type_, cell in zip(self.columns, self._key_types, key, strict=False)
            if cell is not None
        )

    def _converted(self, row: Row, steps: Sequence[tuple[int, Callable[[Any], bytes | None]]]) -> Cells:
        cells: Cells = []
        size = 0
        try:
            for place, encode in steps:
                value = row[place]
                if value is not None:
                    if type(value) is not Cell or self.columns[len(cells)].holds == "microseconds":
                        value = encode(value)
                    if value:
                        size += len(value)
                cells.append(value)
        except (Unfit, *FAILURES) as error:
            raise _unfit(self.columns[len(cells)], row[steps[len(cells)][0]], error) from None
        if size > UNCHECKED_BYTES_MAX or not all(cells[: self.key_length]):
            self._check(cells, size)
        return cells

    def _check(self, cells: Cells, size: int) -> None:
        """Raise Unfit for a row that the cluster would refuse."""
        parts = len(self.table.partition_key)
        key = cells[: self.key_length]
        is_static_row = bool(self.table.static) and all(
            cell is None or column.name in self.table.static
            for column, cell in zip(self.columns[parts:], cells[parts:], strict=False)
        )
        for column, cell in zip(self.columns, key[:parts] if is_static_row else key, strict=False):
            if cell is None:
                raise Unfit(f"{column.name} is null, and is part of the primary key; choose another key")
        if parts == 1 and not key[0]:
            raise Unfit(
                f"{self.columns[0].name} is empty, and is the partition key; add a column to that key"
            )
        for part in (key[:parts], key[parts:]):
            if sum(len(cell or b"") + 3 for cell in part) > _KEY_BYTES_MAX:
                raise Unfit("the key has more than 64 KiB; choose another key")
        if size + 4 * len(cells) > limits.IMPORT_ROW_BYTES_MAX:
            raise Unfit(
                f"the row has {size:,} bytes, and a row may have {limits.IMPORT_ROW_BYTES_MAX:,};"
                " leave its largest column out of the plan"
            )


def split_cells(encoded: bytes) -> Cells:
    """The inverse of ``encode_row``."""
    reader = Reader(encoded)
    cells = []
    while reader.remaining():
        cells.append(reader.nullable_bytes())
    return cells


def column_type(text: str) -> CqlType:
    """Parse a plan's type. A user-defined one is known only by its name. Raises InvalidRequest."""
    return types.parse_type(text, lambda _, name: UserType("", name, ("unknown",), (types.BLOB,)))


def zone_of(name: str) -> tzinfo:
    """Return the zone of a ``Column``: a place, an offset, or UTC for "". Raises ValueError."""
    name = name.strip()
    if name.upper() in ("", "UTC", "Z", "GMT"):
        return UTC
    if offset := _OFFSET.fullmatch(name):
        zone = time.fromisoformat(f"00:00{offset[1]}{offset[2]:0>2}:{offset[3] or '00'}").tzinfo
        return zone or UTC
    try:
        return ZoneInfo(name)
    except KeyError, OSError, ValueError:
        raise ValueError(f"there is no time zone {name!r}; write it as Europe/Berlin or +01:00") from None


def as_text(value: Any) -> str:
    """Print a value as a column of type text has it."""
    if isinstance(value, str):
        return value
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, _BYTES):
        return "\\x" + value.hex()
    if isinstance(value, (Decimal, int)):
        return format(Decimal(value), "f")
    if isinstance(value, Duration):
        return f"{value.months} months {value.days} days {Decimal(value.nanoseconds).scaleb(-9):f} seconds"
    if isinstance(value, timedelta):
        seconds, micros = divmod(abs(value) // _MICROSECOND, 1_000_000)
        clock = f"{seconds // 3600:02}:{seconds // 60 % 60:02}:{seconds % 60:02}"
        return ("-" if value.days < 0 else "") + clock + (f".{micros:06}" if micros else "")
    if isinstance(value, (set, frozenset)):
        return as_text(sorted(value))
    if isinstance(value, (list, tuple, dict)):
        return json.dumps(_with_text_keys(value), ensure_ascii=False, default=as_text)
    return str(value)


def _with_text_keys(value: Any) -> Any:
    if isinstance(value, dict):
        return {as_text(key): _with_text_keys(one) for key, one in value.items()}
    return list(map(_with_text_keys, value)) if isinstance(value, (list, tuple)) else value


def _literal(type_: CqlType, cell: bytes) -> str:
    return "0x" + cell.hex() if "UserType" in type_.class_name else type_.literal(cell)


def _unfit(column: Column, value: Any, error: Exception) -> Unfit:
    if isinstance(error, Unfit):
        return Unfit(f"{column.name}: {error}")
    if isinstance(error, UnicodeError) and column.type != "ascii":
        return Unfit(
            f"{column.name}: the text isn't {column.encoding or 'UTF-8'};"
            ' name its encoding in the plan, or give the column the type "blob"'
        )
    shown = as_text(value[:40] if isinstance(value, (str, *_BYTES)) else value)[:60]
    return Unfit(f'{column.name}: {shown!r} is no value of {column.type}; the type "text" keeps it')


def _encoder(table: Table, column: Column) -> Callable[[Any], bytes | None]:
    try:
        type_ = column_type(column.type)
        zone = zone_of(column.zone)
        codecs.lookup(column.encoding or "utf-8")
    except (InvalidRequest, ValueError, LookupError) as error:
        raise ImportProblem(f"column {column.name} of table {table.name} in the plan: {error}") from None
    beside = [one for one in table.columns if one.source == column.source]
    if column.holds == "microseconds":
        return partial(_microseconds, _of_type(type_, column, zone), column.name in table.primary_key)
    if type_ == types.TIMESTAMP and any(one.holds == "microseconds" for one in beside):
        return lambda value: _pack_long(_instant_us(zone, value) // 1000)
    encode = _of_type(type_, column, zone)
    if type_.is_multicell and type_.is_collection:
        # CQL reads a collection without elements as null, unless it is frozen.
        return lambda value: cell if (cell := encode(value)) != bytes(4) else None
    return encode


def plain_encoder(type_: CqlType) -> Encode:
    """For values in UTC and UTF-8."""
    return _of_type(type_, Column("", type_.cql_name, ""), UTC)


def _of_type(type_: CqlType, column: Column, zone: tzinfo) -> Encode:
    if type_ in (types.TEXT, types.ASCII):
        return partial(_text, column.encoding or "utf-8", "utf-8" if type_ == types.TEXT else "ascii")
    if type_ == types.TIMESTAMP:
        return partial(_timestamp, zone)
    if type_ in (types.UUID, types.TIMEUUID):
        return partial(_uuid, type_)
    if type_ in _SIMPLE:
        return _SIMPLE[type_]
    if isinstance(type_, FixedIntegerType):
        pack = struct.Struct({1: ">b", 2: ">h", 4: ">i", 8: ">q"}[type_.fixed_length or 8]).pack
        return lambda value: pack(value if type(value) is int else _whole(value))
    parts = [_of_type(part, column, zone) for part in type_.parts]
    if isinstance(type_, (ListType, SetType, VectorType)):
        return partial(_sequence, type_, parts[0])
    if isinstance(type_, MapType):
        return partial(_map, type_, *parts)
    if isinstance(type_, TupleType):
        return partial(_tuple, parts)
    return _only_cells


def _only_cells(value: Any) -> bytes:
    raise TypeError


# Numbers


def _number(value: Any) -> Decimal:
    if isinstance(value, (Decimal, int)):
        return Decimal(value)
    if isinstance(value, float):
        return Decimal(repr(value))
    if _NUMBER.fullmatch(value) is None:
        raise ValueError
    return Decimal(value)


def _whole(value: Any) -> int:
    if isinstance(value, int):
        return int(value)
    number = value if isinstance(value, float) else _number(value)
    if int(number) != number:
        raise ValueError
    return int(number)


def _decimal(value: Any) -> bytes:
    return types.DECIMAL.encode(value if type(value) is Decimal else _number(value))


def _exact_float(value: Any) -> float:
    number = _number(value)
    near = float(number)
    if number.is_finite() and Decimal(repr(near)) != number and Decimal(near) != number:
        raise ValueError
    return near


def _double(value: Any) -> bytes:
    number = value if type(value) is float else _exact_float(value)
    return _pack_double(number if number == number else math.nan)


def _nearest_float(number: float) -> bytes:
    """The double of 7.038531e-26 lies halfway between two floats, and the decimal number doesn't."""
    if math.frexp(number)[0] * 2**25 % 2 == 1 and (rest := Decimal(repr(number)) - Decimal(number)):
        number = math.nextafter(number, math.copysign(math.inf, rest))
    return _FLOAT.pack(number)


def _spells(number: float, kept: float) -> bool:
    """A source prints its 32 bits with as few digits as it can: 0.1 stands for 0.100000001490116.

    Floats lie closer below a power of two. There the nearest number of so many digits may mean another float, and the
    source prints the next one.
    """
    for digits in (6, 7, 8, 9):
        if float(f"{number:.{digits}g}") == number:
            nearest = float(f"{kept:.{digits}g}")
            if nearest == number or _nearest_float(nearest) != _FLOAT.pack(kept):
                return True
    return any(float(f"{kept:.{digits}g}") == number for digits in range(1, 6))


def _float(value: Any) -> bytes:
    number = value if type(value) is float else _exact_float(value)
    if number != number:
        return _FLOAT.pack(math.nan)
    cell = _nearest_float(number)
    kept = _FLOAT.unpack(cell)[0]
    if kept != number and not _spells(number, kept):
        raise Unfit(f'{number!r} has more digits than a float; the type "double" keeps it')
    return cell


def _boolean(value: Any) -> bytes:
    truth = _TRUTHS.get(value.lower()) if isinstance(value, str) else value
    if truth not in (0, 1):
        raise ValueError
    return b"\x01" if truth else b"\x00"


# Text and bytes


def _text(found: str, wanted: str, value: Any) -> bytes:
    if type(value) is str:
        return value.encode(wanted)
    return (bytes(value).decode(found) if isinstance(value, _BYTES) else as_text(value)).encode(wanted)


def _blob(value: Any) -> bytes:
    return bytes(value) if isinstance(value, _BYTES) else as_text(value).encode("utf-8", "surrogateescape")


def _uuid(type_: CqlType, value: Any) -> bytes:
    if isinstance(value, str):
        value = uuid.UUID(value)
    elif isinstance(value, _BYTES):
        value = uuid.UUID(bytes=bytes(value))
    return type_.encode(value)


def _inet(value: Any) -> bytes:
    # An address with a mask or a scope fails here.
    text = str(value)
    if "%" in text:
        raise ValueError
    return ipaddress.ip_address(text).packed


# Times


def _moment(value: Any) -> datetime:
    if isinstance(value, datetime):
        return value
    if isinstance(value, date):
        return datetime.combine(value, time())
    if _BELOW_MICROSECONDS.search(value):
        raise Unfit(f'{value!r} is finer than microseconds; the type "text" keeps it')
    if not _MOMENT.fullmatch(value):
        raise ValueError
    return datetime.fromisoformat(value)


def _instant_us(zone: tzinfo, value: Any) -> int:
    moment = value if type(value) is datetime else _moment(value)
    if moment.tzinfo is None:
        local, moment = moment, moment.replace(tzinfo=zone)
        if zone is not UTC and moment.astimezone(UTC).astimezone(zone).replace(tzinfo=None) != local:
            raise Unfit(f"the clocks of {zone} skipped {local}; name another zone in the plan, or none")
    return (moment - _EPOCH) // _MICROSECOND


def _timestamp(zone: tzinfo, value: Any) -> bytes:
    millis, micros = divmod(_instant_us(zone, value), 1000)
    if micros:
        raise Unfit(
            f'{value} is finer than milliseconds; a second column with holds = "microseconds" keeps it,'
            ' and so does the type "text"'
        )
    return _pack_long(millis)


def _microseconds(encode: Encode, is_key: bool, value: Any) -> bytes | None:
    micros = 0 if type(value) is Cell else _moment(value).microsecond % 1000
    return encode(micros) if micros or is_key else None


def _date(value: Any) -> bytes:
    if type(value) is not date:
        value = _moment(value)
        if value.time() != time() or value.utcoffset():
            raise Unfit(f'{value} has a time of day; the type "timestamp" keeps it')
    days: int = value.toordinal() - _EPOCH_DAY
    return (days + DATE_EPOCH).to_bytes(4, "big")


def _time(value: Any) -> bytes:
    if isinstance(value, str):
        if _BELOW_MICROSECONDS.search(value):
            return types.TIME.parse(value)
        if not _CLOCK.fullmatch(value):
            raise ValueError
        value = time.fromisoformat(value)
    if isinstance(value, time) and value.tzinfo is None:
        micros = ((value.hour * 60 + value.minute) * 60 + value.second) * 1_000_000 + value.microsecond
    else:
        micros = value // _MICROSECOND
    if not 0 <= micros < _DAY_US:
        raise Unfit(f'{as_text(value)} is no time of day; the type "duration" keeps it')
    return _pack_long(micros * 1000)


def _duration(value: Any) -> bytes:
    if isinstance(value, str):
        return types.DURATION.parse(value)
    if isinstance(value, timedelta):
        sign = -1 if value.days < 0 else 1
        days, micros = divmod(abs(value) // _MICROSECOND, _DAY_US)
        value = Duration(0, sign * days, sign * micros * 1000)
    return types.DURATION.encode(value)


# Values inside values


def _element(encode: Encode, value: Any) -> bytes:
    if value is None:
        raise Unfit('it has a null inside, which no collection can hold; the type "text" keeps it')
    return encode(value)


def _sequence(type_: ListType | SetType | VectorType, encode: Encode, value: Any) -> bytes:
    if not isinstance(value, (list, tuple, set, frozenset)):
        raise TypeError
    values = sorted(value) if isinstance(value, (set, frozenset)) else value
    elements = [_element(encode, one) for one in values]
    if isinstance(type_, SetType):
        elements = type_.sort(elements)
        if len(elements) < len(value):
            raise Unfit("it has an element twice; a list keeps it")
    cell = type_.join(elements)
    if isinstance(type_, VectorType):
        type_.validate(cell)
    return cell


def _map(type_: MapType, encode_key: Encode, encode: Encode, value: Any) -> bytes:
    if not isinstance(value, (Mapping, list, tuple)):
        raise TypeError
    pairs = value.items() if isinstance(value, Mapping) else value
    entries = type_.sort([(_element(encode_key, key), _element(encode, one)) for key, one in pairs])
    if len(entries) < len(value):
        raise Unfit('it has a key twice; the type "text" keeps it')
    return type_.join(entries)


def _tuple(parts: Sequence[Encode], value: Any) -> bytes:
    if not isinstance(value, (list, tuple)):
        raise TypeError
    return join_components(
        [None if one is None else part(one) for part, one in zip(parts, value, strict=True)]
    )


_SIMPLE: Final[dict[CqlType, Encode]] = {
    types.VARINT: lambda value: encode_varint(_whole(value)),
    types.DECIMAL: _decimal,
    types.DOUBLE: _double,
    types.FLOAT: _float,
    types.BOOLEAN: _boolean,
    types.BLOB: _blob,
    types.INET: _inet,
    types.DATE: _date,
    types.TIME: _time,
    types.DURATION: _duration,
}
