"""The few families (RocksDB's column families) that hold everything; a table is a prefix of keys, never a family.

In METADATA each user has a prefix of its own. The prefixes of this package are here; others declare theirs where
they are used.
"""

from __future__ import annotations

from typing import Final

DATA: Final = 0
"""Rows: see the package's docstring."""

METADATA: Final = 1
"""What the node knows about itself and the cluster."""

LOG: Final = 2
"""Consensus and batch logs."""

HINTS: Final = 3
"""Mutations that wait for a peer."""

EXPIRY: Final = 4
"""Which partitions have something to purge, by hour (``storage.purge.expiry``); what has changed
(``storage.changes.entries``)."""

PAST: Final = 5
"""The old values of rows in keyspaces with leaders: see ``storage.write.past``."""

NAMES: Final = ("data", "metadata", "log", "hints", "expiry", "past")
"""The families' names on disk, by number."""

FORMAT_KEY: Final = b"store/format"
"""METADATA: the store's format, in decimal digits. A release opens no store above its own ``FORMAT``."""
OLDEST_FORMAT: Final = 6
"""The format of a new store, and to which ``node.migrations`` raises that of an earlier release."""
FORMAT: Final = 6
"""The format after a finished upgrade. All formats have the same keys and rows: the number keeps older releases out."""

PAST_SINCE: Final = b"past-since/"
"""METADATA: prefix + range -> since when its old values are known. Without it, that is the end of the range's log."""

TABLE_USE: Final = b"table-use/"
"""METADATA: prefix + incarnation -> the table's mark: u8 flags | u64 ``marked_us`` | ``parts``
(``storage.write.apply.TableUse``)."""

PAXOS: Final = b"paxos/"
"""METADATA: prefix + incarnation + position -> what was promised and accepted there (``replication.ring.paxos``)."""

PAXOS_BOUND: Final = b"paxos-bound/"
"""METADATA: prefix + incarnation -> u64, the low bound in microseconds (``replication.ring.paxos.sweep``)."""

COMPARED: Final = b"compared/"
"""METADATA: prefix + incarnation + position -> up to where, and when, replicas were compared
(``storage.purge.compared``)."""

GIVEN: Final = b"given/"
"""METADATA: like COMPARED, for what this replica has received, whether or not the others have finished."""

MISSED: Final = b"missed/"
"""METADATA: prefix + node -> until when hints for it were dropped (``replication.ring.repair.missed``)."""

CHANGE_INDEX: Final = b"changes/"
"""METADATA: prefix + incarnation -> the note of an index of changes; empty if it is void
(``storage.changes.table_index``)."""
