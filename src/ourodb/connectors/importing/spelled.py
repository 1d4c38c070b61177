"""Reads values from the JSON of ``query.feed.json_values``, and from their *text*: that JSON, but a string without
quotes."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Sequence
from functools import partial
from ipaddress import ip_address
from typing import Any, Final

import msgspec

from ourodb.cql import types
from ourodb.cql.syntax import ast
from ourodb.cql.syntax.parser import parse as parse_statement
from ourodb.cql.types import CqlType, ListType, MapType, SetType, TupleType, UserType, VectorType
from ourodb.cql.types.composite import join_components
from ourodb.cql.types.duration import Duration, parse_duration
from ourodb.errors import InvalidRequest
from ourodb.query.feed.json_values import spelling_of

Read = Callable[[Any], bytes]

decode_json: Final = json.JSONDecoder(parse_int=str, parse_float=str, parse_constant=str).decode
"""Numbers stay text, so that their column's type decides what they mean."""

_decode_string: Final = msgspec.json.Decoder(str).decode


def full_type(text: str, statements: Sequence[str]) -> CqlType:
    """Parse a type, and the CREATE TYPE statements of those that it may use. Raises RequestError."""
    known: dict[str, UserType] = {}
    for created in map(parse_statement, statements):
        if not isinstance(created, ast.CreateType):
            raise InvalidRequest("a type's statement is no CREATE TYPE")
        parts = [types.parse_type(str(part), lambda _, name: known.get(name)) for _, part in created.fields]
        known[created.name.name] = UserType(
            "", created.name.name, [name for name, _ in created.fields], parts
        )
    return types.parse_type(text, lambda _, name: known.get(name))


def text_writer(type_: CqlType) -> Callable[[bytes], str]:
    if type_ in (types.TEXT, types.ASCII):
        return bytes.decode
    spell = spelling_of(type_)
    return lambda cell: _decode_string(text) if (text := spell(cell)).startswith(b'"') else text.decode()


def cell_reader(type_: CqlType) -> Read:
    """The reader takes a text, or what ``decode_json`` gives. It raises one of ``values.FAILURES``."""
    if type_.parts:
        return partial(_nested, type_, [cell_reader(part) for part in type_.parts])
    special: dict[CqlType, Read] = {
        # CQL's own parsers take no plus before a year, and turn an IPv6 address that maps an IPv4 one into that.
        types.TIMESTAMP: lambda text: type_.parse(text.removeprefix("+")),
        types.INET: lambda text: ip_address(text).packed,
        types.DURATION: _duration,
    }
    is_hex = type_.cql_name == "blob" or type_.cql_name.startswith("'")
    parse: Callable[[str], bytes] = (
        (lambda text: type_.parse(text.removeprefix("0x"))) if is_hex else special.get(type_, type_.parse)
    )

    def read(value: Any) -> bytes:
        if isinstance(value, bool):
            value = "true" if value else "false"
        if not isinstance(value, str):
            raise TypeError
        return parse(value) if value else b""

    return read


def _duration(text: str) -> bytes:
    """CQL's parser negates last, and so can't read the least values."""
    if not re.fullmatch(r"-(?:[0-9]+[a-z]+)+", text):
        return types.DURATION.parse(text)
    terms = [
        (int(count), parse_duration(f"1{unit}")) for count, unit in re.findall(r"([0-9]+)([a-z]+)", text)
    ]
    return types.DURATION.encode(
        Duration(*(-sum(count * unit[at] for count, unit in terms) for at in range(3)))
    )


def _nested(type_: CqlType, parts: Sequence[Read], value: Any) -> bytes:
    if value == "":
        return b""
    if isinstance(value, str):
        value = decode_json(value)
    if not isinstance(value, dict if isinstance(type_, MapType | UserType) else list):
        raise TypeError
    if isinstance(value, dict) and isinstance(type_, UserType):
        if value.keys() - set(type_.field_names):
            raise ValueError
        value = [value.get(name) for name in type_.field_names]
    return joined(type_, parts, list(value.items()) if isinstance(value, dict) else value)


def joined(type_: CqlType, parts: Sequence[Read], values: Sequence[Any]) -> bytes:
    """Make a nested value of its elements, pairs or fields, with a reader for each of the type's parts."""
    if isinstance(type_, TupleType | UserType):
        pairs = zip(parts, values, strict=True)
        return join_components([None if value is None else read(value) for read, value in pairs])
    if isinstance(type_, MapType):
        return type_.join([(parts[0](key), parts[1](value)) for key, value in values])
    assert isinstance(type_, ListType | SetType | VectorType)
    return type_.join(list(map(parts[0], values)))
