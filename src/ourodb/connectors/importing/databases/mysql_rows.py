"""Decodes the rows of a binlog into their stored form (``mysql_types``): what SELECT gives for them.

The binlog has only the layout of each column. Names, signs, labels and character sets come from the catalog, so the
source needs no ``binlog_row_metadata``. A table can be altered past the binlog, so the two are held against each other.

The library mysql-replication changes values: it reads the year 0 as 1900, and zero dates and empty sets as null.

Source: ``Table_map_event`` and ``Rows_event`` in MySQL's libbinlogevents; ``my_time.cc`` and ``decimal.cc``.
"""

from __future__ import annotations

import ipaddress
import struct
import time
import uuid
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any, Final

from ourodb.connectors.importing.databases import mysql_json
from ourodb.connectors.importing.databases.mysql_events import (
    DELETE,
    INSERT,
    UPDATE,
    inflated,
    packed_integer,
)
from ourodb.connectors.importing.databases.mysql_types import Convert, Field
from ourodb.connectors.importing.source import Change
from ourodb.connectors.problems import ImportProblem, LogLost, SchemaChanged

Label = Callable[[Field, int], str]
"""(an enum or a set, a place from 0) -> the label."""
_Layout = tuple[int, bool, Convert]
"""(bytes, whether those only say how many follow, what makes the stored form of the value's bytes)"""
_Column = tuple[str, Convert | None, int, bool, Convert]
"""(its name, what converts the stored form, its layout)"""

_INTEGER_BYTES: Final = {1: 1, 2: 2, 9: 3, 3: 4, 8: 8}
_FLOAT, _DOUBLE, _DATE, _YEAR, _VARCHAR, _BIT, _TIMESTAMP, _DATETIME, _TIME = 4, 5, 10, 13, 15, 16, 17, 18, 19
_COMPRESSED_BLOB, _COMPRESSED_VARCHAR, _VECTOR, _JSON, _DECIMAL, _ENUM, _SET = (
    140,
    141,
    242,
    245,
    246,
    247,
    248,
)
_BLOB, _CHAR, _GEOMETRY = 252, 254, 255
_DETAIL_BYTES: Final = {
    **dict.fromkeys((*_INTEGER_BYTES, _DATE, _YEAR), 0),
    **dict.fromkeys(
        (_FLOAT, _DOUBLE, _TIMESTAMP, _DATETIME, _TIME, _COMPRESSED_BLOB, _VECTOR, _JSON, _BLOB, _GEOMETRY), 1
    ),
    **dict.fromkeys((_VARCHAR, _BIT, _COMPRESSED_VARCHAR, _DECIMAL, _CHAR), 2),
}
_KINDS: Final = {
    1: "tinyint", 2: "smallint", 9: "mediumint", 3: "int", 8: "bigint", _FLOAT: "float", _DOUBLE: "double",
    _DECIMAL: "decimal", _BIT: "bit", _YEAR: "year", _DATE: "date", _TIMESTAMP: "timestamp", _DATETIME: "datetime",
    _TIME: "time",
}  # fmt: skip
"""All other kinds are stored as strings."""
_HIDDEN: Final = Field("", "", "", "", 0)
"""A column that the server keeps for itself, or that this user may not see."""
_SPACES: Final = {"ucs2": b"\0 ", "utf16": b"\0 ", "utf16le": b" \0", "utf32": b"\0\0\0 "}


def table_of(table_map: bytes) -> tuple[str, str]:
    """The database and the table that a table map is about."""
    at = 10 + table_map[8]
    return table_map[9 : at - 1].decode(), table_map[at + 1 : at + 1 + table_map[at]].decode()


class RowReader:
    """Reads the rows that follow one table map."""

    def __init__(
        self,
        table: str,
        table_map: bytes,
        fields: Sequence[Field],
        converts: Sequence[Convert | None],
        label: Label,
    ) -> None:
        """Args:
        converts: for each field; None leaves it out.
        """
        self._table = table
        at = 10 + table_map[8]
        count, at = packed_integer(table_map, at + table_map[at] + 2)
        known = {
            (field.position or number) - 1: (field, convert)
            for number, (field, convert) in enumerate(zip(fields, converts, strict=True), 1)
        }
        if count <= max(known, default=0):
            raise SchemaChanged(f"the binlog has fewer columns of {self._table} than the table had")
        types = table_map[at : at + count]
        _, at = packed_integer(table_map, at + count)
        self._columns: list[_Column] = []
        for place, type_ in enumerate(types):
            field, convert = known.get(place, (_HIDDEN, None))
            if type_ not in _DETAIL_BYTES:
                raise ImportProblem(
                    f"{self._table}.{field.name} has an old or unknown layout ({type_});"
                    " ALTER TABLE ... FORCE renews old ones"
                )
            kind = field.kind if field.kind in _KINDS.values() else ""
            if field is not _HIDDEN and _KINDS.get(type_, "") != kind:
                raise SchemaChanged(
                    f"the binlog has another type for {table}.{field.name} than the table had"
                )
            details = table_map[at : at + _DETAIL_BYTES[type_]]
            at += len(details)
            self._columns.append((field.name, convert, *_layout(type_, details, field, label)))

    def changes(self, kind: int, body: bytes) -> Iterator[Change]:
        count, at = packed_integer(body, 8)
        images = []
        for _ in range(2 if kind == UPDATE else 1):
            images.append(self._present(int.from_bytes(body[at : at + (count + 7) // 8], "little")))
            at += (count + 7) // 8
        while at < len(body):
            first, at = self._row(images[0], body, at)
            if kind == UPDATE:
                second, at = self._row(images[1], body, at)
                yield Change(self._table, first, second)
            else:
                yield Change(
                    self._table, first if kind == DELETE else None, first if kind == INSERT else None
                )

    def _present(self, bits: int) -> list[_Column]:
        for place, (name, convert, *_) in enumerate(self._columns):
            if convert is not None and not bits >> place & 1:
                raise LogLost(
                    f"a row of {self._table} in the binlog lacks {name}: a session doesn't have binlog_row_image = FULL"
                )
        return [column for place, column in enumerate(self._columns) if bits >> place & 1]

    @staticmethod
    def _row(columns: Sequence[_Column], body: bytes, at: int) -> tuple[dict[str, Any], int]:
        start, at = at, at + (len(columns) + 7) // 8
        nulls = int.from_bytes(body[start:at], "little")
        row: dict[str, Any] = {}
        for name, convert, size, is_length, stored in columns:
            if not nulls & 1:
                start, at = at, at + size
                if is_length:
                    start, at = at, at + int.from_bytes(body[start:at], "little")
            if convert is not None:
                row[name] = None if nulls & 1 else convert(stored(body[start:at]))
            nulls >>= 1
        return row, at


def _layout(type_: int, details: bytes, field: Field, label: Label) -> _Layout:
    if type_ in _INTEGER_BYTES:
        return (
            _INTEGER_BYTES[type_],
            False,
            partial(int.from_bytes, byteorder="little", signed=not field.is_unsigned),
        )
    if type_ in (_FLOAT, _DOUBLE):
        return details[0], False, lambda data: struct.unpack("<f" if type_ == _FLOAT else "<d", data)[0]
    if type_ == _DECIMAL:
        return (
            mysql_json.decimal_size(*details),
            False,
            lambda data: mysql_json.decimal_text(data, *details).encode(),
        )
    if type_ == _BIT:
        return details[1] + (details[0] > 0), False, int.from_bytes
    if type_ == _YEAR:
        return 1, False, lambda data: data[0] and 1900 + data[0]
    if type_ == _DATE:
        return 3, False, _date
    if type_ in (_TIMESTAMP, _DATETIME, _TIME):
        size, read = {_TIMESTAMP: (4, _timestamp), _DATETIME: (5, _datetime), _TIME: (3, _time)}[type_]
        return size + (details[0] + 1) // 2, False, partial(read, details[0])
    if type_ == _CHAR:
        return _fixed(details, field, label)
    is_short = type_ in (_VARCHAR, _COMPRESSED_VARCHAR)
    size = (2 if details[1] else 1) if is_short else details[0]
    if type_ in (_COMPRESSED_BLOB, _COMPRESSED_VARCHAR):
        return size, True, lambda data: inflated(data) if data[:1] > b"\0" else data[1:]
    return size, True, mysql_json.text if type_ == _JSON else bytes


def _fixed(details: bytes, field: Field, label: Label) -> _Layout:
    """The binlog leaves out the padding. SELECT does so too for text, but not for bytes."""
    if details[0] == _ENUM:
        return (
            details[1],
            False,
            lambda data: label(field, n - 1) if (n := int.from_bytes(data, "little")) else "",
        )
    if details[0] == _SET:
        return details[1], False, partial(_set, partial(label, field))
    width = ((details[0] << 4 & 0x300) ^ 0x300) + details[1]
    size = 1 if width < 256 else 2
    if field.charset:
        return size, True, partial(_unpadded, _SPACES.get(field.charset, b" "))
    if field.kind == "uuid":
        return size, True, lambda data: str(uuid.UUID(bytes=data.ljust(width, b"\0"))).encode()
    if field.kind in ("inet4", "inet6"):
        return size, True, lambda data: str(ipaddress.ip_address(data.ljust(width, b"\0"))).encode()
    return size, True, lambda data: data.ljust(width, b"\0")


def _unpadded(space: bytes, data: bytes) -> bytes:
    while data.endswith(space):
        data = data[: -len(space)]
    return data


def _set(label: Callable[[int], str], data: bytes) -> str:
    bits = int.from_bytes(data, "little")
    return ",".join(label(place) for place in range(bits.bit_length()) if bits >> place & 1)


def _date(data: bytes) -> bytes:
    bits = int.from_bytes(data, "little")
    return b"%04d-%02d-%02d" % (bits >> 9, bits >> 5 & 15, bits & 31)


def _fraction(digits: int, number: int) -> bytes:
    """An odd number of digits is stored as one more."""
    return (b".%0*d" % (digits + digits % 2, number))[: digits + 1] if digits else b""


def _timestamp(digits: int, data: bytes) -> bytes:
    moment = time.gmtime(int.from_bytes(data[:4]))[:6] if any(data) else (0,) * 6
    return b"%04d-%02d-%02d %02d:%02d:%02d" % moment + _fraction(digits, int.from_bytes(data[4:]))


def _datetime(digits: int, data: bytes) -> bytes:
    bits = int.from_bytes(data[:5]) - (1 << 39)
    text = f"{mysql_json.day_text(bits >> 17)} {mysql_json.clock_text(bits & 0x1FFFF)}"
    return text.encode() + _fraction(digits, int.from_bytes(data[5:]))


def _time(digits: int, data: bytes) -> bytes:
    number = int.from_bytes(data) - (1 << 8 * len(data) - 1)
    clock, fraction = divmod(abs(number), 1 << 8 * (len(data) - 3))
    return f"{'-' if number < 0 else ''}{mysql_json.clock_text(clock)}".encode() + _fraction(digits, fraction)
