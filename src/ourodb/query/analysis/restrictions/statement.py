"""The restrictions of a whole WHERE clause: what each statement allows, and how rows are found.

Three sets are kept apart, as in Cassandra: those on the partition key (or its token), those on clustering columns,
and the rest. What can't be found by key must be filtered row by row, which a SELECT has to allow.

Source: Apache Cassandra 5, ``StatementRestrictions``.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

from ourodb.cql.schema.model import Column, ColumnKind, Index, Table
from ourodb.cql.schema.names import find_column
from ourodb.cql.syntax import ast
from ourodb.cql.types import BIGINT
from ourodb.cql.wire.primitives import Value
from ourodb.errors import InvalidRequest
from ourodb.query.analysis.bound import BoundTerm, ColumnSpec, Context
from ourodb.query.analysis.functions.core import Environment
from ourodb.query.analysis.restrictions import keys as restriction_keys
from ourodb.query.analysis.restrictions.filters import RowFilter, RowTest, compile_filter
from ourodb.query.analysis.restrictions.indexed import (
    MakeProbes,
    column_by_column,
    groups_of,
    is_found_by_bytes,
    is_supported,
    needs_filtering,
    probes_for,
)
from ourodb.query.analysis.restrictions.keys import PositionRange
from ourodb.query.analysis.restrictions.relations import (
    Kind,
    Restriction,
    RestrictionSet,
    compared,
    comparisons,
    merge_slices,
    one_value,
    restrict,
)
from ourodb.query.analysis.terms import prepare
from ourodb.storage.indexes.entries import is_of_vectors
from ourodb.storage.indexes.search import Probe
from ourodb.storage.records.keys import Slice, TableKeys

NEEDS_FILTERING = (
    "Cannot execute this query as it might involve data filtering and thus may have unpredictable performance. "
    "If you want to execute this query despite the performance unpredictability, use ALLOW FILTERING"
)


_MEMBERSHIP = (ast.Operator.CONTAINS, ast.Operator.CONTAINS_KEY)

SELECT = "SELECT"
UPDATE = "UPDATE"


class Restrictions:
    """A WHERE clause, checked.

    Attributes:
        table, keys: what it restricts.
        partition: restrictions on partition key columns.
        clustering: restrictions on clustering columns.
        others: restrictions on static and regular columns.
        token: the restriction on ``token(...)``, or None.
        is_range: partitions are not named one by one, but are a range of tokens or all.
        partition_key_has_in: some component of the partition key is restricted by IN.
        needs_filtering: some restriction is tested row by row.
        clustering_prefix: those restrictions on clustering columns by which rows are found.
        only_statics: the statement reads or changes nothing but static columns.
        uses_index: rows are found by indexes.
        position: (values, environment) -> position where the partition key is wholly given by ``=``, else None.
    """

    __slots__ = (
        "_filters",
        "_groups",
        "_leading",
        "_probes",
        "clustering",
        "clustering_prefix",
        "is_range",
        "keys",
        "kind",
        "needs_filtering",
        "only_statics",
        "others",
        "partition",
        "partition_key_has_in",
        "position",
        "table",
        "token",
        "uses_index",
    )

    position: Callable[[Sequence[Value], Environment], bytes] | None

    def __init__(
        self,
        kind: str,
        table: Table,
        keys: TableKeys,
        where: Sequence[ast.WhereItem],
        context: Context,
        *,
        allow_filtering: bool = False,
        only_statics: bool = False,
        has_order: bool = False,
    ) -> None:
        """
        Args:
            kind: SELECT, UPDATE or DELETE. The last two name partitions by ``=`` and IN. An UPDATE names whole
                clustering keys likewise; a DELETE may name a slice.
            only_statics: the statement reads or changes nothing but static columns (and the partition key).
            has_order: it has ORDER BY.
        Raises:
            InvalidRequest: with Cassandra's text.
        """
        self.kind = kind
        self.only_statics = only_statics
        self.table = table
        self.keys = keys
        self.partition = RestrictionSet()
        self.clustering = RestrictionSet()
        self.others = RestrictionSet()
        self.token: Restriction | None = None
        self.uses_index = False
        self._groups = groups_of(table) if kind == SELECT and table.indexes else []
        self._probes: list[MakeProbes] = []
        filtering = allow_filtering or table.virtual
        for item in where:
            if isinstance(item, (ast.Relation, ast.BetweenRelation)) and isinstance(
                item.target, ast.TokenRef
            ):
                self.token = self._and_token(item, item.target, context)
                continue
            if kind != SELECT and isinstance(item, ast.Relation) and item.op in _MEMBERSHIP:
                raise InvalidRequest(f"Cannot use {kind} with {item.op}")
            for restriction in restrict(item, table, context):
                self._add(restriction, filtering or self._has_index(column_by_column([restriction])))
        self.is_range = False
        self._leading = self._leading_partition()
        if any(
            is_of_vectors(each.first, index)
            for each in self.others.all()
            for index in _indexes_on(each, table)
        ):
            raise InvalidRequest("Vector indexes only support ANN queries")
        partition, clustering = self.partition.all(), self.clustering.all()
        self.partition_key_has_in = any(restriction.kind is Kind.IN for restriction in partition)
        # A read by index can neither order its rows nor name several partitions; a filter can.
        if not (allow_filtering and (has_order or self.partition_key_has_in)):
            clustering = column_by_column(clustering)
        restrictions = [*partition, *clustering, *self.others.all()]
        has_index = bool(self._groups) and self._has_index(restrictions)
        self._check_partition_key(filtering or has_index)
        if has_index:
            self._use_indexes(restrictions, allow_filtering)
        filtering = filtering or has_index
        if only_statics and self.clustering:
            if kind == SELECT:
                raise InvalidRequest("Cannot restrict clustering columns when selecting only static columns")
            raise InvalidRequest(
                "Invalid restrictions on clustering columns since the "
                f"{kind} statement modifies only static columns"
            )
        self._check_clustering(filtering, only_statics)
        self._check_others(filtering)
        self.clustering_prefix, clustering_filters = self._split_clustering()
        filtered = partition if self._partition_needs_filtering() else []
        filtered = [*filtered, *clustering_filters, *self.others.all()]
        self._filters: list[RowFilter] = []
        for each in filtered:
            by_bytes = not allow_filtering and is_found_by_bytes(each, table)
            self._filters += compile_filter(each, by_bytes=by_bytes)
        if self.token is not None and table.is_ordered:
            self._filters.append(restriction_keys.token_filter(self.token, keys))
        self.needs_filtering = bool(self._filters)
        self.position = None
        if not self.is_range and not self.partition_key_has_in and self.token is None:
            self.position = restriction_keys.position_closure(keys, table.partition_key, partition)

    def probes(self, values: Sequence[Value], environment: Environment) -> list[Probe]:
        """Return the index lookups; empty if no index is needed."""
        return [probe for make in self._probes for probe in make(values, environment)]

    @property
    def is_answered_by_indexes(self) -> bool:
        """Whether no row needs to be looked at that indexes don't name."""
        return bool(self._groups) and not needs_filtering(self.others.all(), self._groups)

    # What was said

    @property
    def has_clustering(self) -> bool:
        """Whether clustering columns are restricted at all."""
        return bool(self.clustering)

    @property
    def has_regular(self) -> bool:
        return any(column.kind is ColumnKind.REGULAR for column in self.others.columns())

    @property
    def clustering_has_in(self) -> bool:
        return any(restriction.kind is Kind.IN for restriction in self.clustering.all())

    @property
    def names_rows(self) -> bool:
        """Whether every clustering column is restricted by ``=`` or IN, so that ``clusterings`` names the rows."""
        if any(restriction.kind not in (Kind.EQ, Kind.IN) for restriction in self.clustering_prefix):
            return False
        return sum(len(each.columns) for each in self.clustering_prefix) == len(self.table.clustering)

    @property
    def names_one_row(self) -> bool:
        """Whether partition key and clustering are wholly given by ``=``."""
        return (
            self.position is not None
            and self.names_rows
            and all(restriction.kind is Kind.EQ for restriction in self.clustering_prefix)
        )

    @property
    def partition_terms(self) -> list[BoundTerm] | None:
        """The terms of the partition key's columns, where each is restricted by ``=``."""
        return _terms(self.partition, self.table.partition_key)

    @property
    def clustering_terms(self) -> list[BoundTerm] | None:
        """The terms of all clustering columns, where each is restricted by a ``=`` of its own."""
        return _terms(self.clustering, self.table.clustering)

    def check_scan(self, allow_filtering: bool) -> None:
        """What a SELECT checks last: clustering keys in a range of partitions are looked for row by row.

        Raises:
            InvalidRequest: that needs ALLOW FILTERING.
        """
        if (
            self.is_range
            and self.clustering
            and not (allow_filtering or self.uses_index or self.table.virtual)
        ):
            raise InvalidRequest(NEEDS_FILTERING)

    # With bound values

    def positions(self, values: Sequence[Value], environment: Environment) -> list[bytes]:
        """The partitions named by ``=`` and IN, each once, in order of their keys' values; not for ranges.

        Raises:
            InvalidRequest: a value is null, unset, too long, or of the wrong type.
        """
        if self.position is not None:
            return [self.position(values, environment)]
        found = restriction_keys.positions(
            self.keys, self.table.partition_key, self.partition.all(), values, environment
        )
        if self.token is not None and not self.table.is_ordered:
            wanted = restriction_keys.token_range(self.token, values, environment)
            found = [] if wanted is None else [each for each in found if _within(each, wanted)]
        return found

    def position_range(self, values: Sequence[Value], environment: Environment) -> PositionRange | None:
        """The range to scan where ``is_range``; None when it is empty."""
        if self._leading:
            return restriction_keys.key_range(self._leading, values, environment)
        if self.token is None or self.table.is_ordered:
            return b"", None
        return restriction_keys.token_range(self.token, values, environment)

    def clustering_rows(
        self, values: Sequence[Value], environment: Environment
    ) -> Sequence[tuple[bytes, ...] | None] | None:
        """The clustering values of the rows that are named one by one, None when they aren't.

        For a statement on static columns it is the static row alone, which is None too.
        """
        if self.only_statics and not self.clustering:
            return (None,)
        if not self.names_rows:
            return None
        found = restriction_keys.combinations(self.clustering_prefix, values, environment)
        if len(found) < 2:
            return found
        rows: dict[object, tuple[bytes, ...]] = {}
        for row in found:
            rows.setdefault(self.keys.clustering(row) if self.keys.normalizes else row, row)
        return list(rows.values())

    def slices(self, values: Sequence[Value], environment: Environment) -> Sequence[Slice] | None:
        """The slices of rows, in storage order, none of them empty; None: the whole partition."""
        if not self.clustering_prefix:
            return None
        return restriction_keys.slices(self.keys, self.clustering_prefix, values, environment)

    def row_tests(self, values: Sequence[Value], environment: Environment) -> list[RowTest]:
        """What a row must pass to be in the result."""
        return [bind(values, environment) for bind in self._filters]

    # Adding

    def _add(self, restriction: Restriction, filtering: bool) -> None:
        kind = restriction.first.kind
        if kind is ColumnKind.PARTITION_KEY:
            self.partition.add(restriction)
        elif kind is ColumnKind.CLUSTERING:
            self._add_clustering(restriction, filtering)
        else:
            self.others.add(restriction)

    def _add_clustering(self, restriction: Restriction, filtering: bool) -> None:
        earlier = self.clustering.all()
        self.clustering.add(restriction)
        if not earlier or filtering:
            return
        last = earlier[-1]
        if last.kind is Kind.SLICE and restriction.first.position > last.first.position:
            raise InvalidRequest(
                f'Clustering column "{restriction.first.name}" cannot be restricted '
                f'(preceding column "{last.first.name}" is restricted by a non-EQ relation)'
            )
        if restriction.kind is Kind.SLICE and restriction.first.position < last.first.position:
            following = next(
                column.name
                for column in self.clustering.columns()
                if column.position > restriction.first.position
            )
            raise InvalidRequest(
                f'PRIMARY KEY column "{following}" cannot be restricted '
                f'(preceding column "{restriction.first.name}" is restricted by a non-EQ relation)'
            )

    def _and_token(
        self, item: ast.Relation | ast.BetweenRelation, target: ast.TokenRef, context: Context
    ) -> Restriction | None:
        """Return the token restriction merged with one more relation."""
        columns = [find_column(self.table, name) for name in target.columns]
        _check_token_columns(columns, self.table)
        spec = ColumnSpec(self.table.keyspace, self.table.name, "partition key token", BIGINT)
        token = self.token
        for op, value in comparisons(item):
            if op is ast.Operator.NEQ:
                raise InvalidRequest(f'Unsupported "!=" relation: {item}')
            restriction = compared(tuple(columns), op, one_value(prepare(value, spec, context)))
            token = restriction if token is None else _merge_tokens(token, restriction)
        return token

    # Indexes

    def _has_index(self, restrictions: Iterable[Restriction]) -> bool:
        """Whether some index answers one of these."""
        return any(
            is_supported(restriction, index)
            for restriction in restrictions
            for group in self._groups
            for index in group
        )

    def _use_indexes(self, restrictions: Sequence[Restriction], allow_filtering: bool) -> None:
        """Decide whether the table's indexes are used, and whether filtering is needed as well.

        Source: ``StatementRestrictions``, step by step: which restrictions an index has to answer depends on it.
        """
        partition = self.partition.all()
        clustering = [each for each in restrictions if each.first.kind is ColumnKind.CLUSTERING]
        asked: list[Restriction] = []
        if self.is_range and self.token is None:
            self.uses_index = True
            asked += partition
        _, filtered = self._split_clustering()
        if filtered or (self.is_range and self._has_index(clustering)):
            self.uses_index = True
        if self.uses_index:
            asked += clustering
        if self.others:
            self.uses_index = True
            asked += self.others.all()
        if not self.uses_index:
            return
        if self.partition_key_has_in:
            raise InvalidRequest(
                "Select on indexed columns and with IN clause for the PRIMARY KEY are not supported"
            )
        if not allow_filtering and needs_filtering(asked, self._groups):
            raise InvalidRequest(NEEDS_FILTERING)
        names_rows = len(clustering) == len(self.table.clustering) and not filtered
        if self.is_range or not names_rows or any(each.kind is not Kind.EQ for each in clustering):
            self._probes = probes_for(self.table, restrictions)

    # Checking

    def _partition_needs_filtering(self) -> bool:
        restrictions = self.partition.all()
        if len(restrictions) == len(self._leading):
            return False
        restricted = len(self.partition.columns())
        return restricted < len(self.table.partition_key) or any(
            restriction.kind in (Kind.SLICE, Kind.CONTAINS, Kind.LIKE) for restriction in restrictions
        )

    def _leading_partition(self) -> list[Restriction]:
        """Where partitions lie in the order of their keys, the restrictions by which a run of them is found: ``=`` on
        the first columns, then perhaps a slice. None where the partitions are named one by one.
        """
        leading: list[Restriction] = []
        if not self.table.is_ordered or self.kind != SELECT:
            return leading
        for restriction in self.partition.all():
            if restriction.first.position != len(leading) or restriction.kind not in (Kind.EQ, Kind.SLICE):
                break
            leading.append(restriction)
            if restriction.kind is Kind.SLICE:
                return leading
        return leading if len(self.partition.columns()) < len(self.table.partition_key) else []

    def _check_partition_key(self, filtering: bool) -> None:
        restricted = self.partition.columns()
        if self.kind != SELECT:
            if self.token is not None:
                raise InvalidRequest(
                    f"The token function cannot be used in WHERE clauses for {self.kind} statements"
                )
            missing = [column.name for column in self.table.partition_key if column not in restricted]
            if missing:
                raise InvalidRequest(f"Some partition key parts are missing: {', '.join(missing)}")
            if any(each.kind not in (Kind.EQ, Kind.IN) for each in self.partition.all()):
                raise InvalidRequest(
                    "Only EQ and IN relation are supported on the partition key "
                    f"(unless you use the token() function) for {self.kind} statements"
                )
            return
        is_filtered = self._partition_needs_filtering()
        if is_filtered and not filtering:
            raise InvalidRequest(NEEDS_FILTERING)
        self.is_range = not restricted or bool(self._leading) or is_filtered

    def _check_clustering(self, filtering: bool, only_statics: bool) -> None:
        restrictions = self.clustering.all()
        if self.kind == UPDATE:
            if any(restriction.kind is Kind.SLICE for restriction in restrictions):
                raise InvalidRequest(
                    "Slice restrictions are not supported on the clustering columns in UPDATE statements"
                )
            restricted = self.clustering.columns()
            missing = [column.name for column in self.table.clustering if column not in restricted]
            if missing and not only_statics:
                raise InvalidRequest(f"Some clustering keys are missing: {', '.join(missing)}")
            return
        if any(restriction.kind is Kind.CONTAINS for restriction in restrictions) and not filtering:
            raise InvalidRequest(
                "Clustering columns can only be restricted with CONTAINS with a secondary index or filtering"
            )
        if not filtering:
            for wanted, column in zip(self.table.clustering, self.clustering.columns(), strict=False):
                if wanted is not column:
                    raise InvalidRequest(
                        f'PRIMARY KEY column "{column.name}" cannot be restricted as '
                        f'preceding column "{wanted.name}" is not restricted'
                    )

    def _check_others(self, filtering: bool) -> None:
        if not self.others:
            return
        if self.kind != SELECT:
            names = ", ".join(column.name for column in self.others.columns())
            raise InvalidRequest(f"Non PRIMARY KEY columns found in where clause: {names} ")
        if not filtering:
            raise InvalidRequest(NEEDS_FILTERING)

    def _split_clustering(self) -> tuple[list[Restriction], list[Restriction]]:
        """Split the clustering restrictions into the prefix that finds rows and the rest, which filters."""
        prefix: list[Restriction] = []
        filtered: list[Restriction] = []
        position = 0
        for restriction in self.clustering.all():
            usable = (
                restriction.kind not in (Kind.CONTAINS, Kind.LIKE) and restriction.first.position == position
            )
            if usable and (not prefix or prefix[-1].kind is not Kind.SLICE):
                prefix.append(restriction)
                if restriction.kind is not Kind.SLICE:
                    position = restriction.columns[-1].position + 1
            else:
                filtered.append(restriction)
        return prefix, filtered


def _indexes_on(restriction: Restriction, table: Table) -> list[Index]:
    return [index for index in table.indexes.values() if index.column == restriction.first.name]


def _terms(restrictions: RestrictionSet, columns: Sequence[Column]) -> list[BoundTerm] | None:
    found = []
    for column in columns:
        restriction = restrictions.of(column)
        if restriction is None or restriction.kind is not Kind.EQ or restriction.term is None:
            return None
        found.append(restriction.term)
    return found


def _within(position: bytes, wanted: PositionRange) -> bool:
    start, end = wanted
    return start <= position and (end is None or position < end)


# --- tokens -------------------------------------------------------------------------------------------------


def _check_token_columns(columns: Sequence[Column], table: Table) -> None:
    key = table.partition_key
    if tuple(columns) == key:
        return
    if not all(column in columns for column in key):
        raise InvalidRequest(
            "The token() function must be applied to all partition key components or none of them"
        )
    if len({column.name for column in columns}) < len(columns):
        raise InvalidRequest("The token() function contains duplicate partition key components")
    if not all(column in key for column in columns):
        raise InvalidRequest("The token() function must contains only partition key components")
    raise InvalidRequest(
        "The token function arguments must be in the partition key order: "
        + ", ".join(column.name for column in key)
    )


def _merge_tokens(left: Restriction, right: Restriction) -> Restriction:
    names = ", ".join(column.name for column in left.columns)
    if left.kind is Kind.EQ:
        raise InvalidRequest(
            f"{names} cannot be restricted by more than one relation if it includes an Equal"
        )
    if right.kind is Kind.EQ:
        raise InvalidRequest(
            f'Columns "{names}" cannot be restricted by both an equality and an inequality relation'
        )
    return merge_slices(left, right, names)
