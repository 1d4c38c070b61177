"""Compares the entries of indexes and views with the rows, both ways, and repairs them.

Every write maintains its entries, so nothing should need repair, except the entries of ranges that moved to other nodes
and were deleted as a whole (``IndexBuilds``). Those are harmless, but take up room.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import islice

from ourodb.base import limits
from ourodb.base.ports import Store, Write, value_of
from ourodb.base.time_slices import SlicedWork
from ourodb.storage.engine.families import DATA
from ourodb.storage.indexes.entries import NOTHING
from ourodb.storage.rows import TableRows
from ourodb.storage.tokens import PositionRange

_INCARNATION_BYTES = 4


@dataclass
class Drift:
    """The counts of one verification.

    Attributes:
        rows: records checked.
        entries: entries checked.
        missing: entries that were added.
        stale: entries that were deleted, since no record has them.
    """

    rows: int = 0
    entries: int = 0
    missing: int = 0
    stale: int = 0


def completing(store: Store, rows: TableRows, built: Sequence[int], drift: Drift) -> SlicedWork[None]:
    """Write the missing entries of a table's records.

    Args:
        built: the indexes and views to check.
    """
    prefixes = tuple(index.to_bytes(_INCARNATION_BYTES, "big") for index in built)
    cursor = rows.use.incarnation
    while found := list(islice(store.scan(DATA, cursor, rows.keys.end), limits.STEP_UNITS)):
        indexes = rows.use.indexes
        if indexes is None:
            return
        missing: dict[bytes, None] = {}
        for key, record in found:
            at = rows.keys.position_end(key)
            for entry in indexes.all_of(key[_INCARNATION_BYTES:at], key[at:], record):
                if entry.startswith(prefixes) and value_of(store, DATA, entry) is None:
                    # The keys of a row may share it.
                    missing[entry] = None
        if missing:
            store.apply([(DATA, entry, NOTHING) for entry in missing])
        drift.rows += len(found)
        drift.missing += len(missing)
        cursor = found[-1][0] + b"\x00"
        yield len(found)


def sweeping(
    store: Store, rows: TableRows, index: int, drift: Drift, ranges: Sequence[PositionRange] | None = None
) -> SlicedWork[None]:
    """Delete the entries of an index or a view that no record has.

    Args:
        ranges: check only the entries of rows in these; None: all.
    """
    cursor, end = index.to_bytes(_INCARNATION_BYTES, "big"), (index + 1).to_bytes(_INCARNATION_BYTES, "big")
    while found := [key for key, _ in islice(store.scan(DATA, cursor, end), limits.STEP_UNITS)]:
        indexes = rows.use.indexes
        if indexes is None or rows.use.past is not None:
            # Reads as of an earlier time need the entries of that time.
            return
        stale: list[Write] = []
        for entry in found:
            if ranges is not None:
                rest = entry[indexes.term_end(index, entry) :]
                if not any(_is_in(each, rest) for each in ranges):
                    continue
            if is_stale(store, rows, index, entry):
                stale.append((DATA, entry, None))
        if stale:
            store.apply(stale)
        drift.entries += len(found)
        drift.stale += len(stale)
        cursor = found[-1] + b"\x00"
        yield len(found)


def is_stale(store: Store, rows: TableRows, index: int, entry: bytes) -> bool:
    """Whether none of the records that an entry names has it. It names one record, a row or a partition."""
    indexes = rows.use.indexes
    assert indexes is not None
    start = rows.use.incarnation + entry[indexes.term_end(index, entry) :]
    for key, record in store.scan(DATA, start, rows.keys.end):
        if not key.startswith(start):
            break
        at = rows.keys.position_end(key)
        if entry in indexes.all_of(key[_INCARNATION_BYTES:at], key[at:], record):
            return False
    return True


def _is_in(positions: PositionRange, rest: bytes) -> bool:
    start, end = positions
    return rest >= start and (end is None or rest < end)
