"""What RocksDB reports of its files and memtables: sizes, bounds and numbers of keys. ``data`` is its family DATA."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from typing import Any, NamedTuple, Protocol

from ourodb.base import limits
from ourodb.storage.engine.families import DATA, EXPIRY


class Ascending(Protocol):
    """An ascending sequence of keys, which may be computed on demand."""

    def __len__(self) -> int: ...

    def __getitem__(self, index: int, /) -> bytes: ...


class DataFile(NamedTuple):
    """A data file's first and last key, its size, and its number of keys, superseded ones included."""

    first: bytes
    last: bytes
    bytes: int
    keys: int


class Compactions(NamedTuple):
    """How many compactions are running, and how much data is still to be rewritten."""

    running: int
    pending_bytes: int


def size_bytes(data: Any) -> int:
    """Rows in data files and in memory, as the engine counts them."""
    files: int = data.property_int_value("rocksdb.total-sst-files-size") or 0
    memory: int = data.property_int_value("rocksdb.cur-size-all-mem-tables") or 0
    return files + memory


def compactions(columns: Sequence[Any]) -> Compactions:
    """Return the state of compaction over all families."""
    running = columns[DATA].property_int_value("rocksdb.num-running-compactions") or 0
    name = "rocksdb.estimate-pending-compaction-bytes"
    return Compactions(running, sum(column.property_int_value(name) or 0 for column in columns))


def is_behind(columns: Sequence[Any], memtable_bytes: int) -> bool:
    """Whether much waits for a flush or a compaction, in the families that bulk writes fill."""
    for family, size in ((DATA, memtable_bytes), (EXPIRY, limits.SMALL_FAMILY_MEMTABLE_BYTES)):
        column = columns[family]
        number = column.property_int_value
        is_last = number("rocksdb.num-immutable-mem-table") >= limits.MEMTABLES_MAX - 1
        if (
            (is_last and number("rocksdb.cur-size-active-mem-table") > size // 2)
            or int(column.property_value("rocksdb.num-files-at-level0")) >= limits.LOAD_LEVEL0_FILES_MAX
            or number("rocksdb.estimate-pending-compaction-bytes") > limits.LOAD_PENDING_BYTES_MAX
        ):
            return True
    return False


def files(data: Any) -> list[DataFile]:
    """All data files; may be called on any thread."""
    return [
        DataFile(file["start_key"], file["end_key"], file["size"], file["num_entries"])
        for file in data.live_files()
    ]


def in_memory(data: Any) -> DataFile:
    """The rows that aren't in data files yet, as if they were in one."""
    size: int = data.property_int_value("rocksdb.cur-size-all-mem-tables") or 0
    return DataFile(bytes(4), b"\xff" * 4, size, entries_in_memory(data))


def entries_in_memory(data: Any) -> int:
    """In this order a memtable that is closed meanwhile counts twice, and is never missed."""
    active: int = data.property_int_value("rocksdb.num-entries-active-mem-table")
    closed: int = data.property_int_value("rocksdb.num-entries-imm-mem-tables")
    return active + closed


def count_stored(data: Any, start: bytes, end: bytes, bounds: Ascending = ()) -> int:
    """Estimate the number of keys in [start, end) in the data files; a file that overlaps partly counts in part.

    Args:
        bounds: ascending keys with similar numbers of keys between them; without them the estimate is very rough.

    The engine doesn't report a file's family, but only rows have keys that begin with a table's number.
    """
    count = 0
    for file in data.live_files():
        first, last, entries = file["start_key"], file["end_key"], file["num_entries"]
        if first < end and last >= start:
            parts = 1 if first >= start and last < end else 2
            if parts > 1:
                parts = max(parts, 1 + bisect_right(bounds, last) - bisect_right(bounds, first))
            count += entries // parts
    return count
