"""Lets a long scan read a data file itself, for less than half of what the engine's iterator costs.

The iterator merges all files and memtables, with three calls for each key. But most cold rows lie in *stretches* where
only one file has entries. A stretch ends before any other file's next entry, any deleted range, any unflushed key
(``unflushed``), and any file that can't be read. The engine reads all else, so it alone merges and reports damage.

The list of files may be out of date. Flushes and compactions change no row, so it holds until a hull is forgotten or a
file ingested, as long as its files can be read.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from operator import itemgetter
from pathlib import Path
from time import perf_counter_ns
from typing import Any, Final

from ourodb.base import limits
from ourodb.base.ports import Pairs
from ourodb.storage.engine import inventory
from ourodb.storage.engine.blocks import pairs_in
from ourodb.storage.engine.families import DATA, NAMES
from ourodb.storage.engine.file_reader import FileReader, LastFile
from ourodb.storage.engine.unflushed import Unflushed

_FAMILIES: Final = (None, NAMES[DATA].encode())
"""Only DATA ingests files."""


class ListedFile:
    """A file of any family, whose first and last key may be those of deleted ranges."""

    __slots__ = ("_found", "_reader", "_sought", "first", "last", "path", "size")

    def __init__(self, path: str, size: int, first: bytes, last: bytes) -> None:
        self.path = path
        self.size = size
        self.first = first
        self.last = last
        self._reader: FileReader | None = None
        self._sought = self._found = b""
        """It has no entry from the one key up to the other. So a scan's further pages need no search here."""

    def reader(self, last_file: LastFile) -> FileReader:
        if self._reader is None:
            self._reader = FileReader(self.path, self.size, last_file)
        return self._reader

    def first_key(self, last_file: LastFile, start: bytes, end: bytes) -> bytes:
        """Return the key of its first entry in [start, end), or ``end``."""
        if not self._sought <= start < self._found:
            blocks, after = map(itemgetter(0), self.reader(last_file).blocks(start)), self.last + b"\x00"
            first = next(pairs_in(blocks, start, after, True), None)
            self._sought, self._found = start, after if first is None else first[0]
        return end if self._found > self.last else min(self._found, end)


class Stretch:
    """The rows of one file from a key on.

    Attributes:
        end: where the scan goes on once ``pairs`` has ended; it falls back if a block can't be read.
    """

    __slots__ = ("_reader", "_start", "end")

    def __init__(self, reader: FileReader, start: bytes, end: bytes) -> None:
        self._reader = reader
        self._start = start
        self.end = end

    def pairs(self) -> Pairs:
        return pairs_in(self._blocks(), self._start, self.end, False)

    def _blocks(self) -> Iterator[bytes]:
        last_bound: bytes | None = None
        try:
            for block, bound in self._reader.blocks(self._start, limits.FILE_READ_BYTES_MAX):
                yield block
                last_bound = bound
        except OSError, ValueError:
            self.end = self._start if last_bound is None else min(last_bound + b"\x00", self.end)


class FileScans:
    """Those of one store, whose families are ``columns``.

    Attributes:
        is_outdated: the files have to be listed again.
        stretches: counted.
    """

    def __init__(self, folder: Path, columns: Sequence[Any]) -> None:
        self.unflushed = Unflushed()
        self.last_file = LastFile()
        self.is_outdated = True
        self.stretches = 0
        self._folder = str(folder)
        self._columns = columns
        self._files: list[ListedFile] = []
        self._refused = 0
        """The scans that the engine has got since the list is outdated."""
        self.forget_flushed()

    def forget_flushed(self) -> None:
        if self.unflushed.forget_flushed(inventory.entries_in_memory(self._columns[DATA])):
            self.is_outdated = True

    def scan(
        self,
        spans: Iterable[tuple[bytes, bytes]],
        by_engine: Callable[[bytes, bytes], Pairs],
        count_seek: Callable[[int], None],
    ) -> Iterator[Pairs]:
        """Yield some stretches, and the engine's scans of the rest. ``count_seek`` gets a warm search's end."""
        stretches_left = limits.FILE_STRETCHES_MAX
        for span in spans:
            start, end = span
            while stretches_left and start < end:
                warm_end_ns: int = perf_counter_ns() + limits.FILE_SEEK_NS
                stretch = self._stretch(start, end)
                count_seek(warm_end_ns)
                if stretch is None:
                    stretches_left = 0
                else:
                    yield stretch.pairs()
                    # A compaction may have deleted the file since its search.
                    self.is_outdated |= stretch.end == start
                    start, stretches_left = stretch.end, stretches_left - 1
            if start < end:
                yield by_engine(start, end)

    def _stretch(self, start: bytes, end: bytes) -> Stretch | None:
        """Return the stretch with which [start, end) begins, if any. It holds until the next write."""
        end = self.unflushed.first_in(start, end)
        if start >= end or (self.is_outdated and not self._list_files_if_cheap()):
            return None
        lowest: FileReader | None = None
        lowest_key = end
        try:
            for file in self._files:
                if file.first >= end:
                    break
                if file.last < start:
                    continue
                reader = file.reader(self.last_file)
                if reader.family not in _FAMILIES:
                    continue
                if file.first >= lowest_key:
                    # Neither it nor a later file can come first, so none needs a search.
                    end = file.first
                    break
                for first, after in reader.deleted:
                    if after > start:
                        end = min(end, first)
                key = file.first_key(self.last_file, start, end)
                if key < lowest_key:
                    lowest, lowest_key, key = reader, key, lowest_key
                end = min(end, key)
        except (OSError, ValueError) as error:
            self.is_outdated = isinstance(error, FileNotFoundError)
            return None
        if lowest is None or lowest_key >= end:
            return None
        self.stretches += 1
        return Stretch(lowest, start, end)

    def readers_in(self, start: bytes, end: bytes) -> list[FileReader]:
        """Return the readers of DATA's files that overlap [start, end). Raises as they do."""
        if self.is_outdated:
            self._list_files()
        readers = [
            file.reader(self.last_file) for file in self._files if file.first < end and file.last >= start
        ]
        return [reader for reader in readers if reader.family in _FAMILIES]

    def _list_files_if_cheap(self) -> bool:
        """List the files, unless that costs more than it has lately saved."""
        self._refused += 1
        if self._refused * limits.FILES_LISTED_PER_SCAN < len(self._files):
            return False
        self._list_files()
        return True

    def _list_files(self) -> None:
        known = {file.path: file for file in self._files}
        self._files = []
        for file in sorted(self._columns[DATA].live_files(), key=itemgetter("start_key")):
            path = self._folder + file["name"]
            self._files.append(
                known.get(path) or ListedFile(path, file["size"], file["start_key"], file["end_key"])
            )
        self.is_outdated, self._refused = False, 0
