"""The bounds of a seat's gateway: its sessions, its reads, and the clearing of spaces."""

from __future__ import annotations

from typing import Final

from ourodb.base.limits.requests import KIB, MIB

GATEWAY_REQUEST_BYTES_MAX: int = 64 * MIB
"""One request, and so all writes that a transaction hasn't flushed."""

GATEWAY_KEY_BYTES_MAX: Final = 16 * KIB
GATEWAY_VALUE_BYTES_MAX: Final = 3 * MIB

GATEWAY_QUEUED_BYTES_MAX: int = MIB
"""The gateway stops reading a connection whose waiting requests have more."""

GATEWAY_REQUESTS_AT_ONCE_MAX: Final = 16
"""Requests of one connection that the gateway begins in one loop pass."""

GATEWAY_DECODED_BYTES_MAX: int = 64 * KIB
"""A larger commit is decoded in slices of about this size."""

GATEWAY_GET_KEYS_MAX: int = 1_024
GATEWAY_SCAN_KEYS_MAX: int = 4_096
"""Keys that one GET answers, and stored keys that one SCAN looks at, deleted ones included."""

DEAD_SPAN_KEYS: int = 128
"""The least tombstones that a new dead span spares a scan (``storage.purge.dead_spans``)."""
DEAD_SPAN_KEYS_MAX: int = 131_072
"""The most that a span counts, and up to which spans are joined. This also bounds the rows that a span lists."""
DEAD_KEYS_PER_ROW: int = 8
"""A new span has so many more tombstones for each row in it, since a get costs several steps of a scan."""
DEAD_LISTED_KEYS: Final = 4
"""As how many keys of a scan's page a listed key counts."""
DEAD_DELETIONS_MAX: int = 8_192
"""The latest deletions that a span keeps for the snapshots from before them."""
DEAD_SPANS_TIDY_MS: int = 30_000
"""A span keeps a deletion, and stays apart from earlier spans, for at least one such period."""
DEAD_LEADS_MAX: Final = 8_192
DEAD_PROBE_KEYS_MAX: int = 4_096
"""On each side of a lead: a page of a scan."""
DEAD_SLICE_KEYS: Final = 2_048
DEAD_SEEK_KEYS: Final = 32
"""The keys that probes read between two pauses, and as how many a seek counts."""
DEAD_SPANS_BYTES_MAX: int = 16 * MIB
"""Enough for about 100,000 rows between tombstones. Beyond it the spans go that spare the fewest for each byte."""
DEAD_SPANS_KEPT_S: Final = 6 * 3_600
"""So long a span outlasts the history: a purged key slows the engine's scans until it is compacted."""

LONG_SCAN_PARTS: Final = 4
"""A scan for one of so many parts of ``GATEWAY_SCAN_KEYS_MAX`` is long: its bytes cost more than its request."""

GATEWAY_OLD_VALUE_KEYS: Final = 8
"""An old value that costs a seek counts as so many further keys of a scan."""
PAST_STEPS_MAX: int = 16
"""A read steps over so many entries of the history to reach a key's, before it seeks."""

GATEWAY_SINGLE_GETS: int = 16
"""A replica reads so many keys of a GET singly, and sorts the others. A scan for so many shows if those are dense."""

GATEWAY_ANSWER_BYTES_MAX: int = 512 * KIB
"""An answer ends with the row that reaches this size. It also bounds the keys that one GET asks of the ranges."""

GATEWAY_EACH_SPANS_MAX: Final = 256
GATEWAY_EACH_BYTES_MAX: int = 4 * MIB
"""The spans that a SCAN with ``EACH`` reads side by side, and the bytes of rows that they share."""

GATEWAY_EACH_GETS_MAX: Final = 8
"""The parts that a GET with ``EACH`` reads side by side. Each may fill an ordinary answer."""

GATEWAY_COPIED_BYTES_MAX: Final = 64 * KIB
"""A larger answer follows its head by itself, since a copy would cost more than a call."""

GATEWAY_READ_MS_MAX: Final = 30_000
"""How long a read, or the confirmation of the seat, looks for a replica that answers."""

GATEWAY_OPTIONAL_READ_MS_MAX: Final = 20
"""How long a client waits for rows that it can do without."""

GATEWAY_PATIENT_READ_MS_MAX: Final = 500
"""The same for rows that would save it many requests. A busy leader in another zone must have time to read them."""

GATEWAY_RETRY_TIMEOUT_MS: Final = 1_000
"""After so long without an answer, a request turns to a new leader, and a confirmation to another range."""

CHECK_SPANS_MAX: Final = 512
CHECK_REQUESTS_MAX: Final = 64
EARLY_CHECK_REQUESTS_MAX: Final = 4
"""The spans in one request of a serializable transaction's check, and its requests in flight. An early one scans."""
EARLY_CHECK_PASSES_MAX: Final = 4

CHECKS_KEPT_MAX: Final = 64
CHECKED_BOUNDS_MAX: Final = 1 << 17
"""The checks that a node remembers (``storage.write.checked_spans``), and the bounds of all their spans."""
CHECKS_TICK_MS: Final = 30_000
EARLY_CHECK_TICKS_KEPT: Final = 240
CHECK_TICKS_KEPT: Final = 2
"""How long it remembers one after an early request, while other nodes may still scan, and after a decisive one."""

FOLLOWER_WAIT_MS: Final = 25
"""How long a leader's answer waits at least for the follower that is to confirm it."""
FOLLOWER_AVOIDED_MS: Final = 5_000
"""For so long a gateway doesn't ask a follower again that has failed to confirm a leader."""

SEAT_HISTORY_S_MIN: Final = 60
"""The least history of PostgreSQL's keyspace. Every statement reads as of a moment."""

SNAPSHOT_HOLD_S_MAX: Final = 86_400
"""How long beyond the retention a snapshot in use holds the history back."""

SAFE_POINT_STEP_S: Final = 5
"""A safe point moves in such steps, and stays one behind: a snapshot may be a little earlier than it was proposed."""

SAFE_POINT_TICKS_KEPT: Final = 20
"""For so many seconds a former safe point still counts: another server may just have imported its snapshot."""

assert 2 * SAFE_POINT_STEP_S + SAFE_POINT_TICKS_KEPT < SEAT_HISTORY_S_MIN

CLEANER_TICK_MS: Final = 1_000
"""How often the cleaner looks for work while spaces await their clearing."""

CLEANER_ABANDONED_MS: Final = 10_000
"""An abandoned space is cleared after this time, when the grants of its last pieces have ended."""

CLEANER_FULL_DISK_S: Final = 10
"""While a disk is full, a dead space stays only so long. Its clearing ends all moments from before its drop."""

CLEANER_FULL_DISK_LOG_S: Final = 60
"""Or at most so long, if the change log hasn't passed the drop yet."""

CLEARED_SPACES_MAX: int = 32
"""Spaces that one entry of a range's log clears."""

CLEARED_SINGLY_KEYS_MAX: int = 256
CLEARED_SINGLY_BYTES_MAX: Final = 256 * KIB
"""A replica deletes a space up to this size key by key. A range deletion empties the row cache, and slows scans."""

SIZE_PAGES_MAX: int = 1_024
SIZE_PAGE_MS: Final = 100
"""The allowance of full scans for counting sizes, and the time in which one grows back. A space may take half."""

SIZE_PAGES_MIN: Final = 2
SIZE_SPANS_MIN: Final = 16
"""Without an allowance: the scans that count a range's part of a space, and the spans of each level of its sample."""

SIZE_PROBE_KEYS_MAX: Final = 64
SIZE_PROBE_BYTES: Final = 8 * KIB
"""What a sample reads of each span."""

SIZE_LEVELS_MAX: Final = 128
"""How often a sample halves its spans."""

SIZE_RANGES_MAX: int = 16
"""Ranges of a space that are weighed, beside its first and its last."""

SIZE_CHANGE_PARTS: Final = 32
SIZE_KEPT_KEYS_PER_MS: Final = 10
"""A size is outdated once one in so many keys was written. After fewer writes it lasts 1 ms for so many of its keys."""

SIZE_BLOCKS_MAX: int = 1_024
SIZE_SCAN_SPANS_MAX: Final = 96
"""The blocks that a size function reads of a space, and how many of them in one scan."""

SIZE_SUM_KEPT_MS: Final = 300_000
"""So long a database's size uses its list of spaces, and sizes whose changes are small beside the whole."""

UNFLUSHED_FENCE_KEYS: Final = 32
SAMPLE_GROUP_BLOCKS: Final = 128
"""The keys of a memtable that a sample takes for one block, and the blocks that it takes for one group."""

SAMPLE_GROUP_BYTES_MIN: Final = 512
"""The least part of a data file's index that makes a group."""

SAMPLE_GROUP_PARTS: Final = 32
"""A sample takes one in so many blocks of each chosen group."""

SAMPLE_GROUPS_MIN: Final = 8
SAMPLE_GROUPS_MAX: int = 32
"""The groups that a replica chooses for one answer. Each costs a read in the index of each file that overlaps it."""

SIZES_KEPT_MAX: Final = 50_000
"""Spaces whose sizes a gateway keeps."""

RELATIONS_REST_FACTOR: Final = 20
"""A survey of PostgreSQL's tables owes a rest of this multiple of its time. A caller begins none while more is owed
than this multiple of its own wait, so an open page leaves ``ouro tables`` its turn.
"""

RELATIONS_TABLES_SECONDS_MAX: Final = 20
RELATIONS_RANGES_SECONDS_MAX: Final = 5
POSTGRES_PAGE_SECONDS_MAX: Final = 1
"""How long ``ouro tables``, ``ouro ranges`` and the page wait for it; the page also for the server's rates."""

HOT_SPOTS_SHOWN: Final = 5
HOT_SPOTS_TOLD: Final = 20
"""Of PostgreSQL's hottest tables, and of its hottest rows: in a report, and from each node for that report."""

HOT_ROWS_MS: Final = 5_000
"""For so long a leader remembers the waits for its rows."""
HOT_NAMES_KEPT_MS: Final = 15_000
"""How long that report may show a table's former name."""

RELATIONS_ON_PAGE_MAX: Final = 300

CHANGE_SCAN_RANGES_MAX: Final = 16
"""Ranges that one change scan asks at a time."""

IDLE_RANGES_WAIT_MS: Final = 250
"""How long a change scan waits for a node to name its idle ranges. It then asks that node's ranges one by one."""

CHANGE_HOLD_MS: Final = 900_000
"""A node keeps the log entries for the next change scan until none has come for one to two such periods."""
