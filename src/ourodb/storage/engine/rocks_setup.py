"""Opens RocksDB: sets its options, and has its files checked before the replay (``storage.engine.recovery``).

Large rows stay in the data files. RocksDB's blob files make reads and scans dearer, and make overwrites cheaper only
while their garbage stays on the disk. Backups, too, rely on each file having bounds of keys.
"""

from __future__ import annotations

import os
import resource
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import structlog
from rocksdict import (
    BlockBasedIndexType,
    BlockBasedOptions,
    BottommostLevelCompaction,
    Cache,
    CompactOptions,
    DBCompressionType,
    DBRecoveryMode,
    IngestExternalFileOptions,
    Options,
    Rdict,
)

from ourodb.base import limits
from ourodb.base.private_folder import make_private
from ourodb.errors import StoreError
from ourodb.storage.engine.families import (
    DATA,
    FORMAT,
    FORMAT_KEY,
    HINTS,
    LOG,
    NAMES,
    OLDEST_FORMAT,
    PAST,
)
from ourodb.storage.engine.recovery import TORN, damage_error, in_use_error, prepare_recovery
from ourodb.storage.engine.reserve import reserve_bytes
from ourodb.storage.engine.synced import SYNCED

RECLAIM: Final = "RECLAIM"
"""A file beside RocksDB's own: the spans whose space is still to be given back (``storage.engine.reclaimer``)."""

ERASE: Final = "ERASE"
"""Another: the tables whose files may still hold deleted values (``storage.engine.eraser``)."""

LOADING: Final = "LOADING"
"""Another: a data file that the engine is about to ingest (``storage.engine.sorted_files``)."""

DEFAULTS: Final = Path(__file__).with_name("defaults")

ENDED: Final = "Shutdown in progress"
"""The start of the engine's error after its background work was cancelled."""

log = structlog.get_logger()

COMPACTING_THREAD: Final = "rocksdb:low"
"""The name of the engine's compaction threads in the operating system."""

BLOOM_BITS: Final = 10
BLOCK_BYTES: Final = 8 * 1024
HINTS_CACHE_BYTES: Final = 16 * BLOCK_BYTES
BASE_LEVEL_MEMTABLES: Final = 8
"""The greatest size of the level into which four flushed memtables are compacted."""
WRITTEN_BACK_BYTES: Final = 2 << 20
"""A new data file goes to the disk in such steps, so that no fsync of the log waits behind all of it."""

FULL_DISK: Final = "No space left"
"""The text by which the engine's errors report a full disk."""


def open_engine(path: Path, memtable_bytes: int, cache_bytes: int) -> Any:
    """The engine, with all of its families.

    Raises:
        StoreInUse, StoreDamaged, StoreError: it can't be opened; the message says what to do.
    """
    make_private(path)
    # The usual cache has shards of half a MiB, and never keeps a larger block. One with a value of a few MiB would be
    # decompressed again for each of the small rows in it. The shards of this one have 32 MiB and more.
    cache = Cache.new_hyper_clock_cache(cache_bytes, 0)
    main = _options(memtable_bytes, cache)
    main.set_level_zero_slowdown_writes_trigger(limits.LEVEL0_FILES_MAX)
    main.set_level_zero_stop_writes_trigger(limits.LEVEL0_FILES_MAX + limits.BURST_FILES_MAX)
    small = _options(limits.SMALL_FAMILY_MEMTABLE_BYTES, cache)
    families = dict.fromkeys(NAMES, small) | {
        NAMES[DATA]: main,
        NAMES[LOG]: _options_of_logs(cache),
        # Hints are read once, and the long keys of ``Compactor.renew_manifest`` never.
        NAMES[HINTS]: _options(limits.SMALL_FAMILY_MEMTABLE_BYTES, Cache(HINTS_CACHE_BYTES)),
        NAMES[PAST]: _options_of_past(memtable_bytes, cache),
    }
    try:
        prepare_recovery(path)
        engine = Rdict(str(path), main, column_families=families)
    except StoreError:
        raise
    except Exception as error:
        raise _open_error(path, str(error)) from error
    _step_back()
    return engine


def _open_error(path: Path, text: str) -> StoreError:
    """Translate an error of the engine or of the file system."""
    if "lock" in text and ("LOCK" in text or "Resource temporarily" in text):
        return in_use_error(path)
    if "Corruption" in text or "checksum" in text or "missing" in text.lower():
        return damage_error(path, text)
    if FULL_DISK in text:
        return StoreError(
            f"the store in {path} can't be opened: its disk is full. Make room, and start the node again"
        )
    return StoreError(f"the store in {path} can't be opened: {text}")


def check_format(path: Path, column: Any) -> None:
    """Refuse the store of a later release; ``column`` is METADATA."""
    found = column.get(FORMAT_KEY)
    if found is None:
        column.put(FORMAT_KEY, str(OLDEST_FORMAT).encode())
    elif not found.isdigit() or int(found) > FORMAT:
        raise StoreError(
            f"{path} has the store format {found.decode('ascii', 'replace')}, this version of OuroDB reads"
            f" up to {FORMAT}; start it with the version that wrote it, or a newer one"
        )


def close_engine(engine: Any) -> None:
    try:
        engine.close()
    except Exception as error:
        # What was synced is on disk. An engine whose log couldn't be written says so once more; one that was told
        # to end its work in the background says that it didn't write out the rows in memory.
        if not str(error).startswith(ENDED):
            log.error("the store couldn't be closed in order", reason=str(error))


def destroy(path: Path) -> None:
    """Delete the engine's files, and no others. Raises StoreError: they are in use, or can't be deleted."""
    try:
        Rdict.destroy(str(path))
        for name in (SYNCED, RECLAIM, ERASE, LOADING, *(torn.name for torn in path.glob(f"{TORN}*"))):
            (path / name).unlink(missing_ok=True)
    except Exception as error:
        raise StoreError(f"the store in {path} can't be deleted: {error}") from error


def spare_bytes(path: Path) -> int:
    """What is free on a store's disk beyond the reserve."""
    disk = os.statvfs(path)
    return disk.f_bavail * disk.f_frsize - reserve_bytes(disk.f_blocks * disk.f_frsize)


def _step_back() -> None:
    """Lower the priority of the engine's compaction threads, so that requests get the processor first.

    Flush threads keep their priority, since writes wait for them.
    """
    with suppress(OSError):
        # Where there is no such folder, threads have no priorities of their own.
        for task in Path("/proc/self/task").iterdir():
            if (task / "comm").read_text().startswith(COMPACTING_THREAD):
                os.setpriority(
                    os.PRIO_PROCESS, int(task.name), min(os.nice(0) + limits.COMPACTION_NICENESS, 19)
                )


def options_of_rows(*, is_compressed: bool) -> Any:
    """Return the options of data files that DATA ingests."""
    options = _options(limits.MEMTABLE_BYTES, Cache(BLOCK_BYTES))
    if not is_compressed:
        options.set_compression_per_level([DBCompressionType.none()])
    return options


def compact_options(*, is_forced: bool) -> Any:
    """Unless it is forced, the engine may move a file to the last level as it is, with its deleted keys."""
    options = CompactOptions()
    if is_forced:
        options.set_bottommost_level_compaction(BottommostLevelCompaction.force_optimized())
    return options


def options_of_ingestion() -> Any:
    """The engine refuses a file that would need a sequence number or a flush."""
    options = IngestExternalFileOptions()
    options.set_move_files(True)
    options.set_snapshot_consistency(False)
    options.set_allow_global_seqno(False)
    options.set_allow_blocking_flush(False)
    return options


def _options_of_logs(cache: Any) -> Any:
    """Return the options for LOG, whose small memtables take every write of the keyspaces with leaders."""
    options = _options(limits.SMALL_FAMILY_MEMTABLE_BYTES, cache)
    options.set_max_write_buffer_number(limits.LOG_MEMTABLES_MAX)
    options.set_level_zero_slowdown_writes_trigger(limits.LOG_LEVEL0_FILES_MAX)
    options.set_level_zero_stop_writes_trigger(2 * limits.LOG_LEVEL0_FILES_MAX)
    return options


def _options_of_past(memtable_bytes: int, cache: Any) -> Any:
    """Return the options for PAST, which is mostly written: small memtables, faster to insert into, share a file."""
    parts = limits.PAST_MEMTABLES
    options = _options(memtable_bytes // parts, cache, has_gets=False)
    options.set_min_write_buffer_number_to_merge(parts)
    options.set_max_write_buffer_number(parts * limits.MEMTABLES_MAX)
    return options


def _options(memtable_bytes: int, cache: Any, *, has_gets: bool = True) -> Any:
    """
    Args:
        has_gets: False if the family is only scanned, so that Bloom filters are useless.
    """
    options, _ = Options.load_latest(str(DEFAULTS))
    options.create_if_missing(True)
    options.create_missing_column_families(True)
    options.set_wal_recovery_mode(DBRecoveryMode.tolerate_corrupted_tail_records())
    options.set_paranoid_checks(True)
    options.set_write_buffer_size(memtable_bytes)
    options.set_max_write_buffer_number(limits.MEMTABLES_MAX)
    added_bytes = max(memtable_bytes - limits.MEMTABLE_BYTES, 0)
    options.set_max_total_wal_size(limits.WAL_BYTES_MAX + limits.MEMTABLES_MAX * added_bytes)
    # A write holds the GIL.
    options.set_allow_concurrent_memtable_write(False)
    # Else the loop deletes a compaction's inputs, if its iterator was the last to use them.
    options.set_avoid_unnecessary_blocking_io(True)
    options.set_bytes_per_sync(WRITTEN_BACK_BYTES)
    options.set_max_bytes_for_level_base(BASE_LEVEL_MEMTABLES * max(memtable_bytes, limits.MEMTABLE_BYTES))
    options.set_max_open_files(_open_files_max())
    options.set_max_background_jobs(2)
    options.set_max_log_file_size(limits.ENGINE_LOG_BYTES_MAX)
    options.set_max_manifest_file_size(limits.ENGINE_MANIFEST_BYTES_MAX)
    options.set_keep_log_file_num(limits.ENGINE_LOGS_MAX)
    options.set_stats_dump_period_sec(0)
    options.set_stats_persist_period_sec(0)
    options.set_arena_block_size(min(memtable_bytes // 8, limits.ARENA_BLOCK_BYTES))
    # The few files of the first level are soon rewritten. The last entry holds for all further levels.
    options.set_compression_per_level([DBCompressionType.none(), DBCompressionType.lz4()])
    if has_gets:
        options.set_memtable_prefix_bloom_ratio(0.02)
        options.set_memtable_whole_key_filtering(True)
    table = BlockBasedOptions()
    table.set_block_cache(cache)
    table.set_block_size(BLOCK_BYTES)
    if has_gets:
        table.set_bloom_filter(BLOOM_BITS, False)
    table.set_format_version(5)
    table.set_cache_index_and_filter_blocks(True)
    table.set_pin_l0_filter_and_index_blocks_in_cache(True)
    # In pieces: the filter of a large data file as a whole would push everything else out of the cache, or not fit.
    table.set_index_type(BlockBasedIndexType.two_level_index_search())
    table.set_partition_filters(has_gets)
    table.set_metadata_block_size(BLOCK_BYTES)
    table.set_pin_top_level_index_and_filter(True)
    options.set_block_based_table_factory(table)
    return options


def _open_files_max() -> int:
    """The engine divides this number among 64 shards, so reads reopen files once a store has about half as many."""
    allowed, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return max(min(allowed // 4, limits.NODE_OPEN_DATA_FILES_MAX), limits.OPEN_DATA_FILES_MAX)
