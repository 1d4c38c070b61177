"""Spells values in JSON, without loss and as ``INSERT JSON`` takes them.

It differs from ``SELECT JSON`` where that loses something, or where parsers would. NaN and the infinities are strings,
and so are varints and decimals. A value without bytes is the empty string. Names of fields are as they are, and
timestamps have a T. A function is made once for each type, since a feed spells thousands of rows a second.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from functools import partial
from typing import Final

import msgspec

from ourodb.cql.types import native
from ourodb.cql.types.base import CqlType
from ourodb.cql.types.collection import ListType, MapType, SetType
from ourodb.cql.types.composite import TupleType, UserType
from ourodb.cql.types.vector import VectorType

Spell = Callable[[bytes | None], bytes]
"""Returns the JSON of a value in UTF-8."""

to_json: Final = msgspec.json.Encoder().encode

_INTEGERS: Final = (native.TINYINT, native.SMALLINT, native.INT, native.BIGINT, native.COUNTER)


def spelling_of(type: CqlType, *, is_canonical: bool = False) -> Spell:
    """Return the function that spells a type's values.

    Args:
        is_canonical: they are decoded from keys, which keep no scale of a decimal: 100 reads better than 1E+2.
    """
    if type in (native.TEXT, native.ASCII):
        return lambda value: b"null" if value is None else to_json(value.decode())
    if type is native.BLOB:
        return lambda value: b"null" if value is None else b'"0x%b"' % value.hex().encode()
    spell = partial(_literal, type) if is_canonical and type is native.DECIMAL else _of_bytes(type)
    return lambda value: spell(value) if value else b"null" if value is None else b'""'


def _of_bytes(type: CqlType) -> Callable[[bytes], bytes]:
    """As ``spelling_of``, for values that have bytes."""
    if type in _INTEGERS:
        return lambda value: b"%d" % int.from_bytes(value, "big", signed=True)
    if type is native.BOOLEAN:
        return lambda value: b"false" if value == b"\x00" else b"true"
    if type in (native.FLOAT, native.DOUBLE):
        return partial(_floating, type)
    if type is native.DECIMAL:
        return lambda value: b'"%b"' % str(type.decode(value)).encode()
    if type is native.DURATION:
        # The literal of no time has no units, and would read as the value without bytes.
        return lambda value: to_json(type.literal(value) or "0s")
    if isinstance(type, (ListType, SetType, VectorType)):
        element = spelling_of(type.element)
        return lambda value: b"[%b]" % b",".join([element(part) for part in type.split(value)])
    if isinstance(type, MapType):
        return partial(_map, type, spelling_of(type.key), spelling_of(type.element))
    if isinstance(type, (TupleType, UserType)):
        template = b"[%b]" % b",".join([b"%b"] * len(type.components))
        if isinstance(type, UserType):
            template = object_template(type.field_names)
        return partial(_components, type, template, [spelling_of(part) for part in type.components])
    return partial(_literal, type)


def object_template(names: tuple[str, ...] | list[str]) -> bytes:
    """Return an object with these names, and ``%b`` for each value."""
    return b"{%b}" % b",".join([to_json(name).replace(b"%", b"%%") + b":%b" for name in names])


def _literal(type: CqlType, value: bytes) -> bytes:
    return to_json(type.literal(value).strip("'"))


def _floating(type: CqlType, value: bytes) -> bytes:
    number = type.decode(value)
    if not math.isfinite(number):
        return _literal(type, value)
    return (repr(number) if type is native.DOUBLE else type.literal(value)).encode()


def _map(type: MapType, key: Spell, element: Spell, value: bytes) -> bytes:
    entries = []
    for raw, part in type.split(value):
        name = key(raw)
        entries.append(b"%b:%b" % (name if name.startswith(b'"') else to_json(name.decode()), element(part)))
    return b"{%b}" % b",".join(entries)


def _components(type: TupleType | UserType, template: bytes, spells: list[Spell], value: bytes) -> bytes:
    parts = type.split(value)
    parts += [None] * (len(spells) - len(parts))
    return template % tuple([spell(part) for spell, part in zip(spells, parts, strict=True)])
