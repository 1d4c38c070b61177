"""Bounds of the locks and commits of open transactions."""

from __future__ import annotations

from typing import Final

from ourodb.base.limits.replication import PAXOS_TIMEOUT_MS
from ourodb.base.limits.requests import KIB, MIB

OPEN_KEYS_MAX: int = 1_000_000
"""Keys that a transaction has in the nodes' memory. Large commits take turns to keep a seat's intents within it."""

OPEN_KEYS_PER_MB: Final = 250
OPEN_KEYS_MIN: Final = 50_000
"""A node with little memory lowers that bound to so many keys for each MiB, but no further than this."""

OPEN_LONG_KEYS_MAX: Final = 100_000
"""So many long values of a commit count as no keys. Inside their rows, no more would fit a backend's memory."""

OPEN_KEY_BYTES: Final = 256
"""When commits take turns, so many bytes of their writes count as one more key."""

RESERVE_CATALOG_BYTES_MAX: Final = KIB
"""A larger value of the catalog may use only the first half of a disk's reserve."""

UNSAVED_INTENTS_MAX: int = 8_192
"""A replica saves its intents once so many have changed. All of a large commit at once would cost it the lead."""

MANY_LOCKS_MIN: int = 4_096
"""A range with so many row locks and intents puts off a split, which would go through them without a pause. It also
keeps a slow leader, since their load may be the cause.
"""

OPEN_LOCKED_BYTES_MAX: int = 64 * MIB
"""The keys that one transaction locks, and the values in the answer to one LOCK."""

ROW_LOCKS_BYTES_MAX: int = 512 * MIB
ROW_LOCK_BYTES: Final = 256
"""The row locks of one node's leaders, if it allows ``OPEN_KEYS_MAX``, and what each counts beside its position.
The locked keys of one gateway's transactions have as much room.
"""
FLUSHED_LOCKS_MIN: int = 64
"""A transaction with fewer locks isn't flushed to make room. Its connection costs more memory than these do."""
FLUSH_REQUEST_MS: Final = 250
"""How often a node that is short of that room has its largest holders flushed."""

OPEN_PIECE_KEYS_MAX: int = 1_024
OPEN_PIECE_BYTES_MAX: int = 512 * KIB
"""One request to a leader, as its log entry has it, and one answer. A larger row travels alone."""
DECIDING_PIECES_MAX: int = 6
"""The entry that decides a commit takes the values of so many pieces: as much as the largest row."""

LOADED_PIECES_MAX: Final = 32
LOADED_BYTES_MAX: Final = 3 * MIB
"""A load sends so many pieces as one, up to this size."""
FILE_PIECE_BYTES_MIN: Final = 384 * KIB
"""A smaller piece doesn't get a data file of its own."""
FILE_PART_BYTES: Final = 32 * KIB
"""A piece goes into its file in such parts."""
SMALL_FILES_MAX: Final = 1_024
USUAL_FILE_BYTES: Final = 32 * MIB
"""Nor does any while the rows have so many files more than they would need of this size."""
REFUSED_REST_PIECES: Final = 4
REFUSED_REST_PIECES_MAX: Final = 256
SLOW_FILE_MS: Final = 150
REST_PIECES_MAX: Final = 64
"""The large pieces that are batches after a file: some if it was refused, and twice as many after each further refusal;
one for each such time that it took; and the most if it stayed on the first level.
"""
FILE_STRETCHES_MAX: Final = 4
"""A long scan reads so many stretches of data files itself, and leaves the rest to the engine."""
FILE_READ_BYTES_MAX: Final = 64 * KIB
"""One read of a stretch."""
FILE_SEEK_NS: Final = 300_000
"""The search for a stretch may take so long in the page cache."""
FILES_LISTED_PER_SCAN: Final = 256
"""A stretch saves about as much as it costs to list so many data files."""
UNFLUSHED_SPACES_MAX: Final = 1_024
"""The unflushed keys of further spaces share one hull."""
LOAD_DELAY_MS: Final = 200
"""Each piece of a load waits so long while its leader's flushes or compactions are behind."""
COMPRESSED_PIECE_BYTES_MIN: int = 2 * KIB
PIECE_ACCELERATION: Final = 8
"""Of LZ4. Rows of one table compress as well with it, in less time."""
GROUP_KEYS: int = 64
GROUP_BYTES_MAX: Final = 64 * KIB
"""The old records of one group (``storage.write.past_groups``)."""
GROUPED_CHANGES: Final = 8
"""One of so many large updates keeps single entries."""
READ_GROUPS_MAX: Final = 128
"""The groups that one read keeps."""
APPLIED_PIECES_BYTES_MAX: int = 64 * KIB
"""A replica that catches up lets other work go on after entries of this size, which may have ten thousand keys."""
REFILL_PIECES_BYTES_MAX: Final = 256 * KIB
"""The entries that come with one chunk to a replica that fetches its rows."""
UNREAD_PIECE_KEYS_MIN: int = 64
"""For so many keys it pays to ask whether any lies between them, instead of reading each."""
MULTI_GET_KEYS_MIN: Final = 16
MULTI_GET_KEYS_MAX: Final = 128
ANY_BYTES: Final = 1 << 60
"""A ``get_all`` of so many keys, with this bound, asks the engine once."""
OPEN_PIECES_AT_ONCE_MAX: Final = 4
"""Pieces in flight of a commit or a load with more keys than one piece takes."""

ENTRY_BLOCKS_MAX: int = 4
"""One log entry flushes or resolves so many blocks of values, within ``OPEN_PIECE_BYTES_MAX``."""
MERGED_BLOCKS_MAX: int = 8
"""Flushed locks are merged into at most so many earlier blocks. To rewrite more would cost more than single intents."""
REWRITTEN_BLOCK_BYTES_MAX: int = 4 * MIB
"""One entry resolves scattered keys out of blocks of up to this size in all, which each replica then rewrites."""
SEARCHED_BLOCK_BYTES_MAX: int = 8 * MIB
"""Scattered keys each need another block unpacked. After blocks of this size in all, a request lets others go first."""

SKIPPED_LOCKS_MAX: int = 8_192
"""A replica that looks for a committed transaction's single values passes so many of its single locks at a time."""
RESOLUTIONS_AT_ONCE_MAX: Final = 2
"""Pieces of flushed intents that one node resolves at a time while no request waits for them."""
RESOLUTION_ENTRY_MS: Final = 20
"""Such a piece has only as many blocks as take about so long, judging by the piece before."""
RESOLUTION_REST_FACTOR: Final = 2
"""After each such piece it waits so many times as long as that has taken."""
UNRESOLVED_TRANSACTIONS_MAX: int = 2
"""If more committed transactions wait for their resolution in a range, each flush there first resolves a piece."""

OPEN_LEASE_MS: Final = 10_000
"""How long locks outlast the last message of their gateway. A later seat ends them at once."""

OPEN_TIMEOUT_MS: Final = 30_000
"""How long a gateway repeats a request that makes no progress."""

ROW_LOCK_TICK_MS: Final = 50
ROW_LOCK_POLL_MS: Final = 1_000
"""How often a leader looks at its waiters and at ended transactions, and after how long a waiter has to ask again."""

ROW_LOCK_FRONT_WAITERS: Final = 2
"""So many waiters of a row hear of each new holder. The others hear of the first, and then only when they ask again."""

ROW_LOCKS_FREED_PER_TICK_MAX: int = 4_096
"""Locks of ended transactions that a leader frees in one tick."""

LOCK_LOSSES_KEPT_MAX: Final = 4_096
"""A leader remembers for so many transactions why it has freed their locks."""

EVENT_LOG_MS: Final = 10_000
"""A node logs each cause of failed transactions at most this often."""

COMMIT_WAIT_MS_MAX: Final = 2_000
"""How long a commit waits for an older open transaction to free a key; twice as long for a younger one."""

ORACLE_CEILING_US: Final = 500_000
"""How far ahead the timestamp oracle stores its ceiling. Its successor waits so long at most."""

RESOLUTION_DELAY_MS_MAX: Final = 100
"""How long a resolution for which nobody waits may wait for its range's next entry."""

ROW_LOCK_DRAIN_MS: Final = 1_000
"""How long a leader admits no new transactions and waits for the others, if it can't pass its locks on."""

LOCK_COPY_PART_BYTES: int = 256 * KIB
"""The row locks in one entry, before compression, when a leader copies them to its successor."""
LOCK_TRANSFER_POLL_MS: Final = 5
LOCK_TRANSFER_TIMEOUT_MS: Final = 3_000
"""How often that leader looks whether the entry has arrived, and after how long it gives up."""
SUCCESSOR_LAG_MAX: Final = 64
"""A node that stops avoids successors that lack more entries."""
STOP_TRANSFER_ATTEMPTS: Final = 3
STOP_TRANSFERS_SECONDS: Final = 20
"""How often, and for how long in all, a node that stops tries to pass its row locks on."""

assert ROW_LOCK_POLL_MS + ROW_LOCK_TICK_MS < PAXOS_TIMEOUT_MS
