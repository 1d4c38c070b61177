"""Reads the rows of a backup from its target.

A scan goes through a table in *windows* of keys. For each window the reader fetches the objects that overlap it, checks
them against their checksums, and opens each copy with only these (``backup.stores``). So a damaged object is refused
before any of its rows is read. A thread fetches the next window's objects meanwhile, so the disk holds little more than
two windows. Plain objects in a folder are read in place.

The engine knows nothing of the files that were left out, so the reader is the guard. It reads a copy only within the
spans that the manifest names for it, and only with all files that overlap the window. Anything else is an error, never
"no rows".

For a moment after the backup's, it lays the change log over PostgreSQL's table (``overlay``).
"""

from __future__ import annotations

import shutil
import tempfile
from bisect import bisect_right
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from functools import cache, partial
from itertools import accumulate, pairwise
from pathlib import Path
from typing import Final, Self

from ourodb.backup.contents.files import holding, keys_in, past_of, run_of
from ourodb.backup.contents.merging import Chunk, chunks_of, merged
from ourodb.backup.contents.overlay import Overlay
from ourodb.backup.contents.replay import Replay
from ourodb.backup.manifest import Backup, Copy, File
from ourodb.backup.stores import ReadOnlyStore
from ourodb.backup.taking.replica_selection import holders
from ourodb.backup.targets.checksums import checked
from ourodb.backup.targets.target import KeyNeeded, Target
from ourodb.base import limits
from ourodb.cluster.metadata.history import keyspace_at
from ourodb.cluster.metadata.snapshot import decode_view
from ourodb.cql.schema.model import Table
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.errors import InvalidRequest, StoreDamaged, StoreError
from ourodb.replication.kv.messages.change_pages import changes_in
from ourodb.storage.records.keys import Slice, TableKeys, intersect, union
from ourodb.storage.spans import without

SCRATCH: Final = "ouro-reading-"
"""What the name of a reader's folder begins with."""

Spans = Sequence[tuple[bytes, bytes | None]]
"""Positions [start, end); an end of None is the end of the table."""


class BackupReader:
    """The rows of one backup. It serves one scan at a time.

    Attributes:
        view: the backup's schema, its history and its roles.
    """

    def __init__(self, target: Target, backup: Backup, cache_folder: Path | None = None) -> None:
        """
        Args:
            cache_folder: where it keeps what it fetches, in a folder of its own; None: with temporary files.
        """
        if backup.is_outline:
            raise KeyNeeded(target, backup)
        self.backup = backup
        self._target = target
        self._overlay: tuple[str, int, Overlay] | None = None
        """The changes that were sorted last, with their timeline and their end."""
        self.view = decode_view(backup.cut.view)
        self._keyspace_at = cache(partial(keyspace_at, self.view))
        try:
            if cache_folder is not None:
                cache_folder.mkdir(parents=True, exist_ok=True)
            self._folder = tempfile.TemporaryDirectory(
                prefix=SCRATCH, dir=cache_folder, ignore_cleanup_errors=True
            )
        except OSError as error:
            raise StoreError(f"a backup can't be read without a folder for its files: {error}") from error
        folder = Path(self._folder.name)
        self._objects = _Objects(target, folder)
        self._copies = [_Copy(copy, backup.name, folder) for copy in backup.cut.copies]

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc: object) -> None:
        self.close()

    def close(self) -> None:
        """Release the files, and delete those that were fetched."""
        for copy in self._copies:
            copy.close()
        self._objects.close()
        self._drop_overlay()
        self._folder.cleanup()

    def table(self, keyspace: str, name: str, at_us: int) -> Table:
        """A table as it was at a moment; on the ring, as the backup has it.

        Raises:
            InvalidRequest: there was none, or the backup doesn't know.
        """
        found = self.view.schema.keyspaces.get(keyspace)
        if found is not None and found.has_leaders:
            found = self._keyspace_at(keyspace, at_us)
        if found is None or name not in found.tables:
            raise InvalidRequest(
                f"the backup {self.backup.name} has no table {keyspace}.{name} at that moment"
            )
        return found.tables[name]

    def chunks(self, keyspace: str, table: Table, spans: Spans, at_us: int = 0) -> Iterator[Chunk]:
        """The records of some spans of a table, in order.

        Args:
            table: as the backup has it.
            at_us: with leaders, as of when; 0: the backup's moment.
        Raises:
            InvalidRequest: the backup lacks a part of these spans, or this moment of it.
            StoreDamaged: an object is missing or has changed; the message names it.
            StoreError: the target or the disk fails.
        """
        runs = self._runs(keyspace, table, spans, at_us or self.backup.cut.moment_us)
        return merged(runs, TableKeys(table))

    def replayed_chunks(self, table: Table, spans: Spans, timeline: str, at_us: int) -> Iterator[Chunk]:
        """As ``chunks``, for PostgreSQL's table as of the end of a segment in the change log.

        The first call reads the log. Later ones read it again only if they ask for further spans.
        """
        known = self._overlay
        if known is None or known[:2] != (timeline, at_us) or not known[2].covers(spans):
            self._drop_overlay()
            known = self._overlay = timeline, at_us, self._sorted_log(spans, timeline, at_us)
        return known[2].over(self.chunks(POSTGRES_KEYSPACE, table, spans), spans)

    def _sorted_log(self, spans: Spans, timeline: str, at_us: int) -> Overlay:
        replay = Replay(self._target, self.backup, timeline)
        chain = replay.exactly_to(at_us)
        overlay = Overlay(Path(self._folder.name) / "log", spans, self.backup.cut.moment_us, at_us)
        try:
            replay.read(chain, lambda page: overlay.add(changes_in(page)))
        except BaseException:
            overlay.close()
            raise
        return overlay

    def _drop_overlay(self) -> None:
        if self._overlay is not None:
            self._overlay[2].close()
            self._overlay = None

    def middle(self, table: Table, spans: Spans, size_min: int) -> bytes | None:
        """A position that halves the data files of some spans of a table; None if they are smaller than this."""
        runs = [run_of(table.incarnation, start, end) for start, end in spans]
        files = [file for copy in self._copies for file in holding(copy.data_files, runs, None, 0)]
        # Files overlap, so each counts half at either end.
        ends = sorted((key, file.size // 2) for file in files for key in (file.first, file.last))
        sizes, keys = list(accumulate(size for _, size in ends)), TableKeys(table)
        if not sizes or sizes[-1] <= size_min:
            return None
        key = ends[bisect_right(sizes, sizes[-1] // 2)][0]
        # A file may end with the bound of a deletion, which isn't a whole key.
        with suppress(Exception):
            return key[4 : keys.position_end(key)] if key.startswith(keys.incarnation) else None
        return None

    def _runs(self, keyspace: str, table: Table, spans: Spans, at_us: int) -> Iterator[list[Iterator[Chunk]]]:
        """For one window after the other, the records of each copy that has it."""
        past, whole = past_of(self.view, keyspace), [run_of(table.incarnation, b"", None)]
        files = {copy: holding(copy.data_files, whole, past, at_us) for copy in self._copies}
        for run, copies in self._stretches(keyspace, table, spans, None if past is None else at_us):
            its_files = [file for copy in copies for file in files[copy]]
            windows = _windows(run, its_files, past, at_us)
            for number, window in enumerate(windows, 1):
                stores = self._open({copy: holding(files[copy], [window], past, at_us) for copy in copies})
                self._objects.expect(holding(its_files, windows[number : number + 1], past, at_us))
                yield [
                    chunks_of(store, window, past, at_us, keyspace == POSTGRES_KEYSPACE) for store in stores
                ]

    def _stretches(
        self, keyspace: str, table: Table, spans: Spans, at_us: int | None
    ) -> list[tuple[Slice, list[_Copy]]]:
        """Cut spans into runs of keys that the same copies have. With leaders one copy of each is enough."""
        name = f"{keyspace}.{table.name}"
        if at_us is not None and at_us > self.backup.cut.moment_us:
            raise InvalidRequest(f"the backup {self.backup.name} is older than that moment of {name}")
        wanted = union([run_of(table.incarnation, start, end) for start, end in spans])
        held = [
            (*run, copy)
            for copy in self._copies
            for run in intersect(copy.runs(keyspace, table, at_us, self.backup.cut.moment_us), wanted)
        ]
        found = {(start, end): copies for start, end, copies in holders(held) if copies and end}
        if without(wanted, list(found)):
            when = "" if at_us is None else " at that moment"
            raise InvalidRequest(f"the backup {self.backup.name} lacks rows of {name}{when}")
        return [(run, copies if at_us is None else copies[:1]) for run, copies in found.items()]

    def _open(self, files: dict[_Copy, list[File]]) -> list[ReadOnlyStore]:
        """Open copies, each with at least these data files."""
        needed = [file for copy, its in files.items() for file in copy.with_small(its)]
        if dropped := self._objects.to_drop(needed):
            for copy in self._copies:
                copy.release(dropped)
            self._objects.drop(dropped)
        for file in needed:
            self._objects.fetch(file)
        return [copy.open(its, self._objects.paths) for copy, its in files.items()]


def _windows(run: Slice, files: Iterable[File], past: int | None, at_us: int) -> list[Slice]:
    """Cut a run of keys, so that the files that begin within each part have at most ``READ_WINDOW_BYTES``, plus one."""
    starts = sorted((keys[0], file.size) for file in files if (keys := keys_in(file, past, at_us)))
    bounds, size = [run[0]], 0
    for start, file_size in starts:
        if bounds[-1] < start < run[1]:
            size += file_size
            if size > limits.READ_WINDOW_BYTES:
                bounds.append(start)
                size = file_size
    return list(pairwise([*bounds, run[1]]))


class _Copy:
    """One node's copy, open with some of its files."""

    def __init__(self, copy: Copy, backup: str, folder: Path) -> None:
        self._folder = folder
        self.data_files = [file for file in copy.files if file.family]
        self._small_files = [file for file in copy.files if not file.family and file.object]
        self._spans = copy.spans
        self._what = f"the copy of node {copy.node} in the backup {backup}"
        self._store: ReadOnlyStore | None = None
        self._opened: dict[str, str] = {}
        """The objects of the open store, by the names of their files."""

    def runs(self, keyspace: str, table: Table, at_us: int | None, moment_us: int) -> list[Slice]:
        """The keys of a table that may be read from it. Each span has the backup's moment."""
        return union(
            [
                run_of(table.incarnation, span.start, span.end)
                for span in self._spans
                if span.keyspace == keyspace and (at_us is None or at_us >= min(span.since_us, moment_us))
            ]
        )

    def with_small(self, files: list[File]) -> list[File]:
        """These data files and those that open the store. Raises StoreDamaged: the backup lacks one."""
        for file in files:
            if not file.object:
                raise StoreDamaged(f"{self._what} lacks its file {file.name}")
        return self._small_files + files

    def open(self, files: list[File], paths: dict[str, Path]) -> ReadOnlyStore:
        """The store with these files, which are among the fetched ``paths``, and with all others that are."""
        if self._store is None or any(file.name not in self._opened for file in files):
            self.close()
            present = {
                one.name: one.object for one in self._small_files + self.data_files if one.object in paths
            }
            absent = [file for file in self.data_files if file.name not in present]
            located = {name: paths[path] for name, path in present.items()}
            self._store = ReadOnlyStore(
                located,
                self._what,
                without=absent,
                scratch=self._folder,
                files_open_max=limits.READ_FILES_OPEN_MAX,
            )
            self._opened = present
        return self._store

    def release(self, objects: Sequence[str]) -> None:
        """Close the store if it has one of these objects."""
        if not set(objects).isdisjoint(self._opened.values()):
            self.close()

    def close(self) -> None:
        if self._store is not None:
            self._store.close()
        self._store, self._opened = None, {}


class _Objects:
    """The objects that were fetched and checked.

    Attributes:
        paths: where each is on this machine, the least recently needed first.
    """

    def __init__(self, target: Target, folder: Path) -> None:
        self.paths: dict[str, Path] = {}
        self._target = target
        self._folder = folder
        self._sizes: dict[str, int] = {}
        """Of all that were ever checked."""
        self._spare_bytes_max = min(limits.READ_CACHE_BYTES, shutil.disk_usage(folder).free // 10)
        self._fetcher = ThreadPoolExecutor(1, "ouro-fetcher")
        self._coming: dict[str, Future[Path]] = {}
        self._is_closed = False

    def close(self) -> None:
        self._is_closed = True
        self._fetcher.shutdown(cancel_futures=True)

    def to_drop(self, needed: Sequence[File]) -> list[str]:
        """The objects that have to go, so that those which aren't needed now stay within their bound."""
        names = {file.object for file in needed}
        spare = [name for name in self.paths if name not in names]
        excess = sum(self._sizes[name] for name in spare) - self._spare_bytes_max
        dropped = []
        for name in spare:
            if excess > 0:
                dropped.append(name)
                excess -= self._sizes[name]
        return dropped

    def drop(self, names: Iterable[str]) -> None:
        for name in names:
            path = self.paths.pop(name)
            if self._target.local_path(name) is None:
                path.unlink(missing_ok=True)

    def fetch(self, file: File) -> None:
        """Have an object among ``paths``. Raises StoreDamaged or StoreError."""
        if file.object in self.paths:
            self.paths[file.object] = self.paths.pop(file.object)
        elif file.object in self._coming:
            self.paths[file.object] = self._coming.pop(file.object).result()
        else:
            self.paths[file.object] = self._fetched(file)
        self._sizes[file.object] = file.size

    def expect(self, files: Iterable[File]) -> None:
        """Begin to fetch objects; ``fetch`` raises their errors."""
        for file in files:
            if file.object and file.object not in self.paths and file.object not in self._coming:
                self._coming[file.object] = self._fetcher.submit(self._fetched, file)

    def _fetched(self, file: File) -> Path:
        path = self._target.local_path(file.object)
        if path is not None:
            if file.object not in self._sizes:
                deque(self._checked(file), maxlen=0)
            return path
        try:
            with tempfile.NamedTemporaryFile(dir=self._folder, delete=False) as fetched:
                fetched.writelines(self._checked(file))
        except OSError as error:
            raise StoreError(
                f"{file.object} can't be fetched into {self._folder.parent}: {error.strerror}; make room there"
            ) from error
        return Path(fetched.name)

    def _checked(self, file: File) -> Iterator[bytes]:
        """An object's content; at its end, an error unless it is what the backup wrote."""
        error = StoreDamaged(
            f"{self._target.address}/{file.object} is damaged: it doesn't match its checksum;"
            " ouro backup verify shows which backups are whole"
        )
        for content in checked(file, self._target.content(file), error):
            if self._is_closed:
                raise StoreError("the backup's reader is closed")
            yield content
