"""Bounds of ``ouro import``. Together they keep all its processes within 512 MiB."""

from __future__ import annotations

from typing import Final

from ourodb.base.limits.replication import WRITE_TIMEOUT_MS
from ourodb.base.limits.requests import FRAME_BYTES_MAX, KIB, MIB, WAITED_FOR_MAX

IMPORT_WORKERS_MAX: Final = 4
"""Processes that copy, whatever the number of cores. Each may take 100 MiB, and so may their parent."""

IMPORT_PART_ROWS: Final = 100_000
"""Rows of a part, about: what a process copies again after a kill."""

IMPORT_ALONE_ROWS_MAX: Final = 50_000
"""An import of no more rows starts no processes."""

IMPORT_BATCH_BYTES_MAX: Final = 4 * MIB
"""Values in one batch of a source, about; a single row may have more."""

IMPORT_ROW_BYTES_MAX: Final = FRAME_BYTES_MAX - 64 * KIB
"""Cells of one row. Its request has to fit a frame."""

IMPORT_WRITES_MIN: Final = 8
IMPORT_WRITES_MAX: Final = 1_000
"""Writes that one process has in flight: while the cluster is busy, and while it isn't."""

IMPORT_WRITE_BYTES_MAX: Final = 4 * MIB
"""Their values; a single row may have more."""

IMPORT_BACKLOG_WRITES_MAX: Final = 20_000
"""Writes that wait for the window; their values have IMPORT_WRITE_BYTES_MAX too."""

IMPORT_BUSY_MS: Final = 100
"""The cluster counts as busy if a write takes so much longer than the fastest one did."""

IMPORT_SETTLE_MS: Final = WRITE_TIMEOUT_MS + 1_000
"""A write with an unknown outcome is taken to have landed or failed after so long."""

IMPORT_SILENCE_SECONDS_MAX: Final = 20
"""A node that answers nothing for so long is given up, and its writes go to others."""

IMPORT_TIMEOUT_SECONDS: Final = 600
"""An import ends if the cluster or the source has served none of its requests for so long."""

IMPORT_FETCH_ROWS_MAX: Final = 1_000
"""Rows in one batch of a SQL database."""

IMPORT_PROBED_ROWS_MAX: Final = 100_000
"""Rows of a table that are searched for values which only text holds, before its types are proposed."""

IMPORT_CHARACTERS_MAX: Final = 256
"""Characters of a binlog that MySQL converts in one request."""

IMPORT_QUERIES_MAX: Final = 200
"""A source's most frequent queries that the report judges."""

IMPORT_REACHED_S: Final = 0.5
"""A log that is followed gives its position so often."""

IMPORT_CATALOG_S: Final = 2.0
"""A follower looks so often for tables and columns that are newer than its plan."""

IMPORT_COMMIT_WAIT_S: Final = 5.0
"""A switch waits so long for the source's open transactions to end."""

IMPORT_POOLER_PROBES: Final = 4
"""How often two connections through a proxy ask for their backends, to find out whether it shares them."""

IMPORT_GUARD_S: Final = 1.0
"""The import checks so often that it doesn't hold up PostgreSQL's writes."""

IMPORT_GUARD_LOCK_MS: Final = 2_000
"""A change of the publication waits so long for a lock. By default, autovacuum gives way after one second."""

IMPORT_GUARD_DEADLOCK_MS_MAX: Final = 60_000
"""If the source's deadlock_timeout is longer, up to this, the change waits that out, so that autovacuum gives way."""

IMPORT_SCHEMA_CHECK_SHARE: Final = 0.02
"""A follower reads PostgreSQL's catalog more often than it has to, if that takes at most this share of its time."""

IMPORT_SCHEMA_CHECK_S: Final = 30
"""Followed tables are compared with the source's catalog so often, since a dropped table sends no change."""

IMPORT_LOOKUPS_MAX: Final = 64
"""Reads by key that one process of an append has in flight."""

IMPORT_CONDITIONAL_ROWS_MAX: Final = 64
IMPORT_CONDITIONAL_BYTES_MAX: Final = 32 * 2**10
"""Of a batch that appends to one partition. The rows are a power of two."""

IMPORT_BUCKETS: Final = 4_096
"""Checksums of one table. Only the keys in buckets that differ are compared one by one."""

IMPORT_REJECTED_TEXT_MAX: Final = 1_000
"""Characters of one value in the file of rejected rows."""

assert IMPORT_WRITES_MIN < IMPORT_WRITES_MAX < WAITED_FOR_MAX
