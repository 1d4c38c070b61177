"""Prepares the repair of a member that has gained ranges in a move without copying them (``Move.absent``).

Every other member records it as one that has missed writes, so its ranges are compared as soon as it is up. But repair
refuses a replica that has no record of a range which the others have compared before: it takes that for an old copy of
the store, whose rows may have been deleted since. So the member itself records each gained range of which it holds no
row. It does so when it learns of the move, before any write can reach these ranges.
"""

from __future__ import annotations

from collections.abc import Callable

from ourodb.base.ports import NodeId
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cluster.topology.moves import moved_ranges
from ourodb.cql.schema.tombstone_gc import is_compared
from ourodb.replication.bulk_context import BulkContext


class Absences:
    """Follows the moves from which members are absent."""

    def __init__(self, bulk: BulkContext, on_missed: Callable[[NodeId], None]) -> None:
        self._bulk = bulk
        self._on_missed = on_missed
        self._view: ClusterView | None = None

    def view_changed(self, view: ClusterView) -> None:
        """Handle the moves that have begun since the last view. Raises as the store does."""
        before, self._view = self._view, view
        if before is None or before.operations is view.operations or not view.has_user_tables:
            return
        absent = {node for one in view.operations if one.move > before.epoch for node in one.absent}
        for node in sorted(absent):
            if node == self._bulk.peers.me:
                self._note_empty_ranges(before, view)
            elif node in view.members:
                self._on_missed(node)

    def _note_empty_ranges(self, before: ClusterView, view: ClusterView) -> None:
        rows, now_s = self._bulk.rows, self._bulk.now_s()
        for keyspace in filter(is_compared, view.schema.keyspaces.values()):
            held = before.ring.placement(before.schema.keyspaces.get(keyspace.name, keyspace).replication)
            gained = [
                one
                for placement in filter(None, view.placements(keyspace))
                for one in moved_ranges(held, placement)
                if self._bulk.peers.me in one.gaining
            ]
            for table in keyspace.tables.values():
                for one in () if table.virtual else gained:
                    if not rows.holds_any(table.incarnation, one.start, one.end):
                        rows.given.note(table.incarnation, one.start, one.end, now_s)
