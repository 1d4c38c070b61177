"""Bounds of one node's store: memtables, caches, purging, and the disk's reserve."""

from __future__ import annotations

from typing import Final

from ourodb.base.limits.requests import KIB, MIB

MEMTABLE_BYTES: Final = 32 * MIB
"""Rows that are in the write-ahead log but not yet in a data file; as much again during a flush."""

MEMTABLES_MAX: Final = 2
"""Memtables of one family, the one being written to included. When all are full, the engine stalls."""

STALL_MS_MAX: Final = 500
"""How long a batch waits for an engine that stalls. Then writes are refused until it takes one: OVERLOADED."""

LOG_MEMTABLES_MAX: Final = 6
LOG_LEVEL0_FILES_MAX: Final = 64
"""Memtables and uncompacted files of the logs. They pile up while the engine flushes or compacts rows."""

PAST_MEMTABLES: Final = 8
"""The family of old row versions divides each memtable into this many smaller ones."""

SMALL_FAMILY_MEMTABLE_BYTES: Final = 8 * MIB
"""As ``MEMTABLE_BYTES``, for the families that hold little."""

BLOCK_CACHE_BYTES: Final = 32 * MIB
"""Uncompressed blocks, indexes and filters of data files, all families together."""

COMPACTION_NICENESS: Final = 5
"""Nice value of RocksDB's compaction threads: on a busy CPU they get a third of another thread's share."""

BURST_WRITES_MIN: Final = 4_000
BURST_WRITES_PER_READ: Final = 16
"""A burst has so many writes between two looks at the disk, and for each read of the engine."""

BURST_FILES_MAX: Final = 16
BURST_ROOM_FACTOR: Final = 4
"""The flushed memtables that may wait for the end of a burst, if the disk has room for so many times their size."""

LEVEL0_FILES_MAX: Final = 2 * BURST_FILES_MAX + 8
"""The engine slows writes at so many uncompacted files of rows: more arrive while it compacts those of a burst."""

WAL_BYTES_MAX: Final = 96 * MIB
"""Write-ahead logs on disk. Past it the oldest memtables are flushed; the rest is replayed at the next start.
Memtables above ``MEMTABLE_BYTES`` raise it by what they add."""

SYNCED_LAG_S: Final = 1.0
"""The store's record of its last fsync reaches the disk this much later (``storage.engine.synced``)."""

ENGINE_MANIFEST_BYTES_MAX: Final = 16 * MIB
"""The engine's log of its files starts anew at this size. Each backup has it, and its reader replays it often."""

OPEN_DATA_FILES_MAX: Final = 512
"""Data files that the engine keeps open."""

NODE_OPEN_DATA_FILES_MAX: Final = 32_768
"""A node's own store may keep up to so many, within a quarter of the process's limit of open files."""

ENGINE_LOG_BYTES_MAX: Final = 1 * MIB
ENGINE_LOGS_MAX: Final = 3
"""Size and number of RocksDB's own info logs."""

ARENA_BLOCK_BYTES: Final = 512 * KIB
"""A memtable grows by these. Below ``heap.LARGE_BLOCK_BYTES``, so the next one reuses them without page faults."""

RECENT_SLOTS: Final = 1 << 14
"""Of ``TableUse.recent``. A write that was overtaken by another one with its slot reads the stored row."""

RECENT_AHEAD_S_MAX: Final = 2
"""A timestamp that is further ahead of the clock's second stays out of ``TableUse.recent``."""

MARK_LAG_US_MAX: Final = 5_000_000
"""A table's mark is moved on when its rows are this much newer."""

FETCHES_AT_ONCE_MAX: Final = 64
"""Keys that aren't in memory which a mutation asks for in one go."""

APPLIED_RECORDS_MAX: Final = FETCHES_AT_ONCE_MAX
"""Records in one piece of a write that may be split, so that all its keys can be fetched at once and kept."""

FETCHED_BYTES_MAX: Final = 16 * MIB
"""Values fetched from disk that the store caches for callers that wait for several: the least size of its row cache."""

FETCHED_KEYS_MAX: Final = 65_536
"""Fetched keys that the store reads directly once they have left its row cache: at least the rows of one batch."""

ROW_CACHE_BYTES: Final = 128 * MIB
"""Records that were read lately, with their keys and what Python needs for both."""

ROW_CACHE_PARTS: Final = 16
"""A small node's row cache takes at most one of so many parts of a memory limit."""

CACHED_RECORDS_MAX: Final = 1 << 20
"""Keys in the row cache. The loop waits while their dict is rebuilt."""

CACHED_RECORD_BYTES_MAX: Final = 16 * 1024
"""A longer record is cached only for a caller that has waited for it: copying it costs more than finding it."""

CACHED_WRITE_BYTES_MAX: Final = 512
"""A longer record enters a full row cache only when it is read: it would push out several others."""

CACHED_SLICE_BYTES_MAX: Final = 128 * KIB
"""A longer slice isn't cached, and neither is one of more than ROWS_PER_STEP rows."""

SPAN_KEYS_MAX: Final = 2_048
"""Cached slices that overlap are joined up to this many rows, which each join copies."""

CACHED_SPANS_MAX: Final = 1 << 14
"""Separate slices in the row cache. Each write looks its key up among them."""

DIRECT_GET_NS: Final = 30_000
"""What a get may take on average in a store that outgrows memory: about what a reader thread adds to a request."""

DIRECT_CREDIT_NS_MAX: Final = 2_000_000
"""By how much a run of such gets may exceed that average."""

SEEKS_NS_MAX: Final = 2_000_000
"""By how much the seeks of one loop pass may exceed DIRECT_GET_NS in all, before further scans are put off."""

PUT_OFF_MAX: Final = 256
"""Reads that a node puts off. It runs further ones at once, so that its loop is late and coordinators slow down."""

COLD_GET_NS: Final = 150_000
"""A batch of gets that takes longer for each key has met data files outside the page cache."""
COLD_NS: Final = 60_000_000_000
"""For so long after slow gets the store times all its gets."""
WARM_FILES_BYTES_MAX: int = 256 * MIB
"""So small a store is soon in the page cache. Its slow gets are due to a busy processor."""

PIECES_READ_AHEAD_MAX: Final = 1_024
"""A store remembers for so many pieces that its reader threads have brought their keys into memory."""

WARY_GETS: Final = 512
"""Gets that leave the disk to the reader threads, once direct ones were too slow."""

READER_THREADS: Final = 4
"""Reads of cold keys that are at the disk at once."""

READ_AT_ONCE_MAX: Final = 16
READ_AT_ONCE_BYTES: Final = 1 * MIB
"""Cold keys that a reader thread takes in one go; after values of so many bytes it starts again with one."""

PURGE_SLICE_KEYS: Final = 512
"""Stored keys that a purge examines in one time slice."""

PURGE_ELEMENTS_AT_ONCE: Final = 4 * PURGE_SLICE_KEYS
"""Elements of one row that a purge examines in one time slice."""

PURGE_PARTITION_KEYS: Final = 32
"""Each partition counts as this many more keys, for the cost of seeking to it."""

PURGE_MARGIN_S: int = 600
"""A tombstone that waits for all replicas outlives any older write in flight by this margin, which covers clock skew
and requests sent at the last moment.
"""

PURGE_ENTRIES_AT_ONCE: int = 64
"""Partitions that are due which a purge looks up in one go."""

DISK_FREE_BYTES_MIN: Final = 512 * MIB
"""The store is read-only below this; lifted at a quarter more. Room for the memtables, their log and a compaction."""

DISK_FREE_FRACTION_MIN: Final = 0.01
"""The store is read-only below this part of a large disk, too."""

RESERVE_LOW_FRACTION_MIN: Final = 1 / 2
"""A follower takes new rows from its leader while this part of that reserve is free."""

RESERVE_SCARCE_FRACTION_MIN: Final = 1 / 8
"""A node takes clients' deletions while this part is free. The rest is for DROP and TRUNCATE."""

RECLAIM_BYTES_MIN: Final = 2 * MIB
"""Less deleted data isn't worth a compaction."""

RECLAIM_FRACTION_MIN: Final = 1 / 4
"""Files are rewritten for the sake of their space once this part of them is dead."""

RECLAIM_URGENT_FRACTION_MIN: Final = 1 / 50
"""The same on a full disk."""

RECLAIM_TIME_FRACTION_MAX: Final = 1 / 4
"""The part of the time that such compactions may take while the disk has room."""

RECLAIM_GATHER_S: Final = 0.2
"""Ranges that are deleted within this time share one flush."""

RECLAIM_QUIET_S: Final = 3.0
"""A span is compacted once nothing has died in it for so long."""

RECLAIM_WAIT_S_MAX: Final = 60.0
"""The longest wait for that."""

RECLAIM_RETRY_S: Final = 10.0
"""The pause after a compaction that failed."""

ERASE_AFTER_S: int = 24 * 3_600
"""Files with deleted data are rewritten after so long, however little it is."""

ERASE_BYTES_MAX: Final = 1_024 * MIB
"""A table with more bytes of files on a node is left to the other compactions."""

FULL_DISK_COMPACTION_BYTES_MAX: Final = DISK_FREE_BYTES_MIN // 4
"""The input that one compaction aims at on a full disk, where its output has to fit into the reserve."""

PURGE_EARLY_STORE_BYTES_MIN: Final = 32 * MIB
"""A smaller store purges a partition only once its hour is over."""

PURGE_EARLY_SLICES: Final = 500
"""Slices a minute that a node with room spends on partitions whose hour isn't over."""

PURGE_KEY_BYTES: Final = 8 * KIB
"""A record counts as one more key for each so many bytes."""

RANGE_LOG_AGING_TICKS: int = 3_600
"""Of a second each. An entry that all replicas have is compacted within twice so many. The ranges take turns."""

RESTING_LOG_BYTES_MAX: Final = 256 * KIB
"""The log of an idle range is compacted to this size, if all its replicas are up."""

DROPS_REMEMBERED_MAX: Final = 4_096
"""Dropped tables whose hints a node recognizes."""

HINTS_SWEPT_BYTES_MAX: Final = 8 * MIB
"""Hints that one round of gossip searches for those of dropped tables."""

TOMBSTONES_WARN: Final = 1_000
"""Tombstones in one partition past which a read's client is warned; Cassandra's ``tombstone_warn_threshold``."""

TOMBSTONES_FAIL: Final = 100_000
"""Tombstones in one partition past which a read fails; Cassandra's ``tombstone_failure_threshold``."""

TOMBSTONES_LOGGED_AGAIN_NS: Final = 600 * 1_000_000_000
"""Least time between two log lines about the same partition with many tombstones."""

TOMBSTONES_LOGGED_MAX: Final = 100
"""Partitions that are logged in that time."""

SNAPSHOT_NAME_LENGTH_MAX: Final = 64
"""Characters of a snapshot's name."""


assert MEMTABLES_MAX * MEMTABLE_BYTES + SMALL_FAMILY_MEMTABLE_BYTES <= WAL_BYTES_MAX
assert DISK_FREE_BYTES_MIN >= 2 * (MEMTABLES_MAX * MEMTABLE_BYTES + WAL_BYTES_MAX)
assert TOMBSTONES_WARN < TOMBSTONES_FAIL
