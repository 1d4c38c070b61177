"""The feature level from which each rule of the metadata log is in force.

A node applies the entries after its snapshot again at each start, and one that lags applies them late. An entry must
lead to the same view as under the release that wrote it, or nodes would disagree on members, ranges and schemas. So a
rule that a release has changed asks ``view.supports(rule_levels.NAME)``, and keeps its former behaviour below that.

Only the code that applies entries asks. All other code may assume every rule: no command is appended, and no client is
served, before the log has recorded ``features.OLDEST`` (``levels``).
"""

from __future__ import annotations

from typing import Final

from ourodb.cluster.gossip.features import (
    RELEASE_1,
    RELEASE_2,
    RELEASE_3,
    RELEASE_4,
    RELEASE_5,
    RELEASE_7,
    RELEASE_8,
)

SHARED_JOINS: Final = RELEASE_1
"""One move lets several nodes join, or heals several losses."""

RANGE_MOVES: Final = RELEASE_1 + 1
"""Ranges move and split."""
FIRST_ROLE: Final = 6
"""The view's level after a change of roles that precedes ``AllKnow``. Ranges move, but nothing else of RELEASE_2."""

SHARED_REMOVALS: Final = RELEASE_2
"""One move removes several members."""

BACKUPS: Final = RELEASE_3
"""The view's level after the beginning of a restore."""
SCHEMA_HISTORY: Final = RELEASE_3
"""Keyspaces with leaders keep the former versions of their schema."""
POSTPONED_REPLICATION: Final = RELEASE_3
"""A change of replication can wait for another one, or for a node that is down."""
LINGERING_MEMBERS: Final = RELEASE_3
"""A dead member stays in the view, without tokens, until its ranges have left it."""

POSTGRES: Final = RELEASE_4
"""The seat, and the keyspace of PostgreSQL."""
RANGE_MERGES: Final = RELEASE_4
"""Ranges merge, and remember whether a user has asked for their border."""
PLACEMENT_RULES: Final = RELEASE_4
"""The options ``leaders`` and ``spans``, and placement by data centres and sizes."""

TIMESTAMP_ORACLE: Final = RELEASE_5
"""No split parts the keys of the timestamp oracle."""
MANY_SERVERS: Final = RELEASE_5
"""Every node may run PostgreSQL."""
SHARD_PLACEMENT: Final = RELEASE_5
"""PostgreSQL's gateways edit the spans of its keyspace."""

MACHINE_MOVES: Final = RELEASE_7
"""One move replaces or decommissions all of a machine's processes."""
ABSENT_MEMBERS: Final = RELEASE_7
"""A move does without the members that have been down for long."""
CHANGE_LOG: Final = RELEASE_7
"""The view notes the entry that has last changed which nodes serve PostgreSQL."""

ALL_SERVE: Final = RELEASE_8
"""All nodes serve PostgreSQL."""
LASTING_LEVEL: Final = RELEASE_8
"""A node below the view's level can't join. Before, it could lower that level."""
