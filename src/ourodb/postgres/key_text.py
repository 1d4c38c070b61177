"""Writes the keys of rows and the bounds of ranges for people. ``extension/format/keys.c`` describes their bytes."""

from __future__ import annotations

import struct
from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from decimal import Decimal
from typing import Final, NamedTuple
from uuid import UUID

NOT_NULL: Final = b"\x02"
NULLS: Final = (b"\x01", b"\x03")
BUCKETS: Final = range(0x10, 0x20)
"""The first bytes of the keys of a spread table or index."""
INVERTED: Final = bytes(reversed(range(256)))
FORM_EXACT: Final = 2
FORM_WEIGHED: Final = 4
"""As in ``column_forms.h``. A lower form than the exact one keeps at most a hash of the value."""
NUMERIC_CLASSES: Final = {1: "'-Infinity'", 3: "0", 5: "'Infinity'", 6: "'NaN'"}
NUMERIC_SIGNS: Final = {2: "-", 4: ""}
EPOCH: Final = datetime.fromisoformat("2000-01-01")
CHARACTERS_MAX: Final = 200

Reader = Callable[[bytes], tuple[str, bytes]]
"""Returns the first value as a literal of SQL, and the bytes after it."""


class KeyColumn(NamedTuple):
    """How an index encodes a column. ``type`` is an OID."""

    type: int
    form: int
    is_descending: bool


def bucket_of(key: bytes) -> int | None:
    """Return the bucket of a row's or a B-tree's key, which is without its space; None unless that is spread."""
    return BUCKETS.index(key[0]) if key and key[0] in BUCKETS else None


def bound_text(key: bytes, columns: Sequence[KeyColumn]) -> str:
    """Write a range's bound, without its space, such as ``(7, 'Amy')``. What can't be decoded follows in hex.

    A bound may have only the first columns. In an index, ``...`` stands for the row's own key behind them.
    """
    if columns and (bucket := bucket_of(key)) is not None:
        return f"bucket {bucket} {bound_text(key[1:], columns)}".strip()
    values: list[str] = []
    with suppress(LookupError, ValueError, ArithmeticError):
        for column in columns:
            value, key = _read_column(key, column)
            values.append(value)
    if key:
        values.append("..." if columns and len(values) == len(columns) else f"0x{key.hex()}")
    return _shortened(f"({', '.join(values)})") if values else ""


def _read_column(key: bytes, column: KeyColumn) -> tuple[str, bytes]:
    if key.startswith(NULLS):
        return "NULL", key[1:]
    if not key.startswith(NOT_NULL) or column.form < FORM_EXACT:
        raise ValueError("the key has no value here")
    rest = key[1:].translate(INVERTED) if column.is_descending else key[1:]
    if column.form == FORM_WEIGHED:
        rest = rest[rest.index(0) + 1 :]
    value, rest = READERS[column.type](rest)
    return value, key[len(key) - len(rest) :]


def key_text(key: bytes, types: Sequence[int]) -> str:
    """Format a key as ``(7, 'Amy')``. If a type has no reader, or the key doesn't fit the types, it is in hex.

    Args:
        key: the key without its space.
        types: the OIDs of the index's columns, which may go on beyond its key.
    """
    text, rest = f"0x{key.hex()}", key if bucket_of(key) is None else key[1:]
    values: list[str] = []
    with suppress(LookupError, ValueError, ArithmeticError):
        while rest.startswith(NOT_NULL):
            value, rest = READERS[types[len(values)]](rest[1:])
            values.append(value)
        if values and not rest:
            text = f"({', '.join(values)})"
    return _shortened(text)


def _shortened(text: str) -> str:
    return text if len(text) <= CHARACTERS_MAX else f"{text[:CHARACTERS_MAX]}..."


def _number(key: bytes) -> tuple[int, bytes]:
    is_negative = key[0] < 0x80
    length = 0x7F - key[0] if is_negative else key[0] - 0x80
    if length > min(8, len(key) - 1):
        raise ValueError("the key has no integer here")
    return int.from_bytes(key[1 : 1 + length]) - (is_negative << 8 * length), key[1 + length :]


def _of_number(written: Callable[[int], str]) -> Reader:
    def read(key: bytes) -> tuple[str, bytes]:
        number, rest = _number(key)
        return written(number), rest

    return read


def _string(key: bytes) -> tuple[str, bytes]:
    value, rest = key.split(b"\x00\x01", 1)
    value = value.rpartition(b"\0")[2]  # Weights end with a zero, which no text has.
    return "'" + value.decode(errors="backslashreplace").replace("'", "''") + "'", rest


def _bytea(key: bytes) -> tuple[str, bytes]:
    value, rest = key.split(b"\x00\x01", 1)
    return "'\\x" + value.replace(b"\x00\xff", b"\x00").hex() + "'", rest


def _numeric(key: bytes) -> tuple[str, bytes]:
    if key[0] in NUMERIC_CLASSES:
        return NUMERIC_CLASSES[key[0]], key[1:]
    sign = NUMERIC_SIGNS[key[0]]
    exponent, rest = _number(key[1:].translate(INVERTED) if sign else key[1:])
    digits, rest = rest.split(b"\x00\x01", 1)
    value = Decimal(f"{sign}0.{digits.decode()}e{exponent}")
    return format(value, "f" if abs(exponent) < CHARACTERS_MAX else "e"), key[len(key) - len(rest) :]


def _float_text(bits: int) -> str:
    bits = bits ^ ((1 << 63) - 1) if bits < 0 else bits
    return str(struct.unpack(">d", bits.to_bytes(8, signed=True))[0])


READERS: Final[dict[int, Reader]] = {
    16: _of_number(lambda number: "true" if number else "false"),
    **dict.fromkeys((20, 21, 23), _of_number(str)),  # bigint, smallint, integer
    **dict.fromkeys((25, 1042, 1043), _string),  # text, char, varchar
    17: _bytea,
    **dict.fromkeys((700, 701), _of_number(_float_text)),
    1083: _of_number(lambda time_us: f"'{timedelta(microseconds=time_us)}'"),
    1700: _numeric,
    1082: _of_number(lambda days: f"'{(EPOCH + timedelta(days=days)).date()}'"),
    1114: _of_number(lambda time_us: f"'{EPOCH + timedelta(microseconds=time_us)}'"),
    1184: _of_number(lambda time_us: f"'{EPOCH + timedelta(microseconds=time_us)}+00'"),
    2950: lambda key: (f"'{UUID(bytes=key[:16])}'", key[16:]),
}
