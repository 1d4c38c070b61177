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
