"""Reads the stored records of a range chunk by chunk, for streams, repair and the snapshots of ranges."""

from __future__ import annotations

from collections.abc import Sequence

from ourodb.base import limits
from ourodb.base.time_slices import SlicedWork, finish
from ourodb.storage.read.chunk import Chunk, End, Room, beyond, reading_range, reading_slices
from ourodb.storage.records.keys import ALL_ROWS, Slice, next_position
from ourodb.storage.rows import TableRows


def read_chunk(
    rows: TableRows,
    start: bytes,
    end: bytes | None,
    slices: Sequence[Slice] | None,
    now_s: int,
    bytes_max: int = limits.STREAM_CHUNK_BYTES_MAX,
) -> Chunk:
    """``reading_chunk`` at once, within the limits of a stream."""
    room = limits.STREAM_CHUNK_ROWS_MAX, bytes_max, limits.CHUNK_KEYS_PER_PASS
    return finish(reading_chunk(rows, start, end, slices, now_s, room))


def reading_chunk(
    rows: TableRows,
    start: bytes,
    end: bytes | None,
    slices: Sequence[Slice] | None,
    now_s: int,
    room: Sequence[int],
) -> SlicedWork[Chunk]:
    """Records of the partitions in [start, end).

    Args:
        slices: of the partition at ``start`` alone, whose other rows were read before; None: everything.
        room: the chunk's most rows, bytes and keys.
    """
    # However many tombstones there are: they have to move with their range, and can only go once they were compared.
    rows = rows.without_limits()
    rows_max, bytes_max, keys_max = room
    if slices is None:
        return reading_range(rows, start, end, ALL_ROWS, Room(rows_max, bytes_max, keys_max), now_s=now_s)
    return reading_slices(rows, start, slices, Room(rows_max, bytes_max, keys_max), now_s=now_s)


def following(
    start: bytes, slices: Sequence[Slice] | None, end: End | None
) -> tuple[bytes, tuple[Slice, ...] | None]:
    """Return ``start`` and ``slices`` for the chunk after one that ended at ``end``; start is b"" if there is none.

    Args:
        start, slices: of the chunk that ended.
    """
    if end is not None and end[1] is not None:
        rest = tuple(beyond(slices or ALL_ROWS, end[1]))
        return (end[0] if rest else next_position(end[0])), rest or None
    if end is not None:
        return next_position(end[0]), None
    # The rest of a partition is followed by others.
    return (b"" if slices is None else next_position(start)), None


def rest_after(
    start: bytes, end: bytes | None, slices: Sequence[Slice] | None, up_to: End | None
) -> tuple[bytes, tuple[Slice, ...] | None] | None:
    """As ``following``, for a chunk of [start, end) that ended at ``up_to``; None if nothing of the range is left."""
    start, rest = following(start, slices, up_to)
    return None if not start or (end is not None and start >= end) else (start, rest)
