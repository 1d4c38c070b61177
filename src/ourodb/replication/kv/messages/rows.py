"""How a key and its value are stored: as one record, the row of a table ``(key blob PRIMARY KEY, value blob)``.

A value is a live cell, and a deletion that cell's tombstone, which the next value replaces without a trace. ``MOVED``
is the deletion of the whole row. The purge removes both kinds once history no longer needs them.
"""

from __future__ import annotations

import struct
from typing import Final

from ourodb.replication.kv.messages.protocol import MOVED
from ourodb.storage.records.keys import ROW_BYTE
from ourodb.storage.records.mutation import Mutation
from ourodb.storage.records.record import LIVE, TOMBSTONE, UNIFORM, Row, UniformShape, decode_row, encode_row

_VALUE_ID: Final = 1
_VALUE_HEAD: Final[bytes] = UniformShape([_VALUE_ID], marker=False).record(1, b"")
_VALUE_AT: Final[int] = len(_VALUE_HEAD) + 4
_DELETED: Final[bytes] = encode_row(Row(cells={_VALUE_ID: (1, TOMBSTONE, 0, b"", 0)}))
_MOVED: Final[bytes] = encode_row(Row(deletion=(1, 0)))
_pack_short: Final = struct.Struct(">H").pack
_pack_length: Final = struct.Struct(">I").pack


def position_of(key: bytes) -> bytes:
    """``TableKeys.position`` of a key that isn't empty. Positions sort as their keys do, so they serve as bounds."""
    return b"\x20%b\x00\x01\x00%b%b" % (key.replace(b"\x00", b"\x00\xff"), _pack_short(len(key)), key)


def key_of(stored_key: bytes) -> bytes:
    """The key in a key of the store: incarnation, position, ``ROW_BYTE``."""
    return stored_key[stored_key.index(b"\x00\x01", 5) + 5 : -1]


def value_of(record: bytes | None) -> bytes | None:
    """The value in a stored record, or ``MOVED``; None if the key is deleted or has no record."""
    if not record:
        return None
    if record[1] == UNIFORM:
        return record[_VALUE_AT:]
    if len(record) == len(_DELETED) and record[1] == _DELETED[1]:
        return None
    cell = decode_row(record).cells.get(_VALUE_ID)
    if cell is None:
        return MOVED
    return cell[3] if cell[1] == LIVE else None


def mutation_of(incarnation: int, position: bytes, value: bytes | None) -> Mutation:
    """The write of a value, a deletion or ``MOVED``. The leader gives it its time."""
    if value:
        record = b"%b%b%b" % (_VALUE_HEAD, _pack_length(len(value)), value)
    else:
        record = _DELETED if value is None else _MOVED
    return Mutation(incarnation, position, [(ROW_BYTE, record)])
