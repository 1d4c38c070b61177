"""Reads chunks at once, with their limits by name."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from ourodb.base.time_slices import finish
from ourodb.storage.read.chunk import Chunk, Room, reading_range, reading_slices
from ourodb.storage.records.keys import ALL_ROWS, Slice
from ourodb.storage.rows import TableRows


def read_slices(
    rows: TableRows,
    position: bytes,
    slices: Sequence[Slice],
    *,
    rows_max: int,
    bytes_max: int,
    keys_max: int,
    **options: Any,
) -> Chunk:
    return finish(reading_slices(rows, position, slices, Room(rows_max, bytes_max, keys_max), **options))


def read_range(
    rows: TableRows,
    start: bytes,
    end: bytes | None,
    slices: Sequence[Slice] = ALL_ROWS,
    *,
    rows_max: int,
    bytes_max: int,
    keys_max: int,
    **options: Any,
) -> Chunk:
    return finish(reading_range(rows, start, end, slices, Room(rows_max, bytes_max, keys_max), **options))
