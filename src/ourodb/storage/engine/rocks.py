"""``ports.Store`` on RocksDB, through the ``rocksdict`` wheel.

The writes of one loop pass collect in an overlay, which reads check first. ``settle`` writes them as one batch, which
halves the cost of a put. Acknowledgements wait for ``settle``, or under ``group`` durability for the next fsync.

**Stalls.** The engine takes no batch while its flushes or compactions are behind. The loop then waits for it, up to
``STALL_MS_MAX``: that slows the clients down, while a lost batch fails them and restarts every replica of a range.

The store's parts are ``rocks_reads`` (gets and iterators behind the overlay), ``log_sync`` (fsyncs), ``bulk_writes``
(loads and ingestion) and ``health`` (a full or damaged disk).
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import chain, starmap
from pathlib import Path
from typing import cast

import structlog
from rocksdict import Checkpoint, WriteBatch, WriteOptions

from ourodb import is_compiled
from ourodb.base import limits
from ourodb.base.ports import LATER, DiskRoom, Later, Pairs, Timer, Write
from ourodb.errors import OuroError, Overloaded, StoreDamaged
from ourodb.storage.engine import inventory, memtables
from ourodb.storage.engine.bulk_writes import BulkWrites
from ourodb.storage.engine.bursts import Bursts
from ourodb.storage.engine.compactor import Compactor
from ourodb.storage.engine.eraser import Eraser
from ourodb.storage.engine.families import DATA, FORMAT_KEY, METADATA, NAMES
from ourodb.storage.engine.file_scans import FileScans
from ourodb.storage.engine.health import Health, Trouble
from ourodb.storage.engine.inventory import Ascending, Compactions, DataFile
from ourodb.storage.engine.log_sync import LogSync, ThreadScheduler
from ourodb.storage.engine.memory import overlaid
from ourodb.storage.engine.readers import OnRead
from ourodb.storage.engine.reclaimer import ALL, Reclaimer
from ourodb.storage.engine.recovery import check_recovered
from ourodb.storage.engine.reserve import is_housekeeping, reserve_bytes
from ourodb.storage.engine.rocks_batch import EmptyBatches, Keys, RocksBatch
from ourodb.storage.engine.rocks_reads import RocksReads
from ourodb.storage.engine.rocks_setup import (
    FULL_DISK,
    check_format,
    close_engine,
    open_engine,
)
from ourodb.storage.engine.row_cache import RowCache
from ourodb.storage.engine.sorted_files import SortedFiles
from ourodb.storage.read.frozen import FrozenEngine

log = structlog.get_logger()


class RocksStore:
    """One node's store.

    Attributes:
        read_only, space: see ``ports.Store``.
        is_dirty: the overlay has writes.
        damaged: reads that met damage, counted.
        puts, syncs: counted since it was opened.
        at_end_of_pass: takes a callback. If it is set, all ``sync`` of a loop pass share one batch and one fsync.
        reads_files: long scans use ``file_scans``, which pays only in compiled code.
    """

    __deletable__ = ("_db",)
    """Tells mypyc that the attribute may be deleted."""

    def __init__(
        self,
        path: Path,
        scheduler: ThreadScheduler,
        *,
        memtable_bytes: int = limits.MEMTABLE_BYTES,
        cache_bytes: int = limits.BLOCK_CACHE_BYTES,
        row_cache_bytes: int = limits.FETCHED_BYTES_MAX,
        sync_period_ms: int | None = None,
        direct_scans: bool = True,
    ) -> None:
        """Open the store, or make it.

        Args:
            sync_period_ms: fsync this often while there is something to sync; None: only when asked.
            direct_scans: long scans may read the data files without the engine.
        Raises:
            StoreInUse, StoreDamaged, StoreError: it can't be opened; the message says what to do.
        """
        self.path = path
        self._health = Health(path)
        self._puts = 0
        self.at_end_of_pass: Callable[[Callable[[], None]], None] | None = None
        self._gathered: list[Callable[[Exception | None], None]] = []
        self._scheduler = scheduler
        self._memtable_bytes = memtable_bytes
        self._sync_period_ms = sync_period_ms
        self._sync_timer: Timer | None = None
        self._db = open_engine(path, memtable_bytes, cache_bytes)
        columns = [self._db.get_column_family(name) for name in NAMES]
        writes = WriteOptions()
        writes.no_slowdown = True
        self._write_options = writes
        self._columns = columns
        self._handles = [self._db.get_column_family_handle(name) for name in NAMES]
        self._pending: list[dict[bytes, bytes | None]] = [{} for _ in NAMES]
        self._batches = EmptyBatches()
        self.is_dirty = False
        self._stalled_ms = 0
        """How long the loop has waited for the engine since it last took the overlay."""
        self._batch_followers: list[Callable[[OuroError | None], None]] = []
        self.bursts = Bursts(columns, memtable_bytes)
        self._cache = RowCache(row_cache_bytes)
        self.reads = RocksReads(columns, self._cache, self.bursts, self._health, scheduler)
        try:
            check_recovered(path, self._db.latest_sequence_number())
            check_format(path, columns[METADATA])
            self._log = LogSync(self._db, path, scheduler, self._health)
        except BaseException:
            self._let_go()
            raise
        self._closed = False
        compactor = Compactor(self, columns, lambda: self._closed)
        rewrite = partial(compactor.compact, is_forced=True)
        eraser = Eraser(path, rewrite, compactor.release_logs, time.time, compactor.renew_manifest)
        self._reclaimer = Reclaimer(
            path, columns, compactor.compact, compactor.release_logs, eraser, time.monotonic
        )
        self._reclaimer.resume()
        self.reads_files = direct_scans and is_compiled()
        self.file_scans = FileScans(path, columns)
        self.unflushed = self.file_scans.unflushed
        self.bulk = BulkWrites(
            columns,
            self._handles,
            SortedFiles(path, columns),
            self.file_scans,
            self._cache,
            self.reads,
            self._log,
            self._health,
            self._write_pending,
            self._write_now,
        )

    @property
    def read_only(self) -> str | None:
        return self._health.read_only

    @property
    def space(self) -> DiskRoom:
        return self._health.space

    @property
    def is_held_up(self) -> bool:
        return self.reads.is_held_up

    @property
    def damaged(self) -> int:
        return self._health.damaged

    @property
    def syncs(self) -> int:
        return self._log.syncs

    @property
    def puts(self) -> int:
        return self._puts + self.bulk.ingested_keys

    # Reading

    def get(self, family: int, key: bytes) -> bytes | None | Later:
        value: bytes | None | Later = self._pending[family].get(key, LATER)
        if value is not LATER:
            return value
        if family != DATA:
            return self.reads.get_stored(family, key)
        value = self._cache.records.get(key, LATER)
        return self.reads.get_uncached(key) if value is LATER else value

    def get_all(self, family: int, keys: list[bytes], bytes_max: int) -> list[bytes | None | Later]:
        if (
            len(keys) >= limits.MULTI_GET_KEYS_MIN
            and bytes_max == limits.ANY_BYTES
            and not self.reads.may_be_cold
        ):
            return self.reads.get_many(family, keys, self._pending[family])
        values: list[bytes | None | Later] = []
        for key in keys:
            value = self.get(family, key)
            values.append(value)
            if isinstance(value, bytes):
                bytes_max -= len(value)
                if bytes_max < 0:
                    break
        return values

    def get_for_piece(self, keys: list[bytes], records: list[bytes | None]) -> bool:
        """Add the records of a large piece's further keys to those of its first.

        Return False if reader threads must bring them into memory first. The caller then waits for the ``fetch`` of any
        key, and tries again.
        """
        for start in range(len(records), len(keys), limits.MULTI_GET_KEYS_MAX):
            if not self.reads.is_piece_warm(keys):
                self.reads.read_ahead(keys, start)
                return False
            found = self.reads.get_many(
                DATA, keys[start : start + limits.MULTI_GET_KEYS_MAX], self._pending[DATA]
            )
            records += cast("list[bytes | None]", found)
        return True

    def fetch(self, family: int, key: bytes, done: OnRead) -> None:
        self.reads.fetch(family, key, done)

    def scan(
        self, family: int, start: bytes, end: bytes, *, reverse: bool = False, fills: bool = True
    ) -> Pairs:
        is_written = self._try_to_write()
        stored = self.reads.scan(family, start, end, reverse, fills)
        return stored if is_written else overlaid(stored, self._pending[family], start, end, reverse)

    def scan_once(self, spans: Iterable[tuple[bytes, bytes]]) -> Iterator[Pairs]:
        """Scan ascending spans of DATA, part after part and before the next write; no cache keeps their blocks."""
        self.bursts.reads += 1
        by_engine = partial(self.scan, DATA, fills=False)
        if self.reads_files and self._try_to_write():
            return self.file_scans.scan(spans, by_engine, self.reads.count_seek)
        return starmap(by_engine, spans)

    def scan_slice(self, start: bytes, end: bytes, reverse: bool, wanted: int) -> Pairs:
        """A ``ports.ScanSlice``."""
        if not self._try_to_write():
            return self.scan(DATA, start, end, reverse=reverse)
        found = self._cache.slices.find(start, end, reverse, wanted)
        if found is not None:
            cached, low, high = found
            # The engine's iterator is made now, to see the same moment; it seeks only if the reader gets that far.
            return chain(cached, self.scan(DATA, low, high, reverse=reverse)) if low < high else cached
        stored = self.scan(DATA, start, end, reverse=reverse)
        if start >= end or not self._cache.slices.admits():
            return stored
        # A few more than are wanted, since some may be dead.
        most, room = min(wanted + wanted // 8, limits.ROWS_PER_STEP), limits.CACHED_SLICE_BYTES_MAX
        pairs: list[tuple[bytes, bytes]] = []
        for key, record in stored:
            pairs.append((key, record))
            room -= len(key) + len(record)
            if room < 0 or len(pairs) >= most:
                if room < 0 or len(pairs) < wanted:
                    return chain(pairs, stored)
                start, end = (key, end) if reverse else (start, key + b"\x00")
                break
        self._cache.keep_slice(start, end, pairs[::-1] if reverse else pairs)
        return chain(pairs, stored)

    def frozen(self) -> FrozenEngine:
        families = (DATA, METADATA)
        waiting = {} if self._try_to_write() else {family: dict(self._pending[family]) for family in families}
        return self.reads.freeze(families, waiting)

    def _try_to_write(self) -> bool:
        """Return whether the engine has all writes. If it stalls, they are read from the overlay until ``settle``."""
        try:
            self._write_pending()
        except Overloaded:
            return False
        return True

    # Writing

    def apply(self, writes: Iterable[Write]) -> None:
        if self._health.read_only is not None:
            writes = list(writes)
            if not is_housekeeping(writes):
                raise self._health.refusal()
        self.apply_from_reserve(writes)

    def apply_from_reserve(self, writes: Iterable[Write]) -> None:
        if self._health.read_only is not None and self.space is DiskRoom.NONE:
            raise self._health.refusal()
        pending = self._pending
        for family, key, value in writes:
            pending[family][key] = value
        if not self.is_dirty:
            self.is_dirty = True
            self._sync_soon()

    def _sync_soon(self) -> None:
        if self._sync_period_ms is not None and self._sync_timer is None:
            self._sync_timer = self._scheduler.after(self._sync_period_ms, self._sync_on_time)

    def batch(self) -> RocksBatch:
        return RocksBatch(self.write_batch, self._handles)

    def write_batch(self, batch: WriteBatch, keys: Keys) -> None:
        """Write what was gathered over several passes; for ``RocksBatch``."""
        rows = [key for family, key in keys if family == DATA]
        self.unflushed.cover(rows)
        self._write_now(batch, len(rows))
        for key in rows:
            self._cache.forget(key)
            self._cache.slices.forget(key)
            self.reads.fetching.pop(key, None)

    def _write_now(self, batch: WriteBatch, rows: int) -> None:
        """Write a batch behind the overlay. It has so many entries of DATA, which ``unflushed`` covers."""
        if self._health.read_only is not None:
            raise self._health.refusal()
        self._write_pending()
        puts = len(batch)
        try:
            self._db.write(batch, self._write_options)
        except Exception as error:
            raise self._health.translate(error) from error
        self.unflushed.entries += rows
        self._puts += puts
        self._sync_soon()

    @property
    def is_compacting(self) -> bool:
        return bool(self._db.property_int_value("rocksdb.num-running-compactions"))

    @property
    def is_behind(self) -> bool:
        """Whether bulk writes should wait for flushes and compactions, so that those of clients find room."""
        is_behind = inventory.is_behind(self._columns, self._memtable_bytes)
        self.bursts.is_awaited |= is_behind
        return is_behind

    def delete_range(self, family: int, start: bytes, end: bytes) -> None:
        if start >= end:
            # The engine would count a change that no flush keeps, and the next start would miss it.
            return
        changed = self._pending[family]
        for key in [key for key in changed if start <= key < end]:
            del changed[key]
        if family == DATA:
            self._cache.clear()
            self.reads.fetching.clear()
            self.unflushed.cover_span(start, end)
        try:
            self._columns[family].delete_range(start, end)
        except Exception as error:
            raise self._health.translate(error) from error
        self.make_room(family, start, end)

    def delete_unused(self, family: int, key: bytes) -> None:
        """Write the deletion of a key that nothing reads or writes, from any thread. Raises OuroError."""
        try:
            self._columns[family].delete(key, self._write_options)
        except Exception as error:
            raise self._health.translate(error) from error

    def make_room(self, family: int, start: bytes, end: bytes) -> None:
        self._reclaimer.report((family, start, end), ALL)

    def note_garbage(self, family: int, start: bytes, end: bytes, dead_bytes: int) -> None:
        self._reclaimer.report((family, start, end), dead_bytes)

    def settle(self) -> None:
        self.reads.end_pass()
        if not self.is_dirty:
            return
        try:
            self._write_pending()
        except OuroError as error:
            # The writers are told now that it failed, so it must not be written later.
            self._end_batch(error)
            self._fail_gathered(error)
            raise

    def follow_batches(self, ended: Callable[[OuroError | None], None]) -> None:
        self._batch_followers.append(ended)

    def _write_pending(self) -> None:
        """Write the overlay to the engine. If that fails, the overlay stays for ``settle``.

        Within a loop pass use this, not ``settle``: the writers learn their outcome at the end of the pass.
        """
        if not self.is_dirty:
            return
        while not self._offer_pending():
            pause_ms = min(self._stalled_ms // 2 + 1, limits.STALL_MS_MAX - self._stalled_ms)
            self._stalled_ms += pause_ms
            time.sleep(pause_ms / 1000)
        self._stalled_ms = 0

    def _offer_pending(self) -> bool:
        """One try of ``_write_pending``; False if the engine stalls, and the batch may wait for it."""
        batch, puts = self._batches.take(), 0
        for family, changed in enumerate(self._pending):
            if not changed:
                continue
            batch.set_default_column_family(self._handles[family])
            for key, value in changed.items():
                if value is None:
                    del batch[key]
                else:
                    batch[key] = value
            puts += len(changed)
        written = self._pending[DATA]
        if written:
            self.unflushed.cover(written)
        try:
            self._db.write(batch, self._write_options)
        except Exception as error:
            if FULL_DISK in str(error):
                # Set before the flusher thread can sync the log.
                self._health.trouble = Trouble.FULL
            refusal = self._health.translate(error)
            if isinstance(refusal, Overloaded) and self._stalled_ms < limits.STALL_MS_MAX:
                return False
            if isinstance(refusal, StoreDamaged):
                self._health.give_up(
                    "a compaction has met damaged data, which a restore or a replacement mends"
                )
            raise refusal from error
        self._puts += puts
        self.unflushed.entries += len(written)
        self._cache.follow(written)
        if self.reads.fetching:
            for key in written:
                self.reads.fetching.pop(key, None)
        self._end_batch(None)
        self.bursts.count(len(written))
        return True

    def _end_batch(self, error: OuroError | None) -> None:
        """Clear the overlay, and tell the followers whether it was written or lost."""
        for family, changed in enumerate(self._pending):
            if changed:
                self._pending[family] = {}
        self.is_dirty = False
        for ended in self._batch_followers:
            ended(error)

    def sync(self, done: Callable[[Exception | None], None]) -> None:
        self._gathered.append(done)
        if self.at_end_of_pass is None or not self.is_dirty:
            self._sync_gathered()
        elif len(self._gathered) == 1:
            self.at_end_of_pass(self._sync_gathered)

    def _sync_gathered(self) -> None:
        if not self._gathered:
            return
        try:
            self.settle()
        except OuroError:
            return
        if self._health.trouble is Trouble.FULL:
            self._fail_gathered(self._health.refusal())
        else:
            self._log.request(self._gathered)
            self._gathered = []

    def _fail_gathered(self, error: OuroError) -> None:
        gathered, self._gathered = self._gathered, []
        for done in gathered:
            done(error)

    def sync_now(self) -> None:
        self.settle()
        self._log.sync_now()

    def _sync_on_time(self) -> None:
        self._sync_timer = None
        self.sync(lambda error: None)

    # Upkeep

    def check_disk(self, free_bytes: int, total_bytes: int) -> None:
        """Turn read-only, or writable again, by the free disk space. Called every few seconds."""
        self._health.follow(free_bytes, total_bytes, self._has_recovered)
        self.bursts.follow(free_bytes - reserve_bytes(total_bytes))
        self.file_scans.forget_flushed()
        self.file_scans.last_file.close()
        self._reclaimer.is_urgent = self.space is not DiskRoom.AMPLE
        self.reads.follow_size()

    def _has_recovered(self) -> bool:
        """Whether the engine takes writes again after its disk was full."""
        batch = WriteBatch(raw_mode=True)
        try:
            batch.put(FORMAT_KEY, self._columns[METADATA].get(FORMAT_KEY), self._handles[METADATA])
            self._db.write(batch, self._write_options)
        except Exception as error:
            if not isinstance(self._health.translate(error), Overloaded):
                self._health.give_up(f"its disk was full, and the storage engine can't go on: {error}")
            return False
        return True

    def size_bytes(self) -> int:
        return inventory.size_bytes(self._columns[DATA])

    def compactions(self) -> Compactions:
        return inventory.compactions(self._columns)

    def files(self) -> list[DataFile]:
        return inventory.files(self._columns[DATA])

    def in_memory(self) -> DataFile:
        return inventory.in_memory(self._columns[DATA])

    def count_stored(self, start: bytes, end: bytes, bounds: Ascending = ()) -> int:
        return inventory.count_stored(self._columns[DATA], start, end, bounds)

    def write_out(self) -> Iterator[None]:
        """Flush the memtables to data files; step this every few milliseconds until it ends. A ``checkpoint`` right
        after it has little left to write.

        Raises:
            OuroError: the flush failed.
        """
        try:
            yield from memtables.write_out(self._columns)
        except Exception as error:
            raise self._health.translate(error) from error

    def checkpoint(self, path: Path) -> None:
        """Create a checkpoint of the store in a new folder; files are linked, not copied.

        The engine first flushes its memtables, and blocks the process meanwhile: see ``write_out``.

        Raises:
            OuroError: it can't be made.
        """
        if self._health.trouble is Trouble.FULL:
            raise self._health.refusal()
        self._write_pending()
        try:
            self._db.flush_wal(True)
            memtables.let_flush_begin(self._columns, lambda: self._closed)
            Checkpoint(self._db).create_checkpoint(str(path))
        except Exception as error:
            raise self._health.translate(error) from error

    def close(self) -> None:
        """Write and fsync the pending writes, and release the folder. Open scans end where they are."""
        if self._closed:
            return
        self._closed = True
        if self._sync_timer is not None:
            self._sync_timer.cancel()
        self._log.stop()
        self.reads.stop()
        failure: Exception | None = None
        try:
            self.settle()
            if self._health.trouble is Trouble.FULL:
                raise self._health.refusal()
            self._log.sync_now()
        except Exception as error:
            failure = self._health.translate(error)
            log.error("the store's last writes failed", reason=str(failure))
        self._log.request(self._gathered)
        self._gathered = []
        self._log.close(failure)
        self.file_scans.last_file.close()
        self._reclaimer.close()
        self._let_go()

    def _let_go(self) -> None:
        """Close the engine, which keeps the folder locked as long as anything refers to one of its families."""
        self.reads.close()
        self._columns.clear()
        self._handles.clear()
        self._cache.clear()
        close_engine(self._db)
        del self._db
