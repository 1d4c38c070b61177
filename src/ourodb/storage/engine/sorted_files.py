"""Writes a large piece of new keys as one data file, which then needs no log, memtable or flush.

The file is written and ingested in one step of the loop, so it has the effect of a synced batch. A batch takes its
place whenever that fails, and for some pieces after a file that didn't pay:

- The engine refuses a file while a compaction spans it, as one mostly does when several sessions fill a table.
- A file that older ones span on all lower levels stays on the first, where every fourth causes a compaction.
- The loop waits for the fsyncs of file, folder and manifest.

The engine never joins files of its last level, so their number has a bound.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from time import monotonic
from typing import Any, Final

import structlog
from rocksdict import SstFileWriter

from ourodb.base import limits
from ourodb.storage.engine.families import DATA
from ourodb.storage.engine.pairs import put_each
from ourodb.storage.engine.rocks_setup import LOADING, options_of_rows

log = structlog.get_logger()

LEVELS: Final = 7
READ_AHEAD_BYTES: Final = 128 << 10
"""Linux may read no more for one advice."""

Part = tuple[list[bytes], list[bytes | None]]
"""Ascending keys, and their records."""


def put_all(target: Any, parts: Iterable[Part]) -> int:
    """Fill a file or a batch. Counts the keys; 0 if one lacks its record."""
    count = 0
    for keys, records in parts:
        if not all(records):
            return 0
        put_each(target, keys, records)
        count += len(keys)
    return count


class SortedFiles:
    """The writer of one store, whose families are ``columns``."""

    def __init__(self, folder: Path, columns: Sequence[Any]) -> None:
        self.large_pieces = 0
        self._path = folder / LOADING
        self._columns = columns
        self._resting_pieces = 0
        self._refused_rest: int = limits.REFUSED_REST_PIECES
        self._remove()

    def takes(self, piece_bytes: int, sync_s: float) -> bool:
        """Whether the next piece should be a file, given how long the log's last fsync took. Ask once for each."""
        if piece_bytes < limits.FILE_PIECE_BYTES_MIN:
            return False
        self.large_pieces += 1
        if 1000 * sync_s > limits.SLOW_FILE_MS:
            return False
        if self._resting_pieces:
            self._resting_pieces -= 1
            return False
        size: int = self._columns[DATA].property_int_value("rocksdb.live-sst-files-size")
        return sum(self._files()) < limits.SMALL_FILES_MAX + size // limits.USUAL_FILE_BYTES

    def add(self, parts: Iterable[Part], ingest: Callable[[Path], bool]) -> int:
        """Store all keys and count them, or none, as when one lacks its record. Raises what ``ingest`` does."""
        began_s, before = monotonic(), self._files()
        try:
            count = self._write(parts)
            is_added = count > 0 and ingest(self._path)
        finally:
            self._remove()
        after = self._files()
        if not is_added:
            self._resting_pieces = self._refused_rest
            self._refused_rest = min(2 * self._refused_rest, limits.REFUSED_REST_PIECES_MAX)
            return 0
        self._refused_rest = limits.REFUSED_REST_PIECES
        if after[0] > before[0] and after[1:] == before[1:]:
            # A flush may have added to the first level too, so the others tell.
            self._resting_pieces = limits.REST_PIECES_MAX
        else:
            took_ms = int(1000 * (monotonic() - began_s))
            self._resting_pieces = min(took_ms // limits.SLOW_FILE_MS, limits.REST_PIECES_MAX)
        return count

    def _write(self, parts: Iterable[Part]) -> int:
        try:
            # The engine links the file before it removes this name, which may thus belong to live rows.
            self._path.unlink(missing_ok=True)
            writer = SstFileWriter(options_of_rows(is_compressed=True))
            writer.open(str(self._path))
            count = put_all(writer, parts)
            if not count:
                return 0
            writer.finish()
            self._warm()
        except Exception as error:
            # The engine's errors have no class of their own.
            log.info("a file of loaded rows can't be written", reason=str(error))
            return 0
        return count

    def _warm(self) -> None:
        """The writer drops its file from the page cache, where the store expects it."""
        if hasattr(os, "posix_fadvise"):
            with self._path.open("rb") as file:
                for at in range(0, self._path.stat().st_size, READ_AHEAD_BYTES):
                    os.posix_fadvise(file.fileno(), at, READ_AHEAD_BYTES, os.POSIX_FADV_WILLNEED)

    def _remove(self) -> None:
        with suppress(OSError):
            self._path.unlink()

    def _files(self) -> list[int]:
        """Their number on each level."""
        value_of = self._columns[DATA].property_value
        return [int(value_of(f"rocksdb.num-files-at-level{level}")) for level in range(LEVELS)]
