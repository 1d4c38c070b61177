"""Feature levels: what the members' releases can do, during a rolling upgrade.

Each release has one level, which its nodes announce by gossip. A node uses a release's log entries, messages and
formats only once all members have that level. A member that it hasn't heard since its own start may have any level.
When all members have a level, the metadata leader records it in the view (``AllKnow``), and from then on gossip isn't
needed. From RELEASE_4 on the cluster then refuses older nodes. Below it, an older node may join a cluster that uses
nothing it lacks; the view's level then drops to RELEASE_1. To hold the level: ``cluster.metadata.upgrade``.
"""

from __future__ import annotations

from typing import Final

RELEASE_1: Final = 0
"""Commit 438a012: keyspaces on the ring. Its nodes announce no level."""
RELEASE_2: Final = 12
"""Commit b5f00b0: keyspaces with leaders, transactions, history, roles, indexes, views and functions."""
RELEASE_3: Final = 13
"""Commit c15e8f42: backups, restores, the change feed, and the history of schemas."""
RELEASE_4: Final = 14
"""Commit d9f7fa16, 0.3.0: PostgreSQL, merges of ranges, and their placement by data centres."""
RELEASE_5: Final = 15
"""Commit d7cf5320, 0.4.0: PostgreSQL on every node, its feed and its past, and encrypted backups."""
RELEASE_6: Final = 16
"""Commit 2c83e5a2, 0.5.0: large transactions, spread tables, more kinds of index, and locks that travel."""
RELEASE_7: Final = 17
"""This release, 0.6.0; docs/internals/formats.md lists what it adds."""
NEWEST: Final = RELEASE_7
PREVIOUS: Final = RELEASE_6
"""The level of a cluster whose founder holds the upgrade."""
OLDEST_HELD: Final = RELEASE_3
"""The oldest release to which a held upgrade can return."""
FIRST_ROLE: Final = 6
"""The view's level after a change of roles that precedes ``AllKnow``. Release 2 applies the log so, and therefore
every release that shares a log with it has to. At this level ranges move, but nothing else of RELEASE_2 is on.
"""
