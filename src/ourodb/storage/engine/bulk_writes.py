"""Writes many sorted keys past a store's overlay: as one batch, or as a data file that RocksDB ingests."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import structlog
from rocksdict import WriteBatch

from ourodb.base.ports import Write
from ourodb.errors import Overloaded, StoreReadOnly
from ourodb.storage.engine.families import DATA
from ourodb.storage.engine.file_scans import FileScans
from ourodb.storage.engine.health import Health
from ourodb.storage.engine.log_sync import LogSync
from ourodb.storage.engine.pairs import put_each
from ourodb.storage.engine.rocks_reads import RocksReads
from ourodb.storage.engine.rocks_setup import (
    FULL_DISK,
    options_of_ingestion,
)
from ourodb.storage.engine.row_cache import RowCache
from ourodb.storage.engine.sorted_files import Part, SortedFiles, put_all

log = structlog.get_logger()


@dataclass
class BulkWrites:
    """The loads and restores of one store.

    Attributes:
        write_pending: writes the store's overlay, which must come first.
        write_now: writes a batch with so many keys of DATA behind the overlay.
        ingested_keys: the number of keys that ``try_to_load`` has stored as files.
    """

    columns: list[Any]
    handles: list[Any]
    sorted_files: SortedFiles
    file_scans: FileScans
    cache: RowCache
    reads: RocksReads
    log_sync: LogSync
    health: Health
    write_pending: Callable[[], None]
    write_now: Callable[[WriteBatch, int], None]
    ingested_keys: int = 0

    def try_to_write_runs(self, runs: list[tuple[int, list[bytes], list[bytes]]]) -> bool:
        """Write the keys and values of some families, DATA first, past the overlay; False if nothing has changed."""
        batch, (_, keys, records) = WriteBatch(raw_mode=True), runs[0]
        for family, some, values in runs:
            batch.set_default_column_family(self.handles[family])
            put_each(batch, some, values)
        self.file_scans.unflushed.cover_ascending(keys)
        try:
            self.write_now(batch, len(keys))
        except Overloaded, StoreReadOnly:
            return False
        self.reads.unmark(keys)
        self.cache.refresh(keys, records)
        return True

    def _data_batch(self) -> Any:
        batch = WriteBatch(raw_mode=True)
        batch.set_default_column_family(self.handles[DATA])
        return batch

    def load(self, keys: list[bytes], records: list[bytes], others: list[Write]) -> None:
        """Write at once records of a table that nothing has read yet, so that no cache has them, with other writes."""
        batch = self._data_batch()
        put_each(batch, keys, records)
        for family, key, value in others:
            batch.put(key, value, self.handles[family])
        self.file_scans.unflushed.cover(keys)
        self.write_now(batch, len(keys))

    def try_to_load(self, parts: Callable[[], Iterator[Part]], piece_bytes: int) -> int:
        """Write and count new ascending keys of a table whose slices nobody reads; 0 if they need the overlay."""
        try:
            is_file = self.health.read_only is None and self.sorted_files.takes(
                piece_bytes, self.log_sync.sync_s
            )
            count = self.sorted_files.add(map(self._unmarked, parts()), self._ingest_last) if is_file else 0
            self.ingested_keys += count
            if not count:
                batch = self._data_batch()
                if count := put_all(batch, map(self._covered, parts())):
                    self.write_now(batch, count)
        except Overloaded, StoreReadOnly:
            return 0
        if count:
            self.cache.forget_absent()
        return count

    def _unmarked(self, part: Part) -> Part:
        self.reads.unmark(part[0])
        return part

    def _covered(self, part: Part) -> Part:
        self.file_scans.unflushed.cover_ascending(part[0])
        return self._unmarked(part)

    def _ingest_last(self, path: Path) -> bool:
        """``ingest`` once all earlier writes are on disk, so that no crash keeps the file without them."""
        self.write_pending()
        self.log_sync.sync_unless_synced()
        return self.ingest(path)

    def ingest(self, path: Path) -> bool:
        """Move a data file into DATA, whole and durably. No cache may have any of its keys.

        Returns False, and changes nothing, if the engine refuses: the file is unreadable, or stored keys or a running
        compaction lie within its bounds. It would need a sequence number then, and ``storage.engine.recovery`` takes a
        number without a record for a lost write.
        """
        if self.health.read_only is not None:
            raise self.health.refusal()
        self.write_pending()
        self.file_scans.is_outdated = True
        try:
            self.columns[DATA].ingest_external_file([str(path)], options_of_ingestion())
        except Exception as error:
            if FULL_DISK in str(error):
                raise self.health.translate(error) from error
            log.info("the engine hasn't taken a data file", reason=str(error))
            return False
        self.log_sync.record_ingestion()
        return True
