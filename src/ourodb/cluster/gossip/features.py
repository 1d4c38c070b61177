"""Feature levels: which release's log entries, messages and formats a cluster uses.

Each release has one level, which its nodes name in the handshake and announce by gossip. The metadata log records the
cluster's level (``AllKnow``), and from then on the cluster refuses the nodes below it. A release that shares a cluster
with an earlier one uses what it adds only once ``ClusterView.feature_level`` is its own.

``cluster.metadata.levels`` records a level, and ``cluster.metadata.upgrade`` holds it back. The levels below ``OLDEST``
occur only in stored logs, whose rules are in ``cluster.metadata.rule_levels``.
"""

from __future__ import annotations

from typing import Final

RELEASE_1: Final = 0
"""Commit 438a012, 0.1.0: keyspaces on the ring. Its nodes announce no level."""
RELEASE_2: Final = 12
"""Commit b5f00b0: keyspaces with leaders, transactions, history, roles, indexes, views and functions."""
RELEASE_3: Final = 13
"""Commit c15e8f42, 0.2.0: backups, restores, the change feed, and the history of schemas."""
RELEASE_4: Final = 14
"""Commit d9f7fa16, 0.3.0: PostgreSQL, merges of ranges, and their placement by data centres."""
RELEASE_5: Final = 15
"""Commit d7cf5320, 0.4.0: PostgreSQL on every node, its feed and its past, and encrypted backups."""
RELEASE_6: Final = 16
"""Commit 2c83e5a2, 0.5.0: large transactions, spread tables, more kinds of index, and locks that travel."""
RELEASE_7: Final = 17
"""Commit d14c319eb, 0.6.0: the change log, standby clusters, steps of the clocks, and moves of whole machines."""
RELEASE_8: Final = 18
"""This release, 0.7.0: all nodes serve PostgreSQL."""

NEWEST: Final = RELEASE_8
"""The level of this release."""
OLDEST: Final = RELEASE_8
"""The lowest level that this release runs at: of its peers, of a cluster that it serves, and of a held upgrade."""
PREVIOUS: Final = RELEASE_7
FIRST_ROLE: Final = 6
"""The view's level after a change of roles that precedes ``AllKnow``. Release 2 applies the log so, and therefore
every release that shares a log with it has to. At this level ranges move, but nothing else of RELEASE_2 is on.
"""

# The abilities, each with the level that brings it.

SHARED_JOINS: Final = RELEASE_1
"""One move lets several nodes join, or heals several losses."""

LEADERS: Final = RELEASE_2
"""Keyspaces with leaders, and the reports of their ranges."""
ROLES: Final = RELEASE_2
TABLE_COPIES: Final = RELEASE_2
"""``CREATE TABLE LIKE``."""
INDEXES: Final = RELEASE_2
USER_FUNCTIONS: Final = RELEASE_2
MATERIALIZED_VIEWS: Final = RELEASE_2
KEPT_KEYS: Final = RELEASE_2
"""Keys stay as they are when a user type gains a field."""
NAMED_READS: Final = RELEASE_2
TIMED_PAGING: Final = RELEASE_2
"""A paging state has the time of its first page."""
SHARED_REMOVALS: Final = RELEASE_2
"""One move removes several members."""

BACKUPS: Final = RELEASE_3
"""Backups, and restores from them."""
NAMED_CALLS: Final = RELEASE_3
"""``replication.calls``, by which nodes also exchange warnings, lags and readiness."""
CHANGE_FEED: Final = RELEASE_3
SCHEMA_HISTORY: Final = RELEASE_3
REPAIR: Final = RELEASE_3
SCRUBS: Final = RELEASE_3
TOMBSTONE_GC: Final = RELEASE_3
"""The option ``tombstone_gc`` of a table."""
WISHED_TIMESTAMPS: Final = RELEASE_3
"""The option ``timestamps = 'wish'`` of a keyspace."""
TIMED_DROPS: Final = RELEASE_3
"""A truncation or the drop of a column has a timestamp, and keeps later writes."""
SHORT_ROWS: Final = RELEASE_3
"""Rows of compact tables without their last clustering values."""
POSTPONED_REPLICATION: Final = RELEASE_3
"""A change of replication can wait for another one, or for a node that is down."""
LINGERING_MEMBERS: Final = RELEASE_3
"""A dead member stays in the view, without tokens, until its ranges have left it."""
FORCED_RANGES: Final = RELEASE_3
"""A range that has lost its majority can go on with one replica."""
HANDOVERS: Final = RELEASE_3
"""A member that leaves, or has left, gives its hints and rows to the others."""
RANGE_VERBS: Final = RELEASE_3
"""``RANGE_READ`` and ``RANGE_WRITE``, which replace the verbs in ``node.compat.release_2``."""
BUNDLES: Final = RELEASE_3
"""Several statements share a request. An older replica may stall on so many rows that aren't in memory."""
TOTALS: Final = RELEASE_3
"""A replica adds up rows for the coordinator."""
NUMBERED_READINGS: Final = RELEASE_3
"""The chunks of one read come from one snapshot of each replica."""
FAST_DIGESTS: Final = RELEASE_3
"""Digests by MurmurHash3. Until all members have heard of the level, digests differ, and reads compare the records."""

POSTGRES: Final = RELEASE_4
"""The seat, and the keyspace of PostgreSQL."""
RANGE_MERGES: Final = RELEASE_4
"""Ranges merge, and remember whether a user has asked for their border."""
PLACEMENT_RULES: Final = RELEASE_4
"""The options ``leaders`` and ``spans``, and placement by data centres and sizes."""
NAMED_SHARDS: Final = RELEASE_4
"""Restored rows name the shards of their counters."""
COUNTER_DELETIONS: Final = RELEASE_4
"""Increments carry the deletions of their batch."""
REPEATED_READS: Final = RELEASE_4
"""A transaction's command may read one partition several times, or only its first rows."""
EXTENDED_TRANSACTIONS: Final = RELEASE_4
"""A leader evaluates the transactions whose plan ``has_extended_syntax``."""
PARALLEL_TRANSACTIONS: Final = RELEASE_4
TRANSACTION_HEARTBEATS: Final = RELEASE_4
COMMIT_MARKS: Final = RELEASE_4
SURVEYS: Final = RELEASE_4
STREAM_WINDOWS: Final = RELEASE_4
"""A stream has several requests in flight, and each bounds its reply."""
FULL_DISK_STOPS: Final = RELEASE_4
"""A leader takes no writes while the disks of a majority are full."""
LEVEL_IN_HANDSHAKE: Final = RELEASE_4
"""Nodes name their level when they connect, so the cluster can refuse older ones."""

TIMESTAMP_ORACLE: Final = RELEASE_5
"""The oracle with its eras, and the commits and checks of reads that use its timestamps."""
PIECES: Final = RELEASE_5
"""PostgreSQL's keys are logged, loaded, scrubbed and backed up in pieces."""
MANY_SERVERS: Final = RELEASE_5
"""Every node may run PostgreSQL."""
SHARD_PLACEMENT: Final = RELEASE_5
"""PostgreSQL's gateways edit the spans of its keyspace."""
POSTGRES_FORMAT_2: Final = RELEASE_5
"""Format 2 of PostgreSQL's data, with long values and GIN's terms."""
KEEPALIVE_OPTIONS: Final = RELEASE_5
"""Servers accept a login that passes the keepalive options of their URL on."""
ENCRYPTED_BACKUPS: Final = RELEASE_5
LEADERS_NEAR_CLIENTS: Final = RELEASE_5
"""A range's leadership moves to the node of its clients."""
PAXOS_LOW_BOUNDS: Final = RELEASE_5
"""Streams carry the low bounds of Paxos, so old promises can be swept."""

FLUSHED_INTENTS: Final = RELEASE_6
"""A large transaction flushes its writes before it commits."""
TRAVELLING_LOCKS: Final = RELEASE_6
"""A range's row locks move with its leadership."""
FIRST_FREE_LOCKS: Final = RELEASE_6
"""A leader locks the first free one of several keys, for SKIP LOCKED."""
LOCK_MANAGER: Final = RELEASE_6
"""Servers take advisory locks without a lock broadcast."""
QUORUM_CHECKS: Final = RELEASE_6
"""A gateway asks a voter for its term, in place of the leader's round of confirmation."""
TIMESTAMP_PROXIES: Final = RELEASE_6
BLOCK_SAMPLES: Final = RELEASE_6
"""A leader samples its blocks for ANALYZE."""
EXTRA_GATEWAY_STATUS: Final = RELEASE_6
"""Extra gateways answer status requests."""
MANY_SERVERS_AT_START: Final = RELEASE_6
"""A cluster's first seat may let all nodes serve."""
MORE_INDEX_KINDS: Final = RELEASE_6
"""GiST, BRIN and vector indexes have entries."""
LOAD_BALANCING: Final = RELEASE_6
"""Leaders count the requests that need no log entry, and replicas move to even out the load."""
ZONE_PLACEMENT: Final = RELEASE_6
"""Replicas spread over data centres and racks under ``SimpleStrategy``, too."""

FLUSH_REQUESTS: Final = RELEASE_7
"""A leader whose lock table is full asks gateways to flush."""
INTENT_BLOCKS: Final = RELEASE_7
"""Flushed locks and values are logged and stored in blocks."""
FIRST_FREE_BATCHES: Final = RELEASE_7
"""A leader locks the first n free ones of several keys, for SKIP LOCKED with a LIMIT."""
EARLY_READ_CHECKS: Final = RELEASE_7
"""Leaders remember the checks of a large read set that precede its commit."""
CLOCK_STEPS: Final = RELEASE_7
"""The log records steps of the clocks, and a node holds its time until then."""
MACHINE_MOVES: Final = RELEASE_7
"""One move replaces or decommissions all of a machine's processes."""
ABSENT_MEMBERS: Final = RELEASE_7
"""A move does without the members that have been down for long."""
CANCELLED_MOVES: Final = RELEASE_7
"""The command ``CancelMove``."""
POSTGRES_FORMAT_4: Final = RELEASE_7
"""PostgreSQL's data may have format 4, as ``raise_to_format_4`` in the extension gives it."""
CHANGE_LOG: Final = RELEASE_7
"""Leaders answer change scans, and the cleaner marks the spaces that it has cleared, for continuous backup."""
