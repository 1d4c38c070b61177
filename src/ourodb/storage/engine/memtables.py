"""Has RocksDB flush its memtables to data files, without blocking on it. ``columns`` are its families."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final

from ourodb.storage.engine.families import DATA, PAST

TO_WRITE_OUT: Final = "rocksdb.mem-table-flush-pending"
"""The property that says whether a family has a flush of memtables pending."""
FLUSH_BEGINS_MS_MAX: Final = 10_000
"""After an error of the disk a pending flush never begins."""
WRITING_OUT: Final = "rocksdb.num-running-flushes"
"""The property that counts the running flushes of all families."""


def write_out(columns: Sequence[Any]) -> Iterator[None]:
    """Flush one family after the other, and yield while the engine is at work."""
    # By number: a variable with a family would keep a closed store's folder locked.
    for family in range(len(columns)):
        while _is_writing_out(columns):
            # A flush would block until the running one has ended.
            yield
        columns[family].flush(False)
    while _is_writing_out(columns):
        yield


def _is_writing_out(columns: Sequence[Any]) -> bool:
    return bool(
        columns[DATA].property_int_value(WRITING_OUT)
        or any(column.property_int_value(TO_WRITE_OUT) for column in columns)
    )


def let_flush_begin(columns: Sequence[Any], is_closed: Callable[[], bool]) -> None:
    """Wait until no flush of PAST is queued; call it before the engine is asked to flush and to wait for that.

    The queued flush would take the request for its own, and leave out the newest memtable. This family flushes
    several at once, so the caller would wait until as many more are full.
    """
    past = columns[PAST]
    for _ in range(FLUSH_BEGINS_MS_MAX):
        if is_closed() or not past.property_int_value(TO_WRITE_OUT):
            return
        time.sleep(0.001)
