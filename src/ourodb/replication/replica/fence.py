"""Refuses requests from coordinators that have missed a move of the range or a change of the schema.

Each request carries its coordinator's epoch. A coordinator that doesn't know of a move would write to replicas that are
about to lose the range, or read from some that have lost it. So a replica that has applied a stage of a move refuses
requests for the move's ranges from a coordinator that hasn't. The coordinator catches up and retries at the current
replicas. Other ranges aren't affected, and a replica that is itself behind refuses nothing.

The fence remembers the ranges of the latest stages. Of earlier ones, and of those before this process started, it knows
only the last epoch, and refuses every request from before it.

A statement is compiled into column ids, field positions and index entries, which are wrong once a column was dropped
and added again. So a replica also refuses requests for a keyspace from a coordinator that hasn't applied the last entry
that changed or removed something in it (``Keyspace.redefined_at``). The coordinator compiles the statement anew.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping, Sequence

from ourodb.base import limits
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cluster.topology.moves import MovedRange
from ourodb.cql.schema.difference import changed
from ourodb.cql.schema.model import Schema
from ourodb.replication.messages import CoordinatorBehind

Ranges = Mapping[str, Sequence[MovedRange]]
"""The moved ranges by keyspace."""


class Fence:
    """One replica's check of coordinators' epochs.

    Attributes:
        epoch: of the last stage or relevant schema change; a request from this epoch on is never refused.
    """

    def __init__(self, view: ClusterView) -> None:
        self._base = view.moved
        self._move: tuple[int, int] | None = None
        self._ranges: Ranges = {}
        self._stages: deque[tuple[int, Ranges]] = deque()
        self._schema = Schema()
        self.epoch = self._base
        self.view_changed(view)

    def view_changed(self, view: ClusterView) -> None:
        """Record the stages and schema changes of a new view."""
        gone, come, _, _ = changed(self._schema, view.schema)
        self._schema = view.schema
        if any(each.name not in self._schema.keyspaces for each in gone):
            # A coordinator that asks for a table of a dropped keyspace is told that it is behind.
            self.epoch = max(self.epoch, view.epoch)
        self.epoch = max([self.epoch, *[each.redefined_at for each in come]])
        move = view.move
        if move is not None:
            self._ranges = {
                name: view.moved_ranges(keyspace) for name, keyspace in view.schema.keyspaces.items()
            }
            if self._move != (move.id, move.since):
                self._move = move.id, move.since
                self._remember(move.since)
        elif self._move is not None:
            self._move = None
            self._remember(view.moved)
            self._ranges = {}
        elif view.moved > max(self._base, *[since for since, _ in self._stages], 0):
            # A whole move was jumped over.
            self._base = view.moved
            self.epoch = max(self.epoch, self._base)

    def check(
        self,
        epoch: int,
        keyspace: str,
        start: bytes,
        end: bytes | None = None,
        *,
        is_compiled: bool = True,
    ) -> None:
        """Check a request whose ``epoch`` is less than ``self.epoch``.

        Args:
            start, end: the request's positions; end None: one position.
            is_compiled: the request comes from a statement compiled just now. False for a write that was decided
                earlier, which applies whatever became of the schema.
        Raises:
            CoordinatorBehind: the positions have other replicas now, or the schema has changed.
        """
        if is_compiled and self.is_redefined(keyspace, epoch):
            raise CoordinatorBehind("the coordinator has missed a change of the schema")
        if epoch < self._base:
            raise CoordinatorBehind("the coordinator has missed that rows have moved")
        for since, ranges in self._stages:
            if epoch < since and any(_overlap(one, start, end) for one in ranges.get(keyspace, ())):
                raise CoordinatorBehind("the coordinator has missed that these rows move")

    def is_redefined(self, keyspace: str, epoch: int) -> bool:
        """Whether what was compiled as of an epoch may mean something else now."""
        found = self._schema.keyspaces.get(keyspace)
        return found is not None and epoch < found.redefined_at

    def _remember(self, epoch: int) -> None:
        self._stages.append((epoch, self._ranges))
        self.epoch = max(self.epoch, epoch)
        if len(self._stages) > limits.FENCED_STAGES_MAX:
            self._base = self._stages.popleft()[0]


def _overlap(moved: MovedRange, start: bytes, end: bytes | None) -> bool:
    if moved.end is not None and start >= moved.end:
        return False
    return moved.start <= start or (end is not None and moved.start < end)
