"""What nearly every write does to its one row, on the row's bytes. ``plain.c`` does the same without the slices."""

from __future__ import annotations

import struct
from typing import Final

from ourodb.storage.records.record import (
    DELETION,
    EXPIRING_ALL,
    LIVE,
    MARKER,
    ROW_FORMAT,
    UNIFORM,
    timestamps_of,
)

_HEAD: Final = struct.Struct(">III")
_LENGTH: Final = struct.Struct(">I")
_TIMES: Final = struct.Struct(">qq")
_NO_TTL: Final = bytes(12)
_SHAPE_MASK: Final = ~(MARKER | EXPIRING_ALL)


def encoded(incarnation: int, position: bytes, write: tuple[bytes, bytes], /) -> bytes:
    """``Mutation.encode`` of a mutation with one write."""
    head, (suffix, record) = _HEAD.pack(incarnation, 1, len(position)), write
    return b"".join([head, position, _LENGTH.pack(len(suffix)), suffix, _LENGTH.pack(len(record)), record])


def decoded(buf: bytes, offset: int, /) -> tuple[int, bytes, list[tuple[bytes, bytes]], int] | None:
    """Inverse of ``encoded``: incarnation, position, writes, and the offset after them. None: it is something else."""
    try:
        incarnation, count, length = _HEAD.unpack_from(buf, offset)
        suffix_at = offset + 16 + length
        record_at = suffix_at + _LENGTH.unpack_from(buf, suffix_at - 4)[0] + 4
        end = record_at + _LENGTH.unpack_from(buf, record_at - 4)[0]
    except struct.error:
        return None
    if count != 1 or end > len(buf):
        return None
    write = buf[suffix_at : record_at - 4], buf[record_at:end]
    return incarnation, buf[offset + 12 : suffix_at - 4], [write], end


def stamped(record: bytes, at_us: int, /) -> bytes | None:
    """Give another timestamp to a UNIFORM row without a deletion, which has only one; None for other records."""
    if len(record) < 18 or record[0] != ROW_FORMAT or record[1] & (UNIFORM | DELETION) != UNIFORM:
        return None
    return b"%b%b%b" % (record[:2], _TIMES.pack(at_us, at_us), record[18:])


def overwritten(stored: bytes, incoming: bytes, /) -> bytes | None:
    """Merge two row records, if the newer is UNIFORM and has exactly the other's columns; None: it takes more."""
    flags, stored_flags = incoming[1], stored[1]
    is_update = flags == UNIFORM and stored_flags | UNIFORM == UNIFORM | MARKER
    are_uniform = flags & _SHAPE_MASK == UNIFORM and stored_flags & _SHAPE_MASK == UNIFORM
    if not is_update and not are_uniform:
        return None
    start = 30 if flags & EXPIRING_ALL else 18
    stored_start = 30 if stored_flags & EXPIRING_ALL else 18 if stored_flags & UNIFORM else 38
    count = incoming[start] << 8 | incoming[start + 1]
    ids = incoming[start : start + 2 + 2 * count]
    timestamp, stored_timestamp = timestamps_of(incoming)[1], timestamps_of(stored)[1]
    if timestamp == stored_timestamp or not stored.startswith(ids, stored_start):
        return None
    # The newer one says it all, unless it lacks the other's marker.
    if timestamp < stored_timestamp:
        return stored if are_uniform and stored_flags & MARKER >= flags & MARKER else None
    if not is_update:
        return incoming if flags & MARKER >= stored_flags & MARKER else None
    marker = stored[10:18] + _NO_TTL if stored_flags & UNIFORM else stored[18:38]
    cells = b"%c%b%b" % (LIVE, incoming[10:18], _NO_TTL) * count
    values = incoming[18 + len(ids) :]
    return b"%c%c%b%b%b%b%b%b" % (ROW_FORMAT, MARKER, marker[:8], incoming[10:18], marker, ids, cells, values)
