"""Conditional statements: which rows they must read, and whether their conditions hold.

``reads`` names the rows, and ``decide`` is a pure function of them. If this node is the only replica, it reads, decides
and applies in one step, which is atomic. Otherwise ``replication.ring.paxos`` reads the rows from a quorum and has a
quorum accept the decision.

Source for results: ``ModificationStatement.buildCasResultSet``, ``CQL3CasRequest`` of Apache Cassandra 5.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Sequence
from typing import Final, NamedTuple, TypeAlias

from ourodb.base import limits
from ourodb.base.time_slices import SlicedWork
from ourodb.cql.schema.model import Column, ColumnKind, Table
from ourodb.cql.types import BOOLEAN
from ourodb.cql.wire.columns import RowsMetadata, encode_row
from ourodb.cql.wire.primitives import Value
from ourodb.errors import InvalidRequest
from ourodb.query.analysis.bound import ColumnSpec, column_spec
from ourodb.query.analysis.modifications import Modification, ModificationKind
from ourodb.query.analysis.operations import BallotCellIds, CellIds, ListCellIds
from ourodb.query.analysis.row_values import stored_value
from ourodb.query.plan.indexed_values import check_indexed_values
from ourodb.query.plan.modification import Changes, ModificationPlan
from ourodb.query.plan.options import ExecuteOptions
from ourodb.storage.read.row import LivePartition, LiveRow, Wait
from ourodb.storage.records.keys import ALL_ROWS, Slice, TableKeys, union
from ourodb.storage.records.mutation import Mutation
from ourodb.storage.rows import Rows, TableRows

APPLIED: Final = b"\x01"
NOT_APPLIED: Final = b"\x00"


class Bound(NamedTuple):
    """A statement and the values bound to it."""

    plan: ModificationPlan
    values: Sequence[Value]


class CasResult(NamedTuple):
    """The result of a conditional statement: ``[applied]`` and, if a condition failed, the conflicting row."""

    columns: list[ColumnSpec]
    rows: list[list[bytes | None]]


class CasDecision(NamedTuple):
    """The outcome of evaluating conditional statements.

    Attributes:
        mutation: None if a condition failed.
        result: for the client.
        again: if set, nothing is decided: read these slices and decide again; if empty, those that ``reads`` names.
    """

    mutation: Mutation | None
    result: CasResult
    again: Sequence[Slice] | None = None


class CasRead(NamedTuple):
    """The rows to read before conditional statements can be decided.

    Attributes:
        rows_max: the most rows to read.
        shows_first: the conditions name only static columns, so a refusal shows the partition's first row.
    """

    table: Table
    position: bytes
    slices: Sequence[Slice]
    rows_max: int
    shows_first: bool


RowsOf: TypeAlias = Callable[[Table], TableRows]
"""Returns the source of a table's rows: this node's store, or the replies of replicas."""


class _RowNeeded(Exception):
    """A row that an operation reads isn't in memory."""

    def __init__(self, wait: Wait) -> None:
        super().__init__()
        self.wait = wait


def distinct_plans(statements: Sequence[Bound]) -> list[ModificationPlan]:
    """Return the plans in order of first use; a large batch repeats a few statements thousands of times."""
    return list(dict.fromkeys([plan for plan, _ in statements]))


def as_wished(
    statements: Sequence[Bound], options: ExecuteOptions
) -> tuple[Sequence[Bound], Container[bytes]]:
    """Return the statements in the order to apply them, and the tables in which later statements win.

    These are the tables with leaders for which the statements request different timestamps; a statement without USING
    TIMESTAMP has that of the request. At equal timestamps deletions come last, since they win a tie.
    """
    tables = {plan.keys.incarnation: None for plan in distinct_plans(statements) if plan.wishes}
    if not tables:
        return statements, ()
    wishing = [
        (one.plan.timestamp(one.values, options), one.plan.modification.kind is ModificationKind.DELETE, one)
        for one in statements
        if one.plan.keys.incarnation in tables
    ]
    if all(wish[0] == wishing[0][0] for wish in wishing):
        return statements, ()
    wishing.sort(key=lambda wish: wish[:2])
    others = [one for one in statements if one.plan.keys.incarnation not in tables]
    return [*others, *(one for _, _, one in wishing)], tables


class ConditionalWrites:
    """Builds the mutations of statements that have to read rows first."""

    def __init__(self, rows: Rows, list_cell_ids: ListCellIds) -> None:
        self._rows = rows
        self._list_cell_ids = list_cell_ids
        self._applied = ("", "", 0), b""
        """(keyspace, table, version), and the last body that said "applied"."""

    def changes(
        self,
        statements: Sequence[Bound],
        options: ExecuteOptions,
        timestamp: int | None = None,
        rows_of: RowsOf | None = None,
        list_cell_ids: CellIds | None = None,
        *,
        in_order: bool = False,
    ) -> Changes | Wait:
        """Return the statements' changes, or a ``Wait`` for a row that isn't in memory.

        Args:
            timestamp: overrides the statements' own.
            rows_of: the source of the rows that they need; None: this node's store.
            list_cell_ids: makes the ids of new list elements; None: from this node's clock.
            in_order: see ``Changes``.
        """
        statements, ordered = as_wished(statements, options)
        changes = Changes(in_order=in_order, ordered=ordered, store=self._rows.store)
        source = rows_of or self._rows.of
        ids = list_cell_ids or self._list_cell_ids

        def read_row(keys: TableKeys, position: bytes, clustering_key: bytes | None) -> LiveRow | None:
            return _read(source(keys.table), position, clustering_key, options.now_s)

        try:
            for plan, values in statements:
                plan.add_to(changes, values, options, ids, read_row, timestamp)
        except _RowNeeded as needed:
            return needed.wait
        return changes

    def changing(
        self,
        statements: Sequence[Bound],
        options: ExecuteOptions,
        timestamp: int | None = None,
        list_cell_ids: CellIds | None = None,
    ) -> SlicedWork[Changes]:
        """``changes`` of statements that need no rows, in slices."""
        statements, ordered = as_wished(statements, options)
        changes = Changes(ordered=ordered, store=self._rows.store)
        ids = list_cell_ids or self._list_cell_ids
        at = options.timestamp_us if timestamp is None else timestamp
        for done, (plan, values) in enumerate(statements, 1):
            recipe = None if plan.keys.incarnation in ordered else plan.recipe
            mutation = None if recipe is None else recipe.mutation(values, at, options.now_s)
            if mutation is not None:
                changes.add(plan.keys, mutation)
            else:
                yield from plan.adding_to(changes, values, options, ids, _no_row, timestamp)
            if not done % limits.STEP_UNITS:
                yield limits.STEP_UNITS
        return changes

    def reads(self, statements: Sequence[Bound], options: ExecuteOptions) -> CasRead:
        """Return what has to be read for the statements.

        Raises:
            InvalidRequest: the statements span partitions or tables, or a value is wrong.
        """
        table, position = self.one_partition(statements, options)
        slices: list[Slice] = []
        shows_first = True
        for plan, values in statements:
            about_row = plan.is_conditional and _asks_for_row(plan.modification)
            shows_first &= not about_row
            if about_row or plan.reads:
                slices += plan.row_slices(values, options)
        if slices:
            return CasRead(table, position, union(slices), limits.BATCH_STATEMENTS_MAX, shows_first)
        return CasRead(table, position, ALL_ROWS, 1, shows_first)

    def decide(
        self,
        statements: Sequence[Bound],
        options: ExecuteOptions,
        timestamp: int,
        rows_of: RowsOf | None = None,
        unread: Sequence[Slice] = (),
        *,
        in_batch: bool,
        position: bytes | None = None,
    ) -> CasDecision | Wait:
        """Evaluate the conditions and, if all hold, build the mutation. Nothing is written.

        Args:
            timestamp: the ballot's, for all cells and list elements.
            rows_of: see ``changes``.
            unread: the slices that may still hold the partition's first row; all rows if only named rows were read.
            position: of the partition, if ``reads`` has found it.
        Returns:
            The decision, or a ``Wait``.
        Raises:
            InvalidRequest: the statements span partitions or tables, or a value is wrong.
        """
        table = statements[0].plan.table
        if position is None:
            _, position = self.one_partition(statements, options)
        rows = self._rows.of(table) if rows_of is None else rows_of(table)
        try:
            partition = _partition(rows, position, options.now_s)
            conditioned: dict[bytes, LiveRow | None] = {}
            asked: dict[bytes | None, str] = {}
            holds = True
            for plan, values in statements:
                if plan.is_conditional:
                    clustering = plan.row(values, options)
                    clustering_key = None if clustering is None else plan.keys.clustering(clustering)
                    _check_mix(asked, plan, clustering_key)
                    if not _holds(rows, plan, clustering_key, values, options, partition, conditioned):
                        holds = False
        except _RowNeeded as needed:
            return needed.wait
        if not holds:
            plans = distinct_plans(statements)
            modifications = [plan.modification for plan in plans if plan.is_conditional]
            about_rows = any(_is_about_rows(plan.modification) for plan in plans)
            seen = _columns_read(table, modifications, about_rows)
            shown = {key: row for key, row in conditioned.items() if row is not None}
            if not conditioned:
                # Only statics were asked about: the partition's first row shows that it exists.
                is_unknown = tuple(unread) == ALL_ROWS
                row = None if is_unknown else _first_row(rows, position, options.now_s, seen)
                if row is None and unread:
                    return CasDecision(None, CasResult([], []), unread)
                shown = {} if row is None else {row.clustering_key or b"": row}
            return CasDecision(None, _refused(table, modifications, partition, shown, seen, in_batch))
        if unread and tuple(unread) != ALL_ROWS and any(plan.reads for plan, _ in statements):
            # The condition failed on the last try, so the first rows were read instead of those to change.
            return CasDecision(None, CasResult([], []), ())
        applied = CasResult([applied_spec(table)], [[APPLIED]])
        recipe = statements[0].plan.recipe_if_applied if len(statements) == 1 else None
        mutation = None if recipe is None else recipe.mutation(statements[0].values, timestamp, options.now_s)
        if mutation is not None:
            if table.indexes or table.views:
                check_indexed_values(statements[0].plan.keys, mutation)
            return CasDecision(mutation, applied)
        changes = self.changes(statements, options, timestamp, rows_of, BallotCellIds(timestamp))
        if isinstance(changes, Wait):
            return changes
        mutations = changes.mutations()
        assert len(mutations) < 2, "one partition of one table"
        return CasDecision(mutations[0] if mutations else None, applied)

    def body(self, decision: CasDecision, version: int) -> bytes:
        """Return the RESULT of conditional statements. Where they apply, it is the same each time for a table."""
        result = decision.result
        if decision.mutation is None:
            return _encoded(result, version)
        key = result.columns[0].keyspace, result.columns[0].table, version
        if key != self._applied[0]:
            self._applied = key, _encoded(result, version)
        return self._applied[1]

    def one_partition(self, statements: Sequence[Bound], options: ExecuteOptions) -> tuple[Table, bytes]:
        """Return the partition that all statements write. Raises InvalidRequest if there are several."""
        table = statements[0].plan.table
        positions: dict[bytes, None] = {}
        for plan, values in statements:
            if plan.table is not table:
                raise InvalidRequest("Batch with conditions cannot span multiple tables")
            positions.update(dict.fromkeys(plan.positions(values, options)))
        if len(positions) != 1:
            raise InvalidRequest("Batch with conditions cannot span multiple partitions")
        return table, next(iter(positions))


def _holds(
    rows: TableRows,
    plan: ModificationPlan,
    clustering_key: bytes | None,
    values: Sequence[Value],
    options: ExecuteOptions,
    partition: LivePartition,
    conditioned: dict[bytes, LiveRow | None],
) -> bool:
    modification = plan.modification
    row = partition.static
    if clustering_key is not None and _asks_for_row(modification):
        row = _read(rows, partition.position, clustering_key, options.now_s)
        conditioned[clustering_key] = row
    if modification.if_exists:
        return row is not None
    if modification.if_not_exists:
        return row is None
    return all(
        condition.holds(
            partition.static if condition.column.kind is ColumnKind.STATIC else row, values, options
        )
        for condition in modification.conditions
    )


def _asks_for_row(modification: Modification) -> bool:
    """Whether its conditions are about the row that it names, if it names one, and not about statics alone."""
    return not modification.conditions or any(
        condition.column.kind is ColumnKind.REGULAR for condition in modification.conditions
    )


def _no_row(keys: TableKeys, position: bytes, clustering_key: bytes | None) -> LiveRow | None:
    raise AssertionError("a statement that needs no row asks for one")


def _partition(rows: TableRows, position: bytes, now_s: int) -> LivePartition:
    partition = rows.get_partition(position, now_s)
    if isinstance(partition, Wait):
        raise _RowNeeded(partition)
    return partition


def _columns_read(table: Table, modifications: Sequence[Modification], about_rows: bool) -> Container[int]:
    """Return the columns that Cassandra reads for conditional statements.

    These are the columns of the conditions, all regular columns if the request names rows, and all static columns if a
    statement changes one. A row with only other columns counts as absent.
    """
    columns = [condition.column for each in modifications for condition in each.conditions]
    if about_rows:
        columns += table.regulars
    if any(each.column.kind is ColumnKind.STATIC for one in modifications for each in one.operations):
        columns += table.statics
    return frozenset([column.id for column in columns])


def _is_about_rows(modification: Modification) -> bool:
    if modification.key is not None:
        return modification.key.clustering is not None
    return modification.restrictions is not None and bool(modification.restrictions.clustering_prefix)


def _is_seen(row: LiveRow, seen: Container[int]) -> bool:
    return row.marker is not None or any(column_id in seen for column_id in (*row.cells, *row.elements))


def _first_row(rows: TableRows, position: bytes, now_s: int, seen: Container[int]) -> LiveRow | None:
    for row in rows.read(position, now_s):
        # A partition of nothing but statics is a row, too.
        if isinstance(row, LiveRow) and row.clustering_key is not None and _is_seen(row, seen):
            return row
    return None


def _read(rows: TableRows, position: bytes, clustering_key: bytes | None, now_s: int) -> LiveRow | None:
    if clustering_key is None:
        return _partition(rows, position, now_s).static
    row = rows.get_row(position, clustering_key, now_s)
    if isinstance(row, Wait):
        raise _RowNeeded(row)
    return row


def applied_spec(table: Table) -> ColumnSpec:
    """Return the spec of the ``[applied]`` column."""
    return ColumnSpec(table.keyspace, table.name, "[applied]", BOOLEAN)


def _check_mix(asked: dict[bytes | None, str], plan: ModificationPlan, clustering_key: bytes | None) -> None:
    """Reject conditions on one row that mix IF EXISTS, IF NOT EXISTS and tests of values."""
    modification = plan.modification
    if modification.conditions:
        kind = "IF conditions"
    else:
        kind = "IF EXISTS" if modification.if_exists else "IF NOT EXISTS"
    before = asked.setdefault(clustering_key, kind)
    if before == kind:
        return
    kinds = {before, kind}
    if "IF conditions" in kinds:
        other = (kinds - {"IF conditions"}).pop()
        raise InvalidRequest(f"Cannot mix IF conditions and {other} for the same row")
    raise InvalidRequest("Cannot mix IF EXISTS and IF NOT EXISTS conditions for the same row")


def _refused(
    table: Table,
    modifications: Sequence[Modification],
    partition: LivePartition,
    shown: dict[bytes, LiveRow],
    seen: Container[int],
    in_batch: bool,
) -> CasResult:
    """Build ``[applied]`` = false, with the rows of the conditions if they exist.

    Args:
        shown: rows by clustering key.
        seen: the result of ``_columns_read``; other columns are shown as null.
    """
    columns = _shown_columns(table, modifications, in_batch)
    rows: list[LiveRow | None] = [shown[key] for key in sorted(shown)]
    if not rows and partition.static is not None and _is_seen(partition.static, seen):
        rows = [None]
    if not rows:
        return CasResult([applied_spec(table)], [[NOT_APPLIED]])
    return CasResult(
        [applied_spec(table), *(column_spec(table, column) for column in columns)],
        [[NOT_APPLIED, *(_value(column, row, partition, seen) for column in columns)] for row in rows],
    )


def _shown_columns(table: Table, modifications: Sequence[Modification], in_batch: bool) -> list[Column]:
    if any(each.if_exists or each.if_not_exists for each in modifications):
        return list(table.select_order)
    columns = list(table.partition_key + table.clustering) if in_batch else []
    for modification in modifications:
        asked = [condition.column for condition in modification.conditions]
        columns += [column for column in asked if column.kind is ColumnKind.REGULAR]
        columns += [column for column in asked if column.kind is ColumnKind.STATIC]
    return list({column.name: column for column in columns}.values())


def _value(
    column: Column, row: LiveRow | None, partition: LivePartition, seen: Container[int]
) -> bytes | None:
    if column.kind is ColumnKind.PARTITION_KEY:
        return partition.values[column.position]
    if column.kind is ColumnKind.CLUSTERING:
        clustering = () if row is None else row.clustering
        return clustering[column.position] if column.position < len(clustering) else None
    source = partition.static if column.kind is ColumnKind.STATIC else row
    return None if source is None or column.id not in seen else stored_value(column)(source)


def _encoded(result: CasResult, version: int) -> bytes:
    metadata = RowsMetadata([column.wire() for column in result.columns], version)
    return metadata.rows(len(result.rows), [encode_row(row) for row in result.rows])
