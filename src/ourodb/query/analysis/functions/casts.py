"""``CAST(x AS type)`` in a SELECT clause, and the functions ``cast_as_<type>`` behind it.

Every simple type also converts to and from a blob: ``int_as_blob`` and ``blob_as_int``, or ``intasblob`` and
``blobasint``.

Source: Apache Cassandra 5, ``CastFcts`` and ``BytesConversionFcts``.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from dataclasses import replace
from functools import cache

from ourodb.cql.types import native
from ourodb.cql.types.base import CqlType
from ourodb.errors import InvalidRequest
from ourodb.query.analysis.functions import time
from ourodb.query.analysis.functions.core import Execute, Function, null_on_null
from ourodb.query.analysis.functions.numbers import FLOATING, NUMERIC, packer, to_integer

_LONG = struct.Struct(">q")


def _number_to_number(source: CqlType, target: CqlType) -> Execute:
    pack = packer(target)
    decode = source.decode
    # Java makes a long of it first.
    is_cut = target is native.VARINT and source.cql_name in FLOATING

    def convert(value: bytes) -> bytes | None:
        if not value:
            return None
        number = decode(value)
        return pack(to_integer(number, 64) if is_cut else number)

    return null_on_null(convert)


def text_of(type: CqlType, value: bytes) -> str:
    """A value as its literal reads, without the quotes. Of a decimal its scale shows, as in Java: 1E+5 isn't 100000."""
    if type is native.DECIMAL:
        return str(type.decode(value))
    text = type.literal(value)
    return text[1:-1].replace("''", "'") if text.startswith("'") else text


def _to_text(source: CqlType, target: CqlType) -> Execute:
    return null_on_null(lambda value: target.encode(text_of(source, value)) if value else None)


@cache
def cast(source: CqlType, target: CqlType) -> Function | None:
    """The function that converts, or None where there is no such cast."""
    execute = _execute(source, target)
    if execute is None:
        return None
    return Function(
        f"cast_as_{target}",
        [source],
        target,
        execute,
        # What has the type already isn't cast.
        heading=lambda names: names[0] if source == target else f"cast({names[0]} as {target})",
    )


def _execute(source: CqlType, target: CqlType) -> Execute | None:
    if source == target:
        return lambda arguments, environment: arguments[0]
    texts = (native.TEXT, native.ASCII)
    if source in NUMERIC and target in NUMERIC and target is not native.COUNTER:
        return _number_to_number(source, target)
    to_text = (
        *NUMERIC, native.BOOLEAN, native.TIMEUUID, native.TIMESTAMP, native.DATE, native.TIME, native.UUID,
        native.INET,
    )  # fmt: skip
    if target in texts and source in to_text:
        return _to_text(source, target)
    if source is native.ASCII and target is native.TEXT:
        return lambda arguments, environment: arguments[0]
    if target is native.TIMESTAMP and source in (native.TIMEUUID, native.DATE):
        return time.converting(source, _LONG.pack)
    if source is native.TIMESTAMP and target in (native.BIGINT, native.VARINT):
        return time.converting(source, packer(target))
    if source is native.BIGINT and target is native.DATE:
        return time.converting(native.TIMESTAMP, time.date_of_millis)
    if target is native.DATE and source in (native.TIMEUUID, native.TIMESTAMP):
        return time.converting(source, time.date_of_millis)
    return None


def functions() -> Iterator[Function]:
    """Every cast, by its function's name, in both spellings."""
    types = list(dict.fromkeys(native.NATIVE_TYPES.values()))
    for source in types:
        for target in types:
            function = cast(source, target) if source != target else None
            if function is not None:
                yield function
                yield replace(function, name=f"castas{target}")
    yield from _blob_functions()


def _from_blob(name: str, type: CqlType) -> Execute:
    def convert(value: bytes) -> bytes:
        try:
            type.validate(value)
        except InvalidRequest:
            raise InvalidRequest(
                f"In call to function system.{name}, value 0x{value.hex()} is not a valid binary representation "
                f"for type {type}"
            ) from None
        return value

    return null_on_null(convert)


def _blob_functions() -> Iterator[Function]:
    """Both directions, in both spellings."""
    for name, type in native.NATIVE_TYPES.items():
        if type is native.BLOB:
            continue
        for to_blob in (f"{name}_as_blob", f"{name}asblob"):
            yield Function(to_blob, [type], native.BLOB, null_on_null(lambda value: value))
        for from_blob in (f"blob_as_{name}", f"blobas{name}"):
            yield Function(from_blob, [native.BLOB], type, _from_blob(from_blob, type))
