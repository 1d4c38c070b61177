"""Writes a row's primary key for people. ``extension/format/keys.c`` describes its bytes."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from typing import Final
from uuid import UUID

NOT_NULL: Final = b"\x02"
EPOCH: Final = datetime.fromisoformat("2000-01-01")
CHARACTERS_MAX: Final = 200

Reader = Callable[[bytes], tuple[str, bytes]]
"""Returns the first value as a literal of SQL, and the bytes after it."""


def key_text(key: bytes, types: Sequence[int]) -> str:
    """Such as ``(7, 'Amy')``. If a type has no reader, or the key doesn't fit the types, it is in hex.

    Args:
        key: without its space.
        types: the OIDs of the index's columns, which may go on beyond its key.
    """
    text, rest = f"0x{key.hex()}", key
    values: list[str] = []
    with suppress(LookupError, ValueError, OverflowError):
        while rest.startswith(NOT_NULL):
            value, rest = READERS[types[len(values)]](rest[1:])
            values.append(value)
        if values and not rest:
            text = f"({', '.join(values)})"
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
    return "'" + value.decode(errors="backslashreplace").replace("'", "''") + "'", rest


READERS: Final[dict[int, Reader]] = {
    16: _of_number(lambda number: "true" if number else "false"),
    **dict.fromkeys((20, 21, 23), _of_number(str)),  # bigint, smallint, integer
    **dict.fromkeys((25, 1042, 1043), _string),  # text, char, varchar
    1082: _of_number(lambda days: f"'{(EPOCH + timedelta(days=days)).date()}'"),
    1114: _of_number(lambda time_us: f"'{EPOCH + timedelta(microseconds=time_us)}'"),
    1184: _of_number(lambda time_us: f"'{EPOCH + timedelta(microseconds=time_us)}+00'"),
    2950: lambda key: (f"'{UUID(bytes=key[:16])}'", key[16:]),
}
