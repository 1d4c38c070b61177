"""Reads a *part*: a piece of a range that is small enough to be compared at once."""

from __future__ import annotations

from ourodb.base import limits
from ourodb.base.time_slices import SlicedWork
from ourodb.replication.range_scan import reading_chunk
from ourodb.replication.ring.repair.messages import ComparePart
from ourodb.storage.read.chunk import Chunk, cut, shortest
from ourodb.storage.records.keys import next_position
from ourodb.storage.rows import TableRows


def reading_part(rows: TableRows, part: ComparePart, room: int = 1) -> SlicedWork[Chunk]:
    """Read the records of a part, or of its beginning, in time slices; the chunk says where it ends.

    Args:
        room: multiplies the limits of a part.
    """
    bounds = limits.COMPARED_ROWS_MAX, limits.COMPARED_BYTES_MAX, limits.CHUNK_KEYS_PER_PASS
    end = part.end if part.up_to is None else next_position(part.up_to[0])
    chunk = yield from reading_chunk(
        rows, part.start, end, part.slices, part.now_s, [most * room for most in bounds]
    )
    if part.slices is not None and chunk.end is None:
        # The rest of a partition is a part by itself.
        chunk.end = part.start, None
    if part.up_to is None:
        return chunk
    up_to = part.up_to if chunk.end is None else shortest([chunk, Chunk([], part.up_to)])
    return Chunk(cut(chunk, up_to), up_to)
