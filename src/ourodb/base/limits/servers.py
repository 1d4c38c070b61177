"""Bounds of what the PostgreSQL servers of many nodes share."""

from __future__ import annotations

from typing import Final

from ourodb.base.limits.requests import KIB, MIB

INVALIDATION_BYTES_MAX: int = 64 * KIB
INVALIDATION_SPANS_MAX: int = 128
"""A commit whose keys take more bytes names so many spans around them, and one more for each space. So does a commit
of flushed writes."""

INVALIDATION_BOUND_BYTES: int = 64
"""The bounds of the spans around flushed writes keep so much of a key. It must exceed a space's prefix."""

INVALIDATION_VALUES_BYTES_MAX: Final = 16 * KIB
"""A larger commit sends the other servers no values."""

DEDICATED_ORACLE_NODES_MIN: Final = 12
DEDICATED_ORACLE_FACTOR: Final = 3
"""From so many processes on, the timestamp oracle's leads no other busy range, and so can send this many times more."""

TIMESTAMP_PROXY_SERVERS_MIN: int = 16
"""From so many servers on, busy ones send their timestamp requests through proxies."""
TIMESTAMP_PROXY_IDLE_MS: Final = 100
"""A server whose backends haven't queued for a timestamp in this time isn't busy, and saves the hop to its proxy."""
TIMESTAMP_PROXY_REST_MS: Final = 1
"""A proxy rests so long between two requests, or those whom it has just answered would always miss the next."""
TIMESTAMP_PROXY_WAIT_MS: Final = 100
"""A gateway waits at least so long for its proxy, and then asks the oracle itself."""
TIMESTAMP_PROXY_BYTES_MAX: Final = 64 * KIB
"""A server takes larger invalidations to the oracle itself, which bounds its proxy's request."""

ORACLE_BYTES_PER_SECOND: Final = 100 * MIB
INVALIDATION_BYTES_PER_SECOND_MAX: int = MIB
INVALIDATION_RATIONS: Final = 64
"""Of invalidations and values: about a third of what the timestamp oracle's loop can send; the most that one gateway
adds; and into how many rations for spaces that divides.
"""

INVALIDATION_LOG_BYTES_MAX: int = 4 * MIB
"""What the oracle and each gateway keep. A server that falls further behind loses its cache."""

MOMENT_LAG_US_MAX: Final = 1_000_000
"""How far a moment may lag the oracle's wall clock. Keeping up costs an idle cluster an entry for each timestamp
request.
"""

HEARTBEAT_NODES_MIN: int = 3
HEARTBEAT_TURNS_MAX: Final = 12
HEARTBEAT_TRANSACTIONS: Final = 8
"""A seat's heartbeat goes to so many nodes, in turns. It goes to more if a node would wait for more beats, of which
three rounds must fit into ``OPEN_LEASE_MS``; and to one for so many new transactions, whose grants stay until then.
"""

FORGET_RANGES_MIN: int = 6
FORGET_RECORDS: Final = 32
"""A seat deletes its records in so many ranges at a time, or in one for so many records."""

SERVER_STATE_REPEAT_MS: Final = 200
"""How often a gateway tells another the same, until that acknowledges it."""

SERVERS_MAX: Final = 511
"""The PostgreSQL servers that may run at the same time. Their numbers have to fit into process ids."""

STATUS_REPEAT_MS: Final = 200
"""How often a gateway repeats a status request that has no reply."""
STATUS_WORKER_TIMEOUT_MS: Final = 20_000
"""The requests that wait for a server's status worker fail once it has finished none for so long."""
STATUS_PIECE_BYTES: Final = 64 * 1024
"""The part of such a reply that one message carries."""

HOLDER_QUESTION_MS: Final = 50
HOLDERS_KEPT_MAX: Final = 4_096
"""How often a waiter asks another gateway about a lock's holder, and the questions and answers that a gateway keeps."""

CATALOG_ENTRY_SECONDS: int = 600
"""How long the catalog's log keeps an entry. A server that takes longer to start begins anew."""

LOCK_PROXIES_MAX: Final = 128
"""The sessions of the cluster that may hold or await strong table locks at the same time."""
LOCK_PROXY_IDLE_MS: Final = 1_000
"""A lock proxy without locks waits so long for its origin's next statement. One that doesn't start is asked
for again.
"""
LOCK_PROXY_QUEUED_MS: Final = 50
"""One that hasn't reported for so long counts as queued for its lock. If it isn't, a lock broadcast may have to give
back.
"""

MERGED_LOCKS_MAX: Final = 500
"""A standby cluster's replayer merges no more segments into a commit with so many table locks and catalog entries."""
REPLAYED_LOCKS_MAX: Final = 4_000
"""The table locks of one replayed commit. Beyond them it locks whole databases, and ends their sessions."""
assert MERGED_LOCKS_MAX < REPLAYED_LOCKS_MAX
REPLAY_DEADLOCK_MS: Final = 3_000
"""The replay's ``deadlock_timeout``. It is above the default, so that the query is usually the victim."""
REPLAY_LOCK_PAUSE_MS: Final = 100
"""The pause before the replayer asks again for locks that it didn't get."""

POSTED_LOCK_MESSAGES_MAX: int = 1_024
"""Of one server state to or from the lock manager."""
ABANDONED_LOCK_MS: Final = 5_000
"""How long the global locks of a crashed backend stay, should its seat not end."""

DEADLOCK_MS: Final = 1_000
DEADLOCK_REPORT_MS: Final = 250
"""Waits that last so long are reported to the other servers, and how often."""
GIVEN_BACK_MAX: Final = 3
"""A broadcast that has given its lock back so often counts as any other waiter."""

NOTIFICATIONS_BYTES_MAX: int = 64 * MIB
"""Those that wait for one server, at their sender or at its own gateway. Beyond that its listeners lose their
connections.
"""
POSTED_NOTIFICATIONS_BYTES_MAX: int = 256 * KIB
NOTIFIER_TIMEOUT_MS: Final = 20_000
"""How long a notifier that takes no message holds up the other servers' commits. Its listeners then lose their
connections.
"""

NUMBERS_RESERVED_MIN: int = 32
NUMBERS_RESERVED_MAX: Final = 32_768
NUMBERS_BUSY_MS: Final = 1_000
"""How far a sequence's ceiling lies ahead: twice as far as the last if that lasted less than this time, else half."""
COUNTERS_MAX: int = 4_096
"""The sequences that one range's leader counts. One that it forgets goes on at its ceiling."""

XID_OUTCOMES_KEPT: Final = 1 << 26
"""``pg_xact_status()`` knows so many of the latest global transaction ids."""

XIDS_BETWEEN_TRIMS: Final = 1_000
"""A gateway deletes the records of older aborts each time that the global ids have risen by so many."""

XID_ABORTS_MAX: Final = 256
"""The global transaction ids that one commit aborts."""

XID_RETRY_MS: Final = 100
"""A gateway's pause after it has failed to assign or abort global transaction ids."""
