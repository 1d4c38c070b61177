"""Bounds of ``ouro import --into postgresql://``."""

from __future__ import annotations

from typing import Final

from ourodb.base.limits.requests import KIB, MIB

MOVE_IN_BATCH_ROWS_MAX: Final = 6_000
MOVE_IN_BATCH_BYTES_MAX: Final = 2 * MIB
"""Changes in one batch, and rows in one copied chunk. So many fit the log entry that decides a commit. A run takes
fewer once a commit has been too large."""

MOVE_IN_FETCHED_BYTES_MAX: Final = 32 * MIB
"""Stored values that a batch reads back, to replace rows whose long values the log leaves out."""

MOVE_IN_LITERAL_BYTES_MAX: Final = 32 * MIB
"""A row with more text is written by COPY. PostgreSQL parses no literal of over 512 MiB, and copies each many times."""

MOVE_IN_ROW_TEXT_BYTES_MAX: Final = 1_000 * MIB
"""PostgreSQL's COPY and its logical replication need a row's text in one buffer, which ends at 1 GiB."""

MOVE_IN_SHARE_ROWS_MIN: Final = 1_024
"""A batch is written by one session for each so many of its rows, since each session's commit has a price."""

MOVE_IN_JOBS_MIN: Final = 4
MOVE_IN_JOBS_MAX: Final = 64
"""Sessions that copy, compare or replay at once: the least that is the default, and the most."""

MOVE_IN_PARTS_PER_JOB: Final = 4
"""A large table has so many parts for each worker, so that all end at about the same time."""

MOVE_IN_SAMPLE_PAGES: Final = 400
"""Pages of a table from which its size and the bounds of its parts are estimated."""

MOVE_IN_COMPARED_ROWS_MAX: Final = 65_536
MOVE_IN_COMPARED_BYTES_MAX: Final = 32 * MIB
"""One chunk of a verification."""

MOVE_IN_BUCKET_ROWS: Final = 256
MOVE_IN_BUCKETS_MAX: Final = 2**17
"""A table that is compared whole has a checksum for each so many rows, up to this number."""

MOVE_IN_CUT_S: Final = 900.0
"""After so long, a copy or a verification gives up its snapshot, and lets the replay catch up."""

MOVE_IN_ENTRIES_MAX: Final = 32
"""Entries of the schema in one commit, unless they read rows."""

MOVE_IN_LOAD_BYTES_MIN: Final = 256 * KIB
"""A table of this size is copied as a bulk load, which costs a change of the catalog."""

MOVE_IN_KEYS_SHOWN_MAX: Final = 5
"""Differing rows of a table that a report names."""

MOVE_IN_RESTARTS_MAX: Final = 3
"""How often in a row a run starts over for the same cause before it gives up."""

MOVE_IN_WATCH_S: Final = 3.0
"""A rehearsal counts the source's writes for at least so long."""

MOVE_IN_TRIAL_TABLES_MAX: Final = 8
MOVE_IN_TRIAL_ROWS_MAX: Final = 1_000
"""The busiest tables, and the rows of each, with which a rehearsal times the replay."""

MOVE_IN_SAMPLE_ROWS_MAX: Final = 10
"""Of each other table, so that the schema's functions are called."""

MOVE_IN_OBJECTS_MAX: Final = 1_000
"""Large objects in one query or transaction. PostgreSQL may take a lock for each."""

MOVE_IN_OBJECT_PIECE_BYTES: Final = 4 * MIB
"""A larger object is hashed and copied in such pieces. A transaction ends once its objects have as much."""

MOVE_IN_RETURN_STALL_S: Final = 60
"""A return gives up if the old database confirms no change for so long, or the cluster keeps failing."""

MOVE_IN_HEARTBEAT_S: Final = 10.0
"""The replay writes a message to the source's log so often, which lets an idle database's slot advance."""

MOVE_IN_LOCK_TIMEOUT_MS: Final = 500
"""A statement that locks several of the source's relations waits so long: half of the default deadlock_timeout."""

MOVE_IN_LOCK_POLL_S: Final = 0.1
"""The move looks so often whether its pg_dump could become part of a deadlock."""

MOVE_IN_BLOCKER_POLL_S: Final = 1.0
MOVE_IN_BLOCKER_SIGHTINGS_MIN: Final = 3
"""A waiting move looks so often who blocks it in the source, and names a session that it has met so many times."""

MOVE_IN_SUBSCRIBER_WAIT_S: Final = 15.0
"""A switch waits so long for proof that the old database follows. By default, its worker may need 5 s to start."""
