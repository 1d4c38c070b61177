"""The index that leads the purge: which partitions have something due, by hour.

An entry of the EXPIRY family is ``hour (u32) | incarnation (u32) | position`` with no value. By that hour, counted from
the Unix epoch, the partition has something to purge: expired data, a tombstone past gc grace, or data that a deletion
shadows. One entry per partition and hour is enough, and a mutation needs one only for its earliest due time, since the
purge adds a new entry for what remains.

The entry of a piece (``storage.write.pieces``) is ``hour | incarnation | time (u64) | checksum``, and lists its keys.

An entry is always for a later hour than the one in which it is written. So only an early purge
(``storage.purge.upkeep``) meets entries that are still being added, and a cache of the latest ones avoids rewriting
them.
"""

from __future__ import annotations

import struct
from typing import Final

from ourodb.storage.records.record import (
    COMPLEX_DELETION,
    DELETION,
    ELEMENT_FORMAT,
    EXPIRING,
    EXPIRING_ALL,
    HEADER_FORMAT,
    ROW_FORMAT,
    TOMBSTONE,
    UNIFORM,
    Row,
    decode_element,
    decode_header,
    decode_row,
)

HOUR_S: Final = 3600

FAR: Final = 1 << 62
"""A due time that never comes."""

_HOUR = struct.Struct(">I")
_TTL = struct.Struct(">iq")
_HOUR_MAX = (1 << 32) - 1


def entry(due_s: int, now_s: int, incarnation: bytes, position: bytes) -> bytes:
    """The key for a partition with something due at ``due_s``."""
    hour = max(due_s, now_s) // HOUR_S + 1
    return b"%b%b%b" % (_HOUR.pack(min(hour, _HOUR_MAX)), incarnation, position)


def hour_key(now_s: int) -> bytes:
    """The end of the entries that are due: all keys of hours up to this one are less."""
    return _HOUR.pack(min(now_s // HOUR_S + 1, _HOUR_MAX))


def due_since_s(index_entry: bytes) -> int:
    """The second from which an entry is due."""
    return int.from_bytes(index_entry[: _HOUR.size], "big") * HOUR_S


def first_due(record: bytes, purged_after_s: int, now_s: int) -> int:
    """Return when the purge should first visit an arriving record; FAR if never.

    Args:
        purged_after_s: see ``TableUse``.
    """
    record_format = record[0]
    if record_format == ROW_FORMAT:
        if record[1] & (UNIFORM | DELETION) == UNIFORM:
            if not record[1] & EXPIRING_ALL:
                return FAR
            expires_at: int = _TTL.unpack_from(record, 18)[1]
            return expires_at
        return _row_first_due(decode_row(record), purged_after_s, now_s)
    if record_format == ELEMENT_FORMAT:
        (_, kind, local_time, _, _), _ = decode_element(record)
        if kind == EXPIRING:
            return local_time
        return local_time + purged_after_s if kind == TOMBSTONE else FAR
    if record_format == HEADER_FORMAT:
        header = decode_header(record)
        if header.deletion is not None:
            return now_s
        return FAR if header.static is None else _row_first_due(header.static, purged_after_s, now_s)
    return now_s


def _row_first_due(row: Row, purged_after_s: int, now_s: int) -> int:
    if row.deletion is not None:
        return now_s
    due = FAR
    if row.marker is not None and row.marker[1] == EXPIRING:
        due = row.marker[2]
    for _, kind, local_time, _, _ in row.cells.values():
        if kind == EXPIRING:
            due = min(due, local_time)
        elif kind == TOMBSTONE:
            due = min(due, local_time + purged_after_s)
        elif kind == COMPLEX_DELETION:
            return now_s
    return due


def expiries_of(record: bytes) -> list[int]:
    """Return each second at which some of a record expires, once."""
    record_format = record[0]
    if record_format == ROW_FORMAT:
        if record[1] & UNIFORM:
            return [_TTL.unpack_from(record, 18)[1]] if record[1] & EXPIRING_ALL else []
        return _row_expiries(decode_row(record))
    if record_format == ELEMENT_FORMAT:
        (_, kind, local_time, _, _), _ = decode_element(record)
        return [local_time] if kind == EXPIRING else []
    static = decode_header(record).static if record_format == HEADER_FORMAT else None
    return [] if static is None else _row_expiries(static)


def _row_expiries(row: Row) -> list[int]:
    seconds = {local_time for _, kind, local_time, _, _ in row.cells.values() if kind == EXPIRING}
    if row.marker is not None and row.marker[1] == EXPIRING:
        seconds.add(row.marker[2])
    return sorted(seconds)
