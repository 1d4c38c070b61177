"""What the columns of MySQL and MariaDB become, and how their values are read.

A value has one *stored form*, whether SELECT gives it or the binlog: the bytes of a string in its own character set,
and the text of anything else, or the number that this text stands for. One function a column turns that into what
``values`` takes, so a copied row and a replicated one are equal. Dates stay text, and so keep a month or a day of 0.
Text that the server has converted (``mysql_charsets``) passes through as it is.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from datetime import date, timedelta
from decimal import Decimal
from functools import partial
from typing import Any, Final

from msgspec import Struct

from ourodb.connectors.importing.databases.mysql_charsets import Charsets, needs_server
from ourodb.connectors.importing.databases.mysql_server import Server, literal, quoted
from ourodb.connectors.importing.source import SourceColumn

Convert = Callable[[Any], Any]

DATES: Final = ("date", "datetime", "timestamp")
_INTEGERS: Final = {
    "tinyint": ("tinyint", "smallint"),
    "smallint": ("smallint", "int"),
    "mediumint": ("int", "int"),
    "int": ("int", "bigint"),
    "bigint": ("bigint", "varint"),
    "year": ("smallint", "smallint"),
}
"""(signed, unsigned)"""
_PRINTED: Final = {"json": "text", "uuid": "uuid", "inet4": "inet", "inet6": "inet"}
_LABEL: Final = re.compile(r"'((?:[^'\\]|''|\\.)*)'", re.DOTALL)
_ESCAPES: Final = {"''": "'", "\\\\": "\\", "\\n": "\n", "\\r": "\r", "\\0": "\0"}


class Field(Struct, frozen=True):
    """A column as the catalog has it.

    Attributes:
        kind, declared: its type without and with details, such as ``int`` and ``int(10) unsigned``.
        charset: "" unless it holds text.
        digits: of a second's fractions.
        position: among all columns of its table, from 1; the catalog lists only those that the user may see. It is 0
            in a state that has none, and then the order counts.
        default: of a date.
    """

    name: str
    kind: str
    declared: str
    charset: str
    digits: int
    position: int = 0
    default: str = ""

    @property
    def is_short_year(self) -> bool:
        """The server stores the whole year, but prints and compares two digits."""
        return self.declared.startswith("year(2)")

    @property
    def is_long(self) -> bool:
        """The server may cut a ``text`` to 65,535 bytes, which is one more than an index takes."""
        return self.kind in ("text", "mediumtext", "longtext", "json")

    @property
    def is_unsigned(self) -> bool:
        return self.kind in _INTEGERS and "unsigned" in self.declared

    @property
    def width(self) -> int:
        """Of a ``bit`` or a ``binary``."""
        return int(re.findall(r"\d+", self.declared)[0])

    @property
    def labels(self) -> list[str]:
        """Of an ``enum`` or a ``set``. The catalog writes ? for a character beyond U+FFFF."""
        return [
            re.sub(r"''|\\.", lambda found: _ESCAPES.get(found[0], found[0][1]), label)
            for label in _LABEL.findall(self.declared)
        ]

    @property
    def selected(self) -> str:
        """The expression for its stored form. The server prints only six digits of a ``float``."""
        name = quoted(self.name)
        if self.is_short_year:
            return f"IF(YEAR({name}) = 1900, 0, YEAR({name}))"
        return {"float": f"{name} * 1e0", "double": f"{name} * 1e0", "bit": f"{name} + 0"}.get(
            self.kind, name
        )

    @property
    def ordered(self) -> str:
        """The expression that ``literal`` takes. An index orders labels by their numbers."""
        return f"{quoted(self.name)} + 0" if self.kind in ("enum", "set") else self.selected

    def literal(self, value: bytes) -> str:
        """Write a value so that the server compares it with the column as the column's index does."""
        if self.kind in _INTEGERS or self.kind in ("enum", "set", "bit", "decimal"):
            return value.decode()
        if self.kind in ("float", "double"):
            return f"{float(value):.17e}"
        if self.kind in (*DATES, "time", *_PRINTED):
            return literal(value.decode())
        return f"_{self.charset or 'binary'} x'{value.hex()}'"


def fields_of(server: Server, table: str = "") -> dict[str, list[Field]]:
    """The columns of one table, or of all, in their order, as far as this user may read them."""
    tables: dict[str, list[Field]] = {}
    for table_name, name, kind, declared, charset, digits, position, default in server.ask(
        "SELECT TABLE_NAME, COLUMN_NAME, DATA_TYPE, COLUMN_TYPE, CHARACTER_SET_NAME, DATETIME_PRECISION,"
        " ORDINAL_POSITION, COLUMN_DEFAULT FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = DATABASE()"
        " AND (PRIVILEGES LIKE '%select%' OR PRIVILEGES = '')"
        f"{f' AND TABLE_NAME = {literal(table)}' if table else ''} ORDER BY ORDINAL_POSITION"
    ):
        field = Field(
            name,
            kind.lower(),
            declared,
            "" if charset in (None, "binary") else charset,
            int(digits or 0),
            int(position),
            (default or "").strip("'") if kind.lower() in DATES else "",
        )
        tables.setdefault(table_name, []).append(field)
    return tables


def oddity(field: Field) -> str:
    """The condition for a value that the usual type can't hold; "" if there is no such value."""
    name = quoted(field.name)
    if field.kind in DATES:
        # It also finds February 31, which some modes allow.
        days = f"COALESCE(DAY(LAST_DAY(DATE_FORMAT({name}, '%Y-%m-01'))), 0)"
        return f"(YEAR({name}) = 0 OR DAY({name}) NOT BETWEEN 1 AND {days})"
    return f"{name} + 0 < 0 OR {name} + 0 >= 240000" if field.kind == "time" else ""


def has_odd_default(field: Field, *, nulls_zero_dates: bool) -> bool:
    """Whether new rows get a date that no calendar has, as WordPress's drafts do."""
    day = re.match(r"\d{4}-\d\d-\d\d", field.default)
    if day is None or (nulls_zero_dates and not field.default.strip("0-:. ")):
        return False
    try:
        date.fromisoformat(day[0])
    except ValueError:
        return True
    return False


def column_of(field: Field, *, is_odd: bool, is_key: bool) -> SourceColumn:
    """Args:
    is_odd: a value or the default meets the field's ``oddity``.
    """
    kind, note = field.kind, ""
    if kind in _INTEGERS:
        type_ = _INTEGERS[kind][field.is_unsigned]
        if field.declared.startswith("tinyint(1)"):
            note = 'it may hold any small number; if it has only 0 and 1, the type "boolean" suits it'
    elif kind == "bit":
        type_ = "boolean" if field.width == 1 else "bigint" if field.width < 64 else "varint"
    elif kind in DATES:
        type_ = "date" if kind == "date" else "timestamp"
        if is_odd:
            note = (
                f"a value or its default is a date such as 0000-00-00;"
                f' the type "{type_}" with zero_dates=null makes those null'
            )
            type_ = "text"
        elif kind == "datetime":
            note = "it has no zone, and is taken as UTC unless the plan names one"
    elif kind == "time":
        type_ = "time" if not is_odd else "text" if is_key else "duration"
        note = "it has values that are negative, or beyond a day" if is_odd else ""
    elif kind in ("decimal", "float", "double"):
        type_ = kind
    elif kind == "set":
        type_ = "frozen<set<text>>"
    elif kind in _PRINTED or field.charset or kind == "enum":
        type_ = _PRINTED.get(kind, "text")
    else:
        type_ = "blob"
        if kind.endswith(("geometry", "point", "string", "polygon", "collection")):
            note = "a shape becomes four bytes of SRID and then its WKB"
    has_microseconds = type_ == "timestamp" and field.digits > 3
    return SourceColumn(field.name, field.declared, type_, has_microseconds=has_microseconds, note=note)


class Converters:
    """Makes the function that reads a column's stored form."""

    def __init__(self, server: Server) -> None:
        self._charsets = Charsets(server)

    def of(self, field: Field, *, is_raw: bool = False, nulls_zero_dates: bool = False) -> Convert:
        """Args:
        is_raw: text stays bytes, because the plan names its real encoding.
        """
        kind = field.kind
        if kind in _INTEGERS or kind == "bit":
            return int
        if kind in ("float", "double"):
            return float
        if kind == "decimal":
            return _decimal
        if kind in DATES:
            return partial(_date, "+00:00" if kind == "timestamp" else "", nulls_zero_dates)
        if kind == "time":
            return _time
        if kind in _PRINTED:
            return bytes.decode
        if kind in ("enum", "set"):
            return partial(
                _text if kind == "enum" else _labels, self._charsets.decoder(field.charset or "utf8mb4")
            )
        if is_raw or not field.charset:
            return bytes
        decode = self._charsets.decoder(field.charset)
        return partial(_text, decode) if needs_server(field.charset) else decode


def _text(text: Callable[[bytes], str], value: bytes | str) -> str:
    return value if isinstance(value, str) else text(value)


def _labels(text: Callable[[bytes], str], value: bytes | str) -> list[str]:
    joined = _text(text, value)
    return joined.split(",") if joined else []


def _decimal(value: bytes) -> Decimal:
    return Decimal(value.decode())


def _date(zone: str, nulls_zero_dates: bool, value: bytes) -> str | None:
    text = value.decode()
    if text.startswith("0000-00-00"):
        return None if nulls_zero_dates and not text.strip("0-:. ") else text
    return text + zone


def _time(value: bytes) -> timedelta:
    clock, _, fraction = value.lstrip(b"-").partition(b".")
    hours, minutes, seconds = map(int, clock.split(b":"))
    span = timedelta(hours=hours, minutes=minutes, seconds=seconds, microseconds=int(fraction.ljust(6, b"0")))
    return -span if value.startswith(b"-") else span
