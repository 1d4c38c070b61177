"""The last partitions of a table that is read from its end."""

from __future__ import annotations

from itertools import islice

from ourodb.storage.engine.families import DATA
from ourodb.storage.rows import TableRows


def last_positions(rows: TableRows, start: bytes, end: bytes | None, count: int) -> list[bytes]:
    """The last partitions of [start, end) of which anything is stored, deletions included; the very last first."""
    keys = rows.keys
    first = keys.incarnation + start
    stop = keys.end if end is None else keys.incarnation + end
    found: list[bytes] = []
    while len(found) < count and first < stop:
        last = next(islice(rows.store.scan(DATA, first, stop, reverse=True), 1), None)
        if last is None:
            break
        stop = last[0][: keys.position_end(last[0])]
        found.append(stop[len(keys.incarnation) :])
    return found
