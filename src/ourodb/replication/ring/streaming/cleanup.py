"""Deletes the ranges that a node lost in a move, after handing over the rows that only it may have.

A node *lives by* a move if each range that it loses is copied from it; later writes go to the gaining node anyway. That
fails if the node was down or cut off when it was to be the source (``Move.skipped``), or if a range gets fewer replicas
and no node takes its place. Writes that it acknowledged at ONE may then be nowhere else: their hints are for the former
replicas, and on coordinators that may be gone. So the node writes its rows of such ranges to the current replicas like
any coordinator (``row_forwarder``), and deletes them once a quorum has them. If it regains such a range before that, it
hands the rows over first (``range_reset``).

Two marks in the store record up to which move this is done, and up to which one the node has lived by all moves.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import structlog

from ourodb.base import limits
from ourodb.base.alarm import Alarm
from ourodb.base.ports import Store, value_of
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cluster.topology.moves import LEAVE, Stage
from ourodb.cluster.topology.placement import Placement
from ourodb.cql.schema.keyspaces import LOCAL
from ourodb.cql.schema.model import Table
from ourodb.cql.schema.names import is_system_keyspace
from ourodb.cql.wire.codes import Consistency
from ourodb.errors import OuroError
from ourodb.replication.bulk_context import BulkContext
from ourodb.replication.replica.writes import OnWritten
from ourodb.replication.ring.paxos.acceptor import Acceptor
from ourodb.replication.ring.streaming.row_forwarder import RowForwarder, TableRange
from ourodb.replication.ring.writer import Writer
from ourodb.storage.engine.families import METADATA
from ourodb.storage.records.mutation import Mutation
from ourodb.storage.rows import Rows
from ourodb.storage.tokens import PositionRange
from ourodb.storage.write.range_deletion import RangeDeletion

log = structlog.get_logger()


CLEANED: Final = b"cleaned"
"""In METADATA: the index of the entry (u64) that ended the last move whose lost ranges were deleted."""

LIVED_BY: Final = b"lived by"
"""In METADATA: the same of the last move up to which this node has lived by all of them."""


def is_settled(store: Store, moved: int) -> bool:
    """Whether others have all that this node holds of the ranges that it lost up to the entry ``moved``."""
    return max(_read(store, LIVED_BY), _read(store, CLEANED)) >= moved


def _read(store: Store, key: bytes) -> int:
    return int.from_bytes(value_of(store, METADATA, key) or b"", "big")


class Cleanup:
    """Deletes this node's lost ranges shortly after the end of a move.

    Attributes:
        is_let_go: this node is leaving on request, and the others have copied its rows.
    """

    def __init__(
        self, bulk: BulkContext, acceptor: Acceptor, coordinator: Writer, is_read: Callable[[int], bool]
    ) -> None:
        """
        Args:
            is_read: whether a read that began before an epoch still uses this node's rows.
        """
        self.is_let_go = False
        self._bulk = bulk
        self._store = bulk.ports.store
        self._acceptor = acceptor
        self._coordinator = coordinator
        self._peers = bulk.peers
        self._is_read = is_read
        self._view: ClusterView | None = None
        self._alarm = Alarm(bulk.ports.scheduler, limits.MOVE_CLEAN_MS, self._clean)
        self._is_due = False
        """This node has lost ranges that nobody copied from it, or is about to."""
        self._last: ClusterView | None = None
        """The last view in which a move was under way."""
        self._forwarder: tuple[RowForwarder, int] | None = None
        """The running handover, and the log entry that ended its move."""

    @property
    def hands_over(self) -> bool:
        """Whether the next move should wait for this node's handover. It doesn't wait for one that is stuck."""
        return self._is_due and (self._forwarder is None or not self._forwarder[0].was_put_off)

    def view_changed(self, view: ClusterView) -> None:
        """Track the move in a new view, and schedule the cleanup once it has ended."""
        before, self._view = self._view, view
        if view.move is not None:
            self._last = view
            self._is_due = view.move.stage is Stage.SWITCHED and not self._is_copied(view)
            if view.move.kind == LEAVE and view.move.tokens.get(self._peers.me) == ():
                self.is_let_go = self._is_copied(view) and is_settled(self._store, view.moved)
            return
        if before is not None and before.moved != view.moved and self._has_lived_by(view):
            self._mark(LIVED_BY, view.moved)
        self._is_due = not is_settled(self._store, view.moved)
        if view.moved > _read(self._store, CLEANED):
            self._alarm.arm()

    def _has_lived_by(self, view: ClusterView) -> bool:
        """Whether this node has lived by the move that has just ended, and by all before it."""
        last = self._last
        if (
            last is None
            or last.move is None
            or not view.operations
            or view.operations[-1].move != last.move.id
        ):
            return False
        return (self._is_copied(last) or not view.operations[-1].is_done) and is_settled(
            self._store, last.moved
        )

    def _is_copied(self, view: ClusterView) -> bool:
        """Whether all that this node loses in the move of this view was copied from it."""
        move, me = view.move, self._peers.me
        assert move is not None
        is_read = move.stage is Stage.SWITCHED and me not in move.skipped
        return all(
            is_read and me in map(one.displaced_by, one.gaining)
            for keyspace in view.schema.keyspaces.values()
            if keyspace.tables and not is_system_keyspace(keyspace.name)
            for one in view.moved_ranges(keyspace)
            if me in one.losing
        )

    def _mark(self, key: bytes, moved: int) -> None:
        try:
            self._store.apply(((METADATA, key, moved.to_bytes(8, "big")),))
        except OuroError as error:
            log.info("not noted; more is done again after a restart", what=key.decode(), reason=str(error))

    def _clean(self) -> None:
        view, me = self._view, self._peers.me
        if view is None or view.move is not None or me not in view.members:
            # Nothing is deleted during a move; its end triggers the cleanup.
            return
        if self._is_read(view.moved):
            self._alarm.arm()
            return
        lost = self._lost(view)
        if is_settled(self._store, view.moved):
            self._drop(view, lost)
        elif self._forwarder is None or self._forwarder[1] != view.moved:
            run = RowForwarder(
                self._bulk.rows,
                self._bulk.ports.scheduler,
                self._bulk.pace,
                lost,
                self._write,
                lambda rows: self._handed_over(view, lost, rows),
                now_s=self._bulk.now_s,
                is_current=self._is_current,
            )
            self._forwarder = run, view.moved
            run.resume()

    def _write(self, table: Table, mutation: Mutation, now_s: int, done: OnWritten) -> None:
        self._coordinator.write(table.keyspace, mutation, Consistency.QUORUM, now_s, done)

    def _handed_over(self, view: ClusterView, lost: list[TableRange], rows: int) -> None:
        if rows:
            log.info("what this node took while it missed a move is handed over", rows=rows)
        self._forwarder = None
        self._drop(view, lost)

    def _lost(self, view: ClusterView) -> list[TableRange]:
        """Return the ranges of all tables of which this node isn't a replica in this view."""
        return [
            (table, start, end)
            for keyspace in view.schema.keyspaces.values()
            if keyspace.replication.strategy != LOCAL and not keyspace.has_leaders
            for start, end in self._held_by_others(view.placements(keyspace)[0])
            for table in keyspace.tables.values()
            if not table.virtual
        ]

    def _held_by_others(self, placement: Placement) -> list[PositionRange]:
        """Return the ranges of which this node isn't a replica, joining neighbours."""
        found: list[PositionRange] = []
        for start, end, replicas in placement.ranges():
            if self._peers.me in replicas.nodes:
                continue
            if found and found[-1][1] == start:
                start = found.pop()[0]
            found.append((start, end))
        return found

    def _drop(self, view: ClusterView, lost: list[TableRange]) -> None:
        self._is_due = False
        try:
            clearing = RangeDeletion(self._store)
            for table, start, end in lost:
                drop_range(self._bulk.rows, clearing, self._acceptor, table, start, end)
            clearing.carry_out()
            self._store.apply(((METADATA, CLEANED, view.moved.to_bytes(8, "big")),))
        except OuroError as error:
            log.warning("rows that have moved stay on disk", reason=str(error))

    def _is_current(self, run: RowForwarder) -> bool:
        """Whether the ranges are still those that this node has lost."""
        view, present = self._view, self._forwarder
        if present is None or present[0] is not run:
            return False
        if view is not None and view.move is None and view.moved == present[1]:
            return True
        self._forwarder = None
        return False


def drop_range(
    rows: Rows, clearing: RangeDeletion, acceptor: Acceptor, table: Table, start: bytes, end: bytes | None
) -> None:
    """Add the rows and Paxos states of the partitions in [start, end) to ``clearing``."""
    if rows.clear(clearing, table, start, end):
        acceptor.forget(clearing, table.incarnation, start, end)
