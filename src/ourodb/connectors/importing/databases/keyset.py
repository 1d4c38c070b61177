"""Cuts a table into parts by its key, and its rows into batches.

A part is a condition in SQL. The database chooses the bounds and compares keys with them, so its collations decide,
and Python never orders a key. The first part has no lower bound and the last no upper one, so a later row has a part.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from operator import length_hint
from typing import Final, Literal

from ourodb.base import limits
from ourodb.connectors.importing.source import Part, Row

EVERYTHING: Final = "1 = 1"

Compare = Callable[[Literal[">", "<="], Sequence[str]], str]
"""(an operator, a key's values as literals) -> the condition."""


def split(
    key_at: Callable[[str, int], Sequence[str] | None], compare: Compare, rows_each: int, rest: int
) -> list[Part]:
    """Walk the key once.

    Args:
        key_at: (a condition, an offset) -> the literals of that key among those that meet the condition, or None.
        rest: an estimate of all rows, from which that of the last part comes.
    """
    parts: list[Part] = []
    lower = EVERYTHING
    while (key := key_at(lower, rows_each - 1)) is not None:
        parts.append(Part(f"{lower} AND {compare('<=', key)}", rows_each))
        lower = compare(">", key)
        rest -= rows_each
    return [*parts, Part(lower, min(max(rest, 0), rows_each))]


def batch(rows: Iterable[Row]) -> list[Row]:
    """Take rows until a batch is full; it is empty only if there are none."""
    taken: list[Row] = []
    size = 0
    for row in rows:
        taken.append(row)
        size += sum(map(length_hint, row))
        if len(taken) >= limits.IMPORT_FETCH_ROWS_MAX or size >= limits.IMPORT_BATCH_BYTES_MAX:
            break
    return taken
