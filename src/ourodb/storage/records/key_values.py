"""How PostgreSQL's keys and values are stored: each as a row of the table ``(key blob PRIMARY KEY, value blob)``.

A value is a live cell, and a deletion that cell's tombstone, which the next value replaces without a trace. ``MOVED``
is the deletion of the whole row. The purge removes both kinds once history no longer needs them.
"""

from __future__ import annotations

import struct
from typing import Final

from ourodb.storage.records.keys import ROW_BYTE
from ourodb.storage.records.mutation import Mutation
from ourodb.storage.records.record import (
    DELETION,
    LIVE,
    ROW_FORMAT,
    TOMBSTONE,
    UNIFORM,
    UniformShape,
    decode_row,
)

MOVED: Final = b""
"""A deletion which tells later locks, as long as history lasts, that the row has another key. Reads see no value."""

SPACE_BYTES: Final = 8
"""A *space* is the keys with one prefix of this length: a table or an index."""

AFTER_PREFIX: Final = b"\xff" * 16
"""Makes the end of a span from the prefix of its stored keys."""

_VALUE_ID: Final = 1
_SHAPE: Final = UniformShape([_VALUE_ID], marker=False)
_pack_length: Final = struct.Struct(">I").pack
_pack_deleted: Final = struct.Struct(">BBqqHHBqiqi").pack
_pack_moved: Final = struct.Struct(">BBqqqqH").pack


def is_of_chunk(key: bytes) -> bool:
    """Whether a key holds a chunk of a long value (``format/chunks.h``)."""
    return len(key) == SPACE_BYTES + 19 and key[SPACE_BYTES] == 0


def space_prefix(stored_key: bytes) -> bytes:
    """Return the prefix that a stored key shares with all others of its space."""
    # Behind the table's four bytes, a position has a byte of its own, and escapes each zero with another.
    end = 5
    for _ in range(SPACE_BYTES):
        end += 2 if end < len(stored_key) and stored_key[end] == 0 else 1
    return stored_key[:end]


def record_head(at_us: int) -> bytes:
    """What the record of a value has before the value's length."""
    return _SHAPE.record(at_us, b"")


def record_of(value: bytes | None, at_us: int, now_s: int = 0) -> bytes:
    """The record of a value, a deletion or ``MOVED``. A tombstone ages from ``now_s``."""
    if value:
        return _SHAPE.record(at_us, _pack_length(len(value)) + value)
    tombstone: bytes
    if value is None:
        tombstone = _pack_deleted(ROW_FORMAT, 0, at_us, at_us, 1, _VALUE_ID, TOMBSTONE, at_us, 0, now_s, -1)
    else:
        tombstone = _pack_moved(ROW_FORMAT, DELETION, at_us, at_us, at_us, now_s, 0)
    return tombstone


VALUE_AT: Final[int] = len(record_head(1)) + 4
"""Where the record of a value has that value."""
_DELETED: Final[bytes] = record_of(None, 1)


def value_of(record: bytes | None) -> bytes | None:
    """The value in a stored record, or ``MOVED``; None if the key is deleted or has no record."""
    if not record:
        return None
    if record[1] == UNIFORM:
        return record[VALUE_AT:]
    if len(record) == len(_DELETED) and record[1] == _DELETED[1]:
        return None
    cell = decode_row(record).cells.get(_VALUE_ID)
    if cell is None:
        return MOVED
    return cell[3] if cell[1] == LIVE else None


def mutation_of(incarnation: int, position: bytes, value: bytes | None, at_us: int = 1) -> Mutation:
    """The write of a value, a deletion or ``MOVED``."""
    return Mutation(incarnation, position, [(ROW_BYTE, record_of(value, at_us))])
