"""A SELECT checked against its table: the clause, WHERE, DISTINCT, GROUP BY, ORDER BY, limits.

Source: Apache Cassandra 5, ``SelectStatement.RawStatement``.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from ourodb.cql.schema.model import Column, ColumnKind, Index, Table
from ourodb.cql.schema.names import find_column
from ourodb.cql.syntax import ast
from ourodb.cql.types import native
from ourodb.cql.types.vector import VectorType
from ourodb.errors import InvalidRequest
from ourodb.query.analysis.bound import BoundTerm, ColumnSpec, Context, column_spec
from ourodb.query.analysis.restrictions.relations import Kind
from ourodb.query.analysis.restrictions.statement import SELECT, Restrictions
from ourodb.query.analysis.selection.clause import SelectClause, select
from ourodb.query.analysis.selection.selectable import Selectable
from ourodb.query.analysis.terms import prepare
from ourodb.storage.indexes.entries import is_of_vectors
from ourodb.storage.records.keys import TableKeys

_WRONG_GROUP_ORDER = (
    "Group by currently only support groups of columns following their declared order in the PRIMARY KEY"
)


@dataclass(frozen=True, slots=True)
class NearestTo:
    """``ORDER BY column ANN OF term``, and the index that answers it."""

    column: Column
    index: Index
    term: BoundTerm


class CheckedSelect:
    """A SELECT checked against its table.

    Attributes:
        is_distinct: one row for each partition.
        group_prefix: rows with the same partition and this many first clustering values are one group; -1: no GROUP BY.
        group_function: a function whose value the rows of a group also share, or None.
        is_reversed: rows of a partition come in the reverse of storage order.
        is_from_end: partitions of a range come in reverse order.
        sort_columns: the columns, with whether each descends, that sort rows of several partitions after reading.
        nearest: the ORDER BY ... ANN OF, or None.
        limit, per_partition_limit: terms, or None.
    """

    __slots__ = (
        "clause",
        "group_function",
        "group_prefix",
        "is_distinct",
        "is_from_end",
        "is_reversed",
        "limit",
        "nearest",
        "per_partition_limit",
        "restrictions",
        "sort_columns",
        "table",
    )

    def __init__(self, statement: ast.Select, table: Table, keys: TableKeys, context: Context) -> None:
        """Check the statement.

        Raises:
            InvalidRequest: with Cassandra's text.
            NotSupported: the statement uses a feature of Cassandra that OuroDB lacks.
        """
        self.table = table
        self.is_distinct = statement.distinct
        self.clause = SelectClause(statement.selectors, table, context, as_json=statement.json)
        # A column that is named twice counts where it was named first, with the order named last.
        self.nearest = self._nearest(statement, table, context)
        order_by = () if self.nearest is not None else statement.order_by
        ordered_by_name = {each.column: not each.ascending for each in order_by}
        ordered = [(find_column(table, name), descending) for name, descending in ordered_by_name.items()]
        self.restrictions = Restrictions(
            SELECT,
            table,
            keys,
            statement.where,
            context,
            allow_filtering=statement.allow_filtering or self.nearest is not None,
            only_statics=self.clause.only_statics,
            has_order=bool(statement.order_by),
        )
        self.limit = _limit(statement.limit, "[limit]", table, context)
        self.per_partition_limit = _limit(
            statement.per_partition_limit, "[per_partition_limit]", table, context
        )
        if self.is_distinct:
            self._check_distinct()
        self.group_function: Selectable | None = None
        self.group_prefix = self._group_prefix(statement.group_by, context)
        if self.per_partition_limit is not None and self.is_aggregate and self.group_prefix < 0:
            raise InvalidRequest("PER PARTITION LIMIT is not allowed with aggregate queries.")
        self.is_from_end = False
        self.is_reversed = self._reversed(ordered)
        by_keys = self.restrictions.partition_key_has_in and not self.restrictions.is_range
        self.sort_columns = ordered if by_keys else []
        self.restrictions.check_scan(statement.allow_filtering or self.nearest is not None)
        if self.nearest is not None:
            self._check_nearest()

    @property
    def is_aggregate(self) -> bool:
        """Whether rows are put together: an aggregate in the clause, or GROUP BY."""
        return self.clause.is_aggregate or self.group_prefix >= 0

    @staticmethod
    def _nearest(statement: ast.Select, table: Table, context: Context) -> NearestTo | None:
        """Source: ``StatementRestrictions.addOrderingRestrictions``, ``Ordering.Ann``."""
        wanted = next((each for each in statement.order_by if each.ann_of is not None), None)
        if wanted is None or wanted.ann_of is None:
            return None
        if len(statement.order_by) > 1:
            raise InvalidRequest("ANN ordering does not support any other ordering")
        column = find_column(table, wanted.column)
        term = prepare(wanted.ann_of, column_spec(table, column), context)
        if not isinstance(column.type, VectorType) or column.type.element != native.FLOAT:
            raise InvalidRequest("ANN ordering is only supported on float vector indexes")
        if not wanted.ascending:
            raise InvalidRequest("Descending ANN ordering is not supported")
        for index in table.indexes.values():
            if index.column == column.name and is_of_vectors(column, index):
                return NearestTo(column, index, term)
        raise InvalidRequest("ANN ordering by vector requires the column to be indexed")

    def _check_nearest(self) -> None:
        restrictions = self.restrictions
        if self.per_partition_limit is not None:
            raise InvalidRequest("Top-K queries do not support per-partition limits")
        if self.is_aggregate:
            raise InvalidRequest("Top-K queries can not be run with aggregation")
        if restrictions.others and not restrictions.is_answered_by_indexes:
            raise InvalidRequest("ANN ordering by vector requires all restricted column(s) to be indexed")

    def _check_distinct(self) -> None:
        if self.per_partition_limit is not None:
            raise InvalidRequest("PER PARTITION LIMIT is not allowed with SELECT DISTINCT queries")
        restrictions = self.restrictions
        if restrictions.has_clustering or restrictions.has_regular:
            raise InvalidRequest(
                "SELECT DISTINCT with WHERE clause only supports restriction by partition key and/or static columns."
            )
        for column in self.clause.columns:
            if column.kind not in (ColumnKind.PARTITION_KEY, ColumnKind.STATIC):
                raise InvalidRequest(
                    "SELECT DISTINCT queries must only request partition key columns and/or static columns "
                    f"(not {column.name})"
                )
        if restrictions.is_range:
            for column in self.table.partition_key:
                if column not in self.clause.columns:
                    raise InvalidRequest(
                        "SELECT DISTINCT queries must request all the partition key columns "
                        f"(missing {column.name})"
                    )

    def _restricted_by_eq(self, column: Column) -> bool:
        kind = column.kind
        restrictions = self.restrictions
        chosen = restrictions.partition if kind is ColumnKind.PARTITION_KEY else restrictions.clustering
        restriction = chosen.of(column)
        return restriction is not None and restriction.kind is Kind.EQ

    def _group_prefix(self, group_by: Sequence[ast.Selectable], context: Context) -> int:
        if not group_by:
            return -1
        primary_key = iter(self.table.partition_key + self.table.clustering)
        prefix = 0
        for selectable in group_by:
            if self.group_function is not None:
                raise InvalidRequest(
                    "Functions are only supported on the last element of the GROUP BY clause"
                )
            if isinstance(selectable, ast.ColumnRef):
                wanted = find_column(self.table, selectable.name)
            else:
                self.group_function = select(selectable, self.table, context)
                wanted = _grouped_column(selectable, self.group_function)
            if wanted.kind not in (ColumnKind.PARTITION_KEY, ColumnKind.CLUSTERING):
                raise InvalidRequest(
                    f"Group by is currently only supported on the columns of the PRIMARY KEY, got {wanted.name}"
                )
            while True:
                column = next(primary_key, None)
                if column is None:
                    raise InvalidRequest(_WRONG_GROUP_ORDER)
                if column.kind is ColumnKind.CLUSTERING:
                    prefix += 1
                if column is wanted:
                    break
                if not self._restricted_by_eq(column):
                    raise InvalidRequest(_WRONG_GROUP_ORDER)
        following = next(primary_key, None)
        if following is not None and following.kind is ColumnKind.PARTITION_KEY:
            raise InvalidRequest("Group by is not supported on only a part of the partition key")
        if prefix and self.is_distinct:
            raise InvalidRequest("Grouping on clustering columns is not allowed for SELECT DISTINCT queries")
        return prefix if self.group_function is None else prefix - 1

    def _reversed(self, ordered: Sequence[tuple[Column, bool]]) -> bool:
        if not ordered:
            return False
        if self.restrictions.uses_index:
            raise InvalidRequest("ORDER BY with 2ndary indexes is not supported, except for ANN queries.")
        if self.restrictions.is_range and self.table.is_ordered:
            stored = (self.table.partition_key + self.table.clustering)[: len(ordered)]
            turned = {descending != column.descending for column, descending in ordered}
            if [column for column, _ in ordered] != list(stored) or len(turned) > 1:
                raise InvalidRequest(
                    "Several partitions of a keyspace that is sharded by key can only be ordered as the PRIMARY KEY is,"
                    " or all in reverse"
                )
            self.is_from_end = turned == {True}
            return self.is_from_end and len(ordered) > len(self.table.partition_key)
        if self.restrictions.is_range:
            raise InvalidRequest(
                "ORDER BY is only supported when the partition key is restricted by an EQ or an IN."
            )
        position = 0
        reversed_columns: list[bool] = []
        for column, descending in ordered:
            if column.kind is not ColumnKind.CLUSTERING:
                raise InvalidRequest(
                    "Order by is currently only supported on the clustered columns of the PRIMARY KEY, "
                    f"got {column.name}"
                )
            while position != column.position:
                if position >= len(self.table.clustering) or not self._restricted_by_eq(
                    self.table.clustering[position]
                ):
                    raise InvalidRequest(
                        "Order by currently only supports the ordering of columns following their declared "
                        "order in the PRIMARY KEY"
                    )
                position += 1
            position += 1
            reversed_columns.append(descending != column.descending)
        if len(set(reversed_columns)) > 1:
            raise InvalidRequest("Unsupported order by relation")
        return reversed_columns[0]


def _grouped_column(expression: ast.Selectable, function: Selectable) -> Column:
    """The clustering column by whose function rows are grouped."""
    if function.is_aggregate:
        raise InvalidRequest(
            f"Aggregate functions are not supported within the GROUP BY clause, got: {expression}"
        )
    for column in function.columns:
        if column.kind is not ColumnKind.CLUSTERING:
            raise InvalidRequest(
                f"Group by functions are only supported on clustering columns, got {column.name}"
            )
    if len(function.columns) != 1 or not function.is_monotonic:
        raise InvalidRequest(
            f"Only monotonic functions are supported in the GROUP BY clause. Got: {expression}"
        )
    return function.columns[0]


def _limit(
    limit: ast.Constant | ast.Marker | None, name: str, table: Table, context: Context
) -> BoundTerm | None:
    if limit is None:
        return None
    return prepare(limit, ColumnSpec(table.keyspace, table.name, name, native.INT), context)
