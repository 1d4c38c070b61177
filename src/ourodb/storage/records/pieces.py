"""The loops over all keys of a *piece*. ``pieces.c`` does the same without a call for each.

A piece is some ascending keys of PostgreSQL's table with their values, as one run of cells: ``i32 length | bytes``,
where the length -1 is null. ``key_values`` says how they are stored.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, pairwise
from typing import Final

from ourodb.base.ports import Pairs
from ourodb.storage.records.merge import merge
from ourodb.storage.records.record import DELETION, UNIFORM, greatest_timestamp

VALUE_AT: Final = 26
"""Where a plain record has its value, behind the length."""
TOMBSTONE_BYTES: Final = 47
_TOMBSTONES: Final = ((0, TOMBSTONE_BYTES), (DELETION, 36), (DELETION, 63))
"""The flags and sizes of a deletion, of ``MOVED``, and of both in one record."""

STEP_BYTES: Final = 512
"""A scan's step costs as much as reading so many more bytes."""
GET_STEPS: Final = 4
SEEK_STEPS: Final = 32
"""A get, and the seek for a further part of a scan, cost as much as so many steps."""
CREDIT_STEPS_MAX: Final = 128
"""However much a scan has saved among dense keys, it spends at most so many steps on the gap after them."""

_LENGTH: Final = struct.Struct(">i")
_NULL: Final = _LENGTH.pack(-1)


def encode_cells(cells: Iterable[bytes | None], /) -> bytes:
    return b"".join([_NULL if cell is None else _LENGTH.pack(len(cell)) + cell for cell in cells])


def decode_cells(data: bytes, at: int = 0, /) -> list[bytes | None]:
    """The cells from an offset to the end. Raises ``ValueError`` if the last one is cut off."""
    cells: list[bytes | None] = []
    while at + 4 <= len(data):
        (length,) = _LENGTH.unpack_from(data, at)
        cells.append(None if length < 0 else data[at + 4 : at + 4 + length])
        at += 4 + max(length, 0)
    if at != len(data):
        raise ValueError("a cell is cut off")
    return cells


def encode_piece(keys: Sequence[bytes], values: Sequence[bytes | None], /) -> bytes:
    return encode_cells(chain.from_iterable(zip(keys, values, strict=True)))


def position_of(key: bytes, /) -> bytes:
    """``TableKeys.position`` of a key that isn't empty. Positions sort as their keys do, so they serve as bounds."""
    return b"\x20%b\x00\x01\x00%b%b" % (key.replace(b"\x00", b"\x00\xff"), len(key).to_bytes(2, "big"), key)


def key_of(stored_key: bytes, /) -> bytes:
    """The key in a key of the store: incarnation, position, ``ROW_BYTE``."""
    return stored_key[stored_key.index(b"\x00\x01", 5) + 5 : -1]


def positions_in(piece: bytes, prefix: bytes, suffix: bytes, /) -> list[bytes]:
    """The position of each key, between a prefix and a suffix."""
    return [prefix + position_of(key or b"") + suffix for key in decode_cells(piece)[::2]]


def records_in(piece: bytes, head: bytes, /) -> list[bytes | None]:
    """The cell of each value behind a record's head. Null and the empty value stay as they are."""
    return [value and head + encode_cells([value]) for value in decode_cells(piece)[1::2]]


def is_ordered(piece: bytes, key_bytes_max: int, value_bytes_max: int, /) -> bool:
    """Whether any bytes are whole pairs within these sizes, whose keys aren't empty and ascend."""
    try:
        cells = [cell or b"" for cell in decode_cells(piece)]
    except ValueError:
        return False
    return (
        len(cells) % 2 == 0
        and all(before < key and len(key) <= key_bytes_max for before, key in pairwise([b"", *cells[::2]]))
        and all(len(value) <= value_bytes_max for value in cells[1::2])
    )


def cut_piece(
    piece: bytes, keys_max: int, bytes_max: int, bound: bytes | None, start: int = 0, /
) -> tuple[int, bytes, bool]:
    """Take the pair at ``start``, and the next ones within these sizes whose positions lie before a bound.

    Returns where they end, their last key, and whether any has a value that isn't empty.
    """
    end, last, has_value = start, b"", False
    while end < len(piece):
        value_at = _cell_end(piece, end)
        key, after = piece[end + 4 : value_at], _cell_end(piece, value_at)
        is_full = keys_max <= 0 or after - start > bytes_max
        if end > start and (is_full or (bound is not None and position_of(key) >= bound)):
            break
        end, last, has_value, keys_max = after, key, has_value or after > value_at + 4, keys_max - 1
    return end, last, has_value


def _cell_end(data: bytes, at: int) -> int:
    end = at + 4 + max(int.from_bytes(data[at : at + 4], "big", signed=True), 0)
    if end > len(data):
        raise ValueError("a cell is cut off")
    return end


def copy_rows(
    pairs: Pairs, at_us: int, rows_max: int, keys_max: int, bytes_max: int, /
) -> tuple[bytes, int, int, tuple[bytes, bytes] | None]:
    """Make a piece of a scan's rows, before the first record that is rare or later than a time.

    It also ends with the record that reaches a bound. Returns the piece, its rows, the stored keys that it has passed,
    and the pair with either record; None at the end.
    """
    cells: list[bytes] = []
    passed = 0
    for stored_key, record in pairs:
        is_value = len(record) > VALUE_AT and record[1] == UNIFORM
        is_usual = is_value or (len(record) == TOMBSTONE_BYTES and not record[1])
        if is_taken := is_usual and greatest_timestamp(record) <= at_us:
            row = [key_of(stored_key), record[VALUE_AT:]] if is_value else []
            cells += row
            passed += 1
            bytes_max -= sum(map(len, row))
        if not is_taken or len(cells) >= 2 * rows_max or passed >= keys_max or bytes_max <= 0:
            return encode_cells(cells), len(cells) // 2, passed, (stored_key, record)
    return encode_cells(cells), len(cells) // 2, passed, None


def skip_tombstones(pairs: Pairs, most: int, /) -> tuple[int, int, bytes | None, bytes | None]:
    """Pass at most so many of the tombstones with which a scan goes on, and take the next pair too.

    Returns their number, their latest time (0 without any), the last one's key, and the next key; None at the end.
    """
    count, at_us, last = 0, 0, None
    for key, record in pairs:
        if count == most or (record[1], len(record)) not in _TOMBSTONES:
            return count, at_us, last, key
        count, at_us, last = count + 1, max(at_us, greatest_timestamp(record)), key
    return count, at_us, last, None


def find_records(scans: Iterator[Pairs], keys: list[bytes], /) -> tuple[list[bytes | None], bool]:
    """Take the records of the first of some ascending keys from the parts of a scan, while that is cheaper than gets.

    Also returns whether the scan has ended without any other key.
    """
    found: list[bytes | None] = []
    others = 0
    credit = GET_STEPS + SEEK_STEPS
    for pairs in scans:
        credit -= SEEK_STEPS
        if credit < 0:
            return found, False
        for stored_key, record in pairs:
            while len(found) < len(keys) and keys[len(found)] <= stored_key:
                found.append(record if keys[len(found)] == stored_key else None)
                credit += GET_STEPS
            others += not found or keys[len(found) - 1] != stored_key
            credit = min(credit - 1 - len(record) // STEP_BYTES, CREDIT_STEPS_MAX)
            if credit < 0:
                return found, False
    return found + [None] * (len(keys) - len(found)), not others


def replace_records(
    keys: list[bytes],
    records: list[bytes | None],
    stored: list[bytes | None],
    at_us: int,
    deleted: bytes,
    moved: bytes,
    /,
) -> tuple[list[bytes], list[bytes], list[bytes], list[bytes], int]:
    """Lay the records of a time (``records_in``) over the stored ones that are earlier.

    Args:
        deleted, moved: the tombstones of null and of the empty value.
    Returns:
        The keys and records for DATA, those that they replace, and the bytes that tombstones have freed.
    """
    new_keys, new_records, old_keys, old_records, dead_bytes = [], [], [], [], 0
    for key, given, old in zip(keys, records, stored, strict=True):
        record = deleted if given is None else given or moved
        if old is not None:
            if greatest_timestamp(old) >= at_us:
                continue
            old_keys.append(key)
            old_records.append(old)
            dead_bytes += 0 if given else max(len(old) - len(record), 0)
            if old[1] & DELETION:
                record = merge(old, record)
        new_keys.append(key)
        new_records.append(record)
    return new_keys, new_records, old_keys, old_records, dead_bytes


def single_entries(
    keys: list[bytes], records: list[bytes], period: bytes, time: bytes, /
) -> tuple[list[bytes], list[bytes]]:
    """The names and values of ``Past.before``."""
    return [period + key + time for key in keys], [b"\x01" + record for record in records]
