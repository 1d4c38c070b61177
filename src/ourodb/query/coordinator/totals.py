"""Feeds the aggregates of a SELECT that has one group of all rows: with copied rows, and with replicas' subtotals."""

from __future__ import annotations

from collections.abc import Sequence

from ourodb.cql.schema.model import Column
from ourodb.query.analysis.selection.selectable import AggregateOverRows, GroupState, NewGroup
from ourodb.query.plan.select import SelectPlan
from ourodb.replication.messages import Totals
from ourodb.replication.replica.totals import take_subtotals, totals_of
from ourodb.storage.read.chunk import Chunk
from ourodb.storage.read.subtotals import Subtotal, split_columns


class WholeGroup:
    """The group of a plan that has aggregates and a ``copier``.

    Attributes:
        states: one for each selector.
        rows: how many rows the subtotals stood for.
    """

    __slots__ = ("_aggregates", "_asked", "_plan", "rows", "states")

    def __init__(self, plan: SelectPlan, groups: Sequence[NewGroup]) -> None:
        self._plan = plan
        self.states: list[GroupState] = [new_state() for new_state in groups]
        self.rows = 0
        self._aggregates: list[tuple[AggregateOverRows, list[Column]]] = []
        for state, selectable in zip(self.states, plan.checked.clause.selectables, strict=True):
            assert isinstance(state, AggregateOverRows)
            self._aggregates.append((state, selectable.aggregated or []))
        pairs = [(state.function.reduction, each) for state, columns in self._aggregates for each in columns]
        self._asked = list(dict.fromkeys(pairs))
        """Each reduction of a column once, so that repeats don't multiply a replica's reply."""

    def totals(self) -> Totals | None:
        """Return what a replica may send in place of rows; None if the rows are needed."""
        table = self._plan.table
        # Whether a static row counts depends on the other rows of its partition.
        if table.statics or not all(reduction for reduction, _ in self._asked):
            return None
        return totals_of(table, self._asked)

    def add_copied(self, body: bytes, rows: int) -> None:
        """Add rows that the plan's copier has made."""
        copied = self._plan.checked.clause.columns
        values = split_columns(body, rows, len(copied))
        for state, columns in self._aggregates:
            state.add_columns([values[copied.index(each)] for each in columns], rows)

    def take_from(self, chunk: Chunk) -> None:
        """Add the subtotals of a chunk, which is left with its records."""
        taken = take_subtotals(chunk)
        if taken is None:
            return
        rows, subtotals = taken
        for state, columns in self._aggregates:
            if columns:
                state.add_subtotal(subtotals[self._asked.index((state.function.reduction, columns[0]))])
            else:
                state.add_subtotal(Subtotal(rows, 0, ()))
        self.rows += rows
