"""Bounds of backups of the cluster, and of their restores."""

from __future__ import annotations

from typing import Final

# Runs and cuts

BACKUP_RUN_SECONDS_MAX: Final = 86_400
"""A run that is older fails: the links of its copies keep deleted files on disk."""

BACKUP_ERROR_CHARACTERS_MAX: Final = 2_000
"""Of the reason for a run's failure, which the metadata log keeps."""

CUT_ATTEMPTS_MAX: Final = 5
CUT_PAUSE_MS: Final = 1_000
"""Between two attempts."""

CUT_POLL_MS: Final = 100
"""Between two calls of a cut's coordinator to a node."""

CUT_TIMEOUT_MS: Final = 2_000
"""How long the coordinator waits for nodes that lag, if it can do without them."""

CUT_PREPARE_MS_MAX: Final = 10_000
"""How long it waits for nodes that it needs."""

CUT_SILENCE_MS: Final = 30_000
"""A node resumes its purge if the coordinator hasn't called for so long."""

COPY_WAIT_MS: Final = 5_000
"""How long a chosen node waits for a replica that has stopped counting, as after a split."""

COPY_MS_MAX: Final = 30_000
"""For the chosen nodes to flush their memtables and make their copies."""

COPY_LOOK_MS: Final = 2_000
"""How often a node checks whether it may keep its copy."""

COPY_RESERVE_FRACTION: Final = 0.1
"""A node gives its copy back when this part of its disk is left for writes, or its store's size if that is less."""

COPY_RESERVE_MARGIN: Final = 1.25
"""It makes a copy only with so many times the room."""

assert CUT_TIMEOUT_MS < CUT_PREPARE_MS_MAX < CUT_SILENCE_MS
assert COPY_WAIT_MS < COPY_MS_MAX


# Jobs

JOB_BUSY_FRACTION: Final = 0.3
"""A node whose loop computes for this part of the time is busy."""
JOB_TURN_SECONDS: Final = 0.01
JOB_PAUSE_SECONDS: Final = 0.03
"""A busy node lets its job run so long, and then pauses it so long."""
JOB_GIVES_WAY_SECONDS_MAX: Final = BACKUP_RUN_SECONDS_MAX // 4
"""An older job runs without pauses, or a large backup of a node that is always busy would never end in time."""

# The target

TARGET_CHUNK_BYTES: Final = 1 << 20
"""Files are read, hashed and written in chunks of this size."""
TARGET_PART_BYTES: Final = 8 << 20
"""One request to an object store. S3 takes 10,000 parts a file, and none below 5 MiB."""
TARGET_FILES_AT_A_TIME: Final = 4
"""An uploader or ``verify`` has this many files under way, each with a part in memory; a folder gets one at a time."""
WRITE_BEHIND_BYTES: Final = 1 << 20
"""A node's fsync waits for this much of each file that a backup or a restore writes to the same disk."""
CHECKSUMS_NOTED_BYTES: Final = 1 << 30
"""A job writes down the checksums that it has found after reading this much."""
BACKUP_CUTS_MAX: Final = 5
"""A run whose nodes fail while it uploads gives up after this many cuts."""
BACKUP_SILENCE_SECONDS_MAX: Final = 10.0
"""A run does without a node's copy when the node hasn't answered for this long."""
BACKUPS_KEPT_MIN: Final = 3
"""Pruning leaves this many whole backups, whatever clocks say."""
RETIRED_SECONDS: Final = BACKUP_RUN_SECONDS_MAX
"""An object stays this long after its last manifest: a restore may be reading it, or a run may have taken it over."""
BACKUP_RECIPIENTS_MAX: Final = 16
"""The public keys of an encrypted backup. Each takes 133 of the 4,096 bytes at the start of an object."""
KEY_FILE_BYTES_MAX: Final = 1 << 20

# Reading and loading

READ_WINDOW_BYTES: Final = 128 << 20
"""Data files that a reader fetches at a time, beside those that reach into this window from an earlier one."""

READ_CACHE_BYTES: Final = 2 << 30
"""Objects that a reader keeps for later windows and spans; at most a tenth of the free disk."""

READ_FILES_OPEN_MAX: Final = 32
"""Data files of one copy that a reader keeps open between its scans."""

REPLAY_BUFFER_BYTES: Final = 32 << 20
"""A loader sorts the change log on disk, with at most two buffers of this size in memory."""

REPLAY_SEGMENTS_AT_A_TIME: Final = 8
"""Segments of the change log that a restore fetches at once from a remote target."""

REPLAY_ROUNDING_SECONDS_MAX: Final = 5
"""How far ``--at`` may round down to the end of a segment. After an outage, one segment may span hours."""

LOAD_BATCH_RECORDS: Final = 192
LOAD_BATCH_BYTES: Final = 64 << 10
"""Records of a restore that a node writes in one pass of its loop; a batch ends with the record that reaches either."""

LOAD_PIECE_BYTES: Final = 128 << 10
"""The batches of one request, if there is more than one. The node syncs after each request."""

PIECE_FILE_BYTES: Final = 64 << 20
"""The records of a piece that travels as a data file. The engine's compactions make files of this size too."""

LOAD_ALONE_BYTES_MAX: Final = 256 << 20
"""A second loader takes half of a table whose data files have more. It needs a second to start."""

LOAD_LEVEL0_FILES_MAX: Final = 8
LOAD_PENDING_BYTES_MAX: Final = 16 << 30
"""A restore waits at so many files in the first level, or so much to compact. The engine slows much later."""

LOAD_INGESTS_MAX: Final = 3
"""How often a node offers a file to the engine while compactions may be in its way."""

LOAD_PAUSE_MS: Final = 2
"""A piece pauses so long after a batch if the node has served requests meanwhile."""

LOAD_POLL_MS: Final = 2
LOAD_WAIT_MS_MAX: Final = 10_000
"""How often a batch asks whether the engine has caught up, and for how long before its piece is refused."""


# History

SCHEMA_HISTORY_BYTES_MAX: Final = 8 << 20
"""The former versions of all keyspaces together; every snapshot of the metadata log and every manifest has them."""


# Restores

RESTORE_LOOK_MS: Final = 100
"""How often a node looks at the restore under way: whether it has loaded all, and whether all nodes have."""

RESTORE_AHEAD_SECONDS_MAX: Final = 60
"""How far ahead of the clock a backup of the ring may be. The restore ends after it, so that later writes are newer."""

RESTORE_DOWN_MS: Final = 10_000
"""How long a restore waits for a node that is down and that it can do without."""

RESTORE_JOB_PAUSE_SECONDS_MAX: Final = 60
"""The longest pause before a node starts a loader that has failed again."""


# The schedule

BACKUP_EVERY_DAYS_MAX: Final = 31
"""The longest interval: nodes keep old values for twice as long."""

BACKUP_SCHEDULE_LOOK_MS: Final = 1_000
"""How often a node looks whether a run is due, or has died."""

BACKUP_RETRY_SECONDS: Final = 5
BACKUP_RETRY_DOUBLINGS_MAX: Final = 7
"""The wait after a failed run, and how often further failures double it; it never exceeds the interval."""

BACKUP_HEARTBEAT_SECONDS: Final = 3
BACKUP_COMMAND_SILENT_SECONDS: Final = 30
"""How often an operator's command tells its node that it is alive, and the silence that ends its run."""

BACKUP_NODE_DOWN_SECONDS: Final = 10
"""The leader ends a run whose node has been down for this long."""

BACKUP_CLOCK_AHEAD_SECONDS_MAX: Final = 60
"""If the last run seems to lie further in the future, a clock has jumped, and the next run begins at once."""

BACKUP_OVERDUE_SECONDS: Final = 60
"""A schedule is overdue when its last backup is older than two intervals and this."""

BACKUP_PROBE_SECONDS_MAX: Final = 120
"""How long a node may take to prove that it reads and writes a target."""

assert BACKUP_COMMAND_SILENT_SECONDS >= 5 * BACKUP_HEARTBEAT_SECONDS


# The change log

LOG_SEGMENT_SECONDS: Final = 0.5
"""The archiver begins a segment this often."""

LOG_SEGMENT_BYTES_MAX: Final = 64 << 30
"""A larger segment ends its timeline, and a backup takes its place."""

LOG_CHECK_SECONDS: Final = 60
"""How often the archiver checks that the target is still this cluster's, and has the segments that it wrote."""

LOG_GAP_SEARCH_SECONDS: Final = 3_600
"""After each such check, it looks for gaps in this much of the log since the newest backup."""

LOG_CHECK_WAIT_SECONDS_MAX: Final = 300
"""A periodic check of the target that takes longer counts as failed."""

LOG_CLAIM_LOOK_SECONDS: Final = 2
"""How often the archiver looks for the claim of a standby that is being promoted."""

LOG_CLAIM_CHECK_SECONDS_MAX: Final = 10
"""After an outage, a server's start waits at most so long for a look at the claims."""

LOG_OUTAGE_SECONDS_MIN: Final = 10
"""A shorter time without any server, as in a failover, doesn't count as such an outage."""

PROMOTION_TIMEOUT_SECONDS: Final = 10
"""By default, a take-over counts the primary as lost after it has been silent for so long."""

FENCING_SECONDS_MAX: Final = 120
"""How long a take-over waits for the last segment of a primary that has seen its claim."""

PROMOTION_TARGET_SECONDS_MAX: Final = 30
"""A promotion counts a target as unreachable if its first listing takes longer."""

PROMOTION_ATTEMPTS_MAX: Final = 5
"""A promotion fails once its job has died so often beside the same server, or a step of it has failed so often."""

PROMOTION_LOOK_MS: Final = 200
"""How often a node looks at a promotion's job."""

LOG_RETRY_SECONDS_MAX: Final = 5
"""The longest pause after the archiver has failed to write a segment."""

LOG_LOOK_MS: Final = 500
"""How often the archiver's node looks at its job, and announces its progress."""

LOG_BEGIN_SECONDS: Final = 10
"""How long a continuous schedule's first backup waits for the first timeline."""

LOG_BARREN_PAUSE_SECONDS: Final = 30
"""A timeline without a segment ends only after this long, since each new one costs a backup."""

LOG_OVERLAP_SECONDS_MAX: Final = 30
"""For how long after an archiver's start its predecessor may still begin segments."""

LOG_OVERDUE_SECONDS: Final = 30
"""``ouro status`` warns of a log that is older."""

LOG_END_SHOWN_SECONDS: Final = 86_400
"""For how long ``ouro status`` says why the last timeline has ended."""

LOG_TAIL_SECONDS: Final = 10 * LOG_CHECK_SECONDS
"""A prune leaves this much of the end of a timeline that has a backup, however old it is."""

REPLAY_KEY_BYTES: Final = 200
REPLAY_DELETED_CHUNK_BYTES: Final = 16 << 10
"""A replayer *weighs* a change by its bytes, plus the first number for its memory. The deletion of a long value's chunk
weighs the second, since the replicas move that chunk into their history.
"""

REPLAY_MEMORY_BYTES_MAX: int = 8 << 20
REPLAY_SORT_BUFFER_BYTES: Final = 8 << 20
REPLAY_SORT_BLOCK_BYTES: Final = 64 << 10
"""A heavier interval is sorted on disk, with two such buffers. The files' indexes have a key in memory per block."""

REPLAY_COMMIT_BYTES_MAX: int = 4 << 20
REPLAY_FLUSH_BYTES: int = 2 << 20
"""A heavier interval is flushed ahead of its commit, in requests of the second weight. The first is near the default of
``ourodb.escalation_keys``, where both ways cost the same, and far below the keys that a small node takes in a commit.
"""

REPLAY_MERGED_BYTES_MAX: Final = 8 << 20
REPLAY_MERGED_SEGMENTS_MAX: Final = 128
"""The files that a replayer that is behind merges into one transaction. A larger segment is replayed alone."""

REPLAY_FETCHED_BYTES_MAX: Final = 1 << 20
"""A replayer fetches segments up to this size side by side, and reads larger ones as streams."""

REPLAY_POLL_SECONDS_MIN: Final = 0.1
REPLAY_POLL_SECONDS_MAX: Final = 1
"""A replayer's pause after it has found no segment. It doubles from the first number to the second."""

REPLAY_LATE_SECONDS: Final = 2
"""Without a segment for so long, a replayer searches the whole timeline. Otherwise it lists only where one is due."""

assert LOG_SEGMENT_BYTES_MAX < 9_000 * TARGET_PART_BYTES
