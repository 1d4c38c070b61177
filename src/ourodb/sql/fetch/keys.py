"""Maps SQL's comparisons to the CQL values that satisfy them.

CQL finds a partition by the bytes of its key, and an index entry by the order of its type. SQL treats more values as
equal: 1.5 and 1.50, or both zeros of a double. A fetch may return more rows than a statement needs, never fewer, so it
looks a value up only if all its encodings are known.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from ourodb.cql.types import CqlType
from ourodb.errors import InvalidRequest
from ourodb.sql.fetch.cells import STRINGS

_WHOLE: Final = ("tinyint", "smallint", "int", "bigint")
_FLOATING: Final = ("float", "double")
_KINDS: Final = {
    **dict.fromkeys(_WHOLE, "whole"),
    **dict.fromkeys(("text", "ascii"), "text"),
    **dict.fromkeys(("uuid", "timeuuid"), "uuid"),
}
"""Types whose values equal those of others: by type."""

KEY_BYTES_MAX: Final = 65_535
TERM_BYTES_MAX: Final = 1_000
"""Longer values may not be in an index."""

_NUMBER: Final = re.compile(r"-?\d+(\.\d+)?", re.ASCII)
_TIMESTAMP: Final = r"\d{4}-\d\d-\d\d([ T]\d\d:\d\d(:\d\d(\.\d{1,3})?)?)?(Z|[+-]\d\d(:?\d\d)?)?"
_QUOTED: Final = {
    **dict.fromkeys(_WHOLE, _NUMBER),
    **dict.fromkeys(_FLOATING, _NUMBER),
    "varint": _NUMBER,
    "decimal": _NUMBER,
    "boolean": re.compile("true|false", re.IGNORECASE),
    "text": re.compile("(?s:.*)"),
    "ascii": re.compile("(?s:.*)"),
    "inet": re.compile(r"[\da-fA-F.:]+", re.ASCII),
    "uuid": re.compile(r"[\da-fA-F-]+", re.ASCII),
    "timeuuid": re.compile(r"[\da-fA-F-]+", re.ASCII),
    "date": re.compile(r"\d{4}-\d\d-\d\d", re.ASCII),
    "time": re.compile(r"\d\d:\d\d:\d\d(\.\d{1,6})?", re.ASCII),
    "timestamp": re.compile(_TIMESTAMP, re.ASCII),
}
"""By type, the literals that mean the same in SQL and CQL."""
_HEX: Final = re.compile(r"\\x((?:[\da-fA-F]{2})*)", re.ASCII)


def of_literal(literal: str, type_: CqlType) -> bytes | None:
    """The value that a literal stands for where it is compared with this type; None: that isn't certain.

    Args:
        literal: with its quotes, if it is a text.
    """
    name, text = type_.cql_name, literal
    if literal[0] == "'":
        text = literal[1:-1].replace("''", "'")
    elif name in ("text", "ascii", "inet", "date", "time", "timestamp", "uuid", "timeuuid"):
        return None
    if name == "blob":
        match = _HEX.fullmatch(text)
        return None if match is None else bytes.fromhex(match[1])
    pattern = _QUOTED.get(name)
    if pattern is None or pattern.fullmatch(text) is None:
        return None
    try:
        value = type_.parse(text)
    except InvalidRequest:
        return None
    # CQL takes an address of IPv6 that stands for one of IPv4 as that one; drivers may have written it as it is.
    return None if name == "inet" and ":" in text and len(value) == 4 else value


def as_partition_key(type_: CqlType, values: list[bytes], *, is_alone: bool) -> list[bytes] | None:
    """Return every encoding of a partition key column that SQL treats as equal to one of these; None if unknown.

    Args:
        is_alone: the column is the whole key, which can't be empty.
    """
    spellings = _spellings(type_, values)
    if spellings is None:
        return None
    least = 1 if is_alone else 0
    return [each for each in dict.fromkeys(spellings) if least <= len(each) <= KEY_BYTES_MAX]


def as_terms(type_: CqlType, values: Iterable[bytes]) -> list[bytes] | None:
    """Return the index terms that together find each row with one of these values once; None if some may be missed."""
    found: dict[bytes, None] = {}
    for value in values:
        if len(value) > TERM_BYTES_MAX:
            return None
        spellings = _spellings(type_, [value]) if type_.cql_name in _FLOATING else [value]
        found |= dict.fromkeys(map(type_.canonical, spellings or [value]))
    return list(found)


def as_bound(type_: CqlType, value: bytes, *, is_lower: bool) -> bytes:
    """A bound that is no narrower in CQL, where -0.0 is less than 0.0."""
    if type_.cql_name in _FLOATING and type_.decode(value) == 0:
        return type_.encode(-0.0 if is_lower else 0.0)
    return value


def is_exact(type_: CqlType, value: bytes, *, is_key: bool) -> bool:
    """Whether CQL's ``=`` finds all that SQL calls equal.

    Args:
        is_key: it is asked of a column of the partition key.
    """
    return (not is_key and type_.cql_name not in _FLOATING) or _spellings(type_, [value]) == [value]


def converted(values: Iterable[bytes], from_: CqlType | None, to: CqlType) -> list[bytes] | None:
    """Convert one column's values to the equal values of another type; None if that isn't known."""
    if (
        from_ is None
        or to.parts
        or not (from_ == to or _KINDS.get(from_.cql_name, "") == _KINDS.get(to.cql_name))
    ):
        return None
    # An empty value of other types is null.
    found = list(values if to.cql_name in STRINGS else filter(None, values))
    return found if from_ == to else [each for value in found if (each := _fitted(value, to)) is not None]


def _spellings(type_: CqlType, values: list[bytes]) -> list[bytes] | None:
    """Return all encodings of these values; None if they aren't known."""
    if type_.cql_name not in _FLOATING:
        return None if values and (type_.normalizes or type_.parts) else values
    found: list[bytes] = []
    for value in values:
        number = type_.decode(value)
        if number != number:
            return None
        found += [value] if number else [type_.encode(0.0), type_.encode(-0.0)]
    return found


def _fitted(value: bytes, type_: CqlType) -> bytes | None:
    """Convert a value from a related type; None if this type has no equal value."""
    if type_.cql_name in _WHOLE:
        length = type_.fixed_length or 8
        number = int.from_bytes(value, "big", signed=True)
        bound = 1 << (8 * length - 1)
        return number.to_bytes(length, "big", signed=True) if -bound <= number < bound else None
    try:
        type_.validate(value)
    except InvalidRequest:
        return None
    return value
