"""Ordered form: bytes whose unsigned comparison is Cassandra's comparison of values.

An ordered form begins with a marker byte and delimits itself:

| marker | what follows |
| --- | --- |
| 0x10 | nothing: the empty value, which sorts before all others |
| 0x20..0x2F | a value (uuid keeps its version in the low four bits, other types use 0x20) |

Markers, and their complements 0xEF and 0xDF..0xD0, lie strictly between 0x08 and 0xF0, so that for any run of
ordered forms ``prefix`` in a key, ``prefix + 0x00`` sorts before and ``prefix + 0xFF`` after every longer key that
begins with it.

Values of fixed length follow their marker in as many bytes. Bytes of variable length have each 0x00 written as
0x00 0xFF and end with 0x00 0x01. No ordered form is a prefix of another of the same type; for such codes
complementing every byte inverts the order exactly and keeps them free of prefixes, which is how DESC is done.

Inside lists, sets, maps and tuples, ordered forms of the elements follow one another; ``END`` closes a list, set or
map, and ``NULL`` stands for a null component. Both sort before every marker.
"""

from __future__ import annotations

from typing import Final

EMPTY: Final = 0x10
VALUE: Final = 0x20
END: Final = 0x0A
NULL: Final = 0x0C

EMPTY_DESC: Final = 0xFF - EMPTY
VALUE_DESC: Final = 0xFF - VALUE

EMPTY_BYTES: Final = bytes([EMPTY])
VALUE_BYTES: Final = bytes([VALUE])
END_BYTES: Final = bytes([END])
NULL_BYTES: Final = bytes([NULL])

COMPLEMENT: Final = bytes(0xFF - byte for byte in range(256))
"""Table for ``bytes.translate`` that complements every byte."""


def bad_marker(buf: bytes, offset: int) -> ValueError:
    """Return the error for bytes that no ordered form begins with."""
    return ValueError(f"no ordered form starts at offset {offset}: found 0x{buf[offset]:02x}")


def cut_short(buf: bytes, offset: int) -> ValueError:
    """Return the error for an ordered form whose end is missing."""
    return ValueError(f"the ordered form at offset {offset} is longer than the {len(buf)} bytes")


def decode_empty(buf: bytes, offset: int, marker: int = EMPTY) -> tuple[bytes, int]:
    """Decode an ordered form that doesn't begin as a value does: it has to be the empty value's."""
    if buf[offset] != marker:
        raise bad_marker(buf, offset)
    return b"", offset + 1
