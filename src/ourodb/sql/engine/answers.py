"""Converts DuckDB's results to CQL types and wire encodings."""

from __future__ import annotations

import ipaddress
from collections.abc import Callable, Iterable, Sequence
from decimal import Decimal
from typing import Any, Final

from ourodb.cql.types import CqlType, ListType, MapType, SetType, TupleType, UserType, parse_type
from ourodb.cql.types.base import quote_string
from ourodb.cql.types.civil import DATE_EPOCH
from ourodb.cql.types.vector import VectorType
from ourodb.cql.wire.columns import encode_row
from ourodb.errors import InvalidRequest
from ourodb.sql.fetch.arrow import STORED, field_names
from ourodb.sql.translate.texts import read_interval, write_interval

_TYPES: Final = {
    "BOOLEAN": "boolean",
    "TINYINT": "tinyint",
    "SMALLINT": "smallint",
    "INTEGER": "int",
    "BIGINT": "bigint",
    "HUGEINT": "varint",
    "UTINYINT": "smallint",
    "USMALLINT": "int",
    "UINTEGER": "bigint",
    "UBIGINT": "varint",
    "UHUGEINT": "varint",
    "FLOAT": "float",
    "DOUBLE": "double",
    "VARCHAR": "text",
    "BLOB": "blob",
    "DATE": "date",
    "TIME": "time",
    "TIME_NS": "time",
    "TIMESTAMP": "timestamp",
    "TIMESTAMP_S": "timestamp",
    "TIMESTAMP_MS": "timestamp",
    "TIMESTAMP_NS": "timestamp",
    "TIMESTAMP WITH TIME ZONE": "timestamp",
    "INTERVAL": "duration",
    "UUID": "uuid",
    '"NULL"': "text",
    "NULL": "text",
}

Encode = Callable[[Any], bytes]


def cql_type(name: str, column: str) -> CqlType:
    """Return the CQL type for a result column of this DuckDB type.

    Raises:
        InvalidRequest: CQL has no such type.
    """
    if name.endswith("[]"):
        return ListType(cql_type(name[:-2], column).frozen(), frozen=True)
    if name == "VARIANT":
        return parse_type("decimal")
    if name.startswith("DECIMAL"):
        return parse_type("varint" if name.endswith(",0)") else "decimal")
    found = _TYPES.get(name)
    if found is None:
        raise InvalidRequest(f"CQL has no type for column {column}, which is a {name}: cast it")
    return parse_type(found)


def outgoing(sql: str, columns: Sequence[tuple[str, CqlType]]) -> str:
    """Wrap the query so that its values reach Python without loss, in the forms that ``encoder`` takes."""
    given = ", ".join([_form(f"c{place}", type_) for place, (_, type_) in enumerate(columns)])
    names = ", ".join([f"c{place}" for place in range(len(columns))])
    return f"SELECT {given} FROM ({sql}) AS r({names})"


def _form(value: str, type_: CqlType) -> str:
    name = type_.cql_name
    if name in ("decimal", "varint", "duration"):
        return f"CAST({value} AS VARCHAR)"
    if name == "timestamp":
        return f"epoch_us({value})"
    if name == "date":
        return f"CAST({value} AS DATE) - DATE '1970-01-01'"
    if name == "time":
        return f"epoch_ns({value})"
    if isinstance(type_, ListType | SetType | VectorType):
        inner = _form("e", type_.element)
        return value if inner == "e" else f"list_transform({value}, lambda e: {inner})"
    if isinstance(type_, MapType):
        key, element = _form("e.key", type_.key), _form("e.value", type_.element)
        return f"list_transform(map_entries({value}), lambda e: struct_pack(k := {key}, v := {element}))"
    if isinstance(type_, UserType | TupleType):
        parts = [
            f"p{place} := {_form(f'''struct_extract({value}, {quote_string(name)})''', part)}"
            for place, (name, part) in enumerate(zip(field_names(type_), type_.components, strict=True))
        ]
        return f"CASE WHEN {value} IS NOT NULL THEN struct_pack({', '.join(parts)}) END"
    return value


def encoder(type_: CqlType) -> Encode:
    """Return a function that encodes one value of an ``outgoing`` query for the wire."""
    name = type_.cql_name
    if name in ("text", "ascii"):
        return lambda value: str(value).encode()
    if name == "blob":
        return bytes
    if name == "timestamp":
        return lambda value: type_.encode(value // 1000)
    if name == "date":
        return lambda value: type_.encode(value + DATE_EPOCH)
    if name == "duration":
        return lambda value: _duration(type_, value)
    if name == "inet":
        return lambda value: ipaddress.ip_address(value).packed
    if name in ("varint", "counter", "bigint"):
        return lambda value: type_.encode(int(value))
    if name == "decimal":
        return lambda value: type_.encode(Decimal(value))
    if isinstance(type_, ListType | SetType):
        element = encoder(type_.element)
        return lambda value: type_.join([_there(element, each) for each in value])
    if isinstance(type_, MapType):
        key, entry = encoder(type_.key), encoder(type_.element)
        return lambda value: type_.join([(key(each["k"]), entry(each["v"])) for each in value])
    if isinstance(type_, UserType | TupleType):
        parts = [encoder(part) for part in type_.components]
        return lambda value: type_.join(
            [None if each is None else part(each) for part, each in zip(parts, value.values(), strict=True)]
        )
    return type_.encode


def _there(element: Encode, value: Any) -> bytes:
    """Encode a list element. Raises InvalidRequest if it is null."""
    if value is None:
        raise InvalidRequest("CQL has no nulls in lists: leave them out with FILTER (WHERE … IS NOT NULL)")
    return element(value)


def _duration(type_: CqlType, value: str) -> bytes:
    """Raises InvalidRequest: CQL has no such duration."""
    if value.startswith(STORED):
        return bytes.fromhex(value.removeprefix(STORED))
    months, days, microseconds = read_interval(value)
    if min(months, days, microseconds) < 0 < max(months, days, microseconds):
        written = write_interval(months, days, microseconds)
        raise InvalidRequest(f"CQL has no durations with both signs, as {written}: cast it to text")
    return type_.encode((months, days, microseconds * 1000))


def encode_rows(encoders: Sequence[Encode], rows: Iterable[Sequence[Any]]) -> list[bytes]:
    """Rows of a RESULT."""
    return [
        encode_row(
            [None if value is None else encode(value) for encode, value in zip(encoders, row, strict=True)]
        )
        for row in rows
    ]
